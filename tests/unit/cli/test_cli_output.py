"""What people see of what others wrote: no control character reaches a terminal, and tables keep to its width."""

import json
import re

import pytest
import yaml

from pgctl.cli.output import formats, messages
from pgctl.cli.output.formats import NarrowLayout, Table
from pgctl.cli.views import cluster_view
from pgctl.cli.views.cluster_view import MemberRow
from pgctl.model.members.member import Member, MemberName, Tags
from tests.unit.cli.fake_cluster import FakeCluster

NASTY = "\x1b]0;owned\x07\x9b31m\u202e"


def is_clean(text: str) -> bool:
    return all(letter.isprintable() or letter == "\n" for letter in text)


@pytest.fixture
def nasty(prod: FakeCluster) -> FakeCluster:
    """Everything that a member or an operator may have written holds escape sequences."""
    prod.member(
        f"b{NASTY}",
        state=f"running{NASTY}",
        replication_state=None,
        tags={f"n{NASTY}": f"x{NASTY}\ny\tz"},
        pending_restart=True,
        pending_restart_reason={f"p{NASTY}": {"old_value": NASTY, "new_value": "2\n3"}},
        pgctl={"problems": [f"out of {NASTY}"]},
    )
    prod.put("history", [[1, 0x3000000, f"no {NASTY}\treason\nat all", f"2030{NASTY}", f"b{NASTY}"]])
    event = {
        "at": "2030-01-01T00:00:00Z",
        "what": f"race{NASTY}",
        "member": f"b{NASTY}\n",
        "by": NASTY,
        "why": f"{NASTY}\nx",
    }
    prod.put("events", {"events": [event], "seen": {"leader": "a"}})
    prod.put("failover", {"leader": NASTY, "member": NASTY, "scheduled_at": "2030-05-01T10:00:00+00:00"})
    answer = {"name": "a", "rule": NASTY, "sentence": f"s{NASTY}", "reason": f"\n{NASTY}", "role": NASTY, "state": NASTY}
    for name in ("a", f"b{NASTY}", "c"):
        prod.agent(name).answers["GET", "/explain"] = (200, {**answer, "problems": [NASTY], "last_failure": NASTY})
    return prod


@pytest.mark.parametrize(
    "command",
    [
        ("list",),
        ("list", "--check"),
        ("topology",),
        ("history",),
        ("history", "--events"),
        ("explain",),
        ("explain", "-v"),
        ("doctor",),
        ("restart",),
        ("switchover",),
        ("version", "prod"),
    ],
)
def test_escape_sequences_are_shown_and_not_obeyed(nasty: FakeCluster, command: tuple[str, ...]) -> None:
    for output_format in ("pretty", "json", "yaml", "tsv"):
        result = nasty.run(*command, "-f", output_format)
        assert "bug in pgctl" not in result.stderr
        shown = result.stdout.replace("\t", "") if output_format == "tsv" else result.stdout
        assert is_clean(shown) and is_clean(result.stderr)
        if output_format in ("pretty", "tsv") and command[0] in ("list", "topology", "history", "explain"):
            assert "\\x1b]0;owned\\x07\\x9b31m" in result.stdout


def test_programs_get_the_very_text(nasty: FakeCluster) -> None:
    for load, output_format in ((json.loads, "json"), (yaml.safe_load, "yaml")):
        names = [row["Member"] for row in load(nasty.run("list", "-f", output_format).stdout)]
        assert names == ["a", "b", f"b{NASTY}", "c"]


def test_a_row_of_tsv_is_one_line(nasty: FakeCluster) -> None:
    for command, rows in ((("list",), 4), (("history",), 1), (("history", "--events"), 1)):
        lines = nasty.run(*command, "-f", "tsv").stdout.split("\n")
        assert len(lines) == rows + 2 and lines[-1] == ""
        assert {line.count("\t") for line in lines[:-1]} == {lines[0].count("\t")}


# --- width ------------------------------------------------------------------------------------------------------------


