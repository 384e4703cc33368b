"""The way back from a live upgrade, as `pgctl` tells of it."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from pgctl.cli import target
from pgctl.cli.views import cluster_view
from pgctl.model.documents.cluster_documents import write_upgrade
from pgctl.model.documents.member_document import read_member, write_member
from pgctl.model.features.backups import BackupState, RepositoryState
from pgctl.model.features.upgrade import LIVE, SLOT_PREFIX, Step, UpgradePlan, UpgradeProgress
from pgctl.model.members.member import Member, MemberName, Tags
from pgctl.model.overview import pictures, upgrade_status
from pgctl.model.stored.cluster import Alarm, Cluster, Leader, Revision, Status
from pgctl.model.wal.lsns import Lsn
from pgctl.rest import schema
from pgctl.upgrade.cli import doctor, major, rollback
from pgctl.upgrade.host_report import HostReport
from pgctl.verdict.reading import Reading
from tests.unit.cli.fake_cluster import FakeCluster
from tests.unit.cli.troubles import run_command

KEPT = UpgradePlan(
    17, LIVE, Step.DONE, "a", "1", "2", new_primary="b", former=15, rollback_member="a", rollback_step=Step.FOLLOWING
)
MB = 1024**2
AT = datetime(2026, 1, 1, tzinfo=UTC)


def led_by(leader: str, plan: UpgradePlan = KEPT, *names: str) -> Cluster:
    found = tuple(
        Member(MemberName(name), state="running", role="primary" if name == leader else "replica") for name in names or "abc"
    )
    status = Status(Lsn(9 * MB), {f"{SLOT_PREFIX}1": Lsn(7 * MB), f"{SLOT_PREFIX}2": Lsn(8 * MB), "b": Lsn(0)})
    return Cluster("prod", leader=Leader(MemberName(leader), Revision(1)), members=found, upgrade=plan, status=status)


def test_a_standby_for_the_new_version_comes_before_a_rollback() -> None:
    three, two = led_by("a", UpgradePlan()), led_by("a", UpgradePlan(), "a", "b")
    assert rollback.should_keep(three, None) and not rollback.should_keep(three, False)
    assert not rollback.should_keep(two, None) and rollback.should_keep(two, True)
    tied = three._replace(members=(*three.members[:2], three.members[2]._replace(tags=Tags(nofailover=True))))
    assert not rollback.should_keep(tied, None)
    assert "--way-back would allow one" in rollback.describe_possibility(two, 15, False)
    assert "no member can take over" in rollback.describe_possibility(two, 15, True)
    assert "no member" not in rollback.describe_possibility(three, 15, True)


def test_the_rollback_says_who_has_a_standby_and_for_how_long_nobody_has() -> None:
    host = HostReport(fixed="", free=9 * MB, size=5 * MB)
    room = rollback.members_with_space(
        {"a": host, "b": host, "c": host, "d": replace(host, size=10 * MB), "e": "silent", "f": replace(host, fixed="so")}
    )
    assert room == ("a", "b", "c")
    found = led_by("b")
    streaming = found._replace(members=tuple(each._replace(replication_state="streaming") for each in found.members))
    steps = rollback.forecast(pictures.draw(streaming), room).steps
    assert "The data of a are copied to c, beside the present ones." in steps
    assert (
        "Some seconds later it has a standby, c. Until then none can take over. Its data are copied to b afterwards."
        in steps
    )
    assert (
        "Its data are copied to b, c. Until the first is done no member can take over."
        in rollback.forecast(pictures.draw(streaming)).steps
    )


def test_the_member_that_keeps_the_former_version_is_shown_as_what_it_is() -> None:
    cluster = led_by("b")
    assert cluster_view.role(cluster, "a") == "Subscriber" and cluster_view.role(cluster, "c") == "Replica"
    assert [member.name for member in target.select_members(cluster, role="replica")] == ["c"]
    (line,) = cluster_view.footer(pictures.draw(cluster))
    assert "a keeps PostgreSQL 15, and is 2 MB behind: `pgctl upgrade --back` rolls back to it" in line
    assert "and is unreachable" in cluster_view.rollback_state(pictures.draw(led_by("b", KEPT, "b", "c")))
    answers = [schema.read_status("a", ""), schema.read_status("b", json.dumps({"state": "running", "role": "primary"}))]
    assert "and is unreachable" in cluster_view.footer(pictures.draw(cluster, answers))[0], "its key has not expired yet"
    assert "behind" not in cluster_view.rollback_state(pictures.draw(cluster._replace(leader=None))), (
        "the slots are older than its last position"
    )


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"rollback_step": "", "fault": "a: it broke"}, "does not follow: a: it broke"),
        (
            {"rollback_step": Step.GIVEN_UP, "rollback_member": "", "fault": "c leads now"},
            "no rollback to PostgreSQL 15 any more: c leads",
        ),
    ],
)
def test_why_there_is_no_rollback_is_told_until_the_upgrade_is_finished(changes: dict[str, str], words: str) -> None:
    cluster = led_by("b", KEPT._replace(**changes))  # type: ignore[arg-type]
    assert words in cluster_view.footer(pictures.draw(cluster))[0]
    (found,) = doctor.broken_rollback(cluster, Reading("prod", AT, cluster))
    assert words in found.problem and found.remedy == "pgctl upgrade prod --finish"
    finished = led_by("b", KEPT._replace(rollback_step=Step.GIVEN_UP, rollback_member=""))
    assert cluster_view.footer(pictures.draw(finished)) == () and not list(
        doctor.broken_rollback(finished, Reading("prod", AT))
    )
    assert not list(doctor.broken_rollback(led_by("b"), Reading("prod", AT, led_by("b"))))


def test_nobody_waits_for_the_former_version_to_stream() -> None:
    def awaited(cluster):
        return [member.name for member in major.not_yet_following(cluster)]

    cluster = led_by("b")
    assert awaited(cluster) == ["c"]
    assert "a keeps PostgreSQL 15, and receives all changes for a rollback." in major.describe(KEPT, cluster)
    assert awaited(led_by("b", KEPT._replace(rollback_step=""))) == ["a", "c"]
    assert awaited(led_by("b", KEPT._replace(rollback_step=Step.GIVEN_UP))) == ["a", "c"]


def test_to_go_back_takes_a_former_version_that_follows(prod: FakeCluster) -> None:
    for arguments in (
        ("--back", "--finish"),
        ("--back", "--to", "17"),
        ("--no-way-back",),
        ("--to", "17", "--in-place", "--way-back"),
    ):
        assert prod.run("upgrade", *arguments).exit_code == 2, arguments
    refused = prod.run("upgrade", "--back", "--force")
    assert refused.exit_code == 1 and "no member keeps a former major version" in refused.stderr
    prod.put("upgrade", json.loads(write_upgrade(KEPT._replace(new_primary="a", leader="b", rollback_member="b"))))
    prod.agent("a").answers["POST", "/upgrade"] = (503, "the schema has changed: table t")
    for way in ("--dry-run", "--force"):
        tried = prod.run("upgrade", "--back", way)
        assert tried.exit_code == 1 and "the schema has changed: table t" in tried.stderr, tried.output
    prod.agent("a").answers["POST", "/upgrade"] = (200, "the cluster could roll back")
    tried = prod.run("upgrade", "--back", "--dry-run")
    assert tried.exit_code == 0 and "b is promoted with PostgreSQL 15 and everything written since" in tried.stdout, (
        tried.output
    )
    assert {body["dry_run"] for _, path, body in prod.agent("a").asked if path == "/upgrade"} == {True}
    moved = prod.run("switchover", "--dry-run")
    assert "After that the cluster cannot roll back to PostgreSQL 15." in moved.stdout, moved.output
    other = prod.run("upgrade", "--check", "--to", "18")
    assert other.exit_code == 1 and "b keeps PostgreSQL 15" in other.stderr and "--finish" in other.stderr
    prod.agent("a").answers["POST", "/upgrade"] = lambda body: (200 if body.get("dry_run") else 409, "it is too late")
    ordered = prod.run("upgrade", "--back", "--force")
    assert ordered.exit_code == 1 and "it is too late" in ordered.stderr
    assert ("POST", "/upgrade", {"way": "back"}) in [(verb, path, body) for verb, path, body in prod.agent("a").asked]


@pytest.mark.parametrize(
    ("plan", "words"),
    [(KEPT._replace(step=Step.FOLLOWING), ("--to", "17")), (KEPT.reversed(Step.FOLLOWING), ("--back",))],
)
def test_a_dry_run_does_not_follow_an_upgrade_that_is_under_way(
    prod: FakeCluster, plan: UpgradePlan, words: tuple[str, ...]
) -> None:
    """Following ends with ALTER EXTENSION and ANALYZE."""
    prod.put("upgrade", json.loads(write_upgrade(plan)))
    command = f"--timeout 2 upgrade {' '.join(words)}"
    tried = run_command(prod, f"{command} --dry-run")
    assert tried.code == 0 and "already on its way" in tried.stdout, tried
    assert run_command(prod, command).code == 3


def test_list_and_doctor_show_how_far_an_upgrade_is() -> None:
    cluster = led_by("a", KEPT._replace(step=Step.FOLLOWING, rollback_step=""))
    cloning = cluster.members[2]._replace(upgrade=UpgradeProgress("cloning", bytes=MB, bytes_total=4 * MB, seconds_left=90))
    cluster = cluster._replace(members=(*cluster.members[:2], read_member("c", write_member(cloning))))
    note = "Upgrade to PostgreSQL 17 under way: c: cloning, 1 MB of 4 MB, about 90 s left; replication lag 2 MB."
    assert note in cluster_view.footer(pictures.draw(cluster))[0]
    (found,) = doctor.unfinished_upgrade(cluster, Reading("prod", AT))
    assert note in found.evidence and found.remedy.endswith("`pgctl upgrade prod --cancel`")
    assert not list(doctor.unfinished_upgrade(led_by("b"), Reading("prod", AT)))


def test_list_and_doctor_name_the_way_out_if_the_new_primary_is_lost() -> None:
    cluster = led_by("b", KEPT, "a", "c")._replace(leader=None)
    assert (
        "falls back to a by `pgctl upgrade --back`, which loses what only b has"
        in cluster_view.footer(pictures.draw(cluster))[0]
    )
    assert [each.severity for each in doctor.unfinished_upgrade(cluster, Reading("prod", AT))] == ["error"]


def test_an_upgrade_says_that_it_waits_for_a_full_dcs_and_calls_no_primary_lost() -> None:
    plan = KEPT._replace(step=Step.UPGRADED, claimed=True)
    cluster = led_by("b", plan, "a", "c")._replace(leader=None, alarms=(Alarm("etcd is full", "compact it"),))
    words = "The change to PostgreSQL 17 waits, because etcd is full. Once that is fixed, it continues or is given up"
    assert upgrade_status.note(cluster) == words and list(major.describe(plan, cluster)) == [f"{words}."]
    assert upgrade_status.lost_primary_advice(cluster) is None


def test_the_last_lines_say_what_is_left_to_do() -> None:
    kept, back = ("\n".join(major.conclusion(led_by("b", plan))) for plan in (KEPT, KEPT.reversed(Step.DONE)))
    assert all(words in kept for words in ("full backup", "--back", "--finish", "postgresql.bin_dir"))
    assert "--finish" in back and "--back" not in back and "bin_dir" not in back


def test_nobody_is_told_to_take_a_backup_that_the_cluster_takes_by_itself() -> None:
    cluster = led_by("b", KEPT)
    assert "Take a full backup" in major.conclusion(cluster)[1]
    with_backups = cluster._replace(backup=BackupState(RepositoryState("/srv/backups")))
    assert "Wait for the automatic full backup" in major.conclusion(with_backups)[1]


def test_a_cancellation_is_asked_of_the_leader(prod: FakeCluster) -> None:
    assert "Nothing to do" in prod.run("upgrade", "--cancel").stdout
    assert prod.run("upgrade", "--cancel", "--back").exit_code == 2
    prod.put("upgrade", json.loads(write_upgrade(KEPT._replace(step=Step.FOLLOWING))))
    prod.agent("a").answers["POST", "/upgrade"] = (409, "it is too late")
    refused = prod.run("upgrade", "--cancel")
    assert refused.exit_code == 1 and "it is too late" in refused.stderr


def test_in_maintenance_mode_a_cancellation_does_not_wait_for_the_cleanup(cluster: FakeCluster) -> None:
    cluster.create({"pause": True})
    plan = UpgradePlan(17, LIVE, Step.PUBLISHED, "a", "1", new_primary="b", former=15)
    cluster.put("upgrade", json.loads(write_upgrade(plan)))

    def cancel(body):
        if not body.get("dry_run"):
            cluster.put("upgrade", json.loads(write_upgrade(plan.abandoned("it was cancelled"))))
        return 200, "it is possible"

    cluster.agent("a").answers["POST", "/upgrade"] = cancel
    assert "only after `pgctl resume`" in run_command(cluster, "upgrade --cancel --dry-run").stdout
    run = run_command(cluster, "upgrade --cancel")
    assert run.code == 0 and "Cancelled the upgrade" in run.stdout + run.stderr


def test_in_maintenance_mode_the_rollback_is_not_given_up() -> None:
    found = led_by("b")
    paused = found._replace(settings=found.settings._replace(pause=True))
    assert not major.forecast_finish(pictures.draw(found), {}).problems
    assert "maintenance mode" in major.forecast_finish(pictures.draw(paused), {}).problems[0]
