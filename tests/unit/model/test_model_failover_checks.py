"""Each objection that a cluster and a request alone decide, alone and together."""

from datetime import timedelta

import pytest

from pgctl.model.failover import failover_checks
from pgctl.model.members.member import Tags
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import UnreachedAgent
from pgctl.model.server.server_state import WalSender
from pgctl.model.settings.settings_table import Settings, StandbyCluster, SyncMode
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import History, HistoryLine
from pgctl.model.wal.lsns import Lsn
from tests.unit.model.clusters import LATER, LEADERLESS, NOW, THREE, member


def answered(reachable=True, **fields):
    return PeerStatus("b", reachable, **{"lsn": Lsn(10_000_000), **fields})


PAUSED = THREE._replace(settings=Settings(pause=True))
SYNC = THREE._replace(settings=Settings(synchronous_mode=SyncMode.ON), sync=SyncState("a", ("b",)))
QUORUM = THREE._replace(settings=Settings(synchronous_mode=SyncMode.QUORUM), sync=SyncState("a", ("b",)))
NOSYNC = SYNC._replace(members=(member("a"), member("b"), member("c")._replace(tags=Tags(nosync=True))))
ALONE = THREE._replace(members=(member("a"),))


def texts(cluster: Cluster, failover_request: FailoverRequest, failover: bool | None = None) -> list[tuple[int, str]]:
    return [
        (found.status, found.text)
        for found in failover_checks.rejections(cluster, failover_request, now=NOW, failover=failover)
    ]


@pytest.mark.parametrize(
    ("cluster", "failover_request"),
    [
        (THREE, FailoverRequest("a")),
        (THREE, FailoverRequest("a", "b")),
        (THREE, FailoverRequest(None, "b")),
        (THREE, FailoverRequest("a", "b", LATER)),
        (THREE, FailoverRequest("c", "nobody", LATER)),  # who leads and who is there is judged when the time comes
        (PAUSED, FailoverRequest("a", "b")),
        (SYNC, FailoverRequest("a", "b")),
        (SYNC, FailoverRequest("a")),
        (SYNC, FailoverRequest("a", "c")),  # the leader makes it synchronous first
        (QUORUM, FailoverRequest("a", "c")),
        (SYNC, FailoverRequest(None, "c")),  # a failover to an asynchronous member is allowed
        (QUORUM, FailoverRequest("a", "b")),
        (LEADERLESS, FailoverRequest(None, "b")),
    ],
)
def test_what_is_allowed(cluster: Cluster, failover_request: FailoverRequest) -> None:
    assert texts(cluster, failover_request) == []


@pytest.mark.parametrize(
    ("cluster", "failover_request", "failover", "first"),
    [
        (THREE, FailoverRequest("a"), True, (400, "Failover could be performed only to a specific candidate")),
        (THREE, FailoverRequest(None, "b"), False, (400, "Switchover could be performed only from a specific leader")),
        (THREE, FailoverRequest(None, "b", LATER), True, (400, "Failover can't be scheduled")),
        (PAUSED, FailoverRequest("a", "b", LATER), None, (400, "Can't schedule switchover in the paused state")),
        (
            THREE,
            FailoverRequest("a", "b", None, '"x" has no time zone', schedule_lacks_zone=True),
            None,
            (400, "Timezone information is mandatory for the scheduled switchover"),
        ),
        (
            THREE,
            FailoverRequest("a", "b", NOW.replace(tzinfo=None)),
            None,
            (400, "Timezone information is mandatory for the scheduled switchover"),
        ),
        (
            THREE,
            FailoverRequest("a", "b", NOW - timedelta(seconds=1)),
            None,
            (422, "Cannot schedule switchover in the past"),
        ),
        (
            THREE,
            FailoverRequest("a", "b", None, '"x" is not a time in ISO 8601'),
            None,
            (422, "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601"),
        ),
        (PAUSED, FailoverRequest("a"), None, (400, "Switchover is possible only to a specific candidate in a paused state")),
        (THREE, FailoverRequest("a", "a"), None, (400, "Switchover target and source are the same")),
        (THREE, FailoverRequest("b", "c"), None, (412, "leader name does not match")),
        (LEADERLESS, FailoverRequest("a", "c"), None, (412, "leader name does not match")),
        (NOSYNC, FailoverRequest("a", "c"), None, (412, "candidate name does not match with sync_standby")),
        (THREE, FailoverRequest("a", "d"), None, (412, "candidate does not exists")),
        (THREE, FailoverRequest(None, "d"), None, (412, "candidate does not exists")),
        (
            SYNC._replace(sync=SyncState("a")),
            FailoverRequest("a"),
            None,
            (412, "switchover is not possible: can not find sync_standby"),
        ),
        (
            SYNC._replace(sync=SyncState("a", ("gone",))),
            FailoverRequest("a"),
            None,
            (412, "switchover is not possible: can not find sync_standby"),
        ),
        (
            ALONE,
            FailoverRequest("a"),
            None,
            (412, "switchover is not possible: cluster does not have members except leader"),
        ),
        (
            QUORUM._replace(members=NOSYNC.members),
            FailoverRequest("a", "c"),
            None,
            (412, "switchover is not possible: no good candidates have been found"),
        ),
        (THREE, FailoverRequest(None, "a"), None, (412, "failover is not possible: no good candidates have been found")),
        (
            THREE._replace(members=(member("a"), member("b", nofailover=True))),
            FailoverRequest("a"),
            None,
            (412, "switchover is not possible: no good candidates have been found"),
        ),
    ],
)
def test_the_first_objection_is_what_the_api_answers(
    cluster: Cluster, failover_request: FailoverRequest, failover: bool | None, first: tuple[int, str]
) -> None:
    assert texts(cluster, failover_request, failover)[0] == first


