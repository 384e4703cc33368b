"""The steps of a drain. Each returns how far the drain has come, or raises PgctlError. `drain` chooses among them."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import ClassVar, NamedTuple

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import drain_conditions as conditions
from pgctl.cli.operations import drain_marks, member_operations, outcome, switchover
from pgctl.cli.operations.member_operations import MemberResult
from pgctl.cli.operations.procedure import Again, Detail, Observation, SentRequest, Sources, Step, Wait
from pgctl.cli.operations.switchover import Switchover
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.errors import ExitCode, OutcomeUnknown, PgctlError, RequestRefused
from pgctl.primitives.units import show_count, show_duration, show_list
from pgctl.rest import operations
from pgctl.rest.client import PendingCall
from pgctl.rest.operations import BeginDrain, Clients, EndSessions, NamedMember
from pgctl.verdict import reboot
from pgctl.verdict.reading import Reading

_BALANCERS_WITHIN = 480.0
"""Seconds. The agent waits for at most twelve checks of a load balancer, which are at most 35 s apart."""
_IDLE_FIRST = 3.0
"""For so many seconds only idle sessions are ended, because a pooler replaces those without an error for its client."""
_ASKED_EVERY = 0.5


class DrainOptions(NamedTuple):
    """The member is to be absent for `seconds`. With `has_own_etcd` its host may be needed for etcd's quorum."""

    name: str
    seconds: float
    grace: float
    has_own_etcd: bool

    def blockers(self, reading: Reading) -> tuple[str, ...]:
        """Returns the reasons why the cluster cannot spare the member's host."""
        unread = (reboot.ETCD_MEMBERS_UNREAD,) if self.has_own_etcd and not reading.etcd_members else ()
        return (*reboot.drain_blockers(reading, self.name), *unread)


class Stage(Enum):
    RESERVED = auto()
    NOT_MOVED = auto()
    """The switchover is known to have failed."""
    GIVEN_UP = auto()
    MOVED = auto()
    SERVED_BY_ANOTHER = auto()
    WITHOUT_ROLE = auto()
    CLIENTS_LEFT = auto()
    WITHOUT_CLIENTS = auto()
    COMPLETE = auto()
    WITHOUT_ADDRESS = auto()
    SPARED = auto()


class Departure(NamedTuple):
    """How the member's clients have left so far. `clients` is its agent's last answer, to a request at `asked_at`."""

    clients: Clients = Clients(0, 0, holds_address=False)
    asked_at: float | None = None
    began_at: float | None = None
    grace_began_at: float | None = None
    cut: frozenset[int] = frozenset()


class Reached(NamedTuple):
    """The result of a step. `note` is printed as the member's progress, and `problem` says why the drain is given up."""

    stage: Stage
    note: str = ""
    warnings: Sequence[str] = ()
    problem: str = ""
    departure: Departure = Departure()


@dataclass(frozen=True)
class DrainStep(Step[Reached]):
    """A step that `reaches` that stage if all goes well. Unless it says otherwise, it sends nothing and only waits."""

    reaches: ClassVar[Stage]
    options: DrainOptions

    @property
    def name(self) -> str:
        return self.options.name

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult] | PendingCall:
        return ()

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return Sources(Detail.KEYS if request.answers else Detail.GATE)


class Reserve(DrainStep):
    """It stores the mark. If another drain comes first, the cluster is judged again."""

    reaches = Stage.RESERVED

    def precondition(self, seen: Observation) -> None:
        if seen.store_error is not None:
            raise seen.store_error
        if reasons := self.options.blockers(seen.reading):
            raise RequestRefused(
                self._refusal(seen), detail="; ".join(reasons), hint=f"`{seen.reading.command('status')}` says more."
            )
        if staying := conditions.staying_standbys(self.name, seen.reading):
            detail = f"Patroni would keep {show_list(staying)} streaming from it, by the tag replicatefrom"
            raise RequestRefused(self._refusal(seen), detail=detail, hint="Remove that tag for now, and reload Patroni.")

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        context.hint_if_interrupted = (
            f"Run the same command again to continue, or `{seen.reading.command('undrain', self.name)}`."
        )
        request = BeginDrain(self.name, self.options.seconds, tuple(seen.keys.drains))
        return (drain_marks.send(context, seen.keys, self.name, operations.BEGIN_DRAIN, request),)

    def end(self, seen: Observation, request: SentRequest) -> Again | Reached:
        return drain_marks.again_if_contended(seen, request.answers[0], self._refusal(seen)) or Reached(self.reaches)

    def _refusal(self, seen: Observation) -> str:
        return f"{self.name} of {seen.keys.scope} cannot be drained"


class MovePrimary(DrainStep):
    reaches = Stage.MOVED

    @property
    def _switchover(self) -> Switchover:
        return Switchover(FailoverRequest(self.name))

    def titles(self) -> tuple[str, str]:
        return self._switchover.titles()

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult] | PendingCall:
        return self._switchover.send(context, seen)

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return self._switchover.sources(seen, request)

    def phases(self, seen: Observation, request: SentRequest) -> Mapping[str, str]:
        return self._switchover.phases(seen, request)

    def withdrawal(self, seen: Observation, request: SentRequest | None) -> Sequence[str]:
        return self._switchover.withdrawal(seen, request)

    def end(self, seen: Observation, request: SentRequest) -> Wait | Reached:
        result = self._switchover.end(seen, request)
        if isinstance(result, Wait):
            return result
        problem = switchover.describe(seen.keys.scope, "switchover", result)
        if result.code is ExitCode.UNKNOWN:
            raise OutcomeUnknown(problem)
        return Reached(self.reaches) if result.code is ExitCode.DONE else Reached(Stage.NOT_MOVED, problem=problem)


