"""Reads and writes JSON, and converts single values leniently. No function here raises on any input.

The documents themselves are in `documents`. Output is compact. Everything that is read can be written again: NaN and
infinities, which JSON lacks, are read as texts. Half a surrogate pair is read as U+FFFD, like bytes that are not UTF-8.
"""

import json
import math
import re
from collections.abc import Mapping
from datetime import UTC, datetime
from itertools import repeat
from typing import Final

from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import parse_bool

DEEPEST: Final = 100
"""The deepest nesting that can be read."""
_SURROGATE: Final = "\\\\u[dD][89a-fA-F]|[\ud800-\udfff]"
"""Matches half of a UTF-16 surrogate pair, as a JSON escape or as a character."""


def _finite_float_or_text(text: str) -> float | str:
    value = float(text)
    return value if math.isfinite(value) else text


_DECODER: Final = json.JSONDecoder(parse_constant=str, parse_float=_finite_float_or_text)


def load(text: str) -> object:
    """Parses a JSON text. Returns None if it is invalid, is nested too deep, or has a number that is too long."""
    try:
        value: object = _DECODER.decode(text)
        may_have_surrogate = "\\u" in text or not text.isascii()  # cheaper than the search
        if may_have_surrogate and re.search(_SURROGATE, text):
            value = _replace_lone_surrogates(value)
    except (ValueError, RecursionError):
        return None
    has_many_brackets = text.count("[") + text.count("{") > DEEPEST  # with fewer it cannot be too deep
    return None if has_many_brackets and too_deep(value) else value


def _replace_lone_surrogates(value: object) -> object:
    """Returns the value with U+FFFD for each half of a surrogate pair that lacks its other half."""
    utf16 = json.dumps(value, ensure_ascii=False).encode("utf-16", "surrogatepass")
    return json.loads(utf16.decode("utf-16", "replace"))


def too_deep(value: object) -> bool:
    """Returns whether the value is nested deeper than `DEEPEST`, so that walking it by recursion might exhaust the stack."""
    level: list[object] = [value]
    depth = 0
    while level and depth <= DEEPEST:
        next_level: list[object] = []
        for item in level:
            if isinstance(item, dict):
                next_level += item.values()
            elif isinstance(item, list) or type(item) is tuple:  # YAML's !!pairs has tuples
                next_level += item
        level = next_level
        depth += 1
    return bool(level)


def dump(value: object) -> str:
    """Returns the value as compact JSON, with the keys in the order given."""
    return json.dumps(value, separators=(",", ":"), default=plain)


def plain(value: object) -> object:
    """Converts a value that `json` cannot write: a mapping to a dict, anything else to its text."""
    return dict(value) if isinstance(value, Mapping) else str(value)


def mapping(value: object) -> Mapping[str, object] | None:
    """Returns the value if it is an object whose keys are all texts, and otherwise None."""
    # This calls `isinstance(key, str)` for each key. It runs very often, and `map` is faster than a generator expression.
    return value if isinstance(value, (dict, Mapping)) and all(map(isinstance, value, repeat(str))) else None


def fields(value: object) -> Mapping[str, object]:
    """Returns the fields of an object, or no fields for any other value."""
    return mapping(value) or {}


def nested(value: object) -> object:
    """Parses the value as JSON if it is a text, as a Kubernetes annotation is. Any other value is returned as it is."""
    return load(value) if isinstance(value, str) else value


def text(value: object) -> str | None:
    """Returns the value if it is a text that is not empty, and otherwise None."""
    return value if isinstance(value, str) and value else None


def texts(value: object) -> tuple[str, ...]:
    """Returns the texts in a list, or nothing for any other value."""
    return tuple(item for item in value if isinstance(item, str)) if isinstance(value, list) else ()


def listed(value: object) -> tuple[str, ...]:
    """Returns the items of a setting that people may write as a list, or as one text with commas."""
    items = value if isinstance(value, (list, tuple)) else str(value or "").split(",")
    return tuple(text for text in (str(item).strip() for item in items) if text)


def name(value: object) -> str | None:
    """Returns a member's name, or None for an empty value.

    A value of another type becomes its JSON text, so that it matches no member instead of counting as absent.
    """
    if isinstance(value, str) or not value:
        return text(value)
    return dump(value)


def flag(value: object) -> bool:
    """Returns True for true, 1 and words such as `on`, and False for anything else."""
    return isinstance(value, (bool, int, str)) and parse_bool(value) is True


def integer(value: object) -> int | None:
    """Returns an integer, also from decimal text or from a float without fraction. Anything else gives None."""
    if isinstance(value, bool):
        return None
    if isinstance(value, float):
        return int(value) if value.is_integer() else None
    if isinstance(value, str):
        digits = value.strip()
        # A number of 64 bits has at most 20 digits.
        is_integer = len(digits) <= 20 and digits.isascii() and digits.removeprefix("-").isdigit()
        return int(digits) if is_integer else None
    return value if isinstance(value, int) else None


def number(value: object) -> int:
    """Returns what `integer` does, but 0 instead of None."""
    return integer(value) or 0


def position(value: object) -> Lsn | None:
    """Returns a WAL position in bytes, or None if the value is not an integer in PostgreSQL's range."""
    number = integer(value)
    return Lsn(number) if number is not None and 0 <= number < 2**64 else None


def timeline(value: object) -> int | None:
    """Returns a timeline's number, or None if the value is not a positive integer of 32 bits."""
    number = integer(value)
    return number if number is not None and 1 <= number < 2**32 else None


def seconds(value: object) -> float | None:
    """Returns a number of seconds, or None if the value is negative or not a number."""
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        return None
    return value if value >= 0 else None


def rows(value: object) -> tuple[Mapping[str, object], ...]:
    """Returns the objects in a list, or nothing for any other value."""
    if not isinstance(value, list):
        return ()
    return tuple(row for row in map(mapping, value) if row is not None)


def lacks_zone(value: object) -> bool:
    """Returns whether the value is a time in ISO 8601 that names no time zone."""
    try:
        return isinstance(value, str) and datetime.fromisoformat(value.strip()).tzinfo is None
    except ValueError:
        return False


def timestamp(value: object) -> tuple[datetime | None, str]:
    """Parses a time in ISO 8601, which must name its zone. Returns the time or None, and the error or ""."""
    if value is None:
        return None, ""
    if not isinstance(value, str):
        return None, "the scheduled time is not a text"
    try:
        parsed = datetime.fromisoformat(value.strip())
        parsed.astimezone(UTC)  # this raises for a time so extreme that it cannot be converted
    except (ValueError, OverflowError):
        return None, f'"{value}" is not a time in ISO 8601'
    return (parsed, "") if parsed.tzinfo is not None else (None, f'"{value}" has no time zone')
