"""When the mark of data that yield is written and removed."""

import pytest

from pgctl.ha.replication import yielding
from pgctl.ha.types.effects import Answer, EffectOutcome, MarkData, WriteUpgrade
from pgctl.model.features.upgrade import UpgradePlan
from pgctl.postgresql.config import yield_mark
from tests.scenarios import reader
from tests.scenarios.reader import IDENTIFIER, UPGRADED

OLD, OLD_MARKED = 'server down control "shut down"', 'server down control "shut down" yields'
NEW, NEW_MARKED = 'server down upgraded control "shut down"', 'server down upgraded control "shut down" yields'


@pytest.mark.parametrize(
    ("lines", "change"),
    [
        (["host a", OLD, "upgrade upgraded first b"], MarkData(UPGRADED)),
        (["host b", NEW, "upgrade published first b by a"], MarkData(IDENTIFIER)),
        (["host b", NEW_MARKED, "upgrade upgraded first b by a"], MarkData("")),
        (["host a", OLD_MARKED, "upgrade following first b fault"], MarkData("")),
        (["host a", OLD_MARKED, "upgrade following first b"], None),
        (["host a", OLD_MARKED, "cluster unreadable"], None),
        (["host a", OLD_MARKED, "cluster initialize none"], None),
        (["host a", OLD_MARKED], None),
        (["host a", OLD_MARKED, "member c primary", "leader c"], MarkData("")),
        (["host a", NEW, "upgrade upgrading"], None),
        (["host a", NEW], None),
    ],
    ids=[
        "replaced", "subscriber", "handed over to", "given up", "handover in doubt", "no DCS", "emptied DCS",
        "DCS from before the upgrade", "another serves the same data", "after pg_upgrade", "another cluster's",
    ],
)  # fmt: skip
def test_the_mark_follows_what_the_dcs_proves(lines, change):
    assert yielding.due_change(reader.read(lines)) == change


def test_only_a_first_handover_that_has_certainly_failed_removes_the_mark():
    mark, handover = MarkData(UPGRADED), WriteUpgrade(UpgradePlan(), 1)
    failed = Answer(EffectOutcome.UNKNOWN, may_arrive_later=False)
    assert yielding.undo((mark, handover), failed) == MarkData("")
    assert yielding.undo((mark, handover), Answer(EffectOutcome.UNKNOWN)) is None
    assert yielding.undo((handover,), failed) is None


def test_the_file_keeps_its_format(tmp_path):
    yield_mark.write(tmp_path, UPGRADED)
    assert (tmp_path / "pgctl.yields.json").read_text() == f'{{"pgctl format 1": {{}}, "to": "{UPGRADED}"}}'
    assert yield_mark.read(tmp_path) == UPGRADED
    yield_mark.write(tmp_path, "")
    assert yield_mark.read(tmp_path) == ""


@pytest.mark.parametrize("content", [b"", b"\xff", b"[]", b'{"pgctl format 2": {}}'])
def test_a_mark_that_cannot_be_read_still_binds(tmp_path, content):
    (tmp_path / "pgctl.yields.json").write_bytes(content)
    assert yield_mark.read(tmp_path)
