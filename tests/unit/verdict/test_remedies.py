"""A finding's advice fits its cause."""

import re
from dataclasses import replace

import pytest

from pgctl.cli.doctor import checks as doctor_checks
from pgctl.model.failover.election import Blocker, Reason
from pgctl.model.members.member import PendingParameter, Tags
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Status
from pgctl.model.stored.sync import SyncState
from pgctl.verdict import blockers, checks, judge, refusals
from pgctl.verdict import cluster as cluster_checks
from tests.docs import finding_examples
from tests.unit.agent import site
from tests.unit.verdict.causes import findings
from tests.unit.verdict.readings import healthy, read


@pytest.mark.parametrize(
    ("step", "severity", "advice"),
    [
        ("waiting for checkpoint", "warning", "-c CHECKPOINT"),
        ("pg_basebackup: initiating base backup, waiting for checkpoint to complete", "warning", "-c CHECKPOINT"),
        ("waiting for the first checkpoint of a", "warning", "-c CHECKPOINT"),
        ("checking that a can be read to its end", "warning", "wait while its source reads"),
        ("waiting for the leader to archive its newest WAL", "error", "get the leader to archive"),
        ("looking for a backup", "error", "reaches the backup repository"),
        ("running the command of the method wal_g", "error", "what that command waits for"),
        ("waiting for the server to start", "error", "the server's log on c"),
        ("40/100 kB (40%)", "error", "check the disks"),
    ],
)
def test_a_job_without_progress_is_judged_by_its_step(step, severity, advice):
    job = {"name": "clone", "for_s": 700, "progress": step, "idle_s": 600}
    (finding,) = findings(site.changed(healthy(), "c", state="creating replica"), c={"job": job})
    assert (finding.severity, "stalled" in finding.problem) == (severity, severity == "error")
    assert advice in finding.remedy


@pytest.mark.parametrize("reason", Reason)
def test_each_blocker_has_a_fix_that_names_the_member(reason):
    fix = blockers.fix(read(healthy()), "c", Blocker(reason, "has {a} reason"))
    assert "c" in fix.replace(":", " ").replace(",", " ").split() and "pgctl explain" not in fix
    assert re.search(r"`(pgctl|journalctl) |(within|every) \d+ s", fix), "it names neither a command nor a time"


@pytest.mark.parametrize(
    ("message", "is_damage"),
    [
        ("PANIC: WAL contains references to invalid pages", True),
        ("FATAL: invalid page in block 3 of relation base/5/16384", True),
        ('FATAL: could not open file "global/pg_filenode.map": No such file or directory', True),
        ('FATAL: could not open directory "pg_notify": No such file or directory', True),
        ('FATAL: could not open directory "pg_tblspc/16384/PG_15": No such file or directory', False),
        ('FATAL: could not open file "global/pg_filenode.map": Permission denied', False),
        ('FATAL: could not open file "pg_hba.conf": No such file or directory', False),
        ("FATAL: could not connect to the primary server: invalid page in block 0 of relation global/1260", False),
    ],
)
def test_only_a_standby_whose_own_files_are_damaged_is_led_to_reinit(message, is_damage):
    report = {"quotes": [{"subject": "server", "message": message}]}
    for name in ("a", "c"):
        found = findings(site.changed(healthy(), name, state="start failed"), **{name: report})
        assert any(f"`pgctl reinit prod {name}`" in each.remedy for each in found) == (is_damage and name == "c")


@pytest.mark.parametrize("message", ['role "repl" does not exist', 'password authentication failed for user "repl"'])
def test_a_missing_replication_role_is_created_with_that_attribute(message):
    fix = refusals.fix(refusals.Refusal("repl", message, replication=True), "c", read(healthy()))
    assert '`CREATE ROLE "repl" LOGIN REPLICATION`' in fix and "\\password" in fix


def test_a_server_that_is_down_in_maintenance_mode_needs_a_command():
    cluster = site.changed(healthy(), "c", state="stopped")._replace(settings=Settings(pause=True))
    (remedy,) = [finding.remedy for finding in findings(cluster) if finding.member == "c"]
    assert "`pgctl start prod`" in remedy


def test_a_stopped_cluster_cannot_be_started_without_the_host_of_its_primary():
    cluster = site.cluster(
        "a", "b", leader=None, settings=Settings(pause=True), status=Status(retain_slots=("a",)), sync=SyncState("a")
    )
    without_a = site.changed(cluster._replace(members=cluster.members[1:]), "b", state="stopped")
    remedy = findings(without_a)[0].remedy
    assert "on the host of a" in remedy and "`pgctl resume prod`" in remedy and "pgctl start" not in remedy


@pytest.mark.parametrize(("state", "opening"), [("running", "pgctl restart"), ("stopped", "if a standby runs again")])
def test_a_pending_restart_of_the_primary_needs_a_standby(state, opening):
    cluster = site.changed(site.cluster("a", "b", leader="a"), "b", state=state, pending_restart=True)
    (finding,) = cluster_checks.pending_restarts(site.changed(cluster, "a", pending_restart=True), read(cluster))
    assert finding.remedy.startswith(opening)


@pytest.mark.parametrize(("new", "opening"), [("200", "pgctl restart"), ("50", "if a standby is delayed, wait")])
def test_a_delayed_standby_of_patroni_lowers_a_limit_only_after_its_delay(new, opening):
    pending = {"pending_restart": True, "pending_restart_reason": (PendingParameter("max_connections", "100", new),)}
    cluster = site.changed(healthy(), "c", tags=Tags(nofailover=True), **pending)
    reading = read(cluster)
    answers = tuple(replace(answer, patroni=True, received=2000, replayed=1000) for answer in reading.answers)
    (finding,) = cluster_checks.pending_restarts(cluster, replace(reading, answers=answers))
    assert finding.remedy.startswith(opening)


LOWERED = PendingParameter("max_connections", "100", "50")
RESIZED = PendingParameter("shared_buffers", "1GB", "2GB")


@pytest.mark.parametrize(
    ("patroni", "changes", "opening"),
    [
        (True, (), "if a limit such as max_connections is lowered, wait until WAL reaches c again"),
        (True, (LOWERED,), "if a limit such as max_connections is lowered, wait until WAL reaches c again"),
        (True, (RESIZED,), "pgctl restart"),
        (False, (LOWERED._replace(waits=True), RESIZED), "if WAL reaches c again"),
        (False, (LOWERED,), "pgctl restart"),
    ],
)
def test_a_standby_without_wal_may_be_unable_to_lower_a_limit(patroni, changes, opening):
    cluster = site.changed(healthy(), "c", replication_state=None, pending_restart=True, pending_restart_reason=changes)
    reading = read(cluster)
    answers = tuple(replace(answer, patroni=patroni) for answer in reading.answers)
    (finding,) = cluster_checks.pending_restarts(cluster, replace(reading, answers=answers))
    assert finding.remedy.startswith(opening)


def test_explain_is_advised_only_for_an_election_and_never_by_itself():
    readings = [reading for examples in finding_examples.EXAMPLES.values() for reading in examples]
    found = (finding for reading in readings for finding in checks.run(doctor_checks.all_checks(), reading))
    assert {finding.problem for finding in found if "pgctl explain" in finding.remedy} == {"the cluster has no leader"}
    for reading in readings:
        verdict = judge.judge(replace(reading, is_for_explain=True))
        assert not [finding for finding in verdict.needs_person if "pgctl explain" in finding.remedy]
