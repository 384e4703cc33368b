"""`pgctl restart --switchover`: another member becomes the leader, and the former leader's server comes back as a standby.

The switchover stops and starts that server, so it needs no further restart. A refused switchover leaves it running.
"""

from collections.abc import Mapping

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations import switchover
from pgctl.cli.operations.members import MemberResult, RequestOutcome
from pgctl.model import sync_eligibility
from pgctl.model.api_answers import ApiAnswer
from pgctl.model.cluster import Cluster
from pgctl.model.events import Journal, Refused
from pgctl.model.failover_request import FailoverRequest
from pgctl.model.lsn import Lsn
from pgctl.model.member import Member
from pgctl.model.membership import is_streaming
from pgctl.model.peer_status import PeerStatus
from pgctl.primitives.errors import ExitCode, PgctlError
from pgctl.primitives.units import Instant, show_duration, version_number

_SYNCHRONOUS_WITHIN = 20.0
"""Seconds for a restarted standby to make progress. It reports that within a `loop_wait`, and the leader acts in another."""
_JOURNAL_WITHIN = 5.0
"""Seconds for the new leader to record the write downtime."""


def restart(
    context: CommandContext, scope: str, member: Member, until: Instant, *, pending: bool = False, version: str | None = None
) -> MemberResult | None:
    """Restarts the leader by a switchover. Returns None if the member is now a standby: it needs an ordinary restart.

    With `pending` the server restarts only if it needs to, and with `version` only if it is older than that.
    """
    _await_synchronous_standby(context, scope, member, until)
    cluster = _await_other_switchover(context, scope, member, until)
    leader = cluster.leader_member
    if leader is None or leader.name != member.name:
        return None
    statuses = member_operations.ask_cluster(context, cluster)
    runs = statuses[leader.name].version if leader.name in statuses else 0
    if (pending and not leader.pending_restart) or (version and runs >= version_number(version)):
        return not_needed(member.name)
    if (why := blocker(context, cluster, statuses)) is not None:
        return MemberResult(member.name, RequestOutcome.REFUSED, why)
    moved = switchover.run(context, cluster, FailoverRequest(member.name), statuses)
    now = context.read_cluster(scope)
    if moved.code is ExitCode.DONE and is_streaming(now.member(member.name)):
        return _restarted_as_standby(member.name, moved, _write_downtime(context, scope, cluster.journal))
    if moved.code is ExitCode.DONE:
        text = f"{ApiAnswer.RESTART_FAILED}: {moved.detail}"
        return MemberResult(member.name, RequestOutcome.FAILED, text, answer=ApiAnswer.RESTART_FAILED)
    if now.leader_name not in (None, member.name):
        return None  # another run was faster
    outcome = RequestOutcome.UNKNOWN if moved.code is ExitCode.UNKNOWN else RequestOutcome.FAILED
    return MemberResult(member.name, outcome, switchover.describe(scope, "switchover", moved))


def not_needed(name: str) -> MemberResult:
    """Returns the result for a member that does not meet the conditions of a restart, such as --pending."""
    text = "nothing to do: the conditions are not met"
    return MemberResult(name, RequestOutcome.ALREADY, text, sentence=f"The server on {name} does not need a restart.")


def _restarted_as_standby(name: str, moved: switchover.SwitchoverResult, downtime: float | None) -> MemberResult:
    text = f"restarted as a standby: {moved.detail}"
    sentence = f"The server on {name} was restarted as a standby, and {moved.detail}."
    if downtime is not None:
        text += f"; writes waited {show_duration(downtime)}"
        sentence += f" Writes paused for about {show_duration(downtime)}."
    return MemberResult(name, RequestOutcome.DONE, text, sentence=sentence)


def blocker(context: CommandContext, cluster: Cluster, statuses: Mapping[str, PeerStatus]) -> str | None:
    """Returns why a switchover is not possible, or None if it is."""
    request = FailoverRequest(cluster.leader_name)
    try:
        switchover.check_request(cluster, request, statuses, context.local_time())
    except PgctlError as error:
        return error.with_hint
    return None


def _await_synchronous_standby(context: CommandContext, scope: str, member: Member, until: Instant) -> None:
    """Waits until a standby could take over from this member. One that has just restarted is not synchronous at first.

    The wait goes on for as long as a standby receives WAL to catch up.
    """

    def ready(cluster: Cluster) -> bool:
        standbys = _standbys(cluster)
        if cluster.leader_name != member.name or not cluster.synchronous or cluster.settings.pause or not standbys:
            return True
        return any(is_streaming(each) and cluster.sync.is_standby(each.name) for each in standbys)

    def positions(cluster: Cluster) -> list[Lsn | None]:
        return [each.xlog_location for each in _standbys(cluster) if sync_eligibility.may_be_synchronous(each)]

    cluster = context.read_cluster(scope)
    while not ready(cluster) and context.clock.now() < until:
        context.print_progress(member.name, "waiting until a standby is synchronous again")
        before = positions(cluster)
        cluster = context.read_until(scope, context.deadline(_SYNCHRONOUS_WITHIN + 2 * cluster.settings.loop_wait), ready)
        if positions(cluster) == before:
            return


def _standbys(cluster: Cluster) -> list[Member]:
    """Returns the standbys that may become the leader."""
    return [each for each in cluster.members if each.name != cluster.leader_name and not each.tags.nofailover]


def _await_other_switchover(context: CommandContext, scope: str, member: Member, until: Instant) -> Cluster:
    """Waits until no switchover is under way, because a cron job on another host may have requested the same one."""

    def free(cluster: Cluster) -> bool:
        request = cluster.failover_request
        under_way = request is not None and request.scheduled_at is None and not request.schedule_error
        return not under_way or cluster.leader_name != member.name

    return context.read_until(scope, until, free, 5.0)


def _write_downtime(context: CommandContext, scope: str, before: Journal) -> float | None:
    """Returns the write downtime of the switchover from the event history, or None if the event comes too late."""
    known = {(event.at, event.member) for event in before.events}

    def refused(cluster: Cluster) -> Refused:
        news = [each for each in cluster.journal.events if each.what == "switchover" and (each.at, each.member) not in known]
        return (news[-1].refused if news else None) or Refused(0, None)

    deadline = Instant(context.clock.now() + _JOURNAL_WITHIN)
    return refused(context.read_until(scope, deadline, lambda now: refused(now).least == refused(now).most)).most
