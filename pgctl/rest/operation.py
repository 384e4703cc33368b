"""Defines `Operation`, which describes one request that an agent can be sent. Client and agent share it. Pure.

The core's operations are in `operations`, and each feature has a module of that name. Several operations may have the same
method and path. Their *verb* then tells them apart: some fixed fields of the body, such as `{"step": "begin"}`.

The type of a request or an answer is usually a named tuple with the fields of the JSON body. For any other body it is a
`Form`, which has a function to read the body and one to write it.
"""

import math
from collections.abc import Mapping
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
"""A body that is any JSON object but an empty one."""
NO_BODY: Form[None] = Form(lambda _: None)
ANY_VALUE = object()
"""In a verb, this stands for any value of the field that is not empty."""


class Level(IntEnum):
    """What an account may do."""

    NOTHING = 0  # enough for the request of a joining host, which has a token of its own
    READ = 1
    OPERATE = 2  # switchover, failover, restart, reinitialize, forget, reload, check an upgrade
    ADMINISTER = 3  # settings, too


@dataclass(frozen=True, eq=False)
class Operation(Generic[Q, A]):
    """One kind of request. Q is the type of the request, and A that of the answer, where `str` means plain text."""

    method: str
    path: str
    level: Level
    """The least level that the sender's account needs."""
    request: type[Q] | Form[Q]
    answer: type[A] | Form[A]
    within: float | None = None
    """The seconds after which the agent stops waiting for the result, and answers 503.

    None stands for one TTL of the leader lock, unless the agent derives a limit from the request when it validates that.
    """
    verb: Document = field(default_factory=dict)
    """The fields of the body that tell this operation from the others with the same method and path."""
    needs_login: bool = False
    """If the API has no accounts, it accepts this operation only from its own host."""
    is_question: bool = False
    """It changes nothing, whatever its method is."""
    usually_within: float = math.inf
    """After so many seconds without an answer a question is asked once more, because the answer was probably lost."""

    def is_meant_by(self, body: Document) -> bool:
        """Returns whether the body has this operation's verb. Raises ValueError if a field of the verb has a wrong type."""
        for name, expected in self.verb.items():
            if expected is ANY_VALUE:
                matches = bool(body.get(name))
            else:
                matches = bodies.read_field(type(expected) | None, body, name) == expected
            if not matches:
                return False
        return True

    def is_dry_run(self, request: Q) -> bool:
        """Returns whether the request only asks what would happen."""
        return bool(self.verb.get("dry_run") or getattr(request, "dry_run", False))

    def may_change_something(self, request: Q) -> bool:
        return not (self.is_question or self.is_dry_run(request))

    def write_request(self, request: Q) -> Document | None:
        """Returns the body, which has the verb and the request's fields, or None if the operation has neither.

        Fields at their default are omitted, because Patroni and the last release may refuse unknown ones.
        """
        fields = self.request.write(request) if isinstance(self.request, Form) else bodies.write_without_defaults(request)
        verb = {name: value for name, value in self.verb.items() if value is not ANY_VALUE}
        return None if fields is None and not verb else {**verb, **json_values.fields(fields)}

    def write_answer(self, answer: A) -> object:
        return self.answer.write(answer) if isinstance(self.answer, Form) else bodies.write(answer)

    def read_answer(self, text: str) -> A | None:
        """Returns the answer in the body of a successful reply, or None if that is anything else."""
        value = text if self.answer is str else json_values.mapping(json_values.load(text))
        if value is None:
            return None
        try:
            return cast(A, bodies.read(self.answer, value))
        except ValueError:
            return None


class DryRun(NamedTuple):
    dry_run: bool = False
