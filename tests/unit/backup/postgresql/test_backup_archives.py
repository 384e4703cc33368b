"""Archives of base backups: what they say they have, and how one is restored."""

import json
import os
from datetime import UTC, datetime
from pathlib import Path

import pytest

from pgctl.backup.postgresql.archives import sources
from pgctl.backup.rules import catalog
from pgctl.backup.rules.catalog import Backup, BackupList
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import Switch, TimelineHistory
from pgctl.postgresql import pg_options
from pgctl.postgresql.run import Finished
from pgctl.primitives.errors import ServerError

PLACE = Path("/data/new")
RANGE = '{"Timeline": 2, "Start-LSN": "0/4000028", "End-LSN": "0/4000100"}'


def configured(section):
    return sources.first_configured(pg_options.merge(section, {}))


def silent(command):
    raise AssertionError(f"{command} need not be run")


def backup(place, *files, identifier=""):
    place.mkdir()
    for name in files:
        (place / name).touch()
    head = f'"System-Identifier": {identifier},' if identifier else ""
    manifest = f'{{{head}"Files": [{{"Path": "a", "Size": 30}}, {{"Path": "b", "Size": 12}}], "WAL-Ranges": [{RANGE}]}}'
    (place / "backup_manifest").write_text(manifest)


def test_a_directory_has_the_backups_that_are_complete(tmp_path):
    backup(tmp_path / "monday", "base.tar.gz", "pg_wal.tar.gz", identifier="77")
    (tmp_path / "cut-short").mkdir()
    (tmp_path / "notes.txt").touch()
    source = configured({"backup_directory": str(tmp_path)})
    (found,) = source.backups(silent)
    ended = (tmp_path / "monday/backup_manifest").stat().st_mtime
    assert found == Backup("monday", ended, 2, Lsn(0x4000100), 42, "77")
    assert source.commands_to_restore(found, PLACE) == (
        ["tar", "-xf", f"{tmp_path}/monday/base.tar.gz", "-C", "/data/new"],
        ["tar", "-xf", f"{tmp_path}/monday/pg_wal.tar.gz", "-C", "/data/new/pg_wal"],
    )


def test_a_plain_backup_is_copied_and_one_with_tablespaces_refused(tmp_path):
    source = configured({"backup_directory": str(tmp_path)})
    backup(tmp_path / "plain", "PG_VERSION")
    backup(tmp_path / "spaces", "base.tar", "16385.tar")
    plain, spaces = source.backups(silent)
    assert source.commands_to_restore(plain, PLACE) == (["cp", "-a", f"{tmp_path}/plain/.", "/data/new"],)
    with pytest.raises(ServerError, match="has tablespaces"):
        source.commands_to_restore(spaces, PLACE)


@pytest.mark.parametrize(("suffix", "program"), [("lz4", "lz4"), ("zst", "zstd")])
def test_tar_files_of_every_compression(tmp_path, monkeypatch, suffix, program):
    source = configured({"backup_directory": str(tmp_path)})
    backup(tmp_path / "monday", f"base.tar.{suffix}", "pg_wal.tar")
    (found,) = source.backups(silent)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ServerError, match=f"needs {program}, which is not installed"):
        source.commands_to_restore(found, PLACE)
    (tmp_path / program).touch(mode=0o755)
    assert source.commands_to_restore(found, PLACE) == (
        ["tar", f"--use-compress-program={program}", "-xf", f"{tmp_path}/monday/base.tar.{suffix}", "-C", "/data/new"],
        ["tar", "-xf", f"{tmp_path}/monday/pg_wal.tar", "-C", "/data/new/pg_wal"],
    )


def part(place, start, since="", cluster=77, size=10):
    """A plain backup, by PostgreSQL 17; an incremental one where it says since which other."""
    (place / "global").mkdir(parents=True)
    (place / "global/pg_control").write_bytes(cluster.to_bytes(8, "little") + bytes(9))
    lines = [f"START WAL LOCATION: {start} (file 000000010000000000000002)", "LABEL: a", "START TIMELINE: 1"]
    lines += [f"INCREMENTAL FROM LSN: {since}", "INCREMENTAL FROM TLI: 1"] if since else []
    (place / "backup_label").write_text("\n".join(lines) + "\n")
    files = f'{{ "Path": "base/1/{"INCREMENTAL." if since else ""}16384", "Size": {size} }}, {{ "Path": "x", "Size": 1 }}'
    (place / "backup_manifest").write_text(
        f'{{"System-Identifier": {cluster}, "Files": [{files}], "WAL-Ranges": [{RANGE}]}}'
    )


