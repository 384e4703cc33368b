"""Counts for the whole cluster how often a backend of the primary has crashed. Pure.

A query that is killed, as for lack of memory, takes its server down and leaves the postmaster alive. The application then
retries it on whichever member is the primary. So each member publishes its count, and keeps it until the series is over.
"""

from collections.abc import Mapping

from pgctl.model.stored.cluster import Cluster

OVER_AFTER = 300.0
"""A series is over when no primary has crashed for so many seconds."""


def is_recent(crashed_at: float, wall: float) -> bool:
    """Returns whether a crash keeps the series going. One far in the future has the time of a wrong clock."""
    return abs(wall - crashed_at) < OVER_AFTER


def counts(cluster: Cluster, wall: float) -> Mapping[str, int]:
    """Returns each member's number of crashes in the present series, if there is one."""
    crashes = {str(member.name): member.backend_crashes for member in cluster.members if member.backend_crashes.times > 0}
    continues = any(is_recent(each.last, wall) for each in crashes.values())
    return {name: each.times for name, each in sorted(crashes.items())} if continues else {}
