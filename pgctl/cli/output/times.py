"""Parses times as people write them.

The forms are `now`; `+30m`, `in 2 hours`; and any unambiguous date and time, such as ISO 8601, `19.12.2026 2:00`,
`tomorrow 11 PM` or the output of `date`. A time in the past may also be relative: `2h`, `30 minutes ago`. Without a date,
`02:00` and `sunday 02:00` are the next such time, or the last one where the past is meant. The default zone is local.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from pgctl.primitives.errors import UsageError
from pgctl.primitives.units import Wall, parse_seconds

_PART = r"(\d+(?:\.\d+)?|an?\b)\s*([a-z]+)\s*"
"""A number and its unit, of which a duration has one or more: `1h30m`."""
_UNITS = {"m": 60, "mins": 60, "hr": 3600, "hrs": 3600, "w": 604800} | {
    f"{word}{plural}": seconds
    for word, seconds in {"sec": 1, "second": 1, "minute": 60, "hour": 3600, "day": 86400, "week": 604800}.items()
    for plural in ("", "s")
}
"""Units that `parse_seconds` does not know."""
_OFFSET = r"(?:utc|gmt)?([+-])(\d{1,2}):?([0-5]\d)?"
"""`UTC+1` is an hour ahead of UTC, as people mean it. POSIX has the opposite sign."""
_WORDS = (
    ("clock", r"\d{1,2}(:\d{2}){1,2}([ap]m)?|\d{1,2}[ap]m"),
    ("offset", _OFFSET),
    ("weekday", r"(mon|tues?|wed(nes)?|thu(rs)?|fri|sat(ur)?|sun)(day)?"),
    ("date", r"\d.*|(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*|today|tomorrow|yesterday"),
    ("zone", r"[a-z][\w/+-]*"),
)
"""The kinds of words in a time. The first pattern that matches counts."""
_SPACES = ((r"\(.*?\)|,|\bat\b|(?<=\d)T(?=\d)", " "), (r"\s+([ap]m)\b", r"\1"), (r"(:\d{2}|[ap]m)(Z\b|[+-]\d)", r"\1 \2"))
"""Substitutions that put a blank between words, and remove blanks within a word."""
_CLOCKS = ("%H:%M", "%H:%M:%S", "%I:%M%p", "%I:%M:%S%p", "%I%p")
_DATES = ("%Y-%m-%d", "%Y/%m/%d", "%d.%m.%Y", "%d/%m/%Y", "%m/%d/%Y", "%d-%m-%Y", "%m-%d-%Y",
          "%d %b %Y", "%d %B %Y", "%b %d %Y", "%B %d %Y", "%d-%b-%Y")  # fmt: skip
"""A date is ambiguous if two of these formats read it differently."""
_DAYS = {"": 0, "today": 0, "tomorrow": 1, "yesterday": -1}


def local_time(wall: Wall) -> datetime:
    """Converts a timestamp to this host's time zone."""
    return datetime.fromtimestamp(wall, UTC).astimezone()


def parse(text: str | None, now: datetime) -> datetime | None:
    """Parses a time to come, and returns None for "now". `now` carries the local zone. Raises UsageError."""
    return _parse((text or "now").strip(), now, past=False)


def parse_past(text: str | None, now: datetime) -> datetime | None:
    """Parses a time in the past, where `-2h`, `2h` and `2 hours ago` are the same. Returns None for an empty text.

    Raises UsageError.
    """
    words = (text or "").strip()
    with suppress(ValueError, OverflowError):
        return (now - _duration(words.lower().removeprefix("-").removesuffix(" ago"))).replace(microsecond=0)
    return _parse(words, now, past=True)


def _parse(text: str, now: datetime, *, past: bool) -> datetime | None:
    if text.lower() in ("", "now"):
        return None
    try:
        if text.startswith("+"):
            with suppress(ValueError):
                return now + timedelta(seconds=parse_seconds(text[1:]))
        if text.lower().startswith(("+", "in ")):
            return now + _duration(text.lower().removeprefix("+").removeprefix("in ").strip())
        with suppress(ValueError):
            found = datetime.fromisoformat(text)
            return found if found.tzinfo is not None else found.astimezone()
        return _read(text, now, past=past)
    except (ValueError, OverflowError, OSError, ZoneInfoNotFoundError):
        relative = '"30 minutes ago"' if past else "+30min"
        hint = f'Write it like 2030-01-31T18:00+01:00, 18:00, "sunday 02:00", or {relative}.'
        raise UsageError(f'"{text}" is not a time', hint=hint) from None


