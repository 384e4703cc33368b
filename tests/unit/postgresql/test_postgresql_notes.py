"""The notes in a data directory are read again only when they may have changed, and no change is missed."""

from dataclasses import replace

import pytest

from pgctl.model.server import agent_files
from pgctl.model.server.server_state import Phase, Postmaster, ServerState
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.config import settings_copy
from pgctl.postgresql.server.notes import NotesReader
from tests.unit.agent.fakes import FakeClock

RUNNING = ServerState(Phase.STANDBY, postmaster=Postmaster(1, 1.0))


class Cycles:
    def __init__(self, instance):
        self.instance = replace(instance.at(instance.data_dir / "data"), clock=FakeClock())
        self.data_dir = self.instance.data_dir
        (self.data_dir / "pg_tblspc").mkdir(parents=True)
        settings_copy.write(self.data_dir, {"ttl": 30})
        self.reader = NotesReader()

    def read(self, after=3.0, server=RUNNING):
        self.instance.clock.sleep(after)
        return self.reader.read(self.instance, server)

    def at_rest(self):
        return [self.read() for _ in range(3)][-1]


@pytest.fixture
def cycles(instance):
    return Cycles(instance)


def test_unchanged_files_are_not_read_again_while_the_same_server_runs(cycles):
    notes = cycles.at_rest()
    assert cycles.read() is notes
    assert cycles.read(server=replace(RUNNING, postmaster=Postmaster(2, 2.0))) is not notes
    assert cycles.read(server=ServerState(Phase.DOWN)) is not cycles.read(server=ServerState(Phase.DOWN))


def test_a_new_file_an_edit_in_place_and_a_kept_copy_show_at_once(cycles):
    cycles.at_rest()
    kept_files.write(cycles.data_dir, agent_files.KEEP_DIVERGED)
    assert cycles.read(0).is_marked_to_set_aside
    cycles.at_rest()
    (cycles.data_dir / "patroni.dynamic.json").write_text('{"ttl": 120}')
    assert cycles.read(0).settings == {"ttl": 120}
    cycles.at_rest()
    files.sibling_path(cycles.data_dir, "failed").mkdir()
    assert len(cycles.read(0).kept_data) == 1


def test_a_change_that_no_timestamp_shows_is_found(cycles, monkeypatch):
    """It may come within the same tick of the file system's clock, or be hidden by a network file system."""
    monkeypatch.setattr(files, "stamp", lambda paths: None)
    cycles.read()
    settings_copy.write(cycles.data_dir, {"ttl": 40})
    assert cycles.read().settings == {"ttl": 40}
    settings_copy.write(cycles.data_dir, {"ttl": 50})
    assert cycles.read(60).settings == {"ttl": 50}


def test_other_files_in_the_data_directory_cost_a_cycle_nothing(cycles, monkeypatch):
    for number in range(100):
        (cycles.data_dir / f"report-{number}.csv").touch()
    cycles.at_rest()
    looked_at = []
    monkeypatch.setattr(files, "stamp", looked_at.extend)
    cycles.read()
    assert 3 < len(looked_at) < 10