def test_every_objection_is_listed() -> None:
    found = texts(PAUSED, FailoverRequest("c", "c", NOW - timedelta(days=1)))
    assert [text for _, text in found] == [
        "Can't schedule switchover in the paused state",
        "Cannot schedule switchover in the past",
        "Switchover target and source are the same",
    ]
    assert [status for status, _ in texts(THREE, FailoverRequest("b", "nobody"))] == [412, 412]


@pytest.mark.parametrize(
    ("answer", "hint"),
    [
        (None, "b is unreachable."),
        (answered(reachable=False, problem="connection refused"), "b is unreachable (connection refused)."),
        (answered(tags=Tags(nofailover=True)), "b has the tag nofailover."),
        (answered(watchdog_failed=True), "b has no working watchdog, which it requires."),
        (answered(lsn=Lsn(1)), "b is 9.5 MB behind, more than maximum_lag_on_failover."),
    ],
)
def test_a_named_candidate_that_is_not_healthy_is_refused_with_the_reason(answer: PeerStatus | None, hint: str) -> None:
    asked = {"c": PeerStatus("c", True, lsn=THREE.status.optime)} | ({} if answer is None else {"b": answer})
    found = failover_checks.rejections(THREE, FailoverRequest("a", "b"), now=NOW, statuses=asked)
    (objection,) = found
    assert objection.text == "switchover is not possible: no good candidates have been found"
    assert objection.own_text == "b is not eligible" and objection.hint.startswith(f"{hint} c is eligible.")
    assert ("`pgctl reload prod b`" in objection.hint) == ("nofailover" in hint)
    assert failover_checks.rejections(THREE, FailoverRequest("a"), now=NOW, statuses=asked) == ()


def test_a_position_of_an_earlier_look_is_no_ground_to_refuse() -> None:
    cluster = THREE._replace(settings=Settings(check_timeline=True), history=History((HistoryLine(2, Lsn(5), "r"),), True))
    old = {"b": answered(live=False, lsn=Lsn(1), timeline=2)}
    assert failover_checks.rejections(cluster, FailoverRequest("a", "b"), now=NOW, statuses=old) == ()


def test_without_a_leader_the_timeline_of_an_earlier_look_counts() -> None:
    history = History((HistoryLine(2, Lsn(5), "r"),), True)
    cluster = THREE._replace(leader=None, settings=Settings(check_timeline=True), history=history)
    old = {"b": answered(live=False, timeline=2)}
    assert failover_checks.rejections(cluster, FailoverRequest(None, "b"), now=NOW, statuses=old)[0].hint == (
        "b is on timeline 2, and the cluster on 3. `pgctl status prod` says what b needs."
    )


