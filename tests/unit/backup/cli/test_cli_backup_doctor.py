"""What `doctor` says about base backups."""

import json

from pgctl.cli.doctor import checks
from tests.unit.cli.fake_cluster import FakeCluster


def remedy(cluster: FakeCluster) -> str:
    rows = json.loads(cluster.run("doctor", "--json").stdout)
    return next(row["remedy"] for row in rows if row["check"] == "backup")


def test_a_base_backup_that_is_missing_is_a_command(prod: FakeCluster) -> None:
    prod.member("a", "primary", pgctl={"archive": ["there is no base backup"]})
    assert "pgbackrest --stanza=NAME backup" in remedy(prod)
    prod.create({"postgresql": {"backup_directory": "/the backups"}})
    prod.member("a", "primary", pgctl={"archive": ["there is no base backup"]})
    command = "pg_basebackup -h a.example -p 5432 -U ROLE -c fast -D '/the backups/'$(date +%F)"
    assert remedy(prod).startswith("make sure that archive_command works"), "the leader does not say whether it does"
    prod.agent("a").answers["GET", "/patroni"] = (
        200,
        {"state": "running", "role": "primary", "pgctl": {"version": "1"}, "patroni": {"scope": "prod"}},
    )
    assert remedy(prod) == f"make a base backup: {command}"


def test_the_fix_for_a_failing_archiver_does_not_depend_on_the_words_of_the_problem(prod: FakeCluster) -> None:
    prod.member("a", "primary", pgctl={"archive": ["in other words"]})
    status = {"state": "running", "role": "primary", "pgctl": {"archive_failure": "000000010000000000000002"}}
    prod.agent("a").answers["GET", "/patroni"] = (200, {**status, "patroni": {"scope": "prod"}})
    assert remedy(prod).startswith("fix archive_command")


def test_the_check_has_its_place_among_those_of_the_core() -> None:
    assert "archive backup backup-key backup-risk no-backups login" in " ".join(check.id for check in checks.all_checks())


def problems(cluster: FakeCluster, check: str) -> list[str]:
    return [row["problem"] for row in json.loads(cluster.run("doctor", "--json").stdout) if row["check"] == check]


def test_a_cluster_without_backups_is_a_warning_of_doctor_alone(prod: FakeCluster) -> None:
    prod.create({"postgresql": {"parameters": {"archive_command": "/bin/true"}}})
    assert problems(prod, "no-backups") == ["no backups of prod are known"], "the leader does not say"
    assert prod.run("list", "--check").exit_code == 0
    for section in ({"parameters": {"archive_command": "wal-g wal-push %p"}}, {"backup_repository": "/r"}):
        prod.create({"postgresql": section})
        assert not problems(prod, "no-backups")


def test_a_repository_that_was_not_read_is_neither_empty_nor_sound(prod: FakeCluster) -> None:
    prod.create({"postgresql": {"backup_repository": "/r"}})
    result = prod.run("backup", "list")
    assert result.exit_code == 3 and "Restorable:        unknown" in result.stdout


def test_a_standby_cluster_names_the_partner_that_takes_its_backups(prod: FakeCluster) -> None:
    pair = {"id": "id", "partner": "east", "term": {"number": 1}}
    prod.create({"postgresql": {"backup_repository": "/r"}, "standby_cluster": {"host": "east"}, "pair": pair})
    for verb in ("list", "now", "verify", "disable"):
        assert "are taken by east" in prod.run("backup", verb).stderr
