"""What the core's commands use of the cluster at another site. That feature is imported only when it is asked for."""

from typing import Protocol, cast

from pgctl import features
from pgctl.cli.context import CommandContext
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode


class Roles(Protocol):
    """Moves the primary role within a pair of clusters."""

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
    ) -> ExitCode: ...

    def promote(self, context: CommandContext, cluster: Cluster, *, dry_run: bool, force: bool) -> ExitCode: ...

    def warn_of_waiting_restart(self, context: CommandContext, cluster: Cluster) -> None: ...

    def withdraw(self, context: CommandContext, cluster: Cluster, *, force: bool) -> ExitCode: ...


class Remote(Protocol):
    """Precedes and follows the promotion of a standby cluster whose remote primary is no partner."""

    def check(self, context: CommandContext, cluster: Cluster, *, allow_hazard: bool) -> str | None: ...

    def finish(self, context: CommandContext, cluster: Cluster) -> None: ...


def roles() -> Roles:
    return cast(Roles, features.load_pair("roles"))


def remote() -> Remote:
    return cast(Remote, features.load_pair("remote"))
