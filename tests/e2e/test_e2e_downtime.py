"""The write downtime in the event history is what a client measures, or a range that contains it."""

import json
import signal
import subprocess
import time
from collections.abc import Callable
from datetime import datetime

import pytest

from pgctl.ha.reporting.downtime import MAX_UNNOTICED_STALL
from pgctl.model.event_history import events
from pgctl.model.event_history.events import Event
from tests.chaos import clients, invariants
from tests.chaos.clients import Pulse
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import Build
from tests.e2e.writer import Writer, note
from tests.signals import send_all

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3"), pytest.mark.pg(">= 13"), pytest.mark.slow]
AWAY = 4.0
"""Seconds that a fault lasts: much longer than the step that ends it."""


def history(cluster: Cluster):
    return events.read_list(json.loads(cluster.pgctl("history", "--events", "-f", "json").stdout or "[]"))


def reported(cluster: Cluster, fault: Callable[[], object]) -> Event:
    """The event that ends the fault's outage, checked against a client."""
    pulse = Pulse()

    def since(begun: float) -> list[tuple[float, Event]]:
        shown = history(cluster)
        offset = time.time() - time.monotonic()
        timed = ((datetime.fromisoformat(event.at).timestamp() - offset, event) for event in shown if event.refused)
        return [(at, event) for at, event in timed if at > begun]

    with Writer(cluster) as writer, clients.in_sessions(cluster, pulse.beat, Pulse.PAUSE):
        cluster.wait("the client commits", lambda: bool(pulse.outages()))
        begun = time.monotonic()
        fault()
        cluster.wait("the event", lambda: bool(since(begun)), 120)
        writer.wait_more(50)
    found = since(begun)
    assert max(outage.end - outage.begin for outage in pulse.outages()) > AWAY / 2
    assert list(invariants.true_downtime(found, pulse.outages(), (), ())) == []
    assert found[-1][1].refused.max_s is not None
    note(f"reported: {found[-1][1].refused}", writer)
    return found[-1][1]


@pytest.mark.expiry
def test_after_a_host_that_went_silent(cluster: Cluster) -> None:
    """Its connections stay open, so the standbys still seem to stream."""
    leader = cluster.wait_leader()
    senders = [pid for (pid,) in cluster.query(leader, "SELECT pid FROM pg_stat_replication")]

    def lose() -> None:
        send_all(senders, signal.SIGSTOP)
        cluster.lose_host(leader)

    try:
        assert reported(cluster, lose).what == "failover"
    finally:
        send_all(senders, signal.SIGKILL)


def test_after_a_power_cut(build: Build) -> None:
    cluster = build(nodes=1).start()
    (name,) = cluster.names

    def cut() -> None:
        cluster.lose_host(name)
        time.sleep(AWAY)
        cluster.start_agent(name)

    assert reported(cluster, cut).what == "start"


def test_after_two_power_cuts_with_no_commit_between(build: Build) -> None:
    """The start between them has written WAL, which must not count as the last commit."""
    cluster = build(nodes=1).start()
    (name,) = cluster.names
    cluster.query(name, "CREATE TABLE last_commit ()")
    begun = time.time()
    cluster.lose_host(name)
    time.sleep(AWAY)
    single = [
        f"{cluster.plan.bin_dir}/postgres",
        "--single",
        "-D",
        cluster.plan.data_dir(cluster.plan.node(name)),
        "postgres",
    ]
    recovered = subprocess.run(single, input=b"COPY (SELECT) TO PROGRAM 'kill -9 $PPID'\n", capture_output=True, timeout=60)
    assert recovered.returncode == -signal.SIGKILL, recovered
    cluster.start_agent(name)

    def starts() -> list[Event]:
        shown = history(cluster)
        return [event for event in shown if event.refused and datetime.fromisoformat(event.at).timestamp() > begun]

    cluster.wait("the event", lambda: bool(starts()), 120)
    event = starts()[-1]
    since_commit = datetime.fromisoformat(event.at).timestamp() - begun
    assert event.refused.max_s is None or event.refused.max_s >= since_commit + MAX_UNNOTICED_STALL - 1


def test_after_a_switchover_that_failed(build: Build) -> None:
    cluster = build({"primary_stop_timeout": AWAY}, nodes=2).start()
    receivers = [pid for (pid,) in cluster.query(cluster.replicas()[0], "SELECT pid FROM pg_stat_wal_receiver")]

    def switch() -> None:
        send_all(receivers, signal.SIGSTOP)
        cluster.pgctl("switchover", "--force", "--no-wait")

    try:
        event = reported(cluster, switch)
    finally:
        send_all(receivers, signal.SIGCONT)
    assert event.what == "start" and event.refused.min_s == event.refused.max_s


def test_it_is_exact_after_the_leaders_agent_was_stopped(build: Build) -> None:
    cluster = build(nodes=2).start()
    cluster.signal_agent(cluster.wait_leader(), signal.SIGTERM)

    def exact() -> bool:
        shown = history(cluster)
        return any(each.what == "switchover" and each.refused.min_s == each.refused.max_s for each in shown)

    cluster.wait("the switchover has its exact downtime", exact)
