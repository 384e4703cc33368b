"""Finds the time zones that a word in a time can mean, and the moments at which their clocks show a given time."""

import re
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from functools import cache
from typing import NamedTuple
from zoneinfo import ZoneInfo, available_timezones

OFFSET = r"(?:utc|gmt)?([+-])(\d{1,2}):?([0-5]\d)?(?::([0-5]\d))?"
"""`UTC+1` is an hour ahead of UTC, as people mean it. POSIX has the opposite sign."""


class Zone(NamedTuple):
    """One possible meaning of the zone in a time."""

    rules: tzinfo | None
    """None stands for the zone of this host, with its changes of summer time."""
    abbreviation: str | None = None
    """If this is set, the zone is meant only on dates on which it has this abbreviation."""

    def moments(self, clock: datetime) -> list[datetime]:
        """Returns the moments at which the zone's clocks show this date and time.

        There is none in the hour that is skipped when summer time begins, and there are two in the hour that is repeated.
        """
        return [moment for moment in self.near(clock) if moment.replace(tzinfo=None) == clock]

    def near(self, clock: datetime) -> list[datetime]:
        """Returns the same as `moments`, but for a skipped time the moments an hour before and after it."""
        seconds = {clock.replace(tzinfo=self.rules, fold=fold, microsecond=0).timestamp() for fold in (0, 1)}
        in_utc = (datetime.fromtimestamp(each, UTC).replace(microsecond=clock.microsecond) for each in sorted(seconds))
        return [_with_fixed_offset(each.astimezone(self.rules)) for each in in_utc]

    def fits(self, moment: datetime) -> bool:
        """Whether the zone has the abbreviation that was typed at that moment."""
        return self.abbreviation in (None, str(moment.tzname()).upper())


def _with_fixed_offset(moment: datetime) -> datetime:
    """Python compares two times of one zone by their clocks, so the two readings of a repeated hour would be equal."""
    return moment.replace(tzinfo=timezone(moment.utcoffset() or timedelta(), str(moment.tzname())), fold=0)


def meanings(word: str | None, year: int) -> list[Zone]:
    """Returns the zones that an offset, an abbreviation or a name can mean. There is none for an unknown word.

    No word means this host's zone, and so does an abbreviation that this host uses.
    """
    if word is None:
        return [Zone(None)]
    capitals = word.upper()
    if capitals in ("Z", "UTC", "GMT"):
        return [Zone(UTC)]
    if offset := re.fullmatch(OFFSET, word, re.IGNORECASE):
        sign, hours, minutes, seconds = offset.groups("0")
        distance = timedelta(hours=int(hours), minutes=int(minutes), seconds=int(seconds))
        return [Zone(timezone(-distance if sign == "-" else distance))]
    if capitals in _abbreviations(None, year):
        return [Zone(None, capitals)]
    known = _known_zones()
    named = [Zone(ZoneInfo(known[capitals]))] if capitals in known else []
    if "/" in word:
        return named
    # CET is both an abbreviation and the name of a zone with summer time. In summer they differ, and the time is refused.
    return [*named, *(Zone(rules, capitals) for rules in _by_abbreviation(year).get(capitals, ()))]


@cache
def _known_zones() -> dict[str, str]:
    """Returns the names in this host's time zone database, by their spelling in capitals."""
    return {name.upper(): name for name in sorted(available_timezones())}


@cache
def _by_abbreviation(year: int) -> dict[str, list[ZoneInfo]]:
    """Returns for each abbreviation the zones that use it in that year."""
    zones: dict[str, list[ZoneInfo]] = {}
    for rules in map(ZoneInfo, _known_zones().values()):
        for abbreviation in _abbreviations(rules, year):
            zones.setdefault(abbreviation, []).append(rules)
    return zones


def _abbreviations(rules: tzinfo | None, year: int) -> set[str]:
    """Returns the zone's abbreviations in winter and in summer, in capitals."""
    return {str(datetime(year, month, 15, tzinfo=UTC).astimezone(rules).tzname()).upper() for month in (1, 7)}
