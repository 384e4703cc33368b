"""host: root writes into a directory of the cluster's owner, and follows no link there."""

import getpass
from pathlib import Path

import pytest

from pgctl.primitives.errors import PgctlError
from pgctl.setup.host import Worker
from pgctl.setup.layout import Layout
from pgctl.setup.steps import Command, File

STEPS = {
    "a file": lambda path: File(path, "new\n"),
    "a command's file": lambda path: Command(("sh", "-c", 'echo new >"$0"', path), makes=(path,)),
    "a command's output": lambda path: Command(("echo", "new"), makes=(path,), output=path),
}


def worker(directory: Path) -> Worker:
    return Worker(Layout(str(directory), owner=getpass.getuser()))


@pytest.mark.parametrize("step", STEPS.values(), ids=STEPS)
def test_a_link_in_the_place_of_the_unfinished_file_is_not_followed(tmp_path: Path, step) -> None:
    other, made = tmp_path / "other", tmp_path / "etc" / "host.key"
    other.write_text("old\n")
    made.parent.mkdir()
    Path(f"{made}.new").symlink_to(other)
    worker(made.parent).run([step(str(made))])
    assert (other.read_text(), made.read_text(), made.stat().st_mode & 0o777) == ("old\n", "new\n", 0o600)
    assert list(made.parent.iterdir()) == [made]


def test_a_command_that_fails_leaves_no_file(tmp_path: Path) -> None:
    made = str(tmp_path / "host.key")
    with pytest.raises(PgctlError, match="failed"):
        worker(tmp_path).run([Command(("sh", "-c", 'echo half >"$0"; false', made), makes=(made,))])
    assert list(tmp_path.iterdir()) == []
