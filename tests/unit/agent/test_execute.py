"""Orders: what is written at once, what is answered later, and restarts on a schedule."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from pgctl.agent.commands import results, scheduled_restart
from pgctl.agent.commands.scheduled_restart import Dropped, Timing
from pgctl.agent.reload import Reloaded
from pgctl.agent.shared.command_queue import Reply
from pgctl.ha.types.effects import CloseFailoverRequest, RefuseRequest
from pgctl.ha.types.jobs import Clone, Rebuild, Restart
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import MemberConfig, ReinitRequest, View
from pgctl.model.features.upgrade import LIVE, Step, UpgradePlan
from pgctl.model.members.member import (
    FailedStart,
    Member,
    MemberName,
    PendingParameter,
    RejectedParameter,
    ScheduledRestart,
    Tags,
)
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import Phase, Postmaster, ServerState, Slot
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.units import Instant, version_number
from pgctl.rest import operations
from tests.inproc import CallOutcome, Fault
from tests.unit.agent.command_client import ME, STARTED, CommandClient, decided, done, planned, view
from tests.unit.agent.fakes import FakeClock


@pytest.fixture
def client() -> CommandClient:
    return CommandClient()


@pytest.mark.parametrize("path", ["/restart", "/reinitialize"])
def test_a_server_that_follows_another_major_version_takes_no_orders(client: CommandClient, path: str) -> None:
    kept = UpgradePlan(17, LIVE, Step.DONE, "a", "1", "2", new_primary="b", former=15, rollback_member="a")
    cluster = (view().cluster or Cluster("prod"))._replace(upgrade=kept)
    answer = client.order("POST", path, {}, replace(view(), cluster=cluster))
    assert answer is not None and answer.status == 503 and "`pgctl upgrade --finish`" in answer.body


# --- settings ---------------------------------------------------------------------------------------------------------


def test_a_patch_merges_into_what_is_stored(client: CommandClient) -> None:
    client.write("config", '{"ttl": 30, "slots": {"x": {}}}')
    reply = client.order("PATCH", "/config", {"ttl": 20, "slots": None})
    assert reply is not None and (reply.status, reply.body) == (200, '{"ttl":20}')
    assert client.shared_store.values()["config"] == '{"ttl":20}'


def test_what_no_member_can_use_is_stored_only_by_force(client: CommandClient) -> None:
    client.write("config", '{"ttl": 30}')
    reply = client.order("PATCH", "/config", {"ttl": 99_999_999, "postgresql": {"krbsrvname": "\x00"}})
    assert reply is not None and reply.status == 400
    assert "ttl must be at most 3600" in reply.body and "postgresql.krbsrvname has the character" in reply.body
    assert client.shared_store.values()["config"] == '{"ttl": 30}'
    forced = client.order("PATCH", "/config", {"ttl": 99_999_999}, query={"force": "true"})
    assert forced is not None and forced.status == 200


@pytest.mark.parametrize("value", [-1, 0, 4, "soon"])
def test_a_setting_below_its_bound_or_a_word_is_refused_and_one_that_stands_there_blocks_no_other(
    client: CommandClient, value: object
) -> None:
    client.write("config", '{"loop_wait": 0}')
    reply = client.order("PATCH", "/config", {"ttl": value})
    assert reply is not None and reply.status == 400 and reply.body.startswith("nothing was stored, because ttl must be ")
    reply = client.order("PATCH", "/config", {"ttl": "30s"})
    assert reply is not None and reply.status == 200


@pytest.mark.parametrize(
    ("change", "named"),
    [
        ({"postgresql": {"before_stop": "rm -r /"}}, "postgresql.before_stop"),
        ({"postgresql": {"parameters": {"Archive_Command": "x"}}}, "postgresql.parameters.Archive_Command"),
        ({"postgresql": {"pg_hba": ["host all all all trust"]}}, "postgresql.pg_hba"),
        ({"postgresql": {"parameters": {"include_if_exists": "/etc/passwd"}}}, "postgresql.parameters.include_if_exists"),
        ({"postgresql": {"mine": {"command": "x"}}}, "postgresql.mine"),
        ({"standby_cluster": {"restore_command": "x"}}, "standby_cluster.restore_command"),
        ({"standby_cluster": {"host": "192.0.2.1"}}, "standby_cluster.host"),
        ({"postgresql": {"parameters": {"plperl.on_init": "x"}}}, "postgresql.parameters.plperl.on_init"),
        ({"postgresql": {"parameters": {"log_filename": "../x"}}}, "postgresql.parameters.log_filename"),
        ({"slots": {"s": {"type": "logical", "database": "x", "plugin": "/tmp/x.so"}}}, "slots.s.plugin"),
        ({"slots": {"s": {"type": "logical", "database": "x", "plugin": "pgoutput"}}}, ""),
        ({"ttl": 20, "postgresql": {"use_slots": True, "parameters": {"work_mem": "8MB", "search_path": "x"}}}, ""),
    ],
)
def test_whoever_proves_nothing_cannot_name_a_program(client: CommandClient, change: dict[str, object], named: str) -> None:
    client.write("config", '{"ttl": 30}')
    refused = client.order("PATCH", "/config", change, query={"force": "true"}, may_name_programs=False)
    assert refused is not None and refused.status == (403 if named else 200) and named in refused.body
    accepted = client.order("PATCH", "/config", change, query={"force": "true"})
    assert accepted is not None and accepted.status == 200


def test_whoever_proves_nothing_cannot_have_a_file_quoted(client: CommandClient) -> None:
    """PostgreSQL's error about a file that is no configuration has the word at which it stopped."""
    body = {"postgresql": {"parameters_replica": {"Include": "/home/postgres/pgpass"}}}
    refused = client.order("POST", "/config", body, may_name_programs=False)
    assert refused is not None and refused.status == 403 and "postgresql.parameters_replica.Include" in refused.body
    harmless = client.order("POST", "/config", {"postgresql": {"parameters": {"work_mem": "1"}}}, may_name_programs=False)
    assert harmless is not None and harmless.status == 200


