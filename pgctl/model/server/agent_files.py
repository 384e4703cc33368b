"""Declares every file that pgctl keeps in the data directory or beside it, and how each is treated. Pure.

`postgresql.kept_files` reads, writes and removes the files by these rows, and `pgctl leave` cleans up by them. A row's
docstring is its entry in docs/internals/files.md.
"""

from enum import Enum
from typing import NamedTuple


class FailedWrite(Enum):
    """What follows if the file cannot be written or removed."""

    RAISES = "fails the work"
    WARNS = "warns"
    IGNORED = "is ignored"


class Unreadable(Enum):
    """What follows if the file cannot be read, or has the format of a later release."""

    RAISES = "fails the work"
    BINDS = "binds"
    ABSENT = "counts as absent"


class Copied(Enum):
    """What becomes of the file when a clone, a rewind or a restore brings it from another data directory."""

    STAYS = "stays"
    STAYS_IN_CLUSTER = "stays, except in a new cluster"
    REMOVED = "is removed"
    HOSTS_OWN = "is replaced by the host's own"
    NEVER = "does not arrive"


class AgentFile(NamedTuple):
    name: str
    """The path within the data directory, or what follows `<data_dir>.` if the file lies beside it."""
    copied: Copied = Copied.NEVER
    failed_write: FailedWrite = FailedWrite.RAISES
    unreadable: Unreadable = Unreadable.RAISES
    is_beside: bool = False
    version: int = 1
    """The newest format that this release reads, and the one that it writes (`primitives.file_versions`)."""

    @property
    def prefix(self) -> str:
        """The fixed beginning of a name such as `diverged-<date>`."""
        return self.name.partition("<")[0].removesuffix("-")

    def path(self, data_dir: object) -> str:
        """Returns the path. For a file beside the data directory, `data_dir` must have its symlinks resolved."""
        return f"{data_dir}{'.' if self.is_beside else '/'}{self.name}"


SETTINGS = AgentFile("patroni.dynamic.json", Copied.REMOVED, FailedWrite.WARNS, Unreadable.ABSENT)
"""The cluster-wide settings in Patroni's format, in case the DCS loses them."""
SETTINGS_TIME = AgentFile("patroni.dynamic.since", Copied.REMOVED, FailedWrite.IGNORED, Unreadable.ABSENT)
"""When the agent wrote those settings, and their checksum."""
PROMOTION = AgentFile("pgctl.promotion.json", Copied.STAYS, FailedWrite.WARNS, Unreadable.ABSENT)
"""The last promotion, in case the DCS is restored from a snapshot."""
NAMES = AgentFile("pgctl.names.json", Copied.STAYS_IN_CLUSTER, FailedWrite.WARNS, Unreadable.ABSENT)
"""The members in `/sync` and the permanent slots, in case the DCS is emptied."""
LEADER_RECORD = AgentFile("pgctl.leader.json", Copied.REMOVED)
"""The last leader, so that it can resume without the DCS. A new agent removes a record that it cannot read."""
LAST_RUN = AgentFile("pgctl.parameters.json", Copied.STAYS, FailedWrite.WARNS, Unreadable.ABSENT)
"""The parameters with which the server last ran, and a change with which it did not start."""
LAST_HBA = AgentFile("pg_hba.last.conf", Copied.STAYS, FailedWrite.WARNS)
"""The last `pg_hba.conf` that the server accepted. It lies in the directory of that file."""
HOSTS = AgentFile("pg_hosts.conf", Copied.HOSTS_OWN, unreadable=Unreadable.ABSENT)
"""The host's certificates by host name, from PostgreSQL 19 on. The agent writes it if `pg_hosts` is set."""
WAL_RESET = AgentFile("pgctl.resetwal.json", Copied.STAYS, FailedWrite.WARNS)
"""The position of the last `pg_resetwal`. The standbys read it."""
HELD_BACK = AgentFile("pgctl.held-back", Copied.STAYS, unreadable=Unreadable.BINDS)
"""These data are from before a `pg_resetwal` on their upstream, and get no WAL."""
SYNC_BYPASSED = AgentFile("pgctl.sync-bypassed", Copied.REMOVED, unreadable=Unreadable.BINDS)
"""Commits of this member's primary have bypassed the standbys in `/sync`."""
KEEP_DIVERGED = AgentFile("keep.diverged", Copied.REMOVED, unreadable=Unreadable.BINDS)
"""This leader hands over to earlier data. Until its next start as a primary, its own are set aside instead of rewound."""
TO_REPLACE = AgentFile("pgctl.to-replace", Copied.REMOVED, FailedWrite.IGNORED, Unreadable.ABSENT)
"""The name of the member whose reinitialization is to replace these data. A new agent reports it as unfinished."""
UNFINISHED = AgentFile("bootstrap.unfinished", Copied.REMOVED)
"""A bootstrap or a recovery is not finished, and the next agent continues it."""
RECOVERY_BEGUN = AgentFile("recovery.begun", Copied.REMOVED)
"""That unfinished work is the recovery of a backup which an operator has restored."""
RECOVERY_TARGET = AgentFile("recovery.target", Copied.REMOVED)
"""These data come from a point-in-time recovery, and get no WAL until their promotion."""
BEING_REPLACED = AgentFile("recovery.replaced", Copied.REMOVED)
"""Recovered data are being moved into the place of these. After a crash these are put back."""
FORMER_TABLESPACES = AgentFile("pgctl.tablespaces.json", Copied.REMOVED)
"""The tablespaces that were renamed to make room for a restore."""
RESTORE_TARGET = AgentFile("restore.target", Copied.STAYS)
"""A bootstrap method leaves the recovery target of a new cluster here."""
COPY_MARK = AgentFile("copy.signal", Copied.STAYS)
"""A bootstrap method has copied a cluster that still runs. Its subscriptions and scheduled jobs are yet to be stopped."""
YIELDS = AgentFile("pgctl.yields.json", Copied.STAYS, unreadable=Unreadable.BINDS)
"""The system identifier of the data of another major version that have replaced these, which must accept no writes."""
SUBSCRIPTION_START = AgentFile("pgctl.upgrade.json", Copied.STAYS)
"""Where the subscriptions of a live upgrade or of its rollback begin, and the publisher's system identifier."""
SCHEMA = AgentFile("pgctl.definitions.json", Copied.STAYS, version=3)
"""The schema of that publisher."""
BACKLOG = AgentFile("pg_wal/pgctl.backlog.json", Copied.STAYS)
"""The WAL segments from before the last promotion that are not known to be archived. Only a rewind copies it."""
PROBE = AgentFile(".pgctl-probe", Copied.STAYS, FailedWrite.IGNORED, Unreadable.ABSENT)
"""One block that the probe overwrites, here and in `pg_wal`. Only the error of a broken disk counts."""
ASKED_WAL = AgentFile("pg_wal/pgctl_asked")
"""Where `restore_command` puts a file when the agent asks whether the archive has it."""
OFFERED_WAL = AgentFile("pg_wal/pgctl_offered")
"""The segments that an emergency promotion has fetched from a repository."""
STAGED = AgentFile(".pgctl-clone-<id>")
"""A clone, a restore or a new cluster that is not complete yet."""
WAL_LINK = AgentFile(".pg_wal")
"""In an empty data directory, a link to the place where its `pg_wal` will be."""
MOVED_WAL = AgentFile("pg_wal.moved")
"""An external `pg_wal` on its way into data that are being set aside."""
SHELTER = AgentFile(".pgctl-replaced")
"""This takes the place of `<data_dir>.replaced` in a data directory that is a mount point."""

