"""Units: seconds, instants, bytes; how people write them, and how we print them.

Knows no setting: bounds and defaults live in `model.settings.settings_table`.
"""

import math
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import NamedTuple, NewType

Seconds = NewType("Seconds", float)
"""A duration."""

Instant = NewType("Instant", float)
"""A point on this host's boot-time clock, in seconds: it never jumps and counts a suspended machine's sleep."""

Wall = NewType("Wall", float)
"""A point in calendar time, seconds since 1970-01-01 UTC. For people and documents; never for deciding."""

Bytes = NewType("Bytes", int)

_SIZE = {"B": 1, "kB": 1024, "MB": 1024**2, "GB": 1024**3, "TB": 1024**4}
_TIME = {"us": 1e-6, "ms": 1e-3, "s": 1.0, "min": 60.0, "h": 3600.0, "d": 86400.0}
_SPOKEN_TIME = {
    word: seconds
    for words, seconds in {
        "m mins minute minutes": 60.0,
        "sec secs second seconds": 1.0,
        "hr hrs hour hours": 3600.0,
        "day days": 86400.0,
        "w week weeks": 604800.0,
        "mo mons month months": 30 * 86400.0,
        "y yr yrs year years": 365 * 86400.0,
    }.items()
    for word in words.split()
}
"""Units of time that people write, and that PostgreSQL does not know."""
_DURATION_PART = r"(\d+(?:\.\d+)?|an?\b)\s*([a-z]+)\s*"
"""A number and its unit. A duration has one or more of them, as in `1h30m`."""
_NUMBER = re.compile(r"\s*([-+]?)(0[xX][0-9a-fA-F]+|\d+\.?\d*(?:[eE][-+]?\d+)?|\.\d+)\s*([A-Za-z]*)\s*\Z")


class Backoff(NamedTuple):
    """The pause after a failure is `first` seconds. Each further failure doubles it, up to `longest`."""

    first: float
    longest: float

    def after(self, failures: int) -> float:
        """Returns the seconds to wait after so many failures in a row."""
        return min(self.longest, self.first * 2.0 ** min(failures - 1, 32)) if failures > 0 else 0.0


def _split(text: str) -> tuple[float, str]:
    """The number and the unit word of `text`. Raises ValueError."""
    match = _NUMBER.match(text)
    if match is None:
        raise ValueError(f'"{text}" is not a number with an optional unit')
    sign, number, unit = match.groups()
    if number[:2].lower() == "0x":
        value = _finite(int(number, 16))
    elif number.isdigit() and number.startswith("0") and number.strip("01234567") == "":
        value = _finite(int(number, 8))
    else:
        value = _finite(float(number))
    return (-value if sign == "-" else value), unit


def _finite(value: int | float) -> float:
    """Raises ValueError for what has no end, or is too large to be counted with."""
    try:
        number = float(value)
    except OverflowError:
        number = math.inf
    if not math.isfinite(number):
        raise ValueError("the number is too large")
    return number


def parse_seconds(value: str | int | float) -> Seconds:
    """Converts a duration in PostgreSQL's units, such as `30s` or `5min`, to seconds. Raises ValueError.

    A bare number is a number of seconds.
    """
    if isinstance(value, bool):
        raise ValueError("a duration cannot be true or false")
    if isinstance(value, (int, float)):
        return Seconds(_finite(value))
    number, unit = _split(value)
    if unit and unit not in _TIME:
        raise ValueError(f'"{unit}" is not a unit of time (use us, ms, s, min, h or d)')
    return Seconds(_finite(number * _TIME.get(unit, 1.0)))


def parse_duration(value: str | int | float) -> Seconds:
    """Converts a duration as people write it to seconds. Raises ValueError.

    It reads all that `parse_seconds` does, and also `30m`, `1h30m`, `2 weeks` and `an hour`. PostgreSQL, Patroni and earlier
    releases do not read those forms, so pass on the number and not the text. A month is 30 days, and a year 365.
    """
    if isinstance(value, str):
        value = re.sub(r"\A0+(?=\d+ ?[a-z]+\Z)", "", value)  # 012h is twelve hours, and not an octal number
    try:
        return parse_seconds(value)
    except ValueError:
        if not isinstance(value, str):
            raise
    text = value.strip().lower()
    parts = re.findall(_DURATION_PART, text) if len(text) < 100 else []
    units = _TIME | _SPOKEN_TIME
    if not parts or re.sub(_DURATION_PART, "", text) or any(unit not in units for _, unit in parts):
        raise ValueError(f'"{value}" is not a duration such as 90s, 30m, 1h30m or 7d')
    if re.search(r"\d\s*M(?![A-Za-z])", value):
        raise ValueError(f'"{value}" is ambiguous, because M can mean minutes, months or megabytes: write m or min')
    counts = [float(number) if number[0].isdigit() else 1.0 for number, _ in parts]
    return Seconds(sum(count * units[unit] for count, (_, unit) in zip(counts, parts, strict=True)))


