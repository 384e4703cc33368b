"""The verdict on a cluster: its level, and what it says of writes and failover."""

from dataclasses import replace

import pytest

from pgctl.model.cluster import Status
from pgctl.model.events import Event
from pgctl.model.lsn import Lsn
from pgctl.model.settings import Settings, StandbyCluster, SyncMode
from pgctl.model.sync import SyncState
from pgctl.model.values.etcd_status import EtcdStatus
from pgctl.primitives.errors import StoreUnreachable
from pgctl.verdict import judge
from pgctl.verdict.judge import Level
from tests.unit.agent import site
from tests.unit.agent.site import END
from tests.unit.verdict.readings import healthy, read

MB = 1024**2


def checks(findings):
    return [f"{each.check} {each.member}".strip() for each in findings]


def with_body(reading, name, **fields):
    answers = tuple(replace(each, body={**each.body, **fields}) if each.name == name else each for each in reading.answers)
    return replace(reading, answers=answers)


def test_a_healthy_cluster():
    verdict = judge.judge(read(healthy()))
    assert verdict.headline == "prod: healthy. Primary a for 62 min, timeline 3."
    assert verdict.failover == ("ready, to b (asynchronous: the last commits may be lost)", ("b", "c"), False)


def test_a_synchronous_standby_loses_nothing():
    cluster = healthy(settings=Settings(synchronous_mode=SyncMode.ON), sync=SyncState("a", ("c",)))
    verdict = judge.judge(with_body(read(cluster), "a", replication=[{"application_name": "c", "sync_state": "sync"}]))
    assert (verdict.level, verdict.failover) == (Level.HEALTHY, ("ready, to c (synchronous: no data loss)", ("c",), True))


def test_keys_that_are_older_than_a_wal_switch_are_no_lag():
    old = {"receive_lsn": Lsn(END - 16 * MB), "replay_lsn": Lsn(END - 16 * MB)}
    stored = site.changed(site.changed(healthy(), "b", **old), "c", **old)
    assert judge.judge(read(stored, seen=healthy())).level is Level.HEALTHY
    assert checks(judge.judge(read(stored)).problems) == ["standby b", "standby c"]


def test_what_the_primary_has_written_since_the_standbys_answered_is_no_lag():
    reading = read(healthy())
    ahead = tuple(replace(each, lsn=Lsn(END + 16 * MB)) if each.primary else each for each in reading.answers)
    assert judge.judge(replace(reading, answers=ahead)).level is Level.HEALTHY


def test_failing_archiving_and_paused_replay_degrade():
    assert checks(judge.judge(read(healthy(), own={"a": {"archive_failure": "0001"}})).needs_person) == ["archive a"]
    reading = read(site.changed(healthy(), "b", replay_lsn=Lsn(END - 128 * MB)))
    verdict = judge.judge(with_body(reading, "b", xlog={"paused": True}))
    assert (verdict.level, checks(verdict.problems)) == (Level.DEGRADED, ["replay b"])


@pytest.mark.parametrize(
    ("own", "why"),
    [
        ({"probe": {"failure": "disk", "why": "its disk hangs"}}, "a runs and does not serve: its disk hangs"),
        ({"wraparound": {"xid_age": 2**31 - 9, "stopped": True}}, "a refuses writes to prevent transaction ID wraparound"),
    ],
)
def test_a_primary_that_commits_nothing_is_down(own, why):
    assert judge.judge(read(healthy(), own={"a": own})).headline == f"prod: down. No writes: {why}."


def test_a_lost_etcd_member_is_a_problem_and_too_few_are_a_risk():
    votes = (EtcdStatus("a", ""), EtcdStatus("b", ""), EtcdStatus("c", "", "timed out"))
    verdict = judge.judge(read(healthy(), votes=votes))
    assert checks(verdict.problems) == ["vote c"] and ("etcd", "2 of 3 members") in verdict.lines
    verdict = judge.judge(read(healthy(), votes=votes[:2]))
    assert (verdict.problems, checks(verdict.risks)) == ((), ["vote"])


