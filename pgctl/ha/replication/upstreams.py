"""Which server a standby follows or is cloned from, and its configuration. Pure.

A standby keeps its upstream while there is no leader, as the old primary may still be sending. In a standby cluster the
leader follows the remote primary, and the others cascade from it.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.replication import divergence, remote_primary
from pgctl.ha.retries import Retries
from pgctl.ha.slots import logical_slots, wanted_slots
from pgctl.ha.sync import next_step
from pgctl.ha.types.view import ReadView, View, as_last_read, was_read
from pgctl.ha.vacancy import Vacancy
from pgctl.model.features.upgrade import Step
from pgctl.model.members.member import Member, Role, slot_name
from pgctl.model.server.server_config import KnownTimelines, ServerConfig, Upstream
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.model.wal.timelines import TimelineHistory


class KeptUpstream(NamedTuple):
    """The upstream in the configuration that this agent, or one of its jobs, wrote last."""

    upstream: Upstream | None = None


def observe(view: View) -> KeptUpstream:
    """A job that has ended wrote its own configuration, or may have."""
    written = view.memory.conf
    if view.ended is not None:
        written = getattr(view.ended.job, "conf", written)
    if written is None:
        return view.recall(KeptUpstream)
    return KeptUpstream((written.upstream or written.withheld) if written.standby else None)


def upstream_of(view: View, member: Member, *, slot: bool = True) -> Upstream | None:
    """`member` as a server to connect to; None when it has not published an address."""
    address = addresses.host_port(member.conn_url or "")
    if address is None:
        return None
    name = slot_name(view.me) if slot and wanted_slots.use_slots(view) else None
    return Upstream(member.name, address[0], address[1], name, view.host.database)


def member_to_follow(view: ReadView) -> Member | None:
    """The member to follow: the one named by `replicatefrom` while it runs and is not drained, else the leader."""
    cluster = view.cluster
    if view.host.tags.nostream:
        return None
    wanted = view.host.tags.replicatefrom
    cascade = cluster.member(wanted) if wanted and wanted != view.me else None
    if cascade is not None and cascade.relays_wal:
        return cascade
    leader = cluster.leader_member
    return leader if leader is not None and leader.name != view.me else None


def clone_source(view: ReadView) -> Upstream | None:
    """The server to clone from: a member tagged `clonefrom` that follows the leader, by most WAL, or else the leader.

    Those in this member's site go first, even the leader. After a clone that has not helped it is the leader.
    In a standby cluster without a leader it is the remote, whose slot the cloning member uses, as it will be the leader.
    """
    cluster = view.cluster
    leader = cluster.leader_member
    if leader is None:
        return remote_primary.upstream(view, slot=True) if cluster.leader is None else None
    from_leader = view.member_request is not None and getattr(view.member_request, "from_leader", False)
    from_leader = from_leader or view.recall(Retries).clones > 0
    tagged = [
        member
        for member in cluster.members
        if member.tags.clonefrom
        and member.name not in (view.me, leader.name)
        and _streams_on_leaders_timeline(cluster, member, leader)
    ]
    tagged.sort(key=lambda member: (-(member.xlog_location or 0), member.name))
    members = [leader] if from_leader else [*tagged, leader]
    if view.host.site is not None:
        members.sort(key=lambda member: member.site != view.host.site)
    return next(filter(None, (upstream_of(view, member, slot=False) for member in members)), None)


def _streams_on_leaders_timeline(cluster: Cluster, member: Member, leader: Member) -> bool:
    """Whether that member streams on the leader's timeline, as does every standby through which it cascades."""
    for _ in cluster.members:  # the tags may form a circle
        if not membership.is_streaming(member) or member.timeline != leader.timeline:
            return False
        cascade = cluster.member(member.tags.replicatefrom or "")
        if cascade is None or not cascade.relays_wal or cascade.name in (leader.name, member.name):
            return True
        member = cascade
    return False


def rewind_source(view: ReadView) -> Upstream | None:
    """The primary to rewind with; in a standby cluster the remote one."""
    return remote_primary.upstream(view) if remote_primary.standby_cluster(view) is not None else leader_upstream(view)


def leader_upstream(view: ReadView) -> Upstream | None:
    """The leader as the server to compare with and to rewind from."""
    leader = view.cluster.leader_member
    return upstream_of(view, leader) if leader is not None and leader.name != view.me else None