def _duration(text: str) -> timedelta:
    """Parses `90s`, `1h30m` or `an hour`, in lower case. Raises ValueError, OverflowError."""
    if not text or re.sub(_PART, "", text):
        raise ValueError(text)
    parts = ((float(number) if number[0].isdigit() else 1.0, unit) for number, unit in re.findall(_PART, text))
    return timedelta(seconds=sum(count * (_UNITS.get(unit) or parse_seconds(f"1{unit}")) for count, unit in parts))


def _read(text: str, now: datetime, *, past: bool) -> datetime:
    """Parses words in any order, and recognizes each by its form. Raises ValueError, ZoneInfoNotFoundError, UsageError."""
    for pattern, blank in _SPACES:
        text = re.sub(pattern, blank, text, flags=re.IGNORECASE)
    words: dict[str, list[str]] = {kind: [] for kind, _ in _WORDS}
    for word in text.split():
        kind = next((kind for kind, form in _WORDS if re.fullmatch(form, word, re.IGNORECASE)), None)
        if kind is None or (words[kind] and kind != "date"):
            raise ValueError(text)
        words[kind].append(word)
    clock = next(_readings(words["clock"][0], _CLOCKS)).time() if words["clock"] else time()
    zone = _zone((*words["offset"], *words["zone"]), now)
    day = _date(" ".join(words["date"]), now.astimezone(zone).date())
    weekday = "".join(words["weekday"])
    if words["date"]:
        if not _falls_on(day, weekday):
            raise UsageError(f"{day} is a {day:%A}, not a {weekday}")
        return _at(day, clock, zone)
    if not (words["clock"] or weekday):
        raise ValueError(text)
    days = (day + timedelta(days=-count if past else count) for count in range(9))
    times = (_at(each, clock, zone) for each in days if _falls_on(each, weekday))
    return next(each for each in times if (each <= now if past else each > now))


def _falls_on(day: date, weekday: str) -> bool:
    """True also if no weekday is named."""
    return f"{day:%A}".lower().startswith(weekday[:3].lower())


def _at(day: date, clock: time, zone: tzinfo | None) -> datetime:
    """Without a zone it has the local offset of that day, which summer time may have changed."""
    found = datetime.combine(day, clock)
    return found.astimezone() if zone is None else found.replace(tzinfo=zone)


def _readings(text: str, forms: tuple[str, ...]) -> Iterator[datetime]:
    """Parses `text` in each format that fits. Raises ValueError if none does."""
    found = False
    for form in forms:
        try:
            yield datetime.strptime(text, form)  # noqa: DTZ007
        except ValueError:
            continue
        found = True
    if not found:
        raise ValueError(text)


def _zone(words: tuple[str, ...], now: datetime) -> tzinfo | None:
    """Returns the zone of an offset or a name. None means the local zone, also for its abbreviation, such as CEST."""
    local = {datetime(now.year, month, 1).astimezone().tzname() for month in (1, 7)}
    if not words or words[0].upper() in local:
        return None
    if words[0].upper() in ("Z", "UTC", "GMT"):
        return UTC
    if offset := re.fullmatch(_OFFSET, words[0], re.IGNORECASE):
        sign, hours, minutes = offset.groups("0")
        return timezone(timedelta(hours=int(sign + hours), minutes=int(sign + minutes)))
    return ZoneInfo(words[0])


def _date(text: str, today: date) -> date:
    """Parses a date. Raises UsageError if it is ambiguous, and ValueError if it is invalid."""
    if text.lower() in _DAYS:
        return today + timedelta(days=_DAYS[text.lower()])
    days = sorted({reading.date() for reading in _readings(text, _DATES)})
    if len(days) > 1:
        ways = " or ".join(f"{day:%-d %B %Y}" for day in days)
        raise UsageError(f'"{text}" is ambiguous: {ways}', hint=f"Write it like {days[0]}.")
    return days[0]


def to_text(time: datetime) -> str:
    """Formats a time like `2030-01-31T18:00:00+01:00`."""
    return time.isoformat(timespec="seconds")