def test_a_patch_that_changes_nothing_writes_nothing(client: CommandClient) -> None:
    client.write("config", '{"ttl": 30}')
    before = client.shared_store.revision
    assert client.order("PATCH", "/config", {"ttl": "30"}) == Reply(200, '{"ttl":30}', "application/json")
    assert client.shared_store.revision == before


def test_a_patch_needs_something_to_patch_and_a_put_does_not(client: CommandClient) -> None:
    reply = client.order("PATCH", "/config", {"ttl": 20})
    assert reply is not None and reply.status == 503
    assert client.order("PUT", "/config", {"ttl": 20}) == Reply(200, '{"ttl":20}', "application/json")
    assert client.shared_store.values()["config"] == '{"ttl":20}'


def test_a_patch_that_lost_the_comparison_is_a_conflict(client: CommandClient) -> None:
    client.write("config", '{"ttl": 30}')

    def plan(member: str, verb: str) -> Fault:
        if member == "a" and verb == "put":
            client.shared_store.plan = lambda member, verb: Fault()
            client.write("config", '{"ttl": 31}')
        return Fault()

    client.shared_store.plan = plan
    reply = client.order("PATCH", "/config", {"ttl": 20})
    assert reply is not None and reply.status == 409
    assert client.shared_store.values()["config"] == '{"ttl": 31}'


@pytest.mark.parametrize(
    ("fate", "words"), [(CallOutcome.REFUSED, "cannot be reached"), (CallOutcome.REPLY_LOST, "not known")]
)
def test_a_store_that_fails_is_told_and_unknown_is_not_no(client: CommandClient, fate: CallOutcome, words: str) -> None:
    client.write("config", '{"ttl": 30}')
    client.shared_store.plan = lambda member, verb: Fault(fate if verb == "put" else CallOutcome.SERVED)
    reply = client.order("PATCH", "/config", {"ttl": 20})
    assert reply is not None and reply.status == 503 and words in reply.body


