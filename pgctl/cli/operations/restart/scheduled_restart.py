"""The step that has a member's agent restart its server at a later time."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import DEFAULT_TIMEOUT, CommandContext
from pgctl.cli.operations.restart.restart_turn import RestartServer, Turn
from pgctl.cli.output import times
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Detail, Observation, SentRequest, Sources, Wait
from pgctl.rest import operations
from pgctl.rest.operations import Restart

_UNKNOWN_FIELD = 400
_ALREADY_SCHEDULED = 409
"""These are HTTP statuses of an agent's answer."""


@dataclass(frozen=True)
class ScheduleRestart(RestartServer):
    """This step schedules one member's restart.

    When the time has come, the member's agent waits for the members that go before it, and checks the conditions itself.
    The request's field `in_turn` asks for that waiting. Patroni rejects the field.
    """

    def change(self, seen: Observation) -> Change:
        flush = shlex.join(("pgctl", "flush", seen.keys.scope, self.member.name, "restart"))
        advice = f"`pgctl list` shows what is scheduled, and `{flush}` cancels it."
        return Change(self.options.title(seen.keys.scope, self.member.name), Outcome.SCHEDULED, advice)

    def precondition(self, seen: Observation) -> Wait | Turn | None:
        why_stop = next((turn.why_stop for turn in self.earlier if turn.why_stop), None)
        return None if why_stop is None else Turn.skipped(self.member.name, why_stop, stops=True)

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult]:
        """Schedules the restart. If the agent rejects the field `in_turn`, asks again without, and returns both answers."""

        def ask(request: Restart) -> MemberResult:
            timeout = seen.keys.settings.ttl + DEFAULT_TIMEOUT  # an agent drops a request after a ttl
            answer = member_operations.call(context, self.member, operations.RESTART, request, timeout)
            # An agent gives this answer last, so the former schedule is deleted only for a request that is valid.
            if answer.status != _ALREADY_SCHEDULED or not self.options.force:
                return answer
            with context.outbox.requesting(Change(f"the cancellation of the former schedule of {self.member.name}")):
                cancellation = member_operations.call(context, self.member, operations.CANCEL_RESTART, None)
            if cancellation.outcome is Outcome.UNKNOWN:  # it could arrive late, and delete the new schedule
                return cancellation
            return member_operations.call(context, self.member, operations.RESTART, request, timeout)

        # Only in its turn does a leader check that a standby has tried its pending settings.
        in_turn = self._takes_turns or (self.member.name == seen.keys.leader_name and not self.options.leader_only)
        request = self._request(seen)
        first_answer = ask(request._replace(in_turn=in_turn))
        if not in_turn or first_answer.status != _UNKNOWN_FIELD:
            return (first_answer,)
        second_answer = ask(request)
        if self._takes_turns and second_answer.outcome is Outcome.SCHEDULED:
            context.warn(
                f"{second_answer.member} runs Patroni or an earlier pgctl, so it will not wait for its turn. "
                f"Give it a time of its own: `pgctl restart {second_answer.member} --force --scheduled TIME`."
            )
        return first_answer, second_answer

    def _request(self, seen: Observation) -> Restart:
        """Returns the request. If only standbys were announced, one that has become the leader by then does not restart."""
        names = {self.member.name, *self.later, *(turn.result.member for turn in self.earlier)}
        is_for_standbys = seen.keys.leader_name is not None and seen.keys.leader_name not in names
        return self.options.request._replace(role="replica") if is_for_standbys else self.options.request

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return Sources(Detail.KEYS)

    def end(self, seen: Observation, request: SentRequest) -> Turn:
        assert self.options.scheduled_at is not None
        answer = request.answers[-1]
        if answer.status == _ALREADY_SCHEDULED:
            return Turn(answer._replace(text="another restart is scheduled; --force replaces it"))
        if answer.outcome is not Outcome.SCHEDULED:
            return Turn.of(answer)
        time_text = times.to_text(self.options.scheduled_at)
        waits_for_turn = self._takes_turns and len(request.answers) == 1  # a second request was sent without `in_turn`
        when = f"in its turn, from {time_text} on" if waits_for_turn else f"at {time_text}"
        return Turn(
            answer._replace(text=f"restarts at {time_text}", sentence=f"The server on {answer.member} will restart {when}.")
        )

    @property
    def _takes_turns(self) -> bool:
        """Whether the command schedules other members' restarts too."""
        return bool(self.earlier or self.later)
