"""What a standby saw of the loss of its leader, for the event of its promotion. Pure.

It is collected beforehand, because a member rewrites `/sync` before it is promoted.

Proof of `synchronous`. The former leader's last `/sync` lists this member, and no setting lets commits skip the wait. With
a quorum of 0 every listed member has every acknowledged commit; with a higher one, the winner of an election has.

Then no commit was acknowledged after the last one that arrived here. That alone is no downtime, as the clients may have been
idle. It counts from when the leader had also missed a renewal of its lease and the stream had ended, if it did end; or from
the last commit, if commits came steadily until the renewals ceased and the stream stayed open. A server that closes the
stream has outlived its agent, and may have accepted writes until then. Probes of its host tell better, and fast failover
waits for no renewal.
"""

from typing import NamedTuple

from pgctl.ha.failover import failover_requests, failsafe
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

_RENEWAL_MISSED_TTLS = 0.75
"""A leader had missed a renewal this many TTLs before its lease ended: one is due every quarter."""
_LAST_RENEWAL_TTLS = 1.5
"""Its last renewal was at most this many TTLs before that is noticed: etcd extends leases after an election of its own."""


class LeaderLoss(NamedTuple):
    leader: str = ""
    cause: str = ""
    synchronous: bool = False
    """This member has every commit that the leader acknowledged."""
    requested: bool = False
    switchover: FailoverRequest | None = None
    """The switchover that was due when the leader lock became free. It may be withdrawn before the promotion."""
    failed: bool = False
    """It did not hand over, so what follows is a failover even if a switchover was requested."""
    noticed_at: Instant | None = None
    """When the leader lock was first seen free."""
    stream_ended_at: Instant | None = None
    commit: float | None = None
    arrived_at: Instant | None = None
    """When `commit`, the last one replayed, was first seen."""
    silent_since: Instant | None = None
    """From when the leader is known to have accepted no write."""


def observe(view: View) -> LeaderLoss:
    found, cluster = view.recall(LeaderLoss), view.cluster
    if cluster is None or view.job is not None and view.leads:
        return found
    if view.server.phase is not Phase.STANDBY or (view.leads and view.settings.standby_cluster is not None):
        return LeaderLoss()
    commits = downtime.observe_commits(view)
    if commits.last != found.commit:
        found = found._replace(commit=commits.last, arrived_at=view.now)
    if view.another_leads or found.noticed_at is None:  # later the election may end the stream
        streams = view.server.replication_state == "streaming"
        found = found._replace(stream_ended_at=None if streams else view.began(found.stream_ended_at))
    if view.another_leads:
        watching = LeaderLoss(cluster.leader_name or "", stream_ended_at=found.stream_ended_at)
        return watching._replace(commit=found.commit, arrived_at=found.arrived_at)
    if cluster.leader is None:
        found = _observe_free_lock(view, cluster, found)
    return found._replace(silent_since=_silent_since(view, found, commits))


def with_best_lower_bound(view: View, refused: WriteDowntime | None, end: Instant) -> WriteDowntime | None:
    """The downtime of a failover that ended at `end`, with the best lower bound."""
    since = view.recall(LeaderLoss).silent_since
    if refused is None or since is None:
        return refused
    least = max(refused.min_s, round(end - since, 3))
    return refused._replace(min_s=least if refused.max_s is None else min(least, refused.max_s))


def _observe_free_lock(view: View, cluster: Cluster, found: LeaderLoss) -> LeaderLoss:
    if found.noticed_at is None:
        request = cluster.failover_request if was_read(view) and failover_requests.due(view) else None
        found = found._replace(noticed_at=view.now, switchover=request if request and request.switchover else None)
        found = found._replace(cause=_cause(view, cluster, found), failed=_has_failed(view, cluster, found))
    if failsafe.just_released(view):  # it has outlived its keys, and handed over
        found = found._replace(cause="", failed=False)
    sync = cluster.sync
    requested = cluster.failover_request is not None
    listed = cluster.synchronous and sync.leads(found.leader) and sync.is_standby(view.me)
    # Patroni reports neither events nor who lowers synchronous_commit.
    commits_waited = cluster.event_history.reported.leader == found.leader and not cluster.local_commits
    chosen_freely = requested and sync.quorum > 0
    return found._replace(requested=requested, synchronous=listed and commits_waited and not chosen_freely)


def _cause(view: View, cluster: Cluster, found: LeaderLoss) -> str:
    """Returns what this member saw happen to the former leader.

    A server that ends closes its connections, so one that is still open suggests a lost host. That is only a guess: the
    server may have been started again between two cycles.
    """
    if not found.leader:
        return ""
    if found.leader in host_loss.suspected(view):
        return f"{found.leader}'s host stopped answering"
    if (former := cluster.member(found.leader)) is not None:
        in_past_tense = f" {state_phrase(former.state)}".replace(" is ", " was ").replace(" has ", " had ")
        return "" if former.state == State.RUNNING else f"{former.name}'s server{in_past_tense}"
    own = cluster.member(view.me)
    is_connected = own is not None and not own.tags.replicatefrom and found.stream_ended_at is None
    return leader_change.probably_lost(found.leader) if is_connected else f"{found.leader}'s agent stopped reporting"


def _has_failed(view: View, cluster: Cluster, found: LeaderLoss) -> bool:
    """Returns whether the former leader did not hand over. One that does keeps its member key, unless its agent ends."""
    former = cluster.member(found.leader)
    if found.switchover is not None and found.switchover.by == BY_AGENT_EXIT and found.stream_ended_at is not None:
        return False
    return former is None or former.state in (State.CRASHED, State.START_FAILED) or former.name in host_loss.suspected(view)


def _silent_since(view: View, found: LeaderLoss, commits: downtime.Commits) -> Instant | None:
    server, ttl = view.server, view.settings.ttl
    replayed = server.replay_lsn is not None and server.replay_lsn >= (server.receive_lsn or 0)
    if not found.synchronous or found.requested or found.noticed_at is None or not replayed:
        return None
    last = None if commits.last is None else view.now - max(0.0, view.wall - commits.last)
    if (probed := host_loss.silent_since(view, found.leader)) is not None:
        return Instant(max(probed, last or probed))
    if view.settings.fast_failover:
        return found.silent_since
    if last is not None and commits.acknowledged == commits.last and found.stream_ended_at is None:
        prompt = view.began(found.arrived_at) - last <= view.settings.loop_wait + downtime.QUIET_AFTER
        if prompt and last >= found.noticed_at - _LAST_RENEWAL_TTLS * ttl:
            return Instant(last + downtime.QUIET_AFTER)
    signs = (found.noticed_at - _RENEWAL_MISSED_TTLS * ttl, found.stream_ended_at, found.arrived_at)
    return Instant(max(each for each in signs if each is not None))
