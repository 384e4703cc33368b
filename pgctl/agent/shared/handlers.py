"""Defines a `Handler`, which says how the agent checks and carries out one operation of the REST API.

The core's handlers are listed in `agent.handlers`, and a feature's in its `Extension`.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple

from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.requests import premises
from pgctl.ha.types.view import View
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.failsafe import Ping
from pgctl.primitives.units import Instant, Wall
from pgctl.rest.operation import A, Operation, Q


class ChangeRequest(NamedTuple, Generic[Q]):
    """This is the body of a request to change something, with the published state and the time at which it is checked."""

    body: Q
    snapshot: AgentSnapshot
    now: Instant
    wall: Wall


class TimeLimit(NamedTuple):
    """If a command has no reply after `seconds`, the client gets 503 with `text`, in which `{}` stands for the seconds."""

    seconds: float
    text: str = f"no answer within {{}} seconds; {ApiAnswer.MAY_STILL_HAPPEN}"

    @property
    def reply(self) -> Reply:
        return Reply(503, self.text.format(round(self.seconds)))


@dataclass(frozen=True)
class Handler(Generic[Q, A]):
    """Names the functions that serve one operation. Each of them may raise Refused or PgctlError."""

    operation: Operation[Q, A]
    in_loop: Callable[[Any, Command[Q], View], Reply | None] | None = None
    """Runs between two cycles, and is given the `CommandExecutor`. It returns None if the reply comes later."""
    beside_loop: Callable[[SharedServices, Command[Q]], A] | None = None
    """Runs in a thread of its own, unless `in_loop` has replied."""
    check: Callable[[ChangeRequest[Q]], Reply | Ping | TimeLimit | None] | None = None
    """Checks the request against the published state, before it is queued. It does no I/O.

    A `Reply` is sent at once, and a `Ping` is answered with a failsafe promise. Otherwise the command is queued, with the
    returned `TimeLimit` or the usual one.
    """
    turn: str = ""
    """The `beside_loop` calls for one URL path run one at a time. If this names another path, they share its lock."""
    contradiction: premises.Check = premises.against_any_request
    """Says which changes of the cluster contradict the premises of a command."""


Handlers = Sequence[Handler[Any, Any]]
