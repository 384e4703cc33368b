"""Says whether the leader still reaches the DCS, where it finds the requests and settings that it acts on. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pgctl.model.stored.cluster import Cluster

if TYPE_CHECKING:  # `pgctl list` in a pipe seldom asks a member, and starts faster without this import
    from pgctl.model.reports.peer_status import PeerStatus


def lacks_dcs(cluster: Cluster, leader: PeerStatus | None) -> bool:
    """Returns whether there is a leader that cannot reach the DCS. While its lock lasts, only its answer shows that."""
    if cluster.leader is None:
        return False
    # An agent that cannot read the DCS knows of no lock. For one cycle it may merely not have read its own yet.
    fails_to_read = leader and leader.report.cluster_unlocked and leader.dcs_unseen_for > cluster.settings.loop_wait
    return bool(fails_to_read) or not cluster.leader.has_lock
