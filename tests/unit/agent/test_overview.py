"""`GET /overview`, what orders would do, and who is asked for it: from the REST server itself."""

import base64
import json
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from pgctl.agent.api import overview as api_overview
from pgctl.agent.api.members import MemberPoll, MemberPoller
from pgctl.agent.shared.lag_record import LagRecord
from pgctl.config.sections import Credentials
from pgctl.ha.types.view import View
from pgctl.model.event_history.events import Event, EventHistory
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Status
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant
from pgctl.verdict import members as verdict_members
from tests.unit.agent import site, snapshots
from tests.unit.agent.fakes import PATIENCE, FakeClock, FakeMembers
from tests.unit.agent.site import END, GB, LOCAL, Agent, answer, cluster
from tests.unit.verdict import readings

ACCOUNTS = replace(
    LOCAL,
    administrator=Credentials("admin", "a"),
    operator=Credentials("operator", "o"),
    reader=Credentials("reader", "r"),
)


@pytest.fixture(params=[LOCAL], ids=["open"])
def agent(request: pytest.FixtureRequest) -> Iterator[Agent]:
    made = Agent(request.param)
    yield made
    made.stop()


class Asked(urllib.request.HTTPRedirectHandler):
    """No redirect is followed."""

    def redirect_request(self, *_: object) -> None:
        return None


def ask(agent: Agent, path: str, method: str = "GET", login: str = "", body: object = None) -> tuple[int, str]:
    request = urllib.request.Request(f"http://{agent.address}{path}", method=method)
    if login:
        request.add_header("Authorization", f"Basic {base64.b64encode(login.encode()).decode()}")
    if body is not None:
        request.data = json.dumps(body).encode()
    try:
        with urllib.request.build_opener(Asked).open(request, timeout=PATIENCE) as reply:
            return reply.status, reply.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def overview(agent: Agent) -> Any:
    return json.loads(ask(agent, "/overview")[1])


def test_the_votes_of_etcd_are_told_where_there_are_some(agent: Agent) -> None:
    site.well(agent)
    assert "votes" not in overview(agent)
    agent.state.etcd_members = (
        EtcdStatus("a", "https://a:2379", version="3.4.23"),
        EtcdStatus("b", "https://b:2379", "timed out"),
    )
    votes = overview(agent)["votes"]
    assert votes["text"] == "etcd 3.4.23: 2 members, b is unreachable, no other may fail"
    assert [(each["name"], each["problem"]) for each in votes["each"]] == [("a", ""), ("b", "timed out")]


