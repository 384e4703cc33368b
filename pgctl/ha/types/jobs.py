"""A job is long work, described as a value. The effect `StartJob` asks for one, and at most one runs at a time.

A job's `conf` is the configuration with which it starts the server. To *set data aside* is to keep them under another name.

After some jobs the server accepts writes (`makes_writable`). They are refused when the leader's lease is nearly over.
"""

from dataclasses import dataclass, field
from enum import IntEnum
from typing import ClassVar, dataclass_transform

from pgctl.model.event_history.events import EventKind
from pgctl.model.failover.holdups import CHECKPOINT_WITHIN, LONGEST_REPLAY
from pgctl.model.members.member import State
from pgctl.model.server.permissions import Permission
from pgctl.model.server.server_config import ServerConfig, StopMode, StreamsToStop, Upstream
from pgctl.model.server.server_state import WalEnd
from pgctl.model.settings.pair_setting import Pair
from pgctl.model.wal.lsns import Lsn

SLOW_PROMOTION_S = 5.0
"""A promotion is slow if its job began more than this many seconds ago."""


class Owns(IntEnum):
    """Says what a job has to itself, so that the rules leave that alone. Owning the data includes owning the server."""

    NOTHING = 0
    SERVER = 1
    DATA = 2


@dataclass_transform(frozen_default=True, kw_only_default=True)
@dataclass(frozen=True, kw_only=True)
class Job:
    """This is the base of all jobs. Each kind of job is a frozen dataclass.

    A kind declares its `name`, and what it `owns` at first. It may also declare the `event` under which the event history
    records it, and the `state` that the member key shows meanwhile instead of the server's.
    """

    rule: str = ""
    """The id of the rule that has started the job, for the log."""
    begun_without_dcs: bool = False
    request_id: int = 0
    """This is the number of the operator's request that the job fulfils, or 0 if there is none."""
    by: str = ""
    """This names who asked for the job, if it did not come from a request to this member."""
    permission: Permission | None = None
    """`ha.irreversible` guards against the loss of data, and gives this permission to a job that `may_delete_first`."""
    name: ClassVar[str]
    owns: ClassVar[Owns]
    event: ClassVar[EventKind | None]
    """The kind of event under which the event history records such a job, or None if it is not recorded."""
    state: ClassVar[State | None]
    backs_off: ClassVar[bool]
    """A failure of this kind of job counts against the server, and delays the next job."""

    def __init_subclass__(
        cls, name: str, owns: Owns, event: EventKind | None = None, state: State | None = None, backs_off: bool = True
    ) -> None:
        cls.name = name
        cls.owns = owns
        cls.event = event
        cls.state = state
        cls.backs_off = backs_off
        dataclass(frozen=True, kw_only=True)(cls)

    @property
    def makes_writable(self) -> bool:
        """Whether the server may accept writes after the job."""
        return isinstance(self, StartPrimary | Promote | RecoverBackup) or (isinstance(self, Restart) and self.primary)

    @property
    def is_withdrawable(self) -> bool:
        """Whether an operator can still withdraw the request during the job's first phase, which changes nothing."""
        return isinstance(self, Stop | Restart | Rebuild)

    @property
    def may_delete_first(self) -> bool:
        """Whether the job asks for permission to delete the member's data before a server runs on the new data."""
        return False

    @property
    def serves_at_first(self) -> bool:
        """Whether the server keeps its clients until the job disconnects them, as during a checkpoint."""
        return False

    @property
    def hands_over_to_other_version(self) -> bool:
        """Whether the job stops the primary for a server of another major version on another member."""
        return False

    @property
    def runs_own_server(self) -> bool:
        """Whether the job may run a temporary server on the data. The agent must not expect to log in to that one."""
        return False

    @property
    def recovery_target(self) -> str | None:
        """The time to which the job recovers the data."""
        return None


class Bootstrap(Job, name="bootstrap", owns=Owns.DATA, event=EventKind.BOOTSTRAP, state=State.INITIALIZING):
    """Creates a new cluster, and leaves its server running as a primary.

    It runs initdb or the configured method, creates the roles, and runs the operator's script.
    """

    conf: ServerConfig = ServerConfig(standby=False)


class Clone(Job, name="clone", owns=Owns.DATA, event=EventKind.CLONE, state=State.CREATING_REPLICA):
    """Fills an empty data directory from `source`, then starts as a standby with `conf`."""

    source: Upstream | None = None
    conf: ServerConfig = ServerConfig()


class Rebuild(Job, name="reinitialize", owns=Owns.DATA, event=EventKind.REINITIALIZE, state=State.CREATING_REPLICA):
    """Stops the server, and replaces its data by a clone of `source`. `why` gives the reason."""

    source: Upstream | None = None
    conf: ServerConfig = ServerConfig()
    why: str = ""
    own_wal: bool = False
    """The data may hold WAL that no other member has, so it is renamed instead of removed."""
    requested: bool = False
    """An operator has requested the job, so data that cannot be renamed is removed."""
    only_copy: bool = False
    """This data may be the only copy of acknowledged commits, so even a request removes it only with `loss_accepted`."""
    keep_data: bool = False
    """The operator was told that the data are kept until the clone works."""
    loss_accepted: bool = False
    """The operator accepts the loss of commits that only this member has, so `ha.irreversible` does not object."""
    wal_end: WalEnd | None = None
    """The replaced data are kept until the clone has WAL up to here."""
    identifier: str = ""
    """This is the source's system identifier. It is given if the source's data is of another major version."""
    former: bool = False
    """The data is from before a major upgrade, and the new version has all its rows. It is kept until the upgrade ends."""

    @property
    def must_set_aside(self) -> bool:
        """Returns whether the old data must be kept under another name, even if the job fails for that.

        That is so for data with WAL of their own. An operator's request lifts it, unless the data may be the only copy of
        acknowledged commits and the operator has not accepted their loss.
        """
        return self.own_wal and (not self.requested or (self.only_copy and not self.loss_accepted))

    @property
    def may_delete_first(self) -> bool:
        return not self.must_set_aside and not self.keep_data


