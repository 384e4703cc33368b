"""Programs of another version: where they are looked for, which are taken, and what pg_upgrade says."""

import os
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.config.sections import PostgresSection
from pgctl.postgresql import programs
from pgctl.postgresql.instance import Instance
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import NotBegun
from pgctl.primitives.units import Instant
from pgctl.upgrade.host_report import HostReport
from pgctl.upgrade.postgresql import directories, trial


@pytest.fixture
def instance(tmp_path: Path) -> Instance:
    section = PostgresSection(data_dir=str(tmp_path / "data"), bin_dir=str(tmp_path / "pg15" / "bin"))
    return Instance(section, "prod", "a", SystemClock(), dict(os.environ))


def install(directory: Path, version: str) -> Path:
    """A server program that knows its version and nothing else."""
    directory.mkdir(parents=True)
    program = directory / "postgres"
    program.write_text(f"#!/bin/sh\necho 'postgres (PostgreSQL) {version}'\n", encoding="utf-8")
    program.chmod(0o755)
    return program


def test_programs_are_looked_for_beside_the_present_ones_and_where_packages_put_them() -> None:
    packages = ("/usr/lib/postgresql/17/bin", "/usr/pgsql-17/bin")
    assert programs.candidate_directories("/opt/pg15/bin", 15, 17) == ("/opt/pg17/bin", *packages)
    assert programs.candidate_directories("/usr/lib/postgresql/15/bin", 15, 17) == packages
    assert programs.candidate_directories("/opt/v150/bin", 15, 17) == ("/opt/v150/bin", *packages)
    assert programs.candidate_directories("/db15/pg15/bin", 15, 17) == ("/db17/pg17/bin", "/db15/pg17/bin", *packages)
    assert programs.candidate_directories("", 15, 17) == packages


@pytest.mark.parametrize(
    ("said", "number"), [("17.5 (Debian 17.5-1)", 170005), ("19rc1", 190000), ("17devel", 170000), ("16.4", 0), ("?", 0)]
)
def test_only_programs_of_the_wanted_version_are_taken(instance: Instance, tmp_path: Path, said: str, number: int) -> None:
    place = str(install(tmp_path / "new", said).parent)
    until = Instant(instance.clock.now() + 10)
    found = programs.find(instance, ("/nowhere", place), 19 if "19" in said else 17, until)
    assert (found[1] if found else 0) == number
    assert found is None or found[0].section.bin_dir == place


def test_a_program_that_others_can_write_is_not_run(instance: Instance, tmp_path: Path) -> None:
    program = install(tmp_path / "new", "17.5")
    until = Instant(instance.clock.now() + 10)
    assert programs.find(instance, (str(program.parent),), 17, until)
    for path, mode in (program, 0o777), (program.parent, 0o777):
        before = path.stat().st_mode
        path.chmod(mode)
        assert programs.find(instance, (str(program.parent),), 17, until) is None
        path.chmod(before)


def test_a_replaced_program_is_told_from_the_running_one(tmp_path: Path) -> None:
    assert programs.is_running(Path(sys.executable).resolve(), os.getpid())
    assert not programs.is_running(Path("/bin/sh"), os.getpid())
    assert programs.is_running(install(tmp_path / "new", "17.5"), os.getpid()), "a script may start what it likes"


def test_the_directory_of_the_programs_may_come_from_the_search_path(instance: Instance, tmp_path: Path) -> None:
    place = install(tmp_path / "new", "17.5").parent
    bare = replace(instance, section=replace(instance.section, bin_dir=""), environment={"PATH": f"/nowhere:{place}"})
    assert programs.directory(bare) == str(place)
    assert programs.directory(replace(bare, environment={"PATH": "/nowhere"})) == ""


def test_an_objection_comes_with_the_list_that_pg_upgrade_wrote(tmp_path: Path) -> None:
    listed = tmp_path / "loadable_libraries.txt"
    listed.write_text('could not load library "$libdir/postgis-3"\nIn database: shop\n', encoding="utf-8")
    lines = (
        "Performing Consistency Checks",
        "Checking cluster versions                                     ok",
        "Checking for presence of required libraries                   fatal",
        "",
        "A list of problem libraries is in the file:",
        f"    {listed}",
        "Failure, exiting",
    )
    assert trial.explain_failure(lines, tmp_path).split("\n") == [
        "Checking for presence of required libraries fatal",
        "A list of problem libraries is in the file:",
        'could not load library "$libdir/postgis-3"',
        "In database: shop",
    ]


def test_a_server_that_pg_upgrade_left_ends_with_its_data(instance: Instance, tmp_path: Path) -> None:
    server = shutil.copy("/bin/sleep", tmp_path / "postgres")
    with trial.temporary_instance(instance) as empty:
        empty.data_dir.mkdir()
        left = subprocess.Popen([server, "60"], cwd=empty.data_dir)
        lines = (left.pid, empty.data_dir, int(time.time()), 5432, "", "", "", "ready")
        empty.pid_file.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")
    assert left.wait(10) == -signal.SIGKILL
    assert not empty.data_dir.exists()


class Session:
    """A session on a running server, which tells what an empty one has to be like."""

    def rows(self, sql: str, *_: object) -> list[tuple[object, ...]]:
        if "pg_settings WHERE name IN" in sql:
            return [("wal_level", "logical"), ("max_replication_slots", "12")]
        return [("postgres",)] if "datallowconn" in sql else [("postgres", "UTF8", "C", "C", 16, True)]

    def row(self, *_: object) -> tuple[object, ...]:
        """There are too many tables to lock them."""
        return (True,)


