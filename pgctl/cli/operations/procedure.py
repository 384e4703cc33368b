"""The parts of a procedure, which is a command that changes members step by step and waits. It does no I/O.

A procedure is a pure function that chooses the next `Step`, from an `Observation` and the results so far. A step has a
precondition, a request and an end condition. A condition returns a result, or a `Wait`. The `runner` reads, sends, waits
and prints. `preview` calls the same function without sending anything, for --dry-run and for the question.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Generic, NamedTuple, TypeVar

from pgctl.cli.context import CommandContext
from pgctl.cli.operations.member_operations import MemberResult
from pgctl.model.members.member import Member
from pgctl.model.overview.pictures import Picture
from pgctl.model.reports.explanation import Explanation
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant
from pgctl.rest.client import PendingCall
from pgctl.verdict.reading import Reading

R = TypeVar("R")


class Detail(Enum):
    """What the runner reads, besides the keys in the DCS."""

    KEYS = auto()
    STATUSES = auto()
    """The status of every member that has a key."""
    VERDICT = auto()
    """All that `pgctl status` asks of the members."""
    GATE = auto()
    """Also the state of the DCS's servers, which may need a member's host."""


class Sources(NamedTuple):
    """What a condition needs to be read. The `explained` members are also asked what their agents are doing."""

    detail: Detail = Detail.STATUSES
    explained: Sequence[Member] = ()


class Progress(NamedTuple):
    """A wait began or last made progress `at` that time, with that `reading`. It has come as close as `distances`."""

    at: Instant
    reading: Reading
    distances: Mapping[str, int]


class Wait(NamedTuple):
    """A condition does not hold yet, and there is time left. Only `Observation.wait` and `wait_at_most` make one."""

    subject: str
    reason: str
    """It completes "waiting, because", on the last line of a terminal."""
    progress: Progress
    notes: Mapping[str, str]
    """Each member's line is printed when it changes."""


class Again(NamedTuple):
    """The request had no effect. After this wait, the procedure chooses its next step again."""

    wait: Wait


class SentRequest(NamedTuple):
    """A step's request was sent `at` that time, on the strength of the reading `before`."""

    at: Instant
    before: Reading
    answers: Sequence[MemberResult]
    """It is empty until the answer has come."""
    was_answered_at_once: bool

    @property
    def keys(self) -> Cluster:
        """The keys before the request."""
        assert self.before.cluster is not None, "the runner keeps the last keys"
        return self.before.cluster


@dataclass(frozen=True)
class Observation:
    """What the runner has just read, and what has happened so far. While there is a `store_error`, the keys are old ones."""

    reading: Reading
    now: Instant
    time_limit: Instant | None = None
    """The end of --timeout, if that is given."""
    store_error: StoreUnreachable | None = None
    explanations: Mapping[str, Explanation] = field(default_factory=dict)
    restarted: frozenset[str] = frozenset()
    """These members were seen restarting on somebody else's request."""
    waits: Mapping[str, Progress] = field(default_factory=dict)
    """The waits since the last result, by subject."""

    @property
    def keys(self) -> Cluster:
        assert self.reading.cluster is not None, "the runner keeps the last keys"
        return self.reading.cluster

    @property
    def picture(self) -> Picture:
        return self.reading.picture

    def answer(self, name: str) -> PeerStatus:
        """Returns the member's fresh answer, which says that it is unreachable if there is none."""
        return self.reading.answer_by_name.get(name) or PeerStatus(name, reachable=False)

    def since(self, subject: str) -> Progress:
        """Returns when the wait for that subject began or last made progress. That is now if it has not begun."""
        return self.waits.get(subject) or Progress(self.now, self.reading, {})

    def wait(
        self,
        subject: str,
        reason: str,
        patience: float,
        *,
        distances: Mapping[str, int] | None = None,
        is_at_work: bool = False,
        notes: Mapping[str, str] | None = None,
    ) -> Wait | None:
        """Returns a Wait, or None once there was no progress for `patience` seconds. --timeout takes the place of that.

        It is progress if one of the `distances` is smaller than ever before, or if an agent says that it `is_at_work`.
        """
        last = self.since(subject)
        gains = {name: left for name, left in (distances or {}).items() if left < last.distances.get(name, math.inf)}
        progress = Progress(self.now, self.reading, {**last.distances, **gains}) if gains or is_at_work else last
        deadline = progress.at + patience if self.time_limit is None else self.time_limit
        return Wait(subject, reason, progress, notes or {}) if self.now < deadline else None

    def wait_at_most(
        self,
        subject: str,
        reason: str,
        longest: float,
        *,
        distances: Mapping[str, int] | None = None,
        notes: Mapping[str, str] | None = None,
    ) -> Wait | None:
        """Returns a Wait for something that the procedure can do without. A long --timeout does not prolong it."""
        wait = self.wait(subject, reason, longest, distances=distances, notes=notes)
        return wait if wait is not None and self.now < wait.progress.at + longest else None


class Step(ABC, Generic[R]):
    """One request, with its conditions. Only `send` does I/O."""

    def precondition(self, seen: Observation) -> Wait | R | None:
        """Returns None if the request may be sent now, or the step's result if it must not be sent at all."""
        return None

    @abstractmethod
    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult] | PendingCall:
        """Sends the request. Returns the answers, or the call if its effect is to be followed before its answer."""

    @abstractmethod
    def end(self, seen: Observation, request: SentRequest) -> Wait | Again | R:
        """Returns the step's result once that is known."""

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        """Returns what is to be read next for the end condition."""
        return Sources()

    def phases(self, seen: Observation, request: SentRequest) -> Mapping[str, str]:
        """Returns a sentence for each phase that has been reached. Each key is printed once, with the seconds so far."""
        return {}

    def titles(self) -> tuple[str, str]:
        """Returns what Ctrl-C reports as requested and as not begun, such as "restart of db2". Either may be empty."""
        return "", ""

    def withdrawal(self, seen: Observation, request: SentRequest | None) -> Sequence[str]:
        """Returns the arguments of the `pgctl flush` that withdraws the request, if one still can."""
        return ()


Procedure = Callable[[Observation, Sequence[R]], Step[R] | None]
"""It returns the next step, or None when there is none left."""


def preview(procedure: Procedure[R], seen: Observation, success: Callable[[Step[R]], R]) -> list[R]:
    """Returns the results that the procedure would have if every request had its `success`. What it waits for will come."""
    results: list[R] = []
    while (step := procedure(seen, results)) is not None:
        obstacle = step.precondition(seen)
        results.append(success(step) if obstacle is None or isinstance(obstacle, Wait) else obstacle)
    return results
