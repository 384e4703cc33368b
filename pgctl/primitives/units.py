"""Defines the types of durations, instants and sizes, parses them as people write them, and prints them.

The bounds and defaults of settings are not here, but in `model.settings.settings_table`.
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

CLOCK_TOLERANCE = 300.0
"""Two clocks contradict each other if they differ by more than so many seconds."""

_BYTES_PER_UNIT = {"B": 1, "kB": 1024, "MB": 1024**2, "GB": 1024**3, "TB": 1024**4}
_SECONDS_PER_UNIT = {"us": 1e-6, "ms": 1e-3, "s": 1.0, "min": 60.0, "h": 3600.0, "d": 86400.0}
_SECONDS_PER_INFORMAL_UNIT = {
    **dict.fromkeys(("m", "mins", "minute", "minutes"), 60.0),
    **dict.fromkeys(("sec", "secs", "second", "seconds"), 1.0),
    **dict.fromkeys(("hr", "hrs", "hour", "hours"), 3600.0),
    **dict.fromkeys(("day", "days"), 86400.0),
    **dict.fromkeys(("w", "week", "weeks"), 604800.0),
    **dict.fromkeys(("mo", "mons", "month", "months"), 30 * 86400.0),
    **dict.fromkeys(("y", "yr", "yrs", "year", "years"), 365 * 86400.0),
}
"""Units of time that people write, and that PostgreSQL does not know."""
_DURATION_PART = r"(\d+(?:\.\d+)?|an?\b)\s*([a-z]+)\s*"
"""A number and its unit. A duration has one or more of them, as in `1h30m`."""
_LEADING_ZEROS = r"\A0+(?=\d+ ?[a-z]+\Z)"
"""The zeros before a number with a unit. They are dropped, because `012h` is twelve hours and not an octal number."""
_NUMBER_WITH_UNIT = re.compile(r"\s*([-+]?)(0[xX][0-9a-fA-F]+|\d+\.?\d*(?:[eE][-+]?\d+)?|\.\d+)\s*([A-Za-z]*)\s*\Z")
"""A sign, a hexadecimal or decimal number, and a unit, as in `-1.5 kB`, `0x10` or `1e3ms`."""


class Backoff(NamedTuple):
    """The pause after a failure is `first` seconds. Each further failure doubles it, up to `longest`."""

    first: float
    longest: float

    def after(self, failures: int) -> float:
        """Returns the seconds to wait after so many failures in a row."""
        doublings = min(failures - 1, 32)  # limited, so that the power cannot overflow
        return min(self.longest, self.first * 2.0**doublings) if failures > 0 else 0.0


def is_in_future(stored_time: float, now: float) -> bool:
    """Returns whether the time of something that has happened lies ahead. Then a clock is wrong, and the age is unknown."""
    return stored_time > now + CLOCK_TOLERANCE


def _split_number_and_unit(text: str) -> tuple[float, str]:
    """Returns the number and the unit in `text`. As in PostgreSQL, 0x means hexadecimal and 0 octal. Raises ValueError."""
    match = _NUMBER_WITH_UNIT.match(text)
    if match is None:
        raise ValueError(f'"{text}" is not a number with an optional unit')
    sign, number, unit = match.groups()
    if number[:2].lower() == "0x":
        value = _require_finite(int(number, 16))
    elif number.isdigit() and number.startswith("0") and number.strip("01234567") == "":  # only octal digits
        value = _require_finite(int(number, 8))
    else:
        value = _require_finite(float(number))
    return (-value if sign == "-" else value), unit


def _require_finite(value: int | float) -> float:
    """Returns the value as a float. Raises ValueError if it is infinite, NaN, or too large for a float."""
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
        return Seconds(_require_finite(value))
    number, unit = _split_number_and_unit(value)
    if unit and unit not in _SECONDS_PER_UNIT:
        raise ValueError(f'"{unit}" is not a unit of time (use us, ms, s, min, h or d)')
    return Seconds(_require_finite(number * _SECONDS_PER_UNIT.get(unit, 1.0)))


def parse_duration(value: str | int | float) -> Seconds:
    """Converts a duration as people write it to seconds. Raises ValueError.

    It reads all that `parse_seconds` does, and also `30m`, `1h30m`, `2 weeks` and `an hour`. PostgreSQL, Patroni and earlier
    releases do not read those forms, so pass on the number and not the text. A month is 30 days, and a year 365.
    """
    if isinstance(value, str):
        value = re.sub(_LEADING_ZEROS, "", value)
    try:
        return parse_seconds(value)
    except ValueError:
        if not isinstance(value, str):
            raise
    return _parse_informal_duration(value)


def _parse_informal_duration(value: str) -> Seconds:
    """Converts a sum of parts with informal units, such as `1h30m` or `2 weeks`, to seconds. Raises ValueError."""
    text = value.strip().lower()
    parts = re.findall(_DURATION_PART, text) if len(text) < 100 else []  # a very long text is refused without a search
    units = _SECONDS_PER_UNIT | _SECONDS_PER_INFORMAL_UNIT
    has_only_parts = bool(parts) and not re.sub(_DURATION_PART, "", text)
    if not has_only_parts or any(unit not in units for _, unit in parts):
        raise ValueError(f'"{value}" is not a duration such as 90s, 30m, 1h30m or 7d')
    if re.search(r"\d\s*M(?![A-Za-z])", value):  # as in 30M
        raise ValueError(f'"{value}" is ambiguous, because M can mean minutes, months or megabytes: write m or min')
    return Seconds(sum(_parse_count(number) * units[unit] for number, unit in parts))


def _parse_count(number: str) -> float:
    """Converts the number before a unit, for which "a" and "an" mean one."""
    return float(number) if number[0].isdigit() else 1.0


def parse_bytes(value: str | int | float) -> Bytes:
    """Converts a size such as `1MB` or `16 kB` to bytes. A bare number is a number of bytes. Raises ValueError."""
    if isinstance(value, bool):
        raise ValueError("a size cannot be true or false")
    if isinstance(value, (int, float)):
        _require_finite(value)
        return Bytes(round(value))
    number, unit = _split_number_and_unit(value)
    if unit and unit not in _BYTES_PER_UNIT:
        raise ValueError(f'"{unit}" is not a unit of size (use B, kB, MB, GB or TB)')
    return Bytes(round(_require_finite(number * _BYTES_PER_UNIT.get(unit, 1))))


def parse_bool(value: object) -> bool | None:
    """Converts on, true, yes and 1 to True, and their opposites to False. Anything else gives None."""
    word = str(value).strip().lower()
    if word in ("on", "true", "yes", "1"):
        return True
    if word in ("off", "false", "no", "0"):
        return False
    return None


def parse_int(value: object) -> int:
    """Converts a decimal, hexadecimal (0x) or octal (leading 0) number to the nearest integer. Raises ValueError."""
    if isinstance(value, bool):
        raise ValueError("a number cannot be true or false")
    if isinstance(value, (int, float)):
        _require_finite(value)
        return round(value)
    number, unit = _split_number_and_unit(str(value))
    if unit:
        raise ValueError(f'"{value}" is not a number')
    return round(number)


def version_number(text: str) -> int:
    """Converts a version to its server_version_num: `15.4` to 150004, and `9.6.12` to 90612. Any other text gives 0."""
    try:
        parts = [int(part) for part in text.split(".")]
    except ValueError:
        return 0
    if parts[0] >= 10:
        minor = parts[1] if len(parts) > 1 else 0
        return parts[0] * 10000 + minor
    return sum(part * weight for part, weight in zip(parts, (10000, 100, 1), strict=False))


def show_version(number: int) -> str:
    """Formats a server_version_num: 150004 as `15.4`, and 0 as `unknown`."""
    if not number:
        return "unknown"
    if number < 100000:  # before PostgreSQL 10 a version had three parts
        return f"{number // 10000}.{number // 100 % 100}.{number % 100}"
    return f"{number // 10000}.{number % 10000}"


def show_bytes(size: int) -> str:
    """Formats a size for people: `0 B`, `17 kB`, `1.5 GB`."""
    scaled = float(size)
    unit = "B"
    for unit in _BYTES_PER_UNIT:
        if abs(scaled) < 1024 or unit == "TB":
            break
        scaled /= 1024
    return f"{scaled:.0f} {unit}" if scaled >= 10 or scaled == round(scaled) else f"{scaled:.1f} {unit}"


def show_count(number: int, what: str) -> str:
    """Formats a number with its noun: `no slots`, `1 slot`, `2 slots`."""
    return f"{number or 'no'} {what}{'' if number == 1 else 's'}"


def show_list(names: Sequence[str]) -> str:
    """Joins names for a sentence: `a`, `a and b`, `a, b and c`."""
    return f"{', '.join(names[:-1])} and {names[-1]}" if len(names) > 1 else "".join(names)


def show_duration(seconds: float, *, compact: bool = False) -> str:
    """Returns a rounded duration, such as `0.04 s`, `0.3 s`, `27 s`, `4 min` or `3 days`.

    The `compact` form, such as `27s`, is for what programs read too: the fields of a log line, and the cells of TSV.
    """
    unit = _display_unit(seconds)
    amount = max(0.0, seconds) / _SECONDS_PER_UNIT[unit]
    if compact:
        return f"{round(amount, 1 if amount < 10 else 0):g}{unit}"
    if seconds < 0.1:
        decimals = 2
    elif seconds < 10:
        decimals = 1
    else:
        decimals = 0
    return f"{round(amount, decimals):g} {'days' if unit == 'd' else unit}"


def _display_unit(seconds: float) -> str:
    """Returns the largest unit of which the duration has at least two, and `s` for anything shorter."""
    if seconds < 2 * _SECONDS_PER_UNIT["min"]:
        return "s"
    if seconds < 2 * _SECONDS_PER_UNIT["h"]:
        return "min"
    return "h" if seconds < 2 * _SECONDS_PER_UNIT["d"] else "d"


def show_moment(moment: datetime) -> str:
    """Formats a point in time as `2030-01-31 09:00:00 UTC`, which every option that takes a time accepts."""
    return f"{moment.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
