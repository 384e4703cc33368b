"""This module defines the parts of a *procedure*: a command that changes members step by step, and waits. It does no I/O.

A procedure is a pure function that chooses the next `Step`, from an `Observation` of the cluster and the results so far. A
step has a precondition, a request and an end condition. A condition returns a result, or a `Wait` if it does not hold yet.
The `runner` reads, sends, waits and prints. `preview` calls the same function without sending anything, for --dry-run and
for the confirmation prompt.

No condition blocks. One that has to wait returns what `Observation.wait` gives it, and is called again with the next
observation. Once the time is up that gives a `TimeUp`, which is no result: the condition must say what follows from it.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Generic, NamedTuple, NoReturn, TypeVar

from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.model.members.member import Member
from pgctl.model.overview.pictures import Picture
from pgctl.model.reports.explanation import Explanation
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.premises import Premises
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant
from pgctl.rest.pending import PendingCall
from pgctl.verdict.reading import Reading

R = TypeVar("R")
"""The type of a step's result."""


class Detail(Enum):
    """This says how much the runner reads for an observation. Each level includes the ones above it."""

    KEYS = auto()
    """The cluster's keys in the DCS."""
    STATUSES = auto()
    """The status of every member that has a key."""
    VERDICT = auto()
    """All that `pgctl status` asks of the members."""
    DCS_SERVERS = auto()
    """Also the state of the DCS's servers, because their quorum may depend on a member's host."""


class Sources(NamedTuple):
    """This says what the runner reads for a condition."""

    detail: Detail = Detail.STATUSES
    explained: Sequence[Member] = ()
    """These members are also asked what they are doing, as by `pgctl explain`."""


class Progress(NamedTuple):
    """This is the moment at which a wait began or last made progress. The wait's time limit counts from it."""

    at: Instant
    reading: Reading
    """What was read of the cluster at that moment."""
    distances: Mapping[str, int]
    """The smallest distance from the goal that each member has had so far, such as the bytes of WAL to replay."""


class Wait(NamedTuple):
    """A condition does not hold yet, and there is time left. Only the methods of `Observation` make one."""

    subject: str
    """This key identifies the wait from one observation to the next, so that its time keeps running."""
    reason: str
    """A terminal shows this on its last line, after "waiting, because"."""
    progress: Progress
    notes: Mapping[str, str]
    """A line of progress for each member, by name. It is printed whenever it changes."""

    def or_else(self, _result: object) -> "Wait":
        return self


class TimeUp:
    """A condition does not hold, and its time is up. It is neither true nor false, so nobody can take it for success."""

    def __init__(self, reason: str) -> None:
        self.reason = reason
        """What was still missing, to follow "because"."""

    def or_else(self, result: R) -> R:
        """Returns the result that the condition has if its time is up."""
        return result

    def __bool__(self) -> NoReturn:
        raise TypeError("a wait whose time is up is neither true nor false")


class Again(NamedTuple):
    """The request has not made its change. After this wait, the procedure chooses its next step again."""

    wait: Wait
    outcome: Outcome = Outcome.REFUSED


class SentRequest(NamedTuple):
    """This is a step's request after it was sent."""

    at: Instant
    before: Reading
    """The last reading of the cluster before the request was sent."""
    answers: Sequence[MemberResult]
    """This is empty until the answer has come."""
    was_answered_at_once: bool
    """`Step.send` has returned the answers itself, and not a call that was still pending."""

    @property
    def keys(self) -> Cluster:
        """The cluster as the DCS showed it before the request."""
        assert self.before.cluster is not None, "the runner keeps the last keys"
        return self.before.cluster


