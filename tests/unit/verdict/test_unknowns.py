"""What the verdict says where an answer is old, or where the caller sees less than the members do."""

from dataclasses import replace

import pytest

from pgctl.model.overview import pictures
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.server.observations import ProbeTrouble
from pgctl.model.server.server_state import WalEnd
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Status
from pgctl.model.stored.sync import SyncState
from pgctl.primitives.errors import StoreUnreachable
from pgctl.rest import schema
from pgctl.verdict import failover_forecast, judge, members, reboot
from tests.unit.agent import site
from tests.unit.agent.site import END
from tests.unit.verdict.readings import healthy, read

PAIR = site.cluster("a", "b", leader="a")
WITHOUT_A = site.cluster("b", "c", leader=None, sync=SyncState("a"), status=Status(END, retain_slots=("a",)))
FAILSAFE_WITH_B = WITHOUT_A._replace(settings=Settings(failsafe_mode=True), failsafe={"a": "", "b": ""})
LOCK_WITHOUT_KEY = WITHOUT_A._replace(leader=PAIR.leader)
HANGS = {"looked_age_s": 45.0, "rule": "follow.90", "current_lsn": False}


def reporting(reading, names, *, unseen_for=0.0, **fields):
    """Returns the reading in which these members report these fields."""

    def changed(answer):
        return replace(schema.status_from_report(answer.name, answer.report._replace(**fields)), dcs_unseen_for=unseen_for)

    return replace(reading, answers=tuple(changed(each) if each.name in names else each for each in reading.answers))


def without_dcs(last, **fields):
    return read(None, seen=last, earlier_cluster=last, store_error=StoreUnreachable("no etcd"), **fields)


def at(cluster, name, position):
    return site.changed(cluster, name, xlog_location=position, receive_lsn=position, replay_lsn=position)


@pytest.mark.parametrize(
    ("reading", "level"),
    [
        (read(WITHOUT_A), "down"),
        (reporting(read(WITHOUT_A), "bc", failsafe_mode_is_active=True), "unknown"),
        (reporting(read(WITHOUT_A), "b", rule="race.60"), "unknown"),
        (read(WITHOUT_A._replace(settings=Settings(pause=True))), "unknown"),
        (read(WITHOUT_A._replace(settings=Settings(pause=True), members=())), "unknown"),
        (read(FAILSAFE_WITH_B, lost="b"), "unknown"),
        (read(FAILSAFE_WITH_B, lost="c"), "down"),
        (without_dcs(FAILSAFE_WITH_B, lost="ab"), "unknown"),
        (reporting(without_dcs(FAILSAFE_WITH_B, lost="a"), "bc", cluster_unlocked=True), "down"),
        (reporting(without_dcs(FAILSAFE_WITH_B, lost="a"), "bc", cluster_unlocked=False), "unknown"),
        (without_dcs(FAILSAFE_WITH_B, lost="ac"), "unknown"),
        (read(LOCK_WITHOUT_KEY), "unknown"),
        (read(LOCK_WITHOUT_KEY._replace(members=())), "unknown"),
        (reporting(read(LOCK_WITHOUT_KEY), "bc", replication_state=""), "down"),
        (without_dcs(healthy(), lost="a"), "down"),
        (without_dcs(healthy(), lost="a", listening=frozenset("a")), "unknown"),
        (without_dcs(site.cluster("b", "c", leader=None)), "unknown"),
        (reporting(read(healthy()), "a", state="restarting"), "down"),
        (reporting(read(healthy()), "a", state="restarting", **HANGS), "unknown"),
        (reporting(read(healthy()), "a", **HANGS), "unknown"),
        (reporting(read(healthy()), "a", state="unknown"), "unknown"),
        (reporting(read(healthy()), "a", state="unknown", probe=ProbeTrouble("queries", "it answers no query")), "down"),
    ],
)
def test_a_cluster_is_not_down_while_a_primary_may_run_unseen(reading, level):
    assert judge.judge(reading).level == level


