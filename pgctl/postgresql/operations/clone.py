"""Fills an empty data directory with a clone of another server, the *source*.

The replica methods of `create_replica_methods` are tried in turn. A method is pg_basebackup, a method that a feature of
pgctl provides (`Instance.clone_methods`), or an operator's command.

The directory must be empty, or its data are to be replaced: `reclone` says what becomes of those. After a failure only the
new files are removed.

Source: PostgreSQL 15, pg_basebackup.
"""

import logging
import os
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from pgctl.config.sections import Credentials
from pgctl.model.server import clone_plan
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.server_config import Upstream
from pgctl.postgresql import conninfo, files, kept_files, pg_options, programs, run, version
from pgctl.postgresql.config import config_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import disk_space, login, outside, remove_data, script, source_size, staging
from pgctl.postgresql.operations.disk_space import Need
from pgctl.postgresql.process import leftovers
from pgctl.postgresql.slots import physical_slots
from pgctl.postgresql.sql import connection
from pgctl.postgresql.wal import timeline_history
from pgctl.primitives.errors import NotBegun, ServerError

log = logging.getLogger(__name__)

_RESERVED_OPTIONS = frozenset({
    "pgdata", "format", "wal-method", "xlog-method", "gzip", "version", "dbname", "host", "port", "username", "password",
    "no-password", "write-recovery-conf",
})  # fmt: skip
"""The operator cannot pass these options to pg_basebackup, because the agent sets them or relies on their defaults."""
_QUERY_TIMEOUT_S = 5.0
_FEWEST_WAL_SEGMENTS = 2
"""Even a clone of an idle server has this many WAL segments."""
_FIRST_WITH_TARGET = 15
"""The first major version whose pg_basebackup has --target."""
_KEYS_NOT_PASSED = frozenset({"command", "no_params", "keep_data", "no_leader"})
"""All other keys of a replica method's section are passed to its command, as `--key=value`."""


def check_source(instance: Instance, source: Upstream | None, system_identifier: str) -> None:
    """Raises NotBegun if the source cannot be cloned now, or if the clone could not stream from it.

    The source must have this `system_identifier`, unless that is empty.
    """
    if source is None:
        return
    deadline = instance.after(_QUERY_TIMEOUT_S)
    try:
        with connection.remote_replication(instance, source, deadline) as conn:
            timeline_history.identify(conn, source, system_identifier, deadline)
            programs.with_binaries_to_clone(instance, version.major_of(conn.server_version))
    except NotBegun:
        raise
    except ServerError as error:
        raise NotBegun(f'"{source.name}" cannot be cloned from now', detail=str(error), hint=_hint(str(error))) from error


def clone(
    instance: Instance,
    source: Upstream | None,
    methods: tuple[str, ...] | None = None,
    *,
    skip_cleanup_on_cancel: bool = False,
    clear_data_dir: Callable[[str], None] | None = None,
) -> None:
    """Tries the replica methods in turn, until one has filled the data directory. Raises ServerError if all fail.

    `methods` defaults to the configured ones. With `skip_cleanup_on_cancel` a cancelled clone leaves its files to be removed
    later, so that the caller need not wait. A caller that has data to replace passes `clear_data_dir`, which is called with
    the name of each method before that method is tried.
    """
    failures: list[ServerError] = []
    instance.failures.clear(Subject.METHOD)
    instance = _with_source_binaries(instance, source)
    # There are no data to replace, but former data may have left their tablespaces or an external pg_wal behind.
    if clear_data_dir is None:
        outside.move_orphans_away(instance.data_dir, instance.clock.wall())
    for method in usable_methods(instance, source, methods):
        if clear_data_dir is not None:
            clear_data_dir(method)
        try:
            _try_method(instance, method, source, skip_cleanup_on_cancel)
            return
        except ServerError as error:
            if instance.cancelled():
                raise
            log.error("could not clone by the method %s: %s", method, error)
            instance.failures.note(Subject.METHOD, method, error)
            failures.append(error)
    if not failures:  # no method was usable, because each needs a source
        raise ServerError("there is no server to clone from", hint="The member tries again once there is a leader.")
    instance.failures.clear(Subject.METHOD)  # the error below repeats each method's failure
    last_failure = failures[-1]
    raise ServerError("could not clone", detail="; ".join(map(str, failures)), hint=last_failure.hint)