@dataclass(frozen=True)
class Observation:
    """This is what the runner has just read, and what has happened so far. Parameters of this type are called `seen`."""

    reading: Reading
    now: Instant
    time_limit: Instant | None = None
    """The moment at which --timeout expires, if that option is given."""
    store_error: StoreUnreachable | None = None
    """Why the DCS could not be read. `keys` is then from the last successful read."""
    explanations: Mapping[str, Explanation] = field(default_factory=dict)
    """What the agents of the members in `Sources.explained` say that they are doing, by name."""
    restarted: frozenset[str] = frozenset()
    """These members were seen restarting on somebody else's request."""
    without_stream: frozenset[str] = frozenset()
    """These standbys lacked their stream before any such restart, and have not been seen with it since."""
    waits: Mapping[str, Progress] = field(default_factory=dict)
    """The progress of each wait that has begun since the last step ended, by `Wait.subject`."""

    @property
    def keys(self) -> Cluster:
        """The cluster as its keys in the DCS show it."""
        assert self.reading.cluster is not None, "the runner keeps the last keys"
        return self.reading.cluster

    @property
    def picture(self) -> Picture:
        """The cluster as the DCS and the members' answers show it together."""
        return self.reading.picture

    @property
    def is_time_up(self) -> bool:
        """Whether --timeout has expired."""
        return self.time_limit is not None and self.now >= self.time_limit

    @property
    def dcs_problem(self) -> str | None:
        """A clause if the DCS has not answered. No member is to blame for what the last keys lack then."""
        return None if self.store_error is None else f"the DCS does not answer ({self.store_error})"

    def require_dcs(self) -> "Observation":
        """Returns this observation if the DCS has answered. Raises StoreUnreachable."""
        if self.store_error is not None:
            raise self.store_error
        return self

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
        blames: bool = False,
        notes: Mapping[str, str] | None = None,
    ) -> Wait | TimeUp:
        """Returns a Wait, or a TimeUp once there was no progress for `patience` seconds. --timeout replaces that limit.

        `distances` says how far each member is from the goal, such as the bytes of WAL to replay. It is progress if one of
        them is smaller than ever before, or if the caller passes `is_at_work` because an agent reports ongoing work.
        If the caller `blames` a member for the TimeUp, an earlier --timeout gives none, but ends the command.
        `subject`, `reason` and `notes` become the fields of the Wait.
        """
        progress = self._progress(subject, distances or {}, is_at_work=is_at_work)
        deadline = progress.at + patience if self.time_limit is None else self.time_limit
        if blames:
            deadline = max(deadline, progress.at + patience)
        return Wait(subject, reason, progress, notes or {}) if self.now < deadline else TimeUp(reason)

    def wait_at_most(
        self,
        subject: str,
        reason: str,
        longest: float,
        *,
        distances: Mapping[str, int] | None = None,
        notes: Mapping[str, str] | None = None,
    ) -> Wait | None:
        """Returns a Wait for something that may never come, or None after `longest` seconds of no progress.

        Only the whole wait shows that it does not come. So --timeout does not shorten it, but ends the command.
        """
        progress = self._progress(subject, distances or {}, is_at_work=False)
        return Wait(subject, reason, progress, notes or {}) if self.now < progress.at + longest else None

    def wait_for_details(
        self, subject: str, reason: str, longest: float, *, distances: Mapping[str, int] | None = None
    ) -> Wait | None:
        """Waits as `wait_at_most` does, for something that only adds to a known result. --timeout ends this wait."""
        return None if self.is_time_up else self.wait_at_most(subject, reason, longest, distances=distances)

    def _progress(self, subject: str, distances: Mapping[str, int], *, is_at_work: bool) -> Progress:
        progress = self.since(subject)
        shorter_distances = {
            name: distance for name, distance in distances.items() if distance < progress.distances.get(name, math.inf)
        }
        if shorter_distances or is_at_work:
            return Progress(self.now, self.reading, {**progress.distances, **shorter_distances})
        return progress


class Step(ABC, Generic[R]):
    """One request, with its conditions. Only `send` does I/O."""

    def precondition(self, seen: Observation) -> Wait | R | None:
        """Returns None if the request may be sent now, or the step's result if it must not be sent at all."""
        return None

    @abstractmethod
    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult] | PendingCall:
        """Sends the request. Returns the answers.

        A step that watches the cluster while its request is still under way returns the pending call instead.
        """

    @abstractmethod
    def end(self, seen: Observation, request: SentRequest) -> Wait | Again | R:
        """Returns the step's result once that is known."""

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        """Returns what is to be read next for the end condition."""
        return Sources()

    def phases(self, seen: Observation, request: SentRequest) -> Mapping[str, str]:
        """Returns a sentence for each phase that the request has reached, by the phase's name.

        The runner prints each phase's sentence once, with the seconds since the request.
        """
        return {}

    def change(self, seen: Observation) -> Change | None:
        """Returns what the step's request is for, or None if it changes nothing."""
        return None

    def premises(self, seen: Observation) -> Premises:
        """Returns what the agent is to check before it acts."""
        return Premises.of(seen.keys)

    def outcome(self, result: R) -> tuple[Outcome, str] | None:
        """Returns what the step's result says about its change and why, or None if the answers say all."""
        return None

    def withdrawal(self, seen: Observation, request: SentRequest | None) -> Sequence[str]:
        """Returns the arguments of the `pgctl flush` that withdraws the request, if one still can."""
        return ()


Procedure = Callable[[Observation, Sequence[R]], Step[R] | None]
"""A procedure returns the next step, or None when there is none left."""


def preview(procedure: Procedure[R], seen: Observation, success: Callable[[Step[R]], R]) -> list[R]:
    """Returns the results that the procedure would have if every request succeeded and every wait ended.

    `success` returns the result that a step has if it succeeds.
    """
    results: list[R] = []
    while (step := procedure(seen, results)) is not None:
        obstacle = step.precondition(seen)
        if obstacle is None or isinstance(obstacle, Wait):
            results.append(success(step))
        else:  # the precondition has ruled the step out, and gives its result
            results.append(obstacle)
    return results
