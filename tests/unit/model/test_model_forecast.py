"""Forecasts of orders."""

import pytest

from pgctl.model.members.member import Member, MemberName, Role, State, Tags
from pgctl.model.overview import forecast, switchover_phases
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from tests.unit.model.clusters import THREE, member


def test_a_reinit_names_the_members_in_the_order_given() -> None:
    members = tuple(Member(MemberName(name)) for name in "bcdefgh")
    assert "b, c, d, e, f, g, h" in forecast.of_reinit(Cluster("prod", members=members), members, {}, {}).loss


@pytest.mark.parametrize(
    ("pause", "state", "position", "stays_down"),
    [
        (True, State.STARTING, None, True),
        (True, State.RUNNING, None, True),
        (True, State.RUNNING, 100, False),
        (False, State.STARTING, None, False),
    ],
)
def test_a_failover_in_a_pause_leaves_a_leader_down_that_is_not_up(pause, state, position, stays_down) -> None:
    leader = member("a")._replace(state=state, xlog_location=position)
    before = THREE._replace(members=(leader, member("b")), settings=Settings(pause=pause))
    steps = " ".join(forecast.switchover_steps(before, FailoverRequest(None, "b"), {}))
    _streaming, awaited = switchover_phases.split_standbys(before, before._replace(leader=None))
    assert ("a will be stopped and stay down" in steps, "a" not in awaited) == (stays_down, stays_down)


def after_loss_in_a_pause(*, synchronous=False, **key):
    standby = Member(MemberName("b"), state=State.RUNNING, role=Role.REPLICA, xlog_location=100)._replace(**key)
    settings = Settings(synchronous_mode=SyncMode.ON if synchronous else SyncMode.OFF, primary_start_timeout=60)
    cluster = Cluster("prod", members=(standby,), settings=settings, sync=SyncState("a", ("b",)))
    return " ".join(forecast.warnings_of_resume(cluster))


def test_resume_does_not_trust_the_keys_of_a_leader_that_is_silent() -> None:
    cluster = THREE._replace(members=(member("a"), member("b")._replace(state=State.RUNNING, tags=Tags(nofailover=True))))
    for keys in (cluster, cluster._replace(leader=None, sync=SyncState("a", ("b",)))):
        (warning,) = forecast.warnings_of_resume(keys, PeerStatus("a", reachable=False))
        assert "a does not answer. If its agent is gone, no failover follows: b has the tag nofailover" in warning
        assert forecast.warnings_of_resume(keys, PeerStatus("a", reachable=True, report=MemberReport(state="running"))) == ()


def test_resume_says_what_follows_the_loss_of_the_leader() -> None:
    assert "its clients read outdated rows" in after_loss_in_a_pause(synchronous=True)
    assert "a standby takes over within 60 s" in after_loss_in_a_pause()
    assert "no failover follows: b has the tag nofailover" in after_loss_in_a_pause(tags=Tags(nofailover=True))
    assert "no failover follows" not in after_loss_in_a_pause(synchronous=True, name="c", state=State.STOPPED)
    assert "no failover follows: c is not synchronous" in after_loss_in_a_pause(synchronous=True, name="c")
