"""Brings a diverged data directory back to the fork point with another server, by pg_rewind.

pg_rewind needs a target that was shut down cleanly, and reads its WAL back to the last checkpoint before the fork. Its own
crash recovery would recycle that WAL, so the recovery is done here. It runs in single-user mode, which refuses
standby.signal. That file is always put back, also after a failure, so that nothing starts these data as a primary.
Source: PostgreSQL 15, pg_rewind.
"""

import logging
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from pgctl.model.server import own_sessions
from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.model.server.server_state import ControlData
from pgctl.postgresql import conninfo, files, kept_files, pg_options, version
from pgctl.postgresql.config import config_files, config_text, paths
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import disk_space, login, rewind_source, rewind_undo
from pgctl.postgresql.process import fallback, leftovers, permissions, rewinding
from pgctl.postgresql.run import Finished
from pgctl.postgresql.sql import connection
from pgctl.postgresql.wal import archive, waldump
from pgctl.primitives import linux
from pgctl.primitives.errors import NotBegun, ServerError

log = logging.getLogger(__name__)

_RESERVED_OPTIONS = frozenset({
    "target-pgdata", "source-server", "source-pgdata", "dry-run", "version", "config-file", "restore-target-wal",
    "no-ensure-shutdown", "write-recovery-conf",
})  # fmt: skip
_TIMEOUT_S = 15.0
_KEEP_ALL_WAL = "--wal_keep_size=2097151MB"
"""The highest value that every platform accepts."""
_MISSING_SEGMENT = r'could not (?:open|restore) file "[^"]*?([0-9A-F]{24})"'
"""Matches pg_rewind's complaint about a WAL segment that it cannot find, and captures the segment's name."""

_HINTS = (
    (r"could not find previous WAL record|could not open file .*pg_wal|could not restore file",
     "The WAL back to the fork is gone: set restore_command, keep more with wal_keep_size, or reinitialize."),
    (r"different systems", "This data directory belongs to another cluster: reinitialize this member."),
    (r"wal_log_hints|checksums", "Turn on wal_log_hints, or data checksums; until then reinitialize this member."),
    (r"password authentication failed|no pg_hba.conf entry", "Check postgresql.authentication.rewind and pg_hba."),
    (r"No space left", "Free space on the disk of the data directory."),
)  # fmt: skip
_SOURCE_CONNECTION_ERROR = (
    r"could not connect|connection to server|server closed the connection|terminating connection|could not (send|receive)"
    r"|SSL SYSCALL error|SSL connection has been closed"
    r"|could not (run query|clear search_path|prepare|fetch|translate host name)|error running query"
    r"|pg_rewind: fatal: (FATAL:|timeout expired|fe_sendauth|SSL|could not make a writable)"
)
"""pg_rewind's messages about its session with the source; the last are those of libpq 13. Source: libpq_source.c."""


def hint_for(text: str) -> str:
    """Returns the hint for an error message of pg_rewind or the server, or an empty string if there is none."""
    return next((hint for pattern, hint in _HINTS if re.search(pattern, text)), "")


def rewind(instance: Instance, source: Upstream, timeline: int, conf: ServerConfig, control: ControlData | None) -> None:
    """Rewinds the data of a stopped server, so that it can follow `source`. Raises ServerError.

    `timeline` is the source's timeline, and `control` is the local pg_control.
    """
    leftovers.end_orphans(instance)
    leftovers.remove_empty_locks(instance)
    permissions.restrict(instance)
    rewind_undo.complete_version_files(instance.data_dir)
    # After an interrupted pg_rewind, pg_wal has parts of another server's files. They must be neither archived nor replayed.
    is_wal_intact = not rewinding.was_interrupted(instance.data_dir)
    if is_wal_intact:
        archive.archive_ready_segments(instance)
    config_files.write_signal_files(instance, standby=False)
    try:
        with _preserving_server_log(instance):
            if is_wal_intact:
                if control is not None and (not control.cleanly_stopped or _has_wal_to_replay(instance, control)):
                    _finish_recovery(instance)
                rewind_undo.prepare(instance, source)
            # The leader of a synchronous cluster decides itself when to run its first checkpoint after a promotion
            # (`ha.sync.first_checkpoint`), so none is requested from it.
            is_source_synchronous_leader = not source.remote and conf.sync_names is not None
            rewind_source.await_checkpoint(instance, source, may_request=not is_source_synchronous_leader)
            _run_pg_rewind(disk_space.with_full_disk_guard(instance), source, timeline, conf)
    finally:
        config_files.write_signal_files(instance, standby=True)
        if rewinding.was_interrupted(instance.data_dir):
            kept_files.remove_copied(instance.data_dir)
    _write_wal_on_source(instance, source)


