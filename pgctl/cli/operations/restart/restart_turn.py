"""This module has one member's *turn* in a rolling restart: when it may begin, and how it ends. Only `send` does I/O.

Runs that begin at the same time, such as cron jobs on each host, go through the members together. Each run asks the same
member, which restarts once and answers the other runs that nothing is pending.

A *limit* is a parameter such as max_connections, which must not be lower on a standby than on its primary. So a standby can
restart with a lowered limit only after the primary has, and after it has replayed that change. Until then the limit is
*blocked* on that standby. Any other pending change is *testable*: a standby restarts with it before the primary does, and so
*tries* whether a server starts with it. A change is a parameter's name and its new value.

The `await` functions do not block. They return a `Wait` to be called again, None if the turn may go ahead, or else the
reason why it may not (see `procedure`).
"""

import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import NamedTuple

from pgctl.cli.changes.record import SUCCESSFUL, Change, Outcome
from pgctl.cli.context import DEFAULT_TIMEOUT, CommandContext, local_user
from pgctl.cli.operations.restart import restart_request
from pgctl.cli.procedures import jobs, member_operations, outcome
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Again, Observation, SentRequest, Sources, Step, Wait
from pgctl.model.event_history.events import Event, EventKind, stamp
from pgctl.model.failover import request_conflicts
from pgctl.model.members.member import Member, State, state_phrase
from pgctl.model.overview import forecast, restarts
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.explanation import Explanation
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import parse_duration, parse_seconds, version_number
from pgctl.rest import operations
from pgctl.rest.operations import Restart
from pgctl.rest.pending import PendingCall

_DELAYED_STANDBY_TIMEOUT = 5.0
"""Seconds to wait for a standby that seems delayed. If it is not, it replays the WAL of its primary's restart by then."""
_AWAITING_RESTART = "waiting for the end of its restart"
_NOT_UP = (ApiAnswer.RESTART_FAILED, ApiAnswer.STILL_STARTING)


@dataclass(frozen=True, slots=True)
class RestartOptions:
    """These are the options of `pgctl restart`: which servers restart, when, and on which conditions."""

    role: str = "any"
    """Only members that have this role in their turn restart."""
    any_one: bool = False
    """Only one of the selected members restarts."""
    version: str | None = None
    """Only servers older than this version of PostgreSQL restart."""
    pending: bool = False
    """Only servers whose restart is pending restart."""
    timeout: str | None = None
    """How long a server may take to start, instead of `primary_start_timeout`."""
    force: bool = False
    """The command asks for no confirmation, and a scheduled restart replaces an earlier one."""
    switchover: bool = False
    """The leader hands over to a standby, instead of restarting as the primary."""
    insist: bool = False
    """Servers restart even if one has failed to start with the pending settings, or no standby has tried them."""
    scheduled_at: datetime | None = None
    leader_only: bool = False
    """The user has chosen the leader and no standby, so none is expected to try a change before it."""
    is_for_fleet: bool = False
    refuses_same_schedule: bool = False
    """A restart that is scheduled already is an error even if it is this very one, as scripts for `patronictl` expect."""

    def title(self, scope: str, name: str) -> str:
        """Returns how the command's ending names the restart of that member."""
        kind = "scheduled restart" if self.scheduled_at else "restart"
        return f"the {kind} of {name} in {scope}" if self.is_for_fleet else f"the {kind} of {name}"

    def is_new_enough(self, answer: PeerStatus) -> bool:
        """Returns whether --pg-version leaves this member out."""
        return self.version is not None and answer.version >= version_number(self.version)

    @property
    def request(self) -> Restart:
        return Restart(
            # An agent refuses this condition after a failed start. So with --insist, `RestartServer` checks it instead.
            restart_pending=self.pending and not self.insist,
            postgres_version=self.version,
            schedule=self.scheduled_at.isoformat() if self.scheduled_at else None,
            timeout=_duration_for_agent(self.timeout) if self.timeout else self.timeout,
        )

    @property
    def start_timeout(self) -> float | None:
        return parse_duration(self.timeout) if self.timeout else None

    def longest_restart(self, cluster: Cluster) -> float:
        """Returns the seconds that a member may take to answer."""
        return member_operations.longest_restart(
            cluster.settings, self.start_timeout or cluster.settings.primary_start_timeout
        )


def _duration_for_agent(duration: str) -> str | float:
    """Converts a duration such as `5m` to seconds, because agents read only PostgreSQL's units."""
    try:
        parse_seconds(duration)
    except ValueError:
        return math.ceil(parse_duration(duration))
    return duration


