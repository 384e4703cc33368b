"""Keeps etcd's leader off the hosts whose loss stops commits.

A new leader of etcd starts every lease again. If the lost host had etcd's leader too, the cluster waits for etcd's election
and then for a whole `ttl`. Moving the leader only makes leases longer, so it is safe at any time.
"""

import logging
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress

from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.setup.etcd import etcd_members
from pgctl.setup.etcd.etcd_members import EtcdMembers

log = logging.getLogger(__name__)

CHECK_INTERVAL = 5.0
"""Seconds between two checks by the primary's agent."""
_POLL_TIMEOUT = Seconds(2.0)
_MIN_MEMBERS = 3
"""With fewer members etcd does not survive the loss of any host, wherever its leader is."""


def _cost_of_losing(cluster: Cluster, name: str) -> int:
    """Ranks how bad this host is as a place for etcd's leader; 0 if commits do not depend on it.

    A synchronous standby's host has rank 1, and the primary's has 2. A host that an operator has drained for maintenance
    has 3, because it is about to be shut down.
    """
    if name in cluster.drains:
        return 3
    if name == cluster.leader_name:
        return 2
    is_synchronous_standby = cluster.synchronous and cluster.sync.is_standby(name)
    return 1 if is_synchronous_standby else 0


def better_host(cluster: Cluster, voters: Sequence[EtcdStatus]) -> str | None:
    """Returns the member that should become etcd's leader; None if the present one is as good as any that answers."""
    leader = next((voter.name for voter in voters if voter.leads), None)
    healthy = [voter.name for voter in voters if not voter.problem]
    if leader is None or len(voters) < _MIN_MEMBERS:
        return None
    best = min(healthy, key=lambda name: _cost_of_losing(cluster, name), default=leader)
    return best if _cost_of_losing(cluster, best) < _cost_of_losing(cluster, leader) else None


def move_if_better(cluster: Cluster, etcd: EtcdMembers, options: Mapping[str, object], clock: Clock) -> None:
    """Moves etcd's leader if there is a better host. If that fails, the next call tries again."""
    with suppress(StoreUnreachable, OutcomeUnknown):
        leader = etcd.leader()
        if leader is None or _cost_of_losing(cluster, leader.name) == 0:  # no leader, or no host can be better
            return
        members = {member.name: member for member in etcd.list()}
        leader = members.get(leader.name, leader)  # its address may have changed
        target = better_host(cluster, etcd_members.read_voting_members(options, clock, _POLL_TIMEOUT))
        if target in members:
            # Only etcd's present leader can hand its role over, so the request goes to that member.
            with closing(EtcdMembers({**options, "hosts": [leader.host]}, clock)) as leader_client:
                leader_client.hand_over(members[target])
            log.info("moved etcd's leader to a host that commits do not need  from=%s to=%s", leader.name, target)
