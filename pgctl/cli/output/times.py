"""Parses times as people write them.

The forms are `now`; `+90s`, `+30min`, `+1h`, `+2d`; and any unambiguous date and time, such as ISO 8601, `19.12.2026 2:00`,
`tomorrow 11 PM` or the output of `date`. The default date is today, and the default zone is the local one. A time in the
past may also be relative: `2h`, `30 minutes ago`.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from pgctl.primitives.errors import UsageError
from pgctl.primitives.units import Wall, parse_seconds

_AGO = re.compile(r"-?(?P<number>\d+(\.\d+)?|an?\b)\s*(?P<unit>[a-z]+?)(\s+ago)?\Z", re.IGNORECASE)
_UNITS = {"sec": 1.0, "second": 1.0, "minute": 60.0, "hour": 3600.0, "day": 86400.0, "week": 604800.0}
"""Units that `parse_seconds` does not know."""
_WORDS = (
    ("clock", r"\d{1,2}(:\d{2}){1,2}([ap]m)?|\d{1,2}[ap]m"),
    ("offset", r"[+-]\d{2}:?(\d{2})?"),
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
    """Parses a time, and returns None for "now". `now` carries the local zone. Raises UsageError."""
    words = (text or "now").strip()
    if words.lower() in ("", "now"):
        return None
    try:
        if words.startswith("+"):
            return now + timedelta(seconds=parse_seconds(words[1:]))
        with suppress(ValueError):
            found = datetime.fromisoformat(words)
            return found if found.tzinfo is not None else found.astimezone()
        return _read(words, now)
    except (ValueError, OverflowError, ZoneInfoNotFoundError):
        hint = "Write it like 2030-01-31T18:00+01:00, 18:00, +30min, or now."
        raise UsageError(f'"{text}" is not a time', hint=hint) from None


def parse_past(text: str | None, now: datetime) -> datetime | None:
    """Parses a time in the past, where `-2h`, `2h` and `2 hours ago` are the same. Returns None for an empty text.

    Raises UsageError.
    """
    words = (text or "").strip()
    if not words:
        return None
    with suppress(ValueError):
        if found := _AGO.match(words):
            return _before(now, found["number"], found["unit"].lower())
    return parse(words, now)


def _before(now: datetime, number: str, unit: str) -> datetime:
    """Raises ValueError."""
    one = _UNITS.get(unit.removesuffix("s"))
    count = float(number) if number[0].isdigit() else 1.0
    try:
        return (now - timedelta(seconds=count * one if one else parse_seconds(f"{count}{unit}"))).replace(microsecond=0)
    except OverflowError as error:
        raise ValueError(number) from error


def _read(text: str, now: datetime) -> datetime:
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
    if words["weekday"] and not f"{day:%A}".lower().startswith(words["weekday"][0][:3].lower()):
        raise UsageError(f"{day} is a {day:%A}, not a {words['weekday'][0]}")
    found = datetime.combine(day, clock)
    # the local zone's offset on that date, which summer time may have changed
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
    if not words or words[0] in local:
        return None
    if words[0] in ("Z", "UTC", "GMT"):
        return UTC
    return datetime.strptime(words[0].ljust(5, "0"), "%z").tzinfo if words[0][0] in "+-" else ZoneInfo(words[0])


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
