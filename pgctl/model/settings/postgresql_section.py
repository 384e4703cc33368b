"""The table of keys in a `postgresql` section: where each may be set, its shape, its meaning.

It is for checking what a person wrote; `postgresql.pg_options` reads the values.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from pgctl.model.settings import managed_parameters, parameter_names, poolers
from pgctl.model.values import json_values, pg_syntax
from pgctl.primitives import quoting, spelling
from pgctl.primitives.units import parse_bool, parse_duration

LOCAL = "L"
"""The scope of a key that is set in each member's own file."""
DCS = "D"
"""The scope of a key that is set in the cluster's settings."""
BOTH = "B"
"""The scope of a key that may be set in either place. The member's own file wins."""

SHAPES: dict[str, tuple[type, ...]] = {
    "text": (str, int, float),
    "number": (str, int, float),
    "boolean": (bool, str, int),
    "list": (list, tuple),
    "mapping": (dict,),
    "options": (list, tuple, dict),
    "names": (str, list, tuple, dict),
    "any": (object,),
}
"""The Python types that a value of each shape may have."""


class PostgresqlKey(NamedTuple):
    """A key of the section.

    `scope` says where it may be set: `LOCAL`, `DCS` or `BOTH`. `shape` is one of `SHAPES`.
    """

    name: str
    scope: str
    shape: str
    meaning: str


ROLES = ("primary", "replica", "standby_leader")
"""Roles of a server that may have parameters and lines of their own: `parameters_<role>`, `pg_hba_<role>`."""

TABLE: tuple[PostgresqlKey, ...] = (
    PostgresqlKey("listen", LOCAL, "text", "the addresses and the port on which the server listens, as addr[,addr...]:port"),
    PostgresqlKey("connect_address", LOCAL, "text", "the host:port at which other members reach this server"),
    PostgresqlKey("proxy_address", LOCAL, "text", "the host:port of a pooler or proxy in front of this server"),
    PostgresqlKey("data_dir", LOCAL, "text", "the data directory"),
    PostgresqlKey(
        "config_dir", LOCAL, "text", "the directory of postgresql.conf; by default the one that the server already uses"
    ),
    PostgresqlKey("config_base_name", BOTH, "text", "the name of the main configuration file, without .conf"),
    PostgresqlKey("bin_dir", BOTH, "text", "the directory of PostgreSQL's binaries; by default the agent searches PATH"),
    PostgresqlKey("bin_name", BOTH, "mapping", "the names of PostgreSQL's binaries, if they are not the usual ones"),
    PostgresqlKey("database", BOTH, "text", "the database to which the agent connects"),
    PostgresqlKey("pgpass", LOCAL, "text", "the password file that the agent writes for the PostgreSQL binaries"),
    PostgresqlKey("krbsrvname", BOTH, "text", "the Kerberos service name"),
    PostgresqlKey("use_unix_socket", BOTH, "boolean", "connect to the local server through its Unix socket"),
    PostgresqlKey(
        "use_unix_socket_probe", BOTH, "boolean", "let the probe log in through the Unix socket, while that works"
    ),
    PostgresqlKey("use_unix_socket_repl", BOTH, "boolean", "open local replication connections through the Unix socket"),
    PostgresqlKey("custom_conf", BOTH, "text", "a file that postgresql.conf includes instead of postgresql.base.conf"),
    PostgresqlKey("parameters", BOTH, "mapping", "parameters of PostgreSQL"),
    *(PostgresqlKey(f"parameters_{role}", BOTH, "mapping", f"server parameters of a {role}") for role in ROLES),
    PostgresqlKey("pg_hba", BOTH, "list", "the lines of pg_hba.conf"),
    *(PostgresqlKey(f"pg_hba_{role}", BOTH, "list", f"lines of pg_hba.conf on a {role}") for role in ROLES),
    PostgresqlKey("pg_ident", BOTH, "list", "the lines of pg_ident.conf"),
    *(PostgresqlKey(f"pg_ident_{role}", BOTH, "list", f"lines of pg_ident.conf on a {role}") for role in ROLES),
    PostgresqlKey("pg_hosts", BOTH, "list", "the lines of pg_hosts.conf, from PostgreSQL 19 on"),
    *(PostgresqlKey(f"pg_hosts_{role}", BOTH, "list", f"lines of pg_hosts.conf on a {role}") for role in ROLES),
    PostgresqlKey("recovery_conf", BOTH, "mapping", "the recovery parameters of a standby, such as restore_command"),
    PostgresqlKey("pg_ctl_timeout", BOTH, "number", "how many seconds the agent waits for the server to start"),
    PostgresqlKey("use_pg_rewind", BOTH, "boolean", "rewind a server whose data have diverged, instead of cloning it again"),
    PostgresqlKey("rewind", BOTH, "options", "options for pg_rewind"),
    PostgresqlKey(
        "remove_data_directory_on_rewind_failure",
        BOTH,
        "boolean",
        "clone the member again if pg_rewind fails; on unless it is set to `false`",
    ),
    PostgresqlKey(
        "remove_data_directory_on_diverged_timelines",
        BOTH,
        "boolean",
        "clone the member again if its data have diverged and cannot be rewound; on unless it is set to `false`",
    ),
    PostgresqlKey("use_slots", DCS, "boolean", "keep a replication slot for each standby"),
    PostgresqlKey(
        "create_replica_methods",
        BOTH,
        "names",
        "the methods by which the agent clones a member; it tries them in turn until one works",
    ),
    PostgresqlKey("create_replica_method", BOTH, "names", "old name of create_replica_methods"),
    PostgresqlKey("basebackup", BOTH, "options", "options for pg_basebackup"),
    PostgresqlKey(
        "backup_directory", BOTH, "text", "the directory with your own backups from pg_basebackup, each in a subdirectory"
    ),
    PostgresqlKey("backup_repository", DCS, "text", "where the cluster keeps its backups; `pgctl backup enable` sets it"),
    PostgresqlKey(
        "backup_second_repository", DCS, "text", "the second place for the backups; `pgctl backup enable --second` sets it"
    ),
    PostgresqlKey("callbacks", BOTH, "mapping", "the commands that the agent runs when the server's state or role changes"),
    PostgresqlKey("pre_promote", BOTH, "text", "a command that must succeed before a promotion"),
    PostgresqlKey("before_stop", BOTH, "text", "a command that the agent runs before it stops the server"),
    PostgresqlKey(
        "poolers", BOTH, "list", "the PgBouncers, as host:port/database, that the agent pauses while the primary moves"
    ),
    PostgresqlKey("authentication", LOCAL, "mapping", "the database roles that the agent uses"),
    PostgresqlKey("replication", LOCAL, "mapping", "old place of authentication.replication"),
    PostgresqlKey("superuser", LOCAL, "mapping", "old place of authentication.superuser"),
    PostgresqlKey("pg_rewind", LOCAL, "mapping", "old place of authentication.rewind"),
    PostgresqlKey("name", LOCAL, "text", "old place of the member's name"),
)
KEYS: Mapping[str, PostgresqlKey] = {key.name: key for key in TABLE}
IGNORED_IN_DCS = frozenset(key.name for key in TABLE if key.scope == LOCAL)

