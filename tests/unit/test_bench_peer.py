"""The table beside Patroni: a wait that was given up, or a row that failed, never reads as a good figure."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from bench.peer import install, table
from bench.peer.client import Client, Commit
from bench.peer.column import Column
from bench.peer.rows import LABELS
from bench.peer.table import Figure
from pgctl.model.settings.settings_table import NEW_CLUSTER
from tests.chaos import busy

CAPPED = Figure(60, is_capped=True)


@pytest.mark.parametrize(
    ("cell", "text"),
    [
        ([Figure(0.337)], "0.34 s"),
        ([Figure(3165.2, "")], "3165"),
        ([Figure(12.4, remark="by a rewind")], "12 s, by a rewind"),
        ([Figure(3), Figure(1), Figure(2)], "2 s (1 to 3)"),
        ([CAPPED], "more than 60 s"),
        ([Figure(1), Figure(2), CAPPED], "2 s (1 to more than 60)"),
        ([Figure(1), None], "1 s, 1 of 2 failed"),
        ([None], "failed"),
    ],
)
def test_a_cell_shows_all_that_is_known(cell, text):
    assert table.show(cell) == text


def test_a_ratio_needs_both_figures():
    assert table.ratio([Figure(0.6), None], [Figure(0.15)]) == 4
    assert [table.ratio([Figure(1)], other) for other in ([], [None], [Figure(0)])] == [None] * 3


def test_an_outage_that_has_not_ended_is_a_lower_bound():
    client = Client()
    client.commits += [Commit(0, 0, "db1", "early"), Commit(20, 1, "db1", "early")]
    client.watch_from_now()
    assert client.downtime(25) == Figure(5, is_capped=True)
    assert client.resumption() is None
    client.commits.append(Commit(27, 2, "db1", "late"))
    assert client.downtime(27.1) == Figure(7)
    assert client.resumption().id == 2


def test_the_rows_after_a_failed_one_get_a_new_cluster():
    clusters = (
        SimpleNamespace(heal=lambda: None, command=lambda _, program=program: [program]) for program in ("false", "true")
    )
    column = Column("pgctl")
    column.measure(["list", "help"], lambda: nullcontext(next(clusters)))
    *_, failed, measured = table.markdown(LABELS, {"pgctl": column.cells}).splitlines()
    assert column.has_failed
    assert failed == "| `list` | failed |"
    assert measured.startswith("| `--help` | ") and measured.endswith(" s |")


def test_a_cluster_that_does_not_start_fails_its_rows():
    def start():
        raise TimeoutError

    column = Column("pgctl")
    column.measure(["list", "help"], start)
    assert column.cells == {"`list`": [None], "`--help`": [None]}


def test_both_tools_get_the_servers_of_setup(tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/PG_VERSION").write_text("15\n")
    ours, theirs = (
        install.agent_document(tool, "db1", tmp_path, busy.FULL)["bootstrap"]["dcs"] for tool in ("pgctl", "patroni")
    )
    parameters = ours["postgresql"]["parameters"]
    assert NEW_CLUSTER.items() <= ours.items()
    assert theirs["synchronous_mode"] and theirs["postgresql"]["parameters"] == parameters
    assert parameters["ssl"]
    assert int(parameters["shared_buffers"].removesuffix("MB")) > busy.FULL.dirty_mib