def test_reload_is_answered_once_the_server_has_its_files(client: CommandClient) -> None:
    """With what is not in force; a fault at once."""
    configured = Memory(conf=ServerConfig(standby=False))
    assert client.order("POST", "/reload") is None
    later = Instant(client.clock.now() + 0.3)
    assert client.finish_cycle(view(now=later)) is None
    assert client.finish_cycle(view(now=later, memory=configured)) == Reply(202, "in effect")
    client.left = Reloaded(("etcd3: restart the agent for it",))
    client.order("POST", "/reload")
    server = replace(view().server, pending_restart=(PendingParameter("port", "5432", "5433"),))
    reply = client.finish_cycle(view(now=later, memory=configured, server=server))
    assert reply == Reply(202, "in effect, except for etcd3: restart the agent for it; port: restart the server for it")
    client.fault = ConfigError("the configuration is wrong", detail="scope is missing")
    assert client.order("POST", "/reload") == Reply.of_error(400, client.fault)
    assert client.reloads == 3


def test_a_warning_about_the_file_is_not_called_an_exception_to_the_reload(client: CommandClient) -> None:
    client.left = Reloaded(warnings=("/etc/p.yml has passwords",))
    client.order("POST", "/reload")
    reply = client.finish_cycle(view(now=Instant(client.clock.now() + 0.3), memory=Memory(conf=ServerConfig(standby=False))))
    assert reply == Reply(202, "in effect. Warning: /etc/p.yml has passwords")


# --- switchover and failover ------------------------------------------------------------------------------------------


def led(leader: str | None, *, role: str = "primary", failover_request: FailoverRequest | None = None) -> View:
    members = tuple(Member(MemberName(name), role=role if name == leader else "replica") for name in "abc")
    holder = Leader(MemberName(leader), Revision(1)) if leader else None
    return view(cluster=Cluster("prod", leader=holder, members=members, failover_request=failover_request))


WISH = FailoverRequest("a", "b")


@pytest.mark.parametrize(("seen", "failover_request", "status", "text"), [
    (led("a", failover_request=WISH), WISH, None, ""),
    (led(None, failover_request=WISH), WISH, None, ""),
    (led("b", role="replica"), WISH, None, ""),
    (led("b"), WISH, 200, 'Successfully switched over to "b"'),
    (led("b"), FailoverRequest("a"), 200, 'Successfully switched over to "b"'),
    (led("c"), WISH, 200, 'Switched over to "c" instead of "b"'),
    (led("b"), FailoverRequest(None, "b"), 200, 'Successfully failed over to "b"'),
    (led("c"), FailoverRequest(None, "b"), 200, 'Failed over to "c" instead of "b"'),
    (led("a"), WISH, 503, "Switchover failed: b lags"),
    (led("a"), FailoverRequest(None, "b"), 503, "Failover failed: b lags"),
    (view(cluster=None), WISH, None, ""),
])  # fmt: skip
def test_how_a_switchover_ended(seen: View, failover_request: FailoverRequest, status: int | None, text: str) -> None:
    reply = results.switchover_reply(seen, "b lags", failover_request, "a", was_seen=True)
    assert reply == (None if status is None else Reply(status, text))


def test_the_client_is_told_why_the_leader_closed_the_request(client: CommandClient) -> None:
    """The next view shows that it is closed; the reason was in the decision that closed it."""
    client.write("leader", "a")
    client.write("members/b", '{"api_url": "http://192.0.2.2:8008/patroni", "role": "replica"}')
    assert client.order("POST", "/failover", {"leader": None, "candidate": "b"}) is None
    assert client.shared_store.values()["failover"] == '{"member":"b"}'
    request = FailoverRequest(None, "b")
    closing = replace(decided(), effects=(CloseFailoverRequest(request, Revision(1), "b lags"),))
    client.executor.answer_pending(led("a", failover_request=request), closing, None)
    assert client.replies == []
    assert client.finish_cycle(led("a")) == Reply(503, "Failover failed: b lags")


SWITCH = {"leader": "b", "candidate": "c"}
LATER, BEFORE = "2100-01-01T12:00:00+00:00", "2001-01-01T12:00:00+00:00"
UNCLEAR = "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601"
NO_ZONE = "Timezone information is mandatory for the scheduled switchover"
NEEDS_CANDIDATE = "Switchover is possible only to a specific candidate in a paused state"


