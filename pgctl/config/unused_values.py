"""Finds the values of a configuration document that will not take effect, and says where each belongs. Pure.

Most have a misspelt key, or are indented below the wrong parent. A `prefix` is the key path of a section with a dot at its
end, and is empty at the top of the document.
"""

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

from pgctl.config import table
from pgctl.config.reader import Problem, Reader
from pgctl.model.documents import tags
from pgctl.model.settings import managed_parameters, parameter_names, postgresql_section, settings_document, settings_table
from pgctl.model.values import json_values
from pgctl.primitives import spelling

_MAX_SECTIONS_IN_HINT = 3
"""The most sections that a hint names for a misplaced key."""
_SYNONYMS = (
    ("cafile", "cacert", "sslrootcert"),
    ("certfile", "cert", "sslcert"),
    ("keyfile", "key", "sslkey"),
)
"""The names that different sections have for the same TLS file.

They are tried before the nearest spelling, which could be the name of another file: `cacert` resembles `cert`.
"""
_CALLBACKS = ("on_start", "on_stop", "on_restart", "on_reload", "on_role_change")
_CLUSTER_WIDE = "the cluster's settings (`pgctl edit-config`, or bootstrap.dcs for a new cluster)"
_SETTINGS = frozenset(name for row in settings_table.TABLE for name in (row.name, *row.older))
"""The names of the cluster-wide settings, including their older names."""


def problems(document: Mapping[str, Any]) -> Iterator[Problem]:
    """Yields the problems. All are warnings, except for a value in `postgresql` that has the wrong type."""
    reader = Reader(document)
    yield from _unknown_keys(document, prefix="")
    yield from _sections_among_tags(reader.section("tags"))
    yield from _in_postgresql(reader.section("postgresql"))
    yield from _in_bootstrap(reader)


def _warning(key_path: str, message: str) -> Problem:
    return Problem(key_path, message, error=False)


def _belongs_to(place: str) -> str:
    return f"has no effect here: it belongs to {place}"


@cache
def _known_keys(prefix: str) -> frozenset[str]:
    return frozenset(key.key_path[len(prefix) :].split(".")[0] for key in table.TABLE if key.key_path.startswith(prefix))


def _unknown_keys(section: Mapping[str, Any], prefix: str) -> Iterator[Problem]:
    """Yields the unknown keys in a section and below it."""
    for key, value in section.items():
        key_path = f"{prefix}{key}"
        # `build` has messages of its own for a cluster-wide setting and for `raft` at the top of the file.
        is_checked_by_build = prefix == "" and (key in _SETTINGS or key == "raft")
        # These two also hold the sections of the operator's own methods.
        is_checked_later = prefix in ("postgresql.", "bootstrap.")
        if key in _known_keys(prefix):
            # Where the table lists no keys, as below `tags`, any name is allowed.
            if isinstance(value, Mapping) and _known_keys(f"{key_path}."):
                yield from _unknown_keys(value, f"{key_path}.")
        elif not is_checked_by_build and not is_checked_later:
            yield _unknown_key(str(key), prefix)


def _unknown_key(key: str, prefix: str) -> Problem:
    """Suggests a synonym of the key, or else the section that it belongs to, or else the nearest spelling."""
    known_keys = _known_keys(prefix)
    names_of_same_file = next((names for names in _SYNONYMS if key in names), ())
    synonym = next((name for name in names_of_same_file if name in known_keys), None)
    place = None if synonym else _proper_place(key, prefix)
    hint = f": it belongs to {place}" if place else spelling.hint_in_brackets(synonym or key, known_keys)
    return _warning(f"{prefix}{key}", f"is no known key{hint}")


def _proper_place(key: str, prefix: str) -> str | None:
    """Returns where a key belongs that is not known at `prefix`, or None if it is known nowhere.

    It is looked for below that section first, then above it, and then among the names that no section lists.
    """
    if place := _section_below(key, prefix) or _section_above(key, prefix):
        return place
    if key in tags.NAMES:
        return "tags"
    if key in _CALLBACKS:
        return "postgresql.callbacks"
    if key in _SETTINGS:
        return _CLUSTER_WIDE
    if _is_cluster_wide_parameter(key):
        return f"postgresql.parameters of {_CLUSTER_WIDE}"
    if key in parameter_names.NAMES and key not in managed_parameters.NAMES:
        return "postgresql.parameters"
    return "postgresql" if key in postgresql_section.KEYS else None


