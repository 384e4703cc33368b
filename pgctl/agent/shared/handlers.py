"""How the agent answers an operation. The core's rows are in `agent.handlers`, and a feature's in its `Extension`."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple

from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.types.view import View
from pgctl.model.stored.failsafe import Ping
from pgctl.primitives.units import Instant, Wall
from pgctl.rest.operation import A, Operation, Q


class ChangeRequest(NamedTuple, Generic[Q]):
    """A request to change something, and the moment to judge it at."""

    body: Q
    snapshot: AgentSnapshot
    now: Instant
    wall: Wall


class TimeLimit(NamedTuple):
    """After `seconds` the client is answered 503 with `text`, in which `{}` stands for them."""

    seconds: float
    text: str = "no answer within {} seconds; the request may still be carried out"

    @property
    def reply(self) -> Reply:
        return Reply(503, self.text.format(round(self.seconds)))


@dataclass(frozen=True)
class Handler(Generic[Q, A]):
    """Each of the functions may raise Refused or PgctlError."""

    operation: Operation[Q, A]
    in_loop: Callable[[Any, Command[Q], View], Reply | None] | None = None
    """Runs between two cycles, and is given the `CommandExecutor`. It returns None if the reply comes later."""
    beside_loop: Callable[[SharedServices, Command[Q]], A] | None = None
    """Runs in a thread of its own, unless `in_loop` has replied."""
    check: Callable[[ChangeRequest[Q]], Reply | Ping | TimeLimit | None] | None = None
    """Judges the request by the published state, before it is queued. It is pure, and may reply itself."""
    turn: str = ""
    """Beside the loop, the operations of one path run one after the other. This names another path to take turns with."""


Handlers = Sequence[Handler[Any, Any]]
