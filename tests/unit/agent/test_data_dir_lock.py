"""Two agents never share a data directory."""

import fcntl
import os
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from pgctl.agent.system import data_dir_lock
from pgctl.config.sections import PostgresSection
from pgctl.postgresql.instance import Instance
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.units import Seconds


def held(data_dir: Path) -> AbstractContextManager[None]:
    return data_dir_lock.held(Instance(PostgresSection(data_dir=str(data_dir)), "prod", "a", SystemClock(), {}), Seconds(0))


def is_locked(path: Path) -> bool:
    """As a process finds it that shares only the file system."""
    file = os.open(path, os.O_RDONLY)
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(file)
    return False


def test_a_second_claim_is_refused_and_names_the_first(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with held(data), pytest.raises(ConfigError, match=f"its process is {os.getpid()}"), held(data):
        pass


def test_another_spelling_of_the_path_is_the_same_directory(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(tmp_path)
    again = tmp_path / "link" / "." / "data"
    with held(tmp_path / "data"), pytest.raises(ConfigError, match="another agent looks after"), held(again):
        pass


def test_a_claim_ends_with_its_holder(tmp_path: Path) -> None:
    with held(tmp_path / "data"):
        pass
    with held(tmp_path / "data"), held(tmp_path / "other"):
        pass


def test_a_directory_that_does_not_exist_yet_or_is_replaced_is_locked_beside_it(tmp_path: Path) -> None:
    data = tmp_path / "volume" / "data"
    with held(data):
        assert not data.exists() and is_locked(data.with_name("data.lock"))
    assert not is_locked(data.with_name("data.lock"))


def test_the_directory_itself_is_locked_and_stays_empty(tmp_path: Path) -> None:
    """Under another path, as in a container that mounts only this directory."""
    data = tmp_path / "data"
    data.mkdir()
    with held(data):
        mounted = data.rename(tmp_path / "mounted")
        with pytest.raises(ConfigError, match=r"another agent looks after.*another container"), held(mounted):
            pass
        assert os.listdir(mounted) == []
