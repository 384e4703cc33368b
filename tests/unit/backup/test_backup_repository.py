"""The repository's options, pgBackRest's errors, and what a lost cluster is restored from."""

import re
import subprocess
from pathlib import PurePath

import pytest

from pgctl.backup import contents, origin, repository, tuning
from pgctl.backup.cli import bootstrap
from pgctl.backup.repository import Repository
from pgctl.model.values import json_values, merge
from pgctl.primitives.errors import PgctlError, ServerError, UsageError
from tests.unit.backup.repositories import FAILOVER, RECOVERY, WAL, asking, at

BUCKET = Repository("s3://b/p", "open sesame", {"repo1-s3-key-secret": "hush", "process-max": "7"}, "PEM", "salt")


@pytest.mark.parametrize(("text", "normal"), [("s3://b", "s3://b"), ("s3://b//p/", "s3://b/p"), ("//mnt/a b/", "/mnt/a b")])
def test_a_location_has_one_form(text, normal):
    assert repository.read_location(text) == normal


@pytest.mark.parametrize("text", ["", "backups", "ftp://b/p", "sftp://host/p", "s3://", "/a\npg1-path=/", "/a/../b", "/a "])
def test_what_is_no_location(text):
    with pytest.raises(UsageError):
        repository.read_location(text)


@pytest.mark.parametrize(
    "text", ["a", "a=", "a=1\nb=2", "archive-push-queue-max=1GB", "repo-cipher-type=none", "pg1-path=/"]
)
def test_options_that_are_refused(text):
    with pytest.raises(UsageError):
        tuning.read_option(text)


@pytest.mark.parametrize(
    "text", ["archive-queue-max=2MiB", "repo2-path=/b", "proces-max=2", "exclude=base", "process-max=x"]
)
def test_only_what_is_known_to_be_harmless_is_allowed(text):
    with pytest.raises(UsageError, match=text.partition("=")[0]):
        tuning.read_option(text)


def test_an_allowed_option_has_one_name():
    assert tuning.read_option("--repo-bundle-size=64MiB") == ("repo1-bundle-size", "64MiB")


@pytest.mark.parametrize(
    "texts",
    [
        "archive:process-max=2",
        "restore:compress-type=gz",
        "backup:repo-storage-host=elsewhere",
        "archive-push:archive-push-queue-max=1GB",
        ":process-max=2",
        "repo-block=y repo-bundle=n",
    ],
)
def test_options_that_are_refused_for_one_command(texts):
    with pytest.raises(UsageError):
        tuning.read_options(texts.split())


@pytest.mark.parametrize("command", tuning.ALLOWED_BY_COMMAND)
def test_an_option_of_one_command_reaches_no_other(command):
    options, command_options = tuning.read_options([f"{command}:process-max=77", "process-max=2"])
    keys = Repository("/r", "", options, command_options=command_options)
    files = repository.render_files(keys, PurePath("/d"), {})
    sections = [section.split() for section in files["pgbackrest.conf"].split("\n\n")]
    assert [section[0] for section in sections if "process-max=77" in section] == [f"[global:{command}]"]
    assert repository.read(json_values.load(files[repository.KEYS_FILE])) == keys
    assert keys.digest != keys._replace(command_options={}).digest, "an earlier agent refuses what it would ignore"


def test_block_increments_need_a_pgbackrest_that_has_them():
    options, command_options = tuning.read_options(["repo-block=y"])
    keys = Repository("/r", "", options, command_options=command_options)
    keys.require_program("2.50")
    with pytest.raises(ServerError, match="does not know block incremental backups"):
        keys.require_program("2.49")
    assert tuning.read_options(["repo-block=n"]) == ({}, {})


@pytest.mark.parametrize("option", ["archive-async=y", "archive-get:archive-async=y"])
@pytest.mark.parametrize(("version", "is_off"), [("2.58.0", True), (None, True), ("2.59.0", False)])
def test_wal_is_fetched_asynchronously_only_by_a_pgbackrest_that_can_cross_timelines(option, version, is_off):
    options, command_options = tuning.read_options([option])
    keys = Repository("/r", "", options, command_options=command_options)
    text = repository.render_files(keys, PurePath("/d"), {}, read_version=lambda: version)["pgbackrest.conf"]
    assert ("[global:archive-get]\narchive-async=n\n" in text) is is_off
    assert text.count("archive-async=n") == is_off


