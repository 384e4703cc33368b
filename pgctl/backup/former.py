"""Decides which settings of a lost cluster a cluster restored from its backups takes over, and which it omits. Pure.

Throughout, `former` is the `/config` document of the lost cluster.
"""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from pgctl.model.settings import proxy_setting, settings_table
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.values import json_values, pg_syntax
from pgctl.primitives.units import parse_bool
from pgctl.setup.proxy import access

Document = Mapping[str, object]

_NEVER_RESTORED = ("pause", "standby_cluster")
_NOT_FOR_A_COPY = ("notify", "slots", *settings_table.BY_NAME["slots"].older)
"""A staging copy must send no alerts. Nobody would read its slots, and they would fill its disk."""
_PORTABLE_KEYS = r"(parameters|pg_hba|pg_ident).*|use_(pg_rewind|slots)|remove_data_directory_.*|pg_ctl_timeout"
"""Matches the keys of `postgresql` that are restored. The others name files, programs or poolers of lost hosts."""
_HOST_SPECIFIC_PARAMETERS = (
    r"ssl|ssl_.*_(file|dir)|ssl_passphrase_command|ssl_sni|hosts_file|archive_(mode|command|library)"
    r"|log_(directory|filename)"
)
_SIZE_PATTERN = r"(\d+) *([kMGT]?B|)"
"""Matches a size such as `128MB` or `16384`. The groups are the number and the unit."""
_BYTES_PER_UNIT = {"": 8192, "B": 1, "kB": 1024, "MB": 1024**2, "GB": 1024**3, "TB": 1024**4}
"""The bytes of each unit of shared_buffers. A value without a unit is in blocks."""


class Destination(NamedTuple):
    """This is the new cluster, into which the settings are restored."""

    initial_settings: Document
    """The settings that it would begin with otherwise."""
    memory: int
    """The bytes of memory of its host; 0 if unknown."""
    copy: bool = False
    """Whether it is a staging copy of a cluster that still runs."""


def read_proxy(former: Document) -> Proxy:
    """Returns the proxies in these settings; none if the setting is invalid."""
    try:
        return proxy_setting.read(former.get("proxy") or {})
    except ValueError:
        return Proxy()


def with_pg_hba(former: Document, pg_hba: str) -> Document:
    """Returns the settings with the rules from the text of the backup's pg_hba.conf, if it has any."""
    lines = pg_syntax.hba_rules(pg_hba)
    return {**former, "postgresql": {**_postgresql_section(former), "pg_hba": lines}} if lines else former


def restored_settings(former: Document, destination: Destination) -> dict[str, object]:
    """Returns the new cluster's settings, without proxies."""
    former = _without_proxies(former)
    initial_section = _postgresql_section(destination.initial_settings)
    section = dict(initial_section)
    for key, value in _postgresql_section(former).items():
        if value is None or not re.fullmatch(_PORTABLE_KEYS, key):
            continue
        if key.startswith("parameters"):
            parameters = json_values.fields(value).items()
            portable = {name: setting for name, setting in parameters if _is_portable(name, setting, destination.memory)}
            value = {**json_values.fields(section.get(key)), **portable}
        elif key.startswith("pg_hba"):
            value = _merge_pg_hba(json_values.texts(value), json_values.texts(initial_section.get("pg_hba")))
        section[key] = value
    omitted_keys = (*_NEVER_RESTORED, *_NOT_FOR_A_COPY) if destination.copy else _NEVER_RESTORED
    settings = {key: value for key, value in former.items() if key not in omitted_keys}
    settings["postgresql"] = section
    if destination.copy:
        settings["staging_copy"] = True
    return settings


def omitted_settings(former: Document, new: Document) -> tuple[str, ...]:
    """Returns the names of the settings that `restored_settings` has left out of `new`, or has replaced."""
    former = _without_proxies(former)
    former_section = _postgresql_section(former)
    new_section = _postgresql_section(new)
    names = [key for key, value in former.items() if value and key not in new]
    for key, value in former_section.items():
        if key.startswith("parameters"):
            new_parameters = json_values.fields(new_section.get(key))
            names += [
                name
                for name, setting in json_values.fields(value).items()
                if not _is_same_value(setting, new_parameters.get(name))
            ]
        elif value and not key.startswith("pg_hba") and value != new_section.get(key):
            names.append(f"postgresql.{key}")
    return tuple(dict.fromkeys(names))


def _without_proxies(former: Document) -> Document:
    return access.with_proxy(former, read_proxy(former), Proxy())


def _postgresql_section(document: Document) -> Document:
    return json_values.fields(document.get("postgresql"))


def _is_same_value(one: object, other: object) -> bool:
    """Returns whether two values of a parameter mean the same, such as `on` and `true`."""
    if str(one) == str(other):
        return True
    as_boolean = parse_bool(str(one))
    return as_boolean is not None and as_boolean == parse_bool(str(other))


def _is_portable(name: str, value: object, memory: int) -> bool:
    """Returns whether a server is sure to start with this parameter on another host, which has `memory` bytes."""
    if name == "shared_buffers":
        # It may take at most half of the memory. A value that cannot be parsed, or unknown memory, leaves it out.
        size = re.fullmatch(_SIZE_PATTERN, str(value).strip())
        if size is None:
            return False
        number, unit = size.groups()
        return int(number) * _BYTES_PER_UNIT[unit] <= memory / 2
    requires_huge_pages = name == "huge_pages" and parse_bool(str(value))
    return not (re.fullmatch(_HOST_SPECIFIC_PARAMETERS, name) or requires_huge_pages)


def _merge_pg_hba(former_lines: Sequence[str], initial_lines: Sequence[str]) -> list[str]:
    """Returns pg_hba.conf lines that include the former cluster's, and let the new agents log in.

    Lines that admit the agents already, as those from `pgctl setup` do, stay as they are. Otherwise the new host's go first.
    """
    agent_lines = {line for line in initial_lines if "clientcert" in line}  # agents log in by certificate
    return list(former_lines) if agent_lines <= set(former_lines) else list(dict.fromkeys((*initial_lines, *former_lines)))
