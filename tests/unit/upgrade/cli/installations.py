"""A fake cluster on whose hosts other programs are installed than those that run."""

from collections.abc import Mapping
from typing import Any

from pgctl.model.reports.etcd_status import EtcdHost
from pgctl.upgrade.host_report import HostReport, write_host_report
from pgctl.upgrade.outdated import AgentRelease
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


def reports(cluster: FakeCluster, name: str, **own: object) -> None:
    answers = cluster.agent(name).answers
    answers["GET", "/patroni"] = (200, {**answers["GET", "/patroni"][1], "pgctl": own})


def updated(cluster: FakeCluster, *names: str, problem: str = "") -> list[str]:
    """These agents run 1.0.1 beside an installed 1.1.0; the list fills with those that restart."""
    done: list[str] = []
    for name in names:

        def answer(body: Mapping[str, Any], name: str = name) -> tuple[int, object]:
            running = "1.1.0" if name in done else "1.0.1"
            if not body.get("dry_run"):
                done.append(name)
                reports(cluster, name, version="1.1.0", installed="1.1.0")
            return 200, AgentRelease(running, "1.1.0", problem)._asdict()

        reports(cluster, name, version="1.0.1", installed="1.1.0")
        cluster.agent(name).answers["POST", "/restart-agent"] = answer
    return done


def etcd_installed(cluster: FakeCluster, leader: str, *, cured: bool = True, **problem: str) -> list[str]:
    """Each host has etcd 3.5, and 3.4 runs; the list fills with those that restart it."""
    done: list[str] = []
    for name in ("a", "b", "c"):

        def answer(body: Mapping[str, Any], name: str = name) -> tuple[int, object]:
            if not body.get("dry_run"):
                done.append(name)
            running = "3.5.16" if name in done and cured else "3.4.23"
            older = tuple({"a", "b", "c", "w"} - set(done))
            return 200, EtcdHost("3.5.16", running, name == leader, problem.get(name, ""), older)._asdict()

        cluster.agent(name).answers["POST", "/restart-etcd"] = answer
    return done