PARAMETERS = ("parameters", "recovery_conf", *(f"parameters_{role}" for role in ROLES))
"""The keys that hold server parameters."""

_FROM_LISTEN = "it follows from postgresql.listen in each member's own file"
_BY_AGENT = "the agent chooses what a standby follows"
_IGNORED_PARAMETERS = {
    "port": _FROM_LISTEN,
    "listen_addresses": _FROM_LISTEN,
    "cluster_name": "it follows from scope in each member's own file",
    "data_directory": "it follows from postgresql.data_dir in each member's own file",
    "config_file": "it follows from postgresql.config_dir in each member's own file",
    "primary_conninfo": f"{_BY_AGENT}; a remote primary belongs to standby_cluster",
    "primary_slot_name": f"{_BY_AGENT}; a remote primary's slot belongs to standby_cluster",
    "trigger_file": "use `pgctl failover` to promote a standby",
}
_SAME_FOR_ALL_ROLES = ("hba_file", "ident_file", "restore_command", "archive_cleanup_command", "recovery_min_apply_delay")

_METHOD_FLAGS = ("no_leader", "no_params", "keep_data")
"""The boolean keys in the section of a clone method."""
_HBA_TYPES = ("local", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc")
_HBA_INCLUDES = ("include", "include_if_exists", "include_dir")
_HBA_ADDRESS = r"(?a:[\d.]+|[\da-fA-F.]*:[\da-fA-F:.]*)\Z"
"""An address without a prefix length. Its mask follows in the next field."""
_COMMA_BEFORE_BLANK = r",(\s|$)"
"""A comma after which a list continues in the next word, as in `db1, db2`."""
_HBA_METHODS = frozenset({
    "trust", "reject", "scram-sha-256", "md5", "password", "gss", "sspi", "ident", "peer", "ldap", "radius", "cert", "pam",
    "bsd", "oauth",
})  # fmt: skip


def replica_methods(value: object) -> tuple[str, ...]:
    """Returns the names in `create_replica_methods`, which is a list, a text with commas, or a mapping by name."""
    names = value.split(",") if isinstance(value, str) else value
    if not isinstance(names, (list, tuple, Mapping)):
        return ()
    stripped_names = (str(name).strip() for name in names if name is not None)
    return tuple(name for name in stripped_names if name)


def changed_parameters(before: Mapping[str, object], after: Mapping[str, object]) -> dict[str, object]:
    """Returns a section with only the server parameters that `after` adds or changes."""
    changed = {}
    for key in PARAMETERS:
        old = before.get(key)
        new = after.get(key)
        if isinstance(new, Mapping):
            old_parameters = old if isinstance(old, Mapping) else {}
            changed[key] = {
                name: value for name, value in new.items() if value is not None and old_parameters.get(name) != value
            }
    return {key: section for key, section in changed.items() if section}


def parameter_patch(before: Mapping[str, object], after: Mapping[str, object]) -> dict[str, object]:
    """Returns a section with the server parameters that `after` adds or changes, and with null for those that it removes."""
    patch: dict[str, object] = {}
    for key in PARAMETERS:
        old = json_values.fields(before.get(key))
        new = json_values.fields(after.get(key))
        if changed := {name: new.get(name) for name in (*old, *new) if old.get(name) != new.get(name)}:
            patch[key] = changed
    return patch


def changed_rules(before: Mapping[str, object], after: Mapping[str, object]) -> dict[str, object]:
    """Returns a section with only the lists for pg_hba.conf that `after` adds or changes."""
    return {key: lines for key, lines in after.items() if str(key).startswith("pg_hba") and lines != before.get(key)}


def changed_keys(before: Mapping[str, object], after: Mapping[str, object]) -> dict[str, object]:
    """Returns a section with the keys that `after` adds or changes, and that a member's own file may override.

    The keys that hold server parameters are left out: `changed_parameters` compares those one by one.
    """
    keys_for_both = (key.name for key in TABLE if key.scope == BOTH and key.name not in PARAMETERS)
    return {key: after[key] for key in keys_for_both if after.get(key) not in (None, before.get(key))}


def why_ignored(key: str, name: str, value: object) -> str | None:
    """Returns why no member takes a parameter from that key of the cluster's settings, or None. `name` is in lower case."""
    if name in _IGNORED_PARAMETERS:
        return _IGNORED_PARAMETERS[name]
    if name.startswith("recovery_target") and (name, value) != ("recovery_target_timeline", "latest"):
        return "a standby replays all WAL; `pgctl recover` recovers to a target"
    if key.startswith("parameters_") and (name in managed_parameters.NAMES or name in _SAME_FOR_ALL_ROLES):
        return "it cannot depend on the role, and belongs to postgresql.parameters"
    return None


def _ignored_parameters(written: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    """Yields (key, what is wrong) for each server parameter that has no effect in the cluster's settings."""
    for key in PARAMETERS:
        for name, value in json_values.fields(written.get(key)).items():
            if value is not None and (why := why_ignored(key, str(name).lower(), value)):
                yield key, f'{name} = "{quoting.shown_value(str(name), str(value))}" has no effect: {why}'


def unknown_key_errors(written: Mapping[str, object], known: Collection[str]) -> tuple[str, ...]:
    """Returns a sentence for each key that is not known, with the nearest one that is."""
    return tuple(f'unknown key "{key}"{spelling.hint_in_brackets(str(key), known)}' for key in written if key not in known)


def proper_section(key: str, settings: Collection[str]) -> str | None:
    """Returns the right place for a key that was written at the wrong level of the cluster's settings; None if unknown."""
    if key.lower() in managed_parameters.NAMES or key in parameter_names.NAMES:
        return "postgresql.parameters"
    if key in settings:
        return "the top level"
    return "postgresql" if key in KEYS and KEYS[key].scope != LOCAL else None


def shape_error(value: object, shape: str) -> str | None:
    """Returns what is wrong with a value's shape; None if nothing is. Null deletes a key and fits everywhere."""
    if value is None or isinstance(value, SHAPES[shape]):
        return None
    article = "an" if shape == "options" else "a"
    return f"must be {article} {shape}, not {_describe_value(value)}"


def unreadable_values(written: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    """Yields (key, what is wrong) for each word in place of a boolean or a number, such as `ture`.

    The agent would silently take such a word for false, or for the default.
    """
    for name, value in written.items():
        shape = KEYS[name].shape if name in KEYS else None
        if shape == "boolean" and _is_invalid_boolean(value):
            yield name, f"must be true or false, not {_describe_value(value)}"
        elif shape == "number" and isinstance(value, str) and value and not _is_duration(value):
            yield name, f"must be a number of seconds, not {_describe_value(value)}"
        elif shape is None and isinstance(value, Mapping):  # the section of a method in create_replica_methods
            flags = [flag for flag in _METHOD_FLAGS if _is_invalid_boolean(value.get(flag))]
            yield from ((f"{name}.{flag}", f"must be true or false, not {_describe_value(value[flag])}") for flag in flags)


def _is_invalid_boolean(value: object) -> bool:
    return isinstance(value, (str, int)) and value != "" and parse_bool(value) is None


def _is_duration(text: str) -> bool:
    try:
        parse_duration(text)
    except ValueError:
        return False
    return True


def errors(written: Mapping[str, object], *, local: bool, settings: Collection[str] = ()) -> tuple[tuple[str, str], ...]:
    """Returns (key, what is wrong) for a section of the `local` file, or else of the DCS, in the order written.

    `settings` are the names of the cluster's settings, which people often write here by mistake.
    """
    clone_methods = replica_methods(written.get("create_replica_methods") or written.get("create_replica_method"))
    problems = []
    for name, value in written.items():
        if name in KEYS:
            problems += [(name, error) for error in _value_errors(KEYS[name], value, local=local)]
        elif (proper_place := proper_section(str(name), settings)) is not None:
            problems.append((name, f"has no effect here: it belongs to {proper_place}"))
        else:
            defines_clone_method = name in clone_methods or (isinstance(value, Mapping) and "command" in value)
            if not defines_clone_method:
                problems.append((name, f"unknown key{spelling.hint_in_brackets(str(name), KEYS)}"))
    if local:
        return tuple(problems)  # `config.build` warns of its unreadable values
    return (*problems, *unreadable_values(written), *_ignored_parameters(written))


def _value_errors(key: PostgresqlKey, value: object, *, local: bool) -> Iterator[str]:
    """Yields what is wrong with the value of a known key, in the `local` file or else in the DCS."""
    scope_without_effect = DCS if local else LOCAL
    if key.scope == scope_without_effect:
        where = "in the cluster's settings" if local else "in each member's own file"
        yield f"has no effect here: it is set {where}"
    elif (error := shape_error(value, key.shape)) is not None:
        yield error
    elif key.shape == "names" and isinstance(value, Mapping):
        yield f"is a mapping: its names are the methods, in this order: {', '.join(replica_methods(value))}"
    elif isinstance(value, (list, tuple)):
        yield from _item_errors(key, value)


def _item_errors(key: PostgresqlKey, items: Sequence[object]) -> Iterator[str]:
    """Yields what is wrong with the items of a key whose value is a list."""
    if key.shape in ("list", "names") and None in items:
        yield f"item {items.index(None) + 1} is empty and is left out"
    elif key.name.startswith("pg_hba"):
        line_errors = ((line, hba_error(line)) for line in items if isinstance(line, str))
        yield from (f"{_quoted(line)}: {error}" for line, error in line_errors if error is not None)
    elif key.name == "poolers":
        yield from (error for error in map(poolers.error, items) if error is not None)


def has_wrong_shape(name: str, value: object) -> bool:
    """Returns whether a key of the local file has a value that the agent cannot use at all, such as a list for a text."""
    key = KEYS.get(name)
    return key is not None and key.scope != DCS and shape_error(value, key.shape) is not None


def _describe_value(value: object) -> str:
    if isinstance(value, Mapping):
        return "a mapping"
    return "a list" if isinstance(value, (list, tuple)) else _quoted(str(value))


def _quoted(text: str) -> str:
    return f'"{quoting.without_secrets(text)}"'


def hba_error(line: str) -> str | None:
    """Returns an obvious error in a line of pg_hba.conf, or None. The server reports those of complex lines.

    Source: PostgreSQL 18, 20.1 The pg_hba.conf File.
    """
    words = pg_syntax.hba_fields(line)
    has_spaced_list = any(re.search(_COMMA_BEFORE_BLANK, word) for word in words)
    is_too_complex = '"' in line or has_spaced_list
    if not words or words[0] in _HBA_INCLUDES or is_too_complex:
        return None
    if words[0] not in _HBA_TYPES:
        return f"{_quoted(words[0])} is not a connection type: use one of {', '.join(_HBA_TYPES)}"
    # A line is `local DATABASE USER METHOD`, or `host DATABASE USER ADDRESS [MASK] METHOD`.
    has_mask = len(words) > 3 and re.match(_HBA_ADDRESS, words[3])
    address_fields = 2 if has_mask else 1
    method_index = 3 if words[0] == "local" else 3 + address_fields
    if len(words) <= method_index:
        return "has too few fields"
    return None if words[method_index] in _HBA_METHODS else f"{_quoted(words[method_index])} is no authentication method"
