"""Asks the DCS for its servers and their health: through an agent that relays the DCS, or directly. It changes nothing."""

from collections.abc import Callable
from typing import NamedTuple

from pgctl.cli import own_hosts
from pgctl.cli.context import CommandContext
from pgctl.dcs import placement
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.reports.dcs_servers import NOT_REPLICATED, DcsServers
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives import threads
from pgctl.primitives.units import Instant

_TIMEOUT_S = 3.0
_CONNECT_TIMEOUT_S = 3.0
"""A new connection gets this much more time, because it may try a lost server first."""


class DcsPoll(NamedTuple):
    """What one poll has found out about the servers of the DCS."""

    at: Instant
    servers_for: Callable[[Cluster], DcsServers]
    """Returns the servers, each with the members of the given cluster that run on its host."""
    etcd_members: tuple[EtcdStatus, ...] = ()
    """The members of etcd, if `pgctl setup` runs it. Then `servers_for` returns no servers."""


def poll_for_cluster(context: CommandContext, scope: str, within: float = _TIMEOUT_S) -> DcsPoll:
    """Polls over the connection that the command has for this cluster, `within` so many seconds."""
    return _poll(context, context.store(scope), within)


def shared_poll(context: CommandContext, within: float = _TIMEOUT_S) -> Callable[[], DcsPoll]:
    """Returns a function that polls once for all clusters of the namespace, when the first of them needs it."""

    def poll() -> DcsPoll:
        with context.open_namespace() as store:
            # The servers are the same for all clusters, so this store needs no cluster's name.
            return _poll(context, ClusterStore(store, ""), within + _CONNECT_TIMEOUT_S)

    return threads.once(poll)


def skip() -> DcsPoll:
    """Returns an empty result without polling, for a command that shows no forecast of a failover."""
    return DcsPoll(Instant(0), placement.locator(DcsServers(unknown="this command does not ask")))


def _poll(context: CommandContext, store: ClusterStore, within: float) -> DcsPoll:
    """Asks the agent that relays the DCS, else the etcd that `pgctl setup` runs, else the DCS itself."""
    etcd_members: tuple[EtcdStatus, ...] = ()
    age = 0.0  # an agent may answer with the result of an earlier poll, which is so many seconds old
    if context.relayed_store is not None:
        reading = context.relayed_store.poll_servers(context.budget())
        etcd_members = reading.etcd_members
        age = reading.etcd_age
        dcs = reading.dcs
    elif context.own_etcd:
        etcd_members, _ = own_hosts.read_etcd_members(context)
        dcs = DcsServers(unknown="etcd did not list its members")  # this is used only if `etcd_members` is empty
    else:
        dcs = store.servers(budget=context.budget(within))
    return DcsPoll(
        at=Instant(context.clock.now() - age),
        servers_for=placement.locator(NOT_REPLICATED if etcd_members else dcs),
        etcd_members=etcd_members,
    )