class Rewind(Job, name="rewind", owns=Owns.DATA, event=EventKind.REWIND, state=State.STOPPED):
    """Stops the server if it runs, brings its data back to the fork point with `source`, starts it as a standby."""

    source: Upstream | None = None
    conf: ServerConfig = ServerConfig()


class RecoverBackup(Job, name="recover", owns=Owns.DATA, event=EventKind.RECOVER):
    """Recovers a restored backup as the operator has configured it, and starts the server as a primary on `timeline`."""

    timeline: int = 0
    conf: ServerConfig = ServerConfig(standby=False)


class StartStandby(Job, name="start", owns=Owns.SERVER, event=EventKind.START, state=State.STARTING):
    """Starts the server as a standby."""

    conf: ServerConfig = ServerConfig()
    archive_first: bool = False
    """The job first archives the last WAL segment of a primary that was stopped to follow another cluster."""


class StartPrimary(Job, name="start", owns=Owns.SERVER, event=EventKind.START, state=State.STARTING):
    """Starts the leader's server as a primary, without a promotion, within `timeout` seconds."""

    conf: ServerConfig = ServerConfig(standby=False)
    timeout: float = 300


class Restart(Job, name="restart", owns=Owns.SERVER, event=EventKind.RESTART, state=State.RESTARTING):
    """Makes a checkpoint, shuts the server down, and starts it with `conf`. A primary keeps its lease meanwhile."""

    conf: ServerConfig = ServerConfig()
    timeout: float = 300
    stop_timeout: float = 300
    """The stop may take this much of `timeout`. After that the server is stopped in immediate mode, and killed."""
    firm: bool = False
    """The timeout is a hard limit, because an operator has set it. Otherwise a checkpoint that makes progress extends it."""
    at_once: bool = False
    """The server serves no clients, so it is stopped in immediate mode if it runs at all."""
    standbys: tuple[str, ...] = ()
    """The synchronous standbys, for which commits will wait after the restart.

    A standby connects again only after it has replayed all its WAL, so the job lets these catch up before it stops.
    """

    @property
    def primary(self) -> bool:
        return not self.conf.standby


class CopySlots(Job, name="copy slots", owns=Owns.SERVER, state=State.RESTARTING):
    """Restarts a standby to give it logical slots of the leader, which it reads before the stop."""

    conf: ServerConfig = ServerConfig()
    timeout: float = 300


class Stop(Job, name="stop", owns=Owns.SERVER, event=EventKind.STOP, state=State.STOPPING):
    """Stops the server. `handover` marks the first half of a switchover.

    With `checkpoint` the job first makes one, for at most `checkpoint_timeout` seconds, while clients are still served.
    `timeout` counts only from when the server stops accepting writes.
    """

    keep: bool = False
    """The data must be kept: the next leader does not have it, so it is later set aside instead of rewound."""
    mode: StopMode = StopMode.FAST
    checkpoint: bool = False
    checkpoint_timeout: float = CHECKPOINT_WITHIN
    handover: bool = False
    optional: bool = False
    """The job may give up and leave the server running. That is so in a switchover that would keep clients waiting."""
    candidate: str = ""
    """The member that is to take over, and so must receive all WAL."""
    dispensable: tuple[str, ...] = ()
    """If no candidate is known, only these standbys are disconnected for having stalled. Any other may take over."""
    to_partner: bool = False
    """The candidate is a member of the paired cluster, the partner."""
    resume_poolers: bool = False
    """This job resumes the paused poolers, because the other cluster does not. HAProxy then holds their connections."""
    other_site: bool = False
    """The candidate is at another site, so the network to it may be slow."""
    longest_replay: float = LONGEST_REPLAY
    """A switchover is given up if the candidate would need more than this many seconds to replay its remaining WAL."""
    timeout: float = 0
    firm: bool = False
    """The timeout is a hard limit, because an operator has set it. Otherwise progress extends it in a planned stop."""

    @property
    def serves_at_first(self) -> bool:
        return self.checkpoint


class ReplayRepositories(Job, name="replay", owns=Owns.SERVER, backs_off=False):
    """Has the running standby replay what the partner in `pair` has archived in the backup repositories."""

    pair: Pair
    conf: ServerConfig = ServerConfig()


class Promote(Job, name="promote", owns=Owns.SERVER, event=EventKind.PROMOTION):
    """Promotes the server to the claimed `timeline`. If that is 0, the server takes the next one that seems free."""

    timeline: int = 0
    lsn: Lsn | None = None
    """The local WAL is known to reach this position."""
    former_lsn: Lsn | None = None
    """The former leader had written up to here. This is given if acknowledged commits may be missing on this member."""
    stop_streams: StreamsToStop = StreamsToStop()
    stop_streams_after_shutdown: StreamsToStop = StreamsToStop()
    """These are stopped instead if the local WAL ends with a shutdown checkpoint (`ha.slots.gaps`)."""
    restart_conf: ServerConfig = field(default=ServerConfig(), compare=False)
    """The standby is started again with this first, if it waits for a timeline that it has no WAL of."""