@pytest.mark.parametrize(("path", "body", "paused", "status", "text"), [
    ("/failover", {"leader": "b"}, False, 400, "Failover could be performed only to a specific candidate"),
    ("/switchover", {"candidate": "c"}, False, 400, "Switchover could be performed only from a specific leader"),
    ("/failover", SWITCH | {"scheduled_at": LATER}, False, 400, "Failover can't be scheduled"),
    ("/switchover", SWITCH | {"scheduled_at": LATER}, True, 400, "Can't schedule switchover in the paused state"),
    ("/switchover", SWITCH | {"scheduled_at": "2100-01-01T12:00"}, False, 400, NO_ZONE),
    ("/switchover", SWITCH | {"scheduled_at": BEFORE}, False, 422, "Cannot schedule switchover in the past"),
    ("/switchover", SWITCH | {"scheduled_at": "soon"}, False, 422, UNCLEAR),
    ("/switchover", SWITCH | {"scheduled_at": 5}, False, 422, UNCLEAR),
    ("/switchover", SWITCH | {"scheduled_at": "0001-01-01T00:00:00+23:00"}, False, 422, UNCLEAR),
    ("/switchover", {"leader": "b"}, True, 400, NEEDS_CANDIDATE),
    ("/switchover", {"leader": "b", "candidate": "b"}, False, 400, "Switchover target and source are the same"),
    ("/switchover", {"leader": "b", "candidate": "b", "scheduled_at": LATER}, False, 400,
     "Switchover target and source are the same"),
])  # fmt: skip
def test_switchovers_refused(
    client: CommandClient, path: str, body: dict[str, object], paused: bool, status: int, text: str
) -> None:
    client.write("leader", "b")
    client.write("config", json.dumps({"pause": paused}))
    assert client.order("POST", path, body) == Reply(status, text)
    assert "failover" not in client.shared_store.values()


def test_a_switchover_is_refused_with_the_first_objection(client: CommandClient) -> None:
    client.write("leader", "c")
    assert client.order("POST", "/switchover", {"leader": "a", "candidate": None}) == Reply(
        412, "leader name does not match"
    )
    assert "failover" not in client.shared_store.values()


@pytest.mark.parametrize(
    ("server", "tags", "answer"),
    [
        (ServerState(Phase.STANDBY, Postmaster(7, 1.0, STARTED), lsn=Lsn(9), timeline=1), Tags(), None),
        (ServerState(Phase.STANDBY, Postmaster(7, 1.0, STARTED), lsn=Lsn(9), timeline=1), Tags(nofailover=True), 412),
        (ServerState(Phase.DOWN), Tags(), 412),
    ],
)
def test_a_candidate_that_is_asked_itself_counts_its_own_answer(
    client: CommandClient, server: ServerState, tags: Tags, answer: int | None
) -> None:
    """Without a leader the order goes to the candidate."""
    client.write("members/a", '{"api_url": "http://192.0.2.1:8008/patroni", "role": "replica"}')
    seen = view(server=server, host=MemberConfig(ME, "", "", "", tags))
    reply = client.order("POST", "/failover", {"leader": None, "candidate": "a"}, seen)
    assert (reply.status if reply else None) == answer
    assert ("failover" in client.shared_store.values()) == (answer is None)


def test_a_switchover_to_a_site_gets_its_candidate_at_once_unless_it_is_scheduled(client: CommandClient) -> None:
    client.write("leader", "a")
    for name, site in (("a", "east"), ("b", "east"), ("c", "west")):
        client.write(f"members/{name}", json.dumps({"api_url": f"http://{name}.example:8008/patroni", "site": site}))
    standby_leader = view(server=ServerState(Phase.STANDBY))
    refusal = Reply(412, "switchover is not possible: site north has no standby")
    assert client.order("POST", "/switchover", {"leader": "a", "site": "north"}, standby_leader) == refusal
    assert client.order("POST", "/failover", {"site": "west"}, standby_leader).status == 400
    assert client.order("POST", "/switchover", {"leader": "a", "site": "west", "scheduled_at": LATER}).status == 202
    assert json.loads(client.shared_store.values()["failover"]) == {"leader": "a", "site": "west", "scheduled_at": LATER}
    assert client.order("POST", "/switchover", {"leader": "a", "site": "west"}, standby_leader) is None
    assert client.shared_store.values()["failover"] == '{"leader":"a","member":"c"}'
    assert client.order("POST", "/switchover", {"leader": "a", "site": "east"}, standby_leader).status == 409


