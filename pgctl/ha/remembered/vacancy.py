"""This module remembers the last leader, and tracks the time without a leader. It does no I/O.

A lease that ends deletes only the leader key, so if `/status` is gone too, the DCS has lost all keys. The former leader may
then accept writes for one TTL more. `succession` decides by this memory whether it still can.
"""

from typing import NamedTuple

from pgctl.ha.types.view import ReadView, View
from pgctl.model.members.member import DOWN_STATES, Member, Role, State
from pgctl.model.server.server_state import Phase
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant


class Vacancy(NamedTuple):
    """The agent remembers this about the last leader, and about the time since it has gone.

    All times are None while there is a leader.
    """

    since: Instant | None = None
    """This agent first saw at this time that there is no leader."""
    former_leader: str | None = None
    known_members: tuple[Member, ...] = ()
    """These are the members of the last view that had a leader. An election asks them, even if their keys are gone."""
    former_lease_until: Instant | None = None
    """If the DCS has lost all keys, the former leader may believe in its lease until this time."""
    awaiting_since: Instant | None = None
    """Since this time this member could take over: it has a standby or a backup, and the cluster is not paused."""
    others_unready_at: Instant | None = None
    """This member has a restored backup. At this time it last saw another member that was not yet ready to be promoted."""
    fetching_since: Instant | None = None
    """Since this time this member fetches WAL from another member that may not be promoted."""
    was_paused_primary: bool = False
    """When the key of the last leader was last seen, it showed a primary in a pause, which ran or was starting."""
    seen_running_at: Instant | None = None
    """The last leader's primary was last seen to run without its fence at this time."""
    is_refusing: bool = False
    """Its host has refused the last connection to its server, and no WAL arrives from there."""
    has_acquired: bool = False
    """This member has acquired the leader lock since, but has yet to read that."""


class LeaderTtl(NamedTuple):
    """A leader that lacks the DCS does not learn of a lower TTL. So the agent remembers the one that it may still use."""

    seconds: float = 0.0
    seen_at: Instant = Instant(0)


def observe_ttl(view: View) -> LeaderTtl:
    """Returns the memory of the TTL. A leader that has kept its lock for twice the former TTL has read the new one."""
    last = view.recall(LeaderTtl)
    has_leader = view.cluster is not None and view.cluster.leader is not None
    if view.settings.ttl >= last.seconds or (has_leader and view.since(last.seen_at) > 2 * last.seconds):
        return LeaderTtl(view.settings.ttl, view.now)
    return last


def former_ttl(view: View) -> float:
    """Returns the seconds that the former leader's lease may last after its last renewal."""
    return max(view.settings.ttl, view.recall(LeaderTtl).seconds)


def observe(view: View) -> Vacancy:
    """Returns the memory of the time without a leader for this cycle."""
    cluster = view.cluster
    last_cluster = view.memory.cluster
    vacancy = view.recall(Vacancy)
    if cluster is None:
        return vacancy
    claim = cluster.timeline_claim
    if cluster.leader is not None:
        vacancy = Vacancy(former_leader=cluster.leader.name, known_members=cluster.members)
    elif last_cluster is not None and claim.timeline > last_cluster.timeline_claim.timeline and not claim.without_lock:
        vacancy = _after_promotion_of(claim.member, vacancy)
    if (key := cluster.member(vacancy.former_leader or "")) is not None:
        may_run = key.state not in (State.STOPPING, *DOWN_STATES)
        vacancy = vacancy._replace(was_paused_primary=key.pause and key.role == Role.PRIMARY and may_run)
    if cluster.leader is not None:
        return vacancy
    if last_cluster is not None and last_cluster.leader is not None:
        # The leader key has just vanished. If the leader's WAL position in `/status` went with it, all keys were lost.
        keys_lost = last_cluster.status.optime and not cluster.status.optime
        ttl = view.recall(LeaderTtl).seconds  # the settings were lost too
        vacancy = vacancy._replace(former_lease_until=Instant(view.now + ttl) if keys_lost else None)
    if cluster.settings.pause:
        vacancy = vacancy._replace(awaiting_since=None)
    elif view.server.phase is Phase.STANDBY or view.server.to_recover:
        vacancy = vacancy._replace(awaiting_since=view.began(vacancy.awaiting_since))
    return vacancy._replace(since=view.began(vacancy.since))


def _after_promotion_of(member: str, vacancy: Vacancy) -> Vacancy:
    """Returns the memory if that member has had the lock since the last reading, perhaps without being seen with it."""
    if member == vacancy.former_leader:
        return vacancy
    return vacancy._replace(former_leader=member, was_paused_primary=False, seen_running_at=None, has_acquired=False)


def duration(view: View) -> float:
    """Returns the seconds for which there has been no leader, or 0 if there is one."""
    return view.since(view.recall(Vacancy).since)


def doubt_left(view: View) -> float:
    """Returns the seconds until the one deadline for all waits of an election that rest on doubt, and not on evidence.

    It is at least a TTL, or members that start together would not even compare their WAL.
    """
    return max(view.settings.primary_start_timeout, view.settings.ttl) - view.since(view.recall(Vacancy).awaiting_since)


def former_leader_lsn(view: ReadView) -> Lsn | None:
    """Returns the furthest WAL position that the former leader has reported. It may have written more.

    Returns None if this member was the leader itself. Even a synchronous standby may lack WAL, of commits that did not wait.
    """
    cluster = view.cluster
    vacancy = view.recall(Vacancy)
    former_leader = vacancy.former_leader
    if former_leader in (None, view.me):
        return None
    member_keys = [member for member in (*cluster.members, *vacancy.known_members) if member.name == former_leader]
    reported_lsns = [key.xlog_location or 0 for key in member_keys if key.timeline in (None, view.server.timeline)]
    furthest_lsn = Lsn(max(cluster.status.optime, *reported_lsns, 0))
    return furthest_lsn or None  # 0 means that no position was reported
