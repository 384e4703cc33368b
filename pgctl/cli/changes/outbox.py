"""The one place that every request passes if it can change something, in an agent, the DCS, a server or on this host.

It sends nothing once --timeout has expired or the command is ending, and it records each request (`record`). A request
counts as unknown from just before it leaves, so the record is true at whatever moment the command is interrupted.

The context's client and stores send through it by themselves. Any other request stands in a `sending` block.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING

from pgctl.cli.changes.record import SUCCESSFUL, Change, Entry, Outcome, Record, Request, Result, outcome_of
from pgctl.dcs import keys
from pgctl.dcs.store import Applied, WriteResult
from pgctl.model.stored.premises import Premises
from pgctl.primitives import signals
from pgctl.primitives.errors import ChangeFailed, NoReply, OutcomeUnknown, PgctlError, TimeIsUp

if TYPE_CHECKING:
    from pgctl.rest.calls import ApiCall, CallResult
    from pgctl.rest.client import Passage

_DCS = "the DCS"


class Outbox(Record):
    """The record of one run of a command, as it is written. `time_left` returns the seconds until --timeout expires."""

    def __init__(self, time_left: Callable[[], float]) -> None:
        super().__init__()
        self._time_left = time_left
        self._current: Entry | None = None
        self._checked: Premises | None = None
        self._is_closed = False
        self._lock = threading.RLock()  # a signal may leave it held by the thread that then calls `close`

    # --- what the command says about its requests ---

    @contextmanager
    def requesting(self, change: Change, checked: Premises | None = None) -> Iterator[None]:
        """Encloses the requests for a change. Their answers say what becomes of it, unless the block raises ChangeFailed.

        They carry the premises of the announcement. If that holds under any leader, they carry those that were `checked`
        when this change was chosen.
        """
        enclosing = (self._current, self._checked)
        self._current = Entry(change)
        self._checked = checked
        self.entries.append(self._current)
        try:
            yield
        except ChangeFailed:
            self.observe(Outcome.FAILED)
            raise
        finally:
            self._current, self._checked = enclosing

    @contextmanager
    def carrying_out(self, change: Change | str, *, is_requested: bool = False) -> Iterator[None]:
        """Encloses a change that is done if the block ends, whatever the answers were.

        A mere title stands for a change that the command makes itself, step by step. One that `is_requested` already is
        only followed.
        """
        with self.requesting(Change(change, Outcome.UNFINISHED) if isinstance(change, str) else change):
            if is_requested:
                self.entries[-1].requests.append(Request("the cluster", Outcome.UNDER_WAY))
            yield
            self.observe(Outcome.DONE)

    def observe(self, outcome: Outcome, reason: str = "", recipient: str | None = None) -> None:
        """Records how the enclosing change was seen to end, as a whole or on one recipient."""
        assert self._current is not None
        self._current.seen[recipient] = Result(self._current.change.title, outcome, "" if outcome in SUCCESSFUL else reason)

    def advise(self, advice: str) -> None:
        """Replaces the advice of the enclosing change, as when it is too late to withdraw it."""
        assert self._current is not None
        self._current.change = self._current.change._replace(advice=advice)

    def conclude(self, *outcomes: Outcome) -> None:
        """Records the outcomes that the command reports to the user."""
        self.conclusions.update(outcomes)

    def discount(self) -> None:
        """Records that the last request has found everything as it asks for, and so has changed nothing."""
        (self._current or self.entries[-1]).requests[-1].outcome = Outcome.ALREADY

    def forget(self) -> None:
        """Drops the record of the requests so far, which have turned out to be no change."""
        self.entries.clear()

    def close(self) -> None:
        """Stops the requests that other threads have not sent yet."""
        with self._lock:
            self._is_closed = True

    # --- the ways out ---

    @contextmanager
    def sending(self, recipient: str) -> Iterator[Request]:
        """Records the block as one request. Raises TimeIsUp instead of running it, once --timeout has expired.

        The request is done if the block ends, and refused if it raises a PgctlError that says so. The block may also set
        another outcome itself.
        """
        change, request = self._admit(recipient)
        if not self._let_leave(request):
            raise _too_late(change)
        try:
            yield request
        except (OutcomeUnknown, NoReply, TimeIsUp):
            raise
        except PgctlError:
            request.outcome = Outcome.REFUSED
            raise
        if request.outcome in (Outcome.UNKNOWN, Outcome.DONE):
            request.outcome = change.once_accepted

    def write_key(self, key: str, write: Callable[[], WriteResult]) -> WriteResult:
        """Makes a write to the DCS. Raises as `sending` and the write do."""
        if key == keys.EVENTS:  # it only tells of another write, so its own outcome does not matter
            if self._time_left() <= 0:
                raise _too_late(Change("the entry in the event history"))
            return write()
        with self.sending(_DCS) as request:
            result = write()
            if not isinstance(result, Applied):
                request.outcome = Outcome.REFUSED
        return result

    def admit_call(self, call: "ApiCall") -> "Passage":
        """Returns the passage of a call to an agent, for the thread that will send it. Raises TimeIsUp."""
        from pgctl.rest.client import Passage  # noqa: PLC0415 - so `list` starts faster

        change, request = self._admit(call.name)
        leader = self.announcement.leader_of(call.cluster.scope) if self.announcement else None
        return Passage(self._checked if leader is None else Premises(leader), partial(self._send_call, change, request))

    def _send_call(self, change: Change, request: Request, call: Callable[[], "CallResult"]) -> "CallResult | None":
        if not self._let_leave(request):
            return None
        result = call()
        outcome = outcome_of(result)
        request.outcome = change.once_accepted if outcome in SUCCESSFUL else outcome
        return result

    def _admit(self, recipient: str) -> tuple[Change, Request]:
        """Records a request that is not sent yet. One that belongs to no change gets its own. Raises TimeIsUp."""
        if signals.state.received is not None:  # its exception was lost
            raise KeyboardInterrupt
        entry = self._current
        if entry is None:
            entry = Entry(Change(f"a request to {recipient}"))
            self.entries.append(entry)
        if self._time_left() <= 0:
            raise _too_late(entry.change)
        request = Request(recipient)
        entry.requests.append(request)
        return entry.change, request

    def _let_leave(self, request: Request) -> bool:
        """Returns whether the request may still be sent. If so, its outcome is unknown from now on."""
        with self._lock:
            may_leave = not self._is_closed and self._time_left() > 0
            if may_leave:
                request.outcome = Outcome.UNKNOWN
            return may_leave


def _too_late(change: Change) -> TimeIsUp:
    return TimeIsUp(f"--timeout has expired before {change.title}")
