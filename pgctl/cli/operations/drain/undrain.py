"""This module has the procedure of `pgctl undrain`, which puts a drained member back into service.

The *mark* is the record in the DCS which says that the member is drained. The procedure removes the mark, and then checks
that the member serves. Each step may be repeated.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto

from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations.drain import drain_conditions as conditions
from pgctl.cli.operations.drain import drain_marks
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Again, Detail, Observation, SentRequest, Sources, Step, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.model.settings.proxy_setting import READ_CHECK
from pgctl.primitives.errors import OutcomeUnknown, PgctlError


class Stage(Enum):
    """This is the result of a step: the mark is removed, or the member is known to serve."""

    UNMARKED = auto()
    IN_SERVICE = auto()


@dataclass(frozen=True)
class Undraining:
    """This is the procedure for one member."""

    name: str
    was_drained: bool
    should_wait: bool
    """Whether it waits for the host to be back and for the member to serve. Otherwise it only removes the mark."""

    def next_step(self, _seen: Observation, stages: Sequence[Stage]) -> Step[Stage] | None:
        if self.was_drained and not stages:
            return _RemoveMark(self)
        return _CheckService(self) if self.should_wait and Stage.IN_SERVICE not in stages else None

    def describe(self, scope: str) -> str:
        return f"{self.name} of {scope} is {'no longer' if self.was_drained else 'not'} drained"


@dataclass(frozen=True)
class _RemoveMark(Step[Stage]):
    """This step removes the mark. It is repeated if another write to the DCS came between."""

    undraining: Undraining

    def precondition(self, seen: Observation) -> Wait | None:
        """Waits until the host is back, because one that still boots must get no readers, and raise no alert."""
        if not self.undraining.should_wait:
            return None
        name = self.undraining.name
        hint = f"{name} stays drained. Try again, or end the drain at once with --no-wait."
        return conditions.wait_for(conditions.why_still_absent, name, seen, hint)

    def change(self, seen: Observation) -> Change:
        return Change(f"the end of the drain of {self.undraining.name}", advice="`pgctl list` shows the drains.")

    def outcome(self, result: Stage) -> tuple[Outcome, str]:
        return Outcome.DONE, ""

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        return (drain_marks.remove(context, seen.keys, self.undraining.name),)

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return Sources(Detail.KEYS)

    def end(self, seen: Observation, request: SentRequest) -> Again | Stage:
        problem = f"could not end the drain of {self.undraining.name}"
        return drain_marks.again_if_contended(seen, request.answers[0], problem) or Stage.UNMARKED


@dataclass(frozen=True)
class _CheckService(Step[Stage]):
    """This step waits until the member serves, and then sends a standby the load balancers' health check for reads."""

    undraining: Undraining

    def precondition(self, seen: Observation) -> Wait | Stage | None:
        name = self.undraining.name
        # A host that boots has no server yet, or refuses the connection to its agent. Only such a host is worth the wait.
        if not self.undraining.was_drained and name in seen.reading.listening and not seen.answer(name).unserved:
            problem = f"the server of {name} runs, but its agent does not answer"
            raise PgctlError(problem, detail=seen.answer(name).problem, hint=self._hint(seen))
        if wait := conditions.wait_for(conditions.why_not_serving, name, seen, self._hint(seen)):
            return wait
        is_standby = seen.keys.leader_name not in (None, name)
        is_kept_from_readers = (
            seen.picture.members[name].member.tags.noloadbalance or seen.answer(name).report.replay_delayed
        )
        # Only a standby that should get readers is sent the health check. Any other member is in service by now.
        return None if is_standby and not is_kept_from_readers else Stage.IN_SERVICE

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        call = member_operations.get_call(seen.picture.members[self.undraining.name].member, READ_CHECK)
        answers = context.client.call_all([call], budget=context.budget(3.0))
        return [member_operations.read_answer(answer) for answer in answers]

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return Sources(Detail.KEYS)

    def end(self, seen: Observation, request: SentRequest) -> Again | Stage:
        if request.answers[0].status == 200:
            return Stage.IN_SERVICE
        problem = f"{self.undraining.name} does not pass the health check for reads"
        return Again(conditions.wait_or_raise(seen, "reads", problem, self._hint(seen)))

    def _hint(self, seen: Observation) -> str:
        return f"{self.undraining.describe(seen.keys.scope)}. `pgctl status` says more."


def undrain(context: CommandContext, scope: str, name: str, *, wait: bool) -> tuple[Outcome, str]:
    """Ends the drain, and returns the outcome and its message. With `wait`, the member is in service by then.

    Raises PgctlError.
    """
    cluster = context.read_cluster(scope)
    undraining = Undraining(name, was_drained=name in cluster.drains, should_wait=wait)
    runner = Runner(context, cluster)
    try:
        runner.run(undraining.next_step, detail=Detail.DCS_SERVERS if wait else Detail.KEYS)
    except OutcomeUnknown as error:
        if context.outbox.has_changed is False:  # only a wait has ended, so the outcome is known
            raise PgctlError(error.message, detail=error.detail, hint=error.hint) from None
        raise
    description = undraining.describe(scope)
    leader = runner.seen.keys.leader_name
    outcome = Outcome.DONE if undraining.was_drained else Outcome.ALREADY
    if not wait:
        return outcome, f"{description}."
    if leader is None:
        status = runner.seen.reading.command("status")
        return outcome, f"{description}. The cluster has no leader: `{status}` says how it gets one."
    return outcome, f"{description}, and is {'the leader' if leader == name else 'in service'}."
