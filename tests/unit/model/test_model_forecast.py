"""Forecasts of orders."""

import pytest

from pgctl.model.documents import tags as tag_documents
from pgctl.model.members.member import Member, MemberName
from pgctl.model.overview import forecast
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster


def test_a_reinit_names_the_members_in_the_order_given() -> None:
    members = tuple(Member(MemberName(name)) for name in "bcdefgh")
    assert "b, c, d, e, f, g, h" in forecast.of_reinit(Cluster("prod", members=members), members, {}, {}).loss


@pytest.mark.parametrize(("tags", "pauses"), [({}, False), ({"nosync": True}, True)])
def test_a_reinit_pauses_writes_in_strict_mode_unless_another_standby_may_be_synchronous(tags, pauses) -> None:
    cloned, other = Member(MemberName("b")), Member(MemberName("c"), tags=tag_documents.read(tags))
    strict = Settings(synchronous_mode=SyncMode.ON, synchronous_mode_strict=True)
    announcement = forecast.of_reinit(Cluster("prod", members=(cloned, other), settings=strict), [cloned], {}, {})
    assert ("Writes will pause" in str(announcement)) is pauses
