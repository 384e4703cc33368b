"""The verdict on a cluster: its level, and what it says of writes and failover."""

from dataclasses import replace

import pytest

from pgctl.cli.views import verdict_view
from pgctl.model.documents import report_document
from pgctl.model.event_history.events import Event
from pgctl.model.overview import forecast
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.reports.peer_status import AccessProblem
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.settings.settings_table import Settings, StandbyCluster, SyncMode
from pgctl.model.stored.cluster import Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.errors import StoreUnreachable
from pgctl.verdict import judge, refusals
from pgctl.verdict.judge import Level
from tests.unit.agent import site
from tests.unit.agent.site import END
from tests.unit.verdict.readings import OBSERVED, healthy, read

MB = 1024**2


def checks(findings):
    return [f"{each.check} {each.member}".strip() for each in findings]


def with_body(reading, name, **fields):
    answers = tuple(
        replace(each, report=report_document.read({**report_document.write(each.report), **fields}))
        if each.name == name
        else each
        for each in reading.answers
    )
    return replace(reading, answers=answers)


def test_a_healthy_cluster():
    verdict = judge.judge(read(healthy()))
    assert verdict.headline == "prod: healthy. Primary a for 62 min, timeline 3."
    assert verdict.failover == ("ready, to b or c (asynchronous: the last commits may be lost)", ("b", "c"), False)


def test_a_synchronous_standby_loses_nothing():
    cluster = healthy(settings=Settings(synchronous_mode=SyncMode.ON), sync=SyncState("a", ("c",)))
    reading = read(cluster, own={"a": OBSERVED})
    verdict = judge.judge(with_body(reading, "a", replication=[{"application_name": "c", "sync_state": "sync"}]))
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
        ({"probe": {"failure": "disk", "why": "its disk hangs"}}, "a runs but does not serve clients: its disk hangs"),
        ({"wraparound": {"xid_age": 2**31 - 9, "stopped": True}}, "a refuses writes to prevent transaction ID wraparound"),
    ],
)
def test_a_primary_that_commits_nothing_is_down(own, why):
    assert judge.judge(read(healthy(), own={"a": own})).headline == f"prod: down. No writes: {why}."


def test_a_lost_etcd_member_is_a_problem_and_too_few_are_a_risk():
    votes = (EtcdStatus("a", ""), EtcdStatus("b", ""), EtcdStatus("c", "", "timed out"))
    verdict = judge.judge(read(healthy(), etcd_members=votes))
    assert checks(verdict.problems) == ["vote c"] and ("etcd", "2 of 3 members; no other may fail") in verdict.lines
    verdict = judge.judge(read(healthy(), etcd_members=votes[:2]))
    assert (verdict.problems, checks(verdict.risks)) == ((), ["vote"])


@pytest.mark.parametrize(
    ("members", "down", "ready"),
    [("abc", "", True), ("abc", "c", False), ("abc", "a", True), ("ab", "", False), ("abcde", "e", True), ("b", "", True)],
)
def test_a_failover_is_ready_only_if_etcd_keeps_its_quorum_without_the_leaders_host(members, down, ready):
    votes = tuple(EtcdStatus(name, "", "timed out" if name in down else "") for name in members)
    failover = judge.judge(read(healthy(), etcd_members=votes)).failover
    assert bool(failover.candidates) is ready
    assert failover.text.startswith("ready" if ready else "not possible if the host of a is lost: etcd would lose its")


def test_commits_with_one_copy_are_named():
    cluster = healthy(settings=Settings(synchronous_mode=SyncMode.ON), sync=SyncState("a", ()))
    assert ("Commits", "have only one copy, on a: no standby is synchronous") in judge.judge(read(cluster)).lines
    confirmed = with_body(read(cluster), "a", replication=[{"application_name": "c", "sync_state": "sync"}])
    assert "Commits" not in dict(judge.judge(confirmed).lines)


def test_a_heartbeat_that_is_not_delivered_is_reported():
    own = {"a": {"alerts": {"heartbeat_failure": "the heartbeat URL answered 200 OK (not found)"}}}
    (finding,) = judge.judge(read(healthy(), own=own)).advice
    assert (finding.check, finding.problem) == ("notify", "a could not deliver the heartbeat")


