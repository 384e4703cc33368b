"""Gives the core's commands access to the feature `pair`, which links a cluster with one at another site.

The core must not import a feature. So the protocols here describe two modules of `pgctl.pair.cli`, which are imported only
when a command asks for them.
"""

from typing import Protocol, cast

from pgctl import features
from pgctl.cli.context import CommandContext
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode


class Roles(Protocol):
    """The module `pair.cli.roles` moves the primary role between the two clusters of a pair."""

    def switch(
        self,
        context: CommandContext,
        cluster: Cluster,
        target: str,
        *,
        allow_hazard: bool,
        dry_run: bool,
        wait: bool,
        force: bool,
    ) -> ExitCode:
        """Makes the cluster `target` the primary cluster, by a switchover."""

    def promote(self, context: CommandContext, cluster: Cluster, *, dry_run: bool, force: bool) -> ExitCode:
        """Makes this cluster accept writes in an emergency, without the consent of its partner."""

    def warn_of_waiting_restart(self, context: CommandContext, cluster: Cluster) -> None:
        """Warns if this cluster would have to wait for its partner after an outage."""

    def withdraw(self, context: CommandContext, cluster: Cluster, *, force: bool) -> ExitCode:
        """Withdraws this cluster's emergency promotion, which its partner has not confirmed."""


class Remote(Protocol):
    """The module `pair.cli.remote` helps to promote a standby cluster that is not part of a pair."""

    def check(self, context: CommandContext, cluster: Cluster, *, allow_hazard: bool) -> str | None:
        """Refuses an unsafe promotion. Returns a sentence if the remote primary has stopped and all its WAL is here."""

    def finish(self, context: CommandContext, cluster: Cluster) -> None:
        """After the promotion, gives the agents' superuser its password if the data came from a plain server."""


def roles() -> Roles:
    return cast(Roles, features.load_pair("roles"))


def remote() -> Remote:
    return cast(Remote, features.load_pair("remote"))
