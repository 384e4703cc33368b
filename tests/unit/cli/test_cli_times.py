"""A time that pgctl or PostgreSQL prints means the same moment in every option, whatever the zone of the host."""

import time
from datetime import UTC, datetime

import pytest

from pgctl.cli.output import times
from pgctl.primitives.errors import UsageError

NOW = datetime(2026, 12, 29, 12, tzinfo=UTC)
MOMENT = datetime(2026, 12, 13, 3, tzinfo=UTC)


@pytest.fixture
def host_in(monkeypatch):
    """Sets the time zone of this process."""

    def set_zone(name):
        monkeypatch.setenv("TZ", name)
        time.tzset()

    yield set_zone
    monkeypatch.undo()
    time.tzset()


def refusal(parse, text, now=NOW):
    with pytest.raises(UsageError) as refused:
        parse(text, now.astimezone())
    return f"{refused.value.message}: {refused.value.detail}. {refused.value.hint}"


@pytest.mark.parametrize(
    ("text", "microsecond"),
    [
        # PostgreSQL's log, by log_timezone
        ("2026-12-13 03:00:00.123 UTC", 123000),
        ("2026-12-13 03:00:00.123 GMT", 123000),
        ("2026-12-13 04:00:00.123 CET", 123000),
        ("2026-12-12 22:00:00.123 EST", 123000),
        ("2026-12-13 14:00:00.123 AEDT", 123000),
        ("2026-12-13 13:00:00.123 ChST", 123000),
        ("2026-12-13 06:00:00 MSK", 0),
        ("2026-12-13 00:00:00.123 -03", 123000),
        ("2026-12-13 08:45:00.123 +0545", 123000),
        ("1797130800.123", 123000),
        # psql, by DateStyle
        ("2026-12-13 03:00:00.123456+00", 123456),
        ("2026-12-13 08:30:00.5+05:30", 500000),
        ("12/13/2026 03:00:00.12 UTC", 120000),
        ("13.12.2026 04:00:00.12 CET", 120000),
        ("Sun Dec 13 03:00:00.123456 2026 UTC", 123456),
        ("Sun 13 Dec 00:00:00.123456 2026 -03", 123456),
        # pg_controldata, pgBackRest and etcd
        ("Sun 13 Dec 2026 03:00:00 AM UTC", 0),
        ("2026-12-13 04:00:00+01", 0),
        ("1797130800", 0),
        ("2026-12-13T03:00:00.123456789Z", 123456),
        # pgctl: JSON, backup list, history, status and the page
        ('"2026-12-13T03:00:00.123+00:00"', 123000),
        ("2026-12-13T04:00:00+01:00", 0),
        ("2026-12-13 03:00:00 UTC", 0),
        ("2026-12-13 03:00 UTC.", 0),
        ("Dec 13 03:00 UTC", 0),
        ("Dec 13 2026 03:00:00 UTC", 0),
        # other ways to write it
        ("20261213T030000Z", 0),
        ("2026-12-13T04+01", 0),
        ("2026-12-13 04:00 europe/berlin", 0),
    ],
)
def test_a_printed_time_is_the_same_moment_on_every_host(host_in, text, microsecond):
    for zone in ("UTC", "Europe/Berlin", "America/Los_Angeles"):
        host_in(zone)
        assert times.parse_past(text, NOW) == times.parse(text, NOW) == MOMENT.replace(microsecond=microsecond), zone


@pytest.mark.parametrize(
    "text",
    ["Sun Dec 13 04:00:00 2026", "2026-12-13 04:00:00,000", "2026-12-13 04:00:00.000", "20261213T0400", "2026-12-13 04"],
)
def test_what_a_host_prints_without_a_zone_is_its_local_time(host_in, text):
    host_in("Europe/Berlin")
    assert times.parse_past(text, NOW) == MOMENT


def test_an_abbreviation_of_several_zones_needs_a_host_that_uses_it(host_in):
    host_in("UTC")
    refused = refusal(times.parse_past, "2026-12-13 08:30:00.123 IST")
    assert "IST stands for more than one offset" in refused and "2026-12-13T08:30:00.123000+05:30" in refused
    host_in("Asia/Kolkata")
    assert times.parse_past("2026-12-13 08:30:00 IST", NOW) == MOMENT


