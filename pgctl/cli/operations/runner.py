"""This module carries out the steps of a `procedure`: it reads the cluster, sends requests, waits, and shows progress.

It also updates the message that Ctrl-C would print. It decides nothing.
"""

import shlex
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import dcs_poll, survey
from pgctl.cli.operations import member_operations
from pgctl.cli.operations.member_operations import MemberResult
from pgctl.cli.operations.procedure import Again, Detail, Observation, Procedure, R, SentRequest, Sources, Step, Wait
from pgctl.model.members.member import Member
from pgctl.model.overview import restarts
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.rest.client import ApiCall, PendingCall
from pgctl.rest.operation import Operation, Q
from pgctl.verdict.reading import Reading

# A change in the DCS is noticed at once, but the members' answers have to be polled. Most waits are short, so the runner
# polls fast for the first seconds of a wait.
_FAST_POLL_INTERVAL = Seconds(0.25)
_SLOW_POLL_INTERVAL = Seconds(1.0)
_FAST_POLL_PERIOD = 5.0


class Runner:
    """This is one run of a procedure on one cluster. `seen` is its latest observation."""

    def __init__(self, context: CommandContext, cluster: Cluster, answers: Iterable[PeerStatus] = ()) -> None:
        """Begins with what the command has read already."""
        self._context = context
        time_limit = None if context.options.timeout is None else context.deadline()
        reading = Reading(cluster.scope, self._wall_time(), cluster, answers=tuple(answers))
        self.seen = Observation(reading, context.clock.now(), time_limit)

    def run(
        self, procedure: Procedure[R], report: Callable[[R], None] = lambda _: None, detail: Detail = Detail.STATUSES
    ) -> list[R]:
        """Takes the steps that the procedure chooses, calls `report` with each result, and returns all results.

        While a precondition waits, the step is chosen again from each reading, so it is always one for the present cluster.
        """
        results: list[R] = []

        def choose(seen: Observation) -> Wait | Step[R] | R | None:
            step = procedure(seen, results)
            obstacle = None if step is None else step.precondition(seen)
            return step if obstacle is None else obstacle

        # `chosen` is a step that may be sent now, or the result of one whose precondition has ruled it out.
        while (chosen := self._poll(self._noting_restarts(choose), lambda: Sources(detail))) is not None:
            result = self._carry_out(chosen) if isinstance(chosen, Step) else chosen
            if isinstance(result, Again):
                self._show_wait(result.wait)
                self._context.clock.sleep(_FAST_POLL_INTERVAL)
                continue
            self._context.withdrawal_hint = ""
            self.seen = replace(self.seen, waits={})
            results.append(result)
            report(result)
        return results

    def wait(
        self,
        condition: Callable[[Observation], Wait | R],
        detail: Detail = Detail.STATUSES,
        explained: Sequence[Member] = (),
    ) -> R:
        """Reads the cluster until the condition gives a result, and returns that."""
        result = self._poll(self._noting_restarts(condition), lambda: Sources(detail, explained))
        self.seen = replace(self.seen, waits={})
        return result

    def take(self, step: Step[R]) -> R:
        """Carries out a single step, and returns its result. It skips the precondition, which the command has checked."""
        result = self._carry_out(step)
        assert not isinstance(result, Again), "only `run` can choose again"
        return result

    def _carry_out(self, step: Step[R]) -> R | Again:
        """Sends the step's request, and polls until its end condition gives a result. Each phase is printed once."""
        context = self._context
        self._note_withdrawal(step, None)
        requested, not_begun = step.titles()
        if requested:
            context.sent_requests[:] = [requested]
            context.not_begun = not_begun
            context.print_status(f"waiting for the {requested}" + (f", then for the {not_begun}" if not_begun else ""))
        sent_at = context.clock.now()
        answers_or_call = step.send(context, self.seen)
        answers = () if isinstance(answers_or_call, PendingCall) else answers_or_call
        request = SentRequest(sent_at, self.seen.reading, answers, was_answered_at_once=bool(answers))
        printed_phases: set[str] = set()

        def sources() -> Sources:
            nonlocal request
            # The answer is taken before the reading, so that the reading is never the older of the two.
            if isinstance(answers_or_call, PendingCall) and (answer := answers_or_call.answer(Seconds(0.001))) is not None:
                request = request._replace(answers=(member_operations.read_answer(answer),))
            return step.sources(self.seen, request)

        def end(seen: Observation) -> Wait | Again | R:
            self._note_withdrawal(step, request)
            for key, sentence in step.phases(seen, request).items():
                if key not in printed_phases:
                    printed_phases.add(key)
                    context.print_message(f"{seen.now - sent_at:6.1f}s  {sentence}")
            return step.end(seen, request)

        return self._poll(end, sources)

    def _noting_restarts(self, condition: Callable[[Observation], R]) -> Callable[[Observation], R]:
        """Wraps a condition so that each observation first records which members are restarting.

        It is used only while no request of this run is under way, so somebody else has requested these restarts.
        """

        def note_and_check(seen: Observation) -> R:
            self.seen = replace(seen, restarted=seen.restarted | restarts.restarting_members(seen.picture.cluster))
            return condition(self.seen)

        return note_and_check

    def _poll(self, condition: Callable[[Observation], Wait | R], sources: Callable[[], Sources]) -> R:
        """Reads the cluster until the condition returns something other than a Wait, and returns that."""
        context = self._context
        began = context.clock.now()
        while isinstance(result := condition(self._observe(sources())), Wait):
            self._show_wait(result)
            pause = _FAST_POLL_INTERVAL if context.clock.now() - began < _FAST_POLL_PERIOD else _SLOW_POLL_INTERVAL
            if self.seen.store_error is None:
                context.wait_for_change(self.seen.keys, pause)
            else:
                context.clock.sleep(pause)
        context.print_status("")
        return result

    def _show_wait(self, wait: Wait) -> None:
        """Prints what is waited for, and remembers the wait's progress for the next observation."""
        self.seen = replace(self.seen, waits={**self.seen.waits, wait.subject: wait.progress})
        for name, note in wait.notes.items():
            self._context.print_progress(name, note)
        self._context.print_status(f"waiting, because {wait.reason}")

    def _observe(self, sources: Sources) -> Observation:
        context = self._context
        keys = self.seen.keys
        store_error = None
        try:
            keys = context.read_cluster(keys.scope)
        except StoreUnreachable as error:
            store_error = error
        reading = self._ask_members(keys, sources)
        answers = member_operations.explain(context, *sources.explained)
        explanations = {
            str(member.name): explanation for member, explanation in zip(sources.explained, answers, strict=True)
        }
        now = context.clock.now()
        self.seen = replace(self.seen, reading=reading, now=now, store_error=store_error, explanations=explanations)
        return self.seen

    def _ask_members(self, keys: Cluster, sources: Sources) -> Reading:
        if sources.detail is Detail.DCS_SERVERS:
            return survey.ask_members(self._context, keys)
        if sources.detail is Detail.VERDICT:
            return survey.ask_members(self._context, keys, poll_dcs=dcs_poll.skip)
        reading = Reading(keys.scope, self._wall_time(), keys)
        if sources.detail is Detail.KEYS:
            return reading
        members_by_name = {member.name: member for member in (*sources.explained, *keys.members)}
        return replace(reading, answers=member_operations.ask_status(self._context, list(members_by_name.values())))

    def _wall_time(self) -> datetime:
        return datetime.fromtimestamp(self._context.clock.wall(), UTC)

    def _note_withdrawal(self, step: Step[R], request: SentRequest | None) -> None:
        """Sets the hint, printed after Ctrl-C, that says how the step's request can still be withdrawn."""
        flush_arguments = step.withdrawal(self.seen, request)
        command = shlex.join(("pgctl", "flush", self.seen.keys.scope, *flush_arguments))
        self._context.withdrawal_hint = (
            f"Until the server begins to stop, `{command}` withdraws it." if flush_arguments else ""
        )


def call_with_progress(
    context: CommandContext, member: Member, operation: Operation[Q, Any], request: Q, timeout: float
) -> MemberResult:
    """Sends a request that takes long, and prints what the member's job waits for until the answer comes."""
    pending = context.client.begin(ApiCall.for_operation(member, operation, request), budget=context.budget(timeout))
    while (answer := pending.answer(_SLOW_POLL_INTERVAL)) is None:
        if not context.quiet:
            (explanation,) = member_operations.explain(context, member)
            if job_step := member_operations.describe_job_step(explanation):
                context.print_progress(member.name, job_step)
    return member_operations.read_answer(answer)
