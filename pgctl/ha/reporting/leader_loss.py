"""This module remembers what a standby saw of the loss of its leader, for the event of its own promotion.

The evidence is collected beforehand, because a member rewrites `/sync` before it is promoted.

The evidence answers three questions: why the leader was lost, whether commits were lost, and when the downtime began.

No commit is lost (`LeaderLoss.synchronous`) if the former leader's last `/sync` lists this member, and no setting lets
commits skip the wait for standbys. If the quorum in `/sync` is 0, every listed member has every acknowledged commit. With a
higher quorum, only the winner of an election is sure to have them.

If no commit is lost, the leader acknowledged none after the last one that arrived here. That alone is no downtime, as the
clients may have been idle. So the downtime counts from one of these times (`LeaderLoss.silent_since`):

- If probes found the leader's host unreachable, from then. They are the best evidence, and the only one with fast
  failover, which does not wait for a missed renewal.
- If commits came steadily until the lease renewals ceased, and the stream stayed open, from the last commit.
- Otherwise from when the leader had missed a renewal and the stream had ended, if it did end. A server that closes the
  stream has outlived its agent, and may have accepted writes until then.
"""

from typing import NamedTuple

from pgctl.ha.failover import failover_requests
from pgctl.ha.lease import failsafe
from pgctl.ha.lease.early_loss import LeaderLease
from pgctl.ha.reporting import downtime
from pgctl.ha.sync import host_loss
from pgctl.ha.types.view import View, was_read
from pgctl.model.event_history import leader_change
from pgctl.model.event_history.events import BY_AGENT_EXIT, WriteDowntime
from pgctl.model.members.member import State, state_phrase
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.units import Instant

_TTLS_SINCE_MISSED_RENEWAL = 0.75
"""A leader had missed a renewal this many TTLs before its lease ended, as a renewal is due every quarter of a TTL."""
_MAX_TTLS_SINCE_LAST_RENEWAL = 1.5
"""A leader last renewed its lease at most this many TTLs before its lock is seen free.

That is more than one TTL, because etcd extends leases after an election of its own.
"""


class LeaderLoss(NamedTuple):
    """Remembers the last leader, and how it was lost."""

    leader: str = ""
    cause: str = ""
    """What this member saw happen to the leader, in words for the event."""
    synchronous: bool = False
    """This member has every commit that the leader acknowledged."""
    requested: bool = False
    """The DCS had a request for a switchover or failover while the leader lock was free."""
    switchover: FailoverRequest | None = None
    """The switchover that was due when the leader lock became free. It may be withdrawn before the promotion."""
    failed: bool = False
    """The leader did not hand over, so what follows is a failover even if a switchover was requested."""
    lock_free_at: Instant | None = None
    """When the leader lock was first seen free."""
    stream_ended_at: Instant | None = None
    """When this standby was first seen not to stream. It is None while it streams."""
    last_commit: float | None = None
    """The time of the last commit that was replayed, by the primary's wall clock."""
    commit_arrived_at: Instant | None = None
    """When that commit was first seen here."""
    sync_changed_at: Instant | None = None
    """When a change of `/sync` was last seen. It may have released commits that had waited for a lost standby."""
    silent_since: Instant | None = None
    """From when the leader is known to have accepted no write."""


def observe(view: View) -> LeaderLoss:
    """Returns the evidence, updated by this cycle.

    While another member is the leader, only its name, the stream and the last commit are tracked. Once the leader lock is
    free, the cause and the beginning of the downtime are added.
    """
    loss = view.recall(LeaderLoss)
    cluster = view.cluster
    is_taking_over = view.job is not None and view.leads
    if cluster is None or is_taking_over:
        return loss  # nothing new is known, or this member is being promoted and the event needs the evidence
    if view.server.phase is not Phase.STANDBY or (view.leads and view.settings.standby_cluster is not None):
        return LeaderLoss()  # a server that is no standby, or is the standby leader, has no leader to lose
    commits = downtime.observe_commits(view)
    if commits.last != loss.last_commit:
        loss = loss._replace(last_commit=commits.last, commit_arrived_at=view.now)
    # Once the lock was seen free, the election itself may end the stream, which then says nothing about the leader.
    if view.another_leads or loss.lock_free_at is None:
        streams = view.server.replication_state == "streaming"
        loss = loss._replace(stream_ended_at=None if streams else view.began(loss.stream_ended_at))
        if view.memory.cluster is not None and view.memory.cluster.sync != cluster.sync:
            loss = loss._replace(sync_changed_at=view.now)
    if view.another_leads:
        return LeaderLoss(
            leader=cluster.leader_name or "",
            stream_ended_at=loss.stream_ended_at,
            last_commit=loss.last_commit,
            commit_arrived_at=loss.commit_arrived_at,
            sync_changed_at=loss.sync_changed_at,
        )
    if cluster.leader is None:
        loss = _observe_free_lock(view, cluster, loss)
    return loss._replace(silent_since=_no_writes_since(view, loss, commits))


def with_best_lower_bound(view: View, refused: WriteDowntime | None, end: Instant) -> WriteDowntime | None:
    """Returns the downtime of a failover that ended at `end`, with its lower bound raised by what this standby saw."""
    silent_since = view.recall(LeaderLoss).silent_since
    if refused is None or silent_since is None:
        return refused
    min_s = max(refused.min_s, round(end - silent_since, 3))
    return refused._replace(min_s=min_s if refused.max_s is None else min(min_s, refused.max_s))


