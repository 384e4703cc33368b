"""The write downtime in an event is exact, or a range that contains the truth."""

from dataclasses import replace

from pgctl.ha import update_memory
from pgctl.ha.reporting import own_events
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.types.effects import StartJob
from pgctl.ha.types.jobs import Promote, StartPrimary, Stop
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import JobState
from pgctl.model.event_history import events, leader_change
from pgctl.model.event_history.events import Event, EventHistory, Reported, WriteDowntime
from pgctl.model.members.member import Member
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.server.serving import Cause, FailedProbe, ProbeResult
from pgctl.model.stored.cluster import Leader, Revision
from tests.unit.ha.journals import AT, commit, view, written


class Agent:
    """The cycles of member b."""

    def __init__(self, *, pause=False):
        self.memory, self.pause = Memory(), pause

    def sees(self, now, phase, leader="b", job=None, **server):
        seen = view(now=now, memory=self.memory, pause=self.pause)
        cluster = seen.cluster._replace(leader=leader and Leader(leader, Revision(1)))
        seen = replace(seen, cluster=cluster, server=ServerState(phase, timeline=2, **server), job=job)
        self.memory = update_memory.update(seen)
        self.last = replace(seen, memory=self.memory)
        return self

    def does(self, job, end, phase=Phase.PRIMARY, *, cut_off=None, noticed=0):
        """From the last cycle on. Returns the downtime of its event."""
        self.memory = self.memory.put(own_events.begin(self.last, "", (StartJob(job),), ""))
        running = JobState(job, self.last.now, cut_off=cut_off)
        self.sees(end, phase, job=running)
        self.sees(end + noticed, phase, job=replace(running, ended=True, ok=True, ended_at=end))
        return self.memory.of(OwnEvents).recent_events[-1].refused


def test_a_stream_from_a_lost_host_is_no_sign_of_a_commit():
    streaming = {"replication_state": "streaming", "replay_timestamp": commit(100)}
    agent = Agent().sees(98, Phase.STANDBY, "a", replay_timestamp=commit(98))
    agent.sees(106, Phase.STANDBY, "a", **streaming).sees(108, Phase.STANDBY, None, **streaming)
    assert agent.does(Promote(), 109, noticed=3) == WriteDowntime(1, 9)


def test_a_commit_that_ends_a_silence_may_never_have_been_acknowledged():
    def reported(*seen):
        agent = Agent()
        for now, last in seen:
            agent.sees(now, Phase.STANDBY, "a", replay_timestamp=commit(last))
        return agent.sees(108, Phase.STANDBY, None, replay_timestamp=commit(100)).does(Promote(), 109)

    assert reported((97, 93), (104, 100)) == WriteDowntime(1, 16)
    assert reported((97, 97), (104, 100)) == WriteDowntime(1, 9)
    assert reported((94, 90), (98, 98), (102, 100)) == WriteDowntime(1, 9)


def test_an_agent_that_starts_after_a_power_cut_cannot_know_whether_the_primary_had_stalled():
    assert Agent().sees(138, Phase.STANDBY, None, replay_timestamp=commit(100)).does(Promote(), 139) == WriteDowntime(1, 54)


def test_the_failover_of_an_idle_cluster_has_no_upper_bound():
    for last in None, commit(-1000):
        assert Agent().sees(108, Phase.STANDBY, None, replay_timestamp=last).does(Promote(), 109) == WriteDowntime(1, None)


def test_a_primary_without_the_leader_lock_may_accept_writes_in_a_pause():
    agent = Agent(pause=True).sees(10, Phase.STANDBY, None).sees(108, Phase.STANDBY, None, replay_timestamp=commit(107))
    assert agent.does(Promote(), 109) == WriteDowntime(1, 2)


def test_a_power_cut_counts_from_before_the_last_wal_as_the_disk_may_have_hung():
    agent = Agent().sees(116, Phase.DOWN, wal_written_at=AT + 100).sees(117, Phase.DOWN, wal_written_at=AT + 100)
    assert agent.does(StartPrimary(), 118) == WriteDowntime(2, 33)
    assert Agent().sees(117, Phase.DOWN).does(StartPrimary(), 118) == WriteDowntime(1, None)


