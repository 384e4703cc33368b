"""Asks agents to restart, start or stop their servers, and waits for the answers while there is a sign of that work.

That may take many minutes, and a firewall may drop the request or its answer without telling either end.
"""

from collections.abc import Callable, Sequence
from typing import Any

from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.model.members.member import Member
from pgctl.model.overview import restarts
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.explanation import NO_EXPLANATION, Explanation
from pgctl.model.settings.settings_table import Settings
from pgctl.primitives.errors import TimeIsUp
from pgctl.primitives.units import Seconds
from pgctl.rest.calls import ApiCall
from pgctl.rest.operation import Operation, Q
from pgctl.rest.pending import PendingCall

_POLL_INTERVAL = Seconds(1.0)
_ANSWER_WITHIN = 10.0
"""An agent's answer counts as lost so many seconds after the end of its work."""


def send(
    context: CommandContext,
    settings: Settings,
    members: Sequence[Member],
    operation: Operation[Q, Any],
    request: Q,
    timeout: float,
    reports_end: Callable[[Explanation], bool] = lambda _: False,
) -> list[MemberResult]:
    """Sends the request to all at once, and returns their results. `reports_end` tells that a member has carried it out."""
    # An agent needs a cycle to take the request up, and a synchronous standby two more to be released.
    begins_within = 3 * settings.loop_wait + settings.retry_timeout + _ANSWER_WITHIN

    def await_answer(member: Member, pending: PendingCall) -> MemberResult:
        worked_at = context.clock.now()
        while (answer := pending.answer(_POLL_INTERVAL)) is None:
            if context.seconds_until_timeout() < -_POLL_INTERVAL:
                return MemberResult(member.name, Outcome.UNKNOWN, "--timeout has expired before its answer")
            try:
                # An explanation takes two requests, so a slow agent may answer only the one for its status in time.
                (status,) = member_operations.ask_status(context, [member])
                explanation = member_operations.explain(context, member)[0] if status.answered else NO_EXPLANATION
            except TimeIsUp:  # the request's own answer may still have come
                continue
            if job_step := member_operations.describe_job_step(explanation):
                context.print_progress(member.name, job_step)
            now = context.clock.now()
            if explanation.running_job is not None or {status.state, explanation.state} & restarts.IN_TRANSITION:
                worked_at = now
            elif now > worked_at + _ANSWER_WITHIN and reports_end(explanation):
                # Its event has the result, as for a restart that has outlasted its request.
                return MemberResult(member.name, Outcome.UNKNOWN, "its answer was lost", answer=ApiAnswer.RESTART_UNFINISHED)
            elif now > worked_at + begins_within:
                work = operation.path.removeprefix("/")
                return MemberResult(member.name, Outcome.UNKNOWN, f"no answer has come, and no {work} is seen under way")
        return member_operations.read_answer(answer)

    calls = [ApiCall.for_operation(member, operation, request) for member in members]
    pending_calls = [context.client.begin(call, budget=context.budget(timeout)) for call in calls]
    return list(map(await_answer, members, pending_calls))
