"""The operator's own configuration file, read with all that it includes."""

from pathlib import Path

import pytest

from pgctl.postgresql.config import config_text, own_file
from pgctl.primitives.errors import ServerError


def test_lines_come_in_the_order_in_which_they_count(tmp_path: Path) -> None:
    (tmp_path / "conf.d").mkdir()
    for name, text in {
        "main.conf": "Work_Mem=1MB # small\ninclude_if_exists = 'no.conf'\nINCLUDE_DIR 'conf.d'\nlog_timezone 'It''s'",
        "conf.d/b.conf": "a.b = 2",
        "conf.d/a.conf": "include '../other'",
        "conf.d/.hidden.conf": "a.b = 3",
        "conf.d/notes": "a.b = 4",
        "other": "a.b = 1",
    }.items():
        (tmp_path / name).write_text(text)
    found = [(line.path.name, line.number, line.name, line.value) for line in own_file.lines(tmp_path / "main.conf")]
    assert found == [
        ("main.conf", 1, "work_mem", "1MB"),
        ("other", 1, "a.b", "1"),
        ("b.conf", 1, "a.b", "2"),
        ("main.conf", 4, "log_timezone", "It's"),
    ]


def test_what_cannot_be_included_is_a_fault_of_its_line(tmp_path: Path) -> None:
    main = tmp_path / "main.conf"
    main.write_text("include 'missing'\ninclude_dir 'nowhere'\n")
    missing, nowhere, _ = own_file.lines(main)
    assert "there is no file" in missing.fault and "could not read" in nowhere.fault
    main.write_text("include 'main.conf'\n")
    assert [line.fault for line in own_file.lines(main) if line.fault] == ["files include each other too deeply"]
    with pytest.raises(ServerError):
        list(own_file.lines(tmp_path / "missing"))


def test_a_message_is_matched_to_its_line(tmp_path: Path) -> None:
    main = tmp_path / "main.conf"
    main.write_text("work_men = 1\njit = maybe\n")
    lines = tuple(own_file.lines(main))
    unknown = ['LOG:  unrecognized configuration parameter "work_men" in file "/proc/1/fd/3" line 1']
    assert list(own_file.rejected_lines(unknown, lines, [0, 1, 2])) == [0]
    value = ['LOG:  parameter "jit" requires a Boolean value']
    assert own_file.rejected_lines(value, lines, [1, 2])[1].reason == f'requires a Boolean value, in "{main}" line 2'


@pytest.mark.parametrize("value", ["cp /archive/%f %p\n", "it's \\n", ""])
def test_a_written_value_is_read_back_unchanged(value: str) -> None:
    assert own_file.read_line(config_text.assignments({"a.b": value}).strip(), Path(), 1).value == value


def test_escapes_are_read_as_the_server_reads_them() -> None:
    assert own_file.read_line(r"a.b = '\t\101\1011\'\x'", Path(), 1).value == "\tAA1'x"
