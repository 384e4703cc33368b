"""A real server's archiver does not hold up a restart, and loses no WAL for that."""

from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.model.server.server_config import StopMode
from pgctl.postgresql.process import controldata, holdups
from pgctl.upgrade.cli import catalogs
from pgctl.upgrade.postgresql.archiver import Archiver
from tests.contract.pg_fixtures import DYNAMIC, archiving_to, member, soon
from tests.contract.services import wait_for
from tests.unit.agent.fakes import FakeClock

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


def test_an_archiver_that_hangs_is_ended_and_goes_on_after_the_start(tmp_path, pg_bindir, caplog):
    archive = tmp_path / "archive"
    command = f"until test -d {archive}; do sleep 0.05; done; {archiving_to(archive)}"
    settings = {**DYNAMIC, "parameters": {**DYNAMIC["parameters"], "archive_mode": "on", "archive_command": command}}
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap(postgresql=settings)
        ((segment,),) = alpha.sql("SELECT pg_walfile_name(pg_switch_wal())")
        watch, ended = alpha.server.watch_last_wal(), []
        control = alpha.server.stop(StopMode.FAST, deadline=soon(), meanwhile=lambda: ended.extend(watch()))
        assert control.cleanly_stopped and set(ended) == {"the archiver"} and "before the deadline" not in caplog.text
        assert Path(alpha.section.data_dir, "pg_wal/archive_status", f"{segment}.ready").exists()
        archive.mkdir()
        alpha.server.start(alpha.primary_conf(postgresql=settings), deadline=soon())
        wait_for((archive / segment).exists, what="the segment to be archived")


def test_with_a_grace_the_archiver_continues_for_as_long_as_it_completes_files(tmp_path, pg_bindir):
    """The watch's clock passes a whole grace for each file, and the archiver completes one for each call of the watch."""
    archive, permit = tmp_path / "archive", tmp_path / "permit"
    command = f"until rm {permit} 2>/dev/null; do sleep 0.05; done; {archiving_to(archive)}"
    settings = {**DYNAMIC, "parameters": {**DYNAMIC["parameters"], "archive_mode": "on", "archive_command": command}}
    archive.mkdir()
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap(postgresql=settings)
        for _ in range(3):
            alpha.sql("SELECT pg_create_restore_point('here'), pg_switch_wal()")
        clock, ended = FakeClock(), []
        instance = replace(alpha.server.configured(), clock=clock)
        archiver, watch = Archiver(instance), holdups.LastWalWatch(instance, 0.0, grace=10.0)

        def archive_one_file():
            if controldata.read(alpha.server.instance).cleanly_stopped and (waiting := archiver.waiting_segments()):
                ended.extend(watch())
                permit.touch()
                wait_for(lambda: ended or waiting[0] not in archiver.waiting_segments(), what="a file to be archived")
                clock.sleep(10.0)

        alpha.server.stop(StopMode.FAST, deadline=soon(), meanwhile=archive_one_file)
        assert not ended and not archiver.waiting_segments() and len(list(archive.iterdir())) >= 3


def test_an_upgrade_sees_an_archiver_that_hangs_and_waits_for_one_that_works(tmp_path, pg_bindir):
    archive = tmp_path / "archive"
    command = f"until test -d {archive}; do sleep 0.05; done; {archiving_to(archive)}"
    settings = {**DYNAMIC, "parameters": {**DYNAMIC["parameters"], "archive_mode": "on", "archive_command": command}}
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap(postgresql=settings)
        archiver = Archiver(alpha.server.configured())
        assert not archiver.catch_up()
        ((stuck, _, has_failed),) = alpha.sql(catalogs.STUCK_ARCHIVE)
        assert stuck == archiver.waiting_segments()[0] and not has_failed
        archive.mkdir()
        assert archiver.catch_up()
        assert (archive / stuck).exists() and not archiver.waiting_segments() and not alpha.sql(catalogs.STUCK_ARCHIVE)
