"""`pgctl stop` and `pgctl start` tell the primary from the standbys, also if its agent is missing."""

from datetime import UTC, datetime

import pytest

from pgctl.cli.operations.stop_and_start import (
    START_OF_PRIMARY,
    START_OF_STANDBYS,
    STOP_OF_STANDBYS,
    StartServers,
    StopStandbys,
    next_start,
)
from pgctl.cli.procedures.procedure import Observation
from pgctl.model.members.member import Member
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster, Leader
from pgctl.model.stored.sync import SyncState
from pgctl.primitives.errors import RequestRefused
from pgctl.verdict.reading import Reading


def precondition(replication_state, now, wait=None):
    standby = Member("b", state="running", role="replica", replication_state=replication_state)
    reading = Reading("prod", datetime(2026, 1, 1, tzinfo=UTC), Cluster("prod", members=(standby,)))
    seen = Observation(reading, now, waits={wait.subject: wait.progress} if wait else {})
    return StopStandbys((standby,), STOP_OF_STANDBYS).precondition(seen)


def test_only_a_stream_that_lasts_shows_another_primary():
    wait = precondition("streaming", 0)
    assert wait.reason == "WAL still reaches b"
    assert precondition(None, 1, wait) is None
    with pytest.raises(RequestRefused, match="its agent does not answer"):
        precondition("streaming", 60, wait)


def test_a_primary_whose_agent_returns_is_not_stopped_together_with_the_standbys():
    members = (Member("a", state="running", role="primary"), Member("b", state="running", role="replica"))
    reading = Reading("prod", datetime(2026, 1, 1, tzinfo=UTC), Cluster("prod", Leader("a", 1), members))
    with pytest.raises(RequestRefused, match="a is the leader now, and has to stop first"):
        StopStandbys(members, STOP_OF_STANDBYS).precondition(Observation(reading, 0))


@pytest.mark.parametrize(("last_leader", "title"), [("a", START_OF_PRIMARY), ("c", START_OF_STANDBYS)])
def test_a_former_primary_is_not_started_in_the_name_of_a_missing_one(last_leader, title):
    members = (Member("a", state="stopped", role="primary"), Member("b", state="running", role="replica"))
    settings = Settings(synchronous_mode=SyncMode.ON, pause=True)
    cluster = Cluster("prod", members=members, settings=settings, sync=SyncState(last_leader, ("b",)))
    seen = Observation(Reading("prod", datetime(2026, 1, 1, tzinfo=UTC), cluster), 0)
    step = next_start(seen, [])
    if not step.members:
        step = next_start(seen, [()])
    assert step == StartServers([members[0]], title)
