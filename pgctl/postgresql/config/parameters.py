"""Computes the server parameters that postgresql.conf and the command line hold for a `ServerConfig`. Pure.

The *managed* parameters, such as max_connections, must be the same on all members (`model.settings.managed_parameters`).
They go on the postmaster's command line too, so that ALTER SYSTEM cannot change them on one member alone.
"""

from collections.abc import Mapping

from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import ControlData
from pgctl.model.settings import managed_parameters
from pgctl.model.values import addresses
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
_HANDLED_SEPARATELY = frozenset({"wal_keep_segments", "hba_file", "ident_file", "config_file", "data_directory"})
"""These are not copied from the settings: the agent chooses the paths, and converts wal_keep_segments."""
NOT_FOR_STANDBYS = frozenset({"primary_conninfo", "primary_slot_name", "trigger_file", "standby_mode"})
"""These recovery settings are ignored if they are configured: the agent chooses the upstream, and the others are obsolete.
"""


def managed(instance: Instance, major: int) -> dict[str, str]:
    """Returns the managed parameters for the server's command line.

    An invalid value is replaced by the version's default.
    """
    configured = instance.options.parameters
    command_line = {
        "listen_addresses": ",".join(instance.section.listen_hosts),
        "port": str(instance.section.port),
        "cluster_name": instance.scope,
    }
    return command_line | {
        parameter.name: parameter.text(configured.get(parameter.name), major)
        for parameter in managed_parameters.COMMAND_LINE
    }


def private_address(instance: Instance, conf: ServerConfig) -> dict[str, str]:
    """Returns the managed parameters that differ for a server which clients must not find."""
    host = addresses.local_host_name(instance.section.listen_hosts)
    return {"listen_addresses": host, "port": str(conf.private_port)} if conf.private_port else {}


def role_of(conf: ServerConfig) -> str:
    """Returns the role whose `parameters_<role>` and `pg_hba_<role>` count."""
    if not conf.standby:
        return "primary"
    return "standby_leader" if conf.upstream is not None and conf.upstream.remote else "replica"


def for_main_file(instance: Instance, conf: ServerConfig, major: int) -> dict[str, str]:
    """Returns all parameters for postgresql.conf, except the recovery settings, hba_file and ident_file.

    `conf` is what the agent has decided for this server, such as its synchronous standbys.
    """
    configured = {**instance.options.parameters, **_role_parameters(instance.options, role_of(conf))}
    result = _DEFAULTS | {
        name: as_text(value)
        for name, value in configured.items()
        if name not in RECOVERY and name not in _HANDLED_SEPARATELY
    }
    result["wal_keep_size"] = managed_parameters.wal_keep_size(
        instance.options.parameters.get("wal_keep_size"), instance.options.parameters.get("wal_keep_segments")
    )
    result |= managed(instance, major) | private_address(instance, conf)
    if conf.sync_names is not None:  # None leaves the parameter to the operator, and an empty text removes it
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


def readable_log_destination(configured: Mapping[str, str]) -> dict[str, str]:
    """Adds stderr to a log_destination that has no file, such as syslog alone, so that the agent can quote the server.

    Returns the parameter to set, or an empty mapping if it is to stay as it is.

    stderr is not added if the logging collector would then begin new files without end, which could fill the disk.
    """
    destinations = [word.strip(' "').lower() for word in configured.get("log_destination", "stderr").split(",")]
    has_collector = parse_bool(configured.get("logging_collector"))
    name_has_timestamp = "%" in configured.get("log_filename", "%")  # the default name has one too
    files_pile_up = name_has_timestamp and not parse_bool(configured.get("log_truncate_on_rotation"))
    logs_to_file = any(destination in ("stderr", "csvlog", "jsonlog") for destination in destinations)
    if logs_to_file or (has_collector and files_pile_up):
        return {}
    return {"log_destination": ",".join(filter(None, (*destinations, "stderr")))}


def _role_parameters(options: Options, role: str) -> dict[str, object]:
    """Returns the parameters of `parameters_<role>`, without the managed ones, which must not depend on the role."""
    configured = options.role_parameters.get(role, {})
    by_name = {name.lower(): value for name, value in configured.items() if value is not None}
    return {name: value for name, value in by_name.items() if name not in managed_parameters.NAMES}


def as_text(value: object) -> str:
    """Returns a parameter's value as PostgreSQL spells it."""
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, (list, tuple)):
        return ",".join(map(str, value))
    return str(value)


def raised_to_control_data(command_line: Mapping[str, str], control: ControlData | None) -> dict[str, str]:
    """Returns the command line's parameters, with some increased to the values in pg_control.

    A hot standby does not start if a parameter such as max_connections is lower than on its primary, and pg_control
    records the primary's values.
    """
    control_values = dict(control.settings) if control else {}
    result = dict(command_line)
    for name in managed_parameters.NOT_BELOW_PRIMARY:
        minimum = control_values.get(name, "")
        if name in result and minimum.isdigit() and int(minimum) > int(result[name]):
            result[name] = minimum
    return result
