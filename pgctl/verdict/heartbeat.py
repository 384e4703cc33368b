"""Decides which member sends the heartbeat. It does no I/O.

The heartbeat is a regular request to the URL of an outside monitor, which raises an alarm when the requests stop.
"""

from pgctl.verdict import judge
from pgctl.verdict.judge import Level
from pgctl.verdict.reading import Reading

INTERVAL_S = 60.0
RETRY_INTERVAL_S = 15.0


def should_send(local_name: str, reading: Reading) -> bool:
    """Returns whether this member sends the heartbeat now. No member does while the cluster does not serve.

    The sender is the leader. If no pgctl-agent answers for the leader, it is the first member by name for which one does.
    """
    agents = [answer.name for answer in reading.answers if answer.report.is_from_pgctl]
    sender = min(agents, key=lambda name: (name != reading.last_leader, name), default=None)
    return sender == local_name and _is_cluster_serving(reading)


def _is_cluster_serving(reading: Reading) -> bool:
    """Returns whether the cluster works well enough for a heartbeat.

    The two clusters of a pair share the URL. So only the one that accepts writes counts, or else the standby cluster's
    heartbeats would hide an outage of the primary cluster.
    """
    verdict = judge.judge(reading)
    if reading.known_cluster is not None and reading.known_cluster.settings.pair is not None:
        return verdict.writes.work
    return verdict.level in (Level.HEALTHY, Level.DEGRADED)
