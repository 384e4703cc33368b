"""What the agents of a fake cluster answer and write in a restart or a switchover."""

import time
from collections.abc import Callable, Mapping

from tests.unit.cli.fake_cluster import BUDGET, Answer, FakeCluster, Reply

DONE = (200, "restarted successfully")


def record_order(cluster: FakeCluster) -> list[str]:
    """Has all agents restart, and write their names into the list that is returned."""
    order: list[str] = []

    def restarts(name: str) -> Answer:
        def answer(_: Mapping[str, object]) -> Reply:
            order.append(name)
            return DONE

        return answer

    for name in ("a", "b", "c"):
        cluster.agent(name).answers["POST", "/restart"] = restarts(name)
    return order


def hand_over(cluster: FakeCluster, refused_s: object = 0.4) -> Callable[[Mapping[str, object]], Reply]:
    """The leader's answer to /switchover: b leads, and a comes back as its standby."""

    def answer(_: Mapping[str, object]) -> Reply:
        cluster.put("leader", "b")
        cluster.member("b", "primary", 4)
        for name in ("a", "c"):
            cluster.member(name, timeline=4)
        event = {"at": "2030-01-05T00:00:00+00:00", "what": "switchover", "member": "b", "refused_s": refused_s}
        cluster.put("events", {"seen": {"leader": "b"}, "events": [event]})
        return 200, "done"

    return answer


def promote(cluster: FakeCluster, new: str, old: str | None = "a") -> None:
    """What agents write, from the old leader's stop to its return."""
    if old:
        cluster.member(old, state="stopping", replication_state=None)
        time.sleep(0.15)
        cluster.store.delete("leader", budget=BUDGET)
        cluster.member(old, state="stopped", replication_state=None)
        time.sleep(0.15)
    cluster.put("leader", new)
    time.sleep(0.15)
    cluster.member(new, "primary", 4)
    cluster.put("failover", {})
    time.sleep(0.15)
    for name in {"a", "b", "c"} - {new}:
        cluster.member(name, timeline=4)


def switch_over(cluster: FakeCluster, new: str, reply: Reply = (200, "done")) -> Callable[[Mapping[str, object]], Reply]:
    """An agent's answer to /switchover, given when all is over. The command watches the steps meanwhile."""
    cluster.slow |= {"a/switchover", "a/failover"}

    def answer(body: Mapping[str, object]) -> Reply:
        cluster.put("failover", {"leader": body.get("leader"), "member": body.get("candidate")})
        promote(cluster, new)
        return reply

    return answer
