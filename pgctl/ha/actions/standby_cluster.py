"""These are the actions of the leader of a standby cluster.

Its server is a standby of the *remote primary*, which is in another cluster, and the upstream of the other members. As it
accepts no writes, it needs no fence, and can release the leader lock without a stop, a promotion or a new timeline.

Two clusters at different sites can form a pair, in which each is the other's *partner*. `stop_superseded` and `keep_closed`
are the actions of a primary cluster whose partner may have been promoted (`ha.failover.superseded`).
"""

from dataclasses import replace

from pgctl.ha.actions import reconcile
from pgctl.ha.failover import failover_requests, superseded, takeover
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import divergence, remote_primary, upstreams
from pgctl.ha.replication.progress import Progress
from pgctl.ha.reporting import callbacks, member_key
from pgctl.ha.types.effects import (
    HoldLease,
    ReleaseLease,
    StartJob,
    WriteHistory,
    WriteStatus,
    WriteSync,
)
from pgctl.ha.types.jobs import Rebuild, StartStandby, Stop
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View
from pgctl.model.server.server_config import StopMode
from pgctl.model.stored import membership
from pgctl.model.stored.sync import SyncState
from pgctl.primitives.units import show_duration

STAND_DOWN_WITHIN = 300.0
"""Seconds for the shutdown of a primary whose cluster becomes a standby cluster. No client waits for writes."""

RETRY_QUICKLY_FOR = 10.0
"""Seconds for which an unreachable remote primary is tried every second; after that, once in a loop_wait."""


def take_over_standby_cluster(view: ReadView) -> Plan:
    """Acquires the leader lock without a promotion, and leaves the fence disarmed."""
    acquire = HoldLease(reconcile.election_revisions(view), arm=False)
    return Plan((*reconcile.set_fence(view, armed=False), acquire, *reconcile.close_replaced_request(view)), wake_in=0.0)


def stop_primary(view: ReadView) -> Plan:
    """Shuts down the primary of a cluster that has become a standby cluster. The lease and the fence stay as they are.

    The shutdown is clean, so that the remote primary can continue where this server's WAL ends. So it waits for
    the archiver, and for every standby that is not a member. A member can get the last WAL later.
    """
    members = tuple(member.name for member in membership.with_silent(view.cluster) if member.name != view.me)
    stop = Stop(mode=StopMode.FAST, checkpoint=True, dispensable=members, timeout=STAND_DOWN_WITHIN)
    return Plan((StartJob(stop),), reason=f"to follow {_remote_address(view)}")


def stop_superseded(view: View) -> Plan:
    """Shuts the primary down without delay, because the partner was promoted.

    A partner that still streams gets all WAL, as far as it can be sent within the fence's margin.
    """
    stop = Stop(mode=StopMode.FAST, timeout=view.margin)
    return Plan((*reconcile.arm_fence(view), StartJob(stop)), reason="the other cluster of the pair was promoted")


def keep_closed(view: View, withheld_plan: Plan, objection: str) -> Plan:
    """Waits in place of a plan that would open the server for writes, while the partner may be the primary cluster.

    If the plan acquires the leader lock, that part is still carried out. An answer from the partner starts the next cycle.
    """
    if harmless_effects := superseded.without_opening_for_writes(withheld_plan.effects):
        return replace(withheld_plan, effects=harmless_effects, wake_in=0.0, reason=objection)
    view_with_message = replace(
        view, memory=view.memory._replace(needs_operator=f"it does not accept writes, because {objection}")
    )
    return replace(reconcile.publish_only(view_with_message), wake_in=1.0, reason=objection)


def become_standby(view: ReadView) -> Plan:
    """Publishes where the WAL of the stopped primary ends, for the other members, then makes it a standby of the remote."""
    plan = start(view)
    return replace(plan, effects=(WriteStatus(member_key.final_status(view)), *plan.effects))


def start(view: View) -> Plan:
    """Starts the server as a standby, on any member. A former primary's last WAL segment is archived first.

    Disarms the fence, as the server accepts no writes.
    """
    conf = upstreams.standby_conf(view)
    job = StartStandby(conf=conf, archive_first=divergence.was_primary(view.server.control))
    reason = f"following {conf.upstream.name}" if conf.upstream else "from the archive"
    return Plan((*reconcile.set_fence(view, armed=False), StartJob(job)), reason=reason)


def clone_remote(view: View) -> Plan:
    """Removes the data and clones the remote primary again, with the WAL that the base backup needs."""
    conf = replace(upstreams.standby_conf(view), create_replica_methods=("basebackup",))
    why = _describe_missing_wal(view) or f"the data here has diverged from {_remote_address(view)}"
    own_wal = divergence.may_have_diverged_wal(view)
    job = Rebuild(source=remote_primary.upstream(view, slot=True), conf=conf, why=why, own_wal=own_wal)
    return Plan((*reconcile.set_fence(view, armed=False), StartJob(job)), reason=why)


