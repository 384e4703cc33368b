"""Reports WAL receivers that have the name of a member (`model.failover.ambiguous_names`). It does no I/O."""

from collections.abc import Iterator

from pgctl.model.failover import ambiguous_names
from pgctl.model.server.server_state import WalSender
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_list
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading

_RENAME = (
    "give the receiver that is not this cluster's member another name: `name` in its file if it is a member of a standby "
    "cluster, or else application_name in its connection string"
)
_LEFT_OVER = "A connection that the member itself has left behind ends after wal_sender_timeout"


def receivers(cluster: Cluster, reading: Reading, *, synchronous: bool) -> Iterator[Finding]:
    """Reports the ambiguous names on the leader. With `synchronous`, those that commits would wait for; else the others."""
    leader = reading.leader_answer
    if leader is None:
        return
    has_sync_standbys = cluster.settings.synchronous and leader.primary
    for name, senders in ambiguous_names.in_answer(cluster, leader).items():
        if synchronous != (has_sync_standbys and name != leader.name):
            continue
        connections = show_list([_describe(sender) for sender in senders])
        consequence = f", so {name} cannot be synchronous" if synchronous else ""
        if len(senders) > 1:
            problem = f"{len(senders)} receivers stream from {leader.name} under the name {name}{consequence}: {connections}"
            yield Finding(problem, f"pg_stat_replication on {leader.name}", f"{_RENAME}. {_LEFT_OVER}", name)
        else:
            problem = f"another receiver streams from {leader.name} under the name {name}{consequence}: {connections}"
            yield Finding(problem, f"it does not use the slot of {name}, which does not say that it streams", _RENAME, name)


def _describe(sender: WalSender) -> str:
    """Describes a connection, as in "one from 192.0.2.2 (pid 812, slot db2)". Patroni reports only its address."""
    origin = f"one from {sender.client_addr}" if sender.client_addr else "one through a Unix socket"
    if sender.pid is None:
        return origin
    slot = f"slot {sender.slot}" if sender.slot else "no slot"
    return f"{origin} (pid {sender.pid}, {slot})"
