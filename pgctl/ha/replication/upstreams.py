"""This module chooses the server that a standby follows, clones or rewinds from, and makes the server's configuration.

A standby keeps its upstream while there is no leader, as the old primary may still be sending. In a standby cluster the
leader follows the remote primary, and the others cascade from it.

The *upstream* is the server that a standby streams from. A *timeline claim* is the record in the DCS by which a member
reserves the number of the next timeline before its promotion.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.remembered.retries import Retries
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import divergence, remote_primary
from pgctl.ha.slots import logical_slots, wanted_slots
from pgctl.ha.sync import next_step
from pgctl.ha.types.view import ReadView, View, as_last_read, was_read
from pgctl.model.features.upgrade import Step
from pgctl.model.members.member import Member, Role, slot_name
from pgctl.model.server.server_config import KnownTimelines, ServerConfig, Upstream
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.model.wal.timelines import TimelineHistory


class LastUpstream(NamedTuple):
    """Remembers the upstream in the configuration that this agent, or one of its jobs, wrote last."""

    upstream: Upstream | None = None


def observe(view: View) -> LastUpstream:
    """Returns the upstream that was configured last, which may be that of a job that has just ended."""
    written_conf = view.memory.conf
    if view.ended is not None:
        written_conf = getattr(view.ended.job, "conf", written_conf)  # not every kind of job writes a configuration
    if written_conf is None:
        return view.recall(LastUpstream)
    if not written_conf.standby:
        return LastUpstream(None)
    # `withheld` is an upstream that is configured only once the agent has compared the two servers' histories.
    return LastUpstream(written_conf.upstream or written_conf.withheld)


def member_as_upstream(view: View, member: Member, *, slot: bool = True) -> Upstream | None:
    """Returns `member` as a server to connect to, or None if it has not published an address.

    With `slot`, the connection streams through this member's replication slot, if the cluster uses slots.
    """
    address = addresses.host_port(member.conn_url or "")
    if address is None:
        return None
    own_slot = slot_name(view.me) if slot and view.settings.uses_slots else None
    host, port = address
    return Upstream(name=member.name, host=host, port=port, slot=own_slot, database=view.host.database)


def member_to_follow(view: ReadView) -> Member | None:
    """Returns the member that `replicatefrom` names, while that runs and is not drained, and otherwise the leader."""
    cluster = view.cluster
    if view.host.tags.nostream:
        return None
    replicate_from = view.host.tags.replicatefrom
    relay = cluster.member(replicate_from) if replicate_from and replicate_from != view.me else None
    if relay is not None and relay.relays_wal:
        return relay
    leader = cluster.leader_member
    return leader if leader is not None and leader.name != view.me else None


def clone_source(view: ReadView) -> Upstream | None:
    """Returns the server to clone from: a member with the tag `clonefrom` that follows the leader, or else the leader.

    - A source in this member's site is preferred, even if it is the leader. Among standbys, more WAL is preferred.
    - Only the leader is used if an operator has asked for it, or if an earlier clone has not helped.
    - In a standby cluster without a leader, the source is the remote primary. This member then uses the replication slot
      on the remote primary, because it will become the standby leader.
    """
    cluster = view.cluster
    leader = cluster.leader_member
    if leader is None:
        return remote_primary.upstream(view, slot=True) if cluster.leader is None else None
    operator_asked_for_leader = view.member_request is not None and getattr(view.member_request, "from_leader", False)
    has_cloned_before = view.recall(Retries).clones > 0
    must_use_leader = operator_asked_for_leader or has_cloned_before
    sources = [leader] if must_use_leader else [*_clonefrom_members(view, leader), leader]
    if view.host.site is not None:
        sources.sort(key=lambda member: member.site != view.host.site)
    for member in sources:
        if (upstream := member_as_upstream(view, member, slot=False)) is not None:
            return upstream
    return None


def _clonefrom_members(view: ReadView, leader: Member) -> list[Member]:
    """Returns the other standbys that have the tag `clonefrom` and follow the leader, those with the most WAL first."""
    members = [
        member
        for member in view.cluster.members
        if member.tags.clonefrom
        and member.name not in (view.me, leader.name)
        and _streams_on_leaders_timeline(view.cluster, member, leader)
    ]
    return sorted(members, key=lambda member: (-(member.xlog_location or 0), member.name))


def _streams_on_leaders_timeline(cluster: Cluster, member: Member, leader: Member) -> bool:
    """Returns whether `member` streams on the leader's timeline, and so does every standby through which it cascades."""
    for _ in cluster.members:  # the loop is bounded, because the `replicatefrom` tags may form a circle
        if not membership.is_streaming(member) or member.timeline != leader.timeline:
            return False
        relay = cluster.member(member.tags.replicatefrom or "")
        if relay is None or not relay.relays_wal or relay.name in (leader.name, member.name):
            return True
        member = relay
    return False


def rewind_source(view: ReadView) -> Upstream | None:
    """Returns the primary to rewind from: the leader, or in a standby cluster the remote primary."""
    return remote_primary.upstream(view) if remote_primary.standby_cluster(view) is not None else leader_upstream(view)


def leader_upstream(view: ReadView) -> Upstream | None:
    """Returns the leader as a server to connect to, or None if there is none or this member is the leader."""
    leader = view.cluster.leader_member
    return member_as_upstream(view, leader) if leader is not None and leader.name != view.me else None


def standby_conf(view: View) -> ServerConfig:
    """Returns the configuration that this member's standby should have.

    A standby that is held back after a pg_resetwal on the primary gets no WAL, neither by streaming nor from the archive.
    """
    conf = conf_for_clone(view)
    return replace(conf, upstream=None, restore_command="", held_back=True) if divergence.is_held_back(view) else conf


