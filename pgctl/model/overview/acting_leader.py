"""This module tells commands and agents who leads, from the keys in the DCS and the members' answers. It does no I/O.

The holder of the leader lock is the leader. But a primary that cannot reach the DCS outlives its lock and its key, in
failsafe mode and in maintenance mode. It is then the *acting leader*: it accepts writes, and sees no change in the DCS.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from pgctl.model.failover import leader_contact
from pgctl.model.members.member import Member, Role
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.primitives.errors import RequestRefused

if TYPE_CHECKING:  # `pgctl list` in a pipe seldom asks a member, and starts faster without this import
    from pgctl.model.reports.peer_status import PeerStatus

_PROBLEM = "it cannot reach the DCS, and continues as the leader without the leader lock"


def add(cluster: Cluster, answers: Iterable[PeerStatus]) -> Cluster:
    """Returns the cluster with the acting leader as its leader and as a member, if the answers show one."""
    candidates = {str(member.name): member for member in membership.possible_failsafe_leaders(cluster)}
    for answer in answers:
        member = candidates.get(answer.name)
        if member is None or not (answer.primary or answer.role == Role.STANDBY_LEADER):
            continue
        # A paused primary that has a key reaches the DCS, and is about to acquire the lock.
        if answer.failsafe is True or (answer.report.pause and member.state == membership.SILENT):
            others = (other for other in cluster.members if other.name != member.name)
            members = sorted((*others, _as_answered(member, answer)), key=lambda each: each.name)
            return cluster._replace(leader=Leader(member.name, Revision(0), has_lock=False), members=tuple(members))
    return cluster


def _as_answered(member: Member, answer: PeerStatus) -> Member:
    """Returns the key that the member would publish, as far as its answer shows that."""
    report = answer.report
    return member._replace(
        conn_url=report.conn_url or member.conn_url,
        role=answer.role,
        state=answer.state,
        version=report.patroni_version,
        timeline=answer.timeline,
        xlog_location=answer.lsn,
        tags=answer.tags,
        site=report.site,
        pause=bool(report.pause),
        pending_restart=bool(report.pending_restart),
        pending_restart_reason=report.pending_restart_reason or (),
        scheduled_restart=report.scheduled_restart,
        problems=(_PROBLEM,),
        problem_kinds=(),
    )


def without_dcs(cluster: Cluster, answers: Iterable[PeerStatus] = ()) -> str | None:
    """Returns the leader's name if it cannot reach the DCS."""
    answer = next((answer for answer in answers if answer.name == cluster.leader_name), None)
    return cluster.leader_name if leader_contact.lacks_dcs(cluster, answer) else None


def require_dcs(cluster: Cluster, answers: Iterable[PeerStatus] = ()) -> None:
    """Raises RequestRefused if the leader cannot reach the DCS, for a command that needs it to read or write there."""
    if name := without_dcs(cluster, answers):
        raise RequestRefused(
            f"nothing was changed, because the leader {name} cannot reach the DCS",
            hint="Restore that connection first. `pgctl status` says more.",
        )


def require_answer(cluster: Cluster, answers: Sequence[PeerStatus]) -> None:
    """Raises RequestRefused unless the leader's agent has answered and reaches the DCS. Its lock proves neither."""
    answer = next((answer for answer in answers if answer.name == cluster.leader_name), None)
    if answer is None or not answer.answered:
        problem = f"nothing was changed, because the leader {cluster.leader_name} does not answer"
        raise RequestRefused(problem, detail=answer.problem if answer else "", hint="`pgctl status` says more.")
    require_dcs(cluster, answers)


def settings_warnings(cluster: Cluster) -> tuple[str, ...]:
    """Returns a warning if the leader would not see a change of the settings."""
    name = without_dcs(cluster)
    return (f"the leader {name} cannot reach the DCS, and applies the change only once it does",) if name else ()


def yet_to_apply_pause(cluster: Cluster, *, paused: bool) -> tuple[str, ...]:
    """Returns the members that are not known to have turned maintenance mode on, or off.

    A last leader that has no key and gives no answer may be an acting one, which would not have paused.
    """
    unseen = (member for member in membership.possible_failsafe_leaders(cluster) if member.state == membership.SILENT)
    members = (*cluster.members, *(member for member in unseen if member.name == membership.last_leader(cluster)))
    return tuple(member.name for member in members if member.pause is not paused)
