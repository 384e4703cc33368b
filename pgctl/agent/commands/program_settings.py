"""Settings of the cluster that run programs on its hosts, or allow logins to its servers. Pure."""

import re
from collections.abc import Iterator, Mapping

from pgctl.model.settings import postgresql_section
from pgctl.model.values import json_values
from pgctl.model.values.merge import SLOTS

_SENSITIVE_PARAMETER = re.compile(
    r"\Ainclude|\.on_\w*init\Z|\.start_proc\Z|"
    r"(command|librar(y|ies)|provider|file|filename|director(y|ies)|location|classpath|vmoptions|library_path|control_path)\Z",
    re.IGNORECASE,
)
"""Names of parameters that hold a program, a library, a file, or code that a procedural language runs when it starts."""
_HARMLESS_SHAPES = frozenset({"boolean", "number"})
"""Shapes of keys that cannot name anything. Every other key may name a program, its options, a file or a login."""


def changed_paths(before: Mapping[str, object], after: Mapping[str, object]) -> tuple[str, ...]:
    """The paths of such settings that `after` adds or changes."""
    old, new = (json_values.fields(document.get("postgresql")) for document in (before, after))
    remote = [json_values.fields(document.get("standby_cluster")) for document in (before, after)]
    slots = [
        {name: slot for key in SLOTS for name, slot in json_values.fields(document.get(key)).items()}
        for document in (before, after)
    ]
    return (
        *_sensitive_parameter_paths(postgresql_section.changed_parameters(old, new)),
        *(f"postgresql.{key}" for key, value in new.items() if value != old.get(key) and not _is_harmless(key)),
        # The remote primary supplies the cluster's roles and functions, and receives the replication password.
        *(f"standby_cluster.{key}" for key, value in remote[1].items() if value != remote[0].get(key)),
        *(["pair"] if after.get("pair") != before.get("pair") else []),  # the partner supplies all other settings
        *(["notify"] if after.get("notify") != before.get("notify") else []),  # the agents call what it names
        *(
            f"slots.{name}.plugin"
            for name, slot in slots[1].items()
            if slot != slots[0].get(name) and _has_plugin_path(slot)
        ),
    )


def include_paths(document: Mapping[str, object]) -> tuple[str, ...]:
    """The paths of parameters that make PostgreSQL read another file even in a check. Its errors would quote that file."""
    section = json_values.fields(document.get("postgresql"))
    found = _sensitive_parameter_paths(postgresql_section.changed_parameters({}, section))
    return tuple(place for place in found if place.rpartition(".")[2].lower().startswith("include"))


def _sensitive_parameter_paths(changed: Mapping[str, object]) -> Iterator[str]:
    for group, parameters in changed.items():
        for name in json_values.fields(parameters):
            if _SENSITIVE_PARAMETER.search(name):
                yield f"postgresql.{group}.{name}"


def _has_plugin_path(slot: object) -> bool:
    """Whether its plugin is a library that is not among PostgreSQL's own."""
    return "/" in str(json_values.fields(slot).get("plugin"))


def _is_harmless(key: str) -> bool:
    known = postgresql_section.KEYS.get(key)
    return key in postgresql_section.PARAMETERS or (known is not None and known.shape in _HARMLESS_SHAPES)