@pytest.mark.parametrize(
    ("state", "work", "why", "successors"),
    [
        (site.well, True, "", {"a": "", "c": ""}),
        (site.leader_lost, False, "b is unreachable", {"a": "", "c": ""}),
        (site.store_away, False, "the server of b is read-only", {"a": "cannot reach the DCS", "c": ""}),
        (
            site.leaderless,
            False,
            "there is no leader, and b is unreachable",
            {name: f"is {size} GB behind, more than maximum_lag_on_failover" for name, size in (("a", 2), ("c", 3))},
        ),
        (site.alone, True, "", {}),
        (site.lagging, True, "", {"a": "", "c": "is 20 GB behind, more than maximum_lag_on_failover", "d": ""}),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_whether_writes_work_and_who_could_take_over(
    agent: Agent, state: Any, work: bool, why: str, successors: dict[str, str]
) -> None:
    state(agent)
    found = overview(agent)
    assert (found["writes"]["work"], found["writes"]["why"]) == (work, why)
    assert {each["name"]: each["why"] for each in found["takeover"]["members"]} == successors
    assert found["last_change"]["what"] == "failover"


def test_a_lost_leader_is_known_at_once_and_writes_ended_when_it_answered_last() -> None:
    clock, others, reading = FakeClock(), FakeMembers(), cluster("a", "b", "c", leader="b")
    members = MemberPoller(others, clock)
    others.answers = {each.name: answer(each, reading) for each in reading.members}
    assert members.poll(reading, "a").has_primary
    clock.time += 2
    del others.answers["b"]
    poll = members.poll(reading, "a")
    assert (poll.has_primary, poll.primary_last_seen_at, dict(poll.silent_since)) == (False, 1000.0, {"b": 1000.0})
    clock.time += 30
    assert members.poll(reading, "a").primary_last_seen_at == 1000.0


def test_the_time_of_a_loss_is_known_only_if_the_member_was_polled_all_along() -> None:
    clock, others, reading = FakeClock(), FakeMembers(), cluster("a", "b", "c", leader="a")
    members = MemberPoller(others, clock)
    others.answers = {"b": answer(reading.member("b"), reading)}
    members.poll(reading, "a")
    clock.time += 2
    others.answers = {}
    assert members.poll(reading, "a").seen_lost == {"b"}
    clock.time += 60
    poll = members.poll(reading, "a")
    assert not poll.seen_lost and poll.silent_since["b"] == clock.time


def test_a_host_that_was_lost_before_the_page_was_opened_has_a_lower_bound(agent: Agent) -> None:
    site.leader_lost(agent)
    found = overview(agent)
    (lost,) = (each for each in found["members"] if not each["answers"])
    assert lost["silent_at_least"] and found["writes"]["at_least"]


def test_a_member_has_been_unreachable_at_least_since_it_left_the_dcs() -> None:
    gone = Event((readings.NOW - timedelta(seconds=47)).isoformat(), "gone", "c")
    known = readings.read(cluster("a", "b", leader="a", event_history=EventHistory((gone,))))
    poll = MemberPoll(silent_since={"c": Instant(998)})
    assert api_overview._silence_fields(known, poll, "c", Instant(1000)) == {"silent_s": 47, "silent_at_least": True}


def test_without_the_dcs_a_member_that_was_not_asked_may_be_back() -> None:
    known = cluster("a", "b", leader="a", status=Status(END, retain_slots=("c",)))
    poll = MemberPoll(silent_since={"c": Instant(998)})
    with_dcs = readings.read(known)
    without_dcs = replace(with_dcs, cluster=None, earlier_cluster=known)
    assert api_overview._problems(with_dcs, poll)[0]["problem"] == "c is unreachable"
    assert api_overview._problems(without_dcs, poll)[0]["problem"] == "c was missing when the DCS was last read"


def test_a_server_without_a_known_address_is_not_called_lost() -> None:
    known = cluster("a", "b", leader="a")
    known = known._replace(members=tuple(member._replace(conn_url=None) for member in known.members))
    reading = replace(readings.read(known), cluster=None, earlier_cluster=known, answers=(PeerStatus("b", False),))
    problems = api_overview._problems(reading, MemberPoll(silent_since={"b": Instant(998)}))
    assert problems[0]["problem"] == "the agent of b is unreachable"
    (finding,) = verdict_members.unreachable_agents(reading)
    assert finding.remedy.startswith("check whether its host is up, and whether a firewall blocks")


def test_a_dead_agent_is_no_dead_server(agent: Agent) -> None:
    site.leader_lost(agent)
    agent.members.listening = True
    found = overview(agent)
    assert found["writes"] == {"work": True, "why": "the agent of b is unreachable, and its server answers"}
    assert "within_s" not in found["takeover"]
    assert found["problems"] == [{"member": "b", "problem": "the agent of b is unreachable"}]


def test_the_page_has_the_members_of_etcd_polled(agent: Agent) -> None:
    site.well(agent)
    polled = threading.Event()
    agent.state.renew_dcs_poll = polled.set
    deadline = site.CLOCK.now() + PATIENCE
    while not polled.is_set() and site.CLOCK.now() < deadline:  # the page does not wait long for the poll to begin
        overview(agent)
    assert polled.is_set()


def test_commits_that_wait_for_a_standby_are_no_writes(agent: Agent) -> None:
    strict = Settings(synchronous_mode=snapshots.SyncMode.ON, synchronous_mode_strict=True)
    reading = cluster("a", "b", leader="b", settings=strict, sync=SyncState("b", ("a",)))
    agent.sees(reading, server=site.own_standby())
    assert "synchronous standby" in overview(agent)["writes"]["why"]
    sender = {"replication": [{"application_name": "a", "sync_state": "sync"}]}
    agent.sees(reading, server=site.own_standby(), answers={"b": answer(reading.members[1], reading) | sender})
    agent.server.handler._members = MemberPoller(agent.members, site.CLOCK)
    assert overview(agent)["writes"] == {"work": True, "why": ""}


def test_members_are_asked_only_while_people_look(agent: Agent) -> None:
    site.well(agent)
    agent.server.handler._members = MemberPoller(agent.members, FakeClock())  # an answer is kept for a second
    for path in ("/primary", "/patroni", "/cluster", "/metrics", "/explain", "/events", "/ui"):
        ask(agent, path)
    assert agent.members.asked == 0
    for _ in range(5):
        ask(agent, "/overview")
    assert agent.members.asked == 1


def test_what_an_order_would_do(agent: Agent) -> None:
    site.lagging(agent)
    possible = json.loads(ask(agent, "/switchover?candidate=d")[1])
    assert (possible["result"], possible["problems"]) == ("possible", [])
    assert "b will be stopped and become a standby, and d will be promoted." in possible["steps"]
    refused = json.loads(ask(agent, "/switchover?candidate=c")[1])
    assert "c is 20 GB behind" in refused["problems"][0]
    restart = json.loads(ask(agent, "/restart?member=b")[1])
    assert restart["steps"] == ["b will be restarted, and stay the leader."]
    assert json.loads(ask(agent, "/restart?member=x")[1])["problems"] == ["x is no member"]


def test_orders_for_another_member_are_handed_on(agent: Agent) -> None:
    site.well(agent)
    assert ask(agent, "/restart?member=c", "POST", body={"restart_pending": True}) == (200, "restarted successfully")
    (call,) = agent.members.calls
    assert (call.name, call.method, call.path, call.body) == ("c", "POST", "/restart", {"restart_pending": True})
    assert call.requester == "127.0.0.1"
    assert ask(agent, "/restart?member=x", "POST", body={})[0] == 404


@pytest.mark.parametrize("agent", [ACCOUNTS], ids=["accounts"], indirect=True)
def test_who_may_give_orders(agent: Agent) -> None:
    site.well(agent)
    rights = {who: json.loads(ask(agent, "/overview", login=who)[1])["may"] for who in ("reader:r", "operator:o", "admin:a")}
    assert rights == {"reader:r": "log in", "operator:o": "operate", "admin:a": "operate"}
    assert ask(agent, "/overview")[0] == 401
    assert [ask(agent, "/login", login=who)[0] for who in ("", "reader:r", "operator:o")] == [401, 401, 303]
    assert ask(agent, "/restart?member=c", "POST", "reader:r", {})[0] == 403
    assert agent.members.calls == []


def test_lag_in_seconds_is_since_when_the_leader_was_further() -> None:
    """Whatever the clocks of hosts say, and an idle leader makes none."""
    record, reading = LagRecord(), cluster("a", "b", leader="b")
    for at, end, replayed in ((0, 10, 10), (10, 20, 20), (20, 900, 20), (30, 900, 20), (40, 900, 900)):
        server = snapshots.standby(replay_lsn=Lsn(replayed), upstream_lsn=None)
        view = View(Instant(at), snapshots.WALL, snapshots.host(), server, reading._replace(status=Status(Lsn(end))))
        record.note(view)
    assert [tuple(lag) for lag in record.read(Instant(40))] == [
        (40, 0, 0),
        (30, 0, 0),
        (20, 880, 0),
        (10, 880, 10),
        (0, 0, 0),
    ]
    assert record.read(Instant(700)) == ()
    record.note(View(Instant(50), snapshots.WALL, snapshots.host(), snapshots.primary(), reading))
    assert record.read(Instant(50)) == ()


def test_a_silent_member_has_its_own_name() -> None:
    """Not that of its slot, which is all that is left in the store."""
    reading = cluster("a", "b", leader="b", event_history=site.event_history("b", "a", "pg-frankfurt-01"))
    gone = reading._replace(status=Status(END, retain_slots=("a", "pg_frankfurt_01")))
    assert membership.silent_members(gone) == {"pg-frankfurt-01": ""}


def test_the_disk_the_slots_and_the_backup_of_each_member(agent: Agent) -> None:
    site.lagging(agent)
    found = {each["name"]: each for each in overview(agent)["members"]}
    assert found["b"]["wal_kept"] == {"size": 20 * GB, "slot": "c"}
    assert found["b"]["disk"]["data"]["free"] == 4 * GB and "last_backup" in found["b"]
    assert found["c"]["replay_lag"] == 21 * GB and len(found["c"]["lag_record"]) == 60
    assert found["d"]["pending_restart_reason"]["max_connections"] == {"old_value": "100", "new_value": "200"}
