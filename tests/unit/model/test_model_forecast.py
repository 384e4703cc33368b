"""Forecasts of orders."""

from pgctl.model.members.member import Member, MemberName
from pgctl.model.overview import forecast
from pgctl.model.stored.cluster import Cluster


def test_a_reinit_names_the_members_in_the_order_given() -> None:
    members = tuple(Member(MemberName(name)) for name in "bcdefgh")
    assert "b, c, d, e, f, g, h" in forecast.of_reinit(Cluster("prod", members=members), members, {}, {}).loss
