"""Upgrades the data of the server on this host by pg_upgrade, with hard links in place of copies.

Call `prepare` while the server runs. Then shut it down cleanly, call `upgrade`, and start it; `Instance.program` finds the
new version's binaries. This module knows nothing of other members. `directories` describes what a crash leaves.

Source: PostgreSQL 17, pg_upgrade and pg_resetwal.
"""

import json
import logging
import os
import shlex
import stat
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from pgctl.model.server.server_state import ControlData
from pgctl.model.wal import lsns
from pgctl.model.wal.history import UPGRADED_REASON
from pgctl.postgresql import files, listening, programs, run
from pgctl.postgresql.config import paths
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, parameter_check, postmasters
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection
from pgctl.postgresql.wal import segments
from pgctl.primitives import file_versions
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Instant, show_duration
from pgctl.upgrade import changed_functions
from pgctl.upgrade.host_report import PLUGINS_PARAMETER
from pgctl.upgrade.objects import KEEPS_REPLICATION_SINCE
from pgctl.upgrade.postgresql import column_marks, directories, empty_data, sessions, trial
from pgctl.upgrade.postgresql.sessions import Connect

log = logging.getLogger(__name__)

_PRELOAD = "shared_preload_libraries"
"""The new version needs the same libraries to restore the schema."""
_LOCKS = "max_locks_per_transaction"
"""Both versions need the present value of this parameter, because pg_dump locks every table at once."""
_OLD_SERVER_SETTINGS = {"archive_mode": "off", "synchronous_standby_names": "", "fsync": "on"}
"""The old server runs with these while pg_upgrade reads it, so that it waits for no archive and no standby."""
_ADJUST_WITHIN = 600.0
_SLOTS = "SELECT database, slot_name, plugin, two_phase, failover FROM pg_replication_slots WHERE slot_type = 'logical'"
_DROP_SLOT = "SELECT pg_drop_replication_slot(%s)"
_CREATE_SLOT = "SELECT pg_create_logical_replication_slot(%s, %s, false, %s, %s)"
_NO_SYNC_SINCE = 15
"""The first major version whose pg_upgrade has the option --no-sync."""
_MAX_JOBS = 8


