"""pgBackRest 2.45 hangs on block increments, and up to 2.54.1 may write them wrongly. A script plays pgBackRest."""

import json
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from pgctl.backup import contents, schedule, tuning
from pgctl.backup.agent import listing, requests
from pgctl.backup.postgresql import base_backup
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.backup.repository import Repository
from pgctl.backup.rules.served import Goal
from pgctl.config.sections import PostgresSection
from pgctl.model.features.backups import FULL, INCREMENTAL, RepositoryState, Run
from pgctl.model.settings.settings_table import Settings
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import pg_options
from pgctl.postgresql.instance import Instance
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import NotBegun, ServerError

REFUSAL = "does not know block incremental backups"


def row(label, ended, sizes, reference=None):
    return {
        "label": label,
        "reference": reference,
        "archive": {"stop": f"{1:08X}{0:016X}"},
        "lsn": {"start": "0/28", "stop": "0/99"},
        "timestamp": {"stop": ended},
        "info": {"repository": sizes},
    }


ROWS = [
    row("plain", 100, {"size": 9}),
    row("blocks", 200, {"size-map": 9}),
    row("plain-on-blocks", 300, {"size": 9}, ["blocks"]),
]


def member_with(tmp_path, version):
    program = tmp_path / "pgbackrest"
    info = json.dumps([{"backup": ROWS}])
    program.write_text(f"#!/bin/sh\ncase $* in version) echo pgBackRest {version} ;; *info) echo '{info}' ;; esac\n")
    program.chmod(0o755)
    options = pg_options.merge({"pgbackrest": {"command": "pgbackrest --stanza=prod restore"}}, {})
    environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    return Instance(PostgresSection(str(tmp_path)), "prod", "b", SystemClock(), environment, options=options)


@pytest.mark.parametrize(
    ("version", "target", "is_refused"),
    [("2.45", 150, False), ("2.45", 250, True), ("2.49", 350, True), ("2.50", 350, False)],
)
def test_a_recovery_is_refused_before_the_question_and_before_its_first_change(
    tmp_path, monkeypatch, version, target, is_refused
):
    instance = member_with(tmp_path, version)
    goal = Goal(datetime.fromtimestamp(target, UTC), TimelineHistory(1), (), None)
    monkeypatch.setattr(listing, "_recovery_goal", lambda *_: goal)
    monkeypatch.setattr(base_backup, "find_history", lambda *_: goal.current_history)
    services = Mock(instance=lambda: instance, server=Mock(instance=instance, configured=lambda: instance))
    services.tasks.stopped = lambda: False
    if not is_refused:
        assert len(listing.list_for_target(services, Mock()).backups) == len(ROWS)
        return
    with pytest.raises(ServerError, match=REFUSAL):
        listing.list_for_target(services, Mock())
    with pytest.raises(NotBegun, match=REFUSAL):
        base_backup.prepare(instance, goal)


def test_clones_and_restore_tests_are_refused_although_the_option_is_off_by_now(tmp_path):
    tool = PgBackRest(member_with(tmp_path, "2.45"), Repository("/srv/backups", "", {}), tmp_path)
    tool.make_scratch()
    plain, *with_blocks = contents._parse_archive({}, ROWS).stored_backups
    tool.restore(plain, tmp_path)
    for stored in with_blocks:
        with pytest.raises(ServerError, match=REFUSAL):
            tool.restore(stored, tmp_path)


def tool_with_blocks(tmp_path, version):
    repository = Repository("/srv/backups", "", {}, command_options={tuning.BLOCK_INCREMENTAL: "y"})
    tool = PgBackRest(member_with(tmp_path, version), repository, tmp_path)
    tool.make_scratch()
    return tool


@pytest.mark.parametrize("version", ["2.45", "2.50", "2.54.1"])
def test_the_option_is_refused_with_an_early_pgbackrest(tmp_path, version):
    with pytest.raises(ServerError, match="block incremental backups that do not restore"):
        requests.check_host(tool_with_blocks(tmp_path, version), Mock(), RepositoryState())


@pytest.mark.parametrize(("version", "is_left_out"), [("2.50", True), ("2.54.2", False)])
def test_an_early_pgbackrest_writes_none_although_the_option_is_set(tmp_path, monkeypatch, version, is_left_out):
    monkeypatch.setattr(PgBackRest, "_run_with_login", run := Mock())
    tool_with_blocks(tmp_path, version).back_up(FULL)
    assert ("--no-repo1-block" in run.call_args.args[0]) == is_left_out


def test_a_backup_is_unsafe_by_the_version_that_wrote_it_or_its_references():
    taken_by = (
        (row("plain", 100, {"size": 9}), "2.50"),
        (row("blocks", 200, {"size-map": 9}), "2.50"),
        (row("on-blocks", 300, {"size-map": 9}, ["blocks"]), "2.55.1"),
        (row("new-blocks", 400, {"size-map": 9}), "2.54.2"),
        (row("on-new-blocks", 500, {"size": 9}, ["new-blocks"]), "2.50"),
    )
    archive = contents._parse_archive({}, [each | {"backrest": {"version": version}} for each, version in taken_by])
    unsafe = [stored.backup.label for stored in archive.stored_backups if stored.has_unsafe_blocks]
    assert unsafe == ["blocks", "on-blocks", "on-new-blocks"]


@pytest.mark.parametrize(("unsafe_until", "kind"), [("last", FULL), ("earlier", INCREMENTAL)])
def test_no_increment_is_added_to_an_unsafe_backup(unsafe_until, kind):
    now = 2e9
    state = RepositoryState(
        "/r", now, last_backup=Run(FULL, started=now, label="last"), last_full=now, requested=INCREMENTAL
    )
    assert schedule.due_backup_kind(state._replace(unsafe_until=unsafe_until), Settings(), now) == kind
