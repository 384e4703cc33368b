"""When a write downtime has begun, as far as one member can tell."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.reporting import downtime, leader_loss
from pgctl.ha.reporting.downtime import Commits, Outage
from pgctl.ha.reporting.leader_loss import LeaderLoss
from pgctl.ha.types.jobs import Promote, Restart, StartPrimary, StartStandby
from pgctl.ha.types.view import JobState
from pgctl.model.server.server_state import Phase
from tests.scenarios import reader


@pytest.mark.parametrize(("was_primary", "least"), [(True, 10.0), (False, 0.0)])
def test_only_the_stop_of_a_primary_begins_an_outage(was_primary, least):
    """The leader lock has expired while the server here was restarted."""
    view = reader.read(["host b", "server standby timeline 1 lsn 0/50"])
    restart = JobState(Restart(), view.now - 11, ended=True, ok=True, writes_refused_at=view.now - 10)
    view = replace(view, job=restart, memory=view.memory.put(Outage(view.now - 12, was_serving=was_primary)))
    assert downtime.ended_at(view, view.now).min_s == least


@pytest.mark.parametrize(("first_seen", "least"), [(Phase.DOWN, 11.0), (Phase.STARTING, 1.0)])
def test_a_server_that_recovers_by_itself_may_have_served_between_two_cycles(first_seen, least):
    down = reader.read(["host a", "leader a", 'server down control "in production"'])
    first = replace(
        down,
        now=down.now - 10,
        server=replace(down.server, phase=first_seen),
        memory=down.memory.put(Outage(down.now - 12, was_serving=True)),
    )
    down = replace(down, memory=down.memory.put(downtime.observe(first)))
    start = JobState(StartPrimary(), down.now, ended=True, ok=True)
    started = replace(down, now=down.now + 1, job=start, memory=down.memory.put(downtime.observe(down)))
    assert downtime.ended_at(started, started.now) == (least, 13.0)


@pytest.mark.parametrize(("irrevocable", "least"), [(False, 11.0), (True, 1.0)])
def test_a_server_that_crashes_at_the_end_of_its_promotion_may_have_served(irrevocable, least):
    down = reader.read(["host a", "leader a", 'server down control "in production"'])
    promotion = JobState(Promote(), down.now - 1, ended=True, irrevocable=irrevocable)
    down = replace(down, job=promotion, memory=down.memory.put(Outage(down.now - 12, down.now - 10)))
    start = JobState(StartPrimary(), down.now, ended=True, ok=True)
    started = replace(down, now=down.now + 1, job=start, memory=down.memory.put(downtime.observe(down)))
    assert downtime.ended_at(started, started.now).min_s == least


@pytest.mark.parametrize(("lease_left", "is_outage"), [(-1.0, True), (5.0, False)])
def test_the_restart_of_a_standby_begins_no_outage_while_the_former_leader_may_serve(lease_left, is_outage):
    view = reader.read(["host b", "server down"])
    vacancy = Vacancy(since=view.now, former_leader="a", former_lease_until=view.now + lease_left)
    view = replace(view, job=JobState(Restart(), view.now - 1), memory=view.memory.put(vacancy))
    assert (downtime.observe(view).refused_since is not None) is is_outage


@pytest.mark.parametrize(
    ("vanished", "state", "is_outage"), [(2, "running", False), (31, "running", True), (2, "stopped", True)]
)
def test_a_lock_that_vanishes_early_begins_no_outage_until_its_primary_has_stopped(vanished, state, is_outage):
    memory = f"memory former a leaderless {vanished} vanished {vanished}"
    view = reader.read(["host b", "server standby", f"member a state {state}", memory])
    assert (downtime.observe(view).refused_since is not None) is is_outage


@pytest.mark.parametrize(("vanished", "is_known"), [("", True), ("vanished 2", False)])
def test_a_lock_that_vanishes_early_shows_a_synchronous_standby_no_missed_renewal(vanished, is_known):
    view = reader.read(["host b", "server standby lsn 0/5000000", f"memory former a leaderless 2 {vanished}"])
    loss = LeaderLoss("a", synchronous=True, lock_free_at=view.now - 2)
    assert (leader_loss._no_writes_since(view, loss, downtime.Commits()) is not None) is is_known


@pytest.mark.parametrize(("came_up", "least"), [(True, 1.0), (False, 11.0)])
def test_a_server_that_was_started_may_have_served_before_the_next_probe(came_up, least):
    down = reader.read(["host a", "leader a", 'server down control "in production"'])
    start = JobState(StartPrimary(), down.now - 3, ended=True, ok=came_up)
    down = replace(down, job=start, memory=down.memory.put(Outage(down.now - 12, down.now - 10)))
    later = replace(down, now=down.now + 1, memory=down.memory.put(downtime.observe(down)))
    assert downtime.ended_at(later, later.now) == (least, 13.0)


@pytest.mark.parametrize(("vanished", "is_outage"), [("vanished 2", False), ("", True)])
def test_the_start_of_a_standby_keeps_no_outage_while_the_former_leader_may_serve(vanished, is_outage):
    """That the lock has vanished early is known only one cycle after it was seen free."""
    view = reader.read(["host b", "server down", f"memory former a leaderless 2 {vanished}"])
    view = replace(view, job=JobState(StartStandby(), view.now - 3), memory=view.memory.put(Outage(None, view.now - 2)))
    assert (downtime.observe(view).refused_since is not None) is is_outage


@pytest.mark.parametrize(("commit_age", "least"), [(2, 2.0), (6, 5.0)])
def test_no_downtime_is_certain_before_a_commit_that_is_replayed_late(commit_age, least):
    view = reader.read(["host b", "server standby"])
    server = replace(view.server, replay_timestamp=datetime.fromtimestamp(view.wall - commit_age, UTC).isoformat())
    memory = view.memory.put(Outage(view.now - 8, view.now - 5), Commits(view.wall - 8, quiet=True))
    assert downtime.ended_at(replace(view, server=server, memory=memory), view.now) == (least, 8.0)


def test_a_start_is_not_charged_with_an_outage_that_began_after_it():
    """The server has served for a moment, and has crashed before a cycle saw the end of the job."""
    view = reader.read(["host a", "leader a", 'server down control "in production"'])
    view = replace(view, memory=view.memory.put(Outage(view.now - 1, was_serving=True)))
    assert downtime.ended_at(view, view.now - 1) is None


@pytest.mark.parametrize(("sync_changed_ago", "silent_for"), [(40, 29.0), (27, 22.5)])
def test_a_commit_may_have_been_acknowledged_only_when_a_lost_standby_was_replaced(sync_changed_ago, silent_for):
    view = reader.read(["host b", "server standby timeline 1 lsn 0/50 replayed 0/50 streaming"])
    loss = LeaderLoss("a", synchronous=True, lock_free_at=view.now, commit_arrived_at=view.now - 30)
    loss = loss._replace(sync_changed_at=view.now - sync_changed_ago)
    commits = Commits(view.wall - 30, acknowledged=view.wall - 30)
    assert view.now - leader_loss._no_writes_since(view, loss, commits) == silent_for


@pytest.mark.parametrize(("probed_after", "accepted_after"), [(-19, -19), (2, 0)], ids=["the probe hangs", "it was slow"])
def test_an_old_probe_does_not_show_that_writes_are_accepted_now(probed_after, accepted_after):
    view = reader.read(["host a", "leader a", "server primary"])
    view = replace(view, server=replace(view.server, read_at=view.now + probed_after))
    assert downtime.observe(view).last_accepted_at == view.now + accepted_after