def test_a_dry_run_objects_to_what_the_leader_would_wait_for_in_vain() -> None:
    old = {"b": answered(live=False, lsn=Lsn(1))}
    (found,) = failover_checks.rejections(THREE, FailoverRequest("a", "b"), now=NOW, statuses=old, final=True)
    assert found.hint == (
        "b is 9.5 MB behind, more than maximum_lag_on_failover. Try again when b streams and has caught up. "
        "`pgctl failover prod b` promotes it now, and may lose commits."
    )


@pytest.mark.parametrize(("cluster", "leader"), [(LEADERLESS, {}), (THREE, {"a": PeerStatus("a", False)})])
def test_a_failover_from_a_lost_leader_may_lose_what_the_candidate_misses(cluster: Cluster, leader: dict) -> None:
    statuses = {"b": answered(lsn=Lsn(1)), **leader}
    assert failover_checks.rejections(cluster, FailoverRequest(None, "b"), now=NOW, statuses=statuses, final=True) == ()


@pytest.mark.parametrize(
    ("cluster", "probe_failure", "is_refused"), [(LEADERLESS, "", False), (LEADERLESS, "disk", True), (THREE, "", True)]
)
def test_a_failover_ends_a_withdrawal_if_there_is_no_leader_and_the_server_serves(cluster, probe_failure, is_refused):
    withdrawn = PeerStatus("b", True, withdrawn="has its reason", tags=Tags(nofailover=True), probe_failure=probe_failure)
    found = failover_checks.rejections(cluster, FailoverRequest(None, "b"), now=NOW, statuses={"b": withdrawn})
    assert ["b has its reason" in rejection.hint for rejection in found] == [True] * is_refused


def test_with_check_timeline_a_candidate_on_an_older_timeline_is_refused() -> None:
    history = History((HistoryLine(2, Lsn(5), "r"),), True)
    cluster = THREE._replace(settings=Settings(check_timeline=True), history=history)
    behind, level = {"b": answered(timeline=2)}, {"b": answered(timeline=3)}
    assert failover_checks.rejections(cluster, FailoverRequest("a", "b"), now=NOW, statuses=behind)[0].hint == (
        "b is on timeline 2, and the cluster on 3. Try again when b streams and has caught up."
    )
    assert failover_checks.rejections(cluster, FailoverRequest("a", "b"), now=NOW, statuses=level) == ()
    remote = cluster._replace(settings=Settings(check_timeline=True, standby_cluster=StandbyCluster("h")))
    assert failover_checks.rejections(remote, FailoverRequest("a", "b"), now=NOW, statuses=behind) == ()


@pytest.mark.parametrize(
    ("streaming", "connected", "leader", "is_refused"),
    [("a", "", "a", True), ("ab", "", "a", False), ("a", "b", "a", False), ("", "", "a", False), ("a", "", None, False)],
    ids=["no stream", "streams", "catches up", "the leader has no stream either", "failover"],
)
def test_a_standby_leader_that_streams_switches_over_only_to_a_member_that_does(streaming, connected, leader, is_refused):
    states = {name: "streaming" if name in streaming else "" for name in "ab"}
    members = tuple(member(name)._replace(state="running", replication_state=state) for name, state in states.items())
    cluster = THREE._replace(settings=Settings(standby_cluster=StandbyCluster("h")), members=members)
    senders = tuple(WalSender("replicator", name, None, "catchup", "async", 0) for name in connected)
    statuses = {"a": PeerStatus("a", True, state="running", senders=senders), "b": answered(state="running")}
    found = failover_checks.rejections(cluster, FailoverRequest(leader, "b"), now=NOW, statuses=statuses, final=True)
    assert ["b does not stream" in each.hint for each in found] == [True] * is_refused