def test_without_the_dcs_the_members_say_whether_writes_work():
    def headline(seen, lost=()):
        reading = read(
            None, seen=seen, lost=lost, earlier_cluster=healthy(), store_error=StoreUnreachable("could not reach etcd")
        )
        return judge.judge(reading).headline

    assert headline(healthy()) == "prod: degraded. Primary a accepts writes, but could not reach etcd."
    assert headline(site.cluster("a", "b", "c", leader=None)) == "prod: down. No writes: the server of a is read-only."
    assert headline(healthy(), "abc").startswith(
        "prod: unknown. This host may be cut off: it reaches neither the DCS nor a, "
    )


def test_agents_that_were_not_asked_are_not_said_to_be_down():
    reading = replace(read(None, seen=healthy(), store_error=StoreUnreachable("could not reach etcd")), answers=())
    assert judge.judge(reading).headline.startswith("prod: unknown. The DCS does not answer. To see whether writes work, ")


def test_promises_that_are_left_from_a_dcs_outage_prevent_no_failover():
    reading = read(healthy())
    verdict = judge.judge(replace(reading, answers=tuple(replace(each, failsafe=True) for each in reading.answers)))
    assert (verdict.level, verdict.failover.candidates) == (Level.HEALTHY, ("b", "c"))


def test_a_lost_primary_counts_before_its_lease_ends():
    assert judge.judge(read(healthy(), lost="a")).headline == "prod: down. No writes: a is unreachable."
    assert judge.judge(read(healthy(), lost="a", listening=frozenset("a"))).level is Level.DEGRADED
    assert "Primary a runs, but" in judge.judge(read(healthy(), lost="a", listening=frozenset("a"))).headline


def test_a_caller_that_reaches_no_agent_believes_only_bad_news_of_the_dcs():
    verdict = judge.judge(read(healthy(), lost="abc"))
    assert (verdict.level, verdict.writes.work, verdict.failover.candidates) == (Level.UNKNOWN, False, ())
    assert checks(verdict.needs_person) == ["agent a", "agent b", "agent c"]
    assert judge.judge(read(site.cluster("b", "c", leader=None), lost="bc")).level is Level.DOWN


@pytest.mark.parametrize(("name", "level"), [("a", Level.UNKNOWN), ("b", Level.DEGRADED)])
def test_a_refused_request_is_no_good_news(name, level):
    reading = read(healthy(), lost=name)
    answers = tuple(replace(each, refused=each.name == name) for each in reading.answers)
    assert judge.judge(replace(reading, answers=answers)).level is level


@pytest.mark.parametrize("promised", [True, False])
def test_a_standby_without_the_dcs_that_has_asked_nobody_says_neither_up_nor_down(promised):
    reading = read(None, seen=healthy(), earlier_cluster=healthy(), store_error=StoreUnreachable("could not reach etcd"))
    verdict = judge.judge(replace(reading, answers=(replace(reading.answer_by_name["b"], failsafe=promised),)))
    assert (verdict.level, "failsafe" in checks(verdict.risks)) == (Level.UNKNOWN, False)


def test_a_lost_primary_is_the_only_fault_of_the_standbys_that_miss_it():
    cluster = site.changed(site.changed(healthy(), "b", replication_state=None), "c", replication_state=None)
    assert checks(judge.judge(read(cluster, lost="a")).needs_person) == ["agent a"]
    still_serving = judge.judge(read(cluster, lost="a", listening=frozenset("a")))
    assert checks(still_serving.needs_person) == ["agent a", "standby b", "standby c"]


def test_lag_is_counted_from_the_leaders_answer():
    reading = read(healthy())
    ahead = tuple(replace(each, lsn=Lsn(END + 10 * MB)) if each.primary else each for each in reading.answers)
    assert [line.lag_bytes for line in verdict_view.members(replace(reading, answers=ahead))] == [None, 10 * MB, 10 * MB]