def _section_below(key: str, prefix: str) -> str | None:
    """Returns the section below `prefix` that has such a key, or None. The section of a DCS is never suggested.

    For a key at the top of the document it names several candidates, as in `restapi or postgresql`.
    """
    parents = [known.key_path.rpartition(".")[0] for known in table.TABLE if known.key_path.endswith(f".{key}")]
    sections = [name for name in parents if name.startswith(prefix) and name.split(".")[0] not in table.DCS_SECTIONS]
    if not sections:
        return None
    return sections[0] if prefix else " or ".join(sections[:_MAX_SECTIONS_IN_HINT])


def _section_above(key: str, prefix: str) -> str | None:
    """Returns the nearest section above `prefix` that has such a key, or None."""
    section = prefix.removesuffix(".")
    while section:
        section, _, _ = section.rpartition(".")
        if key in _known_keys(f"{section}." if section else ""):
            return section or "the top level"
    return None


def _is_cluster_wide_parameter(name: str) -> bool:
    """Returns whether only the cluster's settings set it. Other managed parameters, such as port, follow from a key."""
    return name in managed_parameters.NAMES and postgresql_section.why_ignored("parameters", name, None) is None


def _sections_among_tags(section: Mapping[str, Any]) -> Iterator[Problem]:
    """A tag may have any name, such as `site`. So only a whole section is taken for misplaced."""
    for key, value in section.items():
        if isinstance(value, Mapping) and key in _known_keys(""):
            yield _warning(f"tags.{key}", _belongs_to("the top level"))


def _in_postgresql(section: Mapping[str, Any]) -> Iterator[Problem]:
    for key, reason in postgresql_section.errors(section, local=True):
        place = None if key in postgresql_section.KEYS else _proper_place(str(key), "postgresql.")
        is_error = postgresql_section.has_wrong_shape(key, section[key])
        yield Problem(f"postgresql.{key}", _belongs_to(place) if place else reason, error=is_error)
    for key, value in section.items():
        if key in postgresql_section.PARAMETERS:
            yield from _ignored_parameters(key, json_values.fields(value))
        elif key == "callbacks":
            yield from _unknown_callbacks(json_values.fields(value))
        elif "no_master" in json_values.fields(value):  # in the section of a clone method, as Patroni 3 had it
            yield _warning(f"postgresql.{key}.no_master", "has no effect: its name is no_leader")


def _ignored_parameters(key: str, parameters: Mapping[str, Any]) -> Iterator[Problem]:
    """Yields what the agent does not pass to the server, and the agent's own keys. The server judges all other names."""
    prefix = f"postgresql.{key}."
    for written_name, value in parameters.items():
        if value is None:
            continue
        key_path = f"{prefix}{written_name}"
        name = str(written_name).lower()
        if _is_cluster_wide_parameter(name):
            fix = f"all members have the same value. Set it with `pgctl edit-config -p {name}=VALUE`"
            yield _warning(key_path, f"has no effect in a member's own file: {fix}")
        elif why := postgresql_section.why_ignored(key, name, value):
            yield _warning(key_path, f"has no effect: {why}")
        elif name not in parameter_names.NAMES and (place := _proper_place(name, prefix)):
            yield _warning(key_path, _belongs_to(place))


def _unknown_callbacks(callbacks: Mapping[str, Any]) -> Iterator[Problem]:
    prefix = "postgresql.callbacks."
    for name in map(str, callbacks):
        if name not in _CALLBACKS:
            place = _proper_place(name, prefix)
            misspelt = f"is no known callback{spelling.hint_in_brackets(name, _CALLBACKS)}"
            yield _warning(f"{prefix}{name}", _belongs_to(place) if place else misspelt)


def _in_bootstrap(reader: Reader) -> Iterator[Problem]:
    for key, value in reader.section("bootstrap").items():
        is_method = key == reader.text("bootstrap.method") or "command" in json_values.fields(value)
        if key in _SETTINGS:
            yield _warning(f"bootstrap.{key}", _belongs_to("bootstrap.dcs"))
        elif key not in _known_keys("bootstrap.") and not is_method:
            yield _unknown_key(str(key), "bootstrap.")
    for sentence in settings_document.errors(settings_document.plain_numbers(reader.section("bootstrap.dcs"))):
        yield _warning("bootstrap.dcs", sentence)
