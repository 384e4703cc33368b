"""What the core's commands use of the hosts that `pgctl setup` made. That feature is imported only when it is asked for."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Protocol, cast

from pgctl import features
from pgctl.cli.context import CommandContext
from pgctl.config.sections import PostgresSection
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.verdict.finding import Finding


class EtcdHosts(Protocol):
    """The members of etcd on the cluster's hosts. `options` is the section `etcd3`."""

    def read(self, context: CommandContext, options: Mapping[str, object]) -> tuple[EtcdStatus, ...]: ...
    def line(self, context: CommandContext, options: Mapping[str, object]) -> str: ...
    def names(self, context: CommandContext, options: Mapping[str, object]) -> set[str]: ...
    def remove(self, context: CommandContext, options: Mapping[str, object], name: str) -> str | None: ...


def etcd_hosts() -> EtcdHosts:
    return cast(EtcdHosts, features.load_setup("etcd_hosts"))


def forget_proxies(context: CommandContext, cluster: Cluster, names: Sequence[str]) -> None:
    """Takes these hosts out of the proxies of all others. Raises PgctlError."""
    features.load_setup("proxies").forget(context, cluster, names)


def proxy_faults(postgres: PostgresSection, cluster: Cluster, name: str) -> Iterator[Finding]:
    """Connects through the proxies as a client would. `name` is this host's member."""
    yield from features.load_setup("proxy_faults").faults(postgres, cluster, name)


def read_etcd_members(context: CommandContext) -> tuple[tuple[EtcdStatus, ...], float]:
    """Returns the members of the cluster's own etcd, if any, and the seconds since they were polled."""
    if context.relayed_store is not None:
        reading = context.relayed_store.poll_servers(context.budget())
        return reading.etcd_members, reading.etcd_age
    etcd = context.own_etcd
    return etcd_hosts().read(context, etcd) if etcd else (), 0.0
