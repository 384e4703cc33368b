"""The picture of a cluster, and what the commands say where a source is old or missing."""

import json
from contextlib import closing
from dataclasses import replace

import pytest

from pgctl.agent.api import overview
from pgctl.agent.api.members import NO_ANSWERS
from pgctl.cli.views import cluster_view, verdict_view
from pgctl.model.members.member import PendingParameter, ScheduledRestart
from pgctl.model.overview import forecast, pictures
from pgctl.model.overview.pictures import WalLag
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.server.server_state import WalSender
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.primitives.errors import StoreUnreachable
from pgctl.rest import documents
from pgctl.verdict import availability, judge, reboot
from tests.unit.agent import site, snapshots
from tests.unit.agent.site import END
from tests.unit.cli.fake_cluster import BUDGET, OPTIME, FakeCluster
from tests.unit.verdict.readings import healthy, read

MB = 1024**2


@pytest.fixture
def prod(tmp_path):
    with closing(FakeCluster(tmp_path)) as made:
        made.create()
        yield made


def answer_of(prod, name):
    return prod.agent(name).answers["GET", "/patroni"][1]


@pytest.mark.parametrize(
    ("slots", "lag"), [({}, WalLag()), ({"b": END}, WalLag(0, MB, 0)), ({"b": END - 3 * MB}, WalLag(3 * MB, 4 * MB, 3 * MB))]
)
def test_the_dcs_shows_a_lag_only_by_positions_of_one_moment(slots, lag):
    cluster = site.changed(healthy(status=Status(END, slots)), "b", receive_lsn=END - 9 * MB, replay_lsn=END - 10 * MB)
    picture = pictures.draw(cluster)
    assert picture.members["b"].lag == lag
    assert bool(availability.problems(picture)) == bool(lag.receive)


@pytest.mark.parametrize(("received", "lag"), [(END, WalLag(0, 0, 0)), (END + MB, WalLag())])
def test_a_key_that_is_newer_than_the_leaders_position_does_not_show_that_a_standby_has_caught_up(received, lag):
    cluster = site.changed(healthy(status=Status(END)), "b", receive_lsn=received, replay_lsn=received)
    assert pictures.draw(cluster).members["b"].lag == lag


@pytest.mark.parametrize("words", [(), ("--all",)])
def test_a_check_goes_by_the_answers(prod, words):
    prod.member("b", lag=20 * MB)
    assert "b is 20 MB behind" in prod.run("list", "--check", *words).stderr
    answer_of(prod, "b")["xlog"] = {"received_location": OPTIME, "replayed_location": OPTIME}
    assert prod.run("list", "--check", *words).exit_code == 0


@pytest.mark.parametrize("words", [(), ("--all",)])
@pytest.mark.parametrize("lost", ["a", "b", "abc"])
def test_a_check_does_not_pass_by_the_keys_of_lost_hosts(prod, lost, words):
    for name in lost:
        prod.member(name, "primary" if name == "a" else "replica", reachable=False)
    assert prod.run("list", "--check", *words).exit_code == 1


@pytest.mark.parametrize("streams", [True, False])
def test_the_upstream_says_whether_a_standby_of_patroni_3_0_streams(prod, streams):
    prod.member("b", version="3.0.2", replication_state=None)
    answer_of(prod, "b")["patroni"]["version"] = "3.0.2"
    answer_of(prod, "a")["replication"] = [{"application_name": "b", "state": "streaming"}] if streams else []
    assert json.loads(prod.run("list", "-f", "json").stdout)[0]["problems"] == []
    assert ("b does not stream" in prod.run("status").stdout) is not streams
    assert prod.run("switchover", "--candidate", "b", "--dry-run").exit_code == int(not streams)


def test_a_standby_behind_a_closed_port_can_take_over():
    reading = read(site.cluster("a", "b", leader="a"), lost="b", listening=frozenset("b"))
    verdict = judge.judge(reading)
    (finding,) = verdict.needs_person
    assert verdict.failover.candidates == ("b",) and "told the DCS up to 30 s ago" in verdict.failover.text
    assert "firewall" in finding.remedy and "start" not in finding.remedy
    assert "The state of b is from the DCS, and up to 30 s old." in verdict_view.render(reading, verdict).pretty
    assert reboot.blockers(reading, "a")


def test_a_refused_connection_may_be_an_agent_that_has_ended():
    reading = read(site.cluster("a", "b", leader="a"), lost="b", listening=frozenset("b"))
    verdict = judge.judge(replace(reading, answers=(reading.answers[0], replace(reading.answers[1], unserved=True))))
    assert verdict.failover == ("unknown: the server of b answers, and its agent does not", (), False)
    assert [finding.check for finding in verdict.needs_person] == ["agent"]


@pytest.mark.parametrize(
    ("age", "line"),
    [
        (0, "3 of 3 members; any one may fail"),
        (20, "2 of 3 members, 20 s ago; unknown on c; not checked whether one may fail"),
    ],
)
def test_an_old_poll_of_etcd_does_not_vouch_for_a_silent_host(age, line):
    verdict = judge.judge(
        read(healthy(), lost="c", etcd_members=tuple(EtcdStatus(name, "") for name in "abc"), dcs_poll_age=age)
    )
    assert (dict(verdict.lines)["etcd"], bool(verdict.failover.candidates)) == (line, not age)