def test_list_fits_a_terminal_of_80_columns_and_is_whole_in_a_pipe(prod: FakeCluster) -> None:
    reason = {"max_connections": {"old_value": "100", "new_value": "200"}}
    prod.member("b", tags={"datacentre": "north-east"}, pending_restart=True, pending_restart_reason=reason)
    for command in ("list", "topology"):
        with prod.terminal(command, COLUMNS="80") as terminal:
            assert terminal.end() == 0
        lines = terminal.shown.replace("\r", "").splitlines()
        assert max(map(len, lines)) <= 80
        assert [heading.strip() for heading in lines[1].split("|")][1:-1][:3] == ["Member", "Host", "Role"]
        assert "Restart" in lines[1] and "Lag" in lines[1]
        assert "Receive LSN" in prod.run(command).stdout and "datacentre" in prod.run(command).stdout
    with prod.terminal("list", COLUMNS="300") as terminal:
        terminal.end()
    assert "Receive LSN" in terminal.shown


def test_history_wraps_its_prose(prod: FakeCluster) -> None:
    for command in (("history",), ("history", "--events"), ("explain",)):
        with prod.terminal(*command, COLUMNS="80") as terminal:
            terminal.end()
        assert max(map(len, terminal.shown.replace("\r", "").splitlines())) <= 80


def test_what_is_least_needed_goes_first_and_comes_back_where_there_is_room() -> None:
    narrow = NarrowLayout(("A", "B", "C", "D"), optional_columns=((1,), (2,)), wrapped_column=3)
    table = Table(("Aaaa", "B", "C", "D"), (("1", "2" * 5, "3" * 20, "four words of prose"),), frozenset({2}), "", narrow)
    assert formats.fit(table, 100) is table
    assert formats.fit(table, 50).columns == ("A", "C", "D")
    assert formats.fit(table, 45).columns == ("A", "B", "D")
    found = formats.fit(table, 20)
    assert found.columns == ("A", "D") and found.rows == (("1", "four words\nof prose"),)


def test_prose_is_broken_between_words_and_a_command_stays_whole() -> None:
    hint = "hint: Run it again with `pgctl upgrade --check` and see."
    assert messages.wrap_line(hint, 40) == "hint: Run it again with\n    `pgctl upgrade --check` and see."
    assert messages.wrap_line(hint, 20).split() == hint.split()  # the command is longer than a line
    assert messages.wrap_line("+ a line of a difference", 10) == "+ a line of a difference"


def test_a_wide_letter_takes_two_columns() -> None:
    table = Table(("A", "B"), (("表" * 10, "x"),), narrow=NarrowLayout(optional_columns=((1,),)))
    assert formats.fit(table, 28).columns == ("A", "B") and formats.fit(table, 27).columns == ("A",)


# --- a deep tree ------------------------------------------------------------------------------------------------------


def test_a_cascade_of_ten_thousand_is_a_tree() -> None:
    standbys = [MemberRow(Member(MemberName(f"m{n}"), tags=Tags(replicatefrom=f"m{n - 1}"))) for n in range(1, 10_000)]
    rows = (MemberRow(Member(MemberName("m0")), leader=True), *reversed(standbys))
    placed = cluster_view.as_tree(rows)
    text = formats.draw(cluster_view.table(" T ", placed))
    assert [(row.name, row.depth) for row in placed] == [(f"m{n}", n) for n in range(10_000)]
    assert "+ m9999 (level 9999)" in text and "  + m1 " in text


def test_a_terminal_shows_in_colour_where_to_look() -> None:
    rows = (("pg1", "Leader", "running", "0"), ("Leader", "Replica", "silent", "745 MB"))
    drawn = formats.draw(Table(("Member", "Leader", "State", "Lag"), rows, frozenset({3})))
    shown = formats.highlight(drawn)
    assert "| Member | Leader " in shown, "a heading is none"
    assert "| \x1b[1;32mLeader\x1b[0m  | running" in shown
    assert "| \x1b[1;31msilent\x1b[0m " in shown
    assert "| \x1b[33m745 MB\x1b[0m |" in shown
    assert re.sub("\x1b\\[[0-9;]*m", "", shown) == drawn