@dataclass(frozen=True, slots=True)
class DataUpgrade:
    """Upgrades the data of one data directory."""

    instance: Instance

    def prepare(self, major: int, until: Instant) -> str:
        """Makes an empty data directory of version `major` beside the present one, and returns its system identifier.

        `pg_upgrade --check` then checks both directories. The server keeps running. Raises NotBegun if the upgrade is
        impossible; then nothing has changed.
        """
        instance = self.instance
        directories.require_replaceable(instance.data_dir, major)
        new = programs.with_major(instance, major).at(directories.new_data_dir(instance.data_dir))
        if programs.version_of(new, until) // 10000 != major:
            raise NotBegun(f"the binaries of PostgreSQL {major} are not on this host", hint="Install them.")
        try:
            with files.writing(instance.data_dir):
                directories.clean_up(instance)
                directories.work_dir(instance.data_dir).mkdir(mode=0o700)
                return self._prepare(new, major, until)
        except ServerError as error:
            directories.discard_new_data(instance.data_dir)
            raise NotBegun(error.message, detail=error.detail, hint=error.hint) from error

    def _prepare(self, new: Instance, major: int, until: Instant) -> str:
        """Runs initdb and `pg_upgrade --check`, and records in the work directory that the new data directory is ready."""
        instance = self.instance
        old = instance.with_programs(programs.directory(instance))
        wal_dir = directories.new_wal_dir(instance.data_dir, major)
        self._require_known_column_marks(new, major, until)
        with connection.local(instance, "upgrade", until) as conn:
            settings = self._settings_for_new_version(conn, major, until)
            initdb_options = [f"--waldir={wal_dir}"] if wal_dir else []
            if instance.data_dir.stat().st_mode & stat.S_IRGRP:
                initdb_options.append("--allow-group-access")
            owner = empty_data.make(new, major, settings, conn, until, initdb_options)
        _check_with_pg_upgrade(old, new, owner, until)
        control = controldata.read(new)
        assert control is not None
        # pg_upgrade will need these two values when the server is stopped, and cannot be asked.
        old_server = {"owner": owner, "locks": settings[_LOCKS]}
        directories.write_mark(instance.data_dir, directories.PG_UPGRADE_INPUT_FILE, file_versions.dumps(old_server))
        directories.write_mark(instance.data_dir, directories.PREPARED_MARK, control.system_identifier)
        return control.system_identifier

    def _require_known_column_marks(self, new: Instance, major: int, until: Instant) -> None:
        """Raises ServerError if a column has the option `pg_attver`, and the new binaries do not know that option.

        pg_upgrade would fail halfway at such a column.
        """
        connect = sessions.connect_local(self.instance, until)
        if marked_databases := column_marks.databases_with_unknown_marks(new, connect, until):
            detail = f"in {', '.join(marked_databases)}"
            raise ServerError(
                f"PostgreSQL {major} does not know the mark of row types", detail=detail, hint=column_marks.HINT
            )

    def _settings_for_new_version(self, conn: Connection, major: int, until: Instant) -> dict[str, str]:
        """Returns the parameters of the running server that the new version needs while pg_upgrade fills it."""
        settings = {name: str(conn.row(f"SHOW {name}", None, until)[0]) for name in (_PRELOAD, _LOCKS)}
        if trusted_plugins := parameter_check.effective_value(
            programs.with_major(self.instance, major), PLUGINS_PARAMETER, until
        ):
            settings[PLUGINS_PARAMETER] = trusted_plugins  # without it the new version would not load the plugins of slots
        return settings

    def upgrade(self, timeline: int, until: Instant | None, last_check: Callable[[], None] = run.ignore) -> Path:
        """Upgrades the data of a cleanly stopped server to the prepared version, and returns where the old data are kept.

        The new version begins on `timeline`, or on the one after the old version's if that is later. `last_check` is called
        at the last moment at which the upgrade can be undone. Raises ServerError, as that may; the old data are then in
        place and complete.
        """
        instance = self.instance
        if not directories.prepared_identifier(instance.data_dir):
            raise NotBegun("no upgrade of the data has been prepared")
        control = controldata.read(instance)
        if control is None or control.state != "shut down" or postmasters.find(instance) is not None:
            raise NotBegun("only the data of a primary that was shut down cleanly can be upgraded")
        try:
            with files.writing(instance.data_dir):
                started_at = instance.clock.now()
                directories.write_mark(instance.data_dir, directories.BEGUN_MARK)
                new = self._run_pg_upgrade(until)
                log.info("pg_upgrade done  took=%s", show_duration(instance.clock.now() - started_at, compact=True))
                self._continue_timeline(new, control, max(timeline, control.last_timeline + 1), until)
                _adjust_new_data(new, files.known_major(instance.data_dir))
                directories.copy_extra_files(instance.data_dir.resolve(), new.data_dir)
                directories.sync_new_data(instance)
                last_check()
                return directories.swap_in_new_data(instance.data_dir, instance.clock.wall())
        except ServerError:
            directories.clean_up(instance)
            raise

    def _run_pg_upgrade(self, until: Instant | None) -> Instance:
        """Runs pg_upgrade, and returns the instance with the new data, which are still in the work directory."""
        instance = self.instance
        work_dir = directories.work_dir(instance.data_dir)
        old_server = json.loads(files.read_versioned(work_dir / directories.PG_UPGRADE_INPUT_FILE) or "{}")
        major = files.known_major(work_dir / "data")
        old = instance.with_programs(programs.directory(instance))
        new = programs.with_major(instance, major).at(work_dir / "data")
        hba_file = work_dir / "pg_hba.conf"
        files.write(hba_file, "local all all trust\n", 0o600)  # safe, as other users cannot reach the socket
        settings = {**_OLD_SERVER_SETTINGS, _LOCKS: old_server["locks"], "hba_file": str(hba_file)}
        settings["config_file"] = str(paths.main(instance))
        old_options = " ".join(f"-c {name}={shlex.quote(value)}" for name, value in settings.items())
        options = ["--link", f"--old-options={old_options}", f"--jobs={min(_MAX_JOBS, os.cpu_count() or 1)}"]
        if major >= _NO_SYNC_SINCE:
            options.append("--no-sync")  # `directories.sync_new_data` syncs everything at once afterwards
        result = trial.run_pg_upgrade(old, new, old_server["owner"], options, until, variables={})
        if not result.ok:
            explanation = trial.explain_failure(result.lines, work_dir).replace("\n", "; ")
            raise ServerError("pg_upgrade failed", detail=explanation or result.quote)
        return new

    def begin_timeline(self, timeline: int, until: Instant) -> None:
        """Moves the cleanly stopped local data to a new timeline. Raises ServerError."""
        control = controldata.read(self.instance)
        if control is None or control.state != "shut down":
            raise ServerError("only data that were shut down cleanly can begin another timeline")
        new = self.instance.with_programs(programs.directory(self.instance))
        self._continue_timeline(new, control, timeline, until)

    def _continue_timeline(self, new: Instance, control: ControlData, timeline: int, until: Instant | None) -> None:
        """Moves the data of `new` to `timeline`, and writes its history file. `control` describes the old data.

        pg_upgrade starts at timeline 1 again, so the new WAL would collide with the old version's in the archive.
        """
        wal_dir = new.wal_dir
        last_segment = max(segments.names_in(wal_dir))
        first_segment = f"{timeline:08X}{last_segment[8:]}"  # the first 8 digits of a segment's name are its timeline
        new.run(["pg_resetwal", "-l", first_segment, str(new.data_dir)], until).require("pg_resetwal failed")
        old_timeline = control.last_timeline
        history_name = f"{timeline:08X}.history"
        old_history = files.read_text(self.instance.wal_dir / f"{old_timeline:08X}.history") or ""
        switch_point = lsns.show(control.checkpoint_lsn)
        new_entry = f"{old_timeline}\t{switch_point}\t{UPGRADED_REASON} {files.known_major(new.data_dir)}\n"
        files.write(wal_dir / history_name, old_history + new_entry, files.default_file_mode(new.data_dir))
        (wal_dir / "archive_status" / f"{history_name}.ready").touch(mode=0o600)

    def remove_former(self) -> list[Path]:
        """Removes the former versions' data, and what was prepared for an upgrade that was given up. Raises ServerError.

        The cluster cannot return to them once the new version has accepted writes.
        """
        directories.clean_up(self.instance)
        former_dirs = directories.former_data_dirs(self.instance.data_dir)
        for path in former_dirs:
            directories.remove_former_data(path)
        return former_dirs


