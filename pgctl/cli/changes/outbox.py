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

from pgctl.cli.changes.record import Change, Entry, Outcome, Request
from pgctl.dcs import keys
from pgctl.dcs.store import Applied, WriteResult
from pgctl.model.overview.announcement import Announcement
from pgctl.primitives.errors import NoReply, OutcomeUnknown, PgctlError, TimeIsUp

if TYPE_CHECKING:
    from pgctl.rest.client import CallResult, Passage

_DCS = "the DCS"


class Outbox:
    """The requests of one run of a command. `time_left` returns the seconds until --timeout expires, or infinity."""

    def __init__(self, time_left: Callable[[], float]) -> None:
        self._time_left = time_left
        self.announcement: Announcement | None = None
        """What the user has consented to."""
        self.entries: list[Entry] = []
        self._current: Entry | None = None
        self._enclosing: Entry | None = None
        """The change of the innermost `carrying_out` block."""
        self._is_closed = False
        self._lock = threading.Lock()

    # --- what the command says about its requests ---

    def begin(self, change: Change) -> None:
        """Says that the following requests are for this change, until the next one begins or this one is settled."""
        self._current = Entry(change)
        self.entries.append(self._current)

    def follow(self, change: Change) -> None:
        """Says that the command waits for a change that is under way without a request of its own, until it is settled."""
        self.begin(change)
        self.entries[-1].requests.append(Request("the cluster", Outcome.UNDER_WAY))

    def advise(self, advice: str) -> None:
        """Replaces the advice of the present change, as when it is too late to withdraw it."""
        if self._current is not None:
            self._current.change = self._current.change._replace(advice=advice)

    def settle(self, outcome: Outcome) -> None:
        """Records how the present change has ended, as the command has seen it."""
        if self._current is not None:
            self._current.seen_outcome = outcome
            self._current = self._enclosing

    @contextmanager
    def carrying_out(self, title: str) -> Iterator[None]:
        """Encloses the steps of a change that the command carries out itself. It is done only if the block ends.

        Another change may begin within the block. Once that is settled, the requests are for this one again.
        """
        outer = self._enclosing
        self.begin(Change(title, has_steps=True))
        entry = self.entries[-1]
        self._enclosing = entry
        try:
            yield
            entry.seen_outcome = Outcome.DONE
        finally:
            self._enclosing = outer
            self._current = outer

    def forget(self) -> None:
        """Drops the record of the requests so far, which have turned out to be no change."""
        self.entries.clear()
        self._current = None

    @property
    def has_sent(self) -> bool:
        """Whether any request has left."""
        return any(entry.recipients_by_outcome() for entry in self.entries)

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
            request.outcome = _accepted(change)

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

    def admit_call(self, member: str) -> "Passage":
        """Returns the passage of a call to an agent, for the thread that will send it. Raises TimeIsUp."""
        from pgctl.rest.client import Passage  # noqa: PLC0415 - so `list` starts faster

        change, request = self._admit(member)
        return Passage(change.premises, partial(self._send_call, change, request))

    def _send_call(self, change: Change, request: Request, call: Callable[[], "CallResult"]) -> "CallResult | None":
        if not self._let_leave(request):
            return None
        result = call()
        if result.leaves_outcome_open:
            request.outcome = Outcome.UNKNOWN
        elif result.response is None:
            request.outcome = Outcome.NOT_SENT
        else:
            request.outcome = _accepted(change) if result.response.status < 300 else Outcome.REFUSED
        return result

    def _admit(self, recipient: str) -> tuple[Change, Request]:
        """Records a request that is not sent yet. One that belongs to no change gets its own. Raises TimeIsUp."""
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


def _accepted(change: Change) -> Outcome:
    if change.has_steps:
        return Outcome.UNFINISHED
    return Outcome.UNDER_WAY if change.is_followed else Outcome.DONE


def _too_late(change: Change) -> TimeIsUp:
    return TimeIsUp(f"--timeout has expired before {change.title}")
