"""A standby that keeps crashing is started again after longer and longer waits."""

from dataclasses import replace

from pgctl.ha.remembered import retries
from pgctl.ha.remembered.retries import StandbyCrashes
from pgctl.ha.types.jobs import Rewind, StartStandby
from pgctl.ha.types.view import JobState
from pgctl.model.members.member import MemberName
from pgctl.model.server.server_state import ControlData, Phase, ServerState
from pgctl.model.stored.cluster import Leader, Revision
from pgctl.primitives.units import Instant
from tests.unit.ha.journals import view

CRASHED = ServerState(Phase.DOWN, control=ControlData("in archive recovery", "1", 1, 1))
STOPPED = ServerState(Phase.DOWN, control=ControlData("shut down in recovery", "1", 1, 1))


def after_job(seen, seconds, job, server):
    """Returns the view in which the job has succeeded, and the server has come to that state."""
    now = Instant(seen.now + seconds)
    ended = JobState(job, now, ended=True, ok=True)
    seen = replace(seen, now=now, job=ended, server=server)
    return replace(seen, job=None, memory=seen.memory.put(retries.observe_crashes(seen)))


def following():
    seen = view()
    return replace(seen, cluster=seen.cluster._replace(leader=Leader(MemberName("a"), Revision(1))))


def wait(seen):
    return max(0, retries.next_attempt_at(seen) - seen.now)


def test_the_waits_grow_from_the_third_crash_and_end_without_a_leader_or_after_a_recovery():
    seen = following()
    waits = []
    for _ in range(9):
        seen = after_job(seen, wait(seen) + 1, StartStandby(), CRASHED)
        waits.append(wait(seen))
    assert waits == [0, 0, 1, 2, 4, 8, 16, 30, 30] and retries.why_waiting(seen) == "the server keeps crashing"
    assert wait(replace(seen, cluster=seen.cluster._replace(leader=None))) == 0
    assert wait(after_job(seen, 100, StartStandby(), CRASHED)) == 0


def test_neither_a_shutdown_nor_a_rewind_is_a_crash():
    assert not after_job(following(), 1, StartStandby(), STOPPED).recall(StandbyCrashes).is_down
    crashed = after_job(following(), 1, StartStandby(), CRASHED)
    assert crashed.recall(StandbyCrashes).is_down
    assert not after_job(crashed, 1, Rewind(), CRASHED).recall(StandbyCrashes).is_down
