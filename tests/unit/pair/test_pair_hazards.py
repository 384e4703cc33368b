"""A switch between two clusters has the checks of a switchover inside one."""

import json

import pytest

from pgctl.model.documents import report_document
from pgctl.model.failover import hazards
from pgctl.model.failover.hazards import Hazard
from pgctl.model.reports import partner
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.partner import Link
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import (
    FailedTrial,
    ProxyProbe,
    Trial,
)
from pgctl.model.settings import settings_document
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.pair import readiness
from tests.unit.pair.reports import OWN, PAIR, PARTNER
from tests.unit.verdict import readings

LIBRARY = FailedTrial(Trial.LIBRARY, "$libdir/pg_trgm", "there is no file")


def having(report, *failures, **findings):
    """Returns the report with these findings, as the other site reads it."""
    report = report._replace(findings=report_document.write_pgctl_fields(MemberReport(failed_trials=failures, **findings)))
    return partner.read_report(json.loads(json.dumps(partner.write_report(report))))


@pytest.mark.parametrize(
    ("primary", "standby", "expected"),
    [
        (having(OWN), having(PARTNER, LIBRARY), "dr1 lacks a library"),
        (having(OWN), having(PARTNER, FailedTrial(Trial.DATABASE, "shop")), "dr1 cannot use a database"),
        (having(OWN, FailedTrial(Trial.REPLICATION, "dr1")), PARTNER, "dr1 accepts no replication"),
        (having(OWN, collations={"de": "1"}), having(PARTNER, collations={"de": "2"}), "dr1 has collation version 2"),
        (OWN._replace(proxy=Proxy(hosts={"a": "192.0.2.1"})), PARTNER, "dr1 is reached by no proxy"),
        (
            OWN,
            having(PARTNER, proxy=ProxyProbe("dr1", unreached=("dr1",)))._replace(proxy=Proxy(hosts={"dr1": "192.0.2.4"})),
            "dr1 is reached by no proxy",
        ),
        (OWN, having(PARTNER._replace(hazard=Hazard.NO_SYNCHRONOUS_STANDBY)), "dr1 has no standby"),
    ],
)
def test_both_sites_name_a_hazard_unless_it_is_allowed(primary, standby, expected):
    for pair, link in (PAIR, Link(primary, standby)), (PAIR._replace(first=False), Link(standby, primary)):
        assert readiness.switch_obstacle(pair, link).startswith(expected)
        assert readiness.switch_obstacle(pair, link, allow_hazard=True) is None


def test_what_the_primary_lacks_too_is_no_hazard():
    assert readiness.promotion_hazard(PAIR, Link(having(OWN, LIBRARY), having(PARTNER, LIBRARY))) is None


def test_new_trials_replace_a_report_and_silence_does_not():
    link = Link(having(OWN), having(PARTNER, LIBRARY))
    fixed = PeerStatus("dr1", True, report=report_document.read({"pgctl": {"failed_trials": []}}))
    assert readiness.promotion_hazard(PAIR, readiness.with_fresh_findings(link, [fixed])) is None
    assert readiness.promotion_hazard(PAIR, readiness.with_fresh_findings(link, [PeerStatus("dr1", False)])) is not None


def test_logical_slots_and_unlogged_rows_are_losses():
    primary = having(OWN._replace(logical_slots=("feed",)), unlogged_tables=("carts",))
    assert readiness.switch_losses(primary) == ("the logical slots (feed)", "the rows of unlogged tables (carts)")
    assert readiness.switch_losses(having(OWN)) == ()


@pytest.mark.parametrize(("strict", "expected"), [(True, Hazard.NO_SYNCHRONOUS_STANDBY), (False, None)])
def test_strict_mode_needs_a_standby_at_the_promoted_site(strict, expected):
    document = {"standby_cluster": {"host": "old"}, "synchronous_mode": True, "synchronous_mode_strict": strict}
    cluster = readings.healthy(settings=settings_document.read(document)[0])
    assert hazards.of_standby_cluster(cluster) is None
    assert hazards.of_standby_cluster(cluster._replace(members=(cluster.leader_member,))) == expected