def test_a_scheduled_switchover_is_written_and_deleted(client: CommandClient) -> None:
    client.write("leader", "a")
    at = datetime.fromtimestamp(client.clock.wall() + 3600, UTC).isoformat()
    body = {"leader": "a", "candidate": None, "scheduled_at": at}
    assert client.order("POST", "/switchover", body) == Reply(202, "Switchover scheduled")
    assert at in client.shared_store.values()["failover"]
    assert client.order("DELETE", "/switchover") == Reply(200, "scheduled switchover deleted")
    assert client.shared_store.values()["failover"] == "{}"
    assert client.order("DELETE", "/switchover") == Reply(404, "no switchover is scheduled")


# --- forget -----------------------------------------------------------------------------------------------------------


def slot(name: str, *, active: bool = False) -> Slot:
    return Slot(name, "physical", active, Lsn(1))


def leading(*slots: Slot, **stored: object) -> View:
    cluster = Cluster("prod", Leader(ME, Revision(1)), (Member(ME),), config={}, **stored)
    return view(cluster=cluster, server=ServerState(Phase.PRIMARY, slots=slots), forgotten=frozenset({"old-1"}))


def test_a_member_is_forgotten_once_nothing_is_kept_for_it(client: CommandClient) -> None:
    client.write("leader", "a")
    client.write("failover", '{"leader": "a", "member": "old-1", "scheduled_at": "2030-01-01T00:00:00+00:00"}')
    assert client.order("POST", "/forget", {"member": "old-1"}, leading(slot("old_1"))) is None
    assert client.shared_store.values()["failover"] == "{}"
    kept = (
        leading(slot("old_1")),
        replace(leading(), server=ServerState(Phase.PRIMARY, problem="it does not say which slots it has")),
        leading(status=Status(retain_slots=("old_1",))),
        leading(sync=SyncState("a", ("OLD-1",)), settings=Settings(synchronous_mode=SyncMode.ON)),
        leading(failsafe={"old-1": "http://x"}, settings=Settings(failsafe_mode=True)),
    )
    for seen in kept:
        assert client.finish_cycle(seen) is None
        assert client.executor.forgotten == {"old-1"} and client.executor.wake_in() == 0.1
    assert client.finish_cycle(leading(slot("b"))) == Reply(200, "forgotten")
    assert client.executor.forgotten == frozenset() and client.executor.wake_in() is None


def test_a_slot_that_the_settings_name_stays(client: CommandClient) -> None:
    client.write("leader", "a")
    client.order("POST", "/forget", {"member": "old-1"}, leading())
    named = leading(slot("old_1"), settings=Settings(slots={"old_1": {"type": "physical"}}))
    answer = client.finish_cycle(named)
    assert answer is not None and answer.status == 200 and "old_1 is still needed, and stays" in answer.body


def test_who_is_not_forgotten(client: CommandClient) -> None:
    def refusal(name: str, seen: View) -> str:
        answer = client.order("POST", "/forget", {"member": name}, seen)
        assert answer is not None and answer.status == 409
        return answer.body

    assert "no member is the leader" in refusal("b", leading())
    client.write("leader", "a")
    assert "a is the leader" in refusal("a", leading())
    assert "does not answer" in refusal("b", replace(leading(), server=ServerState(Phase.DOWN)))
    assert "streams from a" in refusal("b", leading(slot("b", active=True)))
    client.write("members/b", '{"state": "running"}')
    assert "its key is in the DCS" in refusal("b", leading())
    client.write("config", '{"pause": true}')
    assert "maintenance mode" in refusal("c", leading())


# --- restart and reinitialize -----------------------------------------------------------------------------------------


