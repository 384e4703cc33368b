"""An operation is something that an agent can be asked to do. Client and agent use the same row for it. Pure.

The core's rows are in `operations`, and each feature has a module of that name.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Generic, NamedTuple, TypeVar, cast

from pgctl.model.values import json_values
from pgctl.model.values.json_codec import Form
from pgctl.rest import bodies

Q = TypeVar("Q")
A = TypeVar("A")

Document = Mapping[str, object]
DOCUMENT: Form[Document] = Form(lambda body: body or None, problem="the body is an empty object")
NO_BODY: Form[None] = Form(lambda _: None)
ANY_VALUE = object()
"""In a verb, this stands for any value of a field of the request."""


class Level(IntEnum):
    """What an account may do."""

    NOTHING = 0  # join: the request has its own token
    READ = 1
    OPERATE = 2  # switchover, failover, restart, reinitialize, forget, reload, check an upgrade
    ADMINISTER = 3  # settings, too


@dataclass(frozen=True, eq=False)
class Operation(Generic[Q, A]):
    """Q is the type of the request, and A that of the answer. An answer of the type `str` is plain text."""

    method: str
    path: str
    level: Level
    request: type[Q] | Form[Q]
    answer: type[A] | Form[A]
    within: float | None = None
    """Seconds after which the agent answers 503. None stands for one TTL, unless the handler's check sets a limit."""
    verb: Document = field(default_factory=dict)
    """The fields of the body that tell it from the other operations with this method and path."""
    needs_login: bool = False
    """An API without accounts accepts it only from its own host."""

    def is_meant_by(self, body: Document) -> bool:
        """Returns whether the body has this operation's verb. Raises ValueError if a field of that has a wrong type."""
        return all(
            bool(body.get(name)) if value is ANY_VALUE else bodies.read_field(type(value) | None, body, name) == value
            for name, value in self.verb.items()
        )

    def is_dry_run(self, request: Q) -> bool:
        """Returns whether the request only asks what would happen."""
        return bool(self.verb.get("dry_run") or getattr(request, "dry_run", False))

    def write_request(self, request: Q) -> Document | None:
        """Returns the body. It has no field at its default, because an earlier release may refuse what it does not know."""
        fields = self.request.write(request) if isinstance(self.request, Form) else bodies.write_without_defaults(request)
        verb = {name: value for name, value in self.verb.items() if value is not ANY_VALUE}
        return None if fields is None and not verb else {**verb, **json_values.fields(fields)}

    def write_answer(self, answer: A) -> object:
        return self.answer.write(answer) if isinstance(self.answer, Form) else bodies.write(answer)

    def read_answer(self, text: str) -> A | None:
        """Returns the answer in the body of a successful reply, or None if that is anything else."""
        value = text if self.answer is str else json_values.mapping(json_values.load(text))
        with suppress(ValueError):
            return None if value is None else cast(A, bodies.read(self.answer, value))
        return None


class DryRun(NamedTuple):
    dry_run: bool = False
