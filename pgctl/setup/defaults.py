"""The server parameters and access rules of a new cluster. Pure. They are written once: later `edit-config` changes them."""

import re
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath

from pgctl.model.settings import managed_parameters
from pgctl.primitives.units import parse_bool
from pgctl.setup.facts import LOG_DIR, Host

_MB, _GB = 1024**2, 1024**3
_NO_OP_ARCHIVING = {"archive_mode": "on", "archive_command": "/bin/true"}
"""Keeps nothing. A change of the mode needs a restart, and one of the command does not."""
_HOST_SPECIFIC_PARAMETER = (
    r"(hba|ident|external_pid|config)_file|(data|stats_temp)_directory|listen_addresses|port|cluster_name"
    r"|ssl(_(cert|key|ca|crl)_file)?|primary_.*|recovery_(?!init_sync_method).*|synchronous_standby_names"
)
_SECRET_PARAMETER = r"ssl_passphrase_command|.*\..*(pass|secret|key|token|conninfo).*"
"""Such parameters stay out of the DCS. Other hosts get them with their clone, in postgresql.base.conf."""
_FROM_MEMBERS = "all scram-sha-256 clientcert=verify-ca"
_OWN_DATABASE_RULE = "hostssl sameuser all {} scram-sha-256"
_SAMENET_RULES = (_OWN_DATABASE_RULE.format("samenet"), "host all all samenet scram-sha-256")
"""The line of a new cluster, and that of earlier releases."""


def parameters(host: Host, scope: str) -> dict[str, str]:
    """For a new server that has this host to itself."""
    return _size_parameters(host.memory, host.data_space) | _log_parameters(scope) | _NO_OP_ARCHIVING


def adopted_parameters(own: Mapping[str, str], data_dir: str, scope: str) -> dict[str, str]:
    """For the cluster of a server whose files set `own`. What it archives and logs by itself stays as it is.

    Only a log in the data directory moves, because a rewind or a clone would replace it with that of another server.
    """
    kept = {
        name: value
        for name, value in own.items()
        if not re.fullmatch(f"{_HOST_SPECIFIC_PARAMETER}|{_SECRET_PARAMETER}", name)
    }
    for each in (*managed_parameters.COMMAND_LINE, managed_parameters.WAL_KEEP_SIZE):
        if each.name in kept and each.accept(kept[each.name]) in (None, "off"):
            del kept[each.name]  # too low for a cluster
    if PurePosixPath(data_dir, own.get("log_directory", "log")).is_relative_to(data_dir):
        kept["log_directory"] = LOG_DIR
    archives = own.get("archive_mode") == "always" or parse_bool(own.get("archive_mode"))
    return (
        ({} if parse_bool(own.get("logging_collector")) else _log_parameters(scope))
        | kept
        | ({} if archives else _NO_OP_ARCHIVING)
    )


def crash_recovery_parameters(host: Host, major: int) -> dict[str, str]:
    """Lets a crashed server flush its file systems as a whole, where it would otherwise fsync every file.

    PostgreSQL can do that since version 14. Before Linux 5.8, syncfs hides the errors of writes.
    """
    return {"recovery_init_sync_method": "syncfs"} if major >= 14 and host.kernel >= (5, 8) else {}


def _size_parameters(memory: int, space: int) -> dict[str, str]:
    """A quarter of the memory for the cache, and at most another one for a sort in every session."""
    if not memory:
        return {}
    connections = min(max(memory // _GB // 4 * 50, 100), 500)
    sizes = {
        "shared_buffers": max(memory // 4, 32 * _MB),
        "effective_cache_size": memory * 3 // 4,
        "maintenance_work_mem": min(max(memory // 32, 64 * _MB), _GB),
        "work_mem": min(max(memory // 4 // connections, 4 * _MB), 64 * _MB),
        "max_wal_size": min(max(space // 20 // _GB, 1), 16) * _GB,
    }
    return {"max_connections": str(connections)} | {name: f"{size // _MB}MB" for name, size in sizes.items()}


def _log_parameters(scope: str) -> dict[str, str]:
    """A file for each day of the week, so that the log cannot grow without end."""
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
    """The first lines of pg_hba.conf, which admit the agents' roles from members only.

    A member is known by its certificate. A list of addresses would have to follow every join, and would admit whoever comes
    through a proxy on a member.
    """
    roles = f"{superuser},replicator"
    return (
        f"host all {superuser} 127.0.0.1/32 scram-sha-256",
        f"host all {superuser} ::1/128 scram-sha-256",
        f"hostssl all,replication {roles} {_FROM_MEMBERS}",
        f"host all,replication {roles} all reject",
    )


def rules() -> tuple[str, ...]:
    """pg_hba.conf of a new server."""
    local = (f"host all all {address} scram-sha-256" for address in ("127.0.0.1/32", "::1/128"))
    return ("local all all peer", *local, *agent_rules("postgres")[2:], _SAMENET_RULES[0])


def with_application_rules(lines: Sequence[str], database: str | None, networks: Sequence[str]) -> tuple[str, ...]:
    """Adds the lines by which the role `database`, or without one each role, reaches the database of its name with TLS."""
    if database is None:
        more = [_OWN_DATABASE_RULE.format(network) for network in networks]
    else:
        own = () if set(_SAMENET_RULES) & set(lines) else ("samenet",)
        more = [f'hostssl "{database}" "{database}" {network} scram-sha-256' for network in (*own, *networks)]
    return (*lines, *(line for line in dict.fromkeys(more) if line not in lines))
