"""Reports whether this host is ready for a major upgrade, or for a restart with the installed binaries. Changes nothing."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path

from pgctl.model.members.member import RejectedParameter
from pgctl.postgresql import files, programs
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.pg_options import Options
from pgctl.postgresql.process import parameter_check
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant
from pgctl.upgrade.host_report import PLUGINS_PARAMETER, TRUSTED_PLUGINS, HostReport
from pgctl.upgrade.postgresql import column_marks, directories, sessions, trial

_VERSION_ROLE_AND_SIZE = """SELECT current_setting('server_version_num')::int, pg_is_in_recovery(),
  (SELECT sum(pg_database_size(oid))::bigint FROM pg_database)"""
_CONFIGURED_SETTINGS = "SELECT name, current_setting(name) FROM pg_settings WHERE source = 'configuration file'"
_PLUGINS_OF_SLOTS = (
    "SELECT DISTINCT plugin FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary ORDER BY 1"
)
_DEFAULT_VERSION = re.compile(r"^\s*default_version\s*=\s*'([^']*)'", re.MULTILINE)
"""Matches a line such as `default_version = '1.8'` in the control file of an extension."""

_PGBACKREST_PROGRAM = r"[\w./-]*\bpgbackrest(?=\s.*\barchive-push\b)"
"""Matches the program in an archive_command such as `/usr/bin/pgbackrest --stanza=prod archive-push %p`."""


def inspect_host(instance: Instance, pid: int, major: int | None, until: Instant) -> HostReport:
    """Returns the report of this host for an upgrade to `major`. Raises ServerError.

    `major` defaults to the version of the running server, whose postmaster is `pid`.

    Every report describes the disk. For the running major version it adds what a restart would change. For another version
    it adds the binaries, and what they reject. Only a primary also runs `pg_upgrade --check` and a trial restore of the
    schema. In this module `old` and `new` are the local server with the binaries of the running and of the target version.
    """
    old = instance.with_programs(programs.directory(instance))
    with connection.local(instance, "upgrade", until) as conn:
        ((running_version, is_standby, size),) = conn.rows(_VERSION_ROLE_AND_SIZE, None, until)
        running_major = running_version // 10000
        target_major = major or running_major
        disk_report = _report_on_disk(instance.data_dir, major, size)
        if target_major == running_major:
            return _add_restart_changes(disk_report, old, conn, running_version, pid, until)

        searched_dirs = programs.candidate_directories(old.section.bin_dir, running_major, target_major)
        binaries = programs.find(old, searched_dirs, target_major, until)
        if binaries is None:
            return replace(disk_report, looked_in=searched_dirs)

        new, new_version = binaries
        settings: dict[str, str] = dict(conn.rows(_CONFIGURED_SETTINGS, None, until))
        rejected = (*_rejected_parameters(new, settings, until), *_rejected_plugins(new, conn, until))
        marked_databases: tuple[str, ...] = ()
        if not is_standby:
            marked_databases = column_marks.databases_with_unknown_marks(new, sessions.connect_local(instance, until), until)
        report = replace(
            disk_report,
            bin_dir=new.section.bin_dir,
            version=new_version,
            looked_in=searched_dirs,
            restart_changes=True,
            extensions=_default_extension_versions(new, until),
            rejected=rejected,
            marked=marked_databases,
            pgbackrest=_pgbackrest_version(old, settings, until),
        )
        if is_standby:
            return report
        preload_libraries = _usable_preload_libraries(settings, rejected)
        return trial.add_trial_results(report, old, new, target_major, preload_libraries, conn, until)


def _report_on_disk(data_dir: Path, major: int | None, size: int) -> HostReport:
    """Returns a report with only what concerns the disk: free space, former data, and whether the data can be replaced."""
    disk_space = files.disk_space(data_dir)
    former_dirs = tuple(map(str, directories.former_data_dirs(data_dir)))
    why_not_replaceable = directories.why_not_replaceable(data_dir, major)
    free_bytes = disk_space.free if disk_space else 0
    return HostReport(free=free_bytes, kept=former_dirs, fixed=why_not_replaceable or "", size=size)


def _add_restart_changes(
    disk_report: HostReport, old: Instance, conn: Connection, running_version: int, pid: int, until: Instant
) -> HostReport:
    """Adds to the report which binaries a restart would run, and, if those are new, which output plugins they reject."""
    bin_dir = old.section.bin_dir
    installed_version = programs.version_of(old, until)
    # Binaries of another major version count as missing.
    if installed_version // 10000 != running_version // 10000:
        return replace(disk_report, looked_in=(bin_dir,) if bin_dir else ())
    report = replace(disk_report, bin_dir=bin_dir, version=installed_version, looked_in=(bin_dir,))
    runs_installed_binaries = installed_version == running_version and programs.is_running(
        Path(old.program("postgres")), pid
    )
    if runs_installed_binaries:
        return report
    return replace(report, restart_changes=True, rejected=_rejected_plugins(old, conn, until))


def _pgbackrest_version(instance: Instance, settings: Mapping[str, str], until: Instant) -> str:
    """Returns the version of the pgBackRest that archive_command calls; empty if it calls none, or that is unknown."""
    program = re.search(_PGBACKREST_PROGRAM, settings.get("archive_command", ""))
    if program is None:
        return ""
    try:
        output = " ".join(instance.run_script([program[0], "version"], until).lines)
    except ServerError:
        return ""
    return output.removeprefix("pgBackRest ") if output.startswith("pgBackRest ") else ""


def _rejected_parameters(new: Instance, settings: Mapping[str, str], until: Instant) -> tuple[RejectedParameter, ...]:
    """Returns the parameters in the running server's files that the new version would reject."""
    libraries = parameter_check.missing_libraries(replace(new, options=Options(parameters=settings)), until)
    return (*parameter_check.check_section(new, settings, until), *libraries)


