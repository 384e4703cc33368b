"""Jobs: long work, described as values. `StartJob` asks for one, and at most one runs at a time. No I/O.

`makes_writable` marks jobs after which the server accepts writes: they are refused when the lease is nearly out.
"""

from dataclasses import dataclass
from datetime import datetime
from enum import IntEnum
from typing import ClassVar, dataclass_transform

from pgctl.model.lsn import Lsn
from pgctl.model.member import State
from pgctl.model.server_config import ServerConfig, StopMode, Upstream
from pgctl.model.timeline import TimelineHistory


class Owns(IntEnum):
    """What a job has to itself, each including the one before. The rules leave that alone."""

    NOTHING = 0
    SERVER = 1
    DATA = 2


@dataclass_transform(frozen_default=True, kw_only_default=True)
@dataclass(frozen=True, kw_only=True)
class Job:
    """`rule` is the rule that ordered it: the log names it beside what the job did.

    Each kind of job is a frozen dataclass with a `name`, what it `owns` at first, the `event` under which the event history
    records it, if it does, and the `state` that the member key shows meanwhile, if it is another than the server's.
    """

    rule: str = ""
    order: int = 0
    """The number of the operator's request that it fulfils, if any."""
    name: ClassVar[str]
    owns: ClassVar[Owns]
    event: ClassVar[str]
    state: ClassVar[State | None]
    backs_off: ClassVar[bool]
    """Whether a failure counts against the server, and delays the next job."""

    def __init_subclass__(
        cls, name: str, owns: Owns, event: str = "", state: State | None = None, backs_off: bool = True
    ) -> None:
        cls.name, cls.owns, cls.event, cls.state, cls.backs_off = name, owns, event, state, backs_off
        dataclass(frozen=True, kw_only=True)(cls)

    @property
    def makes_writable(self) -> bool:
        """Whether the server may accept writes after it."""
        return isinstance(self, StartPrimary | Promote | RecoverBackup) or (isinstance(self, Restart) and self.primary)


class Bootstrap(Job, name="bootstrap", owns=Owns.DATA, event="bootstrap", state=State.INITIALIZING):
    """A new cluster from nothing: initdb or the configured method, roles, the operator's script; ends as a primary."""

    conf: ServerConfig = ServerConfig(standby=False)


class Clone(Job, name="clone", owns=Owns.DATA, event="clone", state=State.CREATING_REPLICA):
    """Fills an empty data directory from `source`, then starts as a standby with `conf`."""

    source: Upstream | None = None
    conf: ServerConfig = ServerConfig()


class Rebuild(Job, name="reinitialize", owns=Owns.DATA, event="reinitialize", state=State.CREATING_REPLICA):
    """Stops the server, removes the data directory because `why`, and clones it again from `source`."""

    source: Upstream | None = None
    conf: ServerConfig = ServerConfig()
    why: str = ""
    own_wal: bool = False
    """The data may hold what no other member has: it is renamed, not removed."""
    ordered: bool = False
    """An operator ordered it: data that cannot be renamed is removed."""
    identifier: str = ""
    """The system identifier of the source, if its data is another version's."""
    former: bool = False
    """The data are the former version's, and all in them was carried over: they are kept until the upgrade is finished."""


class Rewind(Job, name="rewind", owns=Owns.DATA, event="rewind", state=State.STOPPED):
    """Stops the server if it runs, brings its data back to the fork point with `source`, starts it as a standby."""

    source: Upstream | None = None
    conf: ServerConfig = ServerConfig()


class Recover(Job, name="recover", owns=Owns.DATA, event="recover"):
    """Replaces the data by that of the moment `to`, from the archive, and starts it as a standby that goes no further.

    `line` None: the backup is restored already, and only has to be recovered. `leader` is to archive what it has.
    """

    to: datetime
    line: TimelineHistory | None = None
    """The timelines that led to today."""
    timeline: int = 0
    """The number that was claimed for the restored data."""
    leader: Upstream | None = None
    conf: ServerConfig = ServerConfig()


class RecoverBeside(Recover, name="recover", owns=Owns.NOTHING, event="recover", backs_off=False):
    """For the leader of a cluster of one: the server runs until the data is complete, and then starts on it as a primary."""


class RecoverBackup(Job, name="recover", owns=Owns.DATA, event="recover"):
    """Does the recovery that an operator configured for the backup here, on to `timeline`; then starts it as a primary."""

    timeline: int = 0
    conf: ServerConfig = ServerConfig(standby=False)


class StartStandby(Job, name="start", owns=Owns.SERVER, event="start", state=State.STARTING):
    """`archive_first`: the last WAL segment, of a primary that was stopped to follow another cluster."""

    conf: ServerConfig = ServerConfig()
    archive_first: bool = False


class StartPrimary(Job, name="start", owns=Owns.SERVER, event="start", state=State.STARTING):
    """Starts a server that holds the lease, in place, within `timeout` seconds."""

    conf: ServerConfig = ServerConfig(standby=False)
    timeout: float = 300