def end_abandoned(instance: Instance) -> None:
    """Ends the clone that a killed agent has left running. Raises ServerError.

    That clone would hold the replication slot, and write to the data directory along with the next one.
    """
    data_dir = instance.data_dir
    # These are parts of command lines, in which a NUL separates the arguments.
    pg_basebackup = f"\0--pgdata={data_dir / staging.PREFIX}"
    custom_method = f"\0--role=replica\0--datadir={data_dir}\0"
    leftovers.end_programs(instance, (pg_basebackup, custom_method))


def usable_methods(instance: Instance, source: Upstream | None, methods: tuple[str, ...] | None) -> list[str]:
    """Returns the methods to try, by default the configured ones. Without a source, these are the ones that need none."""
    listed = instance.options.create_replica_methods if methods is None else methods
    return [
        name for name in listed if source is not None or pg_options.is_on(instance.options.section.get(name), "no_leader")
    ]


def overwrites_in_place(instance: Instance, method: str) -> bool:
    """Returns whether the method works on the files that are there, and restores only the differences."""
    return pg_options.is_on(instance.options.section.get(method), "keep_data")


def measure(instance: Instance, source: Upstream | None, method: str) -> tuple[list[Need], str | None]:
    """Returns how much the method would write to each local directory. Unknown sizes are 0, and come with the reason."""
    data_dir = instance.data_dir
    section = instance.options.section.get(method) if method == "basebackup" else None
    options, _ = pg_options.arguments(section, _RESERVED_OPTIONS)
    mappings, arguments = tablespace_mappings(options)
    wal_directories = _wal_directories(data_dir, arguments)
    if source is None:
        return [Need(path) for path in (data_dir, *wal_directories)], "there is no server to measure"
    try:
        size = source_size.measure(instance, source)
    except ServerError as error:
        why_unmeasured = f"the size of {source.name} is not known ({error})"
        log.info("%s", why_unmeasured)
        directories = (data_dir, *wal_directories, *_tablespace_locations(instance, source, mappings).values())
        return [Need(path) for path in directories], why_unmeasured
    wal_bytes = _FEWEST_WAL_SEGMENTS * size.wal_segment
    needs = [Need(data_dir, least=size.data, most=size.data + size.maybe_copied)]
    needs += [Need(path, least=wal_bytes, most=wal_bytes) for path in wal_directories]
    for location, tablespace_bytes in size.tablespaces.items():
        # The location of an in-place tablespace is relative to the data directory.
        needs.append(Need(data_dir / mappings.get(location, location), least=tablespace_bytes, most=tablespace_bytes))
    return needs, None


def _wal_directories(data_dir: Path, arguments: list[str]) -> list[Path]:
    """Returns the directories that the clone's WAL is written to.

    Without --waldir the WAL first goes into the data directory, even if it is then moved to an external pg_wal.
    """
    configured = [Path(argument.partition("=")[2]) for argument in arguments if argument.startswith("--waldir=")]
    external_wal = remove_data.linked_wal(data_dir) or staging.external_wal(data_dir)
    if configured:
        return configured
    return [data_dir, external_wal] if external_wal else [data_dir]


def _guard_disk_space(instance: Instance, source: Upstream | None, method: str) -> Instance:
    """Removes what an interrupted clone has left, and returns an instance that ends the method before a disk is full.

    Raises ServerError if the clone cannot fit. An operator's command is never refused beforehand: it may mount a snapshot,
    or restore just the differences.
    """
    is_built_in = method == "basebackup" or (method in instance.clone_methods and method not in instance.options.section)
    with files.writing(instance.data_dir):
        needs, _ = measure(instance, source, method)
        # An interrupted clone takes disk space, and a server may still run in it.
        for staged in instance.data_dir.glob(f"{staging.PREFIX}*"):
            leftovers.end_all_in(instance, staged)
        staging.discard(instance.data_dir, [need.directory for need in needs])
        volumes = disk_space.volumes(needs, {})
        if is_built_in and (refusal := clone_plan.why_too_large(volumes)):
            raise clone_plan.refusal_error(refusal)
        return disk_space.guarded(instance, volumes)


