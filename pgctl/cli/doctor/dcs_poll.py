"""Asks the DCS for its servers and their health, in the way that the configuration allows. Changes nothing."""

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

_WITHIN = 3.0
_TO_CONNECT = 3.0
"""Seconds that a new connection gets besides, because it may begin with a lost server."""


class DcsPoll(NamedTuple):
    """`servers_for` returns the field `dcs` of a cluster's `Reading`."""

    at: Instant
    servers_for: Callable[[Cluster], DcsServers]
    etcd_members: tuple[EtcdStatus, ...] = ()


def poll_for_cluster(context: CommandContext, scope: str, within: float = _WITHIN) -> DcsPoll:
    return _poll(context, context.store(scope), within)


def shared_poll(context: CommandContext, within: float = _WITHIN) -> Callable[[], DcsPoll]:
    """Returns a function that polls once for all clusters of the namespace, when the first of them needs it."""

    def poll() -> DcsPoll:
        with context.open_namespace() as store:
            return _poll(context, ClusterStore(store, ""), within + _TO_CONNECT)

    return threads.once(poll)


def skip() -> DcsPoll:
    """Takes the place of a poll, for a caller that shows no forecast."""
    return DcsPoll(Instant(0), placement.locator(DcsServers(unknown="this command does not ask")))


def _poll(context: CommandContext, store: ClusterStore, within: float) -> DcsPoll:
    etcd_members: tuple[EtcdStatus, ...] = ()
    age = 0.0
    if context.relayed_store is not None:
        reading = context.relayed_store.poll_servers(context.budget())
        etcd_members = reading.etcd_members
        age = reading.etcd_age
        dcs = reading.dcs
    elif context.own_etcd:
        etcd_members, _ = own_hosts.read_etcd_members(context)
        dcs = DcsServers(unknown="etcd did not list its members")
    else:
        dcs = store.servers(budget=context.budget(within))
    return DcsPoll(
        Instant(context.clock.now() - age), placement.locator(NOT_REPLICATED if etcd_members else dcs), etcd_members
    )
