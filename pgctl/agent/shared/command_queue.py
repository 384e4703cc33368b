"""Commands for this member: put by the REST server's thread, taken by the loop.

The REST server has validated each as far as the published state allowed; nothing is judged here.
"""

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Generic

from pgctl.agent.shared.wakeup import Wakeup
from pgctl.model.values import json_values
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Instant
from pgctl.rest import schema
from pgctl.rest.operation import Operation, Q

TEXT = "text/plain; charset=utf-8"
JSON = "application/json"
_LONGEST_HEADER = 3000
"""Bytes. A proxy may refuse an answer whose head has more than 4 kB."""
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
        fields = json_values.dump(error.failure._asdict())
        return cls(status, error.with_hint, headers={schema.FAILURE: fields} if len(fields) <= _LONGEST_HEADER else {})


class Refused(Exception):
    """Ends a request with this reply."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.reply = Reply(status, text)


@dataclass(frozen=True, slots=True)
class Command(Generic[Q]):
    """A valid request for an operation.

    Any thread may call `reply` at any time. Only the first call counts, and at `deadline` the client gets 503. `query` holds
    the first value of each parameter. `requested_by` describes the sender. `may_name_programs` is true if the client is on
    this host or has logged in.
    """

    operation: Operation[Q, Any]
    body: Q
    reply: Callable[[Reply], None]
    deadline: Instant = Instant(0)
    requested_by: str = ""
    may_name_programs: bool = True
    query: Mapping[str, str] = field(default_factory=dict)


class CommandQueue:
    """Wakes the loop for each command."""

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
        """Removes the oldest command."""
        return self._commands.popleft() if self._commands else None

    @property
    def empty(self) -> bool:
        return not self._commands
