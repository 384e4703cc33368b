"""Crashes, frozen and lost processes: the cluster heals by itself, and never writes in two places."""

import re
import signal
from contextlib import closing
from pathlib import Path

import pytest

from pgctl.agent.fencing.record import RECORD_FILE, now_ns, read_record
from pgctl.agent.shared.disk_record import SECOND, boot_id
from pgctl.primitives.units import Seconds
from tests import process
from tests.e2e.cluster import Cluster
from tests.e2e.split_brain import SplitBrainDetector
from tests.e2e.writer import Writer, note

pytestmark = [pytest.mark.e2e, pytest.mark.usefixtures("each_store")]


def test_a_crashed_primary_is_back_without_loss(cluster: Cluster) -> None:
    """kill -9 of the postmaster: it is started again in place, with every acknowledged write."""
    leader = cluster.wait_leader()
    with SplitBrainDetector(cluster) as detector, Writer(cluster) as writer:
        writer.wait_more(20)
        cluster.kill_server(leader)
        writer.wait_more(20)
        cluster.wait_healthy()
    note("crash of the primary", writer)
    assert detector.overlaps == ()
    assert cluster.leader() == leader
    assert writer.lost() == ()


def test_a_stop_by_hand_that_waits_for_a_session_is_forced(cluster: Cluster) -> None:
    """SIGTERM asks for a smart shutdown: the server takes no new session, and waits for each open one."""
    leader = cluster.wait_leader()
    assert cluster.pgctl("edit-config", "--set", "primary_stop_timeout=3", "--force").returncode == 0
    with closing(cluster.connect(leader)):
        process.send(cluster.server(leader), signal.SIGTERM)
        cluster.wait("it refuses clients", lambda: not cluster.writable(leader))
        cluster.wait("it accepts writes again", lambda: cluster.writable(leader))
    assert cluster.leader() == leader


@pytest.mark.slow
def test_a_crashed_standby_is_back(cluster: Cluster) -> None:
    leader, victim = cluster.wait_leader(), cluster.replicas()[0]
    cluster.kill_server(victim)
    cluster.wait("the standby's server runs again", lambda: cluster.server(victim) is not None)
    cluster.wait_healthy()
    assert cluster.leader() == leader


def _agent_dies(cluster: Cluster, number: signal.Signals) -> None:
    """Without its agent the primary is stopped before the lease ends; another leads; the old one comes back."""
    leader = cluster.wait_leader()
    with SplitBrainDetector(cluster) as detector, Writer(cluster) as writer:
        writer.wait_more(20)
        cluster.signal_agent(leader, number)
        successor = cluster.wait_leader(other_than=leader)
        writer.wait_more(20)
        assert not cluster.writable(leader)
        cluster.heal()
    note(f"{number.name} of the leader's agent", writer)
    assert successor != leader
    assert detector.overlaps == ()


@pytest.mark.expiry
@pytest.mark.sample
def test_a_killed_agent_loses_the_leader_lock_and_its_server_is_fenced(cluster: Cluster) -> None:
    _agent_dies(cluster, signal.SIGKILL)


@pytest.mark.expiry
@pytest.mark.slow
def test_a_frozen_agent_loses_the_leader_lock_and_its_server_is_fenced(cluster: Cluster) -> None:
    """SIGSTOP for good: the fence ends server and agent; the supervisor's part, a new agent, is played by `heal`."""
    _agent_dies(cluster, signal.SIGSTOP)


@pytest.mark.expiry
def test_an_agent_frozen_for_a_moment_costs_nothing(cluster: Cluster) -> None:
    leader = cluster.wait_leader()
    session = cluster.connect(leader)
    cluster.signal_agent(leader, signal.SIGSTOP)
    fenced_at = cluster.clock.now() + _lease_left(cluster, leader)
    cluster.clock.sleep(Seconds(1.0))
    cluster.signal_agent(leader, signal.SIGCONT)
    cluster.wait("the lease that it had then has ended", lambda: cluster.clock.now() > fenced_at + 2)
    with session.cursor() as cursor:
        cursor.execute("SELECT pg_is_in_recovery()")
        assert cursor.fetchone() == (False,)
    session.close()
    assert cluster.leader() == leader


