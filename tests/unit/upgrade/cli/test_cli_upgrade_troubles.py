"""`pgctl upgrade` ends truthfully under each trouble at each request, and acts only on what was announced."""

from dataclasses import replace
from unittest.mock import MagicMock

import pytest

from pgctl.cli.changes.record import Outcome
from pgctl.cli.session import QueryResult
from pgctl.model.documents.cluster_documents import read_upgrade, write_upgrade
from pgctl.model.features.upgrade import FORCED, LIVE, Step, UpgradePlan
from pgctl.model.reports.etcd_status import EtcdHost
from pgctl.primitives.errors import OutcomeUnknown
from pgctl.upgrade.cli import read
from pgctl.upgrade.cli.reading import Database, Reading, Row, StuckArchive
from pgctl.upgrade.host_report import HostReport, write_host_report
from pgctl.upgrade.operations import ARCHIVE_LAST_WAL
from tests.unit.cli import troubles
from tests.unit.cli.agent_replies import hand_over
from tests.unit.cli.fake_cluster import BUDGET
from tests.unit.cli.troubles import Run, Script, run_command
from tests.unit.upgrade.cli.installations import ASKED, etcd_installed, installed, restarts, updated

GB = 1024**3
HOST = HostReport("/pg/17/bin", 170005, ("/pg/17/bin",), 9 * GB, True, pg_upgrade="", fixed="")
KEPT = UpgradePlan(17, LIVE, Step.DONE, "b", new_primary="a", former=15, rollback_member="b", rollback_step=Step.FOLLOWING)
UNDER_WAY = UpgradePlan(17, leader="a", former=15)


@pytest.fixture(autouse=True)
def database(monkeypatch):
    """Stands in for the leader's server. The dictionary has the rows of the checks' queries."""
    rows = {}

    def read_for_checks(_context, cluster, to, _login):
        hosts = {member.name: HOST for member in cluster.members}
        return Reading(
            "prod", to, cluster.leader_name, 150014, "logical", GB, (Database("shop", dict(rows)),), (), (), hosts
        )

    session = MagicMock(**{"__exit__.return_value": False})
    session.__enter__().run.side_effect = lambda sql, _: QueryResult(
        ("",), () if "indisvalid" in sql else ((17,),), "SELECT"
    )
    monkeypatch.setattr(read, "read_for_checks", read_for_checks)
    monkeypatch.setattr(read, "read_archive", lambda *_: None)
    monkeypatch.setattr(read, "leader_connector", lambda *_: lambda _: session)
    return rows


def stored(prod):
    item = prod.store.snapshot(budget=BUDGET).items.get("upgrade")
    return read_upgrade(item.value) if item else UpgradePlan()


def store(prod, plan):
    prod.put("upgrade", write_upgrade(plan))


def keeps(prod, *paths):
    for agent in prod.agents.values():
        agent.answers[ASKED] = (200, write_host_report(replace(HOST, kept=paths)))


def lose_primary(prod):
    prod.store.delete("leader", budget=BUDGET)
    prod.store.delete("members/a", budget=BUDGET)


def given(plan=None, *changes):
    """The agents carry out each request at once. `prod.finished` gets the members that have removed their files."""

    def prepare(prod):
        def change_plan(body):
            if body.get("dry_run"):
                return 200, "it is possible"
            if body.get("cancel"):
                store(prod, stored(prod).abandoned("it was cancelled"))
            elif body.get("force"):
                store(prod, stored(prod).fallen_back(FORCED, "a was lost")._replace(step=Step.DONE))
                prod.put("leader", "b")
                prod.member("b", "primary")
            elif body.get("way") == "back":
                store(prod, stored(prod).reversed(Step.DONE))
            else:
                store(prod, UNDER_WAY._replace(method=body.get("way", UNDER_WAY.method), step=Step.DONE))
            return 202, "requested"

        def finish(name):
            if stored(prod).keeper:
                store(prod, stored(prod)._replace(rollback_step=Step.GIVEN_UP))
                return 202, "b gets PostgreSQL 17"
            prod.finished.add(name)
            return 200, "removed"

        prod.finished = set()
        keeps(prod, "/data.15")
        for name in "abc":
            prod.agent(name).answers["POST", "/upgrade"] = change_plan
            prod.agent(name).answers["DELETE", "/upgrade"] = lambda _, name=name: finish(name)
        if plan:
            store(prod, plan)
        for change in changes:
            change(prod)

    return prepare


def runs(major):
    return lambda prod: (stored(prod).to, stored(prod).step) == (major, Step.DONE)


def all_outdated(prod):
    installed(prod, "b", "c")
    prod.restarted_agents = updated(prod, "c")
    prod.restarted_etcds = etcd_installed(prod, "a")


