"""The manual's playbook with real Ansible: twice in a row, and again after its first host was replaced."""

import json
import os
import re
import shutil
import subprocess

from tests.hosts.machines import ROOT, full_package, script

_SSH = """#!/bin/sh
# Stands in for ssh, whose last two arguments are the host and the command.
shift $(($# - 2))
[ ! -e "$(dirname "$0")/$1.unreachable" ] || exit 255
exec {root}/scripts/hosts.sh on "${{1#db}}" "$2"
"""
_FILES = "find /etc/pgctl -type f | sort | xargs sha256sum"


class Playbook:
    """The playbook of the manual, for db1 to db3. Their apt finds what the packages need in an archive in /srv."""

    def __init__(self, hosts, directory):
        if shutil.which("ansible-playbook") is None:
            script("install_packages ansible-core")
        self._hosts = hosts
        self.directory = directory
        page = (ROOT / "docs/reference/setup.md").read_text()
        (directory / "playbook.yml").write_text(re.search(r"(?s)```yaml\n(- hosts: db\n.*?)```", page)[1])
        (directory / "inventory").write_text("[db]\ndb1\ndb2\ndb3\n")
        (directory / "ssh").write_text(_SSH.format(root=ROOT))
        (directory / "ssh").chmod(0o755)
        shutil.copy(hosts.package, directory / "pgctl.deb")
        shutil.copy(full_package(hosts.package), directory / "pgctl-full.deb")
        archive = hosts.download_packages("pgbackrest haproxy pgbouncer keepalived", hosts.shared / "archive")
        script(f"cd {archive} && dpkg-scanpackages . >Packages 2>/dev/null")
        for host in hosts:
            self.use_archive(host)

    @staticmethod
    def use_archive(host):
        host.run("rm -f /etc/apt/sources.list.d/*; echo 'deb [trusted=yes] file:/srv/archive ./' >/etc/apt/sources.list")

    def run(self, *options):
        """Returns the exit code, and for each host how many tasks have changed something."""
        variables = {
            "ANSIBLE_HOME": str(self.directory),
            "ANSIBLE_SSH_EXECUTABLE": str(self.directory / "ssh"),
            "ANSIBLE_SSH_ARGS": "",
            "ANSIBLE_SSH_TRANSFER_METHOD": "piped",
            "ANSIBLE_PIPELINING": "1",
            "ANSIBLE_TIMEOUT": "600",
            "LC_ALL": "C.UTF-8",
        }
        done = subprocess.run(
            ["ansible-playbook", "-i", "inventory", *options, "playbook.yml"],
            cwd=self.directory,
            env=self._hosts.environment | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=3600,
            check=False,
        )
        os.write(1, done.stdout.encode())
        return done.returncode, {
            name: int(count) for name, count in re.findall(r"(db\d) +: ok=\d+ +changed=(\d+)", done.stdout)
        }


def has_changed(host, command):
    return json.loads(host.run(f"{command} -f json 2>/dev/null"))["changed"]


def identifier(host):
    return host.sql("select system_identifier from pg_control_system()")


def test_the_playbook(hosts, tmp_path):
    hosts.boot_bare()
    db1, db2, db3 = hosts
    playbook = Playbook(hosts, tmp_path)
    assert playbook.run()[0] == 0
    db1.await_healthy()
    cluster = identifier(db1)
    assert playbook.run() == (0, {"db1": 0, "db2": 0, "db3": 0})

    # A playbook of one's own may repeat these commands without asking first.
    line = db1.new_token()
    files = [host.run(_FILES) for host in hosts]
    assert not has_changed(db1, "pgctl setup --yes")
    assert not has_changed(db2, f"{line} --yes")
    assert [host.run(_FILES) for host in hosts] == files
    for options in (
        "--database shop --network 198.51.100.0/24",
        "--proxy",
        "--site east",
        "--fast-failover",
        "--etcd /usr/bin/etcd",
    ):
        assert [has_changed(db1, f"pgctl setup --yes {options}") for _ in range(2)] == [True, False], options
    db1.run("pgctl setup --yes --no-fast-failover")
    assert not has_changed(db2, f"{line} --yes")

    db2.run("pgctl switchover db2 --yes")
    db1.wipe()
    playbook.use_archive(db1)
    db2.run("pgctl forget db1 --yes")
    assert json.loads(db2.run("pgctl forget db1 --yes -f json"))[0]["changed"] is False
    marks = [tmp_path / "db2.unreachable", tmp_path / "db3.unreachable"]
    for mark in marks:
        mark.touch()
    assert playbook.run()[0] != 0
    assert playbook.run("--limit", "db1")[0] != 0
    db1.run("test ! -e /etc/pgctl/pgctl.yaml")
    for mark in marks:
        mark.unlink()
    assert playbook.run()[0] == 0
    db3.await_healthy()
    assert identifier(db1) == cluster
    assert playbook.run() == (0, {"db1": 0, "db2": 0, "db3": 0})
