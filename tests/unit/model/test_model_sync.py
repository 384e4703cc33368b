"""synchronous_standby_names as value and as text."""

import pytest

from pgctl.model.stored.sync import (
    PLACEHOLDER,
    SyncNames,
    is_shown_as,
    name_collision,
    name_error,
    parse_sync_names,
    show_sync_names,
)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("", SyncNames()),
        ("a", SyncNames(frozenset("a"), 1)),
        ('"a"', SyncNames(frozenset("a"), 1)),
        ("a, b", SyncNames(frozenset("ab"), 1)),
        ('2 ("a","b")', SyncNames(frozenset("ab"), 2)),
        ("FIRST 1 (a, b)", SyncNames(frozenset("ab"), 1)),
        ("any 2 (a,b,c)", SyncNames(frozenset("abc"), 2, True)),
        ('ANY 1 ("x""y","with, comma")', SyncNames(frozenset({'x"y', "with, comma"}), 1, True)),
        ("*", SyncNames(frozenset({PLACEHOLDER}), 1)),
        ("3 (a,b)", SyncNames(frozenset("ab"), 2)),
    ],
)
def test_reads_what_postgresql_would(text: str, value: SyncNames) -> None:
    assert parse_sync_names(text) == value


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (SyncNames(), ""),
        (SyncNames(frozenset("a"), 1), '"a"'),
        (SyncNames(frozenset("ba"), 2), '2 ("a","b")'),
        (SyncNames(frozenset("a"), 1, True), 'ANY 1 ("a")'),
        (SyncNames(frozenset({'x"y', "b"}), 1, True), 'ANY 1 ("b","x""y")'),
    ],
)
def test_writes_it_sorted_and_quoted(value: SyncNames, text: str) -> None:
    assert show_sync_names(value) == text
    assert parse_sync_names(text) == value


@pytest.mark.parametrize(
    ("name", "shown", "fits"),
    [
        ("a", "a", True),
        ("a", "b", False),
        ("n" * 70, "n" * 63, True),
        ("größe", "gr????e", True),
        ("größe", "gr\\xc3\\xb6\\xc3\\x9fe", True),
    ],
)
def test_a_standby_as_its_server_shows_it(name, shown, fits):
    assert is_shown_as(name, shown) is fits
    assert bool(name_error(name)) is not name.isascii()


def test_a_long_name_is_written_and_compared_as_postgresql_cuts_it():
    host = "db-1." + "x" * 60
    assert name_error(host) is None and "comma" in name_error("a,b")
    assert show_sync_names(SyncNames(frozenset({host}), 1)) == f'"{host[:63]}"'
    assert name_collision(host, ["a", host, f"{host}.example"]) == f"{host}.example"
    assert name_collision(host, ["a", host, "db-2." + "x" * 60]) is None
