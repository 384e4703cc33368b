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


def _float(text: str) -> float | str:
    value = float(text)
    return value if math.isfinite(value) else text


_DECODER: Final = json.JSONDecoder(parse_constant=str, parse_float=_float)


def load(text: str) -> object:
    """The value of a JSON text; None if it is invalid, is nested too deep, or has a number that is too long."""
    try:
        value: object = _DECODER.decode(text)
        if ("\\u" in text or not text.isascii()) and re.search(_SURROGATE, text):
            whole = json.dumps(value, ensure_ascii=False).encode("utf-16", "surrogatepass").decode("utf-16", "replace")
            value = json.loads(whole)
    except (ValueError, RecursionError):
        return None
    crowded = text.count("[") + text.count("{") > DEEPEST
    return None if crowded and too_deep(value) else value


def too_deep(value: object) -> bool:
    """Whether walking `value` by recursion might exhaust a stack."""
    level: list[object] = [value]
    depth = 0
    while level and depth <= DEEPEST:
        boxes = [item for item in level if isinstance(item, (dict, list))]
        level = [item for box in boxes for item in (box.values() if isinstance(box, dict) else box)]
        depth += 1
    return bool(level)


def dump(value: object) -> str:
    """Compact JSON; keys in the order given."""
    return json.dumps(value, separators=(",", ":"), default=plain)


def plain(value: object) -> object:
    """Converts a value that `json` cannot write: a mapping to a dict, anything else to its text."""
    return dict(value) if isinstance(value, Mapping) else str(value)


def mapping(value: object) -> Mapping[str, object] | None:
    """`value` when it is an object with text keys."""
    # Every verdict asks this hundreds of times, and a generator would be slower.
    return value if isinstance(value, (dict, Mapping)) and all(map(isinstance, value, repeat(str))) else None


def fields(value: object) -> Mapping[str, object]:
    """The fields of an object; empty for any other value."""
    return mapping(value) or {}


def nested(value: object) -> object:
    """`value`, or what a JSON text in its place holds (Kubernetes annotations are texts)."""
    return load(value) if isinstance(value, str) else value


def text(value: object) -> str | None:
    """A non-empty text, else None."""
    return value if isinstance(value, str) and value else None


def texts(value: object) -> tuple[str, ...]:
    """The texts in a list; empty for any other value."""
    return tuple(each for each in value if isinstance(each, str)) if isinstance(value, list) else ()


def listed(value: object) -> tuple[str, ...]:
    """The items as people write them in settings: a list, or a text with commas."""
    items = value if isinstance(value, (list, tuple)) else str(value or "").split(",")
    return tuple(text for text in (str(item).strip() for item in items) if text)


def name(value: object) -> str | None:
    """A name. A value of another type becomes its JSON text, so that it matches no member instead of counting as absent."""
    if isinstance(value, str) or not value:
        return text(value)
    return dump(value)


def flag(value: object) -> bool:
    """True for true and for the words that mean it."""
    return isinstance(value, (bool, int, str)) and parse_bool(value) is True


def integer(value: object) -> int | None:
    """An integer, also as decimal text or as a float without fraction; None for all else."""
    if isinstance(value, bool):
        return None
    if isinstance(value, float):
        return int(value) if value.is_integer() else None
    if isinstance(value, str):
        digits = value.strip()
        sane = len(digits) <= 20 and digits.isascii() and digits.removeprefix("-").isdigit()
        return int(digits) if sane else None
    return value if isinstance(value, int) else None


def number(value: object) -> int:
    """As `integer`; 0 for all else."""
    return integer(value) or 0


def position(value: object) -> Lsn | None:
    """A WAL position in bytes; None if it is not an integer in PostgreSQL's range."""
    number = integer(value)
    return Lsn(number) if number is not None and 0 <= number < 2**64 else None


def timeline(value: object) -> int | None:
    """A timeline: 32 bits, counted from 1."""
    number = integer(value)
    return number if number is not None and 1 <= number < 2**32 else None


def seconds(value: object) -> float | None:
    """A number of seconds, not negative."""
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        return None
    return value if value >= 0 else None


def rows(value: object) -> tuple[Mapping[str, object], ...]:
    """The objects in a list; empty for any other value."""
    return tuple(row for each in value if (row := mapping(each)) is not None) if isinstance(value, list) else ()


def lacks_zone(value: object) -> bool:
    """Returns whether the value is a time in ISO 8601 that names no time zone."""
    try:
        return isinstance(value, str) and datetime.fromisoformat(value.strip()).tzinfo is None
    except ValueError:
        return False


def timestamp(value: object) -> tuple[datetime | None, str]:
    """An ISO 8601 time with its zone, or None and why it could not be read."""
    if value is None:
        return None, ""
    if not isinstance(value, str):
        return None, "the scheduled time is not a text"
    try:
        parsed = datetime.fromisoformat(value.strip())
        parsed.astimezone(UTC)
    except (ValueError, OverflowError):
        return None, f'"{value}" is not a time in ISO 8601'
    return (parsed, "") if parsed.tzinfo is not None else (None, f'"{value}" has no time zone')
