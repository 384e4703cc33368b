"""Merges the local `postgresql` section over the cluster-wide one, into typed `Options`. Pure.

A local key replaces the cluster-wide key as a whole, except that `parameters` are merged by name. A value of the wrong type
counts as absent; `config.check` and `settings` report it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from pgctl.model.members.member import nothing
from pgctl.model.settings import managed_parameters
from pgctl.model.settings import poolers as pooler_list
from pgctl.model.settings.poolers import Pooler
from pgctl.model.settings.postgresql_section import IGNORED_IN_DCS, KEYS, ROLES, replica_methods
from pgctl.model.values import json_codec, json_values
from pgctl.primitives.units import Seconds, parse_bool, parse_duration

_DEFAULT_TIMEOUT = Seconds(60.0)
_NEED_A_VALUE = """
auth auth-host auth-local builtin-locale checkpoint compress config-file dbname encoding format host icu-locale icu-rules
incremental label lc-collate lc-ctype lc-messages lc-monetary lc-numeric lc-time locale locale-provider manifest-checksums
max-rate port set slot source-pgdata source-server status-interval sync-method tablespace-mapping target text-search-config
username wal-method wal-segsize waldir
"""
"""Options of initdb, pg_basebackup and pg_rewind that need a value. Source: their --help, PostgreSQL 13 to 19."""


@dataclass(frozen=True, slots=True)
class Options:
    """The settings that this package reads, under their names in the section."""

    parameters: Mapping[str, object] = field(default_factory=nothing)
    role_parameters: Mapping[str, Mapping[str, object]] = field(default_factory=dict)
    pg_hba: tuple[str, ...] = ()
    recovery_conf: Mapping[str, object] = field(default_factory=nothing)
    custom_conf: str = ""
    config_base_name: str = "postgresql"
    krbsrvname: str = ""
    use_unix_socket: bool = False
    use_unix_socket_probe: bool = False
    use_unix_socket_repl: bool = False
    pg_ctl_timeout: Seconds = _DEFAULT_TIMEOUT
    use_pg_rewind: bool = False
    rewind: object = ()
    replace_diverged: bool = True
    replace_unrewound: bool = True
    """Each is False only if remove_data_directory_on_diverged_timelines or ..._on_rewind_failure is set to false."""
    create_replica_methods: tuple[str, ...] = ("basebackup",)
    callbacks: Mapping[str, str] = field(default_factory=dict)
    pre_promote: str = ""
    before_stop: str = ""
    poolers: tuple[Pooler, ...] = ()
    section: Mapping[str, object] = field(default_factory=nothing)
    """The whole section: replica methods have their own mappings in it."""


def merge(local: Mapping[str, object], dynamic: Mapping[str, object]) -> Options:
    """The section in effect: the host's own over the cluster's."""
    effective = {key: value for key, value in dynamic.items() if key not in IGNORED_IN_DCS}
    for key, value in local.items():
        known = KEYS.get(key)
        if known is None or known.scope != "D":
            effective[key] = value
    for key in ("create_replica_methods", "create_replica_method"):
        if isinstance(methods := effective.get(key), Mapping):
            effective = {**methods, **effective}
    effective["parameters"] = _parameters(_mapping(dynamic, "parameters"), _mapping(local, "parameters"))
    return _typed(effective)


def overrides(local: Mapping[str, object], dynamic: Mapping[str, object]) -> tuple[str, ...]:
    """The cluster-wide keys and parameters for which the local section has another value."""
    keys = [
        key
        for key, value in local.items()
        if key != "parameters" and key in KEYS and KEYS[key].scope == "B" and dynamic.get(key, value) not in (value, None)
    ]
    for_all = _parameters(_mapping(dynamic, "parameters"), {})
    own = _parameters({}, _mapping(local, "parameters"))
    return (*keys, *(f"parameters.{name}" for name, value in own.items() if for_all.get(name, value) != value))


def _parameters(dynamic: Mapping[str, object], local: Mapping[str, object]) -> dict[str, object]:
    """Merges parameters by name, ignoring case. The local value wins, except for managed parameters."""
    merged = {name.lower(): value for name, value in dynamic.items()}
    merged |= {name.lower(): value for name, value in local.items() if name.lower() not in managed_parameters.NAMES}
    return {name: _joined(value) for name, value in merged.items() if value is not None}


def _joined(value: object) -> object:
    """A list of plain values as the text that the server reads. Other lists stay, for `rejections.misread` to report."""
    if isinstance(value, (list, tuple)) and all(isinstance(each, (str, int, float)) for each in value):
        return ",".join(map(str, value))
    return value


def _typed(section: Mapping[str, object]) -> Options:
    return json_codec.read_stored(
        Options,
        section,
        parameters=_mapping(section, "parameters"),
        role_parameters={role: _mapping(section, f"parameters_{role}") for role in ROLES},
        pg_hba=lines(section.get("pg_hba")),
        recovery_conf=_mapping(section, "recovery_conf"),
        pg_ctl_timeout=_seconds(section.get("pg_ctl_timeout")),
        rewind=section.get("rewind") or (),
        replace_diverged=parse_bool(section.get("remove_data_directory_on_diverged_timelines")) is not False,
        replace_unrewound=parse_bool(section.get("remove_data_directory_on_rewind_failure")) is not False,
        create_replica_methods=_methods(section),
        callbacks={name: str(command) for name, command in _mapping(section, "callbacks").items() if command},
        poolers=tuple(filter(None, map(pooler_list.read, lines(section.get("poolers"))))),
        section=section,
    )


def for_role(options: Options, key: str, role: str) -> tuple[str, ...]:
    """The lines of `pg_hba` or `pg_ident` for a role: its own list, if it has one, replaces the plain one."""
    return lines(options.section.get(f"{key}_{role}") or options.section.get(key))


def is_on(method: object, flag: str) -> bool:
    """Whether the section of a replica or bootstrap method has the flag."""
    return parse_bool(json_values.fields(method).get(flag)) is True


def lines(value: object) -> tuple[str, ...]:
    """The lines of a list, or of a text. Items that are only comments are dropped."""
    if isinstance(value, str):
        return tuple(value.splitlines())
    return tuple(str(line) for line in value if line is not None) if isinstance(value, (list, tuple)) else ()


def arguments(options: object, refused: frozenset[str]) -> tuple[list[str], list[str]]:
    """Turns configured options into arguments: `x` becomes --x, `{k: v}` becomes --k=v. Also returns the refused names.

    Accepts one mapping, or a list of words and mappings. Numbers count as values. An option that is `false` is dropped. So
    is one that lacks a required value, as it would consume the next argument.
    """
    pairs: list[tuple[str, object]] = []
    for item in [options] if isinstance(options, Mapping) else list(options) if isinstance(options, (list, tuple)) else []:
        pairs += [(str(key), value) for key, value in item.items()] if isinstance(item, Mapping) else [(str(item), None)]
    accepted = []
    left_out = []
    for name, value in pairs:
        name = name.lstrip("-")
        if name.partition("=")[0] in refused:
            left_out.append(name)
        elif value is False or value in (None, "") and name in _NEED_A_VALUE.split():
            continue
        elif value is None or value is True:
            accepted.append(f"--{name}")
        else:
            accepted.append(f"--{name}={_unquoted(str(value))}")
    return accepted, left_out


def _unquoted(text: str) -> str:
    return text[1:-1] if len(text) >= 2 and text[0] == text[-1] and text[0] in "\"'" else text


def _mapping(section: Mapping[str, object], key: str) -> Mapping[str, object]:
    value = section.get(key)
    return {str(name): inner for name, inner in value.items()} if isinstance(value, Mapping) else {}


def _seconds(value: object) -> Seconds:
    try:
        return parse_duration(str(value)) or _DEFAULT_TIMEOUT
    except ValueError:
        return _DEFAULT_TIMEOUT


def _methods(section: Mapping[str, object]) -> tuple[str, ...]:
    value = section.get("create_replica_methods") or section.get("create_replica_method")
    return replica_methods(value) or ("basebackup",)