def test_an_incremental_backup_is_combined_with_those_that_it_builds_on(tmp_path):
    combine = tmp_path / "bin/pg_combinebackup"
    combine.parent.mkdir()
    source = sources.first_configured(
        pg_options.merge({"backup_directory": str(tmp_path)}, {}), lambda name: f"{tmp_path}/bin/{name}"
    )
    part(tmp_path / "other", "0/2000028", cluster=78)
    part(tmp_path / "sunday", "0/2000028", size=100)
    part(tmp_path / "monday", "0/3000028", "0/2000028")
    part(tmp_path / "tuesday", "0/4000028", "0/3000028")
    part(tmp_path / "orphan", "0/6000028", "0/5000028")
    found = {each.label: each for each in source.backups(silent)}
    assert found.keys() == {"other", "sunday", "monday", "tuesday"}, "of the orphan a part is gone"
    assert found["tuesday"].size == 101
    with pytest.raises(ServerError, match="pg_combinebackup, which is not installed"):
        source.commands_to_restore(found["tuesday"], PLACE)
    combine.touch(mode=0o755)
    links = [f"{tmp_path}/{name}" for name in ("sunday", "monday", "tuesday")]
    assert source.commands_to_restore(found["tuesday"], PLACE) == ([str(combine), "--output=/data/new", *links],)
    assert source.commands_to_restore(found["sunday"], PLACE) == (["cp", "-a", f"{tmp_path}/sunday/.", "/data/new"],)
    part(tmp_path / "whole-monday", "0/3000028", size=100)  # made by pg_combinebackup
    assert source.commands_to_restore(found["tuesday"], PLACE)[0][2:] == [f"{tmp_path}/whole-monday", f"{tmp_path}/tuesday"]
    with pytest.raises(ServerError, match="one that it builds on is gone"):
        source.commands_to_restore(found["tuesday"]._replace(label="orphan"), PLACE)


@pytest.mark.parametrize(("switch_point", "chosen"), [(0x2000100, "monday"), (0x20000FF, None)])
def test_no_backup_of_a_chain_may_have_changes_that_a_failover_has_lost(tmp_path, switch_point, chosen):
    part(tmp_path / "sunday", "0/2000028")
    part(tmp_path / "monday", "0/3000028", "0/2000028")
    manifest = tmp_path / "sunday/backup_manifest"
    manifest.write_text(
        manifest.read_text().replace(RANGE, '{"Timeline": 1, "Start-LSN": "0/2000028", "End-LSN": "0/2000100"}')
    )
    os.utime(manifest, (1, 1))
    listed = BackupList("directory", configured({"backup_directory": str(tmp_path)}).backups(silent))
    assert catalog.read_backups(json.loads(json.dumps(catalog.write_backups(listed)))) == listed
    history = TimelineHistory(2, (Switch(1, switch_point),))
    found = catalog.choose(listed.backups, datetime(2100, 1, 1, tzinfo=UTC), history)
    assert (found and found.label) == chosen


def test_a_backup_that_spans_a_timeline_switch_ends_on_the_later_timeline(tmp_path):
    backup(tmp_path / "monday", "base.tar")
    manifest = tmp_path / "monday/backup_manifest"
    earlier = '{"Timeline": 1, "Start-LSN": "0/2000028", "End-LSN": "0/3000000"}'
    manifest.write_text(manifest.read_text().replace(RANGE, f"{RANGE}, {earlier}"))
    (found,) = configured({"backup_directory": str(tmp_path)}).backups(silent)
    assert (found.timeline, found.end_lsn) == (2, 0x4000100)


def test_an_incremental_backup_of_barman_builds_on_its_parents():
    parents = {"3": "2", "2": "1", "1": None, "5": "4"}

    def ask(command):
        label = command[-1]
        if "list-backup" in command:
            return [json.dumps({"main": [{"backup_id": name, "status": "DONE"} for name in parents]})]
        base = {"end_lsn": f"0/{label}", "end_time_timestamp": 9, "timeline": 1}
        shown = {"base_backup_information": base, "catalog_information": {"parent_backup_id": parents[label]}}
        return [json.dumps({"main": shown})]

    found = configured({"barman": {"command": "barman restore main latest /data"}}).backups(ask)
    assert {each.label: each.builds_on for each in found} == {"1": (), "2": ((1, 1),), "3": ((1, 1), (1, 2))}


def test_an_incremental_backup_of_tar_files_is_none_that_can_be_restored(tmp_path):
    backup(tmp_path / "monday", "base.tar")
    manifest = tmp_path / "monday/backup_manifest"
    manifest.write_text(manifest.read_text().replace('"Path": "a"', '"Path": "base/1/INCREMENTAL.16384"'))
    assert configured({"backup_directory": str(tmp_path)}).backups(silent) == ()


def test_a_directory_that_is_not_there_is_named():
    with pytest.raises(ServerError, match="/nowhere"):
        configured({"backup_directory": "/nowhere"}).backups(silent)


STANZA = {
    "name": "prod",
    "db": [{"id": 1, "system-id": 77, "version": "15"}],
    "backup": [
        {"label": "20261218-140000F", "error": False, "database": {"id": 1},
         "info": {"size": 9}, "lsn": {"stop": "0/4000100"},
         "archive": {"start": "000000020000000000000004", "stop": "000000020000000000000004"},
         "timestamp": {"start": 90, "stop": 99}},
        {"label": "20261218-150000F", "error": True, "lsn": {"stop": "0/5000100"}, "timestamp": {"stop": 199},
         "archive": {"stop": "000000020000000000000005"}},
        {"label": "unfinished"},
    ],
}  # fmt: skip