def test_an_abbreviation_of_the_other_season_is_refused(host_in):
    for zone in ("UTC", "Europe/Berlin"):
        host_in(zone)
        assert "has CET, and not CEST" in refusal(times.parse, "2027-01-10 02:00 CEST")
    assert "has CEST, and not CET" in refusal(times.parse, "2027-07-10 02:00 CET")


def test_a_time_that_the_clocks_skip_is_refused(host_in):
    host_in("Europe/Berlin")
    saturday = datetime(2027, 3, 27, 12, tzinfo=UTC)
    for text in ("sunday 02:30", "02:30", "tomorrow 02:30", "2027-03-28T02:30", "2027-03-28 02:30 Europe/Berlin"):
        refused = refusal(times.parse, text, saturday)
        assert "skip 02:30, because summer time begins" in refused and "2027-03-28T03:30:00+02:00" in refused
    assert times.parse("sunday 03:30", saturday.astimezone()).isoformat() == "2027-03-28T03:30:00+02:00"
    assert times.parse("monday 02:30", saturday.astimezone()).isoformat() == "2027-03-29T02:30:00+02:00"


def test_a_time_that_the_clocks_show_twice_needs_its_offset(host_in):
    host_in("Europe/Berlin")
    saturday = datetime(2026, 10, 24, 12, tzinfo=UTC)
    for parse, text in ((times.parse, "sunday 02:30"), (times.parse_past, "2026-10-25 02:30")):
        assert "2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00" in refusal(parse, text, saturday)
    assert times.parse_past("2026-10-25 02:30:00.000 CEST", NOW) == datetime(2026, 10, 25, 0, 30, tzinfo=UTC)
    assert times.parse_past("2026-10-25 02:30:00.000 CET", NOW) == datetime(2026, 10, 25, 1, 30, tzinfo=UTC)
    between = datetime(2026, 10, 25, 1, tzinfo=UTC)
    assert times.parse_past("02:30", between) == datetime(2026, 10, 25, 0, 30, tzinfo=UTC)
    assert times.parse("02:30", between) == datetime(2026, 10, 25, 1, 30, tzinfo=UTC)


def test_a_date_without_a_year_is_the_last_or_the_nearest_one():
    assert times.parse_past("Jan 3 03:00 UTC", NOW) == datetime(2026, 1, 3, 3, tzinfo=UTC)
    assert times.parse("Jan 3 03:00 UTC", NOW) == datetime(2027, 1, 3, 3, tzinfo=UTC)


def test_an_offset_after_a_date_is_not_taken_for_the_time_of_day():
    assert times.parse_past("2026-12-13-03:00", NOW) == MOMENT


@pytest.mark.parametrize("text", ["1M", "-12M", "1 M ago", "1y6M", "1.5M", "+1M", "in 1M"])
def test_a_capital_m_may_be_a_month(text):
    assert "is ambiguous" in refusal(times.parse_past, text) and "is ambiguous" in refusal(times.parse, text)


@pytest.mark.parametrize(("text", "minutes"), [("1m", 1), ("1 MIN", 1), ("1H30M", 90), ("1month", 30 * 24 * 60)])
def test_minutes_and_months_that_are_clear(text, minutes):
    assert (NOW - times.parse_past(text, NOW)).total_seconds() // 60 == minutes


def test_a_refusal_names_its_cause():
    assert "is the name of a backup" in refusal(times.parse_past, "20261213-030000F_20261214-030000I")
    assert '"XYZT" is no known time zone' in refusal(times.parse_past, "2026-12-13 03:00:00.123 XYZT")


def test_a_recovery_target_is_printed_with_its_fraction():
    target = times.parse_past("2026-12-13 03:00:00.123 UTC", NOW)
    assert times.parse_past(times.to_exact_text(target), NOW) == target
    assert times.to_exact_text(MOMENT) == "2026-12-13T03:00:00+00:00"
