"""Sends requests on one ZooKeeper session, each with a deadline, and classifies their errors.

Nothing is requested without a connection. kazoo would queue the request, and send it after its caller has given up.

A failed write certainly had no effect only after `_REFUSED` and `_NOT_DONE`: the server answered before it acted, or kazoo
before it sent. After any other error it may have been applied. kazoo fails sent requests with errors that servers also
return, such as ConnectionLoss, SessionExpiredError and AuthFailedError. Source: zookeeper KeeperException.Code;
kazoo/client.py.
"""

from collections.abc import Callable, Sequence
from typing import Any

from kazoo.exceptions import (
    BadVersionError,
    ConnectionClosedError,
    ConnectionLoss,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
    NotEmptyError,
    SessionExpiredError,
    SessionMovedError,
)
from kazoo.handlers.threading import KazooTimeoutError

from pgctl.dcs.zookeeper.client import ZookeeperConnection, hint_for, reason_of
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Instant

NEGATIVE_ANSWERS = (NoNodeError, NodeExistsError, BadVersionError, NotEmptyError)
"""Complete answers that say no: nothing was changed."""
_TRANSIENT_ERRORS = (ConnectionLoss, ConnectionClosedError, SessionExpiredError, SessionMovedError, OSError)
"""Errors after which a reading may be repeated."""
_REFUSED = frozenset({
    "NoAuthError", "InvalidACLError", "BadArgumentsError", "UnimplementedError", "QuotaExceededError",
    "NoChildrenForEphemeralsError", "EphemeralOnLocalSessionError", "SessionClosedRequireSaslError",
})  # fmt: skip
_NOT_DONE = frozenset({"NotReadOnlyCallError", "ThrottledOpError"})
"""Errors are matched by exact class name, because a subclass has another meaning than its base."""
_SIDE_EFFECTS = frozenset({"RolledBackError", "RuntimeInconsistency"})
"""The errors of a failed transaction's other steps."""


class ZookeeperSession(ZookeeperConnection):
    """A request is a function that takes kazoo's client and returns its asynchronous result."""

    def read(self, request: Callable[[Any], Any], end: Instant) -> Any:
        """Returns the answer or one of NEGATIVE_ANSWERS. Retries after a lost connection. Raises StoreUnreachable."""
        return self.read_all([request], end)[0]

    def read_all(self, requests: Sequence[Callable[[Any], Any]], end: Instant, *, may_be_denied: bool = False) -> list[Any]:
        """Sends several requests together and returns their answers. A negative answer is returned as an exception.

        With `may_be_denied`, so is the refusal by a node's ACL.
        """
        negative = (*NEGATIVE_ANSWERS, NoAuthError) if may_be_denied else NEGATIVE_ANSWERS
        while True:
            self.wait_connected(end)
            try:
                waiting = [request(self._client) for request in requests]
                return [self._answer(each, end, negative) for each in waiting]
            except Exception as error:
                if not isinstance(error, _TRANSIENT_ERRORS) or self.time_is_up(end) or self.connect_failure[1]:
                    raise self._failure(error) from error

    def catch_up(self, end: Instant) -> None:
        """Waits until our server has all earlier writes. Raises StoreUnreachable.

        That takes an empty transaction: it changes nothing and needs no right, but only a majority can commit it. `sync`
        asks the leader alone, which may have been deposed without knowing it (ZooKeeper Internals, "Consistency
        Guarantees").
        """
        self.read(lambda client: client.transaction().commit_async(), end)

    def sync(self, end: Instant) -> None:
        """As `catch_up`, cheaper but not certain. For reads that prepare a compared write, or only wake the agent."""
        self.read(lambda client: client.sync_async("/"), end)

    def time_is_up(self, end: Instant) -> bool:
        return self._clock.now() >= end

    def write(self, transaction: Callable[[Any], Any], end: Instant) -> list[Any]:
        """The answers to the steps of a transaction; if one of NEGATIVE_ANSWERS is among them, nothing was changed.

        Raises StoreUnreachable, OutcomeUnknown.
        """
        self.wait_connected(end)
        try:
            answers: list[Any] = self._await(transaction(self._client), end)
        except Exception as error:
            raise self._failure(error, written=True) from error
        for step in answers:
            if (
                isinstance(step, Exception)
                and not isinstance(step, NEGATIVE_ANSWERS)
                and type(step).__name__ not in _SIDE_EFFECTS
            ):
                raise self._failure(step, written=True) from step
        return answers

    def _answer(self, waiting: Any, end: Instant, negative: tuple[type[Exception], ...] = NEGATIVE_ANSWERS) -> Any:
        try:
            return self._await(waiting, end)
        except negative as error:
            return error

    def _await(self, waiting: Any, end: Instant) -> Any:
        """Waits for an answer until `end`. A server that does not answer is left for another."""
        asked = self._clock.now()
        try:
            answer = waiting.get(timeout=max(0.0, end - asked))
        except KazooTimeoutError:
            self.note_silence(asked)
            raise
        self.silent_since = None
        return answer

    def _failure(self, error: Exception, *, written: bool = False) -> StoreUnreachable | OutcomeUnknown:
        """Translates an error of kazoo that is not a negative answer."""
        name = type(error).__name__
        hint = hint_for(error)
        detail = "timed out" if isinstance(error, KazooTimeoutError) else reason_of(error)
        if self.connect_failure[1] and not hint:  # kazoo reports a connection before the server has accepted the credentials
            detail, hint = self.connect_failure
        if written and name not in _REFUSED | _NOT_DONE:
            return OutcomeUnknown("ZooKeeper gave no answer to a write", detail=detail, hint=hint)
        refused = hint or name in _REFUSED
        failure = StoreUnreachable(
            "ZooKeeper refused the request" if refused else "ZooKeeper gave no answer", detail=detail, hint=hint
        )
        failure.is_denial = bool(hint)
        return failure
