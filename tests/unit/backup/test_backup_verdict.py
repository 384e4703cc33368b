"""What the verdict says of backups."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from pgctl.backup import checks, repository
from pgctl.model.features.backups import BackupState, RepositoryState, Run
from pgctl.model.settings.settings_table import Settings
from pgctl.verdict import judge
from tests.unit.verdict.readings import healthy, read

NOW = datetime(2030, 12, 26, 2, tzinfo=UTC)
AT, DAY = NOW.timestamp(), 86400
STATE = RepositoryState("s3://bucket/prod", AT, restorable_from=AT - 14 * DAY, restorable_to=AT - 40)
TEST = Run("restore test", "b", AT - 2 * DAY - 240, AT - 2 * DAY)


@pytest.mark.parametrize(
    ("state", "line"),
    [
        (
            STATE._replace(last_test=TEST),
            "restorable from Dec 12 02:00 UTC to 40 s ago; restore tested 2 days ago, in 4 min",
        ),
        (STATE._replace(restorable_from=AT - 50), "restorable from Dec 26 01:59:10 UTC to 40 s ago; no restore test yet"),
        (STATE._replace(checked_at=AT - 240), "(checked 4 min ago); no restore test yet"),
        (RepositoryState("/backups", AT), "nothing is restorable yet; no restore test yet"),
        (STATE._replace(last_test=TEST._replace(error="no space")), "the restore test failed 2 days ago"),
        (STATE._replace(restore_set="1F", restore_timeline=2), "`pgbackrest restore` needs --set=1F --target-timeline=2"),
        (STATE._replace(displaced_by="dr on timeline 2"), "none; another cluster owns the repository (dr on timeline 2)"),
        (RepositoryState(), "none known; `pgctl backup enable` sets them up"),
    ],
)
def test_the_line_of_status(state, line):
    reading = replace(read(healthy(backup=BackupState(state))), now=NOW, answers=())
    assert dict(judge.judge(reading).lines)["Backups"].endswith(line)


@pytest.mark.parametrize(
    ("days", "shown", "urgent"),
    [(31, "", False), (20, "expires in 20 days", False), (2, "expires in 2 days", True), (-2, "expired 2 days ago", True)],
)
def test_status_warns_before_a_signature_expires(days, shown, urgent):
    state = BackupState(RepositoryState("azure://c", key_expires_at=AT + days * DAY))
    cluster = healthy(backup=state, settings=Settings(postgresql={"backup_repository": "azure://c"}))
    verdict = judge.judge(replace(read(cluster), now=NOW, answers=()))
    assert dict(verdict.lines).get("Warning", "").removeprefix("the shared access signature for azure://c ") == shown
    assert ("signature" in str(verdict.needs_person)) == urgent


def test_a_second_repository_is_judged_alone():
    second = RepositoryState("/far", AT, restorable_from=AT - DAY, restorable_to=AT - 600, repository_error="no answer")
    verdict = judge.judge(replace(read(healthy(backup=BackupState(STATE, second))), now=NOW, answers=()))
    lines = dict(verdict.lines)
    assert "to 40 s ago" in lines["Backups"] and lines["Backups 2"].startswith("what is restorable is unknown")
    assert "second repository: no answer" in str(verdict.needs_person)


@pytest.mark.parametrize(
    ("state", "begins"),
    [
        (RepositoryState(), "what is restorable is unknown, as the repository has not been read"),
        (STATE._replace(checked_at=AT - 1200), "what is restorable is unknown, as the repository was last read 20 min ago"),
        (STATE._replace(last_test=TEST._replace(error="the backup is damaged")), "backups and WAL from Dec 12"),
    ],
)
def test_no_restore_is_promised_without_present_evidence(state, begins):
    settings = Settings(postgresql=dict.fromkeys(repository.SETTINGS.values(), "/r"))
    lines = dict(judge.judge(replace(read(healthy(backup=BackupState(state, state), settings=settings)), now=NOW)).lines)
    assert lines["Backups"].startswith(begins) and lines["Backups 2"].startswith(begins)


def test_status_of_a_copy_says_that_it_is_one():
    cluster = healthy()
    assert "Copy" not in dict(judge.judge(read(cluster)).lines)
    verdict = judge.judge(read(healthy(settings=cluster.settings._replace(staging_copy=True))))
    assert "staging copy" in dict(verdict.lines)["Copy"] and verdict.level == "healthy"


@pytest.mark.parametrize(("unsafe_until", "expected"), [("", []), ("2I", ["backup"]), ("1F", ["backup-risk"])])
def test_unsafe_block_increments_are_a_finding(unsafe_until, expected):
    state = STATE._replace(last_backup=Run("incremental", label="2I"), unsafe_until=unsafe_until)
    reading = replace(read(healthy(backup=BackupState(state))), now=NOW)
    found = [check.id for check in checks.CHECKS for finding in check.find(reading) if "may not restore" in finding.problem]
    assert found == expected
