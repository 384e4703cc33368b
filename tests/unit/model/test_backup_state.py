"""The document `backup`."""

import pytest

from pgctl.model.features import backups
from pgctl.model.features.backups import BackupState, RepositoryState, Run
from pgctl.model.values import json_values


def test_it_is_read_as_it_was_written():
    state = RepositoryState(
        "s3://b/p",
        5.5,
        gaps=("one",),
        test_requested=True,
        runs=3,
        last_test=Run("restore test", "b", 1, 4, "F", 9, number=3),
    )
    both = BackupState(state, RepositoryState("/far", running=Run("full", "a", 2)))
    assert backups.read(json_values.dump(backups.to_mapping(both))) == both
    assert backups.to_mapping(BackupState(state)) == backups.to_mapping(state), "the first one stands where it always did"
    assert backups.to_mapping(BackupState()) == {}


@pytest.mark.parametrize("text", ["", "[]", '{"running": 3, "checked_at": "soon", "gaps": {}, "last_test": {}}'])
def test_a_broken_one_is_empty(text):
    assert backups.read(text) == BackupState()


def test_failed_runs_and_holes_fail_the_check_of_a_cluster_and_earlier_gaps_do_not():
    state = RepositoryState(
        "/r", hole="a hole", gaps=("old",), last_attempt=Run("full", "a"), last_test=Run("", "b", error="bad")
    )
    assert [each.kind for each in state.problems] == ["hole", "restore_test"]
    assert tuple(problem.text for problem in BackupState(state).problems) == (
        "a hole",
        "the last restore test failed on b: bad",
    )


@pytest.mark.parametrize(
    ("installed", "major", "needed"),
    [
        ("2.45", 15, None),
        ("2.45", 17, "2.53.1"),
        ("2.53", 17, "2.53.1"),
        ("2.55.1", 18, None),
        ("2.59.0", 19, "2.59.1"),
        ("2.60dev", 19, None),
    ],
)
def test_which_pgbackrest_knows_a_major_version(installed, major, needed):
    assert backups.pgbackrest_needed(installed, major) == needed
