"""This module has the steps of a drain, which takes a member out of service. `drain.Draining` chooses among them.

Each step returns the `Stage` that it has reached, or raises PgctlError. The *mark* is the entry in the DCS that says that
the member is drained. The *virtual address* is the cluster's virtual IP address, which one host holds at a time.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import ClassVar, NamedTuple

from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations.drain import drain_conditions as conditions
from pgctl.cli.operations.drain import drain_marks
from pgctl.cli.operations.switchover import switchover
from pgctl.cli.operations.switchover.switchover import StepBySwitchover
from pgctl.cli.procedures import member_operations, outcome
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Again, Detail, Observation, SentRequest, Sources, Step, Wait
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, RequestRefused
from pgctl.primitives.units import show_count, show_duration, show_list
from pgctl.rest import operations
from pgctl.rest.operations import BeginDrain, Clients, EndSessions, NamedMember
from pgctl.rest.pending import PendingCall
from pgctl.verdict import reboot

_LOAD_BALANCER_TIMEOUT = 480.0
"""Seconds. The agent waits for at most twelve checks of a load balancer, which are at most 35 s apart."""
_IDLE_ONLY_PERIOD = 3.0
"""For so many seconds only idle sessions are ended, because a pooler replaces those without an error for its client."""
_REQUEST_INTERVAL = 0.5
"""Seconds between two requests to end the sessions."""
_BECAME_LEADER = "it has become the leader meanwhile, and no switchover was announced"


class DrainOptions(NamedTuple):
    """The member `name` is to be out of service for `seconds`. Its open transactions get `grace` seconds to end."""

    name: str
    seconds: float
    grace: float
    may_switch_over: bool = True
    """Whether a switchover was announced. Without that, a member that has become the leader meanwhile is not drained."""


class Stage(Enum):
    """This says how far a drain has come."""

    RESERVED = auto()
    """The mark is stored in the DCS."""
    NOT_MOVED = auto()
    """The switchover is known to have failed."""
    GIVEN_UP = auto()
    """The mark is removed again, after a failed switchover."""
    MOVED = auto()
    """Another member has become the leader."""
    SERVED_BY_ANOTHER = auto()
    """The new primary accepts writes, and the standbys stream from it."""
    WITHOUT_ROLE = auto()
    """The member is neither a synchronous standby nor another standby's upstream."""
    CLIENTS_REMAIN = auto()
    """The member still has sessions, or a load balancer may still send it clients."""
    WITHOUT_CLIENTS = auto()
    COMPLETE = auto()
    """The mark says that the drain is complete."""
    WITHOUT_ADDRESS = auto()
    """The virtual address has left the member's host."""
    SPARED = auto()
    """A last check has shown that the cluster does not need the host."""


class Departure(NamedTuple):
    """This records how far the clients have left. `clients` is the agent's last answer, to a request sent at `asked_at`."""

    clients: Clients = Clients(left=0, interrupted=0, holds_address=False)
    asked_at: float | None = None
    began_at: float | None = None
    """When the agent was first asked to end the sessions."""
    grace_began_at: float | None = None
    """When the last load balancer had stopped sending clients. --grace counts from then."""
    cut_pids: frozenset[int] = frozenset()
    """The backends whose connection a load balancer or the client closed during a query."""


class Reached(NamedTuple):
    """The result of a step. `note` is printed as the member's progress, and `problem` says why the drain is given up."""

    stage: Stage
    note: str = ""
    warnings: Sequence[str] = ()
    problem: str = ""
    departure: Departure = Departure()


@dataclass(frozen=True)
class DrainStep(Step[Reached]):
    """The base of all steps of a drain. By default a step sends nothing, and only waits."""

    reaches: ClassVar[Stage]
    """The stage that the drain is in once this step has succeeded."""
    title: ClassVar[str] = ""
    """The title of the step's change, if it makes one, with {} for the member's name."""
    options: DrainOptions

    @property
    def name(self) -> str:
        return self.options.name

    def change(self, seen: Observation) -> Change | None:
        return Change(self.title.format(self.name)) if self.title else None

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult] | PendingCall:
        return ()

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        """A step that has sent a request is judged by the answer. One that only waits needs the whole cluster's state."""
        return Sources(Detail.KEYS if request.answers else Detail.DCS_SERVERS)


