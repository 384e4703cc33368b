"""Requests that change something: the contract's refusals in its order and words, and what reaches the queue."""

from dataclasses import replace
from datetime import datetime
from typing import Any

import pytest

from pgctl.agent.shared.command_queue import Reply
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.ha.types.jobs import Clone
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.settings.pair_setting import Pair
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.failsafe import Ping
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest.operations import Forget, Reinitialize, Restart
from tests.unit.agent import snapshots
from tests.unit.agent.api_requests import BEFORE, LATER, LEADER, REPLICA, order, refusal, send
from tests.unit.agent.snapshots import NOW, STANDBY_CLUSTER, cluster, primary, snapshot, standby

PAUSED = snapshot(standby(), cluster(settings=Settings(pause=True)))
LEADERLESS = snapshot(standby(), cluster(None))
BUSY = snapshot(ServerState(Phase.EMPTY), cluster(), job=Clone())
BLIND = snapshot(standby(), earlier=cluster())

UNCLEAR = "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601"


NEEDS_BODY = [
    ("PATCH", "/config"),
    ("PUT", "/config"),
    ("POST", "/switchover"),
    ("POST", "/failover"),
    ("POST", "/citus"),
    ("POST", "/mpp"),
]


@pytest.mark.parametrize(("method", "path"), NEEDS_BODY)
def test_bodies_that_must_be_there(method: str, path: str) -> None:
    assert refusal(method, path)[0] == 411
    for raw in (b"", b"{}", b"[]", b"1", b"{", b"\xff\xfe", b"null", b'{"a": 1} trailing', b"[" * 5000):
        assert refusal(method, path, raw)[0] == 400


@pytest.mark.parametrize("path", ["/restart", "/reinitialize"])
@pytest.mark.parametrize("raw", [b"[]", b"{", b"1", b"\xff"])
def test_malformed_json_starts_nothing(path: str, raw: bytes) -> None:
    assert refusal("POST", path, raw)[0] == 400


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PATCH", "/config", {"ttl": None}),
        ("PUT", "/config", {"ttl": 20}),
    ],
)
def test_settings_go_to_the_queue_as_they_came(method: str, path: str, body: dict[str, object]) -> None:
    assert order(method, path, body).body == body


def test_reload_ignores_its_body() -> None:
    assert order("POST", "/reload", b"{nonsense").body is None


def test_sigterm_is_not_for_the_network() -> None:
    assert refusal("POST", "/sigterm")[0] == 501


@pytest.mark.parametrize(
    ("body", "found", "status", "text"),
    [
        ({"schedule": LATER}, PAUSED, 500, "Can't schedule restart in the paused state"),
        ({"schedule": "2026-01-01T12:00:00"}, REPLICA, 400, "Timezone information is mandatory for the scheduled restart"),
        ({"schedule": BEFORE}, REPLICA, 422, "Cannot schedule restart in the past"),
        ({"schedule": "tomorrow"}, REPLICA, 422, UNCLEAR),
        ({"schedule": 5}, REPLICA, 422, UNCLEAR),
        ({"role": "master"}, REPLICA, 400, "PostgreSQL role should be either primary, standby_leader, or replica"),
        ({"role": ["replica"]}, REPLICA, 400, "PostgreSQL role should be either primary, standby_leader, or replica"),
        ({"postgres_version": "x"}, REPLICA, 400, "Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: x"),
        pytest.param(
            {"postgres_version": "1" * 5000 + ".1"},
            REPLICA,
            400,
            f"Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: {'1' * 5000}.1",
            id="more digits than int() takes",
        ),
        ({"postgres_version": "9.6"}, REPLICA, 400, "Invalid PostgreSQL version: 9.6"),
        ({"timeout": 0}, REPLICA, 400, "Timeout should be a positive number of seconds"),
        ({"timeout": "-1s"}, REPLICA, 400, "Timeout should be a positive number of seconds"),
        ({"timeout": [1]}, REPLICA, 400, "Timeout should be a positive number of seconds"),
        ({"timeout": "1MB"}, REPLICA, 400, "Timeout should be a positive number of seconds"),
        ({"colour": "red"}, REPLICA, 400, "Unknown filter for the scheduled restart: colour"),
        ({"restart_pending": "maybe"}, REPLICA, 400, "restart_pending should be true or false"),
        ({"timeout": 0, "role": "master"}, REPLICA, 400, "Timeout should be a positive number of seconds"),
        (
            {"role": "master", "timeout": 0},
            REPLICA,
            400,
            "PostgreSQL role should be either primary, standby_leader, or replica",
        ),
    ],
)
def test_restarts_refused(body: dict[str, object], found: AgentSnapshot, status: int, text: str) -> None:
    assert refusal("POST", "/restart", body, found) == (status, text)


