"""Forecasts of orders."""

from pgctl.model.members.member import Member, MemberName, Role, State, Tags
from pgctl.model.overview import forecast
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.sync import SyncState


def test_a_reinit_names_the_members_in_the_order_given() -> None:
    members = tuple(Member(MemberName(name)) for name in "bcdefgh")
    assert "b, c, d, e, f, g, h" in forecast.of_reinit(Cluster("prod", members=members), members, {}, {}).loss


def after_loss_in_a_pause(*, synchronous=False, **key):
    standby = Member(MemberName("b"), state=State.RUNNING, role=Role.REPLICA, xlog_location=100)._replace(**key)
    settings = Settings(synchronous_mode=SyncMode.ON if synchronous else SyncMode.OFF, primary_start_timeout=60)
    cluster = Cluster("prod", members=(standby,), settings=settings, sync=SyncState("a", ("b",)))
    return " ".join(forecast.warnings_of_resume(cluster))


def test_resume_says_what_follows_the_loss_of_the_leader() -> None:
    assert after_loss_in_a_pause(synchronous=True) == ""
    assert "a standby takes over within 60 s" in after_loss_in_a_pause()
    assert "no failover follows: b has the tag nofailover" in after_loss_in_a_pause(tags=Tags(nofailover=True))
    assert after_loss_in_a_pause(synchronous=True, name="c", state=State.STOPPED) == ""
    assert "no failover follows: c is not synchronous" in after_loss_in_a_pause(synchronous=True, name="c")