class Reserve(DrainStep):
    """This step stores the mark, if the cluster can spare the host. If another drain comes first, it checks again."""

    reaches = Stage.RESERVED
    title = "the beginning of the drain of {}"

    def precondition(self, seen: Observation) -> None:
        seen.require_dcs()
        if reasons := reboot.drain_blockers(seen.reading, self.name):
            raise RequestRefused(
                self._refusal_message(seen), detail="; ".join(reasons), hint=f"`{seen.reading.command('status')}` says more."
            )
        if seen.keys.leader_name == self.name and not self.options.may_switch_over:
            raise RequestRefused(self._refusal_message(seen), detail=_BECAME_LEADER, hint="Run the command again.")
        if staying_standbys := conditions.standbys_that_would_stay(self.name, seen.reading):
            detail = f"Patroni would keep {show_list(staying_standbys)} streaming from it, by the tag replicatefrom"
            raise RequestRefused(
                self._refusal_message(seen), detail=detail, hint="Remove that tag for now, and reload Patroni."
            )
        silent_receivers = conditions.receivers_without_agent(self.name, seen.reading)
        if stranded := [standby.name for standby in silent_receivers if standby.streams]:
            detail = f"{show_list(stranded)} may keep streaming from it, because no agent is seen to run there"
            hint = (
                "Start that agent, open its port to this host, or stop its server. "
                "If its host was just lost, try again after wal_sender_timeout."
            )
            raise RequestRefused(self._refusal_message(seen), detail=detail, hint=hint)

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        # `beside` names the drains that the precondition has allowed for. The agent refuses if there is a further one.
        request = BeginDrain(self.name, self.options.seconds, beside=tuple(seen.keys.drains))
        return (drain_marks.send(context, seen.keys, self.name, operations.BEGIN_DRAIN, request),)

    def end(self, seen: Observation, request: SentRequest) -> Again | Reached:
        return drain_marks.again_if_contended(seen, request.answers[0], self._refusal_message(seen)) or Reached(self.reaches)

    def _refusal_message(self, seen: Observation) -> str:
        return f"{self.name} of {seen.keys.scope} cannot be drained"


class MovePrimary(StepBySwitchover[Reached], DrainStep):
    """This step switches over to another member, if the drained one is the leader."""

    reaches = Stage.MOVED

    @property
    def leader(self) -> str:
        return self.name

    def precondition(self, seen: Observation) -> Wait | Reached | None:
        obstacle = self.await_replay(seen) if self.options.may_switch_over else _BECAME_LEADER
        return Reached(Stage.NOT_MOVED, problem=obstacle) if isinstance(obstacle, str) else obstacle

    def outcome(self, result: Reached) -> tuple[Outcome, str]:
        return (Outcome.DONE if result.stage is Stage.MOVED else Outcome.FAILED), ""

    def end(self, seen: Observation, request: SentRequest) -> Wait | Reached:
        result = self.switchover_step(seen, request).end(seen, request)
        if isinstance(result, Wait):
            return result
        problem = switchover.describe(seen.keys.scope, "switchover", result)
        if result.outcome is Outcome.UNKNOWN:
            raise OutcomeUnknown(problem)
        return Reached(self.reaches) if result.outcome is Outcome.DONE else Reached(Stage.NOT_MOVED, problem=problem)


@dataclass(frozen=True)
class GiveUp(DrainStep):
    """This step removes the mark after a failed switchover, so that the member is in service as before."""

    reaches = Stage.GIVEN_UP
    title = "the end of the drain of {}"
    problem: str

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        return (drain_marks.remove(context, seen.keys, self.name),)

    def end(self, seen: Observation, request: SentRequest) -> Again | Reached:
        again = drain_marks.again_if_contended(seen, request.answers[0], f"could not end the drain of {self.name}")
        return again or Reached(self.reaches, problem=self.problem)


@dataclass(frozen=True)
class AwaitService(DrainStep):
    """This step waits until the cluster serves again after the switchover."""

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
    """This step waits until the member is no synchronous standby, and no other standby streams from it."""

    reaches = Stage.WITHOUT_ROLE
    before: Cluster

    def end(self, seen: Observation, request: SentRequest) -> Wait | Reached:
        note = "it gets no new readers, and is not promoted or synchronous"
        wait = conditions.wait_for(partial(conditions.why_still_needed, self.before), self.name, seen)
        return wait or Reached(self.reaches, note)


