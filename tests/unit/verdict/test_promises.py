"""The conditions of "ready" and of "no data loss": what the forecast, the findings and `may-reboot` make of them."""

import json
from dataclasses import replace

import pytest

from pgctl.cli.commands.inspect import doctor
from pgctl.cli.views import fleet_status
from pgctl.model.reports.dcs_servers import DcsServer, DcsServers, Health
from pgctl.model.server.observations import UnreachedAgent
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Alarm, Status
from pgctl.model.stored.sync import SyncState
from pgctl.primitives.errors import StoreUnreachable
from pgctl.rest import schema
from pgctl.verdict import failover_forecast, judge, promises, reboot
from pgctl.verdict.judge import Level
from pgctl.verdict.observation import Seen
from tests.unit.agent import site
from tests.unit.verdict.readings import OBSERVED, healthy, read

HEALTHS = {"+": Health.UP, "-": Health.DOWN, "?": Health.IN_DOUBT, " ": Health.UNCHECKED}
SYNCHRONOUS = {"settings": Settings(synchronous_mode=SyncMode.ON), "sync": SyncState("a", ("b",))}


def consul(hosts, healths):
    """A server on each of the hosts, of which a, b and c are those of the members."""
    servers = (
        DcsServer(
            f"consul-{host}",
            host,
            HEALTHS[health],
            "" if health == "+" else "it is so",
            members=(host,) if host in "abc" else (),
        )
        for host, health in zip(hosts, healths, strict=True)
    )
    return DcsServers("Consul", tuple(servers))


def synchronous(*, patroni=False, cluster=None, **fields):
    cluster = cluster or healthy(**SYNCHRONOUS)
    body = site.answer(cluster.leader_member, cluster, **OBSERVED)
    body["replication"] = [{"application_name": "b", "sync_state": "sync"}]
    if patroni:
        del body["pgctl"]
        body["patroni"] = {"version": "4.1.0"}
    reading = read(cluster, **fields)
    return replace(reading, answers=(schema.read_status("a", json.dumps(body)), *reading.answers[1:]))


def checks(verdict):
    return [finding.check for finding in verdict.needs_person]


@pytest.mark.parametrize(
    ("hosts", "healths", "forecast", "is_qualified", "findings"),
    [
        ("abc", "+++", "ready", False, []),
        ("abc", "++-", "not possible if the host of a is lost: Consul would lose its quorum: 1 of its 3", False, ["vote"]),
        ("abc", "-++", "ready", False, ["vote"]),
        ("abcxy", "++++-", "ready", False, ["vote"]),
        ("abc", "++?", "unknown: it needs Consul on c", False, ["vote"]),
        ("abc", "   ", "ready", True, []),
        ("ab", "  ", "not possible if the host of a is lost", False, ["quorum"]),
        ("a", "+", "not possible if the host of a is lost", False, ["quorum"]),
        ("x", "+", "ready", False, []),
        ("xy", "++", "ready", False, ["quorum"]),
        ("xyz", "+++", "ready", False, []),
        ("xyz", "++?", "ready", True, ["vote"]),
        ("xyz", "++-", "ready", True, ["vote"]),
    ],
)
def test_ready_rests_on_the_quorum_of_any_dcs(hosts, healths, forecast, is_qualified, findings):
    verdict = judge.judge(read(healthy(), dcs=consul(hosts, healths)))
    assert verdict.failover.text.startswith(forecast)
    assert bool(verdict.failover.candidates) is (forecast == "ready")
    assert verdict.failover.text.endswith("; not checked: the DCS's quorum") is is_qualified
    assert checks(verdict) == findings and not verdict.check_errors


@pytest.mark.parametrize(
    ("healths", "name", "may"), [("+++", "b", True), ("++-", "b", False), ("++-", "c", True), ("++?", "b", False)]
)
def test_a_host_stays_up_if_the_dcs_needs_it(healths, name, may):
    reading = read(healthy(), dcs=consul("abc", healths))
    assert (not reboot.blockers(reading, name)) is may
    assert not reboot.unchecked_blockers(reading, name)


@pytest.mark.parametrize(
    ("healths", "text"),
    [
        ("+", "1 of 1 members; none may fail"),
        ("++", "2 of 2 members; none may fail"),
        ("++++", "4 of 4 members; any one may fail"),
        ("+++++", "5 of 5 members; any 2 may fail"),
        ("+++--", "3 of 5 members; no other may fail"),
        ("++++ ", "4 of 5 members; not checked on consul-z; any one may fail"),
        ("++ ", "2 of 3 members; not checked on consul-x; not checked whether one may fail"),
    ],
)
def test_status_says_how_many_failures_the_dcs_is_proven_to_survive(healths, text):
    assert ("Consul", text) in judge.judge(read(healthy(), dcs=consul("vwxyz"[: len(healths)], healths))).lines