def all_current(prod):
    return (restarts(prod), prod.restarted_agents, len(prod.restarted_etcds)) == (["b", "c"], ["c"], 3)


SCRIPTS = (
    Script("upgrade --to 17", given(), runs(17)),
    Script("upgrade --to 17 --in-place", given(UNDER_WAY.abandoned("an earlier attempt has failed")), runs(17)),
    Script("upgrade --back", given(KEPT), runs(15)),
    Script("upgrade --back --yes", given(KEPT, lose_primary), runs(15)),
    Script("upgrade --cancel", given(UNDER_WAY), lambda prod: stored(prod).step == Step.GIVEN_UP),
    Script("upgrade --finish", given(KEPT), lambda prod: len(prod.finished) == 3),
    Script("upgrade", all_outdated, all_current),
)


@pytest.mark.parametrize("trouble", troubles.TROUBLES)
@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.words)
@pytest.mark.exhaustive
def test_the_ending_is_true(tmp_path, script, trouble):
    troubles.play_at_each_request(tmp_path, script, trouble)


@pytest.mark.parametrize("script", SCRIPTS[:5], ids=lambda script: script.words)
@pytest.mark.parametrize(("trouble", "code"), [("answer lost", 0), ("request late", 3)])
def test_the_plan_of_an_earlier_request_is_not_taken_for_the_result(prod, script, trouble, code):
    script.prepare(prod)
    run = run_command(prod, script.words, Run(trouble, 1))
    assert run.code == code and "was not" not in run.stderr, run


@pytest.mark.parametrize(
    ("fields", "timeline", "code"),
    [
        ({}, 3, 3),
        ({"tags": {"nostream": True}}, 3, 0),
        ({"tags": {"nostream": True}}, 2, 3),
        ({"pgctl": {"delayed_by": 3600}}, 3, 0),
    ],
    ids=["faulty", "follows the archive", "follows the archive of the former version", "delayed"],
)
def test_an_upgrade_ends_although_a_standby_does_not_stream(prod, fields, timeline, code):
    given()(prod)
    prod.member("c", timeline=timeline, replication_state="in archive recovery", **fields)
    run = run_command(prod, "upgrade --to 17 --in-place")
    assert run.code == code and ("no WAL streams to c" in run.stderr) == (code == 3), run
    assert run.clock.skipped < 600


def test_an_upgrade_in_place_that_outruns_its_cancellation_is_not_called_cancelled(prod):
    given(UNDER_WAY)(prod)

    def complete(body):
        if not body.get("dry_run"):
            store(prod, UNDER_WAY._replace(step=Step.DONE))
        return (200, "it is possible") if body.get("dry_run") else (503, "")

    prod.agent("a").answers["POST", "/upgrade"] = complete
    run = run_command(prod, "upgrade --cancel")
    assert run.code == 1 and "came too late" in run.stderr, run


@pytest.mark.parametrize(
    ("error", "code", "words"),
    [
        (KeyboardInterrupt(), 1, "begun, and not finished: the planner's statistics"),
        (OutcomeUnknown("", detail="the connection broke"), 0, "statistics are left to you: the connection broke"),
    ],
)
def test_statistics_that_are_cut_short_are_not_called_done(prod, error, code, words):
    statements = []

    def run_change(outbox, sql, _timeout):
        if "ANALYZE" in statements:
            raise error
        with outbox.sending("a") as request:
            request.outcome = Outcome.DONE
        statements.append(sql)

    given()(prod)
    read.leader_connector()("shop").__enter__().run_change = run_change
    run = run_command(prod, "upgrade --to 17 --no-way-back")
    assert run.code == code and words in run.stderr and "vacuumdb" in run.stderr, run


def test_a_member_that_does_not_report_after_its_restart_is_not_taken_for_upgraded(prod):
    installed(prod, "b", "c")
    restart = prod.agent("b").answers["POST", "/restart"]

    def restart_and_silence_c(body):
        prod.agent("c").answers[ASKED] = (503, "the server does not run")
        return restart(body)

    prod.agent("b").answers["POST", "/restart"] = restart_and_silence_c
    run = run_command(prod, "upgrade")
    assert (run.code, restarts(prod)) == (1, ["b"]) and "c does not say which binaries" in run.stderr, run


def test_a_member_that_is_updated_during_the_run_is_left_to_the_next(prod):
    installed(prod, "b")

    def restart_and_update_others(_):
        installed(prod, "a", "c")
        return 200, "restarted successfully"

    prod.agent("b").answers["POST", "/restart"] = restart_and_update_others
    run = run_command(prod, "upgrade")
    assert (run.code, run.requests) == (0, ["POST /restart to b"]), run


