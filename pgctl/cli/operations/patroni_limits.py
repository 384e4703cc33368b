"""This module finds out by asking what Patroni does not publish about a lowered limit, such as max_connections.

Patroni starts a standby with the former limit until it has replayed the leader's change. That restart succeeds, and stays
pending. Patroni 3.0 does not even say which parameters are pending, so that its standbys have their turn before the leader.
"""

from collections.abc import Sequence

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations.members import SUCCESSFUL, MemberResult, RequestOutcome
from pgctl.model import restarts
from pgctl.model.cluster import Cluster
from pgctl.model.member import Member, State
from pgctl.model.peer_status import PeerStatus

_POLL_INTERVAL = 0.5
_STILL_PENDING = (
    "a restart is still pending. A standby gets a lowered limit, such as max_connections, only after its primary has "
    "restarted with it, and it has replayed that"
)


def await_replay(context: CommandContext, cluster: Cluster, member: Member) -> None:
    """Waits for a limited time until a standby of Patroni has replayed the leader's last start, if it may need that."""
    leader = cluster.leader_member
    if leader is None or leader.name == member.name or not restarts.may_shrink(member):
        return
    of_leader, of_standby = member_operations.ask_status(context, (leader, member))
    if of_leader.lsn is None or of_leader.report.pending_restart:
        return
    deadline = context.deadline(restarts.REPLAY_WITHIN + cluster.settings.loop_wait)
    while _is_pending(of_standby) and (of_standby.replayed or 0) < of_leader.lsn and context.clock.now() < deadline:
        context.print_progress(member.name, "waiting until it has replayed the leader's settings")
        context.clock.sleep(context.time_left(deadline, _POLL_INTERVAL))
        (of_standby,) = member_operations.ask_status(context, (member,))


def second_turns(context: CommandContext, before: Cluster, results: Sequence[MemberResult]) -> list[Member]:
    """Returns the standbys that were restarted too early: the leader came last, and only now has the new settings."""
    if not results or results[-1].member != before.leader_name or results[-1].outcome not in SUCCESSFUL:
        return []
    pending = _still_pending(context, before, results)
    return [] if before.leader_member in pending else pending


def verify(context: CommandContext, before: Cluster, results: Sequence[MemberResult]) -> list[MemberResult]:
    """Returns the results, with a failure in place of a member's last one if its restart is still pending."""
    verified = list(results)
    last_places = {result.member: place for place, result in enumerate(results)}
    for member in _still_pending(context, before, results):
        sentence = f"The server on {member.name} was restarted, but {_STILL_PENDING}."
        failure = MemberResult(member.name, RequestOutcome.FAILED, _STILL_PENDING, sentence=sentence)
        verified[last_places[member.name]] = failure
    return verified


def _still_pending(context: CommandContext, before: Cluster, results: Sequence[MemberResult]) -> list[Member]:
    """Asks the restarted members, because their keys may be a cycle behind."""
    outcomes = {result.member: result.outcome for result in results}
    restarted = [each for each in before.members if outcomes.get(each.name) is RequestOutcome.DONE]
    asked = sorted(filter(restarts.may_shrink, restarted), key=lambda each: each.name)
    answers = member_operations.ask_status(context, asked)
    return [member for member, answer in zip(asked, answers, strict=True) if _is_pending(answer)]


def _is_pending(answer: PeerStatus) -> bool:
    return answer.patroni and answer.state == State.RUNNING and bool(answer.report.pending_restart)
