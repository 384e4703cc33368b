"""Gives the core's commands access to the etcd and the proxies that `pgctl setup` has installed on the cluster's hosts.

The core must not import a feature. So the modules of `pgctl.setup.cli` are imported only when a command asks for them.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Protocol, cast

from pgctl import features
from pgctl.cli.context import CommandContext
from pgctl.config.sections import PostgresSection
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.verdict.finding import Finding


class EtcdHosts(Protocol):
    """The module `setup.cli.etcd_hosts` manages the members of etcd. `options` is the configuration's section `etcd3`."""

    def read(self, context: CommandContext, options: Mapping[str, object]) -> tuple[EtcdStatus, ...]:
        """Reads the status of each host's etcd member."""

    def line(self, context: CommandContext, options: Mapping[str, object]) -> str:
        """Returns the line for `pgctl list` that says how many etcd members may fail."""

    def names(self, context: CommandContext, options: Mapping[str, object]) -> set[str]:
        """Returns the names of the etcd members, including learners."""

    def remove(self, context: CommandContext, options: Mapping[str, object], name: str) -> str | None:
        """Removes a lost host from etcd. Returns the message to print, or None if the host is not an etcd member."""


def etcd_hosts() -> EtcdHosts:
    return cast(EtcdHosts, features.load_setup("etcd_hosts"))


def forget_proxies(context: CommandContext, cluster: Cluster, names: Sequence[str]) -> None:
    """Takes these hosts out of the proxies of all others. Raises PgctlError."""
    features.load_setup("proxies").forget_hosts(context, cluster, names)


def proxy_faults(postgres: PostgresSection, cluster: Cluster, name: str) -> Iterator[Finding]:
    """Connects through the proxies as a client would, and yields what is wrong. `name` is this host's member."""
    yield from features.load_setup("proxy_faults").faults(postgres, cluster, name)


def read_unfinished(context: CommandContext) -> tuple[str, ...]:
    """Returns the commands whose work is half done on this host, such as `join`."""
    return tuple(features.load_setup("unfinished_here").read(context))


def describe_unfinished(command: str) -> str:
    """Returns a sentence that says that this command is unfinished, and what to do."""
    return str(features.load_setup("unfinished_here").describe(command))


def read_etcd_members(context: CommandContext) -> tuple[tuple[EtcdStatus, ...], float]:
    """Returns the members of the cluster's own etcd, if any, and the seconds since they were polled."""
    if context.relayed_store is not None:
        reading = context.relayed_store.poll_servers(context.budget())
        return reading.etcd_members, reading.etcd_age
    etcd_options = context.own_etcd
    etcd_members = etcd_hosts().read(context, etcd_options) if etcd_options else ()
    return etcd_members, 0.0
