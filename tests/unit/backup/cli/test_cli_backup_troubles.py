"""`recover` and `backup` end truthfully under each trouble at each request, and act only on what was announced."""

import json
from datetime import UTC, datetime

import pytest

from pgctl.backup import repository
from pgctl.backup.repository import HostCheck
from pgctl.backup.rules.catalog import Backup, BackupList, write_backups
from pgctl.model.event_history.events import stamp
from pgctl.model.features import backups
from pgctl.model.features.backups import BackupState, RepositoryState
from pgctl.model.values import merge
from tests.unit.cli import troubles
from tests.unit.cli.agent_replies import hand_over
from tests.unit.cli.fake_cluster import BUDGET
from tests.unit.cli.troubles import Run, Script, run_command

TO = datetime(2020, 1, 2, tzinfo=UTC).isoformat()
RECOVER = f"recover --to {TO}"
EXPLAIN = ("GET", "/explain")


@pytest.fixture(autouse=True)
def agents_watch_the_settings(monkeypatch):
    """The fake agents apply the settings as soon as a command has written them to the DCS."""

    class Context(troubles._Context):
        def __init__(self, cluster, run):
            super().__init__(cluster, run)
            self._prod = cluster

        def _write_anew(self, scope, key, *arguments):
            result = super()._write_anew(scope, key, *arguments)
            if key == "config":
                self._prod.apply_settings()
            return result

    monkeypatch.setattr(troubles, "_Context", Context)


def leader(prod):
    return prod.store.snapshot(budget=BUDGET).items["leader"].value


def reports(prod, name, **fields):
    prod.agent(name).answers["GET", "/patroni"][1].update(fields)


def has_recovered(prod, name, to=TO):
    """The member has reached the target, and tells so. Only a standby stays there."""
    prod.recovered.append(name)
    event = {"what": "recover", "at": str(len(prod.recovered)), "why": f"to {to}"}
    prod.agent(name).answers[EXPLAIN] = (200, {"name": name, "deeds": [event]})
    if name != leader(prod):
        reports(prod, name, state="restored", pgctl={"restored_to": to})


def recovers(prod):
    def answer(name, body):
        if body.get("dry_run"):
            return 200, "nothing is in the way"
        if "candidate" in body:
            return hand_over(prod)(body)
        has_recovered(prod, name)
        return 200, "recovery started"

    prod.recovered = []
    listing = write_backups(BackupList("/archive", (Backup("monday", 0.0, 1, 1),)))
    for name in "abc":
        prod.agent(name).answers |= {
            EXPLAIN: (200, {"name": name}),
            ("POST", "/backups"): (200, listing),
            ("POST", "/recover"): lambda body, name=name: answer(name, body),
        }


def is_alone(prod):
    for name in "bc":
        prod.store.delete(f"members/{name}", budget=BUDGET)


def put_state(prod, **fields):
    prod.put("backup", backups.to_mapping(BackupState(RepositoryState(**fields))))


def location(prod):
    return prod.get("config").get("postgresql", {}).get(repository.SETTING)


def takes_backups(prod):
    """The agents carry out each request at once. `prod.check` is what they say of a repository."""

    def run_all(_=None):
        run = backups.Run("full", "a", 1, 2, "monday", number=1)
        put_state(prod, repository=location(prod), runs=1, last_attempt=run, last_backup=run, last_test=run)
        return 200, {"runs": 0}

    def apply_settings():
        run_all() if location(prod) else put_state(prod)
        for name in "abc" if prod.check.needs_restart else "":
            prod.member(name, "primary" if name == "a" else "replica", pending_restart=True)

    def restart(name):
        prod.restarted.append(name)
        prod.member(name, "primary" if name == "a" else "replica")
        return 200, "restarted successfully"

    prod.apply_settings = apply_settings
    prod.check = HostCheck()
    prod.restarted = []
    for name in "abc":
        prod.agent(name).answers |= {
            ("POST", "/backup"): run_all,
            ("POST", "/backup-repository"): lambda _: (200, prod.check._asdict()),
            ("POST", "/restart"): lambda _, name=name: restart(name),
        }


def is_enabled(prod, place="/backups"):
    prod.put("config", {"ttl": 30, "postgresql": repository.patch_to_enable(place, {})})
    put_state(prod, repository=place)


def finds(**check):
    return lambda prod: setattr(prod, "check", HostCheck(**check))


def given(*changes):
    def prepare(prod):
        for change in (recovers, takes_backups, *changes):
            change(prod)

    return prepare


def has_run(prod):
    return prod.get("backup").get("runs") == 1


SCRIPTS = (
    Script(f"{RECOVER} -m b --only", given(), lambda prod: prod.recovered == ["b"]),
    Script(f"{RECOVER} -m b", given(), lambda prod: (prod.recovered, leader(prod)) == (["b"], "b")),
    Script(RECOVER, given(is_alone), lambda prod: prod.recovered == ["a"]),
    Script("backup enable /backups --restart", given(finds(needs_restart=True)), lambda prod: len(prod.restarted) == 3, 1),
    Script("backup now", given(is_enabled), has_run),
    Script("backup verify --no-wait", given(is_enabled), has_run),
    Script("backup disable", given(is_enabled), lambda prod: not location(prod)),
)


