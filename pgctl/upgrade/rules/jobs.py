"""These values describe the jobs of major upgrades. The rules start them, and `agent.jobs` runs them.

`owns` says what the rules leave alone while a job runs. With `backs_off=False` a failure does not count against the server,
and does not delay the next job. A field `conf` is the configuration with which a server runs.

An upgrade *in place* takes `PrepareUpgrade` and `UpgradeData`, both on the leader. A *live* upgrade takes these jobs:

1. The leader runs `PublishUpgrade`.
2. One standby, the new primary, runs `BuildUpgrade`, `FollowUpgrade` and `WatchUpgrade`.
3. The other standbys clone it by `CopyUpgrade`.
4. The leader switches over by `HandOverUpgrade`, and the other standbys switch to their clones by `ChangeOver`.
"""

from pgctl.ha.types.jobs import Job, Owns
from pgctl.model.event_history.events import EventKind
from pgctl.model.members.member import State
from pgctl.model.server.server_config import ServerConfig, Upstream


class PrepareUpgrade(Job, name="prepare upgrade", owns=Owns.NOTHING, backs_off=False):
    """Makes an empty data directory of the major version `to` beside the present one. The server keeps running meanwhile."""

    to: int = 0


class UpgradeData(Job, name="upgrade", owns=Owns.DATA, event=EventKind.UPGRADE, state=State.RESTARTING, backs_off=False):
    """Checkpoints and stops the primary, and runs pg_upgrade into the directory that `PrepareUpgrade` has made.

    It starts no server, because the new data must get no writes before the plan in the DCS makes it authoritative.
    """

    timeline: int = 0
    """The new version begins on this timeline."""
    timeout: float = 300
    """Seconds that the shutdown may take."""

    @property
    def serves_at_first(self) -> bool:
        return True  # clients stay connected during the checkpoint

    @property
    def runs_own_server(self) -> bool:
        return True  # pg_upgrade starts servers itself


class PublishUpgrade(Job, name="publish for upgrade", owns=Owns.NOTHING, backs_off=False):
    """Creates the publications and logical slots that keep all changes for the new version. The server keeps running."""


class UnpublishUpgrade(Job, name="clear up after upgrade", owns=Owns.NOTHING, backs_off=False):
    """Removes what `PublishUpgrade` has set up."""


class BuildUpgrade(Job, name="build upgrade", owns=Owns.DATA, backs_off=False):
    """Stops the standby, which follows `source` with `conf`, and upgrades its data to the major version `to`."""

    to: int = 0
    source: Upstream = Upstream("", "", 0)
    conf: ServerConfig = ServerConfig()
    subscriber_conf: ServerConfig = ServerConfig(standby=False, closed=True)
    """The upgraded data are left with this configuration, which accepts no writes."""
    yields_to: str = ""
    """They are also marked to yield to the data with this system identifier, in case the DCS loses the plan meanwhile."""


class FollowUpgrade(Job, name="follow for upgrade", owns=Owns.SERVER, backs_off=False):
    """Starts the local server with `conf`, which accepts no writes, and subscribes it to `source`, of another version.

    A running server is restarted if it admits clients and `conf` is closed, or the other way round.
    """

    source: Upstream = Upstream("", "", 0)
    conf: ServerConfig = ServerConfig(standby=False)
    is_former_version: bool = False
    """The local server is the former primary, and follows the new version so that the cluster can roll back."""
    timeline: int = 0
    """With `is_former_version`: the timeline that the local data begin before the start; 0 to stay on the present one."""


class WatchUpgrade(Job, name="watch logical replication", owns=Owns.NOTHING, backs_off=False):
    """Watches the logical replication into the local server until it is cancelled, and fails if replication stops."""

    source: Upstream = Upstream("", "", 0)
    """The primary, with which the job keeps comparing the local server."""
    is_kept: bool = False
    """The local server is kept for a rollback."""


class FallBack(Job, name="fall back", owns=Owns.SERVER):
    """Starts the former version with `conf`, closed to clients, drops its subscriptions to a lost primary, and stops it."""

    conf: ServerConfig = ServerConfig(standby=False)


class HandOverUpgrade(Job, name="hand over for upgrade", owns=Owns.NOTHING, event=EventKind.DEMOTION, backs_off=False):
    """Switches over from the local primary, whose configuration is `conf`, to its subscriber `new_primary`.

    It compares both servers, disconnects the clients, waits until `new_primary` has all changes, and stops the local server.
    """

    new_primary: Upstream = Upstream("", "", 0)
    conf: ServerConfig = ServerConfig(standby=False)
    keep_rollback: bool = False
    """`new_primary` publishes its changes from then on, so that the local server can follow it for a rollback."""
    is_rollback: bool = False
    """This handover is the rollback: `new_primary` has the former version."""
    timeout: float = 30
    """Seconds that the shutdown may take."""

    @property
    def hands_over_to_other_version(self) -> bool:
        return True


class CopyUpgrade(Job, name="copy upgrade", owns=Owns.NOTHING, backs_off=False):
    """Clones `source`, the server of the major version `to`, beside the data here. The server keeps running."""

    to: int = 0
    source: Upstream = Upstream("", "", 0)


class DropUpgradeCopy(Job, name="remove copy of upgrade", owns=Owns.NOTHING, backs_off=False):
    """Removes the clone of the new version, or the prepared data directory, of an upgrade that was given up."""


class ChangeOver(Job, name="change over", owns=Owns.DATA):
    """Stops the standby, replaces its data by the clone that `CopyUpgrade` has made, and starts it with `conf`."""

    conf: ServerConfig = ServerConfig()


LIVE_UPGRADE_JOBS = (
    PublishUpgrade, UnpublishUpgrade, BuildUpgrade, FollowUpgrade, WatchUpgrade, HandOverUpgrade, CopyUpgrade,
    DropUpgradeCopy,
)  # fmt: skip
