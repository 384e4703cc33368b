"""Gives the core's commands access to the feature `pair`, which links a cluster with one at another site.

The core must not import a feature. So the protocols here describe two modules of `pgctl.pair.cli`, which are imported only
when a command asks for them.
"""

from typing import NamedTuple, Protocol, cast

from pgctl import features
from pgctl.cli.context import CommandContext
from pgctl.cli.output.formats import CommandOutput
from pgctl.model.stored.cluster import Cluster


class RemoteCheck(NamedTuple):
    """What the leader of a standby cluster has found out about its remote primary. The defaults say: nothing."""

    has_all_wal: bool = False
    """The remote primary has stopped, and all its WAL is here."""
    warnings: tuple[str, ...] = ()
    """Each names something that the promotion gives up, or risks."""
    can_be_repeated: bool = False
    """The leader's agent may be able to check again, right before it promotes."""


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
    ) -> CommandOutput:
        """Makes the cluster `target` the primary cluster, by a switchover."""

    def promote(
        self, context: CommandContext, cluster: Cluster, *, allow_hazard: bool, dry_run: bool, force: bool
    ) -> CommandOutput:
        """Makes this cluster accept writes in an emergency, without the consent of its partner."""

    def warn_of_waiting_restart(self, context: CommandContext, cluster: Cluster) -> None:
        """Warns if this cluster would have to wait for its partner after an outage."""

    def withdraw(self, context: CommandContext, cluster: Cluster, *, force: bool) -> CommandOutput:
        """Withdraws this cluster's emergency promotion, which its partner has not confirmed."""


class Remote(Protocol):
    """The module `pair.cli.remote` helps to promote a standby cluster that is not part of a pair."""

    def check(self, context: CommandContext, cluster: Cluster, *, allow_hazard: bool) -> RemoteCheck:
        """Refuses an unsafe promotion, and otherwise returns what is known."""

    def promote(self, context: CommandContext, cluster: Cluster, accepted: RemoteCheck) -> bool:
        """Has the leader check again, and begin the promotion. Returns False if it runs Patroni."""

    def finish(self, context: CommandContext, cluster: Cluster) -> None:
        """After the promotion, gives the agents' superuser its password if the data came from a plain server."""


def roles() -> Roles:
    return cast(Roles, features.load_pair("roles"))


def remote() -> Remote:
    return cast(Remote, features.load_pair("remote"))