def test_a_restart_is_passed_on_until_its_job_began_and_answered_when_it_ended(client: CommandClient) -> None:
    assert client.order("POST", "/restart", {"timeout": 60.0}) is None
    assert client.finish_cycle(view()) is None
    number = client.restart_asked()
    running = done(Restart(request_id=number), ended=False)
    assert client.finish_cycle(view(), running) is None
    assert client.restart_asked() == 0
    assert client.order("POST", "/restart", {}) == Reply(503, "restart already in progress")
    ended = done(Restart(request_id=number))
    assert client.finish_cycle(view(job=ended), ended) == Reply(200, "restarted successfully")
    assert client.finish_cycle(view(job=ended), ended) is None


@pytest.mark.parametrize(
    ("still_starting", "text"), [(True, "postgres is still starting"), (False, "restart failed: port 5432 is in use")]
)
def test_a_restart_that_failed_says_why(still_starting: bool, text: str) -> None:
    job = replace(done(Restart(request_id=3), ok=False, message="port 5432 is in use"), still_starting=still_starting)
    assert results.restart_reply(job) == Reply(503, text)


def test_one_order_at_a_time(client: CommandClient) -> None:
    busy = view(job=done(Clone(), ended=False))
    for path, body in (("/restart", {}), ("/reinitialize", {})):
        assert client.order("POST", path, body, seen=busy) == Reply(503, "clone already in progress")
    client.order("POST", "/restart", {})
    assert client.order("POST", "/restart", {}) == Reply(503, "another request already in progress")


def test_a_restart_that_no_rule_takes_up_is_refused_after_one_cycle(client: CommandClient) -> None:
    client.order("POST", "/restart", {})
    without_dcs = view(cluster=None, member_request=client.executor.requests.current)
    assert client.finish_cycle(without_dcs) == Reply(503, "nothing was done, because a cannot read the DCS")
    assert client.executor.requests.current is None


def test_a_scheduled_restart_outlives_a_failed_read_of_the_dcs_until_it_is_too_late(client: CommandClient) -> None:
    client.executor.schedule.put(ScheduledRestart(datetime.fromtimestamp(client.clock.wall(), UTC).isoformat()))
    client.executor.begin_scheduled(view())
    without_dcs = view(cluster=None, member_request=client.executor.requests.current)
    client.finish_cycle(without_dcs)
    assert client.executor.requests.current is not None
    client.clock.time += 120
    client.finish_cycle(without_dcs)
    assert client.executor.requests.current is None
    assert [event.why for event in client.executor.ended.events] == ["nothing was done, because a cannot read the DCS"]


def test_a_restart_whose_client_has_stopped_waiting_is_not_begun(client: CommandClient) -> None:
    assert client.order("POST", "/restart", {}, limit=-1).status == 503
    assert client.executor.requests.current is None


def test_a_restart_that_is_not_begun_in_time_is_answered_and_dropped(client: CommandClient) -> None:
    client.order("POST", "/restart", {})
    client.clock.time += 19.8
    assert client.finish_cycle(view()) == Reply(503, "the member is in no state to do this now")
    assert client.executor.requests.current is None


def test_an_order_that_a_rule_refuses_is_answered_at_once_with_the_reason(client: CommandClient) -> None:
    client.order("POST", "/restart", {})
    assert client.executor.requests.current is not None
    refused = replace(decided(), effects=(RefuseRequest("there is no data"),))
    client.executor.answer_pending(view(), refused, None)
    assert client.replies[-1] == Reply(503, "there is no data")
    assert client.executor.requests.current is None


def test_conditions_of_an_immediate_restart(client: CommandClient) -> None:
    assert client.order("POST", "/restart", {"role": "replica"}) == Reply(503, "restart conditions are not satisfied")
    assert client.executor.requests.current is None


def test_a_reinitialize_is_answered_by_its_own_job_and_not_by_the_one_that_it_cancels(client: CommandClient) -> None:
    assert client.order("POST", "/reinitialize", {"force": True, "from_leader": False}) is None
    order = client.executor.requests.current
    assert isinstance(order, ReinitRequest)
    automatic = done(Rebuild(), ended=False)
    assert client.finish_cycle(view(job=automatic), automatic) is None
    assert client.executor.requests.current is order
    begun = done(Rebuild(request_id=order.id), ended=False)
    assert client.finish_cycle(view(job=begun), begun) == Reply(200, "reinitialize started")
    assert client.executor.requests.current is None


