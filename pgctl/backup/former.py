"""Which settings of a lost cluster the restored one takes over, and which it leaves out. Pure."""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from pgctl.model.settings import proxy_setting, settings_table
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.values import json_values, pg_syntax
from pgctl.primitives.units import parse_bool
from pgctl.setup.proxy import access

Document = Mapping[str, object]

_NEVER = ("pause", "standby_cluster")
_NOT_FOR_A_COPY = ("notify", "slots", *settings_table.BY_NAME["slots"].older)
"""Nobody would read a copy's slots, and they would fill its disk."""
_PORTABLE = r"(parameters|pg_hba|pg_ident).*|use_(pg_rewind|slots)|remove_data_directory_.*|pg_ctl_timeout"
"""Keys of the section `postgresql`. The others name files, programs or poolers of the lost hosts."""
_OF_A_HOST = r"ssl|ssl_.*_(file|dir)|ssl_passphrase_command|archive_(mode|command|library)|log_(directory|filename)"
_BYTES = {"": 8192, "B": 1, "kB": 1024, "MB": 1024**2, "GB": 1024**3, "TB": 1024**4}
"""The units of shared_buffers, which without one counts blocks."""


class Destination(NamedTuple):
    """The new cluster. `own`: the settings that it would begin with; `memory`: bytes of its host, 0 if unknown."""

    own: Document
    memory: int
    copy: bool = False


def read_proxy(former: Document) -> Proxy:
    """No proxies if the setting is unusable."""
    try:
        return proxy_setting.read(former.get("proxy") or {})
    except ValueError:
        return Proxy()


def with_pg_hba(former: Document, pg_hba: str) -> Document:
    """The settings with the lines of the backup's pg_hba.conf, if it has any."""
    lines = pg_syntax.hba_rules(pg_hba)
    return {**former, "postgresql": {**_section(former), "pg_hba": lines}} if lines else former


def restored_settings(former: Document, target: Destination) -> dict[str, object]:
    """The new cluster's settings, without proxies."""
    former = access.with_proxy(former, read_proxy(former), Proxy())
    section = {**_section(target.own)}
    for key, value in _section(former).items():
        if value is None or not re.fullmatch(_PORTABLE, key):
            continue
        if key.startswith("parameters"):
            kept = {name: each for name, each in json_values.fields(value).items() if _suits(name, each, target.memory)}
            value = {**json_values.fields(section.get(key)), **kept}
        elif key.startswith("pg_hba"):
            value = _admitting_agents(json_values.texts(value), json_values.texts(_section(target.own).get("pg_hba")))
        section[key] = value
    left_out = (*_NEVER, *(_NOT_FOR_A_COPY if target.copy else ()))
    mark = {"staging_copy": True} if target.copy else {}
    return {key: value for key, value in former.items() if key not in left_out} | {"postgresql": section} | mark


def omitted_settings(former: Document, new: Document) -> tuple[str, ...]:
    """The names of the settings that `restored_settings` has left out or replaced."""
    former = access.with_proxy(former, read_proxy(former), Proxy())
    before = _section(former)
    after = _section(new)
    names = [key for key, value in former.items() if value and key not in new]
    for key, value in before.items():
        if key.startswith("parameters"):
            now = json_values.fields(after.get(key))
            names += [name for name, each in json_values.fields(value).items() if not _same(each, now.get(name))]
        elif value and not key.startswith("pg_hba") and value != after.get(key):
            names.append(f"postgresql.{key}")
    return tuple(dict.fromkeys(names))


def _section(document: Document) -> Document:
    return json_values.fields(document.get("postgresql"))


def _same(one: object, other: object) -> bool:
    return str(one) == str(other) or (parse_bool(str(one)) is not None and parse_bool(str(one)) == parse_bool(str(other)))


def _suits(name: str, value: object, memory: int) -> bool:
    """Whether a server starts with this parameter on another host."""
    if name == "shared_buffers":
        size = re.fullmatch(r"(\d+) *([kMGT]?B|)", str(value).strip())
        return size is not None and int(size[1]) * _BYTES[size[2]] <= memory / 2
    return not (re.fullmatch(_OF_A_HOST, name) or (name == "huge_pages" and parse_bool(str(value))))


def _admitting_agents(lines: Sequence[str], own: Sequence[str]) -> list[str]:
    """The lines of a cluster that `pgctl setup` made stay as they are. Any others come after those of the new host."""
    of_members = {line for line in own if "clientcert" in line}
    return list(lines) if of_members <= set(lines) else list(dict.fromkeys((*own, *lines)))
