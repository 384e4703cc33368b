"""What this view adds to the memory, before anything is decided. Pure: (view) → memory."""

from dataclasses import replace

from pgctl.ha import way_back
from pgctl.ha.failover import crash_recovery, former_leader, preferred
from pgctl.ha.failover import request as failover_requests
from pgctl.ha.replication import remote_primary
from pgctl.ha.reporting import own_events
from pgctl.ha.slots import logical as logical_slots
from pgctl.ha.sync import evidence as sync_evidence
from pgctl.ha.types.jobs import (
    LIVE_UPGRADE,
    Clone,
    CopySlots,
    Job,
    PrepareUpgrade,
    Promote,
    Rebuild,
    Recover,
    RecoverBeside,
    Restart,
    Rewind,
    StartPrimary,
    StartStandby,
    Stop,
    UpgradeData,
)
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import JobState, View
from pgctl.model.server import Phase
from pgctl.units import Instant

LONGEST_WAIT, LONGEST_WAIT_OF_STANDBY = 10.0, 60.0
"""Seconds between two attempts, in the end. A standby can wait: clients have a primary meanwhile."""
NOT_BEGUN_WAIT = 2.0
"""Seconds until a copy or a rewind that could not begin is tried again, at first."""


def update(view: View) -> Memory:
    """The memory with the news of the store, the server and the job."""
    memory = own_events.restore(view, _of_failsafe(view, _of_cluster(view, _of_claim(view, view.memory))))
    hung = (memory.hung_since or view.now) if view.server.phase in (Phase.HUNG, Phase.STOPPING) else None
    unfed = (memory.remote_silent_since or view.now) if remote_primary.silent(view) else None
    memory = memory._replace(hung_since=hung, remote_silent_since=unfed, needs_operator="")
    memory = memory._replace(seen_primary=memory.seen_primary or view.server.phase is Phase.PRIMARY)
    memory = logical_slots.update_ready(view, memory)
    memory = _of_failover_request(view, _of_position(view, memory))
    memory = memory._replace(preferred_fit_since=preferred.fit_since(view), former_version_at=way_back.position(view))
    memory = memory._replace(sync_evidence=sync_evidence.update(replace(view, memory=memory)))
    if view.job is not None and view.job.ended:
        memory = own_events.finish(view, view.job, _of_job(view, view.job, memory))
    return crash_recovery.update(view, memory)


def _of_cluster(view: View, memory: Memory) -> Memory:
    cluster = view.cluster
    if cluster is None:
        return memory
    if cluster.known_identifier is not None:
        memory = memory._replace(initialized_at=view.now)
    if memory.cluster is not None and cluster.settings != memory.cluster.settings:
        memory = memory._replace(retry_at=Instant(0))  # the new settings may let the server start
    memory = memory._replace(cluster=cluster, settings=cluster.settings)
    if cluster.leader is None:
        since = memory.leaderless_since if memory.leaderless_since is not None else view.now
        awaiting = None if cluster.settings.pause else memory.awaiting_since
        until = former_leader.lease_until(view)
        return memory._replace(leaderless_since=since, awaiting_since=awaiting, former_lease_until=until)
    memory = memory._replace(
        leaderless_since=None,
        awaiting_since=None,
        others_unready_at=None,
        former_leader=cluster.leader.name,
        former_lease_until=None,
        known_members=cluster.members,
        bootstrapping=memory.bootstrapping and cluster.known_identifier is None,
    )
    if cluster.leader.name == view.me:
        return memory
    memory = memory._replace(gave_up_at=None, handover=None, slots_seen=())  # the leader's word counts, in `/status`
    if view.server.replication_state != "streaming":
        return memory
    return memory._replace(streamed_at=view.now, rebuilds=0, rewind_failed=False, rewinds=0)  # the last copy has helped


def _of_claim(view: View, memory: Memory) -> Memory:
    """Since when a member has been creating this cluster. If another one has taken `initialize` since, this member stops."""
    cluster = view.cluster
    if cluster is None:
        return memory
    if cluster.initialize != "":
        return memory._replace(bootstrap_lock_seen=None)
    revision, seen = cluster.revision("initialize"), memory.bootstrap_lock_seen
    if seen is not None and seen[0] == revision:
        return memory
    return memory._replace(bootstrap_lock_seen=(revision, view.now), bootstrapping=memory.bootstrapping and seen is None)


