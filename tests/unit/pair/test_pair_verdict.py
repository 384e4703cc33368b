"""What the verdict says of a pair, and of a standby cluster without one."""

from dataclasses import replace
from datetime import timedelta

import pytest

from pgctl.model.features.backups import BackupState, RepositoryState
from pgctl.model.members.member import Role
from pgctl.model.reports import partner
from pgctl.model.reports.partner import Lag, Link
from pgctl.model.settings.pair_setting import Address, Step, Term
from pgctl.model.settings.settings_document import read
from pgctl.model.settings.settings_table import Settings
from pgctl.pair import readiness, verdict
from pgctl.verdict import heartbeat, judge
from pgctl.verdict.judge import Level
from tests.unit.agent import site
from tests.unit.pair.reports import OWN, PAIR, PARTNER
from tests.unit.verdict import readings

LINK = Link(OWN, PARTNER)
BROKEN = LINK._replace(silent_for=20.0, failure="connection refused")
PROMOTED = PAIR._replace(term=Term(5, forced=True))


def reading(link, pair=PAIR):
    return readings.read(readings.healthy(settings=Settings(pair=pair)), own={"a": {"pair": partner.write_link(link)}})


def checks(of):
    return [check.id for check in verdict.CHECKS if list(check.find(of))]


def test_a_cluster_without_a_partner_gets_nothing():
    alone = readings.read(readings.healthy())
    assert (checks(alone), list(verdict.EXTENSION.lines(alone)), list(verdict.EXTENSION.gauges(alone))) == ([], [], [])


def test_a_healthy_pair_is_ready():
    assert checks(reading(LINK)) == []
    assert dict(verdict.EXTENSION.lines(reading(LINK)))["Standby cluster"].endswith("behind; ready for a switchover")


@pytest.mark.parametrize(
    ("link", "pair", "expected"),
    [
        (BROKEN, PAIR, ["pair-link"]),
        (BROKEN._replace(own=OWN._replace(accepts_writes=False, cleared_ago=None)), PAIR, ["pair-waits", "pair-link"]),
        (
            BROKEN._replace(own=OWN._replace(accepts_writes=False)),
            PAIR._replace(term=Term(2), step=Step.HANDED_OVER),
            ["pair-waits", "pair-link"],
        ),
        (Link(OWN, PARTNER._replace(streams=False)), PAIR, ["standby-cluster"]),
        (Link(OWN._replace(lag=Lag(61.0, 1 << 30)), PARTNER), PAIR, ["standby-cluster"]),
        (Link(OWN, PARTNER._replace(paused_leader="dr2"), answering=("dr1",)), PROMOTED, ["pair-promoted"]),
        (Link(OWN, PARTNER._replace(paused_leader="dr2"), answering=("dr1", "dr2")), PROMOTED, []),
        (Link(OWN, PARTNER._replace(paused_leader="dr2"), answering=("dr1",)), PAIR, []),
        (LINK, PAIR._replace(members={"A": Address()}), ["pair-names"]),
        (Link(OWN._replace(term=Term(3, forced=True)), PARTNER._replace(term=Term(3))), PAIR, ["pair-terms"]),
    ],
)
def test_findings(link, pair, expected):
    assert checks(reading(link, pair)) == expected


@pytest.mark.parametrize(
    ("link", "obstacle"),
    [
        (None, "leader of this cluster does not answer"),
        (BROKEN, "does not answer"),
        (Link(OWN, PARTNER._replace(term=Term(2))), "under way"),
        (Link(OWN._replace(lag=None), PARTNER), "not known yet"),
        (Link(OWN._replace(lag=Lag(5.1)), PARTNER), "behind"),
    ],
)
def test_what_keeps_a_pair_from_switching(link, obstacle):
    assert obstacle in readiness.switch_obstacle(PAIR, link)


@pytest.mark.parametrize(
    ("link", "record", "waits"),
    [
        (BROKEN, {"leader": "dr1"}, True),
        (BROKEN, {}, False),
        (BROKEN, {"leader": "dr1", "partner_lost": True}, False),
        (Link(OWN, PARTNER._replace(reads_dcs=True)), {"leader": "dr1"}, False),
        (Link(OWN, PARTNER._replace(reads_dcs=False)), {"leader": "dr1"}, True),
    ],
)
def test_status_says_when_a_restart_would_wait(link, record, waits):
    assert ("Restart" in dict(verdict.EXTENSION.lines(reading(link, PAIR._replace(**record))))) == waits


def test_a_standby_cluster_without_a_partner_reports_that_it_receives_no_wal():
    cluster = readings.healthy(settings=read({"standby_cluster": {"host": "old"}})[0])
    for state, expected in (("streaming", []), (None, ["remote-primary"])):
        following = site.changed(cluster, "a", role=Role.STANDBY_LEADER, replication_state=state)
        assert checks(readings.read(following)) == expected