def give_up(view: ReadView) -> Plan:
    """Releases the leader lock for a switchover. The server keeps streaming until it gets another upstream."""
    candidate = takeover.chosen_candidate(view)
    status_write = WriteStatus(member_key.status(view))
    release = ReleaseLease(view.cluster.revision("leader"))
    return Plan((status_write, release), view.memory.put(Handover(candidate)), wake_in=0.0, reason=f"for {candidate}")


def close_failover_request(view: ReadView) -> Plan:
    """Closes a request that this leader cannot fulfil, and says why."""
    why = takeover.refusal(view) or ""
    return reconcile.extend_plan(keep(view), *failover_requests.close(view, why), reason=why)


def wait_for_server(view: View) -> Plan:
    """Waits for the server to come up, and warns if it needs WAL that no longer exists."""
    return replace(
        reconcile.publish_only(view), wake_in=1.0, reason=_describe_missing_wal(view) or "", alarm=bool(view.missing_wal)
    )


def wait_for_remote(view: ReadView) -> Plan:
    """Stays up while the remote primary sends no WAL, and reports for how long, and why as far as that is known."""
    lost_for = view.since(view.recall(Progress).remote_lost_since)
    plan = keep(view)
    plan = replace(plan, wake_in=1.0 if lost_for < RETRY_QUICKLY_FOR else plan.wake_in)
    return replace(plan, reason=f"{_remote_address(view)}, for {show_duration(lost_for)}: {_why_not_streaming(view)}")


def _describe_missing_wal(view: View) -> str | None:
    return f"neither {_remote_address(view)} nor an archive has {view.missing_wal}" if view.missing_wal else None


def _why_not_streaming(view: View) -> str:
    """Returns why the remote primary sends no WAL, as far as that is known, and what an operator can do."""
    history = view.upstream_history
    if view.missing_wal:
        return (
            f"{_describe_missing_wal(view)}, which comes next here: switch over to another member, and reinitialize this one"
        )
    archive_note = ", WAL comes from the archive" if view.server.replication_state else ""
    if history is None:
        return f"it has not answered{archive_note}"  # a slow answer may still arrive
    if divergence.upstream_was_reset(view):
        return f"{divergence.AFTER_RESET}: copy what you need from here before you create this standby cluster again"
    if divergence.has_diverged(view) is True:
        cause = "pg_rewind failed and is tried again" if view.recall(Retries).rewind_failures else "pg_rewind cannot be used"
        return f"the data here has diverged from it, and {cause}: switch over to another member, and reinitialize this one"
    return f"it answers, on timeline {history.timeline}, and does not stream: the server log says why{archive_note}"


def keep(view: ReadView) -> Plan:
    """Keeps the cluster's keys, the upstream and the slots up to date, and wakes when a scheduled request is due."""
    report_effects, memory = reconcile.report_as_leader(view, callbacks.STANDBY_LEADER)
    close_request = reconcile.close_fulfilled_request(view) or _close_unanswered_request(view)
    clear_sync = (WriteSync(SyncState(), view.cluster.revision("sync")),) if view.cluster.sync.active else ()
    effects = (
        *reconcile.set_fence(view, armed=False),
        *reconcile.repair_records(view),
        *_drop_abandoned_timelines(view),
        *close_request,
        *reconcile.write_conf(view, upstreams.standby_conf(view)),
        *reconcile.update_slots(view, leading=True),
        *reconcile.write_failsafe_key(view),
        *clear_sync,
        *report_effects,
    )
    until_request_is_due = failover_requests.seconds_until_due(view)  # 0 if no request is scheduled
    return Plan(effects, memory.put(failover_requests.NO_HANDOVER), wake_in=until_request_is_due or None)


def _drop_abandoned_timelines(view: ReadView) -> reconcile.Effects:
    """Removes from `/history` the timelines that are later than the one on which the server streams.

    This cluster opened them as a primary cluster, and left them when it began to follow the remote primary. If they stayed,
    every member would seem to be on an old timeline, and none could take over once the cluster is promoted.
    """
    history = view.cluster.history
    timeline = view.server.timeline
    if not timeline or view.server.replication_state != "streaming" or history.timeline <= timeline:
        return ()
    return (WriteHistory(timeline, history, view.settings.max_timelines_history),)


def _close_unanswered_request(view: ReadView) -> reconcile.Effects:
    """Closes a request for which this member released the leader lock, if no other member took it."""
    if not failover_requests.is_handing_over(view):
        return ()
    candidate = view.recall(Handover).target or "no member"
    return failover_requests.close(view, f"{candidate} did not take over, and {view.me} is the leader again")


def _remote_address(view: View) -> str:
    upstream = remote_primary.upstream(view)
    return f"{upstream.host}:{upstream.port}" if upstream else "the archive"
