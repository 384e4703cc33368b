"""Finds the time zones that a user may mean by a word such as `CET`, `+01:00` or `Europe/Berlin` after a time of day.

A *wall clock* time is a date and time without a zone. A *moment* is a point in time. Around a change of summer time, one
wall clock time may stand for two moments, or for none.
"""

import re
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from functools import cache
from typing import NamedTuple
from zoneinfo import ZoneInfo, available_timezones

OFFSET = r"(?:utc|gmt)?([+-])(\d{1,2}):?([0-5]\d)?(?::([0-5]\d))?"
"""This matches an offset such as +01:00, -0530 or UTC+1. The groups are the sign, hours, minutes and seconds.

`UTC+1` is an hour ahead of UTC, as people mean it. POSIX has the opposite sign.
"""
_HOST_ZONE = None
"""`datetime` takes None for the time zone of this host."""


class Zone(NamedTuple):
    """One possible meaning of the zone in a time."""

    rules: tzinfo | None
    """None stands for the zone of this host, with its changes of summer time."""
    abbreviation: str | None = None
    """If this is set, the zone is meant only on dates on which it has this abbreviation."""

    def moments(self, wall_clock: datetime) -> list[datetime]:
        """Returns the moments at which the zone's clocks show this date and time.

        There is none in the hour that is skipped when summer time begins, and there are two in the hour that is repeated.
        """
        return [moment for moment in self.nearest_moments(wall_clock) if moment.replace(tzinfo=None) == wall_clock]

    def nearest_moments(self, wall_clock: datetime) -> list[datetime]:
        """Returns the same as `moments`, but for a skipped time the moments an hour before and after it."""
        # `fold` chooses between the offsets from before and after a change of summer time.
        timestamps = {wall_clock.replace(tzinfo=self.rules, fold=fold, microsecond=0).timestamp() for fold in (0, 1)}
        moments = []
        for timestamp in sorted(timestamps):
            in_utc = datetime.fromtimestamp(timestamp, UTC).replace(microsecond=wall_clock.microsecond)
            moments.append(_with_fixed_offset(in_utc.astimezone(self.rules)))
        return moments

    def matches_abbreviation(self, moment: datetime) -> bool:
        """Whether at that moment the zone has the abbreviation that the user typed, if one was typed."""
        return self.abbreviation in (None, str(moment.tzname()).upper())


def _with_fixed_offset(moment: datetime) -> datetime:
    """Returns the same moment with a fixed offset from UTC in place of its zone.

    Python compares two times of one zone by their clocks, so the two moments of a repeated hour would otherwise be equal.
    """
    return moment.replace(tzinfo=timezone(moment.utcoffset() or timedelta(), str(moment.tzname())), fold=0)


def possible_zones(word: str | None, year: int) -> list[Zone]:
    """Returns the zones that an offset, an abbreviation or a name can mean. There is none for an unknown word.

    No word means this host's zone, and so does an abbreviation that this host uses.
    """
    if word is None:
        return [Zone(_HOST_ZONE)]
    upper_word = word.upper()
    if upper_word in ("Z", "UTC", "GMT"):
        return [Zone(UTC)]
    if match := re.fullmatch(OFFSET, word, re.IGNORECASE):
        sign, hours, minutes, seconds = match.groups(default="0")
        utc_offset = timedelta(hours=int(hours), minutes=int(minutes), seconds=int(seconds))
        return [Zone(timezone(-utc_offset if sign == "-" else utc_offset))]
    if upper_word in _abbreviations(_HOST_ZONE, year):
        return [Zone(_HOST_ZONE, abbreviation=upper_word)]
    zone_names = _known_zones()
    zones_by_name = [Zone(ZoneInfo(zone_names[upper_word]))] if upper_word in zone_names else []
    # A name such as Europe/Berlin is no abbreviation, so the other zones need not be loaded.
    if "/" in word:
        return zones_by_name
    # CET is both an abbreviation and the name of a zone with summer time, so both meanings are returned. In summer they
    # differ, and the caller refuses the time as ambiguous.
    abbreviated_zones = [Zone(rules, abbreviation=upper_word) for rules in _zones_by_abbreviation(year).get(upper_word, ())]
    return [*zones_by_name, *abbreviated_zones]


@cache
def _known_zones() -> dict[str, str]:
    """Returns the names in this host's time zone database, by their spelling in capitals."""
    return {name.upper(): name for name in sorted(available_timezones())}


@cache
def _zones_by_abbreviation(year: int) -> dict[str, list[ZoneInfo]]:
    """Returns for each abbreviation the zones that use it in that year."""
    zones: dict[str, list[ZoneInfo]] = {}
    for rules in map(ZoneInfo, _known_zones().values()):
        for abbreviation in _abbreviations(rules, year):
            zones.setdefault(abbreviation, []).append(rules)
    return zones


def _abbreviations(rules: tzinfo | None, year: int) -> set[str]:
    """Returns the zone's abbreviations in winter and in summer, in capitals."""
    return {str(datetime(year, month, 15, tzinfo=UTC).astimezone(rules).tzname()).upper() for month in (1, 7)}