def parse_bytes(value: str | int | float) -> Bytes:
    """`1048576`, `"1MB"`, `"16 kB"` in bytes; a bare number is bytes. Raises ValueError."""
    if isinstance(value, bool):
        raise ValueError("a size cannot be true or false")
    if isinstance(value, (int, float)):
        _finite(value)
        return Bytes(round(value))
    number, unit = _split(value)
    if unit and unit not in _SIZE:
        raise ValueError(f'"{unit}" is not a unit of size (use B, kB, MB, GB or TB)')
    return Bytes(round(_finite(number * _SIZE.get(unit, 1))))


def parse_bool(value: object) -> bool | None:
    """True, False, or None when `value` is neither."""
    word = str(value).strip().lower()
    if word in ("on", "true", "yes", "1"):
        return True
    if word in ("off", "false", "no", "0"):
        return False
    return None


def parse_int(value: object) -> int:
    """Decimal, 0x hexadecimal or leading-0 octal, rounded. Raises ValueError."""
    if isinstance(value, bool):
        raise ValueError("a number cannot be true or false")
    if isinstance(value, (int, float)):
        _finite(value)
        return round(value)
    number, unit = _split(str(value))
    if unit:
        raise ValueError(f'"{value}" is not a number')
    return round(number)


def version_number(text: str) -> int:
    """`15.4` as 150004, `9.6.12` as 90612; 0 when it is none."""
    try:
        parts = [int(part) for part in text.split(".")]
    except ValueError:
        return 0
    if parts[0] >= 10:
        return parts[0] * 10000 + sum(parts[1:2])
    return sum(part * size for part, size in zip(parts, (10000, 100, 1), strict=False))


def show_version(number: int) -> str:
    """150004 as `15.4`; `unknown` for 0."""
    if not number:
        return "unknown"
    if number < 100000:
        return f"{number // 10000}.{number // 100 % 100}.{number % 100}"
    return f"{number // 10000}.{number % 10000}"


def show_bytes(size: int) -> str:
    """A size for people: `0 B`, `17 kB`, `1.5 GB`."""
    scaled, unit = float(size), "B"
    for unit in _SIZE:
        if abs(scaled) < 1024 or unit == "TB":
            break
        scaled /= 1024
    return f"{scaled:.0f} {unit}" if scaled >= 10 or scaled == round(scaled) else f"{scaled:.1f} {unit}"


def show_count(number: int, what: str) -> str:
    """`no slots`, `1 slot`, `2 slots`."""
    return f"{number or 'no'} {what}{'' if number == 1 else 's'}"


def show_list(names: Sequence[str]) -> str:
    """Joins names for a sentence: `a`, `a and b`, `a, b and c`."""
    return f"{', '.join(names[:-1])} and {names[-1]}" if len(names) > 1 else "".join(names)


def show_duration(seconds: float, *, compact: bool = False) -> str:
    """Returns a rounded duration, such as `0.04 s`, `0.3 s`, `27 s`, `4 min` or `3 days`.

    The `compact` form, such as `27s`, is for what programs read too: the fields of a log line, and the cells of TSV.
    """
    unit = "s" if seconds < 120 else "min" if seconds < 7200 else "h" if seconds < 172800 else "d"
    amount = max(0.0, seconds) / _TIME[unit]
    if compact:
        return f"{round(amount, 1 if amount < 10 else 0):g}{unit}"
    decimals = 2 if seconds < 0.1 else 1 if seconds < 10 else 0
    return f"{round(amount, decimals):g} {'days' if unit == 'd' else unit}"


def show_moment(moment: datetime) -> str:
    """A point in time for people, which every option reads back: `2030-01-31 09:00:00 UTC`."""
    return f"{moment.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