class Turn(NamedTuple):
    """This is how a member's turn has ended."""

    result: MemberResult
    why_stop: str | None = None
    """Why no further server is restarted."""
    tried: frozenset[tuple[str, str]] = frozenset()
    """The pending changes, as parameter and new value, that the server has tried by this restart."""
    was_leader: bool = False
    """The member was the leader when its server was restarted."""

    @classmethod
    def skipped(cls, name: str, why: str, *, stops: bool = False) -> "Turn":
        """Returns the turn of a member that is not restarted. With `stops`, no later member is restarted either."""
        return cls(MemberResult(name, Outcome.SKIPPED, why), why_stop=why if stops else None)

    @classmethod
    def not_needed(cls, name: str, status: int | None = None) -> "Turn":
        """Returns the turn of a member that does not meet the conditions of the restart, such as --pending."""
        text = "nothing to do: the conditions are not met"
        sentence = f"The server on {name} does not need a restart."
        return cls(MemberResult(name, Outcome.ALREADY, text, status, sentence=sentence))

    @classmethod
    def deferred(cls, name: str) -> "Turn":
        """Returns the turn of a standby that cannot restart with the lowered limits yet, which is no failure."""
        text = "nothing to do yet: it cannot have the lowered limits until it has replayed them"
        sentence = f"The server on {name} gets the lowered limits by a later restart, once it has replayed them."
        return cls(MemberResult(name, Outcome.ALREADY, text, sentence=sentence))

    @classmethod
    def of(cls, result: MemberResult, before: Cluster | None = None) -> "Turn":
        """Returns the turn that ends with this result. `before` is the cluster as it was before the request."""
        if result.answer is ApiAnswer.WITHDRAWN:
            return cls(result, why_stop=f"the restart of {result.member} was withdrawn")
        if result.outcome is Outcome.UNKNOWN:
            return cls(result, why_stop=f"it is not known whether the server on {result.member} runs")
        if may_have_left_server_down(result):
            return cls(result, why_stop=f"{result.member} did not come up as configured")
        member = before.member(result.member) if before else None
        if before is None or member is None or result.outcome is not Outcome.DONE:
            return cls(result)
        return cls(result, tried=restarts.testable_changes(member), was_leader=member.name == before.leader_name)


def may_have_left_server_down(result: MemberResult) -> bool:
    """Returns whether the server may have been stopped and not started again."""
    return result.answer in _NOT_UP or result.outcome is Outcome.UNKNOWN


def current_cluster(seen: Observation) -> Cluster:
    """Returns the cluster with the states and pending restarts that the members have just reported."""
    return restarts.with_answers(seen.picture.cluster, seen.reading.answer_by_name)


def _await_dcs(seen: Observation) -> Wait | str | None:
    """Waits for the DCS, without which it is unknown who the leader is, and who else restarts."""
    reason = seen.dcs_problem
    return None if reason is None else seen.wait("DCS", reason, seen.keys.settings.ttl).or_else(reason)


def await_others(seen: Observation, options: RestartOptions) -> Wait | str | None:
    """Waits for restarts and a switchover that somebody else has requested.

    Returns None if there are none, and the reason why no further server may restart if one stays down.
    """
    cluster = current_cluster(seen)
    awaited = restarts.unfinished_restarts(cluster, seen.restarted)
    if any(member.pending_restart for member in cluster.members):  # Patroni calls the second half of a restart "starting"
        awaited += [member.name for member in cluster.members if member.state in restarts.IN_TRANSITION]
    if awaited:
        name = awaited[0]
        answer = seen.answer(name)
        # Patroni repeats a failed start in every cycle, and reports "starting" meanwhile. So a member that is only seen
        # starting gets a few cycles, and not the whole time that a restart may take.
        may_retry_forever = name not in seen.restarted or (answer.patroni and answer.state == State.STARTING)
        patience = restarts.longest_start(cluster) if may_retry_forever else options.longest_restart(cluster)
        subject = f"{'start' if may_retry_forever else 'restart'} of {name}"
        wait = seen.wait(subject, f"{name} restarts", patience, notes={name: _AWAITING_RESTART}, blames=True)
        return wait.or_else(f"{name} did not come up again")
    if (down_member := restarts.member_left_down(cluster, seen.restarted)) is not None:
        return f"{down_member} did not come up again"
    if cluster.leader is not None and request_conflicts.under_way(cluster, seen.reading.now) is not None:
        return seen.wait("switchover", "a switchover is under way", options.longest_restart(cluster)).or_else(
            "a switchover has not ended"
        )
    return None


