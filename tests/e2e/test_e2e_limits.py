"""REST clients against an agent under limits on address space, tasks and files: it stays the primary, and answers."""

import re
import resource
import socket
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests import web

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3")]

TTL = 10
FILES = 128
CLIENTS = (
    b"",
    b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n",
    b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n",
    b"GET /config HTTP/1.1\r\nHo",
    b"POST /join HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n{",
    b"POST /join HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n{",
)
"""What they send before they fall silent."""


@pytest.mark.from_scratch
def test_rest_clients_cannot_stop_the_primary(build):
    cluster = build(nodes=1, settings={"ttl": TTL, "loop_wait": 1, "retry_timeout": 4}).start()
    (name,) = cluster.names
    agent, server, api = cluster.agents[name].pid, cluster.server(name), urlsplit(cluster.member(name).api_url)
    most = int(re.search(r"VmPeak:\s+(\d+)", Path(f"/proc/{agent}/status").read_text())[1]) * 1024
    assert most < 512 * 1024**2, "each thread has a malloc arena"
    resource.prlimit(agent, resource.RLIMIT_AS, (512 * 1024**2,) * 2)
    resource.prlimit(agent, resource.RLIMIT_NPROC, (1, 1))  # no new thread at all
    resource.prlimit(agent, resource.RLIMIT_NOFILE, (FILES, FILES))
    logged, until = len(cluster.log(name)), cluster.clock.now() + TTL

    def outlived_its_lease():
        with web.urlopen(f"http://{api.netloc}/primary", timeout=60) as answer:
            assert answer.status == 200
        assert len(list(Path(f"/proc/{agent}/fd").iterdir())) < FILES - 16
        return cluster.clock.now() > until

    with ExitStack() as stack:
        for number in range(600):
            source = f"127.0.0.{number % 5 + 1}", 0
            wire = stack.enter_context(socket.create_connection((api.hostname, api.port), 60, source))
            with suppress(ConnectionError):  # it has given way already
                wire.sendall(CLIENTS[number % len(CLIENTS)])
        cluster.wait("the lease is renewed beyond its ttl", outlived_its_lease)
        assert cluster.leader() == name and cluster.writable(name) and cluster.server(name) == server
    assert not re.search("new thread|open files|Traceback", cluster.log(name)[logged:]), cluster.last_words()