def _lease_left(cluster, name):
    """Seconds until the fence of that member stops its server, as its record says."""
    (path,) = Path(cluster.plan.path(name, "run")).glob(f"*/{RECORD_FILE}")
    with path.open("rb") as file:
        record = read_record(file.fileno(), boot_id())
    return (record.deadline - now_ns()) / SECOND if record else 0.0


@pytest.mark.parametrize(
    "number", [signal.SIGKILL, pytest.param(signal.SIGTERM, marks=pytest.mark.slow)], ids=["killed", "stopped-in-pause"]
)
def test_an_agent_that_comes_back_adopts_its_server(build, number):
    """kill -9 and an immediate start, or an orderly restart in pause: not one connection is lost."""
    cluster = build(nodes=2, settings={"ttl": 15, "retry_timeout": 5}).start()  # longer than an agent takes to start
    leader = cluster.wait_leader()
    if number is signal.SIGTERM:
        assert cluster.pgctl("pause", "--wait").returncode == 0
    session = cluster.connect(leader)
    before = cluster.clock.now() + _lease_left(cluster, leader)
    cluster.agents[leader].send_signal(number)
    cluster.agents[leader].wait(timeout=30)
    cluster.start_agent(leader)
    if number is signal.SIGTERM:
        cluster.wait("the new agent leads", lambda: " paused." in cluster.log(leader).rpartition("pgctl-agent ")[2])
        assert cluster.pgctl("resume", "--wait").returncode == 0
    cluster.wait("the lease of the former agent has ended", lambda: cluster.clock.now() > before + 1)
    with session.cursor() as cursor:
        cursor.execute("SELECT pg_is_in_recovery()")
        assert cursor.fetchone() == (False,)
    session.close()
    cluster.wait_healthy()
    assert cluster.leader() == leader


@pytest.mark.expiry
def test_a_lost_host_is_replaced_and_welcomed_back(cluster: Cluster) -> None:
    leader = cluster.wait_leader()
    with SplitBrainDetector(cluster) as detector, Writer(cluster) as writer:
        writer.wait_more(20)
        cluster.lose_host(leader)
        successor = cluster.wait_leader(other_than=leader)
        writer.wait_more(20)
        cluster.heal()
    note("host lost", writer)
    assert successor != leader
    assert detector.overlaps == ()
    assert cluster.leader() == successor


def test_an_orderly_end_of_the_leader_hands_over(cluster: Cluster) -> None:
    """SIGTERM to the leader's agent: another leads before the lease would have ended, and has all of the log."""
    leader = cluster.wait_leader()
    with Writer(cluster) as writer:
        cluster.signal_agent(leader, signal.SIGTERM)
        assert cluster.agents[leader].wait(timeout=30) == 0
        cluster.wait_leader(other_than=leader)
        writer.wait_more(10)
        assert cluster.server(leader) is None
        cluster.heal()
    note("orderly end of the leader", writer)
    assert writer.lost() == ()
    events = cluster.pgctl("history", "--events").stdout
    assert re.search(rf"switchover +The primary moved from {leader} .*because it was shutting down", events), events
    assert "could not be stopped" not in events


def test_a_diverged_primary_rejoins_by_rewind(cluster: Cluster) -> None:
    """What only the lost primary has are undone by pg_rewind, and it streams from the new one."""
    leader = cluster.wait_leader()
    cluster.diverge(leader)
    cluster.heal()
    assert cluster.query(leader, "SELECT count(*) FROM diverged") == [(0,)]
    assert "rewind" in cluster.log(leader)
    cluster.wait("the journal says what was lost", lambda: re.search(r"cluster lost \d+ transaction", lost(cluster)))
    assert re.search(r"\| \d+ transaction", cluster.pgctl("history").stdout)
    assert re.search(r"gives up what only this server has: \d+ transaction", cluster.log(leader))


def lost(cluster: Cluster) -> str:
    """The last failover, as the journal tells it."""
    return next(line for line in reversed(cluster.pgctl("history", "--events").stdout.splitlines()) if "  failover " in line)