@pytest.mark.parametrize(
    ("body", "checked"),
    [
        (None, {}),
        (b"", {}),
        ({}, {}),
        ({"timeout": "1min"}, {"timeout": 60.0}),
        ({"restart_pending": False}, {"restart_pending": False}),
        ({"role": "replica", "postgres_version": "15.9"}, {"role": "replica", "postgres_version": "15.9"}),
        ({"schedule": LATER}, {"schedule": LATER}),
    ],
)
def test_restarts_accepted(body: Any, checked: dict[str, object]) -> None:
    assert order("POST", "/restart", body).body == Restart(**checked)


def test_a_restart_is_waited_for_as_long_as_it_may_take() -> None:
    assert order("POST", "/restart").limit.seconds == Seconds(300 + 30 + 30 + 300), "checkpoint, clients, stop, start"
    assert order("POST", "/restart", {"timeout": "10min"}).limit.seconds == Seconds(600 + 30 + 30 + 600)
    assert order("POST", "/restart", {"schedule": LATER}).limit.seconds == Seconds(30)


def test_cancelling_is_an_order_without_body() -> None:
    assert order("DELETE", "/restart").body is order("DELETE", "/switchover").body is None


@pytest.mark.parametrize(
    ("body", "found", "status", "text"),
    [
        (None, LEADERLESS, 503, "Cluster has no leader, can not reinitialize"),
        (None, LEADER, 503, "I am the leader, can not reinitialize"),
        (None, snapshot(primary(), cluster(None), leads=True), 503, "I am the leader, can not reinitialize"),
        (None, BLIND, 503, "the DCS cannot be read: connection refused"),
        ({"force": "perhaps"}, REPLICA, 400, "force should be true or false"),
    ],
)
def test_reinitializations_refused(body: Any, found: AgentSnapshot, status: int, text: str) -> None:
    assert refusal("POST", "/reinitialize", body, found) == (status, text)


def test_reinitializations_accepted_by_both_spellings() -> None:
    assert order("POST", "/reinitialize").body == Reinitialize(force=False, from_leader=False)
    assert order("POST", "/reinitialize", {"force": True}, BUSY).body == Reinitialize(force=True, from_leader=False)
    for name in ("from_leader", "from-leader"):
        assert order("POST", "/reinitialize", {name: "on"}).body == Reinitialize(force=False, from_leader=True)


def test_who_is_to_be_forgotten_has_a_name() -> None:
    assert order("POST", "/forget", {"member": "old"}).body == Forget("old")
    assert refusal("POST", "/forget", {"name": "old"}, LEADER)[0] == 400


SWITCH = {"leader": "b", "candidate": "c"}


def test_a_switchover_needs_a_reading_of_the_store() -> None:
    assert refusal("POST", "/switchover", SWITCH, BLIND) == (503, "the DCS cannot be read: connection refused")