def conf_for_clone(view: View) -> ServerConfig:
    """Returns a standby's configuration regardless of its present data, as is right for data that are yet to be cloned."""
    upstream = None if view.host.tags.nostream else _choose_upstream(view)
    cluster_timelines = known_timelines(view)
    conf = _base_conf(view, standby=True, upstream=upstream, sync_names=next_step.names_of_standby(view))
    # A standby that follows only the archive is told the cluster's timeline, as the archive may lack history files.
    # That waits for a leader. Without one the tag may be forced, by a reading that is older than the standby's timeline.
    is_told = view.host.tags.nostream and view.last_read is not None and view.last_read.leader is not None
    archive_timeline = cluster_timelines.history.timeline if cluster_timelines and is_told else 0
    conf = replace(conf, timelines=cluster_timelines, archive_timeline=archive_timeline)
    # The leader in an old reading of the DCS may have been deposed, so no slot is copied from it.
    leader = leader_upstream(view) if was_read(view) else None
    return _with_slot_settings(view, remote_primary.with_archive_settings(view, conf), leader)


def known_timelines(view: View) -> KnownTimelines | None:
    """Returns the cluster's timeline history and newest timeline, by the last reading of the DCS, or None if unknown.

    `/history` alone does not tell them:

    - `/history` may lack the newest timeline. The timeline claim, or the key of a leader or a streaming standby, shows it.
    - A missing `/history` means the first timeline only if a leader has reported timeline 1: in its member key, or in the
      event history, which outlives a power cut.
    - After a major upgrade `/history` is the former version's until the new leader has written its own.
    """
    cluster = view.last_read
    if cluster is None or cluster.upgrade.step == Step.UPGRADED:
        return None
    newest_in_use = _newest_timeline_in_use(view, cluster)
    reported_timeline = newest_in_use or cluster.event_history.reported.timeline
    if not cluster.history.known and reported_timeline != 1:
        return None
    history = cluster.history.timeline_history if cluster.history.known else TimelineHistory(1)
    return KnownTimelines(history, max(history.timeline, cluster.timeline_claim.timeline, newest_in_use))


def newest_timeline_by_claim(view: ReadView) -> int | None:
    """Returns the highest timeline that a leader may have opened, or None if no timeline claim sets a limit.

    Unlike `known_timelines`, this works without `/history`.
    """
    cluster = view.cluster
    claimed = cluster.timeline_claim.timeline
    if not claimed or cluster.upgrade.step == Step.UPGRADED:
        return None
    return max(claimed, _newest_timeline_in_use(view, cluster))


def _newest_timeline_in_use(view: View, cluster: Cluster) -> int:
    """Returns the highest timeline in the member key of a primary or a streaming standby, or 0 if there is none."""
    # While there is no leader, these are the member keys as they were under the last one.
    members_under_last_leader = view.recall(Vacancy).known_members
    all_members = (*cluster.members, *members_under_last_leader)
    primaries = [member for member in all_members if member.role in (Role.PRIMARY, Role.PROMOTED)]
    # Without a leader a standby streams from another standby, whose timeline proves nothing.
    members_under_a_leader = members_under_last_leader or cluster.members
    streaming_standbys = [member for member in members_under_a_leader if member.replication_state == "streaming"]
    return max((member.timeline or 0 for member in primaries + streaming_standbys), default=0)


def _choose_upstream(view: View) -> Upstream | None:
    """Returns the server that this standby should stream from.

    That is the member to follow, or else the upstream that the standby already has. An old reading of the DCS names no
    member to follow, because its leader may have been deposed.

    In a standby cluster the leader follows the remote primary through the slot there. While there is no leader, a member
    that knows no other upstream follows the remote primary too, but without the slot.
    """
    leader = view.cluster.leader_name if was_read(view) else None
    member = member_to_follow(view) if was_read(view) else None
    if leader == view.me and remote_primary.standby_cluster(view) is not None:
        return remote_primary.upstream(view, slot=True)
    upstream = member_as_upstream(view, member) if member is not None else None
    if upstream is None:
        last_configured = observe(view)
        upstream = last_configured.upstream
    if upstream is None and leader is None:
        return remote_primary.upstream(view)
    return upstream


def primary_conf(view: View) -> ServerConfig:
    """Returns the configuration that this member's server should have as the primary."""
    conf = _base_conf(view, standby=False, sync_names=next_step.names_at_start(view))
    return _with_slot_settings(view, conf, leader=None)


def _with_slot_settings(view: View, conf: ServerConfig, leader: Upstream | None) -> ServerConfig:
    """Returns `conf` with the settings for logical slots, by the last reading of the DCS or else by the leader record."""
    last_read_view = as_last_read(view)
    if last_read_view is not None:
        return logical_slots.with_slot_settings(last_read_view, conf, leader)
    if view.leader_record is None:
        return conf
    recorded = view.leader_record.replication
    if conf.standby:
        return replace(conf, hot_standby_feedback=recorded.hot_standby_feedback, sync_slots=recorded.sync_slots)
    return replace(conf, confirm_slots=recorded.confirm_slots)


def _base_conf(view: View, *, standby: bool, sync_names: str | None, upstream: Upstream | None = None) -> ServerConfig:
    """Returns the part of the configuration that is made in the same way for a primary and a standby."""
    last_read_view = as_last_read(view)
    return ServerConfig(
        standby=standby,
        upstream=upstream,
        sync_names=sync_names,
        sync_bypassed=view.recall(next_step.NamesInEffect).were_too_weak,
        member_slots=wanted_slots.member_slot_names(last_read_view) if last_read_view else (),
        postgresql=view.settings.postgresql,
        settings=last_read_view.cluster.config if last_read_view else None,
    )