def _write_wal_on_source(instance: Instance, source: Upstream) -> None:
    """Makes the source write a WAL record, so that the rewound server can become consistent.

    To become consistent, the server must replay WAL up to the source's insert position. At the start of a page or segment,
    that position lies after the page header, so only the next record reaches it, and an idle primary writes none.
    A transaction that only takes an id writes a commit record. Any role may run one, and it waits for no synchronous
    standby. Source: PostgreSQL 15, perform_rewind, RecordTransactionCommit.
    """
    try:
        connection.query_remote(instance, source, "SELECT pg_current_xact_id()", None, instance.after(_TIMEOUT_S))
    except ServerError as error:
        log.warning("the rewound server may accept connections only after the next write on %s: %s", source.name, error)


def _has_wal_to_replay(instance: Instance, control: ControlData) -> bool:
    """Returns whether cleanly stopped data still need a recovery before pg_rewind.

    They do if they are on a later timeline than their last checkpoint, or if a standby has WAL that it did not replay.
    """
    if control.behind_timeline:
        return True
    if control.state != "shut down in recovery":
        return False
    end = waldump.read_end(instance, instance.after(_TIMEOUT_S))
    return end is not None and end.lsn > (control.minimum_recovery_lsn or 0)


def _finish_recovery(instance: Instance) -> None:
    """Lets a single-user server replay the rest of the WAL, and write a checkpoint on the data's present timeline.

    pg_rewind compares the timelines of the last checkpoints, and no WAL beyond them. If a server was promoted and stopped
    before its first checkpoint, pg_rewind would find nothing to do, again and again.
    """
    instance.progress("replaying the WAL since the last checkpoint")
    # The server gets the former values of changed parameters, because a new value may keep it from starting.
    arguments = [*fallback.former_values(instance), _KEEP_ALL_WAL]
    single_user = ["postgres", "--single", "-D", str(instance.data_dir), "-c", f"config_file={paths.main(instance)}"]
    variables = leftovers.stale_lock_environment(instance, socket_directories=())
    result = instance.run([*single_user, *arguments, "template1"], None, variables=variables, cancelled=instance.cancelled)
    result.require("could not finish the recovery before the rewind")


@contextmanager
def _preserving_server_log(instance: Instance) -> Iterator[None]:
    """Protects the server log, which explains what happened, from being replaced by the source's."""
    saved_log = instance.pgpass.parent / f".{instance.name}.server.log"
    with suppress(OSError):
        shutil.move(instance.start_log, saved_log)
    try:
        yield
    finally:
        if saved_log.exists():
            with suppress(OSError):
                instance.start_log.parent.mkdir(mode=0o700, exist_ok=True)
                shutil.move(saved_log, instance.start_log)


def _run_pg_rewind(instance: Instance, source: Upstream, timeline: int, conf: ServerConfig) -> None:
    """Runs pg_rewind, and runs it again whenever it lacks a WAL segment that the source can supply.

    From the moment at which pg_rewind begins to change the data until they are durable, they are marked as half rewound.
    Raises NotBegun if the connection to the source has failed and the rewind can be repeated, or else ServerError.
    """
    has_changed_data = False

    def on_line(line: str) -> None:
        nonlocal has_changed_data
        if rewinding.LAST_LINE_BEFORE_CHANGES in line:
            rewinding.mark(instance.data_dir, timeline)
            has_changed_data = True
        instance.progress(line.strip())

    with _login_environment(instance, source) as environment:
        command_line = command(instance, source, conf)
        while True:
            result = instance.run(command_line, None, variables=environment, on_line=on_line, cancelled=instance.cancelled)
            if result.ok or has_changed_data:
                break
            missing_segment = re.search(_MISSING_SEGMENT, _last_lines(result))
            if missing_segment is None or not rewind_source.fetch_wal(instance, source, missing_segment[1]):
                break
    is_repeatable = not has_changed_data or rewind_undo.is_possible(instance.data_dir)
    if not result.ok:
        raise _rewind_error(result, source, is_repeatable=is_repeatable)
    if _uses_syncfs(instance):
        _sync_file_systems(instance)
    if has_changed_data:
        kept_files.remove_copied(instance.data_dir)
        rewinding.unmark(instance.data_dir)