def test_pg_upgrade_gets_an_empty_server_like_the_old_one(instance: Instance, tmp_path: Path) -> None:
    """With the libraries that it loads: some refuse to be loaded later."""
    instance.data_dir.mkdir()
    pid_file = (1, instance.data_dir, 1, 5433, tmp_path, "", "", "ready")
    instance.pid_file.write_text("".join(f"{line}\n" for line in pid_file), encoding="utf-8")
    (instance.data_dir / "postmaster.opts").write_text("postgres\n", encoding="utf-8")
    new = replace(instance, section=replace(instance.section, bin_dir=str(tmp_path)))
    scripts = {
        "initdb": 'mkdir new && echo "$@" > new/postgresql.conf',
        "pg_upgrade": 'echo "Checking $@"; cat new/postgresql.conf; exit 1',
    }
    for name, text in scripts.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n", encoding="utf-8")
        (tmp_path / name).chmod(0o755)
    until = Instant(instance.clock.now() + 10)
    found = trial.add_trial_results(HostReport(), instance, new, 17, "pgaudit", Session(), until)
    said = found.pg_upgrade or ""
    assert "too many tables" in str(found.not_run)
    assert f"--old-datadir={instance.data_dir} " in said and "--old-port=5433" in said and "--check" in said
    assert "--wal-segsize=16 --data-checksums" in said and "--username=postgres" in said
    assert "shared_preload_libraries = 'pgaudit'" in said and "wal_level = 'logical'" in said


def data_of(instance: Instance, version: str) -> Instance:
    instance.data_dir.mkdir(exist_ok=True)
    (instance.data_dir / "PG_VERSION").write_text(f"{version}\n", encoding="utf-8")
    return replace(instance, find_programs=programs.bin_dir_of_data)


def test_programs_follow_the_data(instance: Instance, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The configured ones while they are of its version, else those beside them; said once."""
    old, new = (install(tmp_path / f"pg{major}" / "bin", f"{major}.5") for major in (15, 17))
    assert replace(instance, find_programs=programs.bin_dir_of_data).program("postgres") == str(old), "without data"
    assert data_of(instance, "15").program("postgres") == str(old) and not caplog.records
    upgraded = data_of(instance, "17")
    with caplog.at_level("INFO"):
        assert {upgraded.program(name) for name in ("postgres", "postgres")} == {str(new)}
    assert [str(new.parent) in record.message for record in caplog.records] == [True]
    assert upgraded.with_programs("/there").program("psql") == "/there/psql"


def test_programs_are_found_once_the_configured_ones_are_removed_or_replaced(instance: Instance, tmp_path: Path) -> None:
    new = install(tmp_path / "pg17" / "bin", "17.5")
    upgraded = data_of(instance, "17")
    assert upgraded.bin_dir == str(new.parent)
    configured = install(tmp_path / "pg15" / "bin", "17.6")
    assert upgraded.bin_dir == str(configured.parent)


def test_without_programs_of_its_version_a_server_is_left_to_the_configured_ones(instance: Instance, tmp_path: Path) -> None:
    """Their refusal says what is wrong, until the others are installed."""
    assert data_of(instance, "94").bin_dir == instance.section.bin_dir
    new = install(tmp_path / "pg94" / "bin", "94.5")
    assert data_of(instance, "94").bin_dir == str(new.parent)


def test_of_a_step_that_failed_the_errors_in_its_log_are_told(tmp_path: Path) -> None:
    log = tmp_path / "pg_upgrade_dump_5.log"
    log.write_text("pg_restore: creating TABLE t\npg_restore: error: disk full\nCommand was: CREATE\n", encoding="utf-8")
    lines = ("Performing Upgrade", f'Consult the last few lines of "{log}" for', "the probable cause of the failure.")
    assert trial.explain_failure(lines, tmp_path) == "pg_restore: error: disk full"
    parallel_log = tmp_path / "pg_upgrade_dump_1.log"
    parallel_log.write_text("pg_restore: error: terminating connection due to administrator command\n", encoding="utf-8")
    lines += (f'Consult the last few lines of "{parallel_log}" for', "the probable cause of the failure.")
    assert trial.explain_failure(lines, tmp_path) == "pg_restore: error: disk full"


def test_a_server_is_not_copied_where_its_version_is_not_installed(instance: Instance, tmp_path: Path) -> None:
    """The copy could not be started, and the former data would be gone."""
    old = install(tmp_path / "pg15" / "bin", "15.5")
    assert programs.with_binaries_to_clone(instance, 15).program("postgres") == str(old)
    with pytest.raises(NotBegun, match="no binaries of PostgreSQL 97"):
        programs.with_binaries_to_clone(instance, 97)  # a version that no package of this machine has
    new = install(tmp_path / "pg97" / "bin", "97.5")
    assert programs.with_binaries_to_clone(instance, 97).program("postgres") == str(new)


def test_data_that_cannot_change_places_are_refused_before_anything_is_done(
    instance: Instance, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data, space = instance.data_dir, tmp_path / "space"
    for path in (data / "pg_wal", data / "pg_tblspc", space / "PG_17_202406281"):
        path.mkdir(parents=True)
    directories.require_replaceable(data, 17)
    with monkeypatch.context() as patched:
        patched.setattr(os.path, "ismount", lambda path: Path(path) == data / "pg_wal")
        with pytest.raises(NotBegun, match="a volume of its own"):
            directories.require_replaceable(data, 17)
    (data / "pg_tblspc" / "16384").symlink_to(space)
    directories.require_replaceable(data, 18)
    with pytest.raises(NotBegun, match="files of PostgreSQL 17 already"):
        directories.require_replaceable(data, 17)
    (data / "own").mkdir()
    (data / "pg_tblspc" / "16385").symlink_to(data / "own")
    with pytest.raises(NotBegun, match="lies in the data directory"):
        directories.require_replaceable(data, 18)
