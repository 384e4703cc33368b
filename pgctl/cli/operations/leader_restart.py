"""The leader's turn with `restart --switchover`: another member becomes the leader, and this one comes back as a standby.

The switchover stops and starts that server, so it needs no further restart. A refused switchover leaves it running. So does
pgctl's agent in a standby cluster, where the former leader then has an ordinary turn.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import switchover
from pgctl.cli.operations.member_operations import MemberResult, RequestOutcome
from pgctl.cli.operations.procedure import Again, Observation, SentRequest, Sources, Wait
from pgctl.cli.operations.restart_turn import RestartServer, Turn, current_cluster
from pgctl.cli.operations.switchover import Switchover
from pgctl.cli.operations.switchover_course import SwitchoverResult
from pgctl.model.event_history.events import EventKind, WriteDowntime
from pgctl.model.failover import sync_eligibility
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.membership import is_streaming
from pgctl.model.wal import lsns
from pgctl.primitives.errors import ExitCode, PgctlError
from pgctl.primitives.units import show_duration, version_number
from pgctl.rest.client import PendingCall

_SYNCHRONOUS_WITHIN = 20.0
"""Seconds for a restarted standby to make progress. It reports that within a `loop_wait`, and the leader acts in another."""
_EVENT_HISTORY_WITHIN = 5.0
"""Seconds for the new leader to record the write downtime."""


@dataclass(frozen=True)
class RestartBySwitchover(RestartServer):
    """The step that restarts the leader's server as a standby."""

    @property
    def _switchover(self) -> Switchover:
        return Switchover(FailoverRequest(self.member.name))

    def precondition(self, seen: Observation) -> Wait | Turn | None:
        name = self.member.name
        if obstacle := super().precondition(seen) or _await_synchronous_standby(seen):
            return obstacle
        leader = current_cluster(seen).member(name)
        is_new_enough = self.options.version and seen.answer(name).version >= version_number(self.options.version)
        if is_new_enough or (self.options.pending and leader is not None and not leader.pending_restart):
            return Turn.not_needed(name)
        why = blocker(seen)
        return None if why is None else Turn(MemberResult(name, RequestOutcome.REFUSED, why))

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult] | PendingCall:
        return self._switchover.send(context, seen)

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        return self._switchover.sources(seen, request)

    def phases(self, seen: Observation, request: SentRequest) -> Mapping[str, str]:
        return self._switchover.phases(seen, request)

    def withdrawal(self, seen: Observation, request: SentRequest | None) -> Sequence[str]:
        return self._switchover.withdrawal(seen, request)

    def end(self, seen: Observation, request: SentRequest) -> Wait | Again | Turn:
        name = self.member.name
        moved = self._switchover.end(seen, request)
        if isinstance(moved, Wait):
            return moved
        if moved.code is ExitCode.DONE and name in moved.late:
            text = f"{ApiAnswer.RESTART_FAILED}: {moved.detail}"
            return Turn.of(MemberResult(name, RequestOutcome.FAILED, text, answer=ApiAnswer.RESTART_FAILED))
        has_kept_running = (
            request.keys.settings.standby_cluster is not None and not request.before.answer_by_name[name].patroni
        )
        if (
            moved.code is ExitCode.DONE
            and has_kept_running
            and (wait := seen.wait("standby", f"{name} is a standby now", 1.0))
        ):
            return Again(wait)
        if moved.code is ExitCode.DONE:
            downtime = _write_downtime(request.keys, seen.keys)
            is_final = downtime.min_s == downtime.max_s
            wait = (
                None
                if is_final
                else seen.wait_at_most("downtime", "the downtime is not recorded yet", _EVENT_HISTORY_WITHIN)
            )
            return wait or Turn.of(_restarted_as_standby(name, moved, downtime.max_s), request.keys)
        if seen.keys.leader_name not in (None, name) and (wait := seen.wait("faster", "another run was faster", 1.0)):
            return Again(wait)
        outcome = RequestOutcome.UNKNOWN if moved.code is ExitCode.UNKNOWN else RequestOutcome.FAILED
        return Turn.of(MemberResult(name, outcome, switchover.describe(seen.keys.scope, "switchover", moved)))


def blocker(seen: Observation) -> str | None:
    """Returns why a switchover is not possible, or None if it is."""
    request = FailoverRequest(seen.keys.leader_name)
    try:
        switchover.check_request(seen.keys, request, seen.reading.answer_by_name, seen.reading.now)
    except PgctlError as error:
        return error.with_hint
    return None


def _await_synchronous_standby(seen: Observation) -> Wait | None:
    """Waits until a standby could take over. One that has just restarted is not synchronous until it has caught up."""
    cluster = seen.keys
    standbys = [each for each in cluster.members if each.name != cluster.leader_name and not each.tags.nofailover]
    is_ready = any(is_streaming(each) and cluster.sync.is_standby(each.name) for each in standbys)
    if is_ready or not standbys or not cluster.synchronous or cluster.settings.pause:
        return None
    able = [each for each in standbys if sync_eligibility.may_confirm(cluster, each)]
    lags = {str(each.name): lsns.lag(cluster.status.optime, each.xlog_location) for each in able if each.xlog_location}
    patience = _SYNCHRONOUS_WITHIN + 2 * cluster.settings.loop_wait
    notes = {cluster.leader_name or "": "waiting until a standby is synchronous again"}
    return seen.wait("synchronous standby", "no standby is synchronous", patience, distances=lags, notes=notes)


def _write_downtime(before: Cluster, now: Cluster) -> WriteDowntime:
    """Returns the bounds of the switchover's write downtime, as far as the event history has them."""
    known = {(event.at, event.member) for event in before.event_history.events}
    news = [
        each
        for each in now.event_history.events
        if each.what == EventKind.SWITCHOVER and (each.at, each.member) not in known
    ]
    return (news[-1].refused if news else None) or WriteDowntime(0, None)


def _restarted_as_standby(name: str, moved: SwitchoverResult, downtime: float | None) -> MemberResult:
    text = f"restarted as a standby: {moved.detail}"
    sentence = f"The server on {name} was restarted as a standby, and {moved.detail}."
    if downtime is not None:
        text += f"; writes waited {show_duration(downtime)}"
        sentence += f" Writes paused for about {show_duration(downtime)}."
    return MemberResult(name, RequestOutcome.DONE, text, sentence=sentence)