@pytest.mark.parametrize("trouble", troubles.TROUBLES)
@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.words)
@pytest.mark.exhaustive
def test_the_ending_is_true(tmp_path, script, trouble):
    troubles.play_at_each_request(tmp_path, script, trouble)


def test_the_request_says_only_and_is_followed_if_its_answer_is_lost(prod):
    given()(prod)
    assert run_command(prod, f"{RECOVER} -m b --only", Run("answer lost", 1)).code == 0
    assert ("POST", "/recover", {"to": TO, "only": True}) in prod.agent("b").asked


@pytest.mark.parametrize("when", ["before", "meanwhile"])
def test_another_recovery_of_the_only_member_is_not_taken_for_this_one(prod, when):
    given(is_alone)(prod)
    if when == "before":
        has_recovered(prod, "a")
    run = run_command(
        prod, RECOVER, Run("request lost", 1), at_question=lambda: when == "before" or has_recovered(prod, "a", "2019")
    )
    assert run.code == 3 and "pgctl recover" not in run.stderr, "to run it again could lose data once more"


def test_commits_that_would_wait_for_the_restored_standby_are_announced(prod):
    given(lambda prod: prod.store.delete("members/c", budget=BUDGET))(prod)
    prod.put("config", {"synchronous_mode": True, "synchronous_mode_strict": True})
    prod.put("sync", {"leader": "a", "sync_standby": "b"})
    assert "Commits will wait" in run_command(prod, f"{RECOVER} -m b --only").stdout


def test_nothing_is_encrypted_with_a_passphrase_that_could_not_be_shown(prod):
    given()(prod)
    run = run_command(prod, "backup enable /backups", Run("output fails", 1))
    assert (run.code, run.requests) == (1, ["write backup"]), run


@pytest.mark.parametrize(("words", "prepare"), [("backup enable /backups", given()), ("backup disable", given(is_enabled))])
def test_a_clone_method_that_is_added_just_before_the_write_is_kept(prod, words, prepare):
    class Overtaken(Run):
        def send(self, name, deliver, unanswered):
            if "config" in name and name not in self.requests:
                patch = {"postgresql": {"create_replica_methods": ["mine"]}}
                prod.put("config", merge.patch_settings(prod.get("config"), patch)[0])
            return super().send(name, deliver, unanswered)

    prepare(prod)
    run = run_command(prod, words, Overtaken())
    assert run.code == 0 and bool(location(prod)) == ("enable" in words), run
    assert "mine" in prod.get("config")["postgresql"]["create_replica_methods"]


# --- the world changes at the question ----------------------------------------------------------------------------------


def b_takes_over(prod):
    hand_over(prod)({})


def primary_is_silent(prod):
    prod.agent("a").close()


def primary_is_lost(prod):
    prod.store.delete("leader", budget=BUDGET)
    prod.store.delete("members/a", budget=BUDGET)


def b_is_left_alone(prod):
    b_takes_over(prod)
    for name in "ac":
        prod.store.delete(f"members/{name}", budget=BUDGET)


CHANGES_THAT_MATTER = (
    (f"{RECOVER} -m b --only", given(), primary_is_silent, "b may have the last copy"),
    (f"{RECOVER} -m b --only", given(), primary_is_lost, "b may have the last copy"),
    (f"{RECOVER} -m b --only", given(), b_is_left_alone, "b is the leader"),
    (f"{RECOVER} -m b --only", given(), lambda prod: has_recovered(prod, "b", "2019"), "the loss of the data of 2019"),
    (f"{RECOVER} -m b --only", given(), lambda prod: prod.member("c", tags={"nofailover": True}), "no member could take"),
    (f"{RECOVER} -m c --only", given(), b_takes_over, "the leader of prod has changed from a to b"),
    (f"{RECOVER} -m b", given(), b_is_left_alone, "the leader of prod has changed from a to b"),
    (RECOVER, given(), primary_is_lost, "there is no leader to hand over"),
    (RECOVER, given(is_alone), lambda prod: prod.member("b"), "the member to restore on has changed from a to b"),
    (RECOVER, given(is_alone), lambda prod: prod.member("a", "primary", 4), "the timeline has changed from 3 to 4"),
    ("backup enable /backups", given(finds(needs_restart=True)), b_takes_over, "the restart of the leader b"),
    ("backup enable /backups", given(finds(foreign_archive=True)), finds(other_history="2"), "another cluster loses"),
    ("backup disable", given(is_enabled), lambda prod: is_enabled(prod, "/other"), "from /backups to /other"),
)


