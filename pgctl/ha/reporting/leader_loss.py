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

from pgctl.ha.reporting import downtime
from pgctl.ha.sync import host_loss
from pgctl.ha.types.view import View
from pgctl.model import states
from pgctl.model.cluster import Cluster
from pgctl.model.events import Refused
from pgctl.model.member import State
from pgctl.model.server import Phase
from pgctl.primitives.units import Instant

_MISSED = 0.75
"""A leader had missed a renewal this many TTLs before its lease ended: one is due every quarter."""
_CEASED = 1.5
"""Its last renewal was at most this many TTLs before that is noticed: etcd extends leases after an election of its own."""


class LeaderLoss(NamedTuple):
    leader: str = ""
    cause: str = ""
    synchronous: bool = False
    """This member has every commit that the leader acknowledged."""
    requested: bool = False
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
        return found._replace(leader=cluster.leader_name or "", noticed_at=None, synchronous=False, silent_since=None)
    if cluster.leader is None:
        found = _without_leader(view, cluster, found)
    return found._replace(silent_since=_silent_since(view, found, commits))


def narrowed(view: View, refused: Refused | None, end: Instant) -> Refused | None:
    """The downtime of a failover that ended at `end`, with the best lower bound."""
    since = view.recall(LeaderLoss).silent_since
    if refused is None or since is None:
        return refused
    least = max(refused.least, round(end - since, 3))
    return refused._replace(least=least if refused.most is None else min(least, refused.most))


def _without_leader(view: View, cluster: Cluster, found: LeaderLoss) -> LeaderLoss:
    if found.noticed_at is None:
        found = found._replace(noticed_at=view.now, cause=_cause(view, cluster, found))
    sync, requested = cluster.sync, cluster.failover_request is not None
    listed = cluster.synchronous and sync.leads(found.leader) and sync.is_standby(view.me)
    # Patroni reports neither events nor who lowers synchronous_commit.
    commits_waited = cluster.journal.reported.leader == found.leader and not cluster.local_commits
    chosen_freely = requested and sync.quorum > 0
    return found._replace(requested=requested, synchronous=listed and commits_waited and not chosen_freely)


def _cause(view: View, cluster: Cluster, found: LeaderLoss) -> str:
    """A server that ends closes its connections. One that stays open while the lease ends is to a host that is gone."""
    former, own = cluster.member(found.leader), cluster.member(view.me)
    if former is not None:
        return "" if former.state == State.RUNNING else f"{former.name}'s server {states.predicate(former.state)}"
    direct = own is not None and not own.tags.replicatefrom
    return f"{found.leader}'s host was lost" if found.leader and direct and found.stream_ended_at is None else ""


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
        prompt = view.began(found.arrived_at) - last <= view.settings.loop_wait + downtime.QUIET
        if prompt and last >= found.noticed_at - _CEASED * ttl:
            return Instant(last + downtime.QUIET)
    signs = (found.noticed_at - _MISSED * ttl, found.stream_ended_at, found.arrived_at)
    return Instant(max(each for each in signs if each is not None))
