"""Recognizes the cluster's settings that can run programs on its hosts, read files, or allow logins to its servers. Pure.

These settings are *sensitive*: the REST API lets only an authenticated or local client change them (`change_settings`).
"""

import re
from collections.abc import Iterator, Mapping

from pgctl.model.settings import postgresql_section
from pgctl.model.values import json_values
from pgctl.model.values.merge import SLOT_SETTINGS

_SENSITIVE_PARAMETER = re.compile(
    r"\Ainclude|\.on_\w*init\Z|\.start_proc\Z|"
    r"(command|librar(y|ies)|provider|file|filename|director(y|ies)|location|classpath|vmoptions|library_path|control_path)\Z",
    re.IGNORECASE,
)
"""This matches parameters that hold a program, a library, a file, or code that a procedural language runs when it starts.

Examples are `include_dir`, `plperl.on_init`, `archive_command` and `shared_preload_libraries`.
"""
_HARMLESS_SHAPES = frozenset({"boolean", "number"})
"""A key of the section `postgresql` with such a value is harmless. Any other may name a program, a file or a login."""


def changed_paths(before: Mapping[str, object], after: Mapping[str, object]) -> tuple[str, ...]:
    """Returns the paths of the sensitive settings that `after` adds or changes, such as `postgresql.pg_hba`."""
    old_section = json_values.fields(before.get("postgresql"))
    new_section = json_values.fields(after.get("postgresql"))
    paths = list(_sensitive_parameter_paths(postgresql_section.changed_parameters(old_section, new_section)))
    paths += [f"postgresql.{key}" for key in _changed_keys(old_section, new_section) if not _is_harmless(key)]

    # The remote primary supplies the cluster's roles and functions, and receives the replication password.
    old_remote = json_values.fields(before.get("standby_cluster"))
    new_remote = json_values.fields(after.get("standby_cluster"))
    paths += [f"standby_cluster.{key}" for key in _changed_keys(old_remote, new_remote)]

    if after.get("pair") != before.get("pair"):  # the partner supplies all other settings
        paths.append("pair")
    if after.get("notify") != before.get("notify"):  # the agents call what it names
        paths.append("notify")

    new_slots = _slots(after)
    changed_slots = _changed_keys(_slots(before), new_slots)
    paths += [f"slots.{name}.plugin" for name in changed_slots if _has_plugin_path(new_slots[name])]
    return tuple(paths)


def include_paths(document: Mapping[str, object]) -> tuple[str, ...]:
    """Returns the paths of the `include` directives. PostgreSQL reads their files even in a check, and errors quote them."""
    section = json_values.fields(document.get("postgresql"))
    paths = _sensitive_parameter_paths(postgresql_section.changed_parameters({}, section))
    return tuple(path for path in paths if path.rpartition(".")[2].lower().startswith("include"))


def _changed_keys(old: Mapping[str, object], new: Mapping[str, object]) -> list[str]:
    return [key for key, value in new.items() if value != old.get(key)]


def _slots(document: Mapping[str, object]) -> dict[str, object]:
    """Returns the permanent slots by name, from all spellings of the setting `slots`."""
    slots: dict[str, object] = {}
    for key in SLOT_SETTINGS:
        slots.update(json_values.fields(document.get(key)))
    return slots


def _sensitive_parameter_paths(changed: Mapping[str, object]) -> Iterator[str]:
    for group, parameters in changed.items():
        for name in json_values.fields(parameters):
            if _SENSITIVE_PARAMETER.search(name):
                yield f"postgresql.{group}.{name}"


def _has_plugin_path(slot: object) -> bool:
    """Returns whether a slot's output plugin is given by a path, so that it may not be among PostgreSQL's own libraries."""
    return "/" in str(json_values.fields(slot).get("plugin"))


def _is_harmless(key: str) -> bool:
    """Returns whether a key of the section `postgresql` is harmless. Parameters are checked name by name instead."""
    definition = postgresql_section.KEYS.get(key)
    return key in postgresql_section.PARAMETERS or (definition is not None and definition.shape in _HARMLESS_SHAPES)