@dataclass(frozen=True)
class SendClientsAway(DrainStep):
    """This step has the agent end the sessions. It is repeated until no load balancer sends clients, and none remain.

    Each repetition sends one request, which ends more sessions as time passes:

    1. None, while a load balancer may still send clients to the member. The grace period begins after that.
    2. The sessions that are between two transactions.
    3. After `_IDLE_ONLY_PERIOD`, also those that have just begun a transaction.
    4. After the grace period, all sessions.
    """

    reaches = Stage.WITHOUT_CLIENTS
    title = "the ending of sessions on {}"
    departure: Departure

    def precondition(self, seen: Observation) -> Wait | None:
        is_too_soon = self.departure.asked_at is not None and seen.now - self.departure.asked_at < _REQUEST_INTERVAL
        return seen.wait_at_most("clients", f"{self.name} still has clients", _REQUEST_INTERVAL) if is_too_soon else None

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        request = EndSessions(after_balancers=True)
        if self.departure.grace_began_at is not None:
            waited = seen.now - self.departure.grace_began_at
            grace = self.options.grace
            request = EndSessions(in_use=waited >= grace, just_begun=waited >= _IDLE_ONLY_PERIOD, grace=grace)
        member = seen.picture.members[self.name].member
        return (member_operations.call(context, member, operations.END_SESSIONS, request),)

    def end(self, seen: Observation, request: SentRequest) -> Reached:
        clients = request.answers[0].read(operations.END_SESSIONS)
        if request.answers[0].outcome is Outcome.UNKNOWN:
            raise member_operations.unconfirmed(request.answers[0])
        if clients is None:
            raise PgctlError(f"could not end the sessions on {self.name}", detail=str(request.answers[0].failure))
        began_at = self.departure.began_at or request.at
        grace_began_at = None
        if not clients.balancers:
            grace_began_at = self.departure.grace_began_at or request.at
        departure = Departure(
            clients,
            asked_at=request.at,
            began_at=began_at,
            grace_began_at=grace_began_at,
            cut_pids=self.departure.cut_pids.union(clients.cut),
        )
        if grace_began_at is None:  # a load balancer may still send clients
            awaited = f"the load balancer at {show_list(clients.balancers)}"
            note = f"waiting until {awaited} has noticed"
            deadline = began_at + _LOAD_BALANCER_TIMEOUT
        elif clients.left:
            awaited = show_count(clients.left, "session")
            note = f"waiting up to {show_duration(self.options.grace)} for {awaited}"
            deadline = grace_began_at + self.options.grace + conditions.STEP_TIMEOUT
        else:
            return Reached(self.reaches, warnings=list(self._warnings(departure)), departure=departure)
        if seen.now >= (seen.time_limit or deadline):  # --timeout replaces the step's own deadline
            raise OutcomeUnknown(f"the command stopped waiting for {awaited} on {self.name}")
        return Reached(Stage.CLIENTS_REMAIN, note, departure=departure)

    def _warnings(self, departure: Departure) -> Iterator[str]:
        """Yields a warning for each way in which clients have lost work, or still may."""
        clients = departure.clients
        if departure.cut_pids:
            yield (
                f"{self._describe_transactions(len(departure.cut_pids))} outlasted the connection, "
                "which a load balancer or the client closed. "
                "HAProxy does that with `on-marked-down shutdown-sessions`, whatever --grace says"
            )
        # `short` counts the interrupted transactions that had run for less than the grace period.
        if long_transactions := clients.interrupted - clients.short:
            yield f"{self._describe_transactions(long_transactions)} outlasted --grace, and had to be ended"
        if clients.short:
            yield f"{self._describe_transactions(clients.short)} began during --grace, and had to be ended with it"

    def _describe_transactions(self, count: int) -> str:
        return f"{show_count(count, 'transaction')} on {self.name}"


class Complete(DrainStep):
    """This step marks the drain as complete. Only now may the virtual address move, because that cuts its sessions."""

    reaches = Stage.COMPLETE
    title = "the completion of the drain of {}"

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        return (drain_marks.send(context, seen.keys, self.name, operations.COMPLETE_DRAIN, NamedMember(self.name)),)

    def end(self, seen: Observation, request: SentRequest) -> Again | Reached:
        problem = f"could not change the drain of {self.name}"
        return drain_marks.again_if_contended(seen, request.answers[0], problem) or Reached(self.reaches)


class AwaitAddress(DrainStep):
    """This step waits until another host has the virtual address."""

    reaches = Stage.WITHOUT_ADDRESS

    def end(self, seen: Observation, request: SentRequest) -> Wait | Reached:
        note = "the virtual address has left its host"
        return conditions.wait_for(conditions.why_address_not_moved, self.name, seen) or Reached(self.reaches, note)


class JudgeAgain(DrainStep):
    """This step checks once more that the host may go down, because another member may have failed meanwhile."""

    reaches = Stage.SPARED

    def end(self, seen: Observation, request: SentRequest) -> Reached:
        seen.require_dcs()
        if reasons := reboot.drain_blockers(seen.reading, self.name):
            raise PgctlError(f"the host of {self.name} must stay up", detail="; ".join(reasons))
        return Reached(self.reaches)