def test_a_members_files_keep_the_digest_and_the_users_options_win():
    files = repository.render_files(BUCKET, PurePath("/d"), {"pg1-path": "/data"})
    assert repository.read(json_values.load(files[repository.KEYS_FILE])).digest == BUCKET.digest
    assert BUCKET._replace(salt="").digest != BUCKET.digest
    assert files["pgbackrest.conf"].count("process-max") == 1 and "repo1-path=/p\n" in files["pgbackrest.conf"]
    assert BUCKET.redact("hush, open sesame") == "<redacted>, <redacted>" and "hush" not in repr(BUCKET)


@pytest.mark.parametrize(
    ("location", "options", "expected"),
    [
        ("s3://b", {}, ["archive-async=y", "process-max=4", "compress-level=1"]),
        ("s3://b", {"archive-async": "n", "compress-type": "none"}, ["process-max=4"]),
        ("/r", {"compress-level": "6"}, []),
    ],
)
def test_archiving_is_tuned_for_speed_unless_the_user_has_chosen(location, options, expected):
    text = repository.render_files(Repository(location, "", options), PurePath("/d"), {})["pgbackrest.conf"]
    assert text.partition("[global:archive-push]")[2].partition("[")[0].split() == ["io-timeout=10", *expected]


def test_the_digest_of_a_repository_that_an_earlier_release_wrote_is_the_same():
    assert BUCKET.digest == "efea993bb958150adaadf5686c6aa4d7bd45606f05a310c87f808ee4a20e684b"


def test_two_repositories_are_apart_unless_server_and_path_are_shared():
    assert BUCKET.overlaps(BUCKET._replace(location="s3://b/p/inner")) and BUCKET.overlaps(
        BUCKET._replace(location="s3://b")
    )
    assert not BUCKET.overlaps(BUCKET._replace(location="s3://b/p2"))
    assert not BUCKET.overlaps(BUCKET._replace(options={"repo1-s3-endpoint": "localhost"}))


def test_enabling_keeps_the_users_methods_and_timeout():
    before = {"create_replica_methods": ["mine"], "parameters": {"archive_timeout": 10}}
    enabled = merge.merge_patch(before, repository.patch_to_enable("/r", before))[0]
    assert enabled["create_replica_methods"] == ["from_backup", "mine"] and enabled["parameters"]["archive_timeout"] == 10
    assert merge.merge_patch(enabled, repository.patch_to_enable("/r", enabled)) == (enabled, False)
    disabled = merge.merge_patch(enabled, repository.patch_to_disable(enabled))[0]
    assert disabled["create_replica_methods"] == ["mine"] and "backup_repository" not in disabled
    assert not repository.archives_elsewhere(disabled["parameters"]["archive_command"]) and repository.archives_elsewhere(
        "cp %p /a"
    )


@pytest.mark.parametrize(("status", "for_postgresql"), [(0, 0), (1, 1), (103, 255)])
def test_a_repository_that_fails_is_not_taken_for_the_end_of_the_wal(status, for_postgresql):
    command = f"pgbackrest() {{ return {status}; }}; {repository.restore_command(PurePath('/d'))}"
    assert subprocess.run(["sh", "-c", command], check=False).returncode == for_postgresql


@pytest.mark.parametrize(
    ("said", "meant"),
    [
        ("ERROR: [039]: HTTP request failed with 403 (Forbidden):", "refuses the key"),
        ("ERROR: [039]: HTTP request failed with 404 (Not Found):", "no such bucket"),
        ("ERROR: [095]: unable to verify certificate presented by 'a:1': [18] self-signed certificate", "not trusted"),
        ("ERROR: [095]: unable to find hostname '127.0.0.1' in certificate common name or subject alternative", "address"),
        ("ERROR: [032]: 'a.b' is not valid for option 'repo1-s3-bucket'", "with a dot"),
        ("ERROR: [042]: timeout after 3000ms waiting for read from 'a:1'", "does not answer"),
        ("ERROR: [064]: raised from local-1 protocol: unable to write '/r/1': [28] No space left on device", "is full"),
        ("ERROR: [095]: raised from local-1 protocol: [CryptoError] unable to flush", "the backup is damaged"),
        ("ERROR: [087]: archive_mode must be enabled", "pgBackRest failed"),
    ],
)
def test_errors_are_explained_without_their_headers(said, meant):
    error = contents.error_from_output(["P00 INFO: begin", said, "  authorization: x"])
    assert meant in error.message and "authorization" not in str(error)