def test_a_candidate_that_stays_asynchronous_is_refused_with_the_reason() -> None:
    def why(cluster: Cluster, statuses: dict[str, PeerStatus] | None = None) -> list[str]:
        found = failover_checks.rejections(cluster, FailoverRequest("a", "c"), now=NOW, statuses=statuses, final=True)
        return [each.own_text for each in found]

    source = member("b")._replace(state="running", replication_state="streaming")
    cascade = SYNC._replace(members=(member("a"), source, member("c")._replace(tags=Tags(replicatefrom="b"))))
    assert why(NOSYNC) == ["c cannot be made a synchronous standby: it has the tag nosync"]
    assert why(cascade) == ["c cannot be made a synchronous standby: it streams from b by its tag replicatefrom"]
    standby = PeerStatus("c", True, lsn=Lsn(10_000_000))
    assert "the leader runs Patroni" in why(SYNC, {"a": PeerStatus("a", True, patroni=True), "c": standby})[0]
    assert why(SYNC, {"a": PeerStatus("a", True, live=False), "c": standby}) == []
    assert why(SYNC, {"a": PeerStatus("a", True, live=True), "c": standby}) == []  # as the page has asked it
    assert why(SYNC, {"a": PeerStatus("a", True, live=False)}) == ["c is not eligible"]


@pytest.mark.parametrize(
    ("cluster", "patroni", "is_named"), [(SYNC, False, True), (SYNC, True, False), (NOSYNC, False, False)]
)
def test_a_refusal_names_the_standby_that_could_be_made_synchronous(cluster, patroni, is_named):
    streaming = (each._replace(state="running", replication_state="streaming") for each in cluster.members)
    cluster = cluster._replace(members=tuple(streaming))
    statuses = {
        "a": PeerStatus("a", True, primary=True, state="running", lsn=THREE.status.optime, patroni=patroni),
        "b": answered(reachable=False),
        "c": PeerStatus("c", True, lsn=THREE.status.optime),
    }
    (refusal,) = failover_checks.rejections(cluster, FailoverRequest("a"), now=NOW, statuses=statuses)
    assert ("Name c as the candidate" in refusal.hint) == is_named
    assert (failover_checks.rejections(cluster, FailoverRequest("a", "c"), now=NOW, statuses=statuses) == ()) == is_named


@pytest.mark.parametrize(
    ("leader", "stream", "is_refused"), [("a", None, True), ("a", "streaming", False), (None, None, False)]
)
def test_no_switchover_from_a_leader_that_neither_answers_nor_streams(leader, stream, is_refused):
    standby = member("b")._replace(state="running", replication_state=stream)
    statuses = {"a": PeerStatus("a", reachable=False), "b": answered(state="running")}
    cluster = THREE._replace(members=(member("a"), standby))
    found = failover_checks.rejections(cluster, FailoverRequest(leader, "b"), now=NOW, statuses=statuses, final=True)
    assert ["`pgctl failover prod b`" in each.hint for each in found] == [True] * is_refused


@pytest.mark.parametrize(("is_seen", "count"), [(True, 1), (None, 0)])
def test_a_failover_is_refused_while_a_member_sees_the_former_primary_run(is_seen, count):
    statuses = {"b": answered(report=MemberReport(sees_former_primary=is_seen))}
    found = failover_checks.rejections(LEADERLESS, FailoverRequest(candidate="b"), now=NOW, statuses=statuses)
    assert len(found) == count and all("has just been seen to run as a primary" in each.text for each in found)


def without_contact(name, *unreached, for_s=60):
    agents = tuple(UnreachedAgent(other, f"{other}:8008", "timed out", for_s) for other in unreached)
    report = MemberReport(unreached_agents=agents, agent_uptime_s=600)
    return PeerStatus(name, reachable=True, state="running", primary=name == "a", lsn=Lsn(10_000_000), report=report)


SILENT = PeerStatus("a", reachable=False)


@pytest.mark.parametrize(
    ("answers", "is_refused"),
    [
        ((without_contact("a", "b"), without_contact("b"), without_contact("c")), True),
        ((without_contact("a", "c"), without_contact("b"), without_contact("c")), False),
        ((without_contact("a", "b", "c"), without_contact("b"), without_contact("c")), False),
        ((SILENT, without_contact("b", "a"), without_contact("c")), True),
        ((SILENT, without_contact("b", "a", for_s=3), without_contact("c")), False),
        ((SILENT, without_contact("b", "a"), without_contact("c", "a", for_s=3)), False),
    ],
)
def test_no_failover_to_a_member_that_the_leader_does_not_reach_unless_it_reaches_none(answers, is_refused):
    statuses = {answer.name: answer for answer in answers}
    found = failover_checks.rejections(THREE, FailoverRequest(None, "b"), now=NOW, statuses=statuses, final=True)
    assert ["c is eligible" in each.hint for each in found] == [True] * is_refused