def test_without_the_dcs_the_members_say_whether_writes_work():
    def headline(seen, lost=()):
        reading = read(None, seen=seen, lost=lost, last=healthy(), store_error=StoreUnreachable("could not reach etcd"))
        return judge.judge(reading).headline

    assert headline(healthy()) == "prod: degraded. Primary a accepts writes, but could not reach etcd."
    assert headline(site.cluster("a", "b", "c", leader=None)) == "prod: down. No writes: the server of a is read-only."
    assert headline(healthy(), "abc") == "prod: unknown. Neither the DCS nor any agent answers."


def test_agents_that_were_not_asked_are_not_said_to_be_down():
    reading = replace(read(None, seen=healthy(), store_error=StoreUnreachable("could not reach etcd")), answers=())
    assert judge.judge(reading).headline.startswith("prod: unknown. The DCS does not answer. To see whether writes work, ")


def test_promises_that_are_left_from_a_dcs_outage_prevent_no_failover():
    reading = read(healthy())
    verdict = judge.judge(replace(reading, answers=tuple(replace(each, failsafe=True) for each in reading.answers)))
    assert (verdict.level, verdict.failover.candidates) == (Level.HEALTHY, ("b", "c"))


def test_a_lost_primary_counts_before_its_lease_ends():
    assert judge.judge(read(healthy(), lost="a")).headline == "prod: down. No writes: a does not answer."
    assert judge.judge(read(healthy(), lost="a", listening=True)).level is Level.DEGRADED


def test_a_caller_that_reaches_no_agent_goes_by_the_dcs():
    verdict = judge.judge(read(healthy(), lost="abc"))
    assert (verdict.level, verdict.failover.candidates) == (Level.HEALTHY, ("b", "c"))
    assert {"agent a", "agent b", "agent c"} <= set(checks(verdict.advice))


@pytest.mark.parametrize("leader", ["a", None])
def test_a_standby_cluster_is_down_only_without_a_leader(leader):
    cluster = site.cluster("a", "b", leader=leader, settings=Settings(standby_cluster=StandbyCluster("remote")))
    cluster = site.changed(cluster, "a", role="standby_leader") if leader else cluster
    verdict = judge.judge(replace(read(cluster), answers=()))
    assert (verdict.level, verdict.writes.work) == (Level.HEALTHY if leader else Level.DOWN, False)


def test_without_an_eligible_standby_the_best_manual_failover_is_named():
    cluster = site.cluster("b", "c", leader=None, status=Status(Lsn(END + 20 * MB)))
    cluster = site.changed(cluster, "b", receive_lsn=Lsn(END - MB), replay_lsn=Lsn(END - MB))
    assert "`pgctl failover prod --candidate c`, which loses 20 MB" in judge.judge(read(cluster)).problems[0].remedy


def test_a_stopped_cluster_is_to_be_started_not_failed_over():
    verdict = judge.judge(read(site.cluster("b", "c", leader=None, settings=Settings(pause=True))))
    assert "there is no leader in maintenance mode" in verdict.headline
    assert verdict.problems[0].remedy.startswith("`pgctl start prod`")


def test_no_standby_is_to_be_reinitialized_for_want_of_a_primary():
    cluster = site.changed(site.cluster("b", "c", leader=None), "b", replication_state=None)
    assert not any("reinit" in each.remedy for each in judge.judge(read(cluster)).problems)


def test_a_reclaimed_lock_is_no_change_of_leader():
    cluster = healthy()
    reclaimed = Event(site.at(5), "lead", "a", "", "a", 3)
    after = cluster._replace(journal=cluster.journal._replace(events=(*cluster.journal.events, reclaimed)))
    assert judge.last_change(after).what == "failover"
    moved = after._replace(journal=after.journal._replace(events=(*after.journal.events, Event(site.at(1), "lead", "b"))))
    assert judge.last_change(moved).member == "b"