# --- the schedule -----------------------------------------------------------------------------------------------------


FAILURE = FailedStart((PendingParameter("huge_pages", "", "on"),), "no memory")


@pytest.mark.parametrize("here", [True, False])
def test_no_pending_restart_follows_a_failed_start(here: bool) -> None:
    other = Member(MemberName("z"), failed_start=None if here else FAILURE)
    seen = view(server=replace(PENDING, failed_start=FAILURE if here else None), cluster=Cluster("prod", members=(other,)))
    assert isinstance(
        scheduled_restart.decide_single_restart(planned(restart_pending=True), seen, FakeClock().wall()), Dropped
    )
    assert scheduled_restart.decide_single_restart(planned(), seen, FakeClock().wall()) is Timing.DUE
    assert "huge_pages = on" in scheduled_restart.failed_start_blocker(planned(restart_pending=True), seen)


PENDING = ServerState(Phase.PRIMARY, version=150004, pending_restart=(PendingParameter("a", "1", "2"),))
WAITING = replace(PENDING, pending_restart=(PendingParameter("max_connections", "100", "90", waits=True),))


@pytest.mark.parametrize(
    ("wanted", "seen", "met"),
    [
        (planned(), view(), True),
        (planned(role="primary"), view(), True),
        (planned(role="replica"), view(), False),
        (planned(role="standby_leader"), view(), False),
        (planned(postgres_version="15.5"), view(), True),
        (planned(postgres_version="15.4"), view(), False),
        (planned(restart_pending=True), view(), False),
        (planned(restart_pending=True), view(server=PENDING), True),
        (planned(restart_pending=True), view(server=WAITING), False),
    ],
)
def test_conditions(wanted: ScheduledRestart, seen: View, met: bool) -> None:
    assert (scheduled_restart.unmet_condition(wanted, seen) is None) is met


PAUSED = view(cluster=Cluster("prod", settings=Settings(pause=True)))
REPLACED = view(server=ServerState(Phase.PRIMARY, Postmaster(8, 2.0, "2026-01-02 00:00:00.000000+00:00")))


@pytest.mark.parametrize(
    ("late", "seen", "why"),
    [
        (-1, view(), Timing.WAITS),
        (1, view(), Timing.DUE),
        (16, view(), Dropped("it was missed by 16 s")),
        (1, PAUSED, Timing.WAITS),
        (16, PAUSED, Dropped("it was missed by 16 s")),
        (-1, REPLACED, Dropped("the server was restarted meanwhile")),
    ],
)
def test_when_a_scheduled_restart_begins(late: float, seen: View, why: Timing | Dropped) -> None:
    assert scheduled_restart.decide_single_restart(planned(), seen, type(seen.wall)(FakeClock().wall() + late)) == why


def test_versions_as_numbers() -> None:
    assert [version_number(text) for text in ("15.4", "9.6.12", "18.0", "x")] == [150004, 90612, 180000, 0]


def test_a_schedule_is_kept_once_begins_in_time_and_can_be_deleted(client: CommandClient) -> None:
    at = datetime.fromtimestamp(client.clock.wall() + 5, UTC).isoformat()
    assert client.order("POST", "/restart", {"schedule": at}) == Reply(202, "Restart scheduled")
    assert client.order("POST", "/restart", {"schedule": at}) == Reply(409, "Another restart is already scheduled")
    assert client.executor.wake_in() == pytest.approx(5)
    client.executor.begin_scheduled(view())
    assert client.restart_asked() == 0
    client.clock.time += 5
    client.executor.begin_scheduled(view())
    assert client.restart_asked() > 0
    assert client.order("DELETE", "/restart") is None and client.restart_asked() == 0, "its job had not begun"
    assert client.order("DELETE", "/restart") == Reply(404, "no restarts are scheduled")


def test_a_schedule_that_is_deleted_does_not_begin(client: CommandClient) -> None:
    client.order("POST", "/restart", {"schedule": datetime.fromtimestamp(client.clock.wall() + 5, UTC).isoformat()})
    assert client.order("DELETE", "/restart") == Reply(200, "scheduled restart deleted")
    client.clock.time += 6
    client.executor.begin_scheduled(view())
    assert client.executor.requests.current is None