def _with_source_binaries(instance: Instance, source: Upstream | None) -> Instance:
    """Returns the instance with the binaries of the source's version. Raises NotBegun if they are not installed.

    The local data may have another version, or not exist yet.
    """
    if source is None:
        return instance
    deadline = instance.after(_QUERY_TIMEOUT_S)
    try:
        with connection.remote_replication(instance, source, deadline) as conn:
            major = version.major_of(conn.server_version)
    except ServerError as error:
        log.info("the version of %s is not known: %s", source.name, error)
        return instance
    return programs.with_binaries_to_clone(instance, major)


def _try_method(instance: Instance, method: str, source: Upstream | None, skip_cleanup_on_cancel: bool) -> None:
    """Clones by one method, and removes the new files if that fails. Raises ServerError.

    The files stay if the method overwrites data in place, or after a cancellation with `skip_cleanup_on_cancel`.
    """
    section = instance.options.section.get(method)
    guarded_instance = _guard_disk_space(instance, source, method)
    entries_before = frozenset(os.listdir(instance.data_dir)) if instance.data_dir.is_dir() else None
    external_wal = staging.external_wal(instance.data_dir)

    def should_leave_files() -> bool:
        return skip_cleanup_on_cancel and instance.cancelled()

    try:
        if method == "basebackup" and source is not None:
            _clone_by_base_backup(guarded_instance, section, source, should_leave_files)
        elif section is None and method in instance.clone_methods:
            instance.clone_methods[method](guarded_instance, source)
        else:
            _run_custom_method(guarded_instance, method, section if isinstance(section, Mapping) else {}, source)
        if not (instance.data_dir / files.PG_CONTROL).is_file():
            raise ServerError(
                f"the method {method} made no data directory",
                detail=f'there is no global/pg_control in "{instance.data_dir}"',
            )
        # Without the signal a clone that an operator starts would open as a second primary.
        config_files.write_signal_files(instance, standby=True)
        files.remove_if_there(instance.start_log)
        kept_files.remove_copied(instance.data_dir)
    except ServerError:
        if not overwrites_in_place(instance, method) and not should_leave_files():
            remove_data.remove_new_files(instance.data_dir, entries_before)
            # The next clone is to use the same WAL directory. A volume that is mounted on pg_wal needs no link for that.
            if external_wal is not None and instance.data_dir.is_dir() and not os.path.ismount(instance.data_dir / "pg_wal"):
                remove_data.remember_wal(instance.data_dir, external_wal)
        raise


def _clone_by_base_backup(
    instance: Instance, section: object, source: Upstream, should_leave_files: Callable[[], bool]
) -> None:
    """Runs pg_basebackup into a staging directory, and moves the result into place. Raises ServerError.

    The staging directory is removed at the end, unless `should_leave_files` returns True.
    """
    program_version = programs.version_of(instance, instance.after(_QUERY_TIMEOUT_S), "pg_basebackup")
    major = version.parse_major(str(version.major_of(program_version)))  # it raises for an unsupported version
    arguments = _accepted_arguments(section, major)
    if source.slot and not source.remote:  # the agent creates no slot in a remote cluster
        physical_slots.create_on_upstream(instance, source, instance.after(_QUERY_TIMEOUT_S))
    if source.slot:
        arguments.append(f"--slot={source.slot}")
    mappings, arguments = tablespace_mappings(arguments)
    locations = _tablespace_locations(instance, source, mappings)
    tablespaces = list(locations.values())
    role = _replication_role(instance, source)
    connection_string = conninfo.text(conninfo.upstream_keywords(source, role, instance.options.krbsrvname, major))
    with files.writing(instance.data_dir):
        staged = staging.prepare(instance.data_dir, tablespaces, major)
    for source_location, local_location in locations.items():
        staged_location = staging.staged_tablespace(staged, local_location)
        arguments.append(f"--tablespace-mapping={_escaped(source_location)}={_escaped(staged_location)}")
    command = [instance.program("pg_basebackup"), f"--pgdata={staged}", f"--dbname={connection_string}", "-X", "stream"]
    try:
        _run_pg_basebackup(instance, [*command, "--no-password", "--progress", *arguments], source, role)
        with files.writing(instance.data_dir):
            if source.foreign_configuration:
                _set_configuration_aside(staged)
            staging.move_in_inner_tablespaces(staged, tablespaces)
            staging.finish(staged)
    finally:
        if not should_leave_files():
            with suppress(OSError):
                staging.discard(instance.data_dir, tablespaces)


