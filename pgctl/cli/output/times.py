"""Parses times as people write them, and as pgctl, PostgreSQL and pgBackRest print them. All options use this parser.

The forms are `now`; `+30m`, `in 2 hours`; seconds since 1970; and a date and time such as ISO 8601, `19.12.2026 2:00`,
`tomorrow 11 PM` or the output of `date`. A time in the past may also be relative: `2h`, `30 minutes ago`. Without a date,
`02:00` and `sunday 02:00` are the next such time, or the last one where the past is meant. The default zone is this host's.
A text that can mean more than one moment, or none, is refused with the reason.

A date and time is parsed in two phases. First the text is split into words, and each word is recognized by its form as a
time of day, a date, a weekday or a zone (`_Parts`). Then the parts are resolved to a *moment*: one point in time, with its
offset from UTC. A *wall clock* is a date and time without a zone. Where summer time begins or ends, it may stand for no
moment or for two. Throughout, `past` says that a time in the past is meant, and `text` is quoted in errors.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from typing import NamedTuple

from pgctl.cli.output import time_zones
from pgctl.cli.output.time_zones import Zone
from pgctl.primitives.errors import UsageError
from pgctl.primitives.units import Wall, parse_duration

_EPOCH_SECONDS = r"@?(\d{10})(?:\.(\d{1,9}))?"
"""This matches 1893456000 or @1893456000.25. The groups are the seconds and their fraction."""
_BACKUP_LABEL = r"\d{8}-\d{6}F(_\d{8}-\d{6}[DI])?"
"""This matches the name of a backup, such as 20300131-180000F."""
_SPAN_WITH_CAPITAL_M = r"(?<![\dhH.])(?<![hH] )([\d.]+)\s*M(?![A-Za-z])"
"""This matches `1M`, but not `1H30M` or `1 Month`. The group is the number.

The two lookbehinds rule out a number that follows hours, with or without a blank, or that is the end of a longer number.
"""
_RARE_ISO_FORM = r"\d{4}(-\d{2}-\d{2}\D.+|-?W.+|\d{4}.*)"
"""This matches forms of ISO 8601 that look like one word for a date, such as 2030-12-31_18:00, 2030-W05-4 or 20301231."""
_WORD_KINDS = (
    ("clock", r"\d{1,2}(:\d{2}){1,2}(\.\d+)?([ap]m)?|\d{1,2}[ap]m"),  # 18:00, 18:00:05.25, 6:30pm, 6pm
    ("offset", time_zones.OFFSET),
    ("weekday", r"(mon|tues?|wed(nes)?|thu(rs)?|fri|sat(ur)?|sun)(day)?"),
    ("date", r"\d.*|(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*|today|tomorrow|yesterday"),
    ("zone", r"[a-z][\w/+-]*"),  # CET, Europe/Berlin
)
"""These are the kinds of words in a time. A word is of the first kind whose pattern matches it."""
_SUBSTITUTIONS = (
    (r"(:\d{2}:\d{2}),(\d{3}|\d{6})(?!\d)", r"\1.\2"),  # the agent's log has a comma before the milliseconds
    (r"(\.\d{6})\d+", r"\1"),  # etcd has nanoseconds
    (r"(?<=GMT[+-]\d{4}) \([^\d()]+\)", " "),  # JavaScript spells the zone out after its offset
    (r"\((\d[\w. ]* ago|in \d[\w. ]*)\)", " "),  # the same moment once more, as seen when it was printed
    (r"[(),]|\bat\b|(?<=\d)T(?=\d)", " "),  # brackets, commas, "at" and the T of ISO 8601 only separate words
    (r"(UTC|GMT) ([+-]\d)", r"\1\2"),  # UTC +1 → UTC+1
    (r"\s+([ap]m)\b", r"\1"),  # 11 PM → 11PM
    (r"(:\d{2}(?:\.\d+)?|[ap]m|\d{4}-\d{2}-\d{2})(Z\b|UTC\b|[+-]\d)", r"\1 \2"),  # 18:00+01:00 → 18:00 +01:00
)
"""These put a blank between the words of a time, and remove blanks within a word."""
_CLOCK_FORMATS = ("%H:%M", "%H:%M:%S", "%H:%M:%S.%f", "%I:%M%p", "%I:%M:%S%p", "%I:%M:%S.%f%p", "%I%p")
_DATE_FORMATS = ("%Y-%m-%d", "%Y/%m/%d", "%d.%m.%Y", "%d/%m/%Y", "%m/%d/%Y", "%d-%m-%Y", "%m-%d-%Y",
          "%d %b %Y", "%d %B %Y", "%b %d %Y", "%B %d %Y", "%d-%b-%Y")  # fmt: skip
"""A date is ambiguous if two of these formats read it differently."""
_DATE_WITHOUT_YEAR = r"[A-Za-z]+ \d{1,2}|\d{1,2} [A-Za-z]+"
"""This matches `Dec 12` and `12 December`."""
_DAYS_FROM_TODAY = {"today": 0, "tomorrow": 1, "yesterday": -1}


class _Parts(NamedTuple):
    """The parts of a time as it was typed. A part that was left out is None."""

    clock: time
    day: str | None = None
    weekday: str | None = None
    zone: str | None = None
    further_zones: tuple[str, ...] = ()
    """Any zones that the text names besides `zone`, as in `+0100 (CET)`. They must agree with it."""


def local_time(wall: Wall) -> datetime:
    """Converts a timestamp to this host's time zone."""
    return datetime.fromtimestamp(wall, UTC).astimezone()