@dataclass(frozen=True)
class RestartServer(Step[Turn]):
    """This step restarts one server without a switchover, after the `earlier` turns and before the `later` members'."""

    member: Member
    options: RestartOptions
    earlier: Sequence[Turn] = ()
    later: Sequence[str] = ()
    broken: Collection[str] = field(default=(), kw_only=True)
    """These standbys did not stream before the first turn, so no turn waits for them to stream."""

    def change(self, seen: Observation) -> Change:
        return Change(self.options.title(seen.keys.scope, self.member.name))

    def outcome(self, result: Turn) -> tuple[Outcome, str]:
        return result.result.outcome, result.result.text

    def withdrawal(self, seen: Observation, request: SentRequest | None) -> Sequence[str]:
        return () if seen.answer(self.member.name).patroni else (self.member.name, "restart")

    # --- the precondition ---

    def precondition(self, seen: Observation) -> Wait | Turn | None:
        """Returns None if the restart may be requested now, a Wait, or the turn of a member that is not restarted.

        It first waits for the DCS, for others' restarts, and for the restarted standbys to stream. If one of these waits
        fails, the whole run ends. The later checks skip only this member.
        """
        name = self.member.name
        why_stop = next((turn.why_stop for turn in self.earlier if turn.why_stop), None)
        obstacle = why_stop or _await_dcs(seen) or await_others(seen, self.options) or self._await_restarted_standbys(seen)
        if obstacle is not None:
            return obstacle if isinstance(obstacle, Wait) else Turn.skipped(name, obstacle, stops=True)
        cluster = current_cluster(seen)
        # `blocker` says that a server has failed to start, perhaps because of the settings that are pending here too.
        if self.options.pending and not self.options.insist and (why := restarts.blocker(cluster)) is not None:
            return Turn.skipped(name, why)
        member = cluster.member(name)
        if member is None:  # its key has gone, so nothing can be checked. The request will show whether it answers
            return None
        if member.state == State.CREATING_REPLICA:
            return Turn.skipped(name, "it is being cloned, and starts with the present settings afterwards")
        if (why := restarts.why_agent_refuses(cluster, seen.answer(name))) is not None:
            return Turn.skipped(name, why)
        if self.options.pending and self.options.insist and not member.pending_restart:
            return Turn.not_needed(name)
        hindrance = (
            self._skip_primary_if_untried(seen, member)
            or self._await_clone(seen)
            or self._await_lowered_limits(seen, member)
        )
        return Turn.not_needed(name) if hindrance and self.options.is_new_enough(seen.answer(name)) else hindrance

    def _await_clone(self, seen: Observation) -> Wait | Turn | None:
        """Spares a server from which a member is being cloned. With --pending it first waits for the end of the clone.

        pgctl's agent refuses such a restart too, but Patroni does not, and nobody refuses a switchover for that.
        """
        name = self.member.name
        clone = restarts.clone_in_progress(current_cluster(seen), name, seen.answer(name).report.replication or ())
        if clone is None:
            return None
        skipped = Turn.skipped(name, f"its restart would end {clone}")
        if not self.options.pending:
            return skipped
        patience = self.options.longest_restart(seen.keys)
        return seen.wait("clone", f"{clone} is under way", patience, notes={name: f"waiting for {clone}"}).or_else(skipped)

    def _await_restarted_standbys(self, seen: Observation) -> Wait | str | None:
        """Waits until the members that have restarted stream again, so that no two are out of service at once."""
        had_turn = {turn.result.member for turn in self.earlier if turn.result.outcome in SUCCESSFUL}
        awaited = (had_turn | seen.restarted) - {self.member.name, *self.broken}
        without_stream = [name for name in seen.picture.lacking_stream if name in awaited]
        if not without_stream:
            return None
        reason = f"{without_stream[0]} does not stream"
        wait = seen.wait("stream", reason, outcome.NO_PROGRESS_TIMEOUT, distances=outcome.replay_lags(seen), blames=True)
        return wait.or_else(reason)

    def _skip_primary_if_untried(self, seen: Observation, member: Member) -> Turn | None:
        """Keeps the primary from being the first to try a change that a standby could have tried."""
        # The user may waive the rule. With --switchover, the leader's server starts with the change only as a standby.
        if self.options.insist or self.options.leader_only or self.options.switchover:
            return None
        cluster = current_cluster(seen)
        serving = [standby.name for standby in cluster.members if restarts.is_serving(seen.answer(standby.name))]
        why = restarts.why_untried(cluster, member.name, serving, {name: self._changes_tried_by(name) for name in serving})
        return None if why is None else Turn.skipped(member.name, why)

    def _changes_tried_by(self, name: str) -> set[tuple[str, str]]:
        """Returns the pending changes with which that member has restarted in this run."""
        return {change for turn in self.earlier if turn.result.member == name for change in turn.tried}

    def _await_lowered_limits(self, seen: Observation, member: Member) -> Wait | Turn | None:
        """Waits until a standby has replayed the leader's lowered limits. A start before that would keep the former ones."""
        cluster = current_cluster(seen)
        # A restart that is pending but not due would apply nothing. Its limits stay blocked, because the standby's replay is
        # held back, or because the leader still has the higher limits.
        if member.pending_restart and not restarts.is_due(cluster, member):
            return Turn.deferred(member.name) if self.options.pending else None
        gets_no_wal = member.name in seen.picture.without_wal(among=self.broken)
        if gets_no_wal and self.options.pending and restarts.are_all_blocked(member.pending_restart_reason):
            return Turn.skipped(member.name, "it gets no WAL, so it cannot replay the leader's lowered limits")
        if self._has_yet_to_replay_limits(seen, cluster, member):
            notes = {str(member.name): "waiting until it has replayed the leader's lowered limits"}
            if seen.picture.may_be_delayed(seen.answer(member.name)):
                longest = _DELAYED_STANDBY_TIMEOUT
            else:
                longest = restarts.REPLAY_WITHIN + cluster.settings.loop_wait
            if wait := seen.wait_at_most("replay", f"{member.name} has WAL to replay", longest, notes=notes):
                return wait
        # The wait is over. If every pending change is still blocked, a restart is useless. The last turn says so.
        is_last_turn = member.name not in self.later
        if self.options.pending and is_last_turn and restarts.are_all_blocked(member.pending_restart_reason):
            return Turn.skipped(member.name, _why_limits_are_blocked(cluster, member))
        return None

    def _has_yet_to_replay_limits(self, seen: Observation, cluster: Cluster, standby: Member) -> bool:
        """Returns whether the leader has lowered a limit, and the standby may not have replayed that change yet."""
        was_leader_restarted = any(turn.was_leader for turn in self.earlier)
        if restarts.blocked_limits(standby) and was_leader_restarted:
            return True
        return restarts.has_to_replay(cluster, standby.name) or _is_patroni_standby_behind(seen, standby)

    # --- the request, and the end condition ---

    def send(self, context: CommandContext, seen: Observation) -> Sequence[MemberResult] | PendingCall:
        timeout = self.options.longest_restart(seen.keys)
        name = self.member.name
        reports_end = partial(
            _reports_own_restart, local_user(), stamp(context.clock.wall()), _restart_events(seen.keys, name)
        )
        return restart_request.send(
            context, seen.keys.settings, [self.member], operations.RESTART, self.options.request, timeout, reports_end
        )

    def sources(self, seen: Observation, request: SentRequest) -> Sources:
        is_unfinished = request.answers[0].answer is ApiAnswer.RESTART_UNFINISHED
        return Sources(explained=(self.member,) if is_unfinished else ())

    def end(self, seen: Observation, request: SentRequest) -> Wait | Again | Turn:
        """Returns how the turn has ended, by the agent's answer. Three answers need more than being passed on.

        - CONDITIONS_UNMET: the server needs no restart. With --pending, another run may be restarting it, so it is checked.
        - BUSY: the agent is running a job, such as another run's restart. With --pending, the request is repeated.
        - RESTART_UNFINISHED: the restart takes longer than the agent waits with its answer, so its job is followed.
        """
        name = self.member.name
        (response,) = request.answers
        if response.answer is ApiAnswer.CONDITIONS_UNMET:
            if self.options.pending:
                return self._verify_nothing_pending(seen, response)
            return Turn.not_needed(name, response.status)
        if response.answer is ApiAnswer.BUSY and self.options.pending:
            wait = seen.wait("busy", f"{name} is busy", self.options.longest_restart(seen.keys))
            return Again(wait) if isinstance(wait, Wait) else Turn.of(response)
        result = _follow_job(seen, request) if response.answer is ApiAnswer.RESTART_UNFINISHED else response
        if not isinstance(result, Wait) and result.answer in _NOT_UP and name == request.keys.leader_name:
            result = _follow_late_leader(seen, result)
        elif not isinstance(result, Wait) and result.answer is ApiAnswer.STILL_STARTING:
            result = _follow_late_standby(seen, result)
        if isinstance(result, Wait):
            return result
        cluster_before = restarts.with_answers(request.keys, request.before.answer_by_name)
        turn = Turn.of(_with_sentence(result), cluster_before)
        return self._verify_changes_applied(seen, turn) if self.options.pending else turn

    def _verify_changes_applied(self, seen: Observation, turn: Turn) -> Wait | Turn:
        """Fails a restart after which the same changes are still pending. Every later run would repeat it."""
        name = self.member.name
        member = current_cluster(seen).member(name) if restarts.is_serving(seen.answer(name)) else None
        if member is None:
            return turn
        # If a member does not name its changes, it is unknown whether the pending one is the same as before.
        still_pending = turn.tried & (restarts.testable_changes(member) - {restarts.UNNAMED_CHANGE})
        if not still_pending:
            return turn
        text = f"a restart is still pending for {', '.join(sorted(parameter for parameter, _ in still_pending))}"
        sentence = f"The server on {name} was restarted, but {text}."
        wait = seen.wait_at_most("effect", f"on {name} {text}", 2 * seen.keys.settings.loop_wait)
        return wait or Turn(MemberResult(name, Outcome.FAILED, text, sentence=sentence))

    def _verify_nothing_pending(self, seen: Observation, answer: MemberResult) -> Wait | Again | Turn:
        """Accepts the agent's answer that no restart is pending only once its server serves.

        Patroni gives the same answer while it is starting the server for another run, and that start may still fail.
        """
        name = self.member.name
        status = seen.answer(name)
        if restarts.is_serving(status):
            return self._repeat_if_limit_pending(seen) or Turn.not_needed(name, answer.status)
        text = state_phrase(status.state) if status.answered else status.why_unreachable
        longest = restarts.longest_start(seen.keys)
        # A member that has not answered has no state. One that says "running" has yet to answer a query.
        may_still_start = status.state in (*restarts.IN_TRANSITION, State.RUNNING, "")
        wait = seen.wait("own answer", f"{name} {text}", longest, notes={name: _AWAITING_RESTART}, blames=True)
        if may_still_start and isinstance(wait, Wait):
            return wait
        return Turn.of(MemberResult(name, Outcome.FAILED, f"it {text}", answer=ApiAnswer.RESTART_FAILED))

    def _repeat_if_limit_pending(self, seen: Observation) -> Again | Turn | None:
        """Repeats the request while a lowered limit is still pending, or returns None if none is.

        An agent refuses the restart while its server has yet to replay the limit, which it may have done by now.
        """
        name = self.member.name
        has_later_turn = name in self.later
        # With --pg-version, the unmet condition may be the version. And a later turn asks again anyway.
        if self.options.version or has_later_turn or not restarts.limits_to_lower(current_cluster(seen).member(name)):
            return None
        longest = restarts.REPLAY_WITHIN + seen.keys.settings.loop_wait
        wait = seen.wait_at_most("refusal", f"{name} has WAL to replay", longest)
        return Again(wait) if wait else Turn.skipped(name, "it refuses to restart for the lowered limits yet")