def test_a_single_server_of_the_dcs_is_a_warning_unless_all_runs_on_one_host():
    cluster = healthy()
    verdict = judge.judge(read(cluster, dcs=consul("x", "+")))
    assert [finding.problem for finding in verdict.advice] == ["Consul has only one member"]
    on_one_host = tuple(member._replace(conn_url=f"postgres://h:{port}") for port, member in enumerate(cluster.members, 1))
    assert not judge.judge(read(cluster._replace(members=on_one_host), dcs=consul("x", "+"))).advice


def test_a_server_that_the_dcs_has_removed_is_still_reported():
    dcs = consul("abc", "++-")
    reading = read(healthy(), dcs=dcs._replace(servers=dcs.servers[:2], removed=dcs.servers[2:]))
    verdict = judge.judge(reading)
    assert [finding.problem for finding in verdict.needs_person] == ["Consul on c is down"]
    assert ("Consul", "2 of 2 members; no other may fail") in verdict.lines
    assert reboot.blockers(reading, "b") and not reboot.blockers(reading, "c")


def test_a_working_server_that_does_not_answer_here_is_a_warning():
    dcs = consul("abc", "+++")
    verdict = judge.judge(read(healthy(), dcs=dcs._replace(servers=(*dcs.servers[:2], dcs.servers[2]._replace(why="slow")))))
    assert verdict.level is Level.HEALTHY and [finding.problem for finding in verdict.advice] == [
        "Consul on c does not answer"
    ]


def test_an_unchecked_quorum_is_named_everywhere_and_is_no_alarm():
    reading = synchronous(dcs=DcsServers(unknown="the login may not ask"))
    verdict = judge.judge(reading)
    assert verdict.level is Level.HEALTHY
    assert verdict.failover == ("ready, to b (synchronous: no data loss); not checked: the DCS's quorum", ("b",), True)
    assert not reboot.blockers(reading, "c") and "the login may not ask" in reboot.unchecked_blockers(reading, "c")[0]
    assert doctor.render(reading, ()).warnings[-1].startswith('not checked for "ready", because the login may not ask: that')
    assert (
        "Not checked for 1 of those: the DCS's quorum" in fleet_status.render([fleet_status.cluster_line(reading)]).pretty[2]
    )


def test_no_data_loss_is_not_promised_for_patroni():
    verdict = judge.judge(synchronous(patroni=True))
    assert verdict.level is Level.HEALTHY and not verdict.advice
    assert verdict.failover == (
        "ready, to b (synchronous); not checked: synchronous_commit, subscriptions and 2 more",
        ("b",),
        False,
    )
    by_id = {each["id"]: each for each in judge.document(verdict)["conditions"]}
    assert (by_id["synchronous"]["seen"], by_id["synchronous-commit"]["seen"]) == ("holds", "not checked")


def test_doctor_spares_the_list_if_all_was_checked():
    assert all(result.seen is Seen.HOLDS for result in promises.evaluate(synchronous()))
    assert not any("not checked for" in warning for warning in doctor.render(synchronous(), ()).warnings)


def test_a_lowered_synchronous_commit_is_in_the_forecast_and_in_a_finding():
    cluster = healthy(**SYNCHRONOUS)._replace(status=Status(site.END, local_commits="the database shop"))
    verdict = judge.judge(synchronous(cluster=cluster))
    (finding,) = verdict.advice
    assert finding.problem == "the database shop lowers synchronous_commit" and finding.problem in verdict.failover.text
    assert verdict.level is Level.HEALTHY and not verdict.failover.lossless


def test_the_forecast_says_that_strict_mode_would_stop_commits():
    strict = SYNCHRONOUS | {"settings": Settings(synchronous_mode=SyncMode.ON, synchronous_mode_strict=True)}
    of_two = judge.judge(synchronous(cluster=site.cluster("a", "b", leader="a", **strict))).failover
    assert of_two.text.startswith("possible, to b")
    assert of_two.text.endswith("but commits would then wait for a standby, because synchronous_mode_strict is on")
    assert "strict" not in judge.judge(synchronous(cluster=healthy(**strict))).failover.text


HELD_UP = {"wait": {"reason": "waits for c", "way_out": "start c"}}
DENIED = {
    "dcs": lambda: replace(read(None, seen=site.cluster("a", "b", leader=None)), store_error=StoreUnreachable("no answer")),
    "automatic": lambda: read(healthy(settings=Settings(pause=True))),
    "candidate": lambda: read(site.cluster("a", leader="a")),
    "dcs-writes": lambda: read(healthy(alarms=(Alarm("etcd is full", "defragment it"),))),
    "election": lambda: read(site.cluster("a", "b", leader=None), own=dict.fromkeys("ab", HELD_UP)),
    "quorum": lambda: read(healthy(), dcs=consul("a", "+")),
}


