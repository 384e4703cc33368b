"""What every error of a DCS means to us: a row for each of kazoo's, and none is left out."""

import struct
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from kazoo import exceptions as kazoo
from kazoo.handlers.threading import KazooTimeoutError

from pgctl.dcs.consul import messages as consul_messages
from pgctl.dcs.etcd2 import client as etcd2_client
from pgctl.dcs.zookeeper import session
from pgctl.dcs.zookeeper.client import ConnectFailure
from pgctl.dcs.zookeeper.session import ZookeeperSession
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import NoReply, NotSent, OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.units import Instant

ANSWER, REFUSED, DOWN, UNKNOWN = "an answer", "refused", "not done", "unknown"

KAZOO: dict[str, str] = {
    "NoNodeError": ANSWER,
    "NodeExistsError": ANSWER,
    "BadVersionError": ANSWER,
    "NotEmptyError": ANSWER,
    "NoAuthError": REFUSED,
    "InvalidACLError": REFUSED,
    "BadArgumentsError": REFUSED,
    "UnimplementedError": REFUSED,
    "QuotaExceededError": REFUSED,
    "NoChildrenForEphemeralsError": REFUSED,
    "EphemeralOnLocalSessionError": REFUSED,
    "SessionClosedRequireSaslError": REFUSED,
    "NotReadOnlyCallError": DOWN,
    "ThrottledOpError": DOWN,
    **dict.fromkeys(
        (
            "RolledBackError",
            "SystemZookeeperError",
            "RuntimeInconsistency",
            "DataInconsistency",
            "ConnectionLoss",
            "MarshallingError",
            "OperationTimeoutError",
            "UnknownSessionError",
            "NewConfigNoQuorumError",
            "ReconfigInProcessError",
            "ReconfigDisabledError",
            "APIError",
            "SessionExpiredError",
            "InvalidCallbackError",
            "AuthFailedError",
            "SessionMovedError",
            "NoWatcherError",
            "RequestTimeoutError",
            "KazooException",
            "ZookeeperError",
            "CancelledError",
            "ConfigurationError",
            "ZookeeperStoppedError",
            "ConnectionDropped",
            "LockTimeout",
            "WriterNotClosedException",
            "SASLException",
            "ConnectionClosedError",
        ),
        UNKNOWN,
    ),
}


class Asked(ZookeeperSession):
    """A session that is always connected, to nobody."""

    def __init__(self) -> None:
        self._client: Any = SimpleNamespace(_connection=SimpleNamespace(_connection_routine=None))
        self._clock = SystemClock()
        self.connect_failure = ConnectFailure("", "")

    def wait_connected(self, end: Instant) -> None:
        """At once."""


class Failing:
    """An answer to wait for, which is that error; or the steps of a transaction."""

    def __init__(self, error: Exception) -> None:
        self.error = error

    def get(self, timeout: float) -> object:
        raise self.error


class Answered:
    def __init__(self, *steps: object) -> None:
        self.steps = list(steps)

    def get(self, timeout: float) -> object:
        return self.steps


def written(answer: object) -> Exception | None:
    """What a write raises."""
    try:
        Asked().write(lambda client: answer, Instant(SystemClock().now() + 1))
    except Exception as error:  # noqa: BLE001 -- whatever it is
        return error
    return None


def classes() -> dict[str, type[Exception]]:
    """By their own names: some have an older one too."""
    return {each.__name__: each for each in vars(kazoo).values() if isinstance(each, type) and issubclass(each, Exception)}


def test_no_error_of_kazoo_is_without_a_row() -> None:
    assert set(classes()) == set(KAZOO)
    assert set(KAZOO) >= session._REFUSED | session._NOT_DONE


@pytest.mark.parametrize("name", KAZOO)
def test_what_an_error_of_kazoo_makes_of_a_write(name: str) -> None:
    error = classes()[name]()
    raised = written(Failing(error))
    step = written(Answered(kazoo.RolledBackError(), error, kazoo.RuntimeInconsistency()))
    if KAZOO[name] is ANSWER:
        assert isinstance(raised, OutcomeUnknown) and step is None  # ZooKeeper says it of a step, never of the whole
    elif KAZOO[name] is UNKNOWN:
        assert isinstance(raised, OutcomeUnknown)
        assert isinstance(step, OutcomeUnknown) or name in ("RolledBackError", "RuntimeInconsistency")
    else:
        assert isinstance(raised, StoreUnreachable) and isinstance(step, StoreUnreachable)


