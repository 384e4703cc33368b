"""A cluster whose members and etcd go by names, and whose name server falls silent. It needs a network of its own."""

import signal
import socket
import sys
import threading
import time

from tests.e2e.cluster import QUICK, Cluster
from tests.e2e.editing import edit
from tests.e2e.writer import Writer

_AGENT_WITH_ALL_TASKS_DUE = """
from pgctl.agent import main, wiring
usual = wiring.Agent._tasks
def due(task):
    return task._replace(work=lambda: min(task.work() or 1.0, 1.0), delay=0.0, every=1.0, backoff=None)
wiring.Agent._tasks = lambda agent: [due(task) for task in usual(agent)]
main.main()
"""
SETTINGS = {
    **QUICK,
    "synchronous_mode": True,
    "fast_failover": True,
    "notify": {"url": "http://alerts.db.test:1/", "heartbeat": "http://heartbeat.db.test:1/"},
}


class BusyAgents(Cluster):
    def start_agent(self, name: str) -> None:
        command = [sys.executable, "-c", _AGENT_WITH_ALL_TASKS_DUE, self.plan.agent_file(self.plan.node(name))]
        self.agents[name] = self._spawn(command, self.plan.log_file(name))


class NameServer:
    """Answers 127.0.0.1 for every name, unless it is `silent`. Source: RFC 1035, 4.1."""

    def __init__(self) -> None:
        self.silent = False
        self.unanswered = b""
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind(("127.0.0.1", 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        while True:
            query, client = self._socket.recvfrom(512)
            question = query[12 : query.index(0, 12) + 5]
            if self.silent:
                self.unanswered += question
                continue
            records = int(question.endswith(b"\0\1\0\1"))
            header = query[:2] + bytes.fromhex(f"8180 0001 000{records} 0000 0000")
            self._socket.sendto(header + question + bytes.fromhex("c00c 0001 0001 00000000 0004 7f000001") * records, client)


def use_names(document: dict) -> None:
    for section in (document["restapi"], document["postgresql"]):
        for key in ("listen", "connect_address"):
            section[key] = section[key].replace("127.0.0.1", f"{document['name']}.db.test")
    document["restapi"]["allowlist_include_members"] = True
    document["etcd3"] = {"host": document["etcd3"]["host"].replace("127.0.0.1", "etcd.db.test"), "use_proxies": True}


def play(directory: str) -> None:
    dns = NameServer()
    cluster = BusyAgents(directory, nodes=2, dcs="etcd3", settings=SETTINGS, head_start=True)
    for name in cluster.names:
        edit(cluster.plan, name, use_names)
    with cluster.running(), Writer(cluster) as writer:
        leader = cluster.wait_leader()
        cluster.wait("there is a synchronous standby", lambda: cluster.replicas()[0] in cluster.raw_get("sync"))
        dns.silent = True
        edit(cluster.plan, leader, lambda document: document["restapi"].update(allowlist=["new.db.test"]))
        for name in cluster.names:
            cluster.signal_agent(name, signal.SIGHUP)
        lease_would_end = time.monotonic() + QUICK["ttl"] + 2
        while time.monotonic() < lease_would_end:
            for name in cluster.names:
                cluster.api_document(name, "/patroni?detail=true&trials=1")
            writer.wait_more(50)
        for name in cluster.names:
            status = cluster.api_document(name, "/patroni?detail=true&trials=1")
            assert status["state"] == "running" and status["pgctl"]["failed_trials"] == [], status
            assert name.encode() in dns.unanswered
        assert 'DNS does not answer for "new.db.test"' in cluster.log(leader)
        assert cluster.leader() == leader and writer.failed == 0, cluster.last_words()


if __name__ == "__main__":
    play(sys.argv[1])
