"""A data directory that the agent's user may not read is named, with the command that fixes it."""

import os
import re
import shlex
from types import SimpleNamespace

import pytest

from pgctl.agent.system import data_dir_lock
from pgctl.postgresql import data_check
from pgctl.primitives.errors import ServerError


@pytest.fixture
def data_dir(tmp_path):
    data_dir = tmp_path / "new disk" / "data"
    (data_dir / "global").mkdir(parents=True)
    (data_dir / "global/pg_control").touch()
    (tmp_path / "wal").mkdir()
    (data_dir / "pg_wal").symlink_to(tmp_path / "wal")
    return data_dir


def test_a_readable_or_missing_directory_passes(data_dir):
    data_check.require_access(data_dir)
    data_check.require_access(data_dir / "not" / "there")


@pytest.mark.parametrize(
    ("denied", "is_own", "program", "target"),
    [
        (".", False, "chown", "."),
        ("global", False, "chown", "."),
        ("global/pg_control", True, "chmod", "."),
        ("pg_wal", False, "chown", "pg_wal"),
        ("..", False, "chmod", ".."),
    ],
)
def test_the_hint_names_the_command(data_dir, monkeypatch, denied, is_own, program, target):
    uid = os.getuid()
    with monkeypatch.context() as patch:
        patch.setattr(os, "getuid", lambda: uid if is_own else uid + 1)
        patch.setattr(os, "access", lambda path, _: path.resolve() != (data_dir / denied).resolve())
        with pytest.raises(ServerError, match="cannot be read") as raised:
            data_check.require_access(data_dir)
    words = shlex.split(re.search("`(.*)`", raised.value.hint)[1])
    assert (words[0], words[-1]) == (program, str((data_dir / target).resolve()))


def test_an_agent_refuses_to_start_on_it(data_dir, monkeypatch):
    monkeypatch.setattr(os, "access", lambda path, _: path != data_dir / "global")
    with pytest.raises(ServerError, match="cannot be read"), data_dir_lock.held(SimpleNamespace(data_dir=data_dir)):
        pass
