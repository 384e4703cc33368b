"""This module decides when a member writes and removes its leader record. It does no I/O.

The numbers in the docstrings are those of the proof in `resumption`.
"""

from typing import Any

from pgctl.ha.failover import superseded
from pgctl.ha.lease import failsafe
from pgctl.ha.lease.failsafe import Topology
from pgctl.ha.replication import upstreams
from pgctl.ha.sync import next_step
from pgctl.ha.types.derived import derived
from pgctl.ha.types.effects import (
    ExtendLease,
    HoldLease,
    KeepLeaderRecord,
    ReclaimLease,
    ReleaseLease,
    Request,
    Resign,
    StartJob,
    WriteFailsafe,
    WriteSync,
    WriteUpgrade,
)
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import Decision, ReadView, View, as_last_read, was_read
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.pair_setting import Step
from pgctl.model.stored import leader_record
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.leader_record import LeaderRecord, ReplicationSettings

CHANGES_OF_LEADERSHIP = (HoldLease, ReclaimLease, WriteSync, WriteFailsafe, WriteUpgrade, Resign)
"""These effects may change who leads, or who may lead next."""


def survives(record: LeaderRecord | None, change: Request[Any], *, is_fenced: bool) -> bool:
    """Returns whether the record stays true after one of those effects (1, 2).

    It does if the leader only repeats what the record says. So a leader whose disk fails can still keep its lock.
    """
    if record is None or not record.is_leaders:
        return False
    match change:
        case HoldLease() | ReclaimLease():
            return is_fenced
        case WriteSync(sync):
            return sync == record.sync
        case WriteFailsafe(members):
            return members == record.members
    return False


def is_outdated(view: View) -> bool:
    """Returns whether this view contradicts the record."""
    record = view.leader_record
    if record is None:
        return False
    if superseded.is_superseded(view):  # the partner relies on this cluster staying closed
        return True
    if not was_read(view):
        return False
    cluster = view.cluster
    state = _state_under_leader(cluster) if cluster.leader_name else leader_record.checksum(cluster, record.leader)
    if state != record.state or not _is_ordinary_operation(cluster):
        return True
    # With the DCS a leader takes part in the election, unless promises still keep it the leader.
    return cluster.leader is None and record.is_leaders and not view.lease.rests_on_promises(view.now)


@derived
def _state_under_leader(cluster: Cluster) -> str:
    """Returns the checksum of a reading that has a leader. Each cycle needs it several times."""
    return leader_record.checksum(cluster, cluster.leader_name or "")


def must_go_at_once(view: View) -> bool:
    """Returns whether the record is to be removed before this member acts on the view, or shows it to others.

    A standby under a leader has time until the end of its cycle, so that its disk does not delay its new upstream.
    """
    record = view.leader_record
    return record is not None and (record.is_leaders or not view.another_leads) and is_outdated(view)


def _is_ordinary_operation(cluster: Cluster) -> bool:
    """Returns whether failsafe mode is on, and no procedure is under way that may have stopped the primary on purpose."""
    settings = cluster.settings
    changes_roles = settings.pair is not None and settings.pair.step is not Step.SETTLED
    is_special = settings.pause or settings.standby_cluster is not None or changes_roles or cluster.upgrade.open
    return settings.failsafe_mode and cluster.config is not None and not is_special


def update(view: View, decision: Decision) -> KeepLeaderRecord | None:
    """Returns the request that brings the record up to date, after a cycle whose effects were all applied."""
    record = view.leader_record
    if record is None and not view.settings.failsafe_mode:
        return None
    if any(isinstance(effect, ReleaseLease) for effect in decision.effects):
        return KeepLeaderRecord(None)  # an agent that ends has no next cycle, and must not answer that it may resume
    if any(isinstance(effect, (*CHANGES_OF_LEADERSHIP, KeepLeaderRecord)) for effect in decision.effects):
        return None  # the view is from before that change
    kept = None if is_outdated(view) else record
    has_data = view.server.phase not in (Phase.EMPTY, Phase.UNREADABLE)
    if view.ended is not None and view.ended.job.owns is Owns.DATA:  # the job may have replaced the file
        return KeepLeaderRecord(kept if has_data and kept is not None and not kept.is_leaders else None)
    if has_data and was_read(view) and not _is_data_in_use(view, decision):
        current = _record_of(view, decision.memory.conf)
        if current is not None and current != record and (not view.leads or _is_settled(view)):
            return KeepLeaderRecord(current)
    has_extended_lease = any(isinstance(effect, ExtendLease) for effect in decision.effects)
    if has_extended_lease and (current := _record_after_round(view)) not in (None, record):
        return KeepLeaderRecord(current)
    return None if kept is record else KeepLeaderRecord(None)


