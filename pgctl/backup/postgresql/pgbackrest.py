"""Runs this member's pgBackRest, writes its files beside the data directory, and reads the state of the archiver.

The *keys* are a repository's options and secrets. A member whose cluster does not own the repository has a *read-only mark*,
a file that makes pgBackRest's archive-push fail.
"""

import logging
import math
import os
import re
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from pgctl.backup import contents, kinds, repository, tuning
from pgctl.backup.contents import Archive, Contents, StoredBackup
from pgctl.backup.inventory import ListingCache
from pgctl.backup.postgresql import wal_wait
from pgctl.backup.postgresql.wal_wait import WalWait
from pgctl.backup.repository import Repository
from pgctl.config import distribution
from pgctl.model.features import backups
from pgctl.model.features.backups import Ordinal
from pgctl.model.server import agent_files, own_sessions
from pgctl.model.values import json_values
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files, kept_files, listening, run
from pgctl.postgresql.config import config_text, parameters
from pgctl.postgresql.instance import Instance, script_environment
from pgctl.postgresql.operations import login
from pgctl.postgresql.process import leftovers
from pgctl.postgresql.sql import connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import show_bytes, show_count, show_duration

log = logging.getLogger(__name__)

_SQL_WITHIN = 10.0
_STALLED_AFTER = 90.0
"""Archiving counts as stuck when a file has waited so many seconds. The archiver pauses for 60 after three failures."""
_FILE_WITHIN = 300.0
"""Seconds to fetch or to archive one segment, which may have a gigabyte."""
_FULL_BELOW_BYTES = 64 * 1024**2
"""A repository in a directory counts as full with less free space than this."""
_REPORT_EVERY = 1.0
"""The least seconds between two reports of progress. pgBackRest prints a line per file, and a report writes to the DCS."""
_REPORT_FRACTION_AFTER = 60.0
"""After so many seconds within one percent, its fraction is reported. A large backup would otherwise count as stuck."""
_PROGRESS_LINE = re.compile(r" (?:backup|restore|match|checksum resumed) file .* (\d+)(\.\d+)?%\)")
"""Matches a line such as `DETAIL: backup file base/5/1259 (112KB, 42.17%)`. The groups are `42` and `.17`."""
_ARCHIVER_SQL = """
SELECT current_setting('archive_mode'), reset_val, coalesce(current_setting('archive_library', true), ''),
  coalesce((SELECT left(last_archived_wal, 24) FROM pg_stat_archiver WHERE last_archived_wal ~ '^[0-9A-F]{24}$'), '')
FROM pg_settings WHERE name = 'archive_command'
"""


def directory_of(instance: Instance, ordinal: Ordinal = Ordinal.FIRST) -> Path:
    """Returns the directory with this member's files for a repository, which is beside the data directory."""
    return repository.directory_for(ordinal, kept_files.path(instance.data_dir, agent_files.BACKUP_KEYS))


def read_keys(instance: Instance, ordinal: Ordinal = Ordinal.FIRST) -> Repository | None:
    """Returns the repository whose keys this member has, or None. Raises ServerError."""
    return _read_keys_in(directory_of(instance, ordinal))


def _read_keys_in(directory: Path) -> Repository | None:
    keys = repository.read(json_values.load(files.read_versioned(directory / repository.KEYS_FILE) or ""))
    return keys if keys.location else None


def low_priority(instance: Instance) -> list[str]:
    """Returns the prefix of a command that gives it a lower priority than the server, for processors and disks."""
    prefix = []
    for command in (["nice", "-n", "10"], ["ionice", "-t", "-c", "2", "-n", "7"]):
        if shutil.which(command[0], path=instance.environment.get("PATH")):
            prefix += command
    return prefix


