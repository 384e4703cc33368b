"""The restart of a host's etcd onto the version that is installed: a small server has its place, and systemd's."""

import json
import os
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.setup.etcd import etcd_program
from pgctl.setup.planning import obstacles
from tests.unit.setup.first_host import FirstHost


class Etcd:
    """One member, db1, which runs 3.4 until its process is ended, and then 3.5."""

    def __init__(self, directory):
        self.process = subprocess.Popen(["sleep", "60"])
        etcd = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                self.rfile.read(int(self.headers.get("content-length") or 0))
                new = etcd.process.poll() is not None
                members = {"header": {"member_id": "7"}, "members": [{"ID": "7", "name": "db1", "clientURLs": [etcd.url]}]}
                status = {"header": {"member_id": "7"}, "leader": "7", "version": "3.5.16" if new else "3.4.23"}
                answers = {"/version": {"etcdserver": "3.4.23", "etcdcluster": "3.4.0"}, "/v3/cluster/member/list": members}
                data = json.dumps(answers.get(self.path, status)).encode()
                self.send_response(200)
                self.send_header("content-length", str(len(data)))
                self.end_headers()
                self.wfile.write(data)

            do_POST = do_GET

            def log_message(self, format, *args):
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_address[1]}"
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()
        pid = self.process.pid
        main_pid = f"grep -qs '^State:.[^Z]' /proc/{pid}/status && echo {pid} || echo $$"
        for name, script in {"etcd": "echo 'etcd Version: 3.5.16\nGit SHA: x'", "systemctl": main_pid}.items():
            (directory / name).write_text(f"#!/bin/sh\n{script}\n")
            (directory / name).chmod(0o755)

    def close(self):
        self.server.shutdown()
        self.server.server_close()
        self.process.kill()
        self.process.wait()


@pytest.fixture
def etcd(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    found = Etcd(tmp_path)
    yield found
    found.close()


def test_etcd_is_ended_and_comes_back_as_what_is_installed(etcd, tmp_path):
    first = FirstHost(tmp_path)
    place = etcd.url.partition("://")[2]
    options = {"hosts": [place], "protocol": "http", "cacert": first.own.rest.cafile}
    own = first.own._replace(store=first.own.store._replace(options=options))
    told = etcd_program.restart(own, first.clock, dry_run=True)
    assert (told.installed, told.running, told.leads, told.problem) == ("3.5.16", "3.4.23", True, "")
    assert etcd.process.poll() is None
    assert etcd_program.restart(own, first.clock, dry_run=False).running == "3.5.16"
    elsewhere = own._replace(store=own.store._replace(options={**options, "cacert": "/etc/ssl/other.crt"}))
    assert etcd_program.restart(elsewhere, first.clock, dry_run=False).installed == ""


@pytest.mark.parametrize(
    ("installed", "running", "conflict"),
    [
        ("3.4.23", ["3.5.16", "3.5.16"], "etcd 3.4.23 is installed on db3, and cannot replace the newer 3.5.16"),
        ("3.4.23", ["3.5.16", "3.4.23"], None),
        ("3.5.16", ["3.4.23", "3.4.23"], None),
        ("3.6.1", ["3.4.23", "3.4.23"], "3.4.23 runs on db1, and etcd 3.6.1 cannot follow it: install 3.5 first"),
        ("3.4.23", ["", ""], None),
    ],
)
def test_a_host_that_joins_has_an_etcd_that_can_be_beside_the_others(installed, running, conflict):
    found = [
        EtcdStatus(name, "", "" if version else "timed out", version)
        for name, version in zip(("db1", "db2"), running, strict=True)
    ]
    assert obstacles.etcd_conflict("db3", installed, found) == conflict
