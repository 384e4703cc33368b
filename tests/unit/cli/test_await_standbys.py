"""The wait for standbys lasts as long as one makes progress, and no longer."""

from datetime import UTC, datetime

import pytest

from pgctl.cli.procedures import jobs
from pgctl.cli.procedures.procedure import Observation, TimeUp
from pgctl.model.members.member import Member, State
from pgctl.model.reports.explanation import Explanation
from pgctl.model.server.observations import JobProgress
from pgctl.model.stored.cluster import Cluster, Status
from pgctl.verdict.reading import Reading

HOUR = 3600
LONGER = 3 * HOUR


def seconds_until_given_up(standby_at, lag_at=lambda _: 0, answered_state=""):
    """`standby_at` returns the standby's state and its job at a time. The result is LONGER if the wait has not ended."""
    waits = {}
    condition = jobs._StandbyWait(lambda cluster: cluster.members)
    for now in range(0, LONGER, 10):
        state, job = standby_at(now)
        leader_lsn = 10**6 + now
        standby = Member("b", state=state, replay_lsn=leader_lsn - lag_at(now))
        cluster = Cluster("prod", members=(standby,), status=Status(leader_lsn))
        reading = Reading("prod", datetime(2026, 1, 1, tzinfo=UTC), cluster)
        seen = Observation(reading, now, explanations={"b": Explanation(job=job, state=answered_state)}, waits=waits)
        wait = condition.judge(seen)
        if isinstance(wait, TimeUp):
            return now
        waits = {wait.subject: wait.progress}
    return LONGER


def failing_start(now):
    return (State.STARTING, JobProgress("start", for_s=1.0)) if now % 30 == 0 else (State.START_FAILED, None)


@pytest.mark.parametrize(
    ("standby_at", "seconds"),
    [
        (lambda _: (State.RUNNING, None), 300),
        (failing_start, 310),
        (lambda _: (State.STARTING, None), HOUR + 300),
        (lambda now: (State.STARTING if 0 < now < 1000 else State.RUNNING, None), 1290),
        (lambda now: (State.STOPPED, JobProgress("rewind", for_s=now)), LONGER),
        (lambda now: (State.CREATING_REPLICA if now < 2 * HOUR else State.RUNNING, None), 2 * HOUR + 300),
    ],
    ids=["no stream", "failing start", "endless start", "long start", "long rewind", "clone by Patroni"],
)
def test_when_a_standby_is_given_up(standby_at, seconds):
    assert seconds_until_given_up(standby_at) == seconds


@pytest.mark.parametrize("state", [State.RUNNING, State.STOPPED])
def test_a_clone_that_only_an_outdated_key_shows_is_no_progress(state):
    assert seconds_until_given_up(lambda _: (State.CREATING_REPLICA, None), answered_state=state) == 300


def test_replay_is_progress_only_while_the_standby_comes_closer():
    assert seconds_until_given_up(lambda _: (State.RUNNING, None), lambda now: max(500, 2500 - now)) == 2300