def _why_limits_are_blocked(cluster: Cluster, standby: Member) -> str:
    condition = "is restarted" if restarts.limits_to_lower(cluster.leader_member) else "has less, and that is replayed here"
    return f"{', '.join(restarts.blocked_limits(standby))} cannot be lowered until the leader {condition}"


def _is_patroni_standby_behind(seen: Observation, standby: Member) -> bool:
    """Returns whether a Patroni standby may have yet to replay a lowered limit, which Patroni does not report.

    That is assumed while its replay is behind the position that the restarted leader had when this wait began.
    """
    reading_when_wait_began = seen.since("replay").reading
    leader_status = reading_when_wait_began.answer_by_name.get(seen.keys.leader_name or "")
    standby_status = seen.answer(standby.name)
    if leader_status is None or leader_status.lsn is None:
        return False
    # There is nothing to replay for the leader itself, or before the leader has restarted with the limit.
    if leader_status.name == standby.name or leader_status.report.pending_restart:
        return False
    is_behind = (standby_status.replayed or 0) < leader_status.lsn
    serves_under_patroni = standby_status.patroni and restarts.is_serving(standby_status)
    return serves_under_patroni and restarts.may_lower_limits(standby) and is_behind


def _follow_job(seen: Observation, request: SentRequest) -> Wait | MemberResult:
    """Follows a restart that has outlasted its request, until an event has its result.

    It first waits for the end of the agent's job, and then for the event that the agent publishes in the member's key.
    """
    (answer,) = request.answers
    name = answer.member
    explanation = seen.explanations[name]
    job = member_operations.describe_job(explanation)
    if job is not None or not explanation.answered:
        note = member_operations.describe_job_step(explanation) or job or "its agent does not answer"
        wait = seen.wait("job", f"{name} restarts", jobs.NO_NEWS_TIMEOUT, is_at_work=job is not None, notes={name: note})
        if isinstance(wait, Wait):
            return wait
    new_events = _restart_events(seen.keys, name) - _restart_events(request.keys, name)
    event = min(new_events, key=lambda new_event: new_event.at, default=None)
    if event is None:
        wait = seen.wait("event", f"{name} has not reported its restart", DEFAULT_TIMEOUT)
        return wait.or_else(answer._replace(outcome=Outcome.UNKNOWN))
    if event.failed:
        text = f"{ApiAnswer.RESTART_FAILED}: {event.failed}"
        return MemberResult(name, Outcome.FAILED, text, answer=ApiAnswer.RESTART_FAILED)
    return MemberResult(name, Outcome.DONE, "restarted successfully")