@pytest.mark.parametrize(
    ("reading", "text"),
    [
        (without_dcs(healthy()), "unknown: this host cannot read the DCS"),
        (reporting(without_dcs(healthy()), "abc", cluster_unlocked=True), "not possible while the DCS does not answer"),
        (reporting(read(PAIR), "b", cluster_unlocked=True, unseen_for=15), "unknown: b cannot reach the DCS"),
        (reporting(read(WITHOUT_A), "b", cluster_unlocked=True, unseen_for=25), "ready, to c ("),
        (reporting(read(PAIR), "b", **HANGS), "unknown: the agent of b has run no cycle for 45 s"),
        (read(at(PAIR, "b", END - 2**24), lost="b", listening=frozenset("b")), "unknown: the server of b answers"),
        (read(at(PAIR, "b", END - 2**24), lost="ab"), "unknown: the agents give no answer"),
        (read(at(PAIR, "b", END - 2**16), lost="b", listening=frozenset("b")), "the last commits may be lost"),
        (read(healthy(), lost="c", listening=frozenset("c")), "by what c told the DCS"),
        (
            read(PAIR, etcd_members=tuple(EtcdStatus(name, "", "no answer") for name in "abw")),
            "unknown: too few members of etcd",
        ),
        (read(site.cluster("a", leader="a", status=Status(END, retain_slots=("b",)))), "no standby reports to the DCS"),
        (
            read(healthy(settings=Settings(synchronous_mode=SyncMode.QUORUM), sync=SyncState("a", ("b",))), lost="b"),
            "c has 0 of the 1 votes",
        ),
    ],
)
def test_the_forecast_says_no_more_than_is_known(reading, text):
    assert text in failover_forecast.failover(reading).text


def test_a_standby_that_cannot_reach_the_dcs_is_reported_while_its_key_lasts():
    verdict = judge.judge(reporting(read(healthy()), "b", cluster_unlocked=True, unseen_for=15))
    assert verdict.failover.candidates == ("c",)
    assert [(each.check, each.member) for each in verdict.needs_person] == [("unfit", "b")]


def test_a_leader_whose_loop_hangs_is_not_said_to_be_partitioned():
    verdict = judge.judge(
        reporting(read(healthy()), "a", cluster_unlocked=True, unseen_for=45, **HANGS | {"current_lsn": True})
    )
    assert [each.problem for each in verdict.needs_person] == ["the agent of the leader a hangs"]


@pytest.mark.parametrize(
    ("unseen_for", "failover", "remedy"),
    [(2, "unknown", "check the network between this host and etcd, which b and c"), (40, "not possible", "run `systemctl")],
)
def test_a_leader_in_failsafe_mode_blames_etcd_only_if_its_standbys_cannot_read_it(unseen_for, failover, remedy):
    in_failsafe_mode = {"cluster_unlocked": True, "failsafe_mode_is_active": True}
    reading = reporting(without_dcs(healthy(), own_etcd=True), "a", **in_failsafe_mode)
    verdict = judge.judge(reporting(reading, "bc", unseen_for=unseen_for, **in_failsafe_mode))
    assert verdict.failover.text.startswith(failover)
    assert verdict.problems[0].remedy.startswith(remedy)


def test_one_member_without_the_dcs_says_nothing_of_those_that_were_not_asked():
    reading = reporting(without_dcs(healthy()), "a", cluster_unlocked=True, failsafe_mode_is_active=True, unseen_for=40)
    only_a = replace(reading, earlier_cluster=None, answers=(reading.answer_by_name["a"],))
    assert judge.judge(only_a).failover.text.startswith("unknown")


@pytest.mark.parametrize("has_seen_no_leader", [True, False])
def test_a_standby_that_reads_the_dcs_and_finds_no_leader_shows_that_there_is_no_outage(has_seen_no_leader):
    reading = reporting(without_dcs(healthy()), "abc", cluster_unlocked=True, unseen_for=2)
    assert reporting(reading, "b", final_lsn=has_seen_no_leader, unseen_for=2).is_dcs_outage is not has_seen_no_leader


def test_a_new_agent_that_has_failed_to_read_the_dcs_is_no_candidate():
    reading = reporting(read(WITHOUT_A), "b", cluster_unlocked=True, dcs_awaited_s=1.0, unseen_for=1.0)
    assert reading.in_doubt == {"b": "b cannot reach the DCS"}


def test_no_standby_may_reboot_while_the_leader_depends_on_failsafe_mode():
    reading = reporting(read(healthy()), "a", cluster_unlocked=True, unseen_for=15, failsafe_mode_is_active=True)
    assert reboot.blockers(reading, "c") == ("a continues in failsafe mode, and needs every member",)