@dataclass(frozen=True)
class GiveUp(DrainStep):
    """It removes the mark, so that the member is in service as before."""

    reaches = Stage.GIVEN_UP
    problem: str

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        return (drain_marks.remove(context, seen.keys, self.name),)

    def end(self, seen: Observation, request: SentRequest) -> Again | Reached:
        again = drain_marks.again_if_contended(seen, request.answers[0], f"could not end the drain of {self.name}")
        return again or Reached(self.reaches, problem=self.problem)


@dataclass(frozen=True)
class AwaitService(DrainStep):
    reaches = Stage.SERVED_BY_ANOTHER
    before: Cluster

    def end(self, seen: Observation, request: SentRequest) -> Wait | Reached:
        service = outcome.judge_service(self.before, (), seen)
        if isinstance(service, Wait):
            return service
        if service.missing is not None:
            raise OutcomeUnknown(f"the command stopped waiting, because {service.missing}")
        return Reached(self.reaches, warnings=service.warnings)


@dataclass(frozen=True)
class AwaitRoles(DrainStep):
    reaches = Stage.WITHOUT_ROLE
    before: Cluster

    def end(self, seen: Observation, request: SentRequest) -> Wait | Reached:
        note = "it gets no new readers, and is not promoted or synchronous"
        return conditions.wait_for(partial(conditions.role_to_give_up, self.before), self.name, seen) or Reached(
            self.reaches, note
        )


@dataclass(frozen=True)
class SendClientsAway(DrainStep):
    """It is repeated: first until the load balancers have noticed, and then until no session is left."""

    reaches = Stage.WITHOUT_CLIENTS
    so_far: Departure

    def precondition(self, seen: Observation) -> Wait | None:
        is_too_soon = self.so_far.asked_at is not None and seen.now - self.so_far.asked_at < _ASKED_EVERY
        return seen.wait("clients", f"{self.name} still has clients", _ASKED_EVERY) if is_too_soon else None

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        request = EndSessions(after_balancers=True)
        if self.so_far.grace_began_at is not None:
            waited = seen.now - self.so_far.grace_began_at
            grace = self.options.grace
            request = EndSessions(in_use=waited >= grace, just_begun=waited >= _IDLE_FIRST, grace=grace)
        member = seen.picture.members[self.name].member
        return (member_operations.call(context, member, operations.END_SESSIONS, request),)

    def end(self, seen: Observation, request: SentRequest) -> Reached:
        clients = request.answers[0].read(operations.END_SESSIONS)
        if clients is None:
            raise PgctlError(f"could not end the sessions on {self.name}", detail=str(request.answers[0].failure))
        began_at = self.so_far.began_at or request.at
        grace_began_at = None if clients.balancers else self.so_far.grace_began_at or request.at
        departure = Departure(clients, request.at, began_at, grace_began_at, self.so_far.cut.union(clients.cut))
        if grace_began_at is None:
            awaited = f"the load balancer at {show_list(clients.balancers or ())}"
            note = f"waiting until {awaited} has noticed"
            deadline = began_at + _BALANCERS_WITHIN
        elif clients.left:
            awaited = show_count(clients.left, "session")
            note = f"waiting up to {show_duration(self.options.grace)} for {awaited}"
            deadline = grace_began_at + self.options.grace + conditions.STEP_WITHIN
        else:
            return Reached(self.reaches, warnings=list(self._warnings(departure)), departure=departure)
        if seen.now >= (seen.time_limit or deadline):
            raise OutcomeUnknown(f"the command stopped waiting for {awaited} on {self.name}")
        return Reached(Stage.CLIENTS_LEFT, note, departure=departure)

    def _warnings(self, departure: Departure) -> Iterator[str]:
        """Yields one for each way in which clients have lost work, or may."""
        clients = departure.clients
        if clients.balancers is None:
            yield f"the agent of {self.name} is too old to observe load balancers: they may still send readers"
        if departure.cut:
            yield (
                f"{self._transactions(len(departure.cut))} outlasted the connection, "
                "which a load balancer or the client closed. "
                "HAProxy does that with `on-marked-down shutdown-sessions`, whatever --grace says"
            )
        if long := clients.interrupted - clients.short:
            yield f"{self._transactions(long)} outlasted --grace, and had to be ended"
        if clients.short:
            yield f"{self._transactions(clients.short)} began during --grace, and had to be ended with it"

    def _transactions(self, count: int) -> str:
        return f"{show_count(count, 'transaction')} on {self.name}"


class Complete(DrainStep):
    """Only now does the virtual address leave the member's host, because that cuts the sessions through it."""

    reaches = Stage.COMPLETE

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        return (drain_marks.send(context, seen.keys, self.name, operations.COMPLETE_DRAIN, NamedMember(self.name)),)

    def end(self, seen: Observation, request: SentRequest) -> Again | Reached:
        problem = f"could not change the drain of {self.name}"
        return drain_marks.again_if_contended(seen, request.answers[0], problem) or Reached(self.reaches)


class AwaitAddress(DrainStep):
    reaches = Stage.WITHOUT_ADDRESS

    def end(self, seen: Observation, request: SentRequest) -> Wait | Reached:
        note = "the virtual address has left its host"
        return conditions.wait_for(conditions.why_address_not_moved, self.name, seen) or Reached(self.reaches, note)


class JudgeAgain(DrainStep):
    """The cluster may have lost another member meanwhile."""

    reaches = Stage.SPARED

    def end(self, seen: Observation, request: SentRequest) -> Reached:
        if seen.store_error is not None:
            raise seen.store_error
        if reasons := self.options.blockers(seen.reading):
            raise PgctlError(f"the host of {self.name} must stay up", detail="; ".join(reasons))
        return Reached(self.reaches)