def _record_after_round(view: View) -> LeaderRecord | None:
    """Returns the record of a primary whose lease the members have just extended, or None if it can have none."""
    answers = view.failsafe_answers
    if answers is None or view.server.phase is not Phase.PRIMARY or view.busy or is_outdated(view):
        return None
    record = view.leader_record
    if record is None and (last_view := as_last_read(view)) is not None:
        record = _record_of(last_view, upstreams.primary_conf(view))
    if record is None or not record.is_leaders:
        return None
    states = {**record.other_states, **answers.states}
    return record._replace(
        members={**dict(failsafe.other_members(view)), view.me: view.host.api_url},
        other_states={name: state for name, state in states.items() if state != record.state},
    )


def _is_data_in_use(view: View, decision: Decision) -> bool:
    """Returns whether a job may be replacing the data directory, so that no file may be put there."""
    jobs = [effect.job for effect in decision.effects if isinstance(effect, StartJob)]
    return any(job.owns is Owns.DATA for job in jobs) or (view.running is not None and view.running.owns is Owns.DATA)


def _is_settled(view: ReadView) -> bool:
    """Returns whether this leader's primary runs, and the reading shows all of its writes of `/failsafe` and `/sync` (1)."""
    topology = view.recall(Topology)
    has_lock = view.lease.held and not view.lease.failsafe
    if not has_lock or view.server.phase is not Phase.PRIMARY or view.busy:
        return False
    if topology.unconfirmed or topology.stored != view.cluster.failsafe:
        return False
    return not next_step.choose(view).pending


def _record_of(view: ReadView, conf: ServerConfig | None) -> LeaderRecord | None:
    """Returns the record of this reading, or None if it has no leader that could continue in failsafe mode."""
    cluster = view.cluster
    leader = cluster.leader_name
    listed = cluster.failsafe_members
    identifier = cluster.known_identifier
    if leader is None or leader not in listed or not _is_ordinary_operation(cluster) or view.lost_promotion:
        return None
    if identifier is None or view.server.system_identifier != identifier:
        return None
    if superseded.is_superseded(view) or (view.another_leads and view.server.phase is Phase.PRIMARY):
        return None
    timeline = view.server.timeline if view.leads else None
    others = (member for member in cluster.members if member.api_url and member.name != view.me)
    return LeaderRecord(
        owner=view.me,
        leader=leader,
        state=_state_under_leader(cluster),
        members=dict(listed),
        sync=cluster.sync,
        identifier=identifier,
        timeline=timeline or 0,
        failsafe_ttl=view.recall(Topology).ttl if view.leads else 0.0,
        without_record=tuple(member.name for member in others if not member.keeps_leader_record),
        replication=_replication_settings(view, conf),
    )


def _replication_settings(view: ReadView, conf: ServerConfig | None) -> ReplicationSettings:
    if view.leads:
        conf = conf or upstreams.primary_conf(view)
        return ReplicationSettings(sync_names=conf.sync_names, confirm_slots=conf.confirm_slots)
    conf = conf or upstreams.standby_conf(view)
    settings = ReplicationSettings(hot_standby_feedback=conf.hot_standby_feedback, sync_slots=conf.sync_slots)
    upstream = upstreams.member_to_follow(view)
    return settings if upstream is None else settings._replace(upstream=upstream.name, upstream_url=upstream.conn_url or "")
