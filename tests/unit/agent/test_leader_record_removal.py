"""A leader record counts as removed only if the disk has said so."""

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from pgctl.agent.shared.leader_record import LeaderRecordFile
from pgctl.model.server import agent_files
from pgctl.primitives.errors import ServerError


def test_a_file_that_cannot_be_examined_is_not_taken_for_absent(tmp_path, monkeypatch):
    (tmp_path / agent_files.LEADER_RECORD.name).touch()
    with monkeypatch.context() as patch:
        patch.setattr(Path, "exists", lambda path: os.path.exists(str(path)))  # as from Python 3.14 on
        patch.setattr(os, "stat", Mock(side_effect=OSError(errno.EIO, "Input/output error")))
        with pytest.raises(ServerError, match=agent_files.LEADER_RECORD.name):
            LeaderRecordFile(tmp_path).remove()


def test_a_read_only_disk_without_the_file_needs_no_removal(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "unlink", Mock(side_effect=OSError(errno.EROFS, "Read-only file system")))
    monkeypatch.setattr(os, "fsync", Mock())
    LeaderRecordFile(tmp_path).remove()
    os.fsync.assert_called_once()