class CopyProgress:
    """Reports how far a backup or a restore is. Files that are only compared count too, as happens after a failover."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._percent = ""
        self._reported_at = -math.inf

    def read_line(self, line: str) -> None:
        if match := _PROGRESS_LINE.search(line):
            percent, fraction = match.groups("")
            is_new_percent = percent != self._percent
            now = self._instance.clock.now()
            if now - self._reported_at >= (_REPORT_EVERY if is_new_percent else _REPORT_FRACTION_AFTER):
                self._percent = percent
                self._reported_at = now
                self._instance.progress(f"copying: {percent}{'' if is_new_percent else fraction}%")


@dataclass(frozen=True)
class PgBackRest:
    """Runs pgBackRest on one repository, with the configuration in `directory`. Each method raises ServerError."""

    instance: Instance
    repository: Repository
    directory: Path
    scratch_name: str = "scratch"
    """A clone has a name of its own, as it runs in another thread than backups and tests."""
    on_line: run.Progress = run.ignore

    @classmethod
    def of(cls, instance: Instance, ordinal: Ordinal = Ordinal.FIRST) -> "PgBackRest":
        """Returns pgBackRest for the cluster's first or second repository, with the keys that this member has."""
        if (keys := read_keys(instance, ordinal)) is None:
            hint = "It gets them from another member. If none has them, run `pgctl backup enable` again."
            raise ServerError("this member does not have the repository's keys", hint=hint)
        return cls(instance, keys, directory_of(instance, ordinal))

    @property
    def scratch(self) -> Path:
        """The working directory of long commands. By it the next agent finds the processes and files left by a crash."""
        return self.directory / self.scratch_name

    def write_files(self) -> None:
        """Writes pgBackRest's configuration and the repository's keys into `directory`."""
        section = self.instance.section
        try:
            for directory in (directory_of(self.instance), self.directory):
                directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            hint = "Create it, for the user who runs PostgreSQL. It may be a link to another disk."
            raise ServerError(f'could not create "{self.directory}"', detail=error.strerror or "", hint=hint) from error
        server = {"pg1-path": self.instance.data_dir.absolute(), "pg1-port": section.port}
        texts = repository.render_files(
            self.repository, self.directory, server, read_only=self.is_read_only(), read_version=self._version_if_known
        )
        for name, text in texts.items():
            files.write_if_changed(self.directory / name, text, 0o600)
        for name in kinds.FILE_OPTIONS.keys() - self.repository.key_files.keys():  # of a former repository
            files.remove_if_there(self.directory / name)

    def is_read_only(self) -> bool:
        return os.path.exists(self.directory / backups.READ_ONLY_MARK)

    def set_read_only(self, read_only: bool) -> None:
        """Sets or removes the read-only mark. With it archive_command fails, and so the server keeps its WAL."""
        mark = self.directory / backups.READ_ONLY_MARK
        if read_only == self.is_read_only():
            return
        if read_only:
            with files.writing(mark):
                mark.parent.mkdir(mode=0o700, exist_ok=True)
            files.write(mark, "")
        else:
            files.remove_if_there(mark)
        latest_keys = _read_keys_in(self.directory) or self.repository  # new keys may have come meanwhile
        replace(self, repository=latest_keys).write_files()

    def _require_writable(self) -> None:
        if self.is_read_only():
            hint = "If this cluster is the service, run `pgctl backup enable` again."
            raise ServerError("this cluster does not own the repository", hint=hint)

    def clear_scratch(self) -> None:
        if self.scratch.exists():
            leftovers.end_all_in(self.instance, self.scratch)
            with files.writing(self.scratch):
                shutil.rmtree(self.scratch)

    def make_scratch(self) -> None:
        self.clear_scratch()
        with files.writing(self.scratch):
            self.scratch.mkdir(mode=0o700)

    def check_program(self, major: int) -> None:
        """Raises unless pgBackRest is installed, and knows this repository and this major version of PostgreSQL."""
        self.repository.require_program(self._read_version(), major)

    def _read_version(self) -> str:
        last_line = self._run(["pgbackrest", "version"], contents.ANSWER_WITHIN)[-1]  # such as "pgBackRest 2.45"
        return last_line.rpartition(" ")[2]

    def _version_if_known(self) -> str | None:
        try:
            return self._read_version()
        except ServerError:
            return None

    def why_blocks_are_unsafe(self) -> str | None:
        """Returns why this host must not write the block increments that the options ask for, or None."""
        if tuning.BLOCK_INCREMENTAL not in self.repository.command_options:
            return None
        version = self._read_version()
        if not backups.is_older(version, kinds.SAFE_BLOCK_INCREMENTS):
            return None
        return f"pgBackRest {version} can write block incremental backups that do not restore"

    def check_options(self) -> None:
        """Raises if pgBackRest refuses an option's value. A command checks only its own options, and so does its help."""
        if self.repository.options or self.repository.command_options:
            for command in tuning.ALLOWED_BY_COMMAND:
                self._run([*repository.base_command(self.directory), "help", command], contents.ANSWER_WITHIN)

    def ask(self, arguments: Sequence[str], seconds: float = contents.ANSWER_WITHIN) -> Sequence[str]:
        """Runs a short command on the repository, and returns the lines of its output."""
        return self._run([*repository.base_command(self.directory, stanza=False), *arguments], seconds)

    def read_current(self) -> Archive:
        """Returns the archive that receives WAL now."""
        if not (archives := contents.read_archives(self.ask)):
            hint = "Mount it. If it was deleted, `pgctl backup enable` begins a new one."
            raise ServerError(f"{self.repository.location} is empty", hint=hint)
        return archives[-1]

    def read_contents(self, archive: Archive, history: TimelineHistory, cache: ListingCache | None = None) -> Contents:
        return contents.read_restorable(contents.read_inventory(self.ask, archive, cache), archive, history)

    def change_stanza(self, command: str) -> None:
        """Runs stanza-create or stanza-upgrade, on the primary.

        The command gets a lock directory of its own. An asynchronous archive-push releases the usual lock for its worker,
        and if another command takes it first, nothing is archived for a minute. Source: pgBackRest 2.45, `cmdArchivePush`.
        """
        self._require_writable()
        self._run_with_login(
            [f"--lock-path={self.directory.absolute()}/stanza-lock", command], seconds=2 * contents.ANSWER_WITHIN
        )

    def back_up(self, kind: str) -> None:
        """Takes a backup of the primary. It expires none, because the clock may be wrong by the time that it ends."""
        self._require_writable()
        annotations = {"cluster": self.instance.scope, "superuser": self.instance.section.superuser.username}
        arguments = [
            f"--type={'full' if kind == backups.FULL else 'incr'}",
            "--no-expire-auto",
            *(f"--annotation={name}={value}" for name, value in annotations.items() if value),
        ]
        if (why := self.why_blocks_are_unsafe()) is not None:
            log.warning("the backup is taken without repo-block, because %s", why)
            arguments.append("--no-repo1-block")
        tool = self
        if "archive-timeout" not in (*self.repository.options, *self.repository.options_only_for("backup")):
            arguments.append(wal_wait.OPTION)
            tool = self._with_wal_watch()
        tool._run_with_login(
            [*arguments, "--log-level-console=detail", "backup"],
            seconds=None,
            cwd=self.scratch,
            prefix=low_priority(self.instance),
        )

    def expire(self, retention: float) -> None:
        """Removes the backups and the WAL that a restore to `retention` seconds ago does not need."""
        self._require_writable()
        arguments = ["--repo1-retention-full-type=time", f"--repo1-retention-full={math.ceil(retention / 86400)}", "expire"]
        command = [*low_priority(self.instance), *repository.base_command(self.directory), *arguments]
        self._run(command, seconds=None, cwd=self.scratch)

    def _with_wal_watch(self) -> "PgBackRest":
        """Returns a tool whose backup fails when it waits for WAL that does not come."""
        wait = WalWait(self.instance.clock, lambda: contents.read_inventory(self.ask, self.read_current()))

        def poll() -> bool:
            """Raises if the backup is stuck, and otherwise returns whether it is cancelled. It is called regularly."""
            if segment := wait.stuck_at():
                raise self._error_from_output([f"WAL segment {segment} was not archived, and the archive makes no progress"])
            return self.instance.cancelled()

        return replace(self, instance=replace(self.instance, cancelled=poll), on_line=wait.read_line)

    def annotate(self, label: str, name: str, value: str) -> None:
        """Sets an annotation of a backup, or removes it if `value` is empty. It fails while a backup runs on this host."""
        self._require_writable()
        arguments = [contents.SHORT_IO_TIMEOUT, f"--set={label}", f"--annotation={name}={value}", "annotate"]
        self._run([*repository.base_command(self.directory), *arguments], contents.ANSWER_WITHIN)

    def fetch_wal(self, name: str, path: Path) -> None:
        """Copies a file of the archive to the absolute `path`. A missing one is a failure too."""
        arguments = ["--io-timeout=10", "--no-archive-async", "archive-get", name, str(path)]
        self._run([*repository.base_command(self.directory), *arguments], _FILE_WITHIN)

    def push_wal(self, path: Path) -> None:
        """Archives the file at this absolute path under its name."""
        self._run([*repository.base_command(self.directory), "--no-archive-async", "archive-push", str(path)], _FILE_WITHIN)

    def push_text(self, name: str, text: str) -> None:
        """Archives a file that is no segment, even if the repository is read-only: a new owner has to record itself."""
        path = (self.directory / name).absolute()
        arguments = [f"--lock-path={path.with_name('lock')}", "--no-archive-async", "archive-push", str(path)]
        files.write(path, text)
        try:
            self._run([*repository.base_command(self.directory), *arguments], contents.ANSWER_WITHIN)
        finally:
            files.remove_if_there(path)

    def restore(self, stored: StoredBackup, data_dir: Path, *options: str, prefix: Sequence[str] = ()) -> None:
        """Restores a backup without recovery settings. pgBackRest verifies the checksum of each file."""
        if stored.is_block_incremental:
            repository.require_block_increments(self._run(["pgbackrest", "version"], contents.ANSWER_WITHIN))
        arguments = [
            f"--set={stored.backup.label}",
            *repository.RESTORE_OPTIONS,
            f"--pg1-path={data_dir}",
            *options,
            "--log-level-console=detail",
        ]
        self._run([*prefix, *repository.base_command(self.directory), *arguments, "restore"], seconds=None, cwd=self.scratch)
        auto_conf = data_dir / "postgresql.auto.conf"
        text, _ = config_text.without_settings(files.read_text(auto_conf) or "", parameters.RECOVERY)
        files.write(auto_conf, text)
        files.remove_if_there(data_dir / "standby.signal")

    def _run_with_login(
        self, arguments: Sequence[str], *, seconds: float | None, cwd: Path | None = None, prefix: Sequence[str] = ()
    ) -> None:
        """Runs a command that logs in to the server, as the agent does."""
        instance = self.instance
        role = self.instance.section.superuser
        host = connection.local_host(instance, socket=instance.options.use_unix_socket)
        port = listening.read(instance).port
        variables = {  # sslmode becomes PGSSLMODE, and so on; libpq has no variable for sslpassword
            f"PG{name.replace('_', '').upper()}": value for name, value in role.options.items() if name != "sslpassword"
        }
        if host:
            variables["PGHOST"] = host
        if role.username:
            variables["PGUSER"] = role.username
        variables["PGOPTIONS"] = own_sessions.options(files.known_major(instance.data_dir), superuser=True)
        server_options = [f"--pg1-port={port}", f"--pg1-database={instance.section.database}"]
        with login.files_for([(host or "localhost", port), ("localhost", port)], role) as passwords:
            self._run(
                [*prefix, *repository.base_command(self.directory), *server_options, *arguments],
                seconds,
                cwd,
                variables | passwords,
            )

    def _run(
        self,
        arguments: Sequence[str],
        seconds: float | None,
        cwd: Path | None = None,
        variables: Mapping[str, str] | None = None,
    ) -> Sequence[str]:
        """Runs pgBackRest. Returns its output, except for a long command with a `cwd`, whose output is read as progress."""
        instance = self.instance
        if shutil.which("pgbackrest", path=instance.environment.get("PATH")) is None:
            command = distribution.read().install_command("pgbackrest")
            raise ServerError("pgBackRest is not installed", hint=f"Install it on every member: {command}.")

        lines: list[str] = []
        progress = CopyProgress(instance)

        def report(line: str) -> None:
            self.on_line(line)
            if cwd is None:  # a short command, whose output is its result
                lines.append(line)
            else:
                progress.read_line(line)

        inherited = script_environment(instance.environment)  # pgBackRest would prefer its variables to the file
        environment = {name: value for name, value in inherited.items() if not name.startswith("PGBACKREST_")}
        deadline = None if seconds is None else instance.after(seconds)
        try:
            result = run.run(
                arguments,
                clock=instance.clock,
                environment={**environment, **(variables or {})},
                deadline=deadline,
                on_line=report,
                cancelled=instance.cancelled,
                cwd=cwd,
            )
        except ServerError as error:
            if deadline is not None and instance.clock.now() >= deadline:
                raise ServerError("the repository does not answer", detail=f"not within {seconds:.0f} s") from error
            raise
        if not result.ok:
            raise self._error_from_output(result.lines)
        return lines

    def _error_from_output(self, lines: Sequence[str]) -> ServerError:
        """Returns the error of a failed command, and recognizes a repository whose disk is full.

        In that case pgBackRest reports only an unrelated errno, or that WAL was not archived in time.
        """
        error = contents.error_from_output([self.repository.redact(line) for line in lines])
        location = self.repository.location
        with suppress(OSError):
            is_write_failure = self.repository.is_directory and re.search("unable to write|was not archived", error.detail)
            if is_write_failure and (free := shutil.disk_usage(location).free) < _FULL_BELOW_BYTES:
                return ServerError("the repository is full", detail=f"{location} has {show_bytes(free)} left")
        return error


