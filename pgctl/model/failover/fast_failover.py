"""Decides from the DCS whether fast failover is in effect. Pure.

With fast failover a synchronous standby replaces a primary whose host is lost, without waiting for its lease to end.
`ha.sync.host_loss` has the protocol and its proof.
"""

from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored.cluster import Cluster

PROVEN_ON = frozenset({"etcd3"})
"""The kinds of DCS on which one member can delete another's leader lock by its revision, and on which that is tested."""


def obstacle(cluster: Cluster) -> str | None:
    """Returns why a lost primary is replaced only when its lease has ended; None if fast failover is in effect."""
    settings = cluster.settings
    # `fast_failover_on` is the kind of the member's DCS. It is empty unless the member's agent applies fast failover.
    unready_members = ", ".join(member.name for member in cluster.members if not member.fast_failover_on)
    unproven_dcs = ", ".join(sorted({member.fast_failover_on for member in cluster.members} - {"", *PROVEN_ON}))
    reasons = (
        (not settings.fast_failover, "fast_failover is off"),
        (not settings.host_silence_timeout, "host_silence_timeout is 0"),
        (settings.pause, "the cluster is in maintenance mode"),
        (not settings.synchronous, "replication is asynchronous"),
        (settings.synchronous_mode is SyncMode.QUORUM or cluster.sync.quorum > 0, "it does not work with quorum commit"),
        (cluster.local_commits, f"{cluster.local_commits} lowers synchronous_commit, so that commits do not wait"),
        (unproven_dcs, f"it needs etcd3 as the DCS, not {unproven_dcs}"),
        (unready_members, f"it is not applied yet on {unready_members}, or not supported there, as by Patroni"),
        (cluster.upgrade.open, "a major upgrade is under way"),
        (not cluster.sync.standbys, "there is no synchronous standby"),
    )
    return next((text for applies, text in reasons if applies), None)
