"""Merges the local `postgresql` section over the cluster-wide one, into typed `Options`. Pure.

A local key replaces the cluster-wide key as a whole, except that `parameters` are merged by name. A value of the wrong type
counts as absent; `config.check` and `settings` report it.

In this module, `dynamic` is the cluster-wide section, from the DCS.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from pgctl.model.members.member import empty_mapping
from pgctl.model.settings import managed_parameters
from pgctl.model.settings import poolers as pooler_list
from pgctl.model.settings.poolers import Pooler
from pgctl.model.settings.postgresql_section import IGNORED_IN_DCS, KEYS, ROLES, replica_methods
from pgctl.model.values import json_codec, json_values
from pgctl.primitives.units import Seconds, parse_bool, parse_duration

_DEFAULT_TIMEOUT = Seconds(60.0)
_OPTIONS_WITH_VALUE = """
auth auth-host auth-local builtin-locale checkpoint compress config-file dbname encoding format host icu-locale icu-rules
incremental label lc-collate lc-ctype lc-messages lc-monetary lc-numeric lc-time locale locale-provider manifest-checksums
max-rate port set slot source-pgdata source-server status-interval sync-method tablespace-mapping target text-search-config
username wal-method wal-segsize waldir
"""
"""Options of initdb, pg_basebackup and pg_rewind that need a value. Source: their --help, PostgreSQL 13 to 19."""


@dataclass(frozen=True, slots=True)
class Options:
    """These are the merged settings of the `postgresql` section. Most fields have the name of their key."""

    parameters: Mapping[str, object] = field(default_factory=empty_mapping)
    role_parameters: Mapping[str, Mapping[str, object]] = field(default_factory=dict)
    """These are the sections `parameters_<role>`, by role."""
    pg_hba: tuple[str, ...] = ()
    recovery_conf: Mapping[str, object] = field(default_factory=empty_mapping)
    custom_conf: str = ""
    config_base_name: str = "postgresql"
    krbsrvname: str = ""
    use_unix_socket: bool = False
    use_unix_socket_probe: bool = False
    use_unix_socket_repl: bool = False
    pg_ctl_timeout: Seconds = _DEFAULT_TIMEOUT
    use_pg_rewind: bool = False
    rewind: object = ()
    """Further options for pg_rewind, in a form that `arguments` accepts."""
    replace_diverged: bool = True
    """A clone may replace diverged data, unless remove_data_directory_on_diverged_timelines is false."""
    replace_unrewound: bool = True
    """A clone may replace data that could not be rewound, unless remove_data_directory_on_rewind_failure is false."""
    create_replica_methods: tuple[str, ...] = ("basebackup",)
    callbacks: Mapping[str, str] = field(default_factory=dict)
    pre_promote: str = ""
    before_stop: str = ""
    poolers: tuple[Pooler, ...] = ()
    section: Mapping[str, object] = field(default_factory=empty_mapping)
    """The whole section: replica methods have their own mappings in it."""


def merge(local: Mapping[str, object], dynamic: Mapping[str, object]) -> Options:
    """Returns the options in effect: this host's `local` section over the cluster-wide `dynamic` one."""
    effective = {key: value for key, value in dynamic.items() if key not in IGNORED_IN_DCS}
    for key, value in local.items():
        is_only_for_dcs = key in KEYS and KEYS[key].scope == "D"
        if not is_only_for_dcs:
            effective[key] = value
    for key in ("create_replica_methods", "create_replica_method"):
        if isinstance(methods := effective.get(key), Mapping):  # the methods' own sections may be nested in this key
            effective = {**methods, **effective}
    effective["parameters"] = _merge_parameters(_subsection(dynamic, "parameters"), _subsection(local, "parameters"))
    return _to_options(effective)


def overrides(local: Mapping[str, object], dynamic: Mapping[str, object]) -> tuple[str, ...]:
    """Returns the cluster-wide keys and parameters for which the local section has another value."""
    overridden = []
    for key, value in local.items():
        is_valid_in_both = key in KEYS and KEYS[key].scope == "B"
        if key != "parameters" and is_valid_in_both and dynamic.get(key) not in (value, None):
            overridden.append(key)
    cluster_parameters = _merge_parameters(dynamic=_subsection(dynamic, "parameters"), local={})
    local_parameters = _merge_parameters(dynamic={}, local=_subsection(local, "parameters"))
    for name, value in local_parameters.items():
        if cluster_parameters.get(name, value) != value:
            overridden.append(f"parameters.{name}")
    return tuple(overridden)


