"""Reports whether this host is ready for a major upgrade, or for a restart with the installed binaries. Changes nothing."""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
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
from pgctl.upgrade.host_report import PLUGINS, TRUSTED_PLUGINS, HostReport
from pgctl.upgrade.postgresql import column_marks, directories, sessions, trial

_VERSION_ROLE_AND_SIZE = """SELECT current_setting('server_version_num')::int, pg_is_in_recovery(),
  (SELECT sum(pg_database_size(oid))::bigint FROM pg_database)"""
_CONFIGURED_SETTINGS = "SELECT name, current_setting(name) FROM pg_settings WHERE source = 'configuration file'"
_PLUGINS_OF_SLOTS = (
    "SELECT DISTINCT plugin FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary ORDER BY 1"
)
_DEFAULT_VERSION = re.compile(r"^\s*default_version\s*=\s*'([^']*)'", re.MULTILINE)


def inspect_host(instance: Instance, pid: int, major: int | None, until: Instant) -> HostReport:
    """Returns the report of this host for an upgrade to `major`. Raises ServerError.

    `major` defaults to the version of the running server, whose postmaster is `pid`.
    """
    old = instance.with_programs(programs.directory(instance))
    with connection.local(instance, "upgrade", until) as conn:
        ((running, is_standby, size),) = conn.rows(_VERSION_ROLE_AND_SIZE, None, until)
        wanted = major or running // 10000
        room = files.disk_space(instance.data_dir)
        data_dir = instance.data_dir
        kept = tuple(map(str, directories.former_data_dirs(data_dir)))
        why_not_replaceable = directories.why_not_replaceable(data_dir, major)
        base_report = HostReport(free=room.free if room else 0, kept=kept, fixed=why_not_replaceable or "", size=size)
        if wanted == running // 10000:
            restart = _report_for_restart(old, running, pid, base_report, until)
            return replace(restart, rejected=_rejected_plugins(old, conn, until)) if restart.restart_changes else restart
        looked_in = programs.candidate_directories(old.section.bin_dir, running // 10000, wanted)
        binaries = programs.find(old, looked_in, wanted, until)
        if binaries is None:
            return replace(base_report, looked_in=looked_in)
        new, version = binaries
        settings: dict[str, str] = dict(conn.rows(_CONFIGURED_SETTINGS, None, until))
        rejected = (*_rejected_parameters(new, settings, until), *_rejected_plugins(new, conn, until))
        preload = _usable_preload_libraries(settings, rejected)
        marked = (
            ()
            if is_standby
            else column_marks.databases_with_unknown_marks(new, sessions.connect_local(instance, until), until)
        )
        full_report = replace(
            base_report, bin_dir=new.section.bin_dir, version=version, looked_in=looked_in, restart_changes=True,
            extensions=_default_extension_versions(new, until), rejected=rejected, marked=marked,
            pgbackrest=_pgbackrest_version(old, settings, until),
        )  # fmt: skip
        return full_report if is_standby else trial.add_trial_results(full_report, old, new, wanted, preload, conn, until)


def _report_for_restart(instance: Instance, running: int, pid: int, base_report: HostReport, until: Instant) -> HostReport:
    """The report on the binaries that a restart would use."""
    bin_dir = instance.section.bin_dir
    version = programs.version_of(instance, until)
    if version // 10000 != running // 10000:
        return replace(base_report, looked_in=(bin_dir,) if bin_dir else ())
    changes = version != running or not programs.is_running(Path(instance.program("postgres")), pid)
    return replace(base_report, bin_dir=bin_dir, version=version, looked_in=(bin_dir,), restart_changes=changes)


def _pgbackrest_version(instance: Instance, settings: Mapping[str, str], until: Instant) -> str:
    """The version of the pgBackRest that archive_command calls; empty if it calls none, or that does not say."""
    called = re.search(r"[\w./-]*\bpgbackrest(?=\s.*\barchive-push\b)", settings.get("archive_command", ""))
    with suppress(ServerError):
        output = " ".join(instance.run_script([called[0], "version"], until).lines) if called else ""
        return output.removeprefix("pgBackRest ") if output.startswith("pgBackRest ") else ""
    return ""


def _rejected_parameters(new: Instance, settings: Mapping[str, str], until: Instant) -> tuple[RejectedParameter, ...]:
    """The parameters in the running server's files that the new version would reject."""
    libraries = parameter_check.missing_libraries(replace(new, options=Options(parameters=settings)), until)
    return (*parameter_check.check_section(new, settings, until), *libraries)


def _rejected_plugins(new: Instance, conn: Connection, until: Instant) -> tuple[RejectedParameter, ...]:
    """Rejects the plugin setting if these binaries would not load a local slot's plugin. The reason lists those plugins."""
    used = [str(plugin) for (plugin,) in conn.rows(_PLUGINS_OF_SLOTS, None, until)]
    trusted = parameter_check.effective_value(new, PLUGINS, until) if set(used) - set(TRUSTED_PLUGINS) else None
    missing = [plugin for plugin in used if trusted is not None and plugin not in re.split(r'[\s,"]+', trusted)]
    return (RejectedParameter(PLUGINS, trusted or "", ", ".join(missing)),) if missing else ()


def _usable_preload_libraries(settings: Mapping[str, str], rejected: Iterable[RejectedParameter]) -> str:
    """shared_preload_libraries, without those that the new version does not have."""
    name = "shared_preload_libraries"
    return next((each.used for each in rejected if each.name == name), settings.get(name, ""))


def _default_extension_versions(new: Instance, until: Instant) -> Mapping[str, str]:
    """The default version of each extension that the new version has. Raises ServerError."""
    done = new.run(["pg_config", "--sharedir"], until)
    if not done.ok or not done.lines:
        raise ServerError("pg_config does not say where extensions are", detail=done.quote)
    controls = Path(done.lines[-1], "extension").glob("*.control")
    read = {path.stem: _DEFAULT_VERSION.search(files.read_text(path) or "") for path in controls}
    return {name: match[1] if match else "" for name, match in sorted(read.items())}