@pytest.mark.parametrize("pause", [False, True])
def test_no_member_is_to_be_started_or_promoted_beside_a_primary_without_the_lock(pause):
    verdict = judge.judge(read(WITHOUT_A._replace(settings=WITHOUT_A.settings._replace(pause=pause)), seen=healthy()))
    assert verdict.problems[0].remedy.startswith("promote no other member, because a is still a primary")


def test_an_agent_that_answers_is_not_to_be_started():
    reading = reporting(read(site.cluster("a", leader=None, sync=SyncState("a"))), "a", state="starting", wal=None)
    assert judge.judge(reading).problems[0].remedy.startswith("fix what keeps a from becoming the leader")


@pytest.mark.parametrize(("on_disk", "advice"), [(END, "wait until b has replayed its WAL"), (END - 8, "start pgctl-agent")])
def test_a_synchronous_standby_that_replays_what_it_confirmed_is_to_be_waited_for(on_disk, advice):
    status = Status(END, slots={"a": END, "b": END}, retain_slots=("a",))
    cluster = WITHOUT_A._replace(settings=Settings(synchronous_mode=SyncMode.ON), sync=SyncState("a", ("b",)), status=status)
    reading = reporting(read(at(cluster, "b", END - 4096)), "b", wal_end=WalEnd(cluster.member("b").timeline, on_disk))
    assert judge.judge(reading).problems[0].remedy.startswith(advice)


def test_a_closed_port_is_recognized_without_the_dcs():
    _, finding = judge.judge(without_dcs(healthy(), lost="b", listening=frozenset("b"))).needs_person
    assert "firewall" in finding.remedy and "start" not in finding.remedy


@pytest.mark.parametrize(
    "fields", [HANGS, {"rule": None, "looked_age_s": 3.0, "state": "stopped", "replication_state": None}]
)
def test_a_state_without_a_recent_cycle_is_unknown(fields):
    assert reporting(read(PAIR), "b", **fields).picture.state("b") == "unknown"


@pytest.mark.parametrize("name", "ab")
@pytest.mark.parametrize(("is_current", "lag"), [(True, 0), (False, None)])
def test_a_lag_needs_two_current_positions(name, is_current, lag):
    reading = reporting(read(PAIR), name, looked_age_s=3.0, lag=(), current_lsn=is_current)
    assert reading.picture.members["b"].lag.replay == lag


def test_an_old_position_raises_no_alarm():
    reading = reporting(read(at(PAIR, "b", END - 2**24)), "b", looked_age_s=3.0, lag=(), current_lsn=False)
    assert not judge.judge(reading).problems


def test_without_a_primary_the_dcs_does_not_show_that_a_standby_has_all_wal():
    assert pictures.draw(WITHOUT_A).members["b"].lag.replay is None


def test_the_slots_of_a_primary_that_has_stopped_show_no_lag():
    old = END - 2**24
    stopped = at(WITHOUT_A, "b", old)._replace(status=Status(END, slots={"b": old}))
    assert pictures.draw(stopped).members["b"].lag.at_least == 0


def test_an_earlier_sync_key_does_not_show_that_commits_wait():
    """The primary does not say how many standbys it needs, as during a reload."""
    earlier = PAIR._replace(settings=Settings(synchronous_mode=SyncMode.ON), sync=SyncState("a", ("b",)))
    uncertain = {"standbys_needed": None, "replication": ()}
    assert not judge.writes(reporting(read(earlier), "a", **uncertain)).work
    assert judge.writes(reporting(without_dcs(earlier), "a", **uncertain)).work


def test_a_server_that_cannot_be_queried_says_nothing_about_streaming():
    hung = site.changed(at(PAIR, "b", None), "b", replication_state=None)
    assert pictures.draw(hung).members["b"].streams is None
    reading = reporting(read(PAIR), "b", replication_state=None)
    assert reporting(reading, "a", state="unknown", wal=None, replication=None).picture.members["b"].streams is None


def test_promises_that_end_with_the_leader_do_not_make_a_failover_impossible():
    """The keys do not show promises, so a caller that cannot ask the standbys would say otherwise."""
    reading = reporting(read(WITHOUT_A), "bc", failsafe_mode_is_active=True)
    assert failover_forecast.failover(reading).candidates == ("b", "c")