def to_text(moment: datetime) -> str:
    """Formats a time like `2030-01-31T18:00:00+01:00`."""
    return moment.isoformat(timespec="seconds")


def to_exact_text(moment: datetime) -> str:
    """Formats a time as `to_text` does, but keeps a fraction of a second. For a recovery target that fraction matters."""
    return moment.isoformat()


def parse(text: str | None, now: datetime) -> datetime | None:
    """Parses a time to come, and returns None for "now". Raises UsageError."""
    words = (text or "").strip()
    _refuse_capital_m(words)
    return _parse(words, now, past=False)


def parse_past(text: str | None, now: datetime) -> datetime | None:
    """Parses a time in the past, where `-2h`, `2h` and `2 hours ago` are the same. Returns None for an empty text.

    Raises UsageError.
    """
    words = (text or "").strip()
    _refuse_capital_m(words)
    with suppress(ValueError, OverflowError):  # a text that is no span of time is parsed as any other time
        return (now - _parse_span(words.lower().removeprefix("-").removesuffix(" ago"))).replace(microsecond=0)
    return _parse(words, now, past=True)


def _refuse_capital_m(text: str) -> None:
    """Raises UsageError for a span such as `1M`. After hours, as in `1H30M`, it can only mean minutes."""
    if match := re.search(_SPAN_WITH_CAPITAL_M, text):
        raise UsageError(
            f'"{text}" is ambiguous',
            detail="M can mean minutes or months",
            hint=f"Write {match[1]}min or {match[1]}month.",
        )


def _parse_span(text: str) -> timedelta:
    """Parses a duration with a unit and without a sign. A bare number could also be an hour or a year. Raises ValueError."""
    if text.startswith(("+", "-")) or not text[-1:].isalpha():
        raise ValueError(text)
    return timedelta(seconds=parse_duration(text))


def _parse(text: str, now: datetime, *, past: bool) -> datetime | None:
    """Tries the forms in turn: "now", for which it returns None; `+30m`; `in 2 hours`; seconds since 1970; date and time."""
    if text.lower() in ("", "now"):
        return None
    if re.fullmatch(_BACKUP_LABEL, text):
        hint = "Its digits have no time zone. `pgctl backup list` shows when that backup ended."
        raise UsageError(f'"{text}" is the name of a backup, and not a time', hint=hint)
    unquoted = text.strip("\"'").rstrip(".,:;")  # the quotes of JSON and the end of a sentence are often copied too
    try:
        if unquoted.startswith("+"):
            return now + timedelta(seconds=parse_duration(unquoted[1:].lower()))
        if unquoted.lower().startswith("in "):
            return now + _parse_span(unquoted.lower().removeprefix("in "))
        if epoch := re.fullmatch(_EPOCH_SECONDS, unquoted):
            seconds, fraction = epoch.groups("")
            microseconds = int(fraction.ljust(6, "0")[:6])
            return local_time(Wall(int(seconds))).replace(microsecond=microseconds)
        parts = _split_into_parts(unquoted)
        moment = _resolve_moment(text, parts, now, past=past)
        _check_further_zones(text, parts, moment, past=past)
        return moment
    except (ValueError, OverflowError, OSError):
        raise UsageError(f'"{text}" is not a time', hint=_examples_hint(past=past)) from None