def test_a_crash_counts_from_the_last_wal_or_if_idle_from_the_last_probe():
    for last_wal, most in (101, 2), (95, 8), (10, 3):
        agent = Agent().sees(100, Phase.PRIMARY).sees(102, Phase.DOWN, wal_written_at=AT + last_wal)
        assert agent.does(StartPrimary(), 103) == WriteDowntime(1, most)


def test_a_failed_switchover_counts_from_the_stop():
    agent = Agent().sees(99, Phase.PRIMARY)
    agent.does(Stop(handover=True), 130, Phase.DOWN, cut_off=100)
    assert agent.sees(131, Phase.DOWN, wal_written_at=AT + 99).does(StartPrimary(), 133) == WriteDowntime(33, 33)


def test_a_primary_that_was_waiting_for_its_disk_and_has_written_since_was_serving():
    agent = Agent().sees(80, Phase.PRIMARY, lsn=1, waits_for_disk=True).sees(99, Phase.PRIMARY, lsn=2)
    agent.does(Stop(), 101, Phase.DOWN, cut_off=100)
    assert agent.does(StartPrimary(), 103) == WriteDowntime(3, 3)


def test_the_stop_of_a_primary_that_hangs_is_not_where_the_downtime_began():
    agent = Agent().sees(70, Phase.PRIMARY).sees(99, Phase.HUNG)
    agent.does(Stop(), 101, Phase.DOWN, cut_off=100)
    assert agent.does(StartPrimary(), 103) == WriteDowntime(3, 33)


def test_a_standby_whose_disk_hangs_learns_nothing_about_the_primary_from_that():
    standby = {"standby_signal": True, "replay_timestamp": commit(100)}
    agent = Agent().sees(100, Phase.STANDBY, "a", **standby)
    agent.sees(160, Phase.HUNG, "a", probe=ProbeResult(write=FailedProbe(Cause.DISK, 140)), **standby)
    assert agent.sees(168, Phase.STANDBY, None, **standby).does(Promote(), 169) == WriteDowntime(1, 69)


def test_only_a_handover_makes_the_next_leaders_range_exact():
    def settled(what, *of_former, timeline=2):
        moved = Event("2030-01-01T00:00:40.000+00:00", what, "b", "a", "b", timeline, refused=WriteDowntime(1, 35))
        former = Member("a", recent_events=of_former)
        found = written(view(known=EventHistory((moved,), Reported("b", 2), True), members=(former,)))
        return next(event.refused for event in found.events if event.what == what)

    stop = Event("2030-01-01T00:00:30.000+00:00", "demotion", "a")
    start = Event("2030-01-01T00:00:32.000+00:00", "start", "a", refused=WriteDowntime(2, 2))
    assert settled("switchover", stop) == settled("failover", stop._replace(by="alice")) == WriteDowntime(10, 10)
    assert settled("failover", stop) == settled("switchover", stop._replace(what="stop")) == WriteDowntime(10, 35)
    assert settled("switchover", stop, start) == WriteDowntime(1, 35)
    assert settled("failover", stop._replace(timeline=1)) == WriteDowntime(10, 35)
    assert settled("failover", stop._replace(timeline=1), timeline=3) == WriteDowntime(1, 35), (
        "timeline 2 may have had commits"
    )


def test_a_stop_by_the_fence_is_noticed_and_explains_the_failover():
    (stop,) = Agent().sees(99, Phase.PRIMARY).sees(130, Phase.DOWN).sees(131, Phase.DOWN).memory.of(OwnEvents).recent_events
    failover = Event(events.stamp(AT + 120), "failover", "a", "b", "a", 3, cause="a guess")
    assert (
        leader_change.cause(EventHistory((failover, stop)), failover)
        == "b's agent did not renew its lease in the DCS in time"
    )


def test_a_crash_that_is_seen_after_a_slow_read_of_the_dcs_may_have_come_during_that():
    agent = Agent().sees(99, Phase.PRIMARY).sees(100, Phase.DOWN, read_at=108, wal_written_at=AT + 107)
    assert agent.does(StartPrimary(), 109) == WriteDowntime(1, 2)
