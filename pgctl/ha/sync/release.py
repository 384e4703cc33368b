"""Releases a standby from synchronous replication before it stops on purpose, so that no commit waits for it. Pure.

Before a synchronous standby stops, it publishes the tag nosync, and waits until `/sync` no longer lists it. The change of
its key wakes the leader, which answers at once. Without an answer the standby waits for two loop_wait at most,
as a restart loses nothing. One that is to give up its data waits for as long as it takes (`ha.irreversible`).

A standby whose data was replaced by a backup does the same before it starts, as it lacks commits that it has confirmed. It
waits for twice the ttl: if the leader is gone and cannot answer, its leader key has expired by then.
"""

from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.failover import sync_eligibility
from pgctl.model.members.member import Tags
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import Instant


class ReleaseRequest(NamedTuple):
    """A standby that wants to stop remembers when it first asked the leader to take it out of `/sync`."""

    since: Instant | None = None


def observe(view: View) -> ReleaseRequest:
    """Remembers the request until the job ends for which it was made."""
    return ReleaseRequest() if view.ended is not None else view.recall(ReleaseRequest)


def may_hold_up_commits(cluster: Cluster | None, settings: Settings, me: str) -> bool:
    """Returns whether the leader's commits may wait for this standby, and the leader could release it."""
    if cluster is None or cluster.leader is None or not settings.synchronous:
        return False
    is_synchronous = cluster.sync.leader == cluster.leader.name and cluster.sync.is_standby(me)
    return is_synchronous and cluster.leader.name != me and not irreplaceable(cluster, me)


def irreplaceable(cluster: Cluster, me: str) -> bool:
    """Returns whether the leader cannot release this standby. In strict mode it needs another one that streams from it."""
    if not cluster.settings.synchronous_mode_strict or not cluster.sync.leads(cluster.leader_name or ""):
        return False
    others = (member for member in cluster.members if member.name not in (me, cluster.leader_name))
    direct = (member for member in others if member.tags.replicatefrom in (None, cluster.leader_name))
    return not any(membership.is_streaming(member) and sync_eligibility.may_confirm(cluster, member) for member in direct)


def release_timeout(settings: Settings, *, backup: bool = False) -> float:
    """Returns how many seconds a standby waits for its release. `backup` says that its data is a restored backup."""
    return 2 * (settings.ttl if backup else settings.loop_wait)


def release_needed(view: View) -> bool:
    """Returns whether commits may wait for this standby, and the leader still has time to release it."""
    timeout = release_timeout(view.settings, backup=bool(view.server.to_recover))
    has_timed_out = view.since(view.recall(ReleaseRequest).since) > timeout
    return not has_timed_out and may_hold_up_commits(view.cluster, view.settings, view.me)


def release_tags(tags: Tags) -> Tags:
    """Returns the tags that a standby publishes to ask for its release."""
    return tags._replace(nosync=True, sync_priority=0, published={**tags.published, "nosync": True, "sync_priority": 0})