def test_status_0_does_not_hide_a_wrong_passphrase_or_another_clusters_stanza():
    message = "[FormatError] unable to load info file 'a' or 'b':\nFormatError: key/value found outside of section: \x1b"
    with pytest.raises(contents.WrongPassphrase):
        contents.read_archives(asking([], status={"code": 99, "message": message}))
    with pytest.raises(contents.WrongPassphrase):
        contents.read_archives(lambda *_: f'[{{"status":"{message}\x85"}}]'.splitlines())
    with pytest.raises(PgctlError, match="another cluster"):
        contents.read_archives(asking([], name="other"))


def test_a_time_is_reached_on_the_timeline_that_served_then():
    ask = asking(WAL, [FAILOVER, RECOVERY])
    assert origin.choose(ask, None, None).contents.history.timeline == 4
    assert origin.choose(ask, at(500), None).contents.history.timeline == 2
    assert origin.choose(ask, at(440), None).contents.history.timeline == 2, "the next commit may come after the failover"
    with pytest.raises(PgctlError, match="it can be from"):
        origin.choose(ask, at(100), None)


def test_the_new_timeline_comes_after_all_in_the_archive():
    chosen = origin.choose(asking(WAL, [FAILOVER, RECOVERY]), at(500), None)
    method = origin.bootstrap_method(chosen, PurePath("/d"), PurePath("/data"))
    assert method["command"].count("touch") == 1 and "touch pg_wal/00000003.history" in method["command"]
    assert "--target-timeline=current" in method["command"]
    assert method["recovery_conf"]["recovery_target_timeline"] == "2"


@pytest.mark.parametrize(("to", "last_segment"), [(300, "000000010000000000000004"), (520, "")])
def test_only_a_later_backup_shows_that_the_wal_may_end_without_a_later_commit(to, last_segment):
    chosen = origin.choose(asking([(1, 2), (1, 3), (1, 4), (1, 5)], backups=[(2, 1), (4, 1)]), at(to), None)
    command = origin.bootstrap_method(chosen, PurePath("/d"), PurePath("/data"))["command"]
    assert re.search(r'"last_segment": ?"(\w*)"', command)[1] == last_segment


def test_an_earlier_backup_may_be_named():
    ask = asking([(1, 2), (1, 3), (1, 4)], backups=[(2, 1), (4, 1)])
    assert [origin.choose(ask, None, label).stored_backup.backup.label for label in (None, "2F")] == ["4F", "2F"]


def test_a_restored_cluster_takes_over_what_applications_need():
    parameters = {"work_mem": "9MB", "shared_buffers": "90GB", "ssl_key_file": "/gone", "archive_command": "x"}
    former = {
        "pause": True,
        "backup_retention": 9,
        "postgresql": {"parameters": parameters, "callbacks": {}, "pg_hba": ["a"]},
    }
    assert bootstrap.former_settings(former) == {
        "backup_retention": 9,
        "postgresql": {"parameters": {"work_mem": "9MB"}, "pg_hba": ["a"]},
    }


def test_other_data_than_those_asked_for_are_noticed():
    ask = asking([(1, 2), (1, 3)])
    latest = origin.choose(ask, None, None)
    earlier = origin.choose(ask, at(300), None)
    assert origin.describe_mismatch(latest, "7", f"{latest.options}\n") is None
    assert origin.describe_mismatch(latest, "7", None) is None
    assert "system identifier is 8" in origin.describe_mismatch(latest, "8", None)
    assert "with --to 1970-01-01T00:05:00+00:00" in origin.describe_mismatch(latest, "7", earlier.options)


def test_a_repository_that_is_half_gone_has_a_way_out():
    for said in ("archive.info exists but backup.info is missing", "unable to open missing file '/backup/archive.info'"):
        assert "move the rest aside" in contents.error_from_output([f"ERROR: [055]: {said}"]).hint
