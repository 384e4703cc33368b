"""Each of the agent's files is treated as its row says."""

import os

import pytest

from pgctl.model.server import agent_files
from pgctl.model.server.agent_files import Copied, FailedWrite, Unreadable
from pgctl.postgresql import kept_files
from pgctl.postgresql.config import recovery_target, yield_mark
from pgctl.postgresql.operations import host_files
from pgctl.primitives.errors import ServerError
from tests.released_files import instance

each_file = pytest.mark.parametrize("file", [*agent_files.OF_MEMBERSHIP, agent_files.PLACES], ids=lambda file: file.name)


@pytest.fixture
def data(tmp_path):
    (tmp_path / "data/pg_wal").mkdir(parents=True)
    return tmp_path / "data"


@each_file
def test_a_file_that_can_be_neither_read_nor_written(data, file, caplog):
    kept_files.path(data, file).mkdir()
    if file.unreadable is Unreadable.RAISES:
        with pytest.raises(ServerError, match="could not read"):
            kept_files.exists(data, file)
    else:
        assert kept_files.exists(data, file) == (file.unreadable is Unreadable.BINDS)
    if file.failed_write is FailedWrite.RAISES:
        with pytest.raises(ServerError, match="could not"):
            kept_files.write(data, file, "text")
    else:
        assert not kept_files.write(data, file, "text")
    assert any(record.levelname == "WARNING" for record in caplog.records) == (file.failed_write is FailedWrite.WARNS)


def test_only_a_change_is_written(data):
    changes = [kept_files.write(data, agent_files.NAMES, content) for content in ({"a": 1}, {"a": 1}, {"a": 2}, None, None)]
    assert changes == [True, False, True, True, False]


def test_a_mark_that_cannot_even_be_looked_up_still_binds(data):
    data.with_name("loop").symlink_to("loop")
    assert yield_mark.read(data.with_name("loop"))


@pytest.mark.parametrize("text", ["", "\0\0\0", "[]", "{}"])
def test_a_damaged_recovery_target_does_not_release_the_data(data, text):
    kept_files.write(data, agent_files.RECOVERY_TARGET, text)
    with pytest.raises(ServerError, match="is damaged"):
        recovery_target.target_time(data)


@pytest.mark.parametrize("is_new_cluster", [False, True])
def test_copied_data_keep_what_is_true_of_them_and_lose_the_marks_of_their_source(data, is_new_cluster):
    for file in agent_files.OF_MEMBERSHIP:
        kept_files.write(data, file)
    kept_files.remove_copied(data, is_new_cluster=is_new_cluster)
    left = set(os.listdir(data))
    assert left >= {"pgctl.resetwal.json", "pgctl.held-back", "pgctl.yields.json", "copy.signal", "restore.target"}
    assert not left & {"keep.diverged", "pgctl.leader.json", "recovery.target", "patroni.dynamic.json", "pgctl.to-replace"}
    assert ("pgctl.names.json" in left) != is_new_cluster


def test_a_hosts_own_file_replaces_that_of_the_source(data):
    (file,) = (file for file in agent_files.ALL if file.copied is Copied.HOSTS_OWN)
    (data / file.name).write_text("# ours\n")
    host_files.save(instance(data.parent))
    (data / file.name).write_text("# theirs\n")
    host_files.restore(instance(data.parent))
    assert (data / "pg_hosts.conf").read_text() == "# ours\n"