@pytest.mark.parametrize("leader", ["a", None])
def test_a_standby_cluster_is_down_only_without_a_leader(leader):
    cluster = site.cluster("a", "b", leader=leader, settings=Settings(standby_cluster=StandbyCluster("remote")))
    cluster = site.changed(cluster, "a", role="standby_leader", replication_state="streaming") if leader else cluster
    reading = read(cluster)
    answers = tuple(replace(one, role="standby_leader", primary=False) if one.primary else one for one in reading.answers)
    verdict = judge.judge(replace(reading, answers=answers))
    assert (verdict.level, verdict.writes.work) == (Level.HEALTHY if leader else Level.DOWN, False)


def test_without_an_eligible_standby_the_best_manual_failover_is_named():
    cluster = site.cluster("b", "c", leader=None, status=Status(Lsn(END + 20 * MB)))
    cluster = site.changed(cluster, "b", receive_lsn=Lsn(END - MB), replay_lsn=Lsn(END - MB))
    assert "`pgctl failover prod --candidate c`. c lacks 20 MB" in judge.judge(read(cluster)).problems[0].remedy


def test_a_stopped_cluster_is_to_be_started_not_failed_over():
    cluster = site.cluster("b", "c", leader=None, settings=Settings(pause=True))
    stopped = tuple(member._replace(state="stopped", replication_state=None) for member in cluster.members)
    verdict = judge.judge(read(cluster._replace(members=stopped)))
    assert "there is no leader in maintenance mode" in verdict.headline
    assert verdict.problems[0].remedy.startswith("`pgctl start prod`")


def test_no_standby_is_to_be_reinitialized_for_want_of_a_primary():
    cluster = site.changed(site.cluster("b", "c", leader=None), "b", replication_state=None)
    assert not any("reinit" in each.remedy for each in judge.judge(read(cluster)).problems)


def test_a_reclaimed_lock_is_no_change_of_leader():
    cluster = healthy()
    reclaimed = Event(site.at(5), "lead", "a", "", "a", 3)
    after = cluster._replace(event_history=cluster.event_history._replace(events=(*cluster.event_history.events, reclaimed)))
    assert judge.last_leader_change(after).what == "failover"
    moved = after._replace(
        event_history=after.event_history._replace(events=(*after.event_history.events, Event(site.at(1), "lead", "b")))
    )
    assert judge.last_leader_change(moved).member == "b"


SYNCHRONOUS = Settings(synchronous_mode=SyncMode.ON)


@pytest.mark.parametrize("sync", [SyncState(), SyncState("a", ())])
def test_nothing_is_promised_before_a_synchronous_standby_exists(sync):
    failover = judge.judge(read(healthy(settings=SYNCHRONOUS, sync=sync))).failover
    assert not failover.lossless and "no data loss" not in failover.text


def test_no_failover_is_ready_in_maintenance_mode():
    failover = judge.judge(read(healthy(settings=Settings(pause=True)))).failover
    assert failover == ("off: the cluster is in maintenance mode", (), False)


def test_a_subscription_that_waits_for_no_standby_is_reported_with_its_cure():
    own = {name: {"async_subscriptions": [{"database": "shop", "name": 'o"rders'}]} for name in "abc"}
    reading = read(healthy(settings=SYNCHRONOUS, sync=SyncState("a", ("c",))), own=own)
    verdict = judge.judge(with_body(reading, "a", replication=[{"application_name": "c", "sync_state": "sync"}]))
    assert (verdict.level, checks(verdict.risks), verdict.failover.lossless) == (Level.DEGRADED, ["subscription"], False)
    assert verdict.risks[0].remedy.endswith("""-d shop -c 'ALTER SUBSCRIPTION "o""rders" SET (synchronous_commit = on)'""")
    verdict = judge.judge(read(healthy(), own=own))
    assert verdict.level is Level.HEALTHY and any("synchronous_mode=on" in each.remedy for each in verdict.advice)


def test_a_standby_that_sorts_differently_is_a_risk():
    own = {name: {"collations": {"de_DE": version}} for name, version in (("a", "2.36"), ("b", "2.41"))}
    assert checks(judge.judge(read(healthy(), own=own)).needs_person) == ["collation b"], "c has not said"