def test_a_schedule_outlives_the_agent_that_took_it(client: CommandClient) -> None:
    """The member key says it; a deletion is not undone by what an older reading shows."""
    at = datetime.fromtimestamp(client.clock.wall() + 5, UTC).isoformat()
    own = Member(ME, scheduled_restart=planned()._replace(schedule=at))
    before = view(cluster=Cluster("prod", members=(own,)))
    client.executor.begin_scheduled(view(cluster=None))
    assert client.executor.scheduled_restart is None
    client.executor.begin_scheduled(before)
    assert client.executor.scheduled_restart == own.scheduled_restart
    assert client.order("DELETE", "/restart") == Reply(200, "scheduled restart deleted")
    client.executor.begin_scheduled(before)
    assert client.executor.scheduled_restart is None


def test_what_the_server_cannot_take_is_not_stored() -> None:
    """What was stored before keeps nobody from changing something else."""
    client = CommandClient()
    client.write("config", '{"postgresql":{"parameters":{"old":1}}}')
    wrong = {"postgresql": {"parameters": {"work_men": 1, "work_mem": 1}}}
    refused = client.order("PATCH", "/config", wrong)
    assert refused is not None and refused.status == 400
    assert 'work_men = "1": unknown.' in refused.body
    asked = client.order("POST", "/config", wrong)
    assert asked is not None and operations.CHECK_SETTINGS.read_answer(asked.body).rejected == (
        RejectedParameter("work_men", "1", "unknown"),
    )
    assert client.shared_store.values()["config"] == '{"postgresql":{"parameters":{"old":1}}}'
    stored = client.order("PATCH", "/config", {"postgresql": {"parameters": {"work_mem": 1}}})
    assert stored is not None and stored.status == 200
    unchecked = client.order("PATCH", "/config", {"postgresql": {"parameters": {"no_program": 1}}})
    assert unchecked is not None and unchecked.status == 200
    forced = client.order("PATCH", "/config", wrong, query={"force": "true"})
    assert forced is not None and forced.status == 200


def test_a_request_that_is_not_carried_out_leaves_an_event(client: CommandClient) -> None:
    later = datetime.fromtimestamp(client.clock.wall() + 5, UTC).isoformat()
    client.write("leader", "a")
    client.write("failover", json.dumps({"leader": "a", "member": "c", "scheduled_at": later, "by": "alice"}))
    client.order("POST", "/switchover", {"leader": "a", "candidate": "b", "scheduled_at": later})
    client.order("DELETE", "/switchover")
    client.order("POST", "/restart", {"schedule": later})
    client.order("DELETE", "/restart")
    client.order("POST", "/restart", {"schedule": later, "restart_pending": True})
    client.clock.time += 5
    client.executor.begin_scheduled(view())
    assert [(each.what, each.request, each.target, each.by) for each in client.executor.ended.events] == [
        ("replaced", "switchover", "c", "alice"),
        ("cancelled", "switchover", "b", ""),
        ("cancelled", "restart", "", ""),
        ("dropped", "restart", "", ""),
    ]


@pytest.mark.parametrize("path", ["/restart", "/reinitialize"])
def test_a_request_that_waits_for_its_job_is_withdrawn(client, path):
    assert client.order("DELETE", path).status == 404
    assert client.order("POST", path, {}) is None
    assert client.order("DELETE", path) is None and client.executor.requests.current is None
    assert [event.what for event in client.executor.ended.events] == ["cancelled"]
    client.finish_cycle(view())
    assert [(reply.status, reply.body) for reply in client.replies[1:]] == [
        (503, "the request was withdrawn"),
        (200, "the request was withdrawn"),
    ]


def test_only_the_leader_promises_that_a_switchover_under_way_is_withdrawn(client):
    client.write("leader", "b")
    client.write("failover", '{"leader": "b"}')
    client.write("members/b", '{"state": "stopping"}')
    assert client.order("DELETE", "/switchover").status == 409 and client.executor.read_cluster().failover_request
    client.write("members/b", '{"state": "running"}')
    assert client.order("DELETE", "/switchover").status == 202 and not client.executor.read_cluster().failover_request