def _accepted_arguments(section: object, major: int) -> list[str]:
    """Returns the operator's arguments for pg_basebackup, and logs the options that are left out."""
    arguments, left_out = basebackup_arguments(section, major)
    if left_out:
        log.error("left out options of pg_basebackup that the agent sets itself: %s", ", ".join(left_out))
    return arguments


def _run_pg_basebackup(instance: Instance, command: list[str], source: Upstream, role: Credentials) -> None:
    """Runs this command line with the role's password, and reports its output as progress. Raises ServerError."""
    with login.files_for([(source.host, source.port)], role) as environment:
        result = instance.run(
            command,
            None,
            variables=environment,
            on_line=lambda line: instance.progress(line.strip()),
            cancelled=instance.cancelled,
        )
    if not result.ok:
        raise ServerError(f'pg_basebackup from "{source.name}" failed', detail=result.quote, hint=_hint(result.quote))


def _set_configuration_aside(staged: Path) -> None:
    """Renames the source's configuration files. Their archive_command, for one, would write into the source's archive."""
    for name in ("postgresql.conf", "postgresql.base.conf", "postgresql.auto.conf"):
        with suppress(FileNotFoundError):
            (staged / name).rename(staged / f"{name}.source")
    (staged / "postgresql.auto.conf").touch(0o600)


def check_source_readable(instance: Instance, source: Upstream) -> None:
    """Makes the source read all its files and verify their checksums, by a base backup that is discarded.

    Raises ServerError if that backup fails.
    """
    instance = _with_source_binaries(instance, source)
    major = version.major_of(programs.version_of(instance, instance.after(_QUERY_TIMEOUT_S), "pg_basebackup"))
    role = _replication_role(instance, source)
    keywords = conninfo.upstream_keywords(source, role, instance.options.krbsrvname, major)
    if major >= _FIRST_WITH_TARGET:
        command = ["pg_basebackup", "--target=blackhole", "--wal-method=none", "--checkpoint=fast", "--no-manifest"]
    else:  # this pg_basebackup cannot discard a backup that has tablespaces
        command = ["psql", "--no-psqlrc", f"--output={os.devnull}", "--command=BASE_BACKUP FAST NOWAIT"]
        # psql takes the rows that follow the files for a failure, without a message. So its exit status is that of a
        # second command, which shows that the connection has lasted, and only a message shows that the backup has failed.
        command += ["--command=IDENTIFY_SYSTEM"]
        keywords |= {"replication": "true"}
    instance.progress(f"checking that {source.name} can be read to its end")
    with login.files_for([(source.host, source.port)], role) as environment:
        command += ["--no-password", f"--dbname={conninfo.text(keywords)}"]
        result = instance.run(command, None, variables=environment, cancelled=instance.cancelled)
    psql_has_complained = major < _FIRST_WITH_TARGET and any(map(str.strip, result.lines))
    if not result.ok or psql_has_complained:
        raise ServerError(f'"{source.name}" cannot be read to its end', detail=result.quote, hint=_hint(result.quote))


def _replication_role(instance: Instance, source: Upstream) -> Credentials:
    """Returns the replication role, with the password that the source accepts now. Raises ServerError."""
    deadline = instance.after(_QUERY_TIMEOUT_S)
    return connection.with_accepted_password(instance, source, instance.section.replication, deadline)


def _tablespace_locations(instance: Instance, source: Upstream, mappings: dict[Path, Path]) -> dict[Path, Path]:
    """Maps each tablespace's location on the source to its local one. Returns only `mappings` if the query fails."""
    sql = "SELECT pg_tablespace_location(oid) FROM pg_tablespace"
    try:
        rows = connection.query_remote(instance, source, sql, None, instance.after(_QUERY_TIMEOUT_S))
    except ServerError as error:
        log.info("the tablespaces of %s are not known: %s", source.name, error)
        return mappings
    locations = (Path(str(row[0])) for row in rows if str(row[0]).startswith("/"))
    return {location: mappings.get(location, location) for location in locations}


