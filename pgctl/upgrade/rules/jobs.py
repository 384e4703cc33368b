"""The jobs of major upgrades, as values."""

from pgctl.ha.types.jobs import Job, Owns
from pgctl.model.event_history.events import EventKind
from pgctl.model.members.member import State
from pgctl.model.server.server_config import ServerConfig, Upstream


class PrepareUpgrade(Job, name="prepare upgrade", owns=Owns.NOTHING, backs_off=False):
    """Makes an empty data directory of the major version `to` beside the present one. The server keeps running meanwhile."""

    to: int = 0


class UpgradeData(Job, name="upgrade", owns=Owns.DATA, event=EventKind.UPGRADE, state=State.RESTARTING, backs_off=False):
    """Checkpoint, stop, pg_upgrade to what was prepared. Starts nothing: the new data gets no writes before it is
    authoritative.

    `timeline`: the number of the one on which the new version begins.
    """

    timeline: int = 0
    timeout: float = 300
    """Time for the stop, as in `Stop`."""

    @property
    def serves_at_first(self) -> bool:
        return True

    @property
    def runs_own_server(self) -> bool:
        return True


class PublishUpgrade(Job, name="publish for upgrade", owns=Owns.NOTHING, backs_off=False):
    """Keeps all changes from now on for a server of the new major version. The server keeps running meanwhile."""


class UnpublishUpgrade(Job, name="clear up after upgrade", owns=Owns.NOTHING, backs_off=False):
    """Removes what `PublishUpgrade` has set up."""


class BuildUpgrade(Job, name="build upgrade", owns=Owns.DATA, backs_off=False):
    """Stops the standby, which follows `source` with `conf`, and upgrades its data to the major version `to`."""

    to: int = 0
    source: Upstream = Upstream("", "", 0)
    conf: ServerConfig = ServerConfig()


class FollowUpgrade(Job, name="follow for upgrade", owns=Owns.SERVER, backs_off=False):
    """Starts the server of the new version with `conf`, which accepts no writes, and has it follow `source`."""

    source: Upstream = Upstream("", "", 0)
    conf: ServerConfig = ServerConfig(standby=False)
    is_former_version: bool = False
    """The server has the former version, and was the primary until now."""
    timeline: int = 0
    """The number of the timeline that the former version begins first; 0: it stays on its own."""


class WatchUpgrade(Job, name="watch logical replication", owns=Owns.NOTHING, backs_off=False):
    """Runs for as long as the server here follows another version, and fails if it no longer does."""


class FallBack(Job, name="fall back", owns=Owns.SERVER):
    """Starts the former version with `conf`, closed to clients, removes what tied it to a lost primary, and stops it."""

    conf: ServerConfig = ServerConfig(standby=False)


class HandOverUpgrade(Job, name="hand over for upgrade", owns=Owns.NOTHING, event=EventKind.DEMOTION, backs_off=False):
    """Compares with the server of the new version, `first`; then closes the server here, whose configuration is `conf`, lets
    the other get all, and stops.
    """

    new_primary: Upstream = Upstream("", "", 0)
    conf: ServerConfig = ServerConfig(standby=False)
    keep_rollback: bool = False
    """`first` keeps all changes from then on for the server here."""
    is_rollback: bool = False
    """`first` has the former version."""
    timeout: float = 30


class CopyUpgrade(Job, name="copy upgrade", owns=Owns.NOTHING, backs_off=False):
    """Clones `source`, the server of the major version `to`, beside the data here. The server keeps running."""

    to: int = 0
    source: Upstream = Upstream("", "", 0)


class DropUpgradeCopy(Job, name="remove copy of upgrade", owns=Owns.NOTHING, backs_off=False):
    """Removes such a clone, or the prepared data directory, of an upgrade that was given up."""


class ChangeOver(Job, name="change over", owns=Owns.DATA):
    """Stops the standby, puts such a clone in the place of its data, and starts it with `conf`."""

    conf: ServerConfig = ServerConfig()


LIVE_UPGRADE_JOBS = (
    PublishUpgrade, UnpublishUpgrade, BuildUpgrade, FollowUpgrade, WatchUpgrade, HandOverUpgrade, CopyUpgrade,
    DropUpgradeCopy,
)  # fmt: skip
