"""The data of a former major version, which a rebuild has set aside."""

import os

from pgctl.postgresql.operations import set_aside
from pgctl.upgrade.postgresql import directories
from tests.unit.postgresql import data_directory
from tests.unit.postgresql.data_directory import NOW

data = data_directory.data


def test_a_former_version_is_removed_with_all_that_came_along(data):
    kept = set_aside.rename(data, "it has been upgraded", NOW, "pg15")
    assert directories.former_data_dirs(data) == [kept]
    directories.remove_former_data(kept)
    assert sorted(os.listdir(data.parent)) == ["data", "space", "wal"] and os.listdir(data.parent / "space") == ["PG_13_1"]
