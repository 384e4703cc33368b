"""What the scripts share does what its comment says: it is run by `sh`, as they run it."""

import subprocess
import sys

import pytest

from tests.checks.source import ROOT


def test_of_an_active_virtual_environment_the_python_is_taken_that_made_it() -> None:
    assert sys.prefix != sys.base_prefix, "the tests run in a virtual environment"
    found = subprocess.run(
        ["sh", "-c", '. scripts/lib.sh; interpreter "$1"', "sh", sys.executable],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    ).stdout.strip()
    where = subprocess.run(
        [found, "-c", "import sys; print(sys.prefix, sys.base_prefix)"], capture_output=True, text=True, check=True
    ).stdout.split()
    assert where == [sys.base_prefix, sys.base_prefix]


@pytest.mark.parametrize(
    ("last", "copy", "original", "then"),
    [
        ("", "a", "", "a"),
        ("a", "b", "a", "b"),
        ("a", "", "a", ""),
        ("a", "a", "a", "a"),
        ("a", "b", "somebody's", "somebody's"),
        ("a", "", "somebody's", "somebody's"),
        ("a", "a", "", ""),
    ],
)
def test_a_change_of_the_copy_reaches_the_original_unless_that_has_changed(tmp_path, last, copy, original, then) -> None:
    """As demo.sh has it for root's configuration file; an empty text is a file that is not there."""
    files = {"copy": copy, "home/original": original, "last": last}
    (tmp_path / "home").mkdir()
    for name, text in files.items():
        if text:
            (tmp_path / name).write_text(text)
    script = '. scripts/lib.sh; cd "$1"; carry_over copy home/original last; carry_over copy home/original last'
    subprocess.run(["sh", "-euc", script, "sh", tmp_path], cwd=ROOT, check=True)
    found = tmp_path / "home/original"
    assert (found.read_text() if found.exists() else "") == then
