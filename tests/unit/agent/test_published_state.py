"""The state that the REST API reads: swapped as a whole, with the lease beside the view."""

from dataclasses import replace

import pytest

from pgctl.agent.api import routes
from pgctl.agent.shared.lease import SharedLease
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import Decision, View
from pgctl.model.server.server_state import Phase, WalSender
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.primitives.units import Instant, Wall
from tests.unit.agent import snapshots


def decision(rule: str) -> Decision:
    return Decision(rule, "a sentence", "", (), Memory(), Instant(0))


def view(at: float, *, readable: bool = True) -> View:
    return View(
        Instant(at), Wall(5000 + at), snapshots.host(), snapshots.standby(), snapshots.cluster() if readable else None
    )


def test_it_begins_blank() -> None:
    found = snapshots.blank().read()
    assert (found.decision, found.cluster, found.cluster_read_at, found.lease.held) == (None, None, None, False)
    assert found.view.me == "a" and not found.view.server.running


def test_a_view_is_shown_before_it_is_decided_on() -> None:
    published_state = snapshots.blank(1, 5001)
    published_state.set_decision(view(10), decision("follow.90"), Instant(11))
    published_state.set_view(view(20))
    found = published_state.read()
    assert (found.view.now, found.cycle_done_at) == (Instant(20), Instant(11))
    assert found.decision is not None and found.decision.rule == "follow.90"


def test_a_reading_that_failed_leaves_the_last_one_beside_the_view() -> None:
    published_state = snapshots.blank(1, 5001)
    published_state.set_view(view(10))
    published_state.set_view(view(20, readable=False))
    found = published_state.read()
    assert found.view.cluster is None
    assert found.cluster is not None and (found.cluster_read_at, found.cluster_read_wall) == (Instant(10), Wall(5010))


def test_since_tells_how_long_the_rule_has_held() -> None:
    published_state = snapshots.blank(1, 5001)
    for at, rule in ((10, "race.90"), (20, "follow.90"), (30, "follow.90")):
        published_state.set_decision(view(at), decision(rule))
    assert published_state.read().rule_since == Instant(20)
    published_state.set_decision(view(40), decision("race.90"))
    assert published_state.read().rule_since == Instant(40)


def test_the_lease_is_newer_than_the_view() -> None:
    lease = SharedLease()
    published_state = snapshots.blank(1, 5001, lease)
    published_state.set_decision(view(10), decision("lead.90"))
    before = published_state.read()
    lease.hold(Instant(50))
    assert (before.lease.held, published_state.read().lease.seconds_left(Instant(20))) == (False, 30)


def test_a_server_whose_process_has_ended_is_stopping_before_a_cycle_sees_it() -> None:
    living = [snapshots.standby().postmaster]
    published_state = snapshots.blank(1, 5001, serves=living.__contains__)
    published_state.set_decision(view(10), decision("follow.90"))
    seen = published_state.read()
    assert seen.view.server.phase is Phase.STANDBY
    living.clear()
    assert published_state.read().view.server.phase is Phase.STOPPING
    assert healthy("/replica", seen)
    assert not any(healthy(path, published_state.read()) for path in ("/replica", "/health"))


def healthy(path: str, found: AgentSnapshot) -> bool:
    return routes.answer(routes.parse_request("GET", path), found, Instant(10), Wall(5010)).status == 200


def sender(name, lsn):
    return WalSender("replicator", name, None, "streaming", "async", 0, flush_lsn=lsn)


@pytest.mark.parametrize(
    ("sync_names", "changes", "fork", "is_awaiting"),
    [
        ("b", {}, None, True),
        ("", {}, None, False),
        ("b", {"replication_state": "in archive recovery"}, None, True),
        ("b", {"replication_state": "streaming"}, None, False),
        ("b", {"senders": (sender("b", snapshots.END),)}, None, False),
        ("b", {"senders": (sender("b", snapshots.END - 1), sender("c", snapshots.END))}, None, True),
        ("b", {}, snapshots.END, False),
        ("b", {}, snapshots.END - 1, True),
    ],
)
def test_a_former_primary_awaits_evidence_that_its_commits_last(sync_names, changes, fork, is_awaiting) -> None:
    published_state = snapshots.blank()
    standby = snapshots.standby(**{"replication_state": None} | changes)
    history = fork and TimelineHistory(4, (Switch(3, fork),))
    published_state.set_decision(replace(view(10), server=replace(snapshots.primary(), sync_names=sync_names)), decision(""))
    published_state.set_decision(replace(view(20), server=standby, upstream_history=history), decision(""))
    assert bool(published_state.read().awaited_standbys) is is_awaiting
