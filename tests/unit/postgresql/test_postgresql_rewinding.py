"""Data that pg_rewind left half changed are not started, and others in their place are."""

import pytest

from pgctl.model.wal.timelines import Parting
from pgctl.postgresql.operations import remove_data
from pgctl.postgresql.process import rewinding
from pgctl.primitives.errors import ServerError
from tests.permissions import FOR_PRESENT_DATA


@pytest.fixture
def data(tmp_path):
    (tmp_path / "data" / "global").mkdir(parents=True)
    (tmp_path / "data" / "global" / "pg_control").touch()
    return tmp_path / "data"


def test_data_may_be_started_unless_a_rewind_was_cut_short(data):
    rewinding.check(data)
    rewinding.mark(data, 3)
    with pytest.raises(ServerError, match="a rewind of the data was cut short") as refused:
        rewinding.check(data)
    assert "pgctl reinit" in refused.value.hint
    rewinding.unmark(data)
    rewinding.check(data)


def test_the_mark_is_for_these_data_alone(data):
    rewinding.mark(data, 3)
    other = data / "global" / "copy"
    other.touch()
    other.replace(data / "global" / "pg_control")
    rewinding.check(data)


def test_another_server_cannot_finish_the_rewind(data):
    """It may share more of the log here, and would leave in place what the first had changed."""
    rewinding.mark(data, 3)
    assert rewinding.parting(data, 3) is Parting.SEEN_BY_REWIND
    assert rewinding.parting(data, 4) is Parting.HALF_REWOUND


def test_a_mark_without_a_timeline_counts(data):
    """As earlier agents wrote it."""
    rewinding.mark(data, 3)
    mark = next(path for path in data.parent.iterdir() if path != data)
    mark.write_text(mark.read_text().split()[0])
    assert rewinding.was_interrupted(data)
    assert rewinding.parting(data, 3) is Parting.HALF_REWOUND


def test_the_mark_goes_with_the_data(data):
    """A file system may give the next pg_control the same number."""
    rewinding.mark(data, 3)
    remove_data.remove(data, "a test", FOR_PRESENT_DATA)
    assert list(data.parent.iterdir()) == [data]