# --- the world changes at the question ----------------------------------------------------------------------------------


def b_takes_over(prod):
    hand_over(prod)({})


def c_is_lost(prod):
    prod.store.delete("members/c", budget=BUDGET)


def etcd_is_updated(prod):
    prod.agent("c").answers["POST", "/restart-etcd"] = (200, EtcdHost("3.5.16", "3.4.23")._asdict())


CHANGES_THAT_MATTER = (
    ("upgrade --to 17", given(), b_takes_over, "the leader of prod has changed from a to b"),
    ("upgrade --to 17", given(), c_is_lost, "that there is no rollback"),
    ("upgrade --to 17 --in-place", given(None, c_is_lost), lambda prod: prod.member("c"), "a new clone for c"),
    ("upgrade --back", given(KEPT), lose_primary, "the loss of what a has written"),
    ("upgrade --back", given(KEPT), lambda prod: store(prod, KEPT.reversed(Step.DONE)), "no member keeps a former"),
    ("upgrade --back", given(KEPT, lose_primary), lambda prod: prod.create(), "has changed from none to a"),
    ("upgrade --cancel", given(UNDER_WAY), lambda prod: store(prod, UNDER_WAY._replace(to=18)), "to PostgreSQL 18"),
    ("upgrade --finish", given(), lambda prod: store(prod, KEPT), "the end of the rollback"),
    ("upgrade --finish", given(), lambda prod: store(prod, UNDER_WAY), "is not over"),
    ("upgrade --finish", given(), lambda prod: keeps(prod, "/data.16"), "the removal of /data.16"),
    ("upgrade", lambda prod: installed(prod, "b"), lambda prod: installed(prod, "b", "c"), "the restart of c"),
    ("upgrade", lambda prod: installed(prod, "b"), b_takes_over, "the restart of the leader b"),
    ("upgrade", lambda prod: installed(prod, "b"), lose_primary, "nothing was restarted"),
    ("upgrade", lambda prod: installed(prod, "b"), etcd_is_updated, "the restart of etcd on c"),
)


@pytest.mark.parametrize(("words", "prepare", "change", "reason"), CHANGES_THAT_MATTER)
def test_a_yes_does_not_cover_what_has_changed_since(prod, words, prepare, change, reason):
    prepare(prod)
    run = run_command(prod, words, at_question=lambda: change(prod), is_terminal=True)
    assert (run.code, run.requests) == (1, []) and reason in run.stderr, run


def test_a_table_that_would_be_emptied_needs_consent(prod, database):
    given()(prod)
    run = run_command(prod, "upgrade --to 17", at_question=lambda: database.update(unlogged=(Row("public.t"),)))
    assert (run.code, run.requests) == (1, []) and "the loss of public.t" in run.stderr, run
    assert "They are empty afterwards" in run_command(prod, "upgrade --to 17 --force").stderr


def test_a_command_that_another_one_has_overtaken_requests_nothing(prod):
    given(UNDER_WAY)(prod)
    run = run_command(prod, "upgrade --cancel", at_question=lambda: store(prod, UNDER_WAY.abandoned("")), is_terminal=True)
    assert (run.code, run.requests) == (0, []) and "Nothing to do" in run.stdout, run
    run = run_command(prod, "--timeout 60 upgrade --to 17", at_question=lambda: store(prod, UNDER_WAY))
    assert (run.code, run.requests) == (3, []) and "already on its way" in run.stdout, run


@pytest.mark.parametrize("script", (SCRIPTS[0], SCRIPTS[2], SCRIPTS[-1]), ids=lambda script: script.words)
def test_a_change_that_does_not_matter_causes_no_second_question(prod, script):
    script.prepare(prod)
    run = run_command(prod, script.words, at_question=lambda: prod.put("config", {"ttl": 40}), is_terminal=True)
    assert (run.code, run.questions) == (0, 1), run


@pytest.mark.parametrize("returns", [True, False])
def test_a_standby_whose_primary_was_just_restarted_is_waited_for(prod, monkeypatch, returns):
    """The DCS says that it does not stream, and its own answer that it does."""
    given()(prod)
    key = prod.get("members/b")
    prod.put("members/b", {**key, "replication_state": "in archive recovery"})
    run = Run()
    sleep = run.clock.sleep
    monkeypatch.setattr(run.clock, "sleep", lambda seconds: sleep(seconds) or (returns and prod.put("members/b", key)))
    prod.agent("a").answers["POST", "/upgrade"] = (409, "b does not stream")
    run_command(prod, "upgrade --to 17", run)
    assert run.requests == ["POST /upgrade to a"] and run.clock.skipped > 0
    assert (run.clock.skipped == 2) is returns


