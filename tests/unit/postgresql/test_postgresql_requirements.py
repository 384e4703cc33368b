"""Libraries that a server is to load: which of them are there."""

from pathlib import Path

import pytest

from pgctl.postgresql import pg_options
from pgctl.postgresql.config import requirements


@pytest.mark.parametrize(
    ("value", "used"),
    [
        ("a, b", None),
        ("a,c", "a"),
        ("c", ""),
        ('"a",$libdir/b,$libdir/plugins/b.so', '"a",$libdir/b'),
        ("{}/b.so", None),
        ("elsewhere", None),
    ],
)
def test_libraries_that_are_not_installed(value: str, used: str | None, tmp_path: Path) -> None:
    for name in ("lib/a.so", "lib/b.so", "more/elsewhere.so"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    given = {"shared_preload_libraries": value.format(tmp_path / "lib")}
    options = pg_options.merge({}, {"parameters": given})
    found = requirements.missing_libraries(options, ["$libdir", str(tmp_path / "more")], str(tmp_path / "lib"))
    assert [each.used for each in found] == ([] if used is None else [used.replace('"', "")])


@pytest.mark.parametrize(("major", "rejected"), [(18, ["wal_level"]), (19, [])])
def test_a_logical_slot_needs_wal_level_logical_only_before_postgresql_19(tmp_path, major, rejected):
    (tmp_path / "PG_VERSION").write_text(f"{major}\n")
    slot = tmp_path / "pg_replslot" / "feed"
    slot.mkdir(parents=True)
    (slot / "state").write_bytes(bytes(80) + b"\x05\x05\x05\x05")
    options = pg_options.merge({}, {"parameters": {"wal_level": "replica"}})
    assert [each.name for each in requirements.unmet_by_slots(tmp_path, options)] == rejected
