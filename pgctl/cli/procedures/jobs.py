"""Follows members through long work, such as a clone or a restore, until each has ended.

A member's *explanation* is its agent's answer to `pgctl explain`, which names the job that the agent is running.
"""

from collections.abc import Callable, Sequence
from functools import partial

from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import LONGEST, MemberResult
from pgctl.cli.procedures.procedure import Detail, Observation, TimeUp, Wait
from pgctl.cli.procedures.runner import Phases, Runner
from pgctl.model.members.member import DOWN_STATES, Member, State
from pgctl.model.reports.explanation import NO_EXPLANATION, Explanation
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import JobProgress
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import lsns
from pgctl.primitives.errors import OutcomeUnknown
from pgctl.primitives.units import Instant

JobState = tuple[Outcome, str]
"""An outcome and its text. STARTED means under way. UNKNOWN means that the member has not begun, or does not answer."""
Judge = Callable[[PeerStatus, Explanation], JobState]
"""A judge derives the state of a member's work from its status and its explanation."""
NO_NEWS_TIMEOUT = 90.0
"""Seconds after which the command stops waiting for a member that does not answer or does not begin."""
_STANDBYS_STALL_AFTER = 300.0
"""Seconds without progress after which the standbys are given up. Before a rewind they wait for the leader's checkpoint."""
_LONGEST_IN_STATE: dict[str, float] = {State.STARTING: 3600.0, State.CREATING_REPLICA: LONGEST}
"""These states count as work for so many seconds, because neither a start nor a clone by Patroni shows its progress."""
FindMembers = Callable[[Cluster], Sequence[Member]]


def follow(context: CommandContext, cluster: Cluster, members: Sequence[Member], judge: Judge) -> dict[str, MemberResult]:
    """Waits until each member is done or has failed, records that for the enclosing change, and returns it by name.

    The outcome is unknown for a member that stays unreachable or does not begin.
    """
    runner = Runner(context, cluster)
    results: dict[str, MemberResult] = {}
    while waiting := [member for member in members if member.name not in results]:
        results |= runner.wait(partial(_await_any_result, judge), explained=waiting)
        for result in results.values():
            if result.outcome is not Outcome.UNKNOWN:
                context.outbox.observe(result.outcome, result.text, result.member)
    return results


def judge_by_state(status: PeerStatus) -> JobState:
    """Returns the state of the work on a member that reports no job. A server that rests is no sign of work."""
    is_at_rest = status.state in (*DOWN_STATES, State.RESTORED)
    return Outcome.UNKNOWN if is_at_rest else Outcome.STARTED, status.state


def _await_any_result(judge: Judge, seen: Observation) -> Wait | dict[str, MemberResult]:
    """Returns the results of the members whose work has ended, or a Wait while there is none.

    It does not wait for the others, because a member's agent may try again meanwhile, and so hide a failure.
    """
    states = {name: judge(seen.answer(name), explanation) for name, explanation in seen.explanations.items()}
    results = {name: MemberResult(name, outcome, text) for name, (outcome, text) in states.items()}
    under_way = (Outcome.STARTED, Outcome.UNKNOWN)
    final_results = {name: result for name, result in results.items() if result.outcome not in under_way}
    if final_results:
        return final_results
    notes = {name: result.text for name, result in results.items()}
    is_at_work = any(result.outcome is Outcome.STARTED for result in results.values())
    reason = f"the work on {', '.join(results)} has not ended"
    # While a server is starting, the command waits for at least as long as the cluster allows for a start.
    is_starting = any(seen.answer(name).state == State.STARTING for name in results)
    patience = max(NO_NEWS_TIMEOUT, seen.keys.settings.primary_start_timeout) if is_starting else NO_NEWS_TIMEOUT
    wait = seen.wait("job", reason, patience, is_at_work=is_at_work, notes=notes)
    return wait.or_else({name: _without_end(result) for name, result in results.items()})


def _without_end(result: MemberResult) -> MemberResult:
    sentence = f"The command stopped waiting for {result.member} ({result.text})."
    return result._replace(outcome=Outcome.UNKNOWN, sentence=sentence)


def await_standbys(
    runner: Runner, standbys: Sequence[Member], not_following: FindMembers, phases: Phases = lambda _: {}
) -> Cluster:
    """Returns the cluster once `not_following` finds no member in it. Raises OutcomeUnknown if they make no progress.

    A rewind, a clone or a replay may take any time. But a standby may also have a fault that keeps it from streaming.
    """
    latest = runner.wait(_StandbyWait(not_following).judge, Detail.KEYS, standbys, phases)
    if isinstance(latest, TimeUp):
        hint = "`pgctl list` shows how far they are."
        raise OutcomeUnknown("the wait for the standbys timed out", detail=latest.reason, hint=hint)
    return latest


class _StandbyWait:
    """This is the condition of `await_standbys`. It remembers since when each standby has been in its present state."""

    def __init__(self, not_following: FindMembers) -> None:
        self._not_following = not_following
        self._states: dict[str, tuple[str, Instant]] = {}

    def judge(self, seen: Observation) -> Wait | TimeUp | Cluster:
        if seen.dcs_problem is not None:
            return seen.wait("standbys", seen.dcs_problem, _STANDBYS_STALL_AFTER)
        standbys = self._not_following(seen.keys)
        if not standbys:
            return seen.keys
        notes = {}
        distances: dict[str, int] = {}
        for member in standbys:
            explanation = seen.explanations.get(member.name, NO_EXPLANATION)
            # While the DCS accepts no writes, the member's key may show a clone that has ended long ago.
            member = member._replace(state=explanation.state or member.state)
            job = member_operations.describe_job(explanation)
            notes[str(member.name)] = job or "; ".join(member.problems) or member.state
            distances |= _distances_of_work(member, self._seconds_in_state(member, seen.now), explanation.running_job)
            if member.replay_lsn:  # the lag counts, because a standby that cannot stream may replay the archive forever
                lag = lsns.lag(seen.keys.status.optime, member.replay_lsn)
                distances[f"{member.name} replays timeline {member.timeline}"] = lag
        reason = f"no WAL streams to {', '.join(notes)}"
        return seen.wait("standbys", reason, _STANDBYS_STALL_AFTER, distances=distances, notes=notes)

    def _seconds_in_state(self, member: Member, now: Instant) -> float:
        state, since = self._states.get(member.name, (member.state, now))
        self._states[member.name] = (member.state, since if state == member.state else now)
        return now - self._states[member.name][1]


def _distances_of_work(member: Member, seconds_in_state: float, job: JobProgress | None) -> dict[str, int]:
    """Returns distances that shrink while a standby's start, clone or job outlasts its earlier attempts.

    So work that fails again and again is no progress.
    """
    distances = {f"{member.name} is {member.state}": -int(min(seconds_in_state, _LONGEST_IN_STATE.get(member.state, 0)))}
    return distances if job is None else {**distances, f"{member.name} runs {job.name}": -int(min(job.for_s, LONGEST))}