def _rejected_plugins(instance: Instance, conn: Connection, until: Instant) -> tuple[RejectedParameter, ...]:
    """Returns `output_plugin_libraries` as rejected if these binaries would not load the plugin of a local logical slot.

    The reason of the rejection is the list of those plugins.
    """
    used_plugins = [str(plugin) for (plugin,) in conn.rows(_PLUGINS_OF_SLOTS, None, until)]
    if set(used_plugins) <= set(TRUSTED_PLUGINS):
        return ()
    setting = parameter_check.effective_value(instance, PLUGINS_PARAMETER, until)
    if setting is None:
        return ()  # these binaries report no such parameter
    allowed_plugins = re.split(r'[\s,"]+', setting)  # a list with commas, whose items may be quoted
    missing_plugins = [plugin for plugin in used_plugins if plugin not in allowed_plugins]
    return (RejectedParameter(PLUGINS_PARAMETER, setting, ", ".join(missing_plugins)),) if missing_plugins else ()


def _usable_preload_libraries(settings: Mapping[str, str], rejected: Iterable[RejectedParameter]) -> str:
    """Returns shared_preload_libraries without the libraries that the new version does not have."""
    name = "shared_preload_libraries"
    for parameter in rejected:
        if parameter.name == name:
            return parameter.used  # the value that remains without the rejected libraries
    return settings.get(name, "")


def _default_extension_versions(new: Instance, until: Instant) -> Mapping[str, str]:
    """Returns the default version of each extension that the new version has. Raises ServerError."""
    result = new.run(["pg_config", "--sharedir"], until)
    if not result.ok or not result.lines:
        raise ServerError("pg_config does not say where extensions are", detail=result.quote)
    control_files = Path(result.lines[-1], "extension").glob("*.control")
    matches = {path.stem: _DEFAULT_VERSION.search(files.read_text(path) or "") for path in control_files}
    return {name: match[1] if match else "" for name, match in sorted(matches.items())}
