"""The server parameters and pg_hba rules of a new cluster. Pure.

They are written once, at the setup. After that, `pgctl edit-config` changes them.
"""

import re
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath

from pgctl.model.settings import managed_parameters
from pgctl.primitives.units import parse_bool
from pgctl.setup.system.facts import LOG_DIR, Host

_MB = 1024**2
_GB = 1024**3
_NO_OP_ARCHIVING = {"archive_mode": "on", "archive_command": "/bin/true"}
"""Archives nothing, but lets backups be turned on without a restart, which a change of archive_mode would need."""
_HOST_SPECIFIC_PARAMETER = (
    r"(hba|ident|external_pid|config)_file|(data|stats_temp)_directory|listen_addresses|port|cluster_name"
    r"|ssl(_(cert|key|ca|crl)_file)?|primary_.*|recovery_(?!init_sync_method).*|synchronous_standby_names"
)
"""Matches the parameters of an adopted server that belong to its host or its role, and not to the cluster."""
_SECRET_PARAMETER = r"ssl_passphrase_command|.*\..*(pass|secret|key|token|conninfo).*"
"""Matches the parameters that may hold a secret, such as an extension's `myext.password`.

They stay out of the DCS. Other hosts get them with their clone, in postgresql.base.conf.
"""
_FROM_MEMBERS = "all scram-sha-256 clientcert=verify-ca"
"""The end of a pg_hba rule that admits any address, but only with a certificate from the cluster's CA."""
_OWN_DATABASE_RULE = "hostssl sameuser all {} scram-sha-256"
_SAMENET_RULES = (_OWN_DATABASE_RULE.format("samenet"), "host all all samenet scram-sha-256")
"""The rule by which a new cluster admits applications from the host's networks, and that of earlier releases."""


def parameters(host: Host, scope: str) -> dict[str, str]:
    """Returns the parameters of a new server that has this host to itself."""
    return _size_parameters(host.memory, host.data_space) | _log_parameters(scope) | _NO_OP_ARCHIVING


def adopted_parameters(server_parameters: Mapping[str, str], data_dir: str, scope: str) -> dict[str, str]:
    """Returns the parameters of a cluster that adopts a server whose files set `server_parameters`.

    A server that archives WAL or collects its log already keeps those settings. Only a log in the data directory moves,
    because a rewind or a clone would replace it with that of another server.
    """
    excluded = f"{_HOST_SPECIFIC_PARAMETER}|{_SECRET_PARAMETER}"
    inherited = {name: value for name, value in server_parameters.items() if not re.fullmatch(excluded, name)}
    for managed in (*managed_parameters.COMMAND_LINE, managed_parameters.WAL_KEEP_SIZE):
        # The agent manages these parameters. Its default applies instead of a value that it does not accept (None), such
        # as one that is too low for a cluster, and instead of "off".
        if managed.name in inherited and managed.accept(inherited[managed.name]) in (None, "off"):
            del inherited[managed.name]
    if PurePosixPath(data_dir, server_parameters.get("log_directory", "log")).is_relative_to(data_dir):
        inherited["log_directory"] = LOG_DIR
    archive_mode = server_parameters.get("archive_mode")
    archives_wal = archive_mode == "always" or parse_bool(archive_mode)
    collects_log = parse_bool(server_parameters.get("logging_collector"))
    log_defaults = {} if collects_log else _log_parameters(scope)
    archive_defaults = {} if archives_wal else _NO_OP_ARCHIVING
    return log_defaults | inherited | archive_defaults


def crash_recovery_parameters(host: Host, major: int) -> dict[str, str]:
    """Lets a crashed server flush its file systems as a whole, where it would otherwise fsync every file.

    PostgreSQL can do that since version 14. Before Linux 5.8, syncfs hides the errors of writes.
    """
    return {"recovery_init_sync_method": "syncfs"} if major >= 14 and host.kernel >= (5, 8) else {}


def _size_parameters(memory: int, disk_space: int) -> dict[str, str]:
    """Returns the parameters that depend on the host's memory and free disk space, both in bytes.

    shared_buffers gets a quarter of the memory, and work_mem at most another quarter if every session sorts at once.
    """
    if not memory:
        return {}
    connections = _clamp(memory // _GB // 4 * 50, 100, 500)  # 50 for each 4 GB of memory
    sizes = {
        "shared_buffers": max(memory // 4, 32 * _MB),
        "effective_cache_size": memory * 3 // 4,
        "maintenance_work_mem": _clamp(memory // 32, 64 * _MB, _GB),
        "work_mem": _clamp(memory // 4 // connections, 4 * _MB, 64 * _MB),
        "max_wal_size": _clamp(disk_space // 20 // _GB, 1, 16) * _GB,  # 5% of the free space, in whole GB
    }
    return {"max_connections": str(connections)} | {name: f"{size // _MB}MB" for name, size in sizes.items()}


def _clamp(value: int, lowest: int, highest: int) -> int:
    return min(max(value, lowest), highest)


def _log_parameters(scope: str) -> dict[str, str]:
    """Returns the parameters for a log with one file for each day of the week, so that it cannot grow without end."""
    return {
        "logging_collector": "on",
        "log_directory": LOG_DIR,
        "log_filename": f"postgresql-{scope}-%a.log",
        "log_rotation_age": "1d",
        "log_rotation_size": "0",
        "log_truncate_on_rotation": "on",
        "log_line_prefix": "%m [%p] %q%u@%d ",
    }


def agent_rules(superuser: str) -> tuple[str, ...]:
    """Returns the first rules of an adopted server's pg_hba.conf, which admit the agents' roles from members only."""
    return (
        f"host all {superuser} 127.0.0.1/32 scram-sha-256",
        f"host all {superuser} ::1/128 scram-sha-256",
        *_member_rules(superuser),
    )


def _member_rules(superuser: str) -> tuple[str, str]:
    """Returns the rules that admit the superuser and the replication role from members, and reject them from elsewhere.

    A member is known by its certificate. A list of addresses would have to follow every join, and would admit whoever comes
    through a proxy on a member.
    """
    roles = f"{superuser},replicator"
    return f"hostssl all,replication {roles} {_FROM_MEMBERS}", f"host all,replication {roles} all reject"


def rules() -> tuple[str, ...]:
    """Returns the rules of a new server's pg_hba.conf."""
    loopback_rules = (f"host all all {address} scram-sha-256" for address in ("127.0.0.1/32", "::1/128"))
    return ("local all all peer", *loopback_rules, *_member_rules("postgres"), _OWN_DATABASE_RULE.format("samenet"))


def with_application_rules(lines: Sequence[str], database: str | None, networks: Sequence[str]) -> tuple[str, ...]:
    """Adds the pg_hba rules by which a role reaches the database of its own name from these networks, with TLS.

    `database` names that role and its database. If it is None, the rules apply to every role.

    `samenet`, which stands for the host's own networks, is added for that role unless a rule already admits every role from
    there.
    """
    if database is None:
        new_rules = [_OWN_DATABASE_RULE.format(network) for network in networks]
    else:
        admits_samenet = any(rule in lines for rule in _SAMENET_RULES)
        local_networks = () if admits_samenet else ("samenet",)
        new_rules = [
            f'hostssl "{database}" "{database}" {network} scram-sha-256' for network in (*local_networks, *networks)
        ]
    return (*lines, *(line for line in dict.fromkeys(new_rules) if line not in lines))