class Archiver(NamedTuple):
    """The server's parameters in effect, and the last segment that it has archived."""

    mode: str
    command: str
    library: str
    last_archived: str

    @property
    def error(self) -> str:
        """Why WAL does not go to the repository; empty if it does."""
        if self.mode != "on":
            return f"no WAL is archived: archive_mode is {self.mode} until the server restarts"
        is_own_command = self.command == repository.ARCHIVE_COMMAND and not self.library
        return (
            "" if is_own_command else "no WAL goes to the repository: archive_command is not that of `pgctl backup enable`"
        )


def read_archiver(instance: Instance) -> Archiver:
    """Returns the state of the local server's archiver. Raises ServerError."""
    deadline = instance.after(_SQL_WITHIN)
    with connection.local(instance, "backup", deadline) as conn:
        return Archiver(*conn.row(_ARCHIVER_SQL, None, deadline))


def switch_wal(instance: Instance) -> None:
    """Ends the primary's current segment, so that it is archived. Raises ServerError."""
    deadline = instance.after(_SQL_WITHIN)
    with connection.local(instance, "backup", deadline) as conn:
        conn.row("SELECT pg_switch_wal()", None, deadline)


def read_unarchived_files(instance: Instance) -> dict[str, float]:
    """Returns the files that the server has yet to archive, each with the time since when it waits."""
    waiting_since = {}
    with suppress(OSError), os.scandir(instance.wal_dir / "archive_status") as entries:
        for entry in entries:
            with suppress(FileNotFoundError):
                if entry.name.endswith(".ready"):
                    waiting_since[entry.name.removesuffix(".ready")] = entry.stat().st_ctime
    return waiting_since


def backlog_error(instance: Instance, waiting: Mapping[str, float]) -> str:
    """Returns an error if archiving is stuck, with the time until the disk is full; else an empty text.

    It goes by the age of the `waiting` files, so it also notices an archive_command that hangs.
    """
    age = instance.clock.wall() - min(waiting.values(), default=math.inf)
    if age < _STALLED_AFTER:
        return ""
    text = f"WAL has not been archived for {show_duration(age)}: {show_count(len(waiting), 'file')} waiting"
    with suppress(OSError):
        size = len(waiting) * (instance.wal_dir / max(waiting)).stat().st_size
        free = shutil.disk_usage(instance.wal_dir).free
        full_in_s = free / max(size, 1) * age
        text += f" ({show_bytes(size)}). At this rate the disk is full in {show_duration(full_in_s)}"
    return text
