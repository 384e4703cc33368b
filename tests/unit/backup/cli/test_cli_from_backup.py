"""How `setup --from-backup` looks for the old cluster, and follows the restore."""

from contextlib import nullcontext
from datetime import UTC, datetime
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import click
import pytest

from pgctl.backup import contents, signs_of_life
from pgctl.backup.cli import from_backup
from pgctl.backup.repository import Repository
from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.cli.procedures.procedure import Observation, Progress, TimeUp, Wait
from pgctl.model.documents import explanation_document
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import PgctlError, RequestRefused
from pgctl.verdict.reading import Reading
from tests.unit.backup.fake_archive import FakeArchive, segment
from tests.unit.dcs.manual_clock import ManualClock


@pytest.fixture
def old_cluster(monkeypatch):
    """It has archived a moment ago, and none of its members answers."""
    clock = ManualClock()
    old = SimpleNamespace(clock=clock, archive=FakeArchive({segment(1): int(clock.wall())}), answer=None)
    monkeypatch.setattr(from_backup, "_temporary_access", lambda _: nullcontext(old.archive))
    monkeypatch.setattr(contents, "read_archives", lambda _: [contents.Archive("15-1", "7", ())])
    monkeypatch.setattr(signs_of_life, "find_running_member", lambda *_: old.answer)
    return old


def answer_both_questions(monkeypatch, clock, meanwhile=lambda question: None):
    """Plays `setup --from-backup` up to its first change. `meanwhile` is called while each question waits."""
    monkeypatch.setattr(from_backup, "choose_restore", lambda *_: Mock(**{"stored_backup.backup.size": 0}))
    monkeypatch.setattr(from_backup, "FormerService", Mock())
    monkeypatch.setattr(prompt, "is_interactive", lambda: True)
    monkeypatch.setattr(prompt, "ask", lambda *_: meanwhile("its own") or "y")
    context = CommandContext(clock=clock)
    origin = from_backup.FromBackup(context, Mock(options={}), None, None, None, copy=False, take_over=False)
    with click.Context(click.Command("setup")) as command:
        command.params = {"yes": False, "dry_run": False}
        origin.choose({"asynchronous": False, "version": None, "data_dir": "/"}, None)
        meanwhile("that of setup")
        origin.check_again()


@pytest.mark.parametrize("sign", ["db1 answers", "archived"])
@pytest.mark.parametrize("question", ["its own", "that of setup"])
def test_an_old_cluster_that_returns_while_a_question_waits_is_noticed(monkeypatch, old_cluster, question, sign):
    asked = []

    def return_at_that_question(present_question):
        asked.append(present_question)
        if present_question == question and sign == "archived":
            old_cluster.archive.times[segment(2)] = int(old_cluster.clock.wall())
        elif present_question == question:
            old_cluster.answer = sign

    with pytest.raises(RequestRefused, match=f"still runs.*{sign}"):
        answer_both_questions(monkeypatch, old_cluster.clock, return_at_that_question)
    assert asked[-1] == question


def test_the_archive_is_watched_for_16_seconds_in_all(monkeypatch, old_cluster):
    began = old_cluster.clock.now()
    answer_both_questions(monkeypatch, old_cluster.clock)
    assert old_cluster.clock.now() - began == 16


def test_a_restore_is_followed_for_as_long_as_it_works_and_silence_is_no_failure():
    def after_an_hour(**explanation):
        reading = Reading("prod", datetime.now(UTC), Cluster("prod"))
        explanations = {"a": explanation_document.read(explanation)}
        waits = {"restore": Progress(0.0, reading, {})}
        return from_backup._await_primary(1, Observation(reading, 3600.0, explanations=explanations, waits=waits))

    assert isinstance(after_an_hour(job={"name": "bootstrap"}), Wait)
    assert isinstance(after_an_hour(), TimeUp)
    with pytest.raises(PgctlError, match="the restore failed: no WAL"):
        after_an_hour(job={"name": "bootstrap", "ended": True, "ok": False, "progress": "no WAL"})


def test_block_increments_are_not_given_to_a_pgbackrest_that_would_hang(monkeypatch):
    row = {"lsn": {"start": "0/28", "stop": "0/99"}, "label": "monday"}
    stored = contents._parse_backup(row, f"{1:08X}{0:016X}", "7", with_blocks={"monday"})
    monkeypatch.setattr(from_backup.new_cluster, "installed_version", lambda: "2.45")
    monkeypatch.setattr(from_backup, "_temporary_access", MagicMock())
    monkeypatch.setattr(from_backup.origin, "choose", lambda *_: Mock(stored_backup=stored))
    with pytest.raises(PgctlError, match="does not know block incremental backups"):
        from_backup.choose_restore(Mock(), Repository("/r", "", {}), None, None, None)
