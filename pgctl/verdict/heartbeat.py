"""Which member requests the heartbeat URL. Pure."""

from pgctl.verdict import judge
from pgctl.verdict.judge import Level
from pgctl.verdict.reading import Reading

INTERVAL_S, RETRY_INTERVAL_S = 60.0, 15.0
"""Seconds between two heartbeats, and after one that failed."""


def should_send(me: str, reading: Reading) -> bool:
    """Only while the cluster serves. The leader sends it; for one that runs Patroni, the first member that does not."""
    agents = [each.name for each in reading.answers if each.report.is_from_pgctl]
    sender = min(agents, key=lambda name: (name != reading.last_leader, name), default=None)
    return sender == me and _serves(reading)


def _serves(reading: Reading) -> bool:
    """The clusters of a pair share the URL, so the standby cluster's requests would hide an outage of the other one."""
    verdict = judge.judge(reading)
    if reading.known_cluster is not None and reading.known_cluster.settings.pair is not None:
        return verdict.writes.work
    return verdict.level in (Level.HEALTHY, Level.DEGRADED)
