"""Finds the members' names that do not show who confirms a commit. Pure.

PostgreSQL knows a standby only by the application_name that its connection gives, and counts every connection of a listed
name. So another WAL receiver of that name, such as the leader of a standby cluster, confirms commits in the member's place.
With two listed standbys, two connections of one name even stand in for both. An address proves nothing either way, because
a proxy gives many hosts the same one.

A name is *ambiguous* if several connections have it. It is also ambiguous if its only connection is not the member's. That
shows only in a cluster with slots: the connection lacks the member's slot, and the member does not say that it streams.

Source: PostgreSQL 15, syncrep.c (SyncRepGetCandidateStandbys, SyncRepGetStandbyPriority).
"""

from collections.abc import Container, Iterable, Sequence

from pgctl.model.members.member import slot_name
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import WalSender
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster

AmbiguousNames = dict[str, tuple[WalSender, ...]]
"""The connections under each ambiguous name, as its member spells it."""


def find(cluster: Cluster, senders: Sequence[WalSender], lately_doubled: Container[str] = ()) -> AmbiguousNames:
    """Returns the ambiguous names among a primary's walsenders.

    A member's key is up to a loop_wait old. So it is not believed for a name that several connections had `lately_doubled`.
    """
    ambiguous = {}
    for name in _names_of_members(cluster):
        connections = tuple(sender for sender in senders if sender.confirms_as(name))
        says_it_streams = name not in lately_doubled and membership.is_streaming(cluster.member(name))
        is_of_another = any(_lacks_members_slot(cluster, name, sender) for sender in connections) and not says_it_streams
        if len(connections) > 1 or is_of_another:
            ambiguous[name] = connections
    return ambiguous


def in_answer(cluster: Cluster, primary: PeerStatus | None) -> AmbiguousNames:
    """Returns the ambiguous names that a primary's answer shows."""
    if primary is None:
        return {}
    senders = primary.senders or ()
    if not any(sender.pid for sender in senders) and primary.report.replication:
        # Patroni gives the addresses only in this field.
        senders = tuple(WalSender(*row) for row in primary.report.replication)
    return find(cluster, senders)


def voids_sync(cluster: Cluster, primary: PeerStatus | None) -> bool:
    """Returns whether `/sync` lists an ambiguous name, so that no listed standby is sure to have every commit."""
    return any(cluster.sync.is_standby(name) for name in in_answer(cluster, primary))


def _names_of_members(cluster: Cluster) -> Iterable[str]:
    """Returns the names of the members, and of those in `/sync` whose keys are gone."""
    names = (*cluster.sync.standbys, *(member.name for member in cluster.members))
    return {name.lower(): name for name in names}.values()


def _lacks_members_slot(cluster: Cluster, name: str, sender: WalSender) -> bool:
    return cluster.settings.uses_slots and sender.slot not in (None, slot_name(name))
