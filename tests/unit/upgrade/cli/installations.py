"""A fake cluster on whose hosts other programs are installed than those that run."""

from pgctl.upgrade.host_report import HostReport, write_host_report
from tests.unit.cli.fake_cluster import FakeCluster

ASKED, RESTARTED = ("POST", "/upgrade-check"), ("POST", "/restart")


def installed(cluster: FakeCluster, *waiting: str, cured: bool = True) -> None:
    """Each host has another program than its server runs, if it is among `waiting`; a restart changes that if `cured`."""
    old = set(waiting)
    for name in ("a", "b", "c"):

        def report(_: object, name: str = name) -> tuple[int, object]:
            host = HostReport("/pg/15/bin", 150015, ("/pg/15/bin",), restart_changes=name in old)
            return 200, write_host_report(host)

        def restart(_: object, name: str = name) -> tuple[int, object]:
            if cured:
                old.discard(name)
            return 200, "restarted successfully"

        agent = cluster.agent(name)
        agent.answers |= {ASKED: report, RESTARTED: restart}
        status, body = agent.answers["GET", "/patroni"]
        agent.answers["GET", "/patroni"] = (status, {**body, "replication_state": "streaming"})


def restarts(cluster: FakeCluster) -> list[str]:
    return [name for name, agent in cluster.agents.items() if RESTARTED in {(verb, path) for verb, path, _ in agent.asked}]
