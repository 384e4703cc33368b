"""Reads cluster-wide settings that a person has typed, so that each value means what it looks like. Pure.

The text is YAML, but YAML 1.1 changes values silently: 1.10 becomes 1.1, 0123 becomes 83, 2:30 becomes 150, and NO becomes
false. Here a value becomes a number or a boolean only if that loses nothing, and otherwise stays the text that was typed.

For that choice, the parser gives each such value as a `Converted`, which has both the typed text and YAML's value.
"""

import re
from collections.abc import Mapping

from pgctl.config import yaml_text
from pgctl.config.yaml_text import Converted
from pgctl.model.settings import parameter_names, postgresql_section, settings_table
from pgctl.model.settings.setting_types import MAXIMUM
from pgctl.model.values import json_values

Path = tuple[str, ...]
"""The names that lead from the top of the settings to a value."""

_QUOTED = r"""(?s)"([^"\\]|\\.)*"|'([^']|'')*'"""
"""A whole value in YAML's double or single quotes."""
_WORD_OR_NUMBER = r"[\w.~-]{0,30}"
"""A value so short and plain that it may be null, a boolean or a number, such as `~`, `on` or `-1.5`."""
_GROUPED_DIGITS = r"-?[1-9]\d{0,2}(_\d{3})+"
"""A number such as `1_000_000`."""
_LARGEST_NUMBER = 2**63
"""A number from here on does not fit into 64 bits, and stays text."""
_NUMERIC_SETTINGS = frozenset(name for row in settings_table.TABLE if row.kind in MAXIMUM for name in (row.name, *row.older))
"""The names, present and older, of the settings whose value is a number, such as `ttl`."""
_NAMES_IN_SLOTS = ("name", "database", "plugin")
"""The fields of a replication slot whose values are names, even if one looks like a boolean."""


def read(text: str, path: Path = (), repeated: list[yaml_text.Repeated] | None = None) -> object:
    """Parses YAML as the value at `path`, by default as all settings. Raises ValueError with the line and the column."""
    value = yaml_text.load(text, repeated, keep_text=True)
    if json_values.too_deep(value) or len(path) > json_values.DEEPEST:
        raise ValueError(f"it is nested more than {json_values.DEEPEST} levels deep")
    return _as_meant(value, path)


def is_parameter(path: Path) -> bool:
    """Returns whether the path leads to a parameter of PostgreSQL, as `postgresql.parameters.work_mem` does."""
    return len(path) > 2 and path[0] == "postgresql" and path[1] in postgresql_section.PARAMETERS


def read_parameter(text: str, path: Path) -> object:
    """Parses a parameter's value from the command line. Raises ValueError for a wrong escape between double quotes.

    The value is text, with its trailing blanks. Only null, booleans, numbers and quotes around the whole value are read
    as YAML. So is `[app, public]`, if the parameter is a list.
    """
    stripped = text.strip()
    if re.fullmatch(_QUOTED, stripped):
        return read(stripped, path)
    plain_text = text.lstrip()
    is_list = path[-1].lower() in parameter_names.LISTS and stripped.startswith("[") and stripped.endswith("]")
    if not is_list and not re.fullmatch(_WORD_OR_NUMBER, stripped):
        return plain_text
    try:
        value = read(stripped, path)
    except ValueError:
        return plain_text
    if isinstance(value, list):
        is_flat = all(isinstance(item, (str, int, float)) for item in value)
        return value if is_list and is_flat else plain_text
    # YAML also gives None for a text such as `---`, which is not meant as null.
    is_null = value is None and stripped.lower() in ("", "~", "null")
    return value if is_null or isinstance(value, (int, float)) else plain_text


def _as_meant(value: object, path: Path) -> object:
    """Replaces each `Converted` in a parsed value by the text that was typed or by YAML's value. A key is always text."""
    if isinstance(value, Converted):
        return _scalar_as_meant(value, path)
    if isinstance(value, Mapping):
        by_name = {key.typed if isinstance(key, Converted) else str(key): inner for key, inner in value.items()}
        return {name: _as_meant(inner, (*path, name)) for name, inner in by_name.items()}
    if isinstance(value, list):
        return [_item_as_meant(item, path) for item in value]
    return value


def _item_as_meant(item: object, path: Path) -> object:
    """Returns a list's item as it was meant. No list holds booleans, so in `search_path: [no, se]` both items are names."""
    if isinstance(item, Converted) and isinstance(item.value, bool):
        return item.typed
    return _as_meant(item, path)


def _scalar_as_meant(scalar: Converted, path: Path) -> object:
    """Returns YAML's value if it is what the person meant at this path, and otherwise the text that was typed."""
    typed, value = scalar
    if isinstance(value, bool):
        return value if _means_boolean(typed, path) else typed
    if not isinstance(value, (int, float)):  # null
        return value
    if isinstance(value, int) and abs(value) >= _LARGEST_NUMBER:
        return typed
    is_numeric_setting = len(path) == 1 and path[0] in _NUMERIC_SETTINGS
    if is_numeric_setting and ":" not in typed:  # 2:30 stays text even here, and does not become 150
        return int(typed) if typed.isdecimal() else value  # 030 is thirty, and not an octal number
    return value if _is_plain_number(typed, value) else typed


def _means_boolean(typed: str, path: Path) -> bool:
    """Returns whether a word such as `no` is a boolean at this path, and not a name or a country code.

    A parameter with a dot may be an application's text, so `yes` and `no` stay text there. That does no harm to an
    extension's boolean, because PostgreSQL accepts both words.
    """
    if is_parameter(path):
        return "." not in path[2] or typed.lower() not in ("yes", "no")
    is_name_in_slot = len(path) > 1 and path[-1] in _NAMES_IN_SLOTS
    return not is_name_in_slot


def _is_plain_number(typed: str, number: float) -> bool:
    """Returns whether the number is printed as it was typed, or only lacks the underscores between groups of digits."""
    printed = str(number)
    as_yaml = printed if "." in printed else printed.replace("e", ".0e")  # the editor shows 1e-05 as 1.0e-05
    return abs(number) < _LARGEST_NUMBER and (typed == as_yaml or bool(re.fullmatch(_GROUPED_DIGITS, typed)))