def _follow_late_leader(seen: Observation, result: MemberResult) -> Wait | MemberResult:
    """Follows a leader whose server was not up in time, until that serves after all, or a standby has taken over."""
    name = result.member
    leader = current_cluster(seen).leader_member
    if leader is None or not membership.is_leading(leader) or not restarts.is_serving(seen.answer(leader.name)):
        if not forecast.may_fail_over(seen.keys):
            return result
        longest = seen.keys.settings.ttl + restarts.longest_start(seen.keys)
        return seen.wait_for_details("leader", f"{name} is not up, and no standby has taken over", longest) or result
    if leader.name != name:
        text = f"{member_operations.describe_answer(result).removesuffix('.')}. There was a failover to {leader.name}"
        text = f"{ApiAnswer.RESTART_FAILED}: {text}. `pgctl history` shows what that has lost"
        return MemberResult(name, Outcome.FAILED, text, answer=ApiAnswer.RESTART_FAILED)
    has_started_late = result.answer is ApiAnswer.STILL_STARTING and not restarts.has_failed_start(leader)
    return MemberResult(name, Outcome.DONE, "restarted successfully") if has_started_late else result


def _follow_late_standby(seen: Observation, result: MemberResult) -> Wait | MemberResult:
    """Follows a standby whose server was still starting when its agent answered, until it serves."""
    name = result.member
    member = current_cluster(seen).member(name)
    if member is not None and restarts.has_failed_start(member):
        return result
    if seen.answer(name).reachable and seen.answer(name).state in (State.RUNNING, State.RESTORED):
        return MemberResult(name, Outcome.DONE, "restarted successfully")
    return seen.wait_for_details("standby", f"{name} is still starting", restarts.longest_start(seen.keys)) or result


