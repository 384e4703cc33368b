"""How a standby is released from synchronous replication before it stops on purpose. Pure.

Before a synchronous standby stops, it publishes the tag nosync, and waits until `/sync` no longer lists it. The change of
its key wakes the leader, which answers at once. Without an answer the standby waits for two loop_wait at most,
as a restart loses nothing. One that is to give up its data waits for as long as it takes (`ha.irreversible`).

A standby whose data was replaced by a backup does the same before it starts, as it lacks commits that it has confirmed. It
waits for two ttl: by then the key of a leader that is gone has ended.
"""

from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model import health
from pgctl.model.cluster import Cluster
from pgctl.model.member import Tags
from pgctl.model.settings import Settings
from pgctl.primitives.units import Instant


class ReleaseRequest(NamedTuple):
    """Since when this standby has asked that commits no longer wait for it, so that it can stop."""

    since: Instant | None = None


def observe(view: View) -> ReleaseRequest:
    """The request ends with the job that it was made for."""
    return ReleaseRequest() if view.ended is not None else view.recall(ReleaseRequest)


def may_hold_up_commits(cluster: Cluster | None, settings: Settings, me: str) -> bool:
    """Whether the leader's commits may wait for this standby, and the leader could release it."""
    if cluster is None or cluster.leader is None or not settings.synchronous:
        return False
    listed = cluster.sync.leader == cluster.leader.name and cluster.sync.is_standby(me)
    return listed and cluster.leader.name != me and not irreplaceable(cluster, me)


def irreplaceable(cluster: Cluster, me: str) -> bool:
    """Whether the leader cannot release this standby: in strict mode it needs another one that streams from it."""
    others = (each for each in cluster.members if each.name not in (me, cluster.leader_name))
    replacements = (each for each in others if health.is_streaming(each) and not each.tags.nosync)
    replaceable = any(each.tags.replicatefrom in (None, cluster.leader_name) for each in replacements)
    return cluster.settings.synchronous_mode_strict and cluster.sync.leads(cluster.leader_name or "") and not replaceable


def release_timeout(settings: Settings, *, backup: bool = False) -> float:
    """Seconds to wait for the release."""
    return 2 * (settings.ttl if backup else settings.loop_wait)


def release_needed(view: View) -> bool:
    """Whether commits may wait for this standby, and the leader still has time to release it."""
    timeout = release_timeout(view.settings, backup=bool(view.server.to_recover))
    waited = view.since(view.recall(ReleaseRequest).since) > timeout
    return not waited and may_hold_up_commits(view.cluster, view.settings, view.me)


def release_tags(tags: Tags) -> Tags:
    """The tags of a standby that asks to be released."""
    return tags._replace(nosync=True, sync_priority=0, published={**tags.published, "nosync": True, "sync_priority": 0})
