"""When the leader checks a repository, and how it treats a server whose archiving is just being set up."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from pgctl.backup import repository
from pgctl.backup.agent import repository_checks
from pgctl.backup.postgresql import pgbackrest
from pgctl.backup.postgresql.pgbackrest import Archiver
from pgctl.ha.types.view import View
from pgctl.model.features.backups import Ordinal, RepositoryState
from pgctl.model.wal.timelines import TimelineHistory
from tests.unit.agent import snapshots
from tests.unit.dcs.manual_clock import ManualClock


@pytest.fixture
def handle(tmp_path, monkeypatch):
    """The first repository on a primary whose slow pass has nothing to do."""
    clock = ManualClock()
    server = replace(snapshots.primary(), history=TimelineHistory(1))
    instance = Mock(clock=clock, data_dir=tmp_path, wal_dir=tmp_path, cancelled=bool, after=lambda s: clock.time + s)
    made = Mock(ordinal=Ordinal.FIRST, services=Mock(clock=clock), instance=lambda: instance)
    made.view.return_value = View(clock.now(), clock.wall(), snapshots.host(), server, snapshots.cluster("a"))
    made.state.return_value = RepositoryState("/r")
    made.update = lambda change: change(made.state())
    made.survey.step.return_value = False
    made.period_end.correct = lambda _, contents, **__: contents
    monkeypatch.setattr(repository_checks, "is_primary", lambda _: True)
    return made


def test_a_symptom_that_begins_or_ends_brings_the_next_check_forward(handle, monkeypatch):
    monkeypatch.setattr(repository_checks, "check", check := Mock())
    checks = repository_checks.RepositoryChecker(handle, None)

    def is_checked(after, archive_failure=""):
        view = handle.view()
        handle.view.return_value = replace(view, server=replace(view.server, archive_failure=archive_failure))
        handle.services.clock.time += after
        check.reset_mock()
        checks.tick()
        return check.called

    assert [is_checked(after) for after in (0, 300, 100)] == [True, True, False]
    assert [is_checked(after, "a segment") for after in (3, 3, 30)] == [True, False, True]
    assert [is_checked(after) for after in (1, 1, 100)] == [False, True, False]


@pytest.mark.parametrize(("reloaded_after", "is_reported"), [(2, False), (60, True)])
def test_an_archive_command_that_is_about_to_be_loaded_is_no_problem(handle, monkeypatch, reloaded_after, is_reported):
    reloaded_at = handle.services.clock.time + reloaded_after

    def read_archiver(instance):
        return Archiver("on", repository.ARCHIVE_COMMAND if instance.clock.time >= reloaded_at else "", "", "")

    monkeypatch.setattr(pgbackrest, "read_archiver", read_archiver)
    monkeypatch.setattr(pgbackrest, "switch_wal", Mock())
    for name in ("kinds", "ensure_current_archive", "history_record", "Histories"):
        monkeypatch.setattr(repository_checks, name, Mock())
    monkeypatch.setattr(repository_checks, "contents", Mock(read_restorable=lambda *_: None))
    state, _ = repository_checks.check(handle, handle.view())
    assert ("archive_command is not" in state.archiving_error) == is_reported