def _reports_own_restart(user: str, sent_at: str, earlier: set[Event], explanation: Explanation) -> bool:
    """Returns whether the agent is idle, and has recorded a restart for this user since the request.

    The member's key may have lacked an `earlier` event, and its clock may be ahead, so an event must be new by both.
    """
    new_events = (event for event in explanation.recent_events if event not in earlier and event.at >= sent_at)
    has_restarted = any(_is_restart(event) and event.by.startswith(f"{user} (") for event in new_events)
    return has_restarted and explanation.running_job is None


def _restart_events(cluster: Cluster, name: str) -> set[Event]:
    member = cluster.member(name)
    recent_events = member.recent_events if member else ()
    return set(filter(_is_restart, recent_events))


def _is_restart(event: Event) -> bool:
    # The restart of a server that was down is recorded as a start.
    return event.what == EventKind.RESTART or (event.what == EventKind.START and bool(event.by))


def _with_sentence(result: MemberResult) -> MemberResult:
    """Returns the result with the sentence that the user reads."""
    name = result.member
    if result.answer is ApiAnswer.WITHDRAWN:
        return result._replace(sentence=f"The restart of {name} was withdrawn.")
    if result.answer is ApiAnswer.RESTART_FAILED:
        return result._replace(
            sentence=f"The server on {name} failed to restart: {member_operations.describe_answer(result)}"
        )
    return result.with_sentence_if(Outcome.DONE, f"The server on {name} was restarted.")