def _of_position(view: View, memory: Memory) -> Memory:
    lsn = view.server.lsn
    grew = lsn is not None and memory.lsn is not None and lsn > memory.lsn
    stalls = view.server.phase is Phase.STANDBY and view.server.replication_state != "streaming" and not grew
    since = memory.stalled_since if memory.stalled_since is not None else view.now
    return memory._replace(
        lsn=lsn, wal_grew_at=view.now if grew else memory.wal_grew_at, stalled_since=since if stalls else None
    )


def _of_failover_request(view: View, memory: Memory) -> Memory:
    """Since when a request is due: a moment more may make it possible."""
    request = view.stored.failover_request
    if view.cluster is None or request is None or failover_requests.wait_for(view) > 0:
        return memory if view.cluster is None else memory._replace(request_seen=None)
    revision = view.cluster.revision("failover")
    if memory.request_seen is not None and memory.request_seen[0] == revision:
        return memory
    return memory._replace(request_seen=(revision, view.now))


def _of_job(view: View, ended: JobState, memory: Memory) -> Memory:
    """A job that succeeded clears earlier failures. One that failed is tried again, after longer and longer waits."""
    job, memory = ended.job, memory._replace(conf=None)  # it has written the configuration that it was given
    if isinstance(job, CopySlots):
        return memory._replace(copy_slots_at=Instant(view.now + logical_slots.COPY_AGAIN_AFTER))
    beside = isinstance(job, RecoverBeside)
    if not ended.ok and (beside or isinstance(job, (PrepareUpgrade, UpgradeData, *LIVE_UPGRADE))):
        return memory._replace(last_failure=ended.message)  # nothing keeps the server from starting as it was
    memory = memory._replace(sync_release_since=None)
    if ended.ok:
        return _of_success(job, memory)
    if ended.not_begun and isinstance(job, Recover):  # the order was refused with the reason, and nothing has changed here
        return memory
    if ended.not_begun:  # it says nothing of this member's data
        again = Instant(view.now + min(LONGEST_WAIT, NOT_BEGUN_WAIT * 2 ** min(memory.not_begun, 8)))
        return memory._replace(not_begun=memory.not_begun + 1, last_failure=ended.message, retry_at=again)
    failures = memory.start_failures + 1
    again = Instant(view.now + _wait_after(view, job, failures))
    memory = memory._replace(not_begun=0, last_failure=ended.message, start_failures=failures, retry_at=again)
    if isinstance(job, Rewind):
        failed = memory.rewind_failures + 1
        return memory._replace(rewind_failed=True, rewind_failures=failed, rewind_failed_at=view.now)
    if isinstance(job, Rebuild):
        return memory._replace(rebuilds=memory.rebuilds + 1)
    return memory._replace(handover=None) if isinstance(job, Stop) else memory


def _of_success(job: Job, memory: Memory) -> Memory:
    memory = memory._replace(last_failure="", retry_at=Instant(0), not_begun=0)
    if isinstance(job, (Rewind, Clone, Rebuild, Recover, Promote, StartPrimary, StartStandby, Restart)):
        memory = memory._replace(start_failures=0)
    if isinstance(job, Rewind):
        return memory._replace(rewinds=memory.rewinds + 1, rewind_failed=False, rewind_failures=0)
    if isinstance(job, (Clone, Rebuild)):
        return memory._replace(rebuilds=0, rewinds=0, rewind_failed=False, rewind_failures=0)
    return memory


def _wait_after(view: View, job: Job, failures: int) -> float:
    """Seconds until the next attempt, twice as long each time."""
    following = view.stored.leader_name not in (None, view.me)
    longest = LONGEST_WAIT_OF_STANDBY if following and isinstance(job, StartStandby) else LONGEST_WAIT
    return float(min(longest, 0.25 * 2 ** min(failures, 8)))


def _of_failsafe(view: View, memory: Memory) -> Memory:
    """A write of `/failsafe` without an answer may still arrive, until the key has changed since."""
    cluster = view.cluster
    if cluster is None or view.lease.failsafe:
        return memory
    if cluster.leader_name != view.me:
        return memory._replace(failsafe=None, failsafe_tried={}, failsafe_at=None)
    if memory.failsafe_at is None or cluster.revision("failsafe") == memory.failsafe_at:
        return memory
    return memory._replace(failsafe=cluster.failsafe or None, failsafe_tried={})
