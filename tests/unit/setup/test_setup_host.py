"""host: root writes into a directory of the cluster's owner, and follows no link there."""

import getpass
from pathlib import Path

import pytest

from pgctl.config.layout import Layout
from pgctl.primitives.errors import PgctlError
from pgctl.setup.system.host import Worker
from pgctl.setup.system.steps import File, Generate, SaveCopy

STEPS = {
    "a file": lambda path: File(path, "new\n"),
    "a generated file": lambda path: Generate((path,), "a key", lambda _: ("new\n",)),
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


def test_a_step_that_fails_leaves_no_file(tmp_path: Path) -> None:
    step = Generate((str(tmp_path / "host.crt"),), "a certificate", lambda _, text: (text,), (str(tmp_path / "host.csr"),))
    with pytest.raises(PgctlError, match=r"cannot read .*host\.csr"):
        worker(tmp_path).run([step])
    assert list(tmp_path.iterdir()) == []


def test_generated_files_are_kept_only_if_all_exist(tmp_path: Path) -> None:
    key, request = tmp_path / "host.key", tmp_path / "host.csr"
    key.write_text("left by an interrupted run")
    for text in ("first", "second"):
        worker(tmp_path).run([Generate((str(key), str(request)), "a key", lambda _, text=text: (text, text))])
        assert key.read_text() == request.read_text() == "first"


def test_every_version_of_a_foreign_file_is_kept_once(tmp_path: Path) -> None:
    original = tmp_path / "pg_hba.conf"
    worker(tmp_path).run([SaveCopy(str(original))])
    for content in (b"caf\xe9\r\n", b"second", b"second"):
        original.write_bytes(content)
        original.chmod(0o640)
        worker(tmp_path).run([SaveCopy(str(original))])
    copies = {each.name: (each.read_bytes(), each.stat().st_mode & 0o777) for each in tmp_path.glob("*.conf.*")}
    assert copies == {"pg_hba.conf.before-pgctl": (b"caf\xe9\r\n", 0o640), "pg_hba.conf.before-pgctl.2": (b"second", 0o640)}