def turn_off(name):
    """Its key has not expired yet."""
    return lambda prod: prod.agent(name).close()


@pytest.mark.parametrize(
    ("words", "plan", "lost"),
    [
        ("--finish", KEPT, "b"),
        ("--back", KEPT, "c"),
        ("--cancel", UNDER_WAY._replace(method=LIVE, step=Step.FOLLOWING, new_primary="b"), "b"),
    ],
)
def test_a_host_that_is_off_is_neither_said_to_be_cloned_nor_awaited(prod, words, plan, lost):
    given(plan)(prod)
    prod.member(lost, timeline=2)
    turn_off(lost)(prod)
    done = prod.run("upgrade", words, "--dry-run" if words == "--cancel" else "--force")  # no fake agent cleans up
    assert done.exit_code == 0, done.output
    assert f"{lost} is unreachable. It is cloned when it returns" in done.output
    assert f"{lost} is cloned" not in done.output and f"{lost} removes" not in done.output
    assert (f"Nothing is removed on {lost}" in done.stderr) == (words == "--finish")


def test_there_is_no_rollback_to_a_host_that_is_off(prod):
    given(KEPT, turn_off("b"))(prod)
    refused = prod.run("upgrade", "--back", "--force")
    assert refused.exit_code == 1 and "b, which has the former version, is unreachable" in refused.stderr
    assert "b keeps PostgreSQL 15 for a rollback, and is unreachable" in prod.run("doctor").output


def test_a_rollback_names_a_stuck_archive_before_it_begins(prod, monkeypatch):
    given(KEPT)(prod)
    assert "archiv" not in prod.run("upgrade", "--back", "--dry-run").output
    monkeypatch.setattr(read, "read_archive", lambda *_: StuckArchive("00000002.history", 9, True))
    tried = prod.run("upgrade", "--back", "--dry-run")
    assert tried.exit_code == 0 and "a does not archive its WAL: the archiver has failed on 00000002.history" in tried.output


def test_the_command_warns_of_wal_that_the_former_primary_has_not_archived(prod):
    given()(prod)
    error = {"subject": "request", "work": ARCHIVE_LAST_WAL, "message": "3 WAL segments not archived"}
    prod.agent("a").answers["GET", "/patroni"][1]["pgctl"] = {"quotes": [error]}
    done = prod.run("upgrade", "--to", "17", "--in-place", "--force")
    assert done.exit_code == 0 and "warning: a: 3 WAL segments not archived" in done.stderr, done.output


def test_a_repeated_upgrade_in_place_rebuilds_the_indexes_that_the_first_run_has_left(prod):
    invalid = [("public.names", True)]
    statements = []

    def run_change(_outbox, sql, _timeout):
        statements.append(sql)
        invalid.clear()

    session = read.leader_connector()("shop").__enter__()
    session.run.side_effect = lambda sql, _: QueryResult(
        ("",), tuple(invalid) if "indisvalid" in sql else ((16,),), "SELECT"
    )
    session.run_change = run_change
    given(UpgradePlan(16, step=Step.DONE, leader="a", former=15))(prod)
    assert "would be rebuilt" in prod.run("upgrade", "--to", "16", "--in-place", "--dry-run").stdout and not statements
    first, second = (prod.run("upgrade", "--to", "16", "--in-place", "--force") for _ in range(2))
    assert first.exit_code == 0 and statements == ["REINDEX INDEX CONCURRENTLY public.names"], first.output
    assert "Nothing to do" not in first.stdout and "Nothing to do" in second.stdout

    invalid.append(("public.names", True))
    session.run_change = lambda *_: None
    failed = prod.run("upgrade", "--to", "16", "--in-place", "--force")
    assert failed.exit_code == 1 and "indexes stay invalid" in failed.stderr


def test_a_second_rollback_is_already_so(prod):
    given(KEPT)(prod)
    runs = [run_command(prod, "upgrade --back") for _ in range(2)]
    assert [(run.code, bool(run.requests)) for run in runs] == [(0, True), (0, False)], runs


def test_an_upgrade_that_has_ended_during_the_question_is_not_cancelled(prod):
    given(UNDER_WAY)(prod)
    done = UNDER_WAY._replace(step=Step.DONE)
    run = run_command(prod, "upgrade --cancel", at_question=lambda: store(prod, done), is_terminal=True)
    assert run.code == 1 and "too late" in run.stderr, run


def test_a_finish_that_finds_nothing_to_remove_has_changed_nothing(prod):
    given()(prod)
    for name in "abc":
        prod.agent(name).answers["DELETE", "/upgrade"] = (200, "nothing was kept")
    run = run_command(prod, "upgrade --finish -f json")
    assert run.code == 0 and run.stdout.count('"changed": false') == 3, run