@pytest.mark.parametrize("condition", [each.id for each in promises.CONDITIONS if each.denial])
def test_whatever_denies_a_failover_is_a_finding(condition):
    verdict = judge.judge(DENIED[condition]())
    assert next(each for each in verdict.conditions if each.seen is not Seen.HOLDS).condition.id == condition
    assert not verdict.failover.candidates and verdict.needs_person


def with_receivers(cluster, *senders, patroni=False):
    """The leader a answers with these walsenders."""
    body = site.answer(cluster.leader_member, cluster, **OBSERVED, senders=senders)
    body["replication"] = [
        {"application_name": row["name"], "client_addr": row["client_addr"], "state": row["state"], "sync_state": "sync"}
        for row in senders
    ]
    if patroni:
        del body["pgctl"]
        body["patroni"] = {"version": "4.1.0"}
    reading = read(cluster)
    return judge.judge(replace(reading, answers=(schema.read_status("a", json.dumps(body)), *reading.answers[1:])))


OWN = {"name": "b", "state": "streaming", "client_addr": "192.0.2.2", "pid": 7, "slot": "b"}
OTHER = {**OWN, "name": "B", "pid": 8, "slot": ""}


@pytest.mark.parametrize(
    ("patroni", "connections"),
    [
        (False, "one from 192.0.2.2 (pid 7, slot b) and one from 192.0.2.2 (pid 8, no slot)"),
        (True, "one from 192.0.2.2 and one from 192.0.2.2"),
    ],
)
def test_a_doubled_name_voids_the_promise_and_is_a_finding(patroni, connections):
    verdict = with_receivers(healthy(**SYNCHRONOUS), OWN, OTHER, patroni=patroni)
    (finding,) = verdict.needs_person
    assert (finding.check, finding.member) == ("standby-name", "b") and finding.problem.endswith(connections)
    assert not verdict.failover.lossless and "the last commits may be lost" in verdict.failover.text


def test_a_receiver_that_is_alone_under_the_name_of_a_member_is_told_by_its_slot():
    cluster = healthy(**SYNCHRONOUS)
    assert with_receivers(cluster, OTHER).failover.lossless
    verdict = with_receivers(site.changed(cluster, "b", replication_state=None), OTHER)
    assert "standby-name" in checks(verdict) and not verdict.failover.lossless


@pytest.mark.parametrize("state", ["startup", "backup"])
def test_a_connection_that_confirms_nothing_doubles_no_name(state):
    verdict = with_receivers(healthy(**SYNCHRONOUS), OWN, {**OTHER, "state": state})
    assert verdict.level is Level.HEALTHY and verdict.failover.lossless


def test_without_synchronous_replication_a_doubled_name_is_only_advice():
    verdict = with_receivers(healthy(), OWN, OTHER)
    assert verdict.level is Level.HEALTHY and [finding.check for finding in verdict.advice] == ["standby-name"]


@pytest.mark.parametrize("initialize", [None, "7000000000000000001"])
def test_an_empty_dcs_does_not_make_a_cluster_asynchronous_or_ready(initialize):
    """A member with data records the system identifier before there is a leader."""
    cluster = healthy()._replace(leader=None, config=None, initialize=initialize, status=Status())
    verdict = judge.judge(read(cluster._replace(members=cluster.members[1:])))
    assert verdict.failover.text == "unknown: the DCS does not have the cluster's settings"
    assert not any("asynchronous" in result.why for result in verdict.conditions)


@pytest.mark.parametrize(
    ("mode", "stream", "for_s", "forecast"),
    [
        ({}, None, 100, "held up: a keeps the leader lock"),
        (SYNCHRONOUS | {"sync": SyncState("a")}, None, 100, "not possible: b is not synchronous; c is not synchronous; a k"),
        ({}, None, 5, "ready"),
        ({}, "streaming", 100, "ready"),
    ],
)
def test_no_failover_follows_while_a_leader_that_nobody_reaches_renews_its_lock(mode, stream, for_s, forecast):
    cluster = healthy(**mode)
    standbys = tuple(each._replace(replication_state=stream) for each in cluster.members[1:])
    reading = read(cluster._replace(members=(cluster.members[0], *standbys)), lost=("a",))
    report = reading.answers[1].report._replace(unreached_agents=(UnreachedAgent("a", "a:8008", "timed out", for_s),))
    answers = (reading.answers[0], replace(reading.answers[1], report=report), reading.answers[2])
    assert failover_forecast.failover(replace(reading, answers=answers)).text.startswith(forecast)