@pytest.mark.parametrize(
    ("lost", "leader", "role"), [("", "a", "Leader"), ("a", "a", "Last Leader"), ("c", None, "Last Leader")]
)
def test_without_the_dcs_only_the_last_leader_is_called_one(lost, leader, role):
    before = healthy(settings=Settings(synchronous_mode=SyncMode.ON), sync=SyncState("a", ("b",)))
    last = documents.read_cluster("prod", documents.write_cluster(before))
    now = site.cluster("a", "b", "c", leader=leader)
    reading = read(None, seen=now, lost=lost, earlier_cluster=last, store_error=StoreUnreachable("no etcd"))
    assert {line.name: line.role for line in verdict_view.members(reading)} == {
        "a": role,
        "b": "Sync Standby",
        "c": "Replica",
    }


def test_doctor_names_the_checks_that_it_could_not_make(prod):
    prod.member("c", reachable=False)
    said = prod.run("doctor").stderr
    assert "not checked on a, b, because Patroni does not report that: agent-link, alter-system, archive" in said
    assert "not checked on c, because the agent gives no answer: agent-link, agent-version, alter-system" in said


def test_a_scheduled_restart_is_shown_also_where_its_column_does_not_fit(prod):
    for name in "bc":
        prod.member(name, scheduled_restart={"schedule": "2040-01-01T04:17:00+01:00"})
    assert "Scheduled: a restart of b and c at 2040-01-01 03:17:00 UTC" in prod.run("status").stdout
    cluster = site.changed(healthy(), "b", scheduled_restart=ScheduledRestart("2040-01-01T03:17:00+00:00"))
    narrow = cluster_view.table("", cluster_view.rows(pictures.draw(cluster))).narrow
    assert [line for _, line in narrow.footnotes] == [" Restart scheduled on b at 2040-01-01T03:17:00+00:00"]


def test_a_manual_failover_from_a_lost_leader_does_not_promise_that_nothing_is_missing():
    reading = read(healthy(), lost="a")
    announcement = forecast.of_switchover(healthy(), FailoverRequest(None, "b"), reading.answer_by_name, "failover")
    assert announcement.loss.endswith("At present that is unknown.")
    assert any(cost.amount for cost in announcement.costs), "so --force prints that too"


def test_without_a_leader_the_loss_of_an_asynchronous_failover_is_unknown():
    cluster = healthy()._replace(leader=None)
    statuses = read(cluster, lost="a").answer_by_name
    assert any(cost.amount for cost in forecast.of_switchover(cluster, FailoverRequest(None, "b"), statuses).costs)


def test_each_of_many_clusters_gets_its_own_verdict(prod):
    for number in range(40):
        prod.open(f"lost{number}").put("initialize", "1", budget=BUDGET)
    result = prod.run("list", "--all", "--check", "-f", "json")
    problems = {row["cluster"]: row["problems"] for row in json.loads(result.stdout)}
    assert problems == {"prod": []} | {f"lost{number}": ["the cluster has no leader"] for number in range(40)}


@pytest.mark.parametrize("is_futile", [False, True])
def test_the_page_and_the_table_show_only_a_restart_that_helps(is_futile):
    reason = PendingParameter("max_connections", "200", "100", waits=is_futile)
    cluster = site.changed(healthy(), "a", pending_restart=True, pending_restart_reason=(reason,))
    snapshot = replace(snapshots.blank(0, 0).read(), cluster=cluster)
    page = overview.overview(snapshot, NO_ANSWERS, 0, 0, "read")
    assert ("pending_restart" in page["members"][0]) is not is_futile
    assert cluster_view.rows(pictures.draw(cluster))[0].member.pending_restart is not is_futile


def test_without_the_dcs_a_restart_is_pending_only_if_the_member_still_says_so():
    cluster = healthy()
    earlier = cluster._replace(members=tuple(member._replace(pending_restart=True) for member in cluster.members))
    picture = pictures.draw(earlier, read(cluster).answers, dcs_answers=False)
    assert [each.member.pending_restart for each in picture.members.values()] == [False] * 3


@pytest.mark.parametrize(("replay_from_flush", "is_behind"), [(0, True), (-100, True), (-MB, False), (MB, False)])
def test_a_standby_that_writes_and_does_not_flush_is_behind(replay_from_flush, is_behind):
    """Only a replay that stands at the confirmed position shows that nothing was flushed since the leader's probe."""
    flushed = END - 4 * MB
    answers = read(healthy()).answer_by_name
    leader = replace(answers["a"], senders=(WalSender("replicator", "b", None, "streaming", "async", 0, flush_lsn=flushed),))
    standby = replace(answers["b"], replayed=flushed + replay_from_flush)
    problems = availability.problems(pictures.draw(healthy(), (leader, standby, answers["c"])))
    assert [problem.startswith("b is 4 MB behind") for problem in problems] == [True] * is_behind


@pytest.mark.parametrize(("lost_slots", "is_warned"), [(("feed",), True), (("unknown",), False)])
def test_a_switchover_warns_that_a_lost_slot_can_then_no_longer_continue(lost_slots, is_warned):
    cluster = healthy(settings=Settings(slots={"feed": {"plugin": "pgoutput"}}), status=Status(END, lost_slots=lost_slots))
    assert ("saved copy" in " ".join(forecast.cautions(cluster, FailoverRequest("a", "b")))) is is_warned
