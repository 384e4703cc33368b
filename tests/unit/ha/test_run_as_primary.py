"""Which primary counts as replaced in maintenance mode, if its agent has missed the request for the failover."""

from dataclasses import replace

import pytest

from pgctl.ha.failover import failover_requests
from pgctl.model.event_history.events import Event, EventHistory, EventKind
from pgctl.model.server.server_state import Phase, Postmaster
from tests.scenarios import reader

FAILED_OVER = "cluster pause timeline 4 promoted b recorded"


def cycle(previous, cluster, leader, pid=7, start_time=None, host="a", **server):
    view = reader.read([f"host {host}", cluster, f"leader {leader}", "server primary timeline 3"])
    view = replace(view, server=replace(view.server, postmaster=Postmaster(pid, 1.0, start_time), **server))
    view = replace(view, memory=previous.memory) if previous else view
    return replace(view, memory=view.memory.put(failover_requests.observe_run(view)))


@pytest.mark.parametrize(
    ("when_leader", "since", "is_replaced"),
    [
        ("cluster pause timeline 3", {}, True),
        ("cluster pause timeline 3", {"phase": Phase.STARTING, "timeline": None}, True),
        ("cluster pause timeline 3", {"pid": 8}, False),
        (FAILED_OVER, {}, False),
    ],
    ids=["frozen", "in crash recovery", "started again by hand", "has led after that failover"],
)
def test_only_a_failover_since_this_run_had_the_lock_replaces_it(when_leader, since, is_replaced):
    leading = cycle(None, when_leader, "a leased")
    assert failover_requests.is_replaced_on_request(cycle(leading, FAILED_OVER, "b", **since)) is is_replaced


BEFORE = "2026-01-01 00:59:59.000000+01:00"
AFTER = "2025-12-31 19:00:01.000000-05:00"


@pytest.mark.parametrize(
    ("server", "is_replaced"),
    [
        ({"start_time": BEFORE}, True),
        ({"start_time": AFTER}, False),
        ({"start_time": None}, False),
        ({"start_time": BEFORE, "host": "c"}, False),
        ({"start_time": BEFORE, "timeline": 5}, False),
    ],
    ids=["has kept running", "started again by hand", "not queried", "was not the leader", "promoted since"],
)
def test_a_new_agent_goes_by_the_start_of_its_server(server, is_replaced):
    assert failover_requests.is_replaced_on_request(cycle(None, FAILED_OVER, "b", **server)) is is_replaced


@pytest.mark.parametrize(
    ("source", "kind", "later_leaders", "is_replaced"),
    [("", "lead", "", True), ("a", "lead", "cb", True), ("a", "lead", "ab", False), ("a", "switchover", "a", True)],
    ids=["the successor has not seen it lead", "others have led since", "it has led again", "its clock was ahead"],
)
def test_a_new_agent_reads_in_the_history_whether_it_has_led_since(source, kind, later_leaders, is_replaced):
    view = cycle(None, FAILED_OVER, "b", start_time=BEFORE)
    (failover,) = view.cluster.event_history.events
    later = (Event("2026-01-02T00:00:00+00:00", EventKind(kind), name, target=name) for name in later_leaders)
    history = EventHistory((failover._replace(source=source), *later))
    view = replace(view, cluster=view.cluster._replace(event_history=history))
    assert failover_requests.is_replaced_on_request(view) is is_replaced
