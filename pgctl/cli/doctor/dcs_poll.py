"""Asks the DCS for its servers and their health, in the way that the configuration allows. Changes nothing."""

from collections.abc import Callable
from typing import NamedTuple

from pgctl.cli import own_hosts
from pgctl.cli.context import CommandContext
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.values.dcs_servers import NOT_REPLICATED, DcsServers
from pgctl.model.values.etcd_status import EtcdStatus
from pgctl.primitives import threads
from pgctl.primitives.units import Instant

_WITHIN = 1.5
"""Seconds. A lost host costs that much."""


class DcsPoll(NamedTuple):
    """`votes` and `dcs` are as in a `Reading`."""

    at: Instant
    votes: tuple[EtcdStatus, ...] = ()
    dcs: DcsServers = NOT_REPLICATED


def of_cluster(context: CommandContext, scope: str, within: float = _WITHIN) -> DcsPoll:
    return _poll(context, context.store(scope), within)


def for_all(context: CommandContext, within: float = _WITHIN) -> Callable[[], DcsPoll]:
    """Returns a function that polls once for all clusters of the namespace, when the first of them needs it."""

    def poll() -> DcsPoll:
        with context.open_namespace() as store:
            return _poll(context, ClusterStore(store, ""), within)

    return threads.once(poll)


def skip() -> DcsPoll:
    """Takes the place of a poll, for a caller that shows no forecast."""
    return DcsPoll(Instant(0), dcs=DcsServers(unknown="this command does not ask"))


def _poll(context: CommandContext, store: ClusterStore, within: float) -> DcsPoll:
    if context.relayed_store is not None:
        reading = context.relayed_store.poll_servers(context.budget())
        at = Instant(context.clock.now() - reading.etcd_age)
        return DcsPoll(at, reading.etcd_members) if reading.etcd_members else DcsPoll(at, dcs=reading.dcs)
    if not context.own_etcd:
        dcs = store.servers(budget=context.budget(min(within, _WITHIN)))
        return DcsPoll(context.clock.now(), dcs=dcs)
    votes, _ = own_hosts.read_etcd_members(context)
    return DcsPoll(
        context.clock.now(), votes, NOT_REPLICATED if votes else DcsServers(unknown="etcd did not list its members")
    )