def _observe_free_lock(view: View, cluster: Cluster, loss: LeaderLoss) -> LeaderLoss:
    """Returns `loss` with the cause of the free leader lock, and with whether this member has every acknowledged commit."""
    if loss.lock_free_at is None:
        request = cluster.failover_request if was_read(view) and failover_requests.is_due(view) else None
        loss = loss._replace(lock_free_at=view.now, switchover=request if request and request.switchover else None)
        loss = loss._replace(cause=_describe_loss(view, cluster, loss), failed=_left_without_handover(view, cluster, loss))
    if failsafe.was_just_released(view):  # a leader in failsafe mode has handed over, after its keys expired
        loss = loss._replace(cause="", failed=False)
    sync = cluster.sync
    requested = cluster.failover_request is not None
    is_listed_in_sync = cluster.synchronous and sync.leads(loss.leader) and sync.is_standby(view.me)
    # `local_commits` says that a setting lets commits skip the wait for standbys. Patroni never reports that, so its
    # absence counts only if the leader was a pgctl agent. Such a leader has written the event history.
    leader_was_pgctl = cluster.event_history.reported.leader == loss.leader
    commits_waited = leader_was_pgctl and not cluster.local_commits
    may_bypass_election = requested and sync.quorum > 0  # a request may name a member that would not win the election
    return loss._replace(requested=requested, synchronous=is_listed_in_sync and commits_waited and not may_bypass_election)


def _describe_loss(view: View, cluster: Cluster, loss: LeaderLoss) -> str:
    """Returns what this member saw happen to the former leader.

    A server that ends closes its connections, so one that is still open suggests a lost host. That is only a guess: the
    server may have been started again between two cycles.
    """
    if not loss.leader:
        return ""
    if loss.leader in host_loss.suspected(view):
        return f"{loss.leader}'s host stopped answering"
    if (former_leader := cluster.member(loss.leader)) is not None:
        # For example, "is stopping" becomes "was stopping".
        in_past_tense = f" {state_phrase(former_leader.state)}".replace(" is ", " was ").replace(" has ", " had ")
        return "" if former_leader.state == State.RUNNING else f"{former_leader.name}'s server{in_past_tense}"
    # The former leader's member key has expired. A cascading standby's stream says nothing about the leader's host.
    own_key = cluster.member(view.me)
    is_connected = own_key is not None and not own_key.tags.replicatefrom and loss.stream_ended_at is None
    return leader_change.lost_host_cause(loss.leader) if is_connected else f"{loss.leader}'s agent stopped reporting"


def _left_without_handover(view: View, cluster: Cluster, loss: LeaderLoss) -> bool:
    """Returns whether the former leader has failed, instead of handing over.

    A leader that hands over keeps its member key. The exception is one whose agent hands over in order to exit.
    """
    former_leader = cluster.member(loss.leader)
    if former_leader is not None and former_leader.state in (State.CRASHED, State.START_FAILED):
        return True
    agent_exited = loss.switchover is not None and loss.switchover.by == BY_AGENT_EXIT
    if agent_exited and loss.stream_ended_at is not None:
        return False
    return former_leader is None or former_leader.name in host_loss.suspected(view)


def _no_writes_since(view: View, loss: LeaderLoss, commits: downtime.Commits) -> Instant | None:
    """Returns from when the leader is known to have accepted no write, or None.

    That is known only if the leader was lost without a request, and this standby has replayed every acknowledged commit.
    The evidence is, best first: unanswered probes of the host, the end of steady commits, and a missed lease renewal.
    """
    server = view.server
    ttl = view.settings.ttl
    has_replayed_all = server.replay_lsn is not None and server.replay_lsn >= (server.receive_lsn or 0)
    if not loss.synchronous or loss.requested or loss.lock_free_at is None or not has_replayed_all:
        return None
    last_commit_at = None if commits.last is None else view.now - max(0.0, view.wall - commits.last)
    if (host_lost_at := host_loss.silent_since(view, loss.leader)) is not None:
        return Instant(max(host_lost_at, last_commit_at or host_lost_at))
    if view.settings.fast_failover:
        return loss.silent_since  # the lock may be free before any renewal was missed, so only the probes count
    if last_commit_at is not None and _committed_until_lost(view, loss, commits, last_commit_at, loss.lock_free_at):
        return Instant(last_commit_at + downtime.QUIET_AFTER)
    if view.recall(LeaderLease).vanished_at is not None and loss.stream_ended_at is None:
        return None  # the lock has vanished early, so the leader may have missed no renewal, and may still run
    renewal_missed_at = loss.lock_free_at - _TTLS_SINCE_MISSED_RENEWAL * ttl
    possible_beginnings = (renewal_missed_at, loss.stream_ended_at, loss.commit_arrived_at)
    return Instant(max(at for at in possible_beginnings if at is not None))  # only the latest is certain


def _committed_until_lost(
    view: View, loss: LeaderLoss, commits: downtime.Commits, last_commit_at: float, lock_free_at: Instant
) -> bool:
    """Returns whether commits came steadily until the leader's last lease renewal, and the stream has stayed open."""
    commits_were_steady = commits.acknowledged == commits.last  # the last commit did not end a silence
    may_have_waited = loss.sync_changed_at is not None and loss.sync_changed_at > last_commit_at
    if not commits_were_steady or may_have_waited or loss.stream_ended_at is not None:
        return False
    arrived_at = view.now if loss.commit_arrived_at is None else loss.commit_arrived_at
    arrived_promptly = arrived_at - last_commit_at <= view.settings.loop_wait + downtime.QUIET_AFTER
    lasted_until_last_renewal = last_commit_at >= lock_free_at - _MAX_TTLS_SINCE_LAST_RENEWAL * view.settings.ttl
    return arrived_promptly and lasted_until_last_renewal
