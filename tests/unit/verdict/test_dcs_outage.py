"""What the verdict says about writes while the leader has no DCS."""

from dataclasses import replace

import pytest

from pgctl.model.reports.waits import RuleWait
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.sync import SyncState
from pgctl.primitives.errors import StoreUnreachable
from pgctl.rest import schema
from pgctl.verdict import judge, leaderless
from tests.unit.agent import site
from tests.unit.verdict.readings import NOW, healthy, read

SETTINGS = Settings(failsafe_mode=True, synchronous_mode=SyncMode.ON)
LAST = healthy(settings=SETTINGS, sync=SyncState("a", ("b",)))
READ_ONLY = site.cluster("a", "b", "c", leader=None)
VOUCHES = {"vouches_for": "1f"}
PROMISED = {"failsafe_mode_is_active": True}
READS_DCS = {"dcs_last_seen": int(NOW.timestamp())}
WAITS = {"rule": "cut.52", "wait": RuleWait("cannot lead, because of c")}
MAY_RESUME = {**WAITS, **PROMISED, "may_resume": True}


def outage(seen, *, lost="", own_etcd=False, **fields_by_name):
    """Returns a reading without the DCS, in which the members report these fields."""
    error = StoreUnreachable("no etcd")
    reading = read(None, seen=seen, lost=lost, earlier_cluster=LAST, store_error=error, own_etcd=own_etcd)

    def changed(answer):
        report = answer.report._replace(cluster_unlocked=True, **fields_by_name.get(answer.name, {}))
        return schema.status_from_report(answer.name, report) if answer.answered else answer

    return replace(reading, answers=tuple(map(changed, reading.answers)))


def shown(reading):
    """Returns the two findings that fit into `pgctl status`, by their checks."""
    return {finding.check: finding for finding in judge.judge(reading).needs_person[:2]}


@pytest.mark.parametrize(("seconds", "level"), [(None, "degraded"), (0.5, "degraded"), (45.0, "down")])
def test_a_standby_that_is_connected_and_confirms_nothing_stops_writes(seconds, level):
    reading = outage(LAST, a={**PROMISED, "commits_stalled_s": seconds})
    assert judge.judge(reading).level == level
    assert shown(reading).keys() == {"store", "commits" if level == "down" else "failsafe"}


def test_stalled_commits_are_seen_from_a_host_that_has_the_dcs():
    reading = outage(LAST, a={**PROMISED, "commits_stalled_s": 45.0, "standbys_needed": 0}, c=PROMISED | READS_DCS)
    reading = replace(reading, cluster=LAST._replace(leader=None), store_error=None)
    assert judge.judge(reading).summary.endswith("which has confirmed nothing for 45 s.")
    assert shown(reading)["commits"].remedy.startswith("check the server of b, and the network to it. Or restore the conn")


def test_the_last_leader_says_why_it_does_not_resume():
    reading = outage(READ_ONLY, lost="c", a=MAY_RESUME, b=VOUCHES)
    assert judge.judge(reading).headline == "prod: down. No writes: the server of a is read-only."
    assert shown(reading)["leader"].problem == "a cannot lead, because of c"


@pytest.mark.parametrize(
    ("fields", "remedy"),
    [
        ({"lost": "c", "a": MAY_RESUME, "b": VOUCHES}, "bring c back: a can resume"),
        ({"lost": "a", "b": VOUCHES, "c": VOUCHES}, "bring a back: a can resume"),
        ({"a": MAY_RESUME, "b": VOUCHES, "c": VOUCHES}, "if this lasts, bring the DCS back"),
        ({"lost": "c", "a": MAY_RESUME}, "bring the DCS back. If you cannot wait"),
        ({"lost": "c", "a": WAITS, "b": VOUCHES}, "bring the DCS back"),
        ({"b": VOUCHES, "c": VOUCHES}, "bring the DCS back"),
        ({"a": WAITS, "own_etcd": True}, "bring etcd back"),
        ({"a": WAITS, "b": READS_DCS}, "restore the connection from a to the DCS"),
    ],
)
def test_only_what_can_help_is_advised(fields, remedy):
    assert shown(outage(READ_ONLY, **fields))["leader"].remedy.startswith(remedy)


@pytest.mark.parametrize("fields", [{"b": READS_DCS}, {"lost": "a", "b": PROMISED}, {"a": {"may_resume": True}}])
def test_no_way_out_is_advised_while_a_leader_may_be_on_its_way(fields):
    assert "leader" not in shown(outage(READ_ONLY, **fields))


def test_promises_from_a_failed_attempt_to_resume_show_no_primary():
    verdict = judge.judge(outage(READ_ONLY, a=MAY_RESUME, b=VOUCHES | PROMISED, c=VOUCHES))
    assert verdict.level == "down"
    assert "failsafe" not in {finding.check for finding in verdict.risks}


def test_a_last_leader_without_the_dcs_is_preferred_to_a_promotion_that_loses_commits():
    cluster = site.cluster("c", leader=None, settings=SETTINGS, sync=LAST.sync, failsafe=dict.fromkeys("abc", ""))
    reading = replace(outage(READ_ONLY, lost="b", a=MAY_RESUME), cluster=cluster, store_error=None)
    assert leaderless.advice(cluster, reading).startswith("restore the connection from a to the DCS, which loses nothing")


@pytest.mark.parametrize(("listed", "warns"), [("ab", True), ("a", False)])
def test_the_promotion_of_an_unlisted_member_comes_with_a_precaution(listed, warns):
    cluster = site.cluster("c", leader=None, settings=Settings(failsafe_mode=True), failsafe=dict.fromkeys(listed, ""))
    advice = leaderless.advice(cluster, read(cluster))
    assert "failsafe_mode=false" in advice
    assert ("keep the agents of a and b stopped" in advice, "pgctl.leader.json" in advice) == (warns, warns)


@pytest.mark.parametrize(("age", "is_current"), [(25.0, True), (45.0, False)])
def test_an_agent_whose_cycles_wait_for_a_hanging_dcs_is_believed(age, is_current):
    reading = outage(READ_ONLY, a={**MAY_RESUME, "looked_age_s": age})
    assert ("leader" in shown(reading)) is is_current


def test_the_upstream_of_a_cascading_standby_is_known_from_its_answer():
    assert outage(LAST, c={"tags": {"replicatefrom": "b"}}).picture.members["c"].upstream == "b"


@pytest.mark.parametrize("lost", ["ab", "bc"])
def test_a_host_that_reaches_nobody_says_so_first_and_advises_no_new_dcs(lost):
    verdict = judge.judge(outage(READ_ONLY, lost=lost, own_etcd=True))
    assert verdict.headline.startswith("prod: unknown. This host may be cut off: ")
    assert verdict.failover.text.startswith("unknown")
    assert verdict.needs_person[0].remedy.startswith("check the network of this host")
    assert "majority" in verdict.needs_person[0].remedy
    assert not [each for each in verdict.needs_person if "reset-votes" in each.remedy or "new DCS" in each.remedy]


def test_a_host_is_not_cut_off_from_members_that_refuse_its_connections():
    reading = outage(READ_ONLY, lost="ab")
    reading = replace(reading, answers=tuple(replace(each, unserved=not each.answered) for each in reading.answers))
    assert judge.judge(reading).level == "down"