def _examples_hint(*, past: bool) -> str:
    relative = '"30 minutes ago"' if past else "+30min"
    return f'Write it like 2030-01-31T18:00+01:00, 18:00, "sunday 02:00", or {relative}.'


# --- from a text to its parts -----------------------------------------------------------------------------------------


def _split_into_parts(text: str) -> _Parts:
    """Splits a time into its parts: word by word if possible, and otherwise as ISO 8601. Raises ValueError."""
    try:
        parts = _recognize_words(text)
        is_rare_iso_form = parts.day is not None and re.fullmatch(_RARE_ISO_FORM, parts.day)
        if not is_rare_iso_form:
            return parts
    except ValueError:
        pass
    # What is left are the rarer forms of ISO 8601, such as 20301231T1800.
    parsed = datetime.fromisoformat(text)
    return _Parts(parsed.time(), parsed.date().isoformat(), zone=parsed.tzname())


def _recognize_words(text: str) -> _Parts:
    """Recognizes each word by its form, so that they may come in any order. Raises ValueError."""
    for pattern, replacement in _SUBSTITUTIONS:
        text = re.sub(pattern, replacement, text, flags=re.IGNORECASE)
    words_by_kind: dict[str, str] = {}
    zones: list[str] = []
    for word in text.split():
        kind = next((kind for kind, form in _WORD_KINDS if re.fullmatch(form, word, re.IGNORECASE)), None)
        is_repeated = kind in words_by_kind and kind != "date"  # only a date may have several words, as in `Dec 12 2030`
        if kind is None or is_repeated:
            raise ValueError(text)
        if kind == "offset":
            zones.insert(0, word)  # an offset is never ambiguous, so it becomes `zone`, and the names are only checked
        elif kind == "zone":
            zones.append(word)
        else:
            words_by_kind[kind] = f"{words_by_kind[kind]} {word}" if kind in words_by_kind else word
    if not words_by_kind.keys() & {"clock", "date", "weekday"}:
        raise ValueError(text)
    clocks = list(_parse_in_each_format(words_by_kind.get("clock", "00:00"), _CLOCK_FORMATS))
    if not clocks:
        raise ValueError(text)
    return _Parts(
        clock=clocks[0].time(),
        day=words_by_kind.get("date"),
        weekday=words_by_kind.get("weekday"),
        zone=zones[0] if zones else None,
        further_zones=tuple(zones[1:]),
    )


def _parse_in_each_format(text: str, forms: Sequence[str]) -> Iterator[datetime]:
    """Parses `text` in each format that fits."""
    for form in forms:
        with suppress(ValueError):
            yield datetime.strptime(text, form)  # noqa: DTZ007


# --- from the parts to a moment ---------------------------------------------------------------------------------------


def _resolve_moment(text: str, parts: _Parts, now: datetime, *, past: bool) -> datetime:
    """Returns the one moment that the parts mean. Raises UsageError if there are several or none, and ValueError."""
    # An abbreviation such as CST may mean several zones. The moments of all are collected, and exactly one must remain.
    zones = _resolve_zones(text, parts.zone, now.year, past=past)
    wall_clocks = [(zone, datetime.combine(_resolve_day(parts, zone, now, past=past), parts.clock)) for zone in zones]
    candidates: set[datetime] = set()
    for zone, wall_clock in wall_clocks:
        candidates.update(filter(zone.matches_abbreviation, zone.moments(wall_clock)))
    moments = sorted(candidates)
    if parts.day is None:  # of an hour that occurs twice, one may be over already
        moments = [moment for moment in moments if _lies_in_meant_direction(moment, now, past=past)]
    if len(moments) == 1:
        return moments[0]
    if moments:
        repeated = "the clocks show this time twice, because summer time ends"
        cause = repeated if len(zones) == 1 else f"{parts.zone} stands for more than one offset from UTC"
        raise UsageError(f'"{text}" is ambiguous', detail=cause, hint=_offset_hint(moments))
    zone, wall_clock = wall_clocks[0]
    raise _no_such_moment_error(text, parts, zone, wall_clock)