LOCK = AgentFile("lock", failed_write=FailedWrite.IGNORED, unreadable=Unreadable.ABSENT, is_beside=True)
"""The agent locks this file and the data directory, so that a second agent exits. On NFS other hosts see only this lock."""
RUN_DIRECTORY = AgentFile("run", is_beside=True)
"""The run directory, if there is no `/run/pgctl`."""
PLACES = AgentFile("places", failed_write=FailedWrite.IGNORED, is_beside=True)
"""The locations of an external `pg_wal` and of the tablespaces. A clone sets them aside if the data directory is gone."""
HOST_FILES = AgentFile("host-files", is_beside=True)
"""The host's own files during a rewind or a clone."""
REWINDING = AgentFile("rewinding", is_beside=True)
"""pg_rewind is changing the data, so no server may start on them."""
BEFORE_REWIND = AgentFile("before-rewind", is_beside=True)
"""What is needed to repeat an interrupted rewind."""
REPLACED = AgentFile("replaced", is_beside=True)
"""The former data during a clone. Its `record.json` says where their tablespaces and WAL are."""
RECOVERED = AgentFile("recovered", is_beside=True)
"""In a cluster with one member, the data of a point-in-time recovery that is in progress."""
UPGRADE = AgentFile("upgrade", is_beside=True)
"""The new data and the marks of a major upgrade that is in progress."""
BACKUP_KEYS = AgentFile("pgbackrest", is_beside=True)
"""The keys of the backup repositories, pgBackRest's configuration, and the scratch directory of the restore test."""
SWITCHED_OFF = AgentFile("switched-off.txt", is_beside=True)
"""What pgctl has switched off in a copy, and how to switch it on."""
FORMER_SETTINGS = AgentFile("former-settings.json", is_beside=True)
"""After `pgctl backup bootstrap`, the settings of the cluster that took the backup."""
FAILED = AgentFile("failed", is_beside=True)
"""The data of a failed bootstrap, or data that could not be removed."""
DEBIANS_DATA = AgentFile("debian", is_beside=True)
"""The data of the empty server that Debian's package had created in this place."""
DIVERGED = AgentFile("diverged-<date>", is_beside=True)
"""Data that no other member may have."""
FORMER_VERSION = AgentFile("pg<major>-<date>", is_beside=True)
"""The data of the former major version, until `pgctl upgrade --finish`."""
LEFT = AgentFile("left-<date>", is_beside=True)
"""The data of a host that has left its cluster. The same name with `.pgbackrest-keys` has its keys of the backups."""

ALL = tuple(value for value in tuple(globals().values()) if isinstance(value, AgentFile))
OF_MEMBERSHIP = tuple(file for file in ALL if file.copied in (Copied.STAYS, Copied.STAYS_IN_CLUSTER, Copied.REMOVED))
"""These files in the data directory mean nothing to a server that runs on without pgctl."""