def _check_with_pg_upgrade(old: Instance, new: Instance, owner: str, until: Instant) -> None:
    """Runs `pg_upgrade --check`, and raises NotBegun if that fails. Only warns if the server has no Unix socket for it."""
    try:
        trial.require_socket(old)
    except ServerError as error:
        log.warning("pg_upgrade could not check the running server: %s", error)
        return
    if errors := trial.run_check(old, new, owner, until):
        raise NotBegun("pg_upgrade objects", detail=errors.replace("\n", "; "))


def _adjust_new_data(new: Instance, former_major: int) -> None:
    """Does in the stopped new version what pg_upgrade has left undone, before any client sees it. Raises ServerError."""
    until = new.after(_ADJUST_WITHIN)
    invalidation = changed_functions.invalidation(former_major, files.known_major(new.data_dir))
    with trial.socket_directory() as directory, trial.private_server(new, directory, listening.read(new).port, until):
        connect = sessions.connect_local(new, until, directory)
        for _, conn in sessions.in_each_database(connect, until):
            conn.rows(invalidation, None, until)
        _recreate_logical_slots(connect, until)


def _recreate_logical_slots(connect: Connect, until: Instant) -> None:
    """Recreates the logical slots of the new version at the end of its WAL. Raises ServerError.

    From version 17 on pg_upgrade carries them over, if their consumers have confirmed all changes. But the new timeline
    removes the WAL in which they begin. So each is recreated before any client writes, and begins where its consumer
    stopped. Source: PostgreSQL 18, pg_upgrade.c, create_logical_replication_slots.
    """
    with connect("") as conn:
        slots = conn.rows(_SLOTS, None, until) if conn.server_version // 10000 >= KEEPS_REPLICATION_SINCE else []
    for database, name, *properties in slots:
        with connect(database) as conn:
            conn.rows(_DROP_SLOT, [name], until)
            conn.rows(_CREATE_SLOT, [name, *properties], until)