def _no_such_moment_error(text: str, parts: _Parts, zone: Zone, wall_clock: datetime) -> UsageError:
    """Says why a time does not exist: its zone has another abbreviation on that date, or the clocks skip that time."""
    nearest = zone.nearest_moments(wall_clock)
    if zone.moments(wall_clock):
        cause = f"on {wall_clock.date()} that zone has {nearest[0].tzname()}, and not {parts.zone}"
    else:
        cause = f"on {wall_clock.date()} the clocks skip {wall_clock:%H:%M}, because summer time begins"
    return UsageError(f'"{text}" does not exist', detail=cause, hint=_offset_hint(nearest))


def _resolve_zones(text: str, word: str | None, year: int, *, past: bool) -> list[Zone]:
    """Returns the zones that a word of the text can mean. Raises UsageError if there is none."""
    zones = time_zones.possible_zones(word, year)
    if not zones:
        raise UsageError(f'"{text}" is not a time', detail=f'"{word}" is no known time zone', hint=_examples_hint(past=past))
    return zones


def _check_further_zones(text: str, parts: _Parts, moment: datetime, *, past: bool) -> None:
    """Raises UsageError if the text names two zones whose clocks differ at that moment."""
    for word in parts.further_zones:
        offsets = {moment.astimezone(zone.rules).utcoffset() for zone in _resolve_zones(text, word, moment.year, past=past)}
        if moment.utcoffset() not in offsets:
            detail = f"{parts.zone} and {word} are different time zones"
            raise UsageError(f'"{text}" is ambiguous', detail=detail, hint="Leave one of them out.")


def _offset_hint(moments: Sequence[datetime]) -> str:
    return f"Write it with its offset: {' or '.join(map(to_exact_text, moments))}."


def _lies_in_meant_direction(moment: datetime, now: datetime, *, past: bool) -> bool:
    """Whether the moment lies in the past if `past` is set, and in the future otherwise."""
    return moment <= now if past else moment > now


def _resolve_day(parts: _Parts, zone: Zone, now: datetime, *, past: bool) -> date:
    """Returns the date that was typed, else the next one on which the time occurs, or with `past` the last one.

    Raises UsageError if the date is ambiguous or not the named weekday, and ValueError if it is invalid.
    """
    today = now.astimezone(zone.rules).date()
    if parts.day is not None:
        day = _parse_date(parts.day, today, past=past)
        if not _falls_on(day, parts.weekday):
            raise UsageError(f"{day} is a {day:%A}, not a {parts.weekday}")
        return day

    def has_suitable_moment(day: date) -> bool:
        moments = zone.nearest_moments(datetime.combine(day, parts.clock))
        return any(_lies_in_meant_direction(moment, now, past=past) for moment in moments)

    # The days from today on, forward or backward. Today's time may be over, so its weekday must come up a second time.
    days = (today + timedelta(days=-count if past else count) for count in range(9))
    return next(day for day in days if _falls_on(day, parts.weekday) and has_suitable_moment(day))


def _falls_on(day: date, weekday: str | None) -> bool:
    """Whether the day is that weekday, or no weekday is named."""
    return weekday is None or f"{day:%A}".lower().startswith(weekday[:3].lower())


def _parse_date(text: str, today: date, *, past: bool) -> date:
    """Parses a date. Raises UsageError if it is ambiguous, and ValueError if it is invalid."""
    if text.lower() in _DAYS_FROM_TODAY:
        return today + timedelta(days=_DAYS_FROM_TODAY[text.lower()])
    if re.fullmatch(_DATE_WITHOUT_YEAR, text):
        return _complete_with_year(text, today, past=past)
    days = sorted({reading.date() for reading in _parse_in_each_format(text, _DATE_FORMATS)})
    if not days:
        raise ValueError(text)
    if len(days) > 1:
        alternatives = " or ".join(f"{day:%-d %B %Y}" for day in days)
        raise UsageError(f'"{text}" is ambiguous: {alternatives}', hint=f"Write it like {days[0]}.")
    return days[0]


def _complete_with_year(text: str, today: date, *, past: bool) -> date:
    """Completes a date such as `Dec 12`, as `status` prints it. Raises ValueError if it is invalid.

    For a schedule it is the nearest such date and not the next one, so that a date just past is refused instead of being
    put off for a year.
    """
    years = (today.year - 1, today.year, today.year + 1)
    days = [reading.date() for year in years for reading in _parse_in_each_format(f"{text} {year}", _DATE_FORMATS)]
    if past:
        return max(day for day in days if day <= today)
    return min(days, key=lambda day: abs(day - today))