def _merge_parameters(dynamic: Mapping[str, object], local: Mapping[str, object]) -> dict[str, object]:
    """Merges parameters by name, ignoring case. The local value wins.

    The *managed* parameters, such as max_connections, must be the same on all members, so their local values are ignored.
    """
    merged = {name.lower(): value for name, value in dynamic.items()}
    merged |= {name.lower(): value for name, value in local.items() if name.lower() not in managed_parameters.NAMES}
    return {name: _join_plain_list(value) for name, value in merged.items() if value is not None}


def _join_plain_list(value: object) -> object:
    """Joins a list of plain values with commas, as the server reads it.

    Other lists stay for `rejections.find_without_server` to report.
    """
    if isinstance(value, (list, tuple)) and all(isinstance(item, (str, int, float)) for item in value):
        return ",".join(map(str, value))
    return value


def _to_options(section: Mapping[str, object]) -> Options:
    return json_codec.read_stored(
        Options,
        section,
        parameters=_subsection(section, "parameters"),
        role_parameters={role: _subsection(section, f"parameters_{role}") for role in ROLES},
        pg_hba=lines(section.get("pg_hba")),
        recovery_conf=_subsection(section, "recovery_conf"),
        pg_ctl_timeout=_parse_timeout(section.get("pg_ctl_timeout")),
        rewind=section.get("rewind") or (),
        replace_diverged=parse_bool(section.get("remove_data_directory_on_diverged_timelines")) is not False,
        replace_unrewound=parse_bool(section.get("remove_data_directory_on_rewind_failure")) is not False,
        create_replica_methods=_replica_methods(section),
        callbacks={name: str(command) for name, command in _subsection(section, "callbacks").items() if command},
        poolers=tuple(filter(None, map(pooler_list.read, lines(section.get("poolers"))))),
        section=section,
    )


def auth_lines_for_role(options: Options, key: str, role: str) -> tuple[str, ...]:
    """Returns the lines of `pg_hba` or `pg_ident` for a server in that role. `pg_hba_<role>`, if set, replaces `pg_hba`."""
    return lines(options.section.get(f"{key}_{role}") or options.section.get(key))


def is_on(method: object, flag: str) -> bool:
    """Returns whether that flag, such as `no_leader`, is true in the section of a replica or bootstrap method."""
    return parse_bool(json_values.fields(method).get(flag)) is True


def lines(value: object) -> tuple[str, ...]:
    """Returns the lines of a list or of a text. An item that is only a YAML comment is None, and is dropped."""
    if isinstance(value, str):
        return tuple(value.splitlines())
    return tuple(str(line) for line in value if line is not None) if isinstance(value, (list, tuple)) else ()


def arguments(options: object, refused: frozenset[str]) -> tuple[list[str], list[str]]:
    """Returns the command-line arguments for configured options, and the names of those options that are in `refused`.

    `options` is one mapping, or a list of words and mappings: `x` becomes --x, and `{k: v}` becomes --k=v. An option that is
    `false` is dropped. So is one that lacks a required value, as it would consume the next argument.
    """
    accepted = []
    refused_names = []
    for name, value in _names_and_values(options):
        name = name.lstrip("-")
        lacks_required_value = value in (None, "") and name in _OPTIONS_WITH_VALUE.split()
        if name.partition("=")[0] in refused:
            refused_names.append(name)
        elif value is False or lacks_required_value:
            continue
        elif value is None or value is True:
            accepted.append(f"--{name}")
        else:
            accepted.append(f"--{name}={_unquoted(str(value))}")
    return accepted, refused_names


def _names_and_values(options: object) -> list[tuple[str, object]]:
    """Returns the options of a mapping, or of a list of words and mappings. A word has the value None."""
    if isinstance(options, Mapping):
        options = [options]
    if not isinstance(options, (list, tuple)):
        return []
    pairs: list[tuple[str, object]] = []
    for item in options:
        if isinstance(item, Mapping):
            pairs += [(str(key), value) for key, value in item.items()]
        else:
            pairs.append((str(item), None))
    return pairs


def _unquoted(text: str) -> str:
    is_quoted = len(text) >= 2 and text[0] == text[-1] and text[0] in "\"'"
    return text[1:-1] if is_quoted else text


def _subsection(section: Mapping[str, object], key: str) -> Mapping[str, object]:
    value = section.get(key)
    return {str(name): inner for name, inner in value.items()} if isinstance(value, Mapping) else {}


def _parse_timeout(value: object) -> Seconds:
    try:
        return parse_duration(str(value)) or _DEFAULT_TIMEOUT
    except ValueError:
        return _DEFAULT_TIMEOUT


def _replica_methods(section: Mapping[str, object]) -> tuple[str, ...]:
    value = section.get("create_replica_methods") or section.get("create_replica_method")
    return replica_methods(value) or ("basebackup",)
