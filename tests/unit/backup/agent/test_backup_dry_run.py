"""A dry run continues between the client's polls, and ends without them."""

import threading
from types import SimpleNamespace

import pytest

from pgctl.backup import operations
from pgctl.backup.agent import dry_run
from pgctl.config.sections import PostgresSection
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.pg_options import Options
from pgctl.primitives.errors import NotBegun
from tests.unit.agent.fakes import PATIENCE, FakeClock, shared_services


@pytest.fixture
def services(monkeypatch):
    clock = FakeClock()
    instance = Instance(
        PostgresSection("/nowhere"), "prod", "b", clock, {}, options=Options(section={"backup_directory": "/b"})
    )
    monkeypatch.setattr(dry_run, "_checks", {})
    monkeypatch.setattr(dry_run, "_ANSWER_WITHIN", 0.01)
    found = shared_services(server=SimpleNamespace(configured=lambda: instance), clock=clock)
    yield found
    found.tasks.stop()


def test_progress_then_the_error_and_no_work_for_a_client_that_is_gone(services, monkeypatch):
    begun, may_end, seen = threading.Event(), threading.Event(), []

    def prepare(instance, goal, source, *, dry_run):
        seen.append(instance)
        instance.progress("segment 7")
        begun.set()
        may_end.wait(PATIENCE)
        raise NotBegun("a hole", hint="Take a backup.")

    monkeypatch.setattr(dry_run.base_backup, "prepare", prepare)
    dry_run.poll(services, "one", None)
    assert begun.wait(PATIENCE)
    assert operations.CHECK_ARCHIVE.write_answer(dry_run.poll(services, "one", None)) == {"progress": "segment 7"}
    assert len(seen) == 1 and not seen[0].cancelled()
    may_end.set()
    monkeypatch.setattr(dry_run, "_ANSWER_WITHIN", PATIENCE)
    assert operations.CHECK_ARCHIVE.write_answer(dry_run.poll(services, "one", None)) == {
        "error": "a hole",
        "detail": "",
        "hint": "Take a backup.",
    }
    services.clock.sleep(60)
    assert seen[0].cancelled()
