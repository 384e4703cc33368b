"""What a poll of the cluster's own etcd makes of members that answer, and are at different positions in its log."""

import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import chain, repeat

import pytest

from pgctl.primitives.clock import SystemClock
from pgctl.setup.etcd import etcd_members


@contextmanager
def etcd_at(**positions):
    """Yields the section `etcd3` for members that report these positions in turn, and then stay at the last."""
    reports = {name: chain(each, repeat(each[-1])) for name, each in positions.items()}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("content-length") or 0))
            name = names_by_port[self.server.server_port]
            if self.path.endswith("/status"):
                answer = {"header": {"member_id": "1"}, "leader": "1", "raftIndex": str(next(reports[name]))}
            else:
                members = [
                    {"name": name, "clientURLs": [f"http://127.0.0.1:{port}"]} for port, name in names_by_port.items()
                ]
                answer = {"header": {"member_id": "1"}, "members": members, "etcdserver": "3.5.16", "etcdcluster": "3.5.0"}
            data = json.dumps(answer).encode()
            self.send_response(200)
            self.send_header("content-length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)

        do_POST = do_GET

        def log_message(self, format, *args):
            pass

    servers = {name: ThreadingHTTPServer(("127.0.0.1", 0), Handler) for name in positions}
    names_by_port = {server.server_port: name for name, server in servers.items()}
    for server in servers.values():
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    try:
        yield {"hosts": [f"127.0.0.1:{min(names_by_port)}"]}
    finally:
        for server in servers.values():
            server.shutdown()
            server.server_close()


@pytest.mark.parametrize(("positions", "lagging"), [([7], ["db3"]), ([7, 8, 9], [])])
def test_a_member_lags_only_if_it_does_not_catch_up(positions, lagging):
    with etcd_at(db1=[9], db2=[9], db3=positions) as options:
        statuses = etcd_members.read_voting_members(options, SystemClock(), 60)
    assert [each.problem for each in statuses] == ["", "", ""]
    assert [each.name for each in statuses if each.lags] == lagging