def test_a_published_hazard_keeps_the_cluster_degraded_until_it_is_withdrawn():
    verdict = judge.judge(read(healthy(), own={"b": {"hazard": "collation"}}))
    assert (checks(verdict.needs_person), verdict.failover.candidates) == (["collation b"], ("c", "b"))


def test_unlogged_tables_are_no_trouble_but_not_lossless():
    own = {"a": {"unlogged_tables": ["shop.public.carts"]}}
    reading = read(healthy(settings=SYNCHRONOUS, sync=SyncState("a", ("c",))), own=own)
    verdict = judge.judge(with_body(reading, "a", replication=[{"application_name": "c", "sync_state": "sync"}]))
    assert (verdict.level, verdict.failover.lossless) == (Level.HEALTHY, False) and "unlogged" in checks(verdict.advice)
    told = forecast.of_switchover(reading.cluster, FailoverRequest("a"), reading.statuses)
    assert told.loss.endswith("all WAL, but the rows of unlogged tables (shop.public.carts) will be lost.")


def test_two_writable_servers_are_a_problem():
    reading = read(healthy())
    both = tuple(replace(each, role="primary", primary=True) if each.name == "b" else each for each in reading.answers)
    assert judge.judge(replace(reading, answers=both)).problems[0].problem == "a and b run as primaries at once"


HOSTS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}


def behind(proxy, **probes):
    own = {name: {"proxy": {"leader": "a", **probe}} for name, probe in probes.items()}
    return judge.judge(read(healthy(settings=Settings(proxy=proxy)), own=own))


def test_writes_work_only_if_they_work_through_the_proxies():
    proxy, dead = Proxy(HOSTS, "10.0.0.9"), {"dead": ["10.0.0.9"]}
    assert behind(proxy, a=dead, b=dead).headline == "prod: down. No writes: clients do not reach a through 10.0.0.9:5000."
    assert behind(proxy, a={}, b=dead).level is Level.HEALTHY, "one gets through"
    assert behind(proxy, a={**dead, "leader": "c"}).level is Level.HEALTHY, "that was before the switchover"
    assert behind(Proxy({"b": "10.0.0.2"})).headline == "prod: down. No writes: no proxy reaches a."


def test_a_pooler_is_part_of_the_clients_path():
    proxy = Proxy(HOSTS, pooler=True)
    assert checks(behind(proxy, a={"dead_poolers": ["10.0.0.2"]}).risks) == ["proxy b"]
    verdict = behind(proxy, a={"dead_poolers": list(HOSTS.values())})
    assert verdict.level is Level.DOWN and "through 10.0.0.1:6432" in verdict.summary


def test_one_dead_proxy_of_three_and_a_standby_that_none_reaches_are_risks():
    for verdict in (behind(Proxy(HOSTS), a={"dead": ["10.0.0.2"]}), behind(Proxy(HOSTS), a={"unreached": ["b"]})):
        assert (verdict.level, checks(verdict.risks)) == (Level.DEGRADED, ["proxy b"])


def test_an_expired_certificate_is_to_be_renewed():
    reading = read(healthy(), lost="b")
    expired = {"refused": True, "access_problem": AccessProblem.EXPIRED_CERTIFICATE}
    answers = tuple(replace(each, **expired) if each.name == "b" else each for each in reading.answers)
    assert judge.judge(replace(reading, answers=answers)).risks[0].remedy.startswith("renew")


@pytest.mark.parametrize(
    ("message", "blames_password"),
    [
        ('password authentication failed for user "u"', True),
        ("Passwort-Authentifizierung für Benutzer »u« fehlgeschlagen", True),
        ('database "postgres" does not exist', False),
        ('permission denied for database "postgres"', False),
        ("connection requires a valid client certificate", False),
        ("out of memory", False),
    ],
)
def test_a_refusal_that_names_another_cause_is_not_blamed_on_the_password(message, blames_password):
    assert ("password" in refusals.fix(refusals.Refusal("u", message), "a", read(healthy()))) is blames_password