@pytest.mark.parametrize(
    ("path", "body", "checked"),
    [
        ("/switchover", SWITCH, SWITCH),
        ("/switchover", SWITCH | {"site": "east"}, SWITCH),
        ("/switchover", {"leader": "b", "site": "east"}, {"leader": "b", "candidate": None, "site": "east"}),
        ("/switchover", {"leader": "b", "member": "c"}, SWITCH),
        ("/switchover", {"leader": "b", "candidate": ""}, {"leader": "b", "candidate": None}),
        ("/switchover", SWITCH | {"scheduled_at": LATER}, SWITCH | {"scheduled_at": datetime.fromisoformat(LATER)}),
        ("/failover", {"candidate": "c"}, {"leader": None, "candidate": "c"}),
        ("/failover", SWITCH, SWITCH),
    ],
)
def test_switchovers_accepted(path: str, body: dict[str, object], checked: dict[str, object]) -> None:
    assert order("POST", path, body).body == FailoverRequest(**checked)


def test_a_leader_whose_agent_was_just_started_takes_the_order_and_looks_first() -> None:
    blank = snapshots.blank().read()
    assert order("POST", "/switchover", SWITCH, blank).body == FailoverRequest(**SWITCH)
    assert refusal("POST", "/reinitialize", None, blank) == (503, "the DCS cannot be read: no reading yet")


def test_a_reading_that_is_too_old_is_said_to_be() -> None:
    old = replace(REPLICA, cluster_read_at=Instant(NOW - 60))
    assert refusal("POST", "/switchover", SWITCH, old) == (503, "the DCS cannot be read: the last reading is 60 s old")


def test_who_waits_for_a_switchover_in_vain_is_told_that_it_may_still_happen() -> None:
    accepted = order("POST", "/switchover", SWITCH)
    assert (accepted.limit.seconds, accepted.limit.reply) == (
        Seconds(20),
        Reply(503, "Switchover status unknown after 20 seconds; operation may still be in progress"),
    )
    assert order("POST", "/failover", {"candidate": "c"}).limit.reply.body.startswith("Failover status unknown")


FAILSAFE = Settings(failsafe_mode=True)
PING = {"name": "b", "conn_url": "postgres://10.0.0.2:5432/postgres", "api_url": "http://10.0.0.2:8008/patroni"}


@pytest.mark.parametrize(
    ("found", "status", "text"),
    [
        (REPLICA, 502, "failsafe_mode is disabled"),
        (snapshot(primary(), cluster("a", FAILSAFE), leads=True), 500, "Running as a leader"),
        (
            snapshot(standby(), cluster(None, FAILSAFE._replace(pair=Pair("id", "dr", first=False)))),
            500,
            "the partner has become the primary cluster",
        ),
        (snapshot(standby(), cluster("c", FAILSAFE)), 500, "the DCS says that c is the leader"),
    ],
)
def test_a_leader_without_the_store_is_refused(found: AgentSnapshot, status: int, text: str) -> None:
    assert refusal("POST", "/failsafe", PING, found) == (status, text)


@pytest.mark.parametrize("found", [snapshot(standby(), cluster(leader, FAILSAFE)) for leader in ("b", None)])
def test_a_leader_without_the_store_may_ask(found: AgentSnapshot) -> None:
    body = {**PING, "slots": {"a": 83886080, "bad": "x"}, "pgctl": {"ttl": 30}}
    assert send("POST", "/failsafe", body, found) == Ping("b", PING["conn_url"], PING["api_url"], {"a": 83886080}, 30.0)
    assert send("POST", "/failsafe", PING, found) == Ping("b", PING["conn_url"], PING["api_url"])
    assert refusal("POST", "/failsafe", {"name": "b"}, found)[0] == 400
    unread = snapshot(standby())
    assert isinstance(send("POST", "/failsafe", body, unread), Ping)
    assert refusal("POST", "/failsafe", PING, unread)[0] == 502
    blank = snapshots.blank().read()
    assert refusal("POST", "/failsafe", body, blank)[0] == 503
    assert refusal("POST", "/failsafe", None, found)[0] == 411


def test_citus_events_are_taken_note_of() -> None:
    assert refusal("POST", "/citus", {"type": "before_demote"}) == (200, "OK")


def test_a_standby_cluster_s_leader_cannot_be_reinitialized() -> None:
    leader = snapshot(standby(), cluster("a", STANDBY_CLUSTER), leads=True)
    assert refusal("POST", "/reinitialize", None, leader)[1] == "I am the leader, can not reinitialize"
