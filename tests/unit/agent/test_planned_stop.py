"""What a switchover waits for while clients still write. Time passes only while the job waits."""

from dataclasses import replace

import pytest

from pgctl.agent.workers.job_kinds import planned_stop
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.agent.workers.poolers import PoolerWorker
from pgctl.model.failover import holdups
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase
from pgctl.primitives.errors import NotBegun
from tests.unit.agent.fakes import FakeClock, FakeServer

MB = 1024**2


def standby(backlog, writes=0, replays=0, **fields):
    """Returns its answer at each time. The primary writes, and it replays, so many bytes a second."""

    def answer(now):
        received = int(MB + backlog + writes * now)
        return PeerStatus("b", True, lsn=received, replayed=min(received, int(MB + replays * now)), **fields)

    return answer


def prepare(answer, **options):
    """Returns the seconds that the preparation took, and its number of checkpoints."""
    server = FakeServer(Phase.PRIMARY)
    clock = FakeClock(0.0)
    steps = Steps(server, PoolerWorker(server), None, clock, bool, bool, ask_member=lambda _: answer(clock.now()))
    planned_stop.prepare(steps, 300, optional=True, candidate="b", **options)
    return round(clock.now()), server.calls.count("checkpoint")


@pytest.mark.parametrize(
    ("answer", "seconds", "checkpoints"),
    [
        pytest.param(standby(0), 0, 1, id="idle"),
        pytest.param(standby(MB // 10, writes=10 * MB, replays=10 * MB), 0, 1, id="keeps up"),
        pytest.param(standby(8192), 0, 1, id="part of a record"),
        pytest.param(standby(MB, replays=MB / 20), 20, 2, id="little WAL and a slow disk"),
        pytest.param(standby(9000 * MB, writes=MB, replays=11 * MB), 900, 2, id="longer than any fixed limit"),
        pytest.param(standby(90 * MB, replay_held=True), 0, 1, id="paused"),
        pytest.param(standby(MB, holdups=("a query",)), 0, 1, id="blocked with little to replay"),
        pytest.param(lambda now: replace(standby(0)(now), checkpointer_busy=now < 40), 40, 2, id="restartpoint"),
    ],
)
def test_it_waits_for_the_candidate_while_that_helps(answer, seconds, checkpoints):
    assert prepare(answer) == (seconds, checkpoints)


def test_a_candidate_that_cannot_catch_up_is_refused_with_the_cost():
    behind = standby(300 * MB, writes=11 * MB, replays=10 * MB)
    with pytest.raises(NotBegun, match=r"b does not catch up, and writes would pause for about 31"):
        prepare(behind)
    assert prepare(behind, longest_replay=60)[0] == 20


def test_a_candidate_that_does_not_answer_has_not_caught_up():
    with pytest.raises(NotBegun, match="b is unreachable"):
        prepare(lambda now: PeerStatus("b", False))


@pytest.mark.parametrize(
    ("durations", "again"), [([], True), ([0.1], False), ([90, 30, 10, 3], True), ([90, 30, 29], False)]
)
def test_checkpoints_are_repeated_while_they_get_shorter(durations, again):
    assert holdups.is_worth_repeating(durations) is again


@pytest.mark.parametrize(
    ("answer", "seconds"),
    [
        pytest.param(standby(MB, replays=MB / 20), 20, id="catches up"),
        pytest.param(standby(90 * MB, replay_held=True), 0, id="paused"),
        pytest.param(lambda now: PeerStatus("b", False), 0, id="unreachable"),
    ],
)
def test_a_restart_waits_for_the_replay_of_its_synchronous_standby(answer, seconds):
    server = FakeServer(Phase.PRIMARY)
    clock = FakeClock(0.0)
    steps = Steps(server, PoolerWorker(server), None, clock, bool, bool, ask_member=lambda _: answer(clock.now()))
    planned_stop.await_standbys(steps, ("b",))
    assert round(clock.now()) == seconds
