"""This module has the leader's turn in `restart --switchover`: it hands over, and comes back as a standby.

The switchover stops and starts the leader's server, so that needs no further restart. If the switchover is refused, the
server keeps running. In a standby cluster, pgctl's agent switches over without stopping the server, so the former leader
then has an ordinary turn.

A *turn* is one member's part in a rolling restart, and a `Turn` says how it has ended. `seen.wait` returns a `Wait` until
its time is up, and then a `TimeUp` (see `procedure`).
"""

from dataclasses import dataclass

from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.operations.restart.restart_turn import RestartServer, Turn, current_cluster
from pgctl.cli.operations.switchover import switchover
from pgctl.cli.operations.switchover.switchover import StepBySwitchover
from pgctl.cli.operations.switchover.switchover_course import SwitchoverResult
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Again, Observation, SentRequest, Wait
from pgctl.model.event_history.events import EventKind, WriteDowntime
from pgctl.model.failover import sync_candidate, sync_eligibility
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.membership import is_streaming
from pgctl.model.wal import lsns
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import show_duration

_CATCH_UP_PATIENCE = 20.0
"""Seconds for a restarted standby to make progress.

Two `loop_wait` are added: one for the standby to report its position, and one for the leader to make it synchronous.
"""
_DOWNTIME_RECORD_TIMEOUT = 5.0
"""Seconds for the new leader to record the write downtime."""


@dataclass(frozen=True)
class RestartBySwitchover(StepBySwitchover[Turn], RestartServer):
    """The step that restarts the leader's server as a standby."""

    @property
    def leader(self) -> str:
        return self.member.name

    def change(self, seen: Observation) -> Change:
        return RestartServer.change(self, seen)._replace(once_accepted=Outcome.UNDER_WAY)

    def precondition(self, seen: Observation) -> Wait | Turn | None:
        """Returns None if the switchover may be requested now, a Wait, or the turn of a leader that is not restarted."""
        name = self.member.name
        if obstacle := super().precondition(seen):
            return obstacle
        leader = current_cluster(seen).member(name)
        # An agent checks --pg-version and --pending for a restart, but not for a switchover, so they are checked here.
        is_no_longer_pending = self.options.pending and leader is not None and not leader.pending_restart
        if self.options.is_new_enough(seen.answer(name)) or is_no_longer_pending:
            return Turn.not_needed(name)
        why = _await_synchronous_standby(seen) or blocker(seen) or self.await_replay(seen)
        if isinstance(why, Wait):
            return why
        return None if why is None else Turn(MemberResult(name, Outcome.REFUSED, why))

    def end(self, seen: Observation, request: SentRequest) -> Wait | Again | Turn:
        """Waits for the switchover to end, and turns its result into that of a restart."""
        name = self.member.name
        result = self.switchover_step(seen, request).end(seen, request)
        if isinstance(result, Wait):
            return result
        if result.outcome is Outcome.DONE:
            return self._end_after_switchover(seen, request, result)
        # The switchover has failed. If another `pgctl restart` has moved the primary meanwhile, the step is chosen again.
        has_other_leader = seen.keys.leader_name not in (None, name)
        if has_other_leader and (wait := seen.wait_at_most("faster", "another run was faster", 1.0)):
            return Again(wait)
        outcome = Outcome.UNKNOWN if result.outcome is Outcome.UNKNOWN else Outcome.FAILED
        return Turn.of(MemberResult(name, outcome, switchover.describe(seen.keys.scope, "switchover", result)))

    def _end_after_switchover(
        self, seen: Observation, request: SentRequest, result: SwitchoverResult
    ) -> Wait | Again | Turn:
        """Returns how the turn ends after a successful switchover, once the write downtime is recorded."""
        name = self.member.name
        if name in result.late:  # the former leader does not stream from the new one
            text = f"{ApiAnswer.RESTART_FAILED}: {result.detail}"
            return Turn.of(MemberResult(name, Outcome.FAILED, text, answer=ApiAnswer.RESTART_FAILED))
        is_standby_cluster = request.keys.settings.standby_cluster is not None
        # In a standby cluster, only Patroni restarts the former leader's server during a switchover.
        has_kept_running = is_standby_cluster and not request.before.answer_by_name[name].patroni
        if has_kept_running and (wait := seen.wait_at_most("standby", f"{name} is a standby now", 1.0)):
            return Again(wait, Outcome.UNFINISHED)  # the procedure now chooses an ordinary restart for it
        downtime = _write_downtime(request.keys, seen.keys)
        is_recorded = downtime.min_s == downtime.max_s  # the two bounds meet once the new leader has recorded it
        if not is_recorded:
            wait = seen.wait_for_details("downtime", "the downtime is not recorded yet", _DOWNTIME_RECORD_TIMEOUT)
            if wait:
                return wait
        return Turn.of(_success_result(name, result, downtime.max_s), before=request.keys)


def blocker(seen: Observation, *, final: bool = False) -> str | None:
    """Returns why a switchover is not possible, or None if it is. With `final` no standby is expected to catch up."""
    request = sync_candidate.request_to_hand_over(seen.keys, seen.keys.leader_name)
    try:
        switchover.check_request(seen.keys, request, seen.reading.answer_by_name, seen.reading.now, final=final)
    except PgctlError as error:
        return error.with_hint
    return None


def _await_synchronous_standby(seen: Observation) -> Wait | None:
    """Waits until a standby could take over. One that has just restarted is not synchronous until it has caught up."""
    cluster = seen.keys
    standbys = [member for member in cluster.members if member.name != cluster.leader_name and not member.tags.nofailover]
    has_synchronous_standby = any(is_streaming(member) and cluster.sync.is_standby(member.name) for member in standbys)
    eligible = [member for member in standbys if sync_eligibility.may_confirm(cluster, member)]
    if sync_candidate.request_to_hand_over(cluster, cluster.leader_name).candidate:  # the request makes it synchronous
        return None
    # Waiting cannot help if no promotable standby may be synchronous, without synchronous mode, or in maintenance mode.
    if has_synchronous_standby or not eligible or not cluster.synchronous or cluster.settings.pause:
        return None
    lags = {
        str(member.name): lsns.lag(cluster.status.optime, member.xlog_location)
        for member in eligible
        if member.xlog_location
    }
    patience = _CATCH_UP_PATIENCE + 2 * cluster.settings.loop_wait
    notes = {cluster.leader_name or "": "waiting until a standby is synchronous again"}
    wait = seen.wait("synchronous standby", "no standby is synchronous", patience, distances=lags, notes=notes, blames=True)
    return wait.or_else(None)  # `blocker` then says why no standby can take over


def _write_downtime(before: Cluster, after: Cluster) -> WriteDowntime:
    """Returns the bounds of the switchover's write downtime, as far as the event history has them."""
    earlier_events = {(event.at, event.member) for event in before.event_history.events}
    new_switchovers = [
        event
        for event in after.event_history.events
        if event.what == EventKind.SWITCHOVER and (event.at, event.member) not in earlier_events
    ]
    recorded_downtime = new_switchovers[-1].refused if new_switchovers else None  # for how long writes were refused
    return recorded_downtime or WriteDowntime(min_s=0, max_s=None)


def _success_result(name: str, result: SwitchoverResult, downtime: float | None) -> MemberResult:
    text = f"restarted as a standby: {result.detail}"
    sentence = f"The server on {name} was restarted as a standby, and {result.detail}."
    if downtime is not None:
        text += f"; writes waited {show_duration(downtime)}"
        sentence += f" Writes paused for about {show_duration(downtime)}."
    return MemberResult(name, Outcome.DONE, text, sentence=sentence)
