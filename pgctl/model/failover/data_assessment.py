"""Judges whether a member's data is current, behind, stale or foreign, from the DCS and what members publish. Pure.

A member knows more of its own data than it publishes: `ha.replication.own_data` adds that.
"""

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import NamedTuple

from pgctl.model.members.member import slot_name
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import confirmed, lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import show_bytes


class DataState(StrEnum):
    CURRENT = "current"
    BEHIND = "behind"  # it has yet to receive some of the cluster's WAL
    STALE = "stale"  # it lacks WAL that it once had, as after a snapshot was put back
    DIVERGED = "diverged"  # it has WAL that the cluster's history lacks
    FOREIGN = "foreign"  # it is another cluster's, or of another major version
    RESTORED = "restored"  # it comes from a backup, and is older on purpose
    UNKNOWN = "unknown"


class Assessment(NamedTuple):
    """The state of a member's data.

    `evidence` follows the member's name in a sentence. `lag` and `on_old_timeline` are set in every state.
    """

    state: DataState
    evidence: str = ""
    lag: int = 0
    """Bytes behind the leader's last known position."""
    on_old_timeline: bool = False


def judge(cluster: Cluster, member: PeerStatus, leader: PeerStatus | None = None) -> Assessment:
    """Returns the assessment of that member's data. The status of a running `leader` is more recent than the DCS."""
    lag = _lag(cluster, member, leader)
    leader_timeline = leader.timeline if leader else None
    timeline = max(cluster.history.timeline, leader_timeline or 0)
    # In a standby cluster no member is promoted: timelines are the remote primary's.
    has_own_timelines = cluster.settings.standby_cluster is None
    on_old_timeline = has_own_timelines and member.timeline is not None and member.timeline < timeline
    if is_foreign(cluster, member.identifier):
        state = DataState.FOREIGN
        evidence = "has data of another cluster, or of another major version"
    elif member.restored_to:
        state = DataState.RESTORED
        evidence = f"has the data of {member.restored_to}"
    elif on_old_timeline:
        state = DataState.BEHIND
        evidence = f"is on timeline {member.timeline}, and the cluster on {timeline}"
    elif not member.reachable:
        state = DataState.UNKNOWN
        evidence = "has not reported its WAL position"
    elif lost_bytes := lost_wal_bytes(cluster, member):
        state = DataState.STALE
        evidence = f"lacks {show_bytes(lost_bytes)} of WAL that it had confirmed, or still replays it"
    elif lag:
        state = DataState.BEHIND
        evidence = f"is {show_bytes(lag)} behind"
    else:
        state = DataState.CURRENT
        evidence = ""
    return Assessment(state, evidence, lag, on_old_timeline)


def _lag(cluster: Cluster, member: PeerStatus, leader: PeerStatus | None) -> int:
    """Returns the bytes by which the member is behind the leader's last known WAL position."""
    reported_lsn = leader.lsn if leader else None
    leader_lsn = reported_lsn or cluster.status.optime
    # `lacks` is 0 if the missing bytes complete no WAL record. Such a difference is no lag.
    may_be_behind = not member.reachable or member.lacks(leader_lsn)
    return lsns.lag(leader_lsn, received_lsn(member, leader)) if may_be_behind else 0


def is_foreign(cluster: Cluster, identifier: str | None) -> bool:
    """Returns whether data with this system identifier is known not to be the cluster's."""
    cluster_identifier = cluster.known_identifier
    return bool(cluster_identifier and identifier) and cluster_identifier != identifier


def received_lsn(member: PeerStatus, leader: PeerStatus | None) -> Lsn:
    """Returns the WAL position that the member is known to have reached.

    The member's own answer is up to a loop_wait old, so the leader's pg_stat_replication may show a later position.
    """
    sender = leader.sender_to(member.name) if leader else None
    flushed = sender.flush_lsn if sender else None
    return max(member.lsn or Lsn(0), flushed or Lsn(0))


def lost_wal_bytes(cluster: Cluster, member: PeerStatus) -> int:
    """Returns the bytes that a synchronous standby had confirmed to the last leader, and no longer has.

    The result is 0 until that leader is gone, because until then the DCS may be more recent than the member's answer.
    """
    if cluster.leader is not None or not cluster.synchronous or not cluster.sync.is_standby(member.name):
        return 0
    return member.lacks(confirmed_lsn(cluster, member.name))


def confirmed_lsn(cluster: Cluster, name: str) -> int:
    """Returns the highest WAL position that the member is known to have had under the last leader."""
    slot = slot_name(name)
    return max(cluster.status.slots.get(slot, 0), cluster.status.confirmed.get(slot, 0))


def is_stale(cluster: Cluster, member: PeerStatus, others: Iterable[PeerStatus] = ()) -> bool:
    """Returns whether a member in `/sync` lacks WAL that it has confirmed as a standby, or that it had as the primary."""
    if not cluster.sync.leads(member.name):
        return lost_wal_bytes(cluster, member) > 0
    if was_another_last_primary(cluster, member.name):
        return member.lacks(confirmed_lsn(cluster, member.name)) > 0
    # The primary has had whatever a standby has, replayed or not.
    ends = (other.end_on_disk for other in others if has_wal_on(cluster, other, member.timeline))
    standby_lsns = (end.lsn for end in ends if end.timeline == member.timeline)
    return member.lacks(max([cluster.status.optime, *cluster.status.confirmed.values(), *standby_lsns])) > 0


def was_another_last_primary(cluster: Cluster, name: str) -> bool:
    """Returns whether the DCS shows that this member was not the last primary, as if it was elected and not yet promoted.

    Until the first promotion only `/status` shows that: a primary writes its own position among those of the slots.
    """
    if cluster.history.lines:
        return cluster.history.lines[-1].leader not in ("", name)
    status = cluster.status
    return status.optime in status.slots.values() and status.slots.get(slot_name(name)) != status.optime


def members_ahead(cluster: Cluster, member: PeerStatus, others: Iterable[PeerStatus]) -> tuple[PeerStatus, ...]:
    """Returns those of `others` that report WAL on the member's timeline which it lacks, whether they run or recover."""
    return tuple(other for other in others if has_wal_on(cluster, other, member.timeline) and member.lacks(other.position))


def has_wal_on(cluster: Cluster, member: PeerStatus, timeline: int | None) -> bool:
    """Returns whether the member is no primary, and has reported how much of the cluster's WAL it has on that timeline."""
    has_reported = member.reachable or member.wal_end is not None
    is_on_timeline = timeline is not None and member.timeline == timeline
    return has_reported and is_on_timeline and not member.primary and not is_foreign(cluster, member.identifier)


def timeline_of(cluster: Cluster) -> int:
    """Returns the cluster's timeline. It has no history until its first promotion."""
    return cluster.history.timeline or 1


def reported_confirmations(cluster: Cluster, members: Iterable[PeerStatus]) -> dict[str, int]:
    """Returns the highest WAL positions that the members know each other to have had, by slot name."""
    own_members = (member for member in members if not is_foreign(cluster, member.identifier))
    reports = (member.report.confirmed_wal for member in own_members)
    return confirmed.highest(*(report.on(timeline_of(cluster)) for report in reports if report is not None))


def with_confirmations(cluster: Cluster, positions: Mapping[str, int]) -> Cluster:
    """Returns the cluster as if its last leader had also written these confirmed positions into `/status`."""
    status = cluster.status._replace(confirmed=confirmed.highest(cluster.status.confirmed, positions))
    return cluster._replace(status=status)