@contextmanager
def _login_environment(instance: Instance, source: Upstream) -> Iterator[dict[str, str]]:
    """Yields the environment variables with which pg_rewind logs in to the source. Raises ServerError."""
    deadline = instance.after(_TIMEOUT_S)
    role = connection.with_accepted_password(instance, source, connection.rewind_role(instance), deadline)
    is_superuser = role.username == instance.section.superuser.username
    options = own_sessions.options(files.known_major(instance.data_dir), superuser=is_superuser)
    with login.files_for([(source.host, source.port)], role) as environment:
        # The source would take longer to compile pg_rewind's query for its files than to run it.
        environment |= {"PGOPTIONS": f"-c jit=off {options}"}
        environment |= leftovers.stale_lock_environment(instance, socket_directories=())
        yield environment


def _last_lines(result: Finished) -> str:
    return "\n".join(result.lines[-5:])


def _rewind_error(result: Finished, source: Upstream, *, is_repeatable: bool) -> ServerError:
    """Returns the error for a failed pg_rewind. It is NotBegun if the connection failed and another try is possible."""
    last_lines = _last_lines(result)
    # A file that is missing on the source also fails a query, but is no failure of the connection.
    has_connection_failed = re.search(_SOURCE_CONNECTION_ERROR, last_lines) is not None and "No such file" not in last_lines
    if is_repeatable and has_connection_failed:
        # A clone would not help: the local data are not the problem, and it needs the same source.
        return NotBegun(f'pg_rewind could not read from "{source.name}"', detail=result.quote, hint=hint_for(last_lines))
    return ServerError(f'pg_rewind from "{source.name}" failed', detail=result.quote, hint=hint_for(last_lines))


def _uses_syncfs(instance: Instance) -> bool:
    """Returns whether the server uses syncfs after a crash. Then a rewind does too, instead of an fsync of every file."""
    return str(instance.options.parameters.get("recovery_init_sync_method")).lower() == "syncfs"


def _sync_file_systems(instance: Instance) -> None:
    """Makes the data directory, its WAL and its tablespaces durable. Raises ServerError."""
    for directory in (instance.data_dir, instance.wal_dir, *instance.data_dir.glob("pg_tblspc/*")):
        with files.writing(directory):
            linux.syncfs(str(directory))


def command(instance: Instance, source: Upstream, conf: ServerConfig) -> list[str]:
    """Returns pg_rewind's command line, which contains no password. Raises ServerError."""
    major = version.parse_major(files.major_version(instance.data_dir) or "")
    keywords = conninfo.upstream_keywords(source, connection.rewind_role(instance), instance.options.krbsrvname, major)
    keywords |= {"dbname": source.database, "target_session_attrs": "read-write"}
    command_line = [instance.program("pg_rewind"), f"--target-pgdata={instance.data_dir}"]
    command_line += [f"--source-server={conninfo.text(keywords)}", "--progress"]
    is_config_in_data_dir = paths.main(instance) == instance.data_dir / "postgresql.conf"
    can_name_config = major >= version.REWIND_CONFIG_FILE
    if not is_config_in_data_dir and can_name_config:
        command_line.append(f"--config-file={paths.main(instance)}")
    can_read_config = is_config_in_data_dir or can_name_config
    if config_text.recovery_settings(instance, conf, major).get("restore_command") and can_read_config:
        command_line.append("--restore-target-wal")
    if _uses_syncfs(instance):
        command_line.append("--no-sync")
    accepted, left_out = pg_options.arguments(instance.options.rewind, _RESERVED_OPTIONS)
    if left_out:
        log.error("left out options of pg_rewind that the agent sets itself: %s", ", ".join(left_out))
    return command_line + accepted