def standby_conf(view: View) -> ServerConfig:
    """The desired configuration of a standby in this view. One that is held back gets no WAL from an archive either."""
    conf = conf_for_clone(view)
    return replace(conf, upstream=None, restore_command="", held_back=True) if divergence.held_back(view) else conf


def conf_for_clone(view: View) -> ServerConfig:
    """Returns the configuration of a standby whose data is yet to be cloned."""
    upstream = None if view.host.tags.nostream else _choose_upstream(view)
    known = known_timelines(view)
    conf = _base_conf(view, standby=True, upstream=upstream, sync_names=next_step.names_of_standby(view))
    conf = replace(conf, timelines=known, archive_line=known.line.timeline if known and view.host.tags.nostream else 0)
    leader = leader_upstream(view) if was_read(view) else None  # no slot is copied from one that may be deposed
    return _with_slot_settings(view, remote_primary.with_archive_settings(view, conf), leader)


def known_timelines(view: View) -> KnownTimelines | None:
    """The cluster's timelines, as far as the DCS shows or last showed them.

    `/history` may lack the newest one: a leader has it, or a standby that streams. Without `/history` the cluster is on its
    first timeline, if a leader says so: in its key, or in the event history, which outlives a power cut. After a major
    upgrade `/history` is the former version's until the new leader has written its own.
    """
    last = view.last_read
    if last is None or last.upgrade.step == Step.UPGRADED:
        return None
    seen = _newest_timeline_in_use(view, last)
    if not last.history.known and (seen or last.event_history.reported.timeline) != 1:
        return None
    line = last.history.line if last.history.known else TimelineHistory(1)
    return KnownTimelines(line, max(line.timeline, last.timeline_claim.timeline, seen))


def newest_timeline_by_claim(view: ReadView) -> int | None:
    """The highest timeline that a leader may have opened, if a claim bounds it. That needs no `/history`."""
    cluster, claimed = view.cluster, view.cluster.timeline_claim.timeline
    return (
        max(claimed, _newest_timeline_in_use(view, cluster)) if claimed and cluster.upgrade.step != Step.UPGRADED else None
    )


def _newest_timeline_in_use(view: View, last: Cluster) -> int:
    """The highest timeline in the key of a leader, or of a standby that streams; 0 if there is none."""
    led = view.recall(Vacancy).known_members
    primaries = (each for each in (*last.members, *led) if each.role in (Role.PRIMARY, Role.PROMOTED))
    # Without a leader a standby streams from another standby, whose timeline proves nothing.
    streaming = (each for each in led or last.members if each.replication_state == "streaming")
    return max((each.timeline or 0 for each in (*primaries, *streaming)), default=0)


def _choose_upstream(view: View) -> Upstream | None:
    """In a standby cluster its leader follows the remote; so does, without its slot, a member that knows no other
    upstream. An old reading of the DCS names none: its leader may be deposed.
    """
    leader, member = (view.cluster.leader_name, member_to_follow(view)) if was_read(view) else (None, None)
    if leader == view.me and remote_primary.standby_cluster(view) is not None:
        return remote_primary.upstream(view, slot=True)
    found = upstream_of(view, member) if member is not None else None
    found = found or observe(view).upstream
    return remote_primary.upstream(view) if found is None and leader is None else found


def primary_conf(view: View) -> ServerConfig:
    """The desired configuration of a server that accepts writes."""
    conf = _base_conf(view, standby=False, sync_names=next_step.names_at_start(view))
    return _with_slot_settings(view, conf, None)


def _with_slot_settings(view: View, conf: ServerConfig, leader: Upstream | None) -> ServerConfig:
    known = as_last_read(view)
    return conf if known is None else logical_slots.with_slot_settings(known, conf, leader)


def _base_conf(view: View, *, standby: bool, sync_names: str | None, upstream: Upstream | None = None) -> ServerConfig:
    last = as_last_read(view)
    return ServerConfig(
        standby=standby,
        upstream=upstream,
        sync_names=sync_names,
        member_slots=wanted_slots.member_slot_names(last) if last else (),
        postgresql=view.settings.postgresql,
        settings=last.cluster.config if last else None,
    )
