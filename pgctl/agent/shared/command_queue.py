"""Passes commands from the REST server's thread to the loop, and defines the reply that a request gets.

The REST server has already validated each command, as far as the published state allowed. The queue checks nothing.
"""

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Generic

from pgctl.agent.shared.wakeup import Wakeup
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.premises import Premises
from pgctl.model.values import json_values
from pgctl.primitives.errors import NoReply, OutcomeUnknown, PgctlError
from pgctl.primitives.units import Instant
from pgctl.rest import schema
from pgctl.rest.operation import Operation, Q

TEXT = "text/plain; charset=utf-8"
JSON = "application/json"
_MAX_FAILURE_HEADER_BYTES = 3000
"""A longer header is left out, because a proxy may refuse an answer whose head has more than 4 kB."""
MAX_WAITING = 64
"""The most commands that may wait. More mean that the loop is stuck, and accepting them would only hide that."""


@dataclass(frozen=True, slots=True)
class Reply:
    """The answer to a request. Bodies are text; the server adds its own headers and Content-Length."""

    status: int
    body: str = ""
    content_type: str = TEXT
    headers: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def of_error(cls, status: int, error: PgctlError) -> "Reply":
        """Returns a reply with the error as its text. A header has the error's parts as JSON, for `pgctl` to read.

        An error that leaves open whether something was done gets 503 and says so, because a client takes any other text for
        a refusal.
        """
        fields = json_values.dump(error.failure._asdict())
        headers = {schema.FAILURE: fields} if len(fields) <= _MAX_FAILURE_HEADER_BYTES else {}
        if isinstance(error, OutcomeUnknown | NoReply):
            return cls(503, f"{ApiAnswer.OUTCOME_UNKNOWN}: {error.with_hint}", headers=headers)
        return cls(status, error.with_hint, headers=headers)


INTERNAL_ERROR = Reply(500, f"internal error, so {ApiAnswer.OUTCOME_UNKNOWN}: the member's log has the details")


class Refused(Exception):
    """Raising this ends a request, whose client then gets `reply`."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.reply = Reply(status, text)


@dataclass(frozen=True, slots=True)
class Command(Generic[Q]):
    """This is a validated request for an operation, on its way to the loop."""

    operation: Operation[Q, Any]
    body: Q
    reply: Callable[[Reply], None]
    """Sends the answer to the client. Any thread may call it at any time, and only the first call counts."""
    deadline: Instant = Instant(0)
    """The client gets 503 if there is no reply by then."""
    requested_by: str = ""
    """This describes the client, for the event history."""
    may_name_programs: bool = True
    """The request may name programs to run, because the client is on this host or has logged in."""
    query: Mapping[str, str] = field(default_factory=dict)
    """This has the first value of each parameter of the URL."""
    premises: Premises | None = None
    """What the client has read, and has based the command on."""


class CommandQueue:
    """Holds the commands in the order of their arrival, and wakes the loop for each."""

    def __init__(self, wakeup: Wakeup) -> None:
        self._wakeup = wakeup
        self._commands: deque[Command[Any]] = deque()

    def put(self, command: Command[Any]) -> bool:
        """Queues the command. Returns False if the queue is full."""
        if len(self._commands) >= MAX_WAITING:
            return False
        self._commands.append(command)
        self._wakeup.set()
        return True

    def take(self) -> Command[Any] | None:
        """Removes the oldest command and returns it, or None if none waits."""
        return self._commands.popleft() if self._commands else None

    @property
    def empty(self) -> bool:
        return not self._commands