class Restart(Job, name="restart", owns=Owns.SERVER, event="restart", state=State.RESTARTING):
    """Checkpoint, fast stop, start with `conf`. A primary keeps its lease meanwhile."""

    conf: ServerConfig = ServerConfig()
    timeout: float = 300
    stop_timeout: float = 300
    """The part of it for the stop. After that the server is stopped immediately, and killed."""
    at_once: bool = False
    """It serves no clients: if it runs at all, it is stopped immediately."""

    @property
    def primary(self) -> bool:
        return not self.conf.standby


class CopySlots(Job, name="copy slots", owns=Owns.SERVER, state=State.RESTARTING):
    """Restarts a standby to give it logical slots of the leader, which it reads before the stop."""

    conf: ServerConfig = ServerConfig()
    timeout: float = 300


class Stop(Job, name="stop", owns=Owns.SERVER, event="stop", state=State.STOPPING):
    """Stops the server. `handover` marks the first half of a switchover.

    `timeout` counts from when nothing is written any more: a checkpoint before that has its own time.
    """

    keep: bool = False
    """The next leader does not have this data: it is to be set aside, and not rewound."""

    mode: StopMode = StopMode.FAST
    checkpoint: bool = False
    checkpoint_timeout: float = 300
    handover: bool = False
    timeout: float = 0


class PrepareUpgrade(Job, name="prepare upgrade", owns=Owns.NOTHING, backs_off=False):
    """Makes an empty data directory of the major version `to` beside the present one. The server goes on meanwhile."""

    to: int = 0


class UpgradeData(Job, name="upgrade", owns=Owns.DATA, event="upgrade", state=State.RESTARTING, backs_off=False):
    """Checkpoint, stop, pg_upgrade to what was prepared. Starts nothing: the new data get no writes before they count.

    `timeline`: the number of the one on which the new version begins.
    """

    timeline: int = 0
    timeout: float = 300
    """Time for the stop, as in `Stop`."""


class PublishUpgrade(Job, name="publish for upgrade", owns=Owns.NOTHING, backs_off=False):
    """Keeps all changes from now on for a server of the new major version. The server goes on meanwhile."""


class UnpublishUpgrade(Job, name="clear up after upgrade", owns=Owns.NOTHING, backs_off=False):
    """Removes what `PublishUpgrade` has set up."""


class BuildUpgrade(Job, name="build upgrade", owns=Owns.DATA, backs_off=False):
    """Stops the standby, which follows `source` with `conf`, and makes its data those of the major version `to`."""

    to: int = 0
    source: Upstream = Upstream("", "", 0)
    conf: ServerConfig = ServerConfig()


class FollowUpgrade(Job, name="follow for upgrade", owns=Owns.SERVER, backs_off=False):
    """Starts the server of the new version with `conf`, closed to clients, and has it follow `source`."""

    source: Upstream = Upstream("", "", 0)
    conf: ServerConfig = ServerConfig(standby=False)
    former: bool = False
    """The server has the former version, and led until now."""
    timeline: int = 0
    """The number of the timeline that the former version begins first; 0: it stays on its own."""


class HandOverUpgrade(Job, name="hand over for upgrade", owns=Owns.NOTHING, event="demotion", backs_off=False):
    """Compares with the server of the new version, `first`; then closes the server here, whose configuration is `conf`, lets
    the other get all, and stops.
    """

    first: Upstream = Upstream("", "", 0)
    conf: ServerConfig = ServerConfig(standby=False)
    keep_former: bool = False
    """`first` keeps all changes from then on for the server here."""
    returns: bool = False
    """`first` has the former version."""
    timeout: float = 30


class CopyUpgrade(Job, name="copy upgrade", owns=Owns.NOTHING, backs_off=False):
    """Copies the server of the major version `to` that follows, `source`, beside the data here. The server goes on."""

    to: int = 0
    source: Upstream = Upstream("", "", 0)


class DropUpgradeCopy(Job, name="remove copy of upgrade", owns=Owns.NOTHING, backs_off=False):
    """Removes such a copy, of an upgrade that was given up."""


class ChangeOver(Job, name="change over", owns=Owns.DATA):
    """Stops the standby, puts such a copy in the place of its data, and starts it with `conf`."""

    conf: ServerConfig = ServerConfig()


LIVE_UPGRADE = (
    PublishUpgrade, UnpublishUpgrade, BuildUpgrade, FollowUpgrade, HandOverUpgrade, CopyUpgrade, DropUpgradeCopy,
)  # fmt: skip


class Promote(Job, name="promote", owns=Owns.SERVER, event="promotion"):
    """Promotes to the timeline that was claimed for it; 0: the next one that the server knows to be free."""

    timeline: int = 0
    former_lsn: Lsn | None = None
    """How far the former leader had written, where something acknowledged may be missing here."""