def at_the_standby_site(link, pair):
    settings = read({"standby_cluster": {"host": "dr1"}})[0]._replace(pair=pair)
    cluster = site.changed(readings.healthy(settings=settings), "a", role=Role.STANDBY_LEADER, replication_state="streaming")
    return readings.read(cluster, own={"a": {"pair": partner.write_link(link)}})


FOLLOWING = Link(OWN._replace(accepts_writes=False, streams=True), PARTNER._replace(accepts_writes=True))
STANDBY = PAIR._replace(term=Term(2))


@pytest.mark.parametrize(
    ("link", "pair", "why"),
    [
        (FOLLOWING._replace(silent_for=20.0), STANDBY, "prod-dr is lost or cut off"),
        (FOLLOWING._replace(silent_for=20.0), STANDBY._replace(step=Step.HANDED_OVER), "has handed over"),
        (FOLLOWING._replace(partner=PARTNER), STANDBY, "nor prod-dr has a primary"),
        (FOLLOWING._replace(partner=PARTNER), PAIR._replace(step=Step.TAKING_OVER), "nor prod-dr has a primary"),
    ],
)
def test_a_standby_cluster_is_down_while_it_knows_of_no_primary(link, pair, why):
    seen = at_the_standby_site(link, pair)
    judged = judge.judge(seen)
    assert (judged.level, len(judged.problems)) == (Level.DOWN, 1)
    assert why in judged.summary
    assert not heartbeat.should_send("a", seen)


def test_only_the_cluster_that_accepts_writes_sends_the_heartbeat_of_a_pair():
    following = at_the_standby_site(FOLLOWING, STANDBY)
    assert judge.judge(following).level is Level.HEALTHY
    assert not heartbeat.should_send("a", following)
    assert heartbeat.should_send("a", reading(BROKEN))
    assert heartbeat.should_send("a", at_the_standby_site(FOLLOWING, None))


def displaced(link, pair=PAIR):
    state = RepositoryState("/r", repository_error="another cluster owns it", displaced_by="prod-dr", partner_term=4)
    plain = reading(link, pair)
    return replace(plain, cluster=plain.cluster._replace(backup=BackupState(state)))


def test_a_promotion_that_the_repository_shows_is_the_one_finding_with_both_ways_out():
    judged = judge.judge(displaced(BROKEN))
    (finding,) = judged.needs_person
    assert judged.level is Level.DEGRADED and "prod-dr was promoted" in judged.summary
    assert "`pgctl stop prod`" in finding.remedy and "`pgctl demote-cluster prod-dr`" in finding.remedy
    assert "set aside" in dict(judged.lines)["At risk"]
    assert checks(displaced(BROKEN, PAIR._replace(term=Term(5)))) == ["pair-link"], "it was withdrawn"


@pytest.mark.parametrize(("age", "is_called_lost"), [(1, False), (19, True), (-600, True)])
def test_a_partner_whose_commits_still_arrive_is_not_called_lost(age, is_called_lost):
    last_commit = (readings.NOW - timedelta(seconds=age)).isoformat()
    link = BROKEN._replace(own=OWN._replace(accepts_writes=False, streams=True, last_commit=last_commit))
    settings = read({"standby_cluster": {"host": "dr1"}})[0]._replace(pair=PAIR._replace(first=False))
    found = checks(readings.read(readings.healthy(settings=settings), own={"a": {"pair": partner.write_link(link)}}))
    assert "pair-link" in found and ("primary-cluster" in found) == is_called_lost


def test_the_lag_of_a_silent_partner_is_unknown():
    names = [name for name, _, _ in verdict.EXTENSION.gauges(reading(BROKEN))]
    assert "pgctl_pair_lag_seconds" not in names and "pgctl_pair_at_risk_seconds" in names


@pytest.mark.parametrize("is_full", [False, True])
def test_two_clusters_without_a_primary_do_not_send_the_operator_to_each_other(is_full):
    old = OWN._replace(term=Term(2), accepts_writes=False)
    new = PARTNER._replace(dcs_refuses_writes=is_full)
    at_old = verdict._why_neither_is_primary(reading(LINK), PAIR._replace(term=Term(2)), old, new)[1]
    at_new = verdict._why_neither_is_primary(reading(LINK), PAIR._replace(first=False, partner="prod"), new, old)[1]
    if is_full:
        assert at_old == at_new and "DCS of prod-dr" in at_old and "promote-cluster` at prod," in at_old
    else:
        assert "`pgctl status` at prod-dr" in at_old and "pgctl status" not in at_new


@pytest.mark.parametrize("term", [Term(4, declined="it lacked WAL"), Term(4, forced=True, declined="it was withdrawn")])
def test_a_cluster_that_has_given_the_role_back_is_not_told_that_it_has_all_commits(term):
    own = OWN._replace(term=term, accepts_writes=False)
    full = PARTNER._replace(dcs_refuses_writes=True)
    _, remedy = verdict._why_neither_is_primary(reading(LINK), PAIR._replace(term=term), own, full)
    assert remedy == "make the DCS of prod-dr accept writes again"