def test_a_restart_is_advised_for_pg_rewind_only_if_one_is_pending():
    cluster = healthy(settings=Settings(postgresql={"use_pg_rewind": True}))
    (finding,) = members.unusable_rewind(reporting(read(cluster), "b", can_rewind=False))
    assert finding.remedy.endswith("If wal_log_hints waits for a restart, run `pgctl restart prod --pending`")


@pytest.mark.parametrize(("unseen_for", "text"), [(2, "unknown: this host cannot"), (60, "not possible while the DCS")])
def test_agents_that_know_no_leader_during_an_election_prove_no_outage_of_the_dcs(unseen_for, text):
    reading = reporting(without_dcs(WITHOUT_A), "bc", cluster_unlocked=True, unseen_for=unseen_for)
    assert text in failover_forecast.failover(reading).text


def test_an_agent_that_has_never_read_the_dcs_is_no_candidate():
    reading = read(PAIR)
    leader, standby = reading.answers
    report = standby.report._replace(cluster_unlocked=True, dcs_last_seen=0, dcs_awaited_s=15.0)
    reading = replace(reading, answers=(leader, schema.status_from_report("b", report)))
    assert "b cannot reach the DCS" in failover_forecast.failover(reading).text


def test_a_new_agent_without_the_dcs_has_not_read_it_lately():
    assert reporting(without_dcs(WITHOUT_A), "bc", cluster_unlocked=True, dcs_awaited_s=2.0, unseen_for=2).is_dcs_outage


@pytest.mark.parametrize(("without_stream", "level"), [("", "degraded"), ("b", "degraded"), ("bc", "unknown")])
def test_a_leader_that_shows_only_an_open_port_needs_a_standby_that_streams(without_stream, level):
    reading = read(healthy(), lost="a", listening=frozenset("a"))
    assert judge.judge(reporting(reading, without_stream, replication_state="")).level == level


def test_a_standby_that_is_starting_does_not_vouch_for_a_leader_with_an_open_port():
    starting = PAIR.member("b")._replace(state="starting", replication_state=None)
    cluster = PAIR._replace(members=(PAIR.member("a"),), status=Status(END, retain_slots=("b",)))
    seen = PAIR._replace(members=(PAIR.member("a"), starting))
    assert judge.judge(read(cluster, lost="a", seen=seen, listening=frozenset("a"))).level == "unknown"


def test_the_key_of_a_standby_does_not_vouch_for_a_leader_with_an_open_port():
    reading = read(healthy(), lost="ab", listening=frozenset("ab"))
    assert judge.judge(reading).level == "degraded"
    assert judge.judge(reporting(reading, "c", replication_state="")).level == "unknown"


def test_a_cascading_standby_does_not_vouch_for_a_leader_with_an_open_port():
    a, b, c = healthy().members
    cluster = healthy()._replace(members=(a, b, c._replace(tags=c.tags._replace(replicatefrom="b"))))
    reading = read(cluster, lost="a", listening=frozenset("a"))
    assert judge.judge(reading).level == "degraded"
    assert judge.judge(reporting(reading, "b", replication_state="")).level == "unknown"
    assert judge.judge(reporting(reading, "b", replication_state="", **HANGS)).level == "unknown"
    without_relay = site.changed(cluster, "b", state="stopped", replication_state=None)
    assert judge.judge(read(without_relay, lost="a", listening=frozenset("a"))).level == "degraded"


@pytest.mark.parametrize(
    ("senders", "without_stream", "level"), [(None, "", "healthy"), (None, "b", "unknown"), ((), "b", "down")]
)
def test_commits_are_not_said_to_wait_if_the_leader_could_not_list_its_standbys(senders, without_stream, level):
    reading = read(healthy(settings=Settings(synchronous_mode=SyncMode.ON), sync=SyncState("a", ("b",))))
    reading = reporting(reporting(reading, "a", senders=senders), without_stream, replication_state="")
    assert judge.judge(reading).level == level


def test_without_the_dcs_the_cluster_is_not_down_unless_its_last_leader_is_known():
    assert judge.judge(without_dcs(site.cluster("b", "c", leader=None))).level == "unknown"
    assert judge.judge(without_dcs(WITHOUT_A._replace(sync=SyncState("b"), status=Status(END)))).level == "down"