def tablespace_mappings(arguments: list[str]) -> tuple[dict[Path, Path], list[str]]:
    """Splits pg_basebackup's arguments into the operator's --tablespace-mapping options and the others.

    A mapped tablespace is staged like any other, or an interrupted clone would leave files that nothing marks as ours. A
    malformed mapping stays among the arguments, for pg_basebackup to explain.
    """
    mappings = {}
    other_arguments = []
    for argument in arguments:
        # In `--tablespace-mapping=OLD=NEW`, a backslash escapes an equals sign that is part of a path.
        name, *paths = (part.replace("\\=", "=") for part in re.split(r"(?<!\\)=", argument))
        if name == "--tablespace-mapping" and len(paths) == 2 and all(map(os.path.isabs, paths)):
            old, new = (Path(os.path.normpath(path)) for path in paths)
            mappings[old] = new
        else:
            other_arguments.append(argument)
    return mappings, other_arguments


def _escaped(path: Path) -> str:
    return str(path).replace("=", "\\=")


def basebackup_arguments(section: object, major: int) -> tuple[list[str], list[str]]:
    """Returns the operator's arguments for pg_basebackup, and the names of the options that were left out.

    Only compression on the server is accepted. The checkpoint is fast by default, as a spread one takes minutes.
    """
    accepted, left_out = pg_options.arguments(section, _RESERVED_OPTIONS)
    compression_arguments = [argument for argument in accepted if argument.startswith("--compress")]
    for argument in compression_arguments:
        is_on_server = argument.startswith("--compress=server") and major >= version.SERVER_COMPRESSION
        if not is_on_server:
            accepted.remove(argument)
            left_out.append("compress")
    if not any(argument.startswith("--checkpoint") for argument in accepted):
        accepted.append("--checkpoint=fast")
    return accepted, left_out


def _hint(error_text: str) -> str:
    if "no pg_hba.conf entry" in error_text:
        return "Add a line for replication from this host to postgresql.pg_hba."
    if "replication slot" in error_text and "does not exist" in error_text:
        return "Add the slot that standby_cluster.primary_slot_name names to `slots` of the remote cluster, or name none."
    if "password authentication failed" in error_text or "does not exist" in error_text:
        return "Check postgresql.authentication.replication, and that this role exists on the source."
    if "No space left" in error_text:
        return "Free space on the disks of the data directory, its tablespaces and pg_wal."
    return ""


def _run_custom_method(instance: Instance, method: str, section: Mapping[str, object], source: Upstream | None) -> None:
    role = instance.section.replication
    connection_string = ""
    hosts = []
    if source is not None:
        role = _replication_role(instance, source)
        keywords = conninfo.upstream_keywords(source, role, instance.options.krbsrvname, version.NEWEST_KNOWN)
        connection_string = conninfo.text(keywords | {"dbname": source.database})
        hosts = [(source.host, source.port)]
    description = f"the command of the method {method}"
    with staging.emptied(instance.data_dir), login.files_for(hosts, role) as environment:
        reporting_instance = script.measuring(instance, instance.data_dir)
        script.run_command(
            reporting_instance, description, custom_command(instance, method, section, connection_string), environment
        )


def custom_command(instance: Instance, method: str, section: Mapping[str, object], connection_string: str) -> list[str]:
    """Returns the command line of an operator's method. Without a source, `connection_string` is empty.

    Raises ServerError.
    """
    command = run.split(str(section.get("command") or method))
    command += [f"--{key}={value}" for key, value in section.items() if key not in _KEYS_NOT_PASSED]
    if not pg_options.is_on(section, "no_params"):
        command += [f"--scope={instance.scope}", "--role=replica", f"--datadir={Path(instance.section.data_dir)}"]
        command.append(f"--connstring={connection_string}")
        if not connection_string:
            command.append("--no_leader=1")
    return command
