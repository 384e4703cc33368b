"""Server parameters: all that postgresql.conf and the command line hold for a `ServerConfig`. Pure.

Managed parameters (`model.managed_parameters`) go on the postmaster's command line too, so that ALTER SYSTEM cannot change
them on one member alone.
"""

from collections.abc import Mapping

from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import ControlData
from pgctl.model.settings import managed_parameters
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.pg_options import Options
from pgctl.primitives.units import parse_bool

RECOVERY = (
    "primary_conninfo", "primary_slot_name", "restore_command", "archive_cleanup_command", "recovery_end_command",
    "recovery_min_apply_delay", "recovery_target", "recovery_target_name", "recovery_target_time",
    "recovery_target_xid", "recovery_target_lsn", "recovery_target_inclusive", "recovery_target_timeline",
    "recovery_target_action", "promote_trigger_file", "trigger_file",
)  # fmt: skip
"""Recovery settings. In `parameters` they count as if they were in `recovery_conf`."""
_DEFAULTS = {"wal_retrieve_retry_interval": "1s"}
"""Overrides of PostgreSQL's defaults.

A standby waits for wal_retrieve_retry_interval after a failed attempt to stream, as when its slot is busy or its new primary
is not ready. The default of five seconds would delay synchronous commits by as much.
"""
_ELSEWHERE = frozenset({"wal_keep_segments", "hba_file", "ident_file", "config_file", "data_directory"})
NOT_FOR_STANDBYS = frozenset({"primary_conninfo", "primary_slot_name", "trigger_file", "standby_mode"})


def managed(instance: Instance, major: int) -> dict[str, str]:
    """The managed parameters for the server's command line. An invalid value is replaced by the version's default."""
    configured = instance.options.parameters
    command_line = {
        "listen_addresses": ",".join(instance.section.listen_hosts),
        "port": str(instance.section.port),
        "cluster_name": instance.scope,
    }
    return command_line | {
        each.name: each.text(configured.get(each.name), major) for each in managed_parameters.COMMAND_LINE
    }


def role_of(conf: ServerConfig) -> str:
    """The role whose `parameters_<role>` and `pg_hba_<role>` count."""
    if not conf.standby:
        return "primary"
    return "standby_leader" if conf.upstream is not None and conf.upstream.remote else "replica"


def wanted(instance: Instance, conf: ServerConfig, major: int) -> dict[str, str]:
    """All parameters of postgresql.conf, except recovery settings and the paths of hba and ident."""
    configured = {**instance.options.parameters, **_of_role(instance.options, role_of(conf))}
    result = _DEFAULTS | {
        name: as_text(value) for name, value in configured.items() if name not in RECOVERY and name not in _ELSEWHERE
    }
    result["wal_keep_size"] = managed_parameters.wal_keep_size(
        instance.options.parameters.get("wal_keep_size"), instance.options.parameters.get("wal_keep_segments")
    )
    result |= managed(instance, major)
    if conf.sync_names is not None:
        result.pop("synchronous_standby_names", None)
        if conf.sync_names:
            result["synchronous_standby_names"] = conf.sync_names
    if conf.hot_standby_feedback:
        result["hot_standby_feedback"] = "on"
    if conf.sync_slots:
        result.setdefault("sync_replication_slots", "on")
    if conf.confirm_slots:
        result.setdefault("synchronized_standby_slots", ",".join(conf.confirm_slots))
    return result


def readable_log(configured: Mapping[str, str]) -> dict[str, str]:
    """Adds stderr to a log_destination that has no file, such as syslog alone, so that the agent can quote the server.

    It is not added if the logging collector would then begin new files without end, for they could fill the disk.
    """
    destinations = [word.strip(' "').lower() for word in configured.get("log_destination", "stderr").split(",")]
    collects = parse_bool(configured.get("logging_collector"))
    piles_up = "%" in configured.get("log_filename", "%") and not parse_bool(configured.get("log_truncate_on_rotation"))
    if {"stderr", "csvlog", "jsonlog"} & {*destinations} or (collects and piles_up):
        return {}
    return {"log_destination": ",".join(filter(None, (*destinations, "stderr")))}


def _of_role(options: Options, role: str) -> dict[str, object]:
    configured = options.role_parameters.get(role, {})
    by_name = {name.lower(): value for name, value in configured.items() if value is not None}
    return {name: value for name, value in by_name.items() if name not in managed_parameters.NAMES}


def as_text(value: object) -> str:
    """A parameter's value as PostgreSQL spells it."""
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, (list, tuple)):
        return ",".join(map(str, value))
    return str(value)


def raised_to_control_data(command_line: Mapping[str, str], control: ControlData | None) -> dict[str, str]:
    """Raises each parameter that must not be lower than on the primary to its value in pg_control."""
    known = dict(control.settings) if control else {}
    result = dict(command_line)
    for name in managed_parameters.NOT_BELOW_PRIMARY:
        floor = known.get(name, "")
        if name in result and floor.isdigit() and int(floor) > int(result[name]):
            result[name] = floor
    return result