def test_pgbackrest_is_called_as_the_replica_method_calls_it():
    command = "sudo -u backup pgbackrest --stanza prod --delta --config=/etc/b.conf --process-max=4 --type=none restore"
    source = configured({"pgbackrest": {"command": command, "keep_data": True, "no_params": True, "repo": 2}})
    asked = []

    def ask(command):
        asked.append(" ".join(command))
        return ("WARN: something", json.dumps([STANZA]))

    (found,) = source.backups(ask)
    assert asked == ["sudo -u backup pgbackrest --stanza=prod --config=/etc/b.conf --repo=2 --output=json info"]
    assert found == Backup("20261218-140000F", 100, 2, Lsn(0x4000100), 9, "77")
    (restore,) = source.commands_to_restore(found, PLACE)
    assert " ".join(restore) == (
        "sudo -u backup pgbackrest --stanza=prod --config=/etc/b.conf --process-max=4 --repo=2 "
        "--set=20261218-140000F --type=standby --target-timeline=current --pg1-path=/data/new restore"
    )
    assert source.explain(["P00  ERROR: [058]: target timeline 2 forked", "authorization: x"]).endswith("timeline 2 forked")
    assert source.explain(["sudo: hush"]) == ""


ABOUT = {"timeline": 1, "end_lsn": "0/40001A0", "end_time_timestamp": "99", "disk_usage_bytes": 9}


def test_barman_is_called_as_the_replica_method_calls_it():
    command = "ssh barman@backup barman -c /etc/b.conf recover --jobs 2 --target-time now --no-get-wal main latest /data"
    source = configured({"barman": {"command": command, "no_params": True}})
    told = {
        "list-backup main": [{"backup_id": "20261218T14", "status": "DONE"}, {"backup_id": "x", "status": "FAILED"}],
        "show-backup main 20261218T14": {"base_backup_information": ABOUT},
    }
    program = "ssh barman@backup barman -c=/etc/b.conf"

    def ask(command):
        asked = " ".join(command).removeprefix(f"{program} --format=json ")
        return ("WARNING: something", json.dumps({"main": told[asked]}))

    (found,) = source.backups(ask)
    assert found == Backup("20261218T14", 100, 1, Lsn(0x40001A0), 9)
    (restore,) = source.commands_to_restore(found, PLACE)
    assert " ".join(restore) == f"{program} recover --jobs=2 --get-wal main 20261218T14 /data/new"
    assert source.restore_command == f"{program} get-wal main %f > %p"


@pytest.mark.parametrize(
    ("command", "program"),
    [
        ("sudo -u barman barman recover barman latest /data", "sudo -u barman barman"),
        ("ssh barman /usr/bin/barman -q restore barman latest /data", "ssh barman /usr/bin/barman"),
        ("sudo -u pgbackrest pgbackrest --no-x restore", "sudo -u pgbackrest pgbackrest"),
    ],
)
def test_a_user_or_host_may_have_the_programs_name(command, program):
    words = configured({"method": {"command": command}}).command
    assert " ".join(words.program) == program and words.arguments[0] in ("recover", "restore")


def test_a_barman_from_3_11_on_tells_the_size_otherwise():
    """As show-backup of 3.19 writes it."""
    source = configured({"barman": {"command": "barman restore main latest /data"}})
    about = {"timeline": 1, "end_lsn": "0/40001A0", "end_time_timestamp": "99", "backup_size_bytes": 3}
    shown = {"system_id": "77", "cluster_size_bytes": 30, "base_backup_information": about}
    answers = iter([[{"backup_id": "a", "status": "DONE"}], shown])

    def ask(command):
        return (json.dumps({"main": next(answers)}),)

    assert source.backups(ask) == (Backup("a", 100, 1, Lsn(0x40001A0), 30, "77"),)


def test_what_is_no_list_of_backups_is_quoted():
    with pytest.raises(ServerError, match="no such stanza"):
        configured({"pgbackrest": {"command": "pgbackrest restore"}}).backups(lambda command: ("no such stanza",))


def test_without_an_archive_there_is_none():
    assert configured({"basebackup": ["verbose"], "wal_e": {"command": "wal-e fetch"}}) is None


def test_pgbackrest_is_judged_by_what_it_says_and_not_by_its_status():
    source = configured({"pgbackrest": {"command": "pgbackrest --stanza=prod restore"}})
    unreadable = '[{"backup": [], "repo": [{"status": {"code": 99, "message": "[CryptoError] unable to flush\\nHINT"}}]}]'
    with pytest.raises(ServerError, match="CryptoError"):
        source.backups(lambda command: (unreadable,))

    def old_version(command):
        said = (
            "  backup: 1F, status: valid, total files checked: 9",
            "  backup: 2F, status: invalid, total files checked: 9",
        )
        return Finished(31, ()) if command[-1].startswith("--set") else Finished(0, said)

    assert source.verify(Backup("1F", 0, 1, 1), old_version) == ""
    assert "status: invalid" in source.verify(Backup("2F", 0, 1, 1), old_version)
    with pytest.raises(ServerError, match="did not verify"):
        source.verify(Backup("3F", 0, 1, 1), old_version)