@pytest.mark.parametrize(("words", "prepare", "change", "reason"), CHANGES_THAT_MATTER)
def test_a_yes_does_not_cover_what_has_changed_since(prod, words, prepare, change, reason):
    prepare(prod)
    run = run_command(prod, words, at_question=lambda: change(prod), is_terminal=True)
    assert reason in run.stderr and not prod.restarted, run
    if "the restart of" not in reason:  # after a "no" to the restart, the rest is done
        assert run.code == 1 and set(run.requests) <= {"write backup"}, run


@pytest.mark.parametrize(
    ("words", "prepare", "change"),
    [
        (f"{RECOVER} -m b --only", given(), lambda prod: has_recovered(prod, "b")),
        ("backup disable", given(is_enabled), lambda prod: prod.put("config", {"ttl": 30})),
    ],
)
def test_a_command_that_another_one_has_overtaken_requests_nothing(prod, words, prepare, change):
    prepare(prod)
    run = run_command(prod, words, at_question=lambda: change(prod))
    assert (run.code, run.questions, run.requests) == (0, 1, []), run


@pytest.mark.parametrize(
    ("is_in_use", "options", "changed"), [(True, "", False), (True, "--retention 30d", True), (False, "", True)]
)
def test_enabling_the_backups_again_changes_only_what_differs(prod, is_in_use, options, changed):
    given(is_enabled, finds(is_in_use=is_in_use))(prod)
    put_state(prod, repository="/backups", last_backup=backups.Run(kind="full", label="first", ended=1.0))
    run = run_command(prod, f"backup enable /backups --no-wait -f json {options}")
    assert (run.code, json.loads(run.stdout)["changed"]) == (0, changed), run


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.words)
def test_a_program_gets_one_document_that_tells_of_the_change(prod, script):
    script.prepare(prod)
    assert json.loads(run_command(prod, f"{script.words} -f json").stdout)["changed"] is True


# --- the same recovery again --------------------------------------------------------------------------------------------

PROMOTED = {"what": "failover", "member": "a", "restored_to": TO}
RESTORED = {"what": "recover", "member": "a", "rule": "restored.30", "why": f"to {TO}"}
RESTORED_ALONE = {**RESTORED, "rule": "lead.82"}
REPEATS = "prod was already recovered to 2020-01-0"


def happened(prod, *events, ago=60):
    """The event history has these events, a second apart."""
    start = Run().clock.wall() - ago
    stamped = [{**event, "at": stamp(start + number)} for number, event in enumerate(events)]
    prod.put("events", {"seen": {"leader": "a"}, "events": stamped})


@pytest.mark.parametrize("option", ["--force", "--yes", "--force --dry-run"])
@pytest.mark.parametrize(
    ("prepare", "events"),
    [
        (given(), [RESTORED, PROMOTED]),
        (given(), [{**PROMOTED, "restored_to": "2020-01-02T01:00:00+01:00"}]),
        (given(), [{**PROMOTED, "member": "c"}, {"what": "switchover", "member": "a"}]),
        (given(), [RESTORED]),  # the promotion has not ended yet
        (given(is_alone), [RESTORED_ALONE, {"what": "promotion", "member": "a"}]),
    ],
)
def test_a_recovery_that_has_just_ended_is_not_repeated_unasked(prod, prepare, events, option):
    prepare(prod)
    happened(prod, *events)
    run = run_command(prod, f"{RECOVER} {option} -f json")
    assert (run.code, json.loads(run.stdout)["changed"], prod.recovered) == (1, False, []), run
    assert REPEATS in run.stderr and "answer the question" in run.stderr, run


@pytest.mark.parametrize(("option", "ago"), [("", 60), ("--force", 3700), ("--yes", 86400)])
def test_a_recovery_is_repeated_with_a_warning_after_an_answer_or_an_hour(prod, option, ago):
    given()(prod)
    happened(prod, RESTORED, PROMOTED, ago=ago)
    run = run_command(prod, f"{RECOVER} -m b {option}")
    assert (run.code, prod.recovered, run.questions) == (0, ["b"], 0 if option else 1), run
    assert REPEATS in run.stderr and "written since the first one" in run.stderr, run


@pytest.mark.parametrize(
    ("options", "events"),
    [
        ("--only", [PROMOTED]),
        ("", [PROMOTED, {**PROMOTED, "restored_to": "2019-01-01T00:00:00+00:00"}]),  # that went back too far
        ("", [{**PROMOTED, "failed": "no room"}]),
        ("", [{**RESTORED_ALONE, "failed": "no room"}]),
        ("", [{**RESTORED, "member": "c"}]),  # with --only
        ("", [RESTORED, {"what": "reinitialize", "member": "a", "restored_to": TO}]),
        ("", [RESTORED, {"what": "switchover", "member": "a"}]),
    ],
)
def test_what_repeats_no_recovery_of_the_cluster_is_not_held_up(prod, options, events):
    given()(prod)
    happened(prod, *events)
    run = run_command(prod, f"{RECOVER} -m b --force {options}")
    assert (run.code, prod.recovered) == (0, ["b"]) and REPEATS not in run.stderr, run