@pytest.mark.parametrize(
    "error",
    [
        KazooTimeoutError(),
        OSError("broken pipe"),
        struct.error("4 bytes wanted"),
        RuntimeError("xids do not match"),
        ValueError("x"),
        IndexError("x"),
        KeyError(-999),
    ],
)
def test_whatever_else_comes_out_of_kazoo_leaves_a_write_open(error: Exception) -> None:
    assert isinstance(written(Failing(error)), OutcomeUnknown)


def test_a_refusal_says_what_to_look_at() -> None:
    refused = written(Failing(kazoo.NoAuthError()))
    assert isinstance(refused, StoreUnreachable) and "set_acls" in refused.hint and "no right" in str(refused)
    unknown = written(Failing(kazoo.AuthFailedError()))
    assert isinstance(unknown, OutcomeUnknown) and "auth_data" in unknown.hint


# --- etcd v2 ---

ETCD: list[tuple[int, dict[str, object], str]] = [
    (404, {"errorCode": 100}, ANSWER),
    (412, {"errorCode": 101}, ANSWER),
    (403, {"errorCode": 102}, ANSWER),
    (412, {"errorCode": 105}, ANSWER),
    (400, {"errorCode": 201}, REFUSED),
    (400, {"errorCode": 210}, REFUSED),
    (403, {"errorCode": 104}, REFUSED),
    (403, {"errorCode": 107}, REFUSED),
    (403, {"errorCode": 108}, REFUSED),
    (401, {"errorCode": 110}, REFUSED),
    (400, {"errorCode": 203}, REFUSED),
    (500, {"errorCode": 300}, UNKNOWN),
    (500, {"errorCode": 301}, UNKNOWN),
    (400, {"errorCode": 400}, UNKNOWN),
    (400, {"errorCode": 401}, UNKNOWN),
    (401, {"message": "Insufficient credentials"}, REFUSED),
    (404, {}, REFUSED),
    (400, {}, REFUSED),
    (408, {}, UNKNOWN),
    (499, {}, UNKNOWN),
    (429, {}, DOWN),
    (500, {}, UNKNOWN),
    (503, {}, UNKNOWN),
    (504, {}, UNKNOWN),
    (307, {}, UNKNOWN),
    (500, {"message": "etcdserver: no leader"}, DOWN),
]


@pytest.mark.parametrize(("status", "said", "outcome"), ETCD, ids=lambda each: str(each))
def test_what_an_error_of_etcd_makes_of_a_write(status: int, said: dict[str, object], outcome: str) -> None:
    assert came(lambda: etcd2_client._raise_unless_comparison_failed(said, status)) is outcome


# --- Consul ---


@pytest.mark.parametrize(
    ("status", "text", "outcome"),
    [
        (400, "Bad request", REFUSED),
        (401, "ACL support disabled", REFUSED),
        (403, "Permission denied", REFUSED),
        (404, "<html>", REFUSED),
        (405, "method", REFUSED),
        (408, "Request timeout", UNKNOWN),
        (413, "too large", REFUSED),
        (429, "slow down", DOWN),
        (499, "cancelled", UNKNOWN),
        (500, "rpc error: EOF", UNKNOWN),
        (502, "", UNKNOWN),
        (503, "", UNKNOWN),
        (503, "rate limit exceeded for operation that can only be performed by the leader, try again later", DOWN),
        (429, "rate limit exceeded, try again later or against a different server", DOWN),
        (500, "No cluster leader", DOWN),
        (500, "rpc error: Permission denied", REFUSED),
    ],
)
def test_what_an_answer_of_consul_makes_of_a_write(status: int, text: str, outcome: str) -> None:
    assert came(lambda: consul_messages.refusal(status, text)) is outcome


def came(judge: Callable[[], object]) -> str:
    """What one of the judges of our own says, as a row of the table would."""
    try:
        said = judge()
    except PgctlError as error:
        said = error
    if isinstance(said, NotSent):
        return DOWN
    if isinstance(said, NoReply):
        return UNKNOWN
    if said is None:
        return ANSWER
    assert isinstance(said, StoreUnreachable)
    return REFUSED
