"""`demote-cluster` and `promote-cluster`: what is refused, what is asked of an agent, and how it is followed."""

from collections.abc import Mapping

import pytest

from pgctl.model.reports.api_answers import ApiAnswer
from tests.unit.cli import troubles
from tests.unit.cli.fake_cluster import BUDGET, FakeCluster, Reply
from tests.unit.cli.troubles import Script, run_command

REMOTE = {"host": "db1.example", "port": 5433}


def change_role(cluster: FakeCluster, role: str, *, timeline: int = 3) -> None:
    """a's agent takes the patch, and is then what was asked."""

    def answer(body: Mapping[str, object]) -> Reply:
        cluster.put("config", {"ttl": 30, "loop_wait": 10, "retry_timeout": 10, **body})
        cluster.member("a", role, timeline)
        cluster.member("b", timeline=timeline)
        cluster.member("c", timeline=timeline)
        return 200, {}

    cluster.agent("a").answers["PATCH", "/config"] = answer


def standby(cluster: FakeCluster) -> None:
    cluster.create({"standby_cluster": REMOTE})
    cluster.member("a", "standby_leader", replication_state="streaming")


def test_a_cluster_is_demoted_and_followed_to_its_end(prod: FakeCluster) -> None:
    change_role(prod, "standby_leader")
    done = prod.run("demote-cluster", "--host", "db1.example", "--port", "5433", "--primary-slot-name", "dr", "--force")
    assert done.exit_code == 0, done.stderr
    wanted = {"standby_cluster": {**REMOTE, "primary_slot_name": "dr"}}
    assert prod.agent("a").changes() == [("PATCH", "/config", wanted)]
    assert "on timeline 3" in done.stdout
    assert "The demotion of prod is complete: a is the standby leader after" in done.stdout


def test_where_agents_ask_nobody_who_they_are_the_store_is_written(prod: FakeCluster) -> None:
    """They take a remote primary from their own hosts alone; this program may write to the store."""
    prod.agent("a").answers["PATCH", "/config"] = (403, f"nothing was stored: {ApiAnswer.ASKS_NO_LOGIN}")
    run_command(prod, "--timeout 1 demote-cluster --host remote --force")
    stored = prod.get("config")
    assert isinstance(stored, dict) and stored["standby_cluster"] == {"host": "remote"}


def test_a_cluster_is_promoted(prod: FakeCluster) -> None:
    standby(prod)
    change_role(prod, "primary", timeline=4)
    done = prod.run("promote-cluster", "--force", "-f", "json")
    assert done.exit_code == 0, done.stderr
    assert prod.agent("a").changes() == [("PATCH", "/config", {"standby_cluster": None})]
    assert "neither checked nor stopped" in done.stderr
    assert '"result": "done"' in done.stdout and '"leader": "a"' in done.stdout


def test_what_is_so_already_is_no_error(prod: FakeCluster) -> None:
    assert prod.run("promote-cluster", "--force").exit_code == 0
    standby(prod)
    done = prod.run("demote-cluster", "--host", "db1.example", "--port", "5433", "--force")
    assert done.exit_code == 0 and done.stdout == "No demotion of prod is needed: it follows that primary already.\n"
    assert prod.agent("a").changes() == []


@pytest.mark.parametrize(("arguments", "config", "leader", "said"), [
    (("demote-cluster", "--host", "other"), {"standby_cluster": REMOTE}, True, "a standby cluster already, with host db1"),
    (("demote-cluster", "--host", "h"), {}, False, "it has no leader"),
    (("promote-cluster",), {"standby_cluster": REMOTE, "pause": True}, True, "it is paused"),
])  # fmt: skip
def test_what_cannot_be_done_is_refused(
    prod: FakeCluster, arguments: tuple[str, ...], config: Mapping[str, object], leader: bool, said: str
) -> None:
    prod.create(config)
    if not leader:
        prod.store.delete("leader", budget=BUDGET)
    done = prod.run(*arguments, "--force")
    assert done.exit_code == 1 and said in done.stderr
    assert prod.agent("a").changes() == []


def test_it_must_be_said_whom_to_follow(prod: FakeCluster) -> None:
    assert prod.run("demote-cluster", "--force").exit_code == 2


def test_it_is_asked_first_and_no_ends_it(prod: FakeCluster) -> None:
    standby(prod)
    with prod.terminal("promote-cluster") as terminal:
        terminal.until("db1.example:5433")
        terminal.until("Promotion of prod?")
        terminal.type("n\n")
        assert terminal.end() == 1
    assert prod.agent("a").changes() == [("POST", "/pair-request", {"action": "examine"})]


def test_what_does_not_come_about_in_time_is_unknown(prod: FakeCluster) -> None:
    standby(prod)
    prod.agent("a").answers["PATCH", "/config"] = (200, {})
    run = run_command(prod, "--timeout 1 promote-cluster --force")
    assert run.code == 3 and "there is no primary" in run.stderr


# --- troubles, and changes at the question ------------------------------------------------------------------------------

STOPPED = {"remote": "stopped", "has_all_wal": True}


def examines(prod, answer_to_promotion=None):
    """A standby cluster, whose leader says `prod.examination` of the remote primary."""
    standby(prod)
    change_role(prod, "primary", timeline=4)
    prod.examination = STOPPED

    def answer(body):
        if body["action"] == "examine":
            return 200, prod.examination
        return answer_to_promotion or prod.agent("a").answers["PATCH", "/config"]({})

    prod.agent("a").answers["POST", "/pair-request"] = answer


def a_is(role):
    return lambda prod: prod.get("members/a")["role"] == role


@pytest.mark.parametrize("trouble", troubles.TROUBLES)
@pytest.mark.parametrize(
    "script",
    [
        Script("promote-cluster", examines, a_is("primary")),
        Script("promote-cluster --force", examines, a_is("primary")),
        Script("demote-cluster --host h", lambda prod: change_role(prod, "standby_leader"), a_is("standby_leader")),
    ],
    ids=lambda script: script.words,
)
@pytest.mark.exhaustive
def test_the_ending_is_true(tmp_path, script, trouble):
    troubles.play_at_each_request(tmp_path, script, trouble)


def finds(**examination):
    return lambda prod: setattr(prod, "examination", examination)


def b_leads(prod):
    prod.put("leader", "b")
    prod.member("b", "standby_leader")


@pytest.mark.parametrize("is_terminal", [False, True], ids=["pipe", "terminal"])
@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (finds(remote="writable"), "still accepts writes"),
        (finds(remote="in transition"), "is starting or shutting down"),
        (finds(remote="stopped"), "has not replayed its shutdown checkpoint"),
        (finds(remote="unknown", has_all_wal=True), "that the remote primary may still run"),
        (finds(**STOPPED, losses=["the rows of t"]), "the rows of t will be lost"),
        (b_leads, "the leader of prod has changed from a to b"),
        (lambda prod: prod.store.delete("leader", budget=BUDGET), "it has no leader"),
        (lambda prod: prod.put("config", {"standby_cluster": {"host": "other"}}), "from db1.example:5433 to other:5432"),
    ],
)
def test_a_yes_does_not_cover_what_has_changed_since(prod, change, reason, is_terminal):
    examines(prod)
    run = run_command(prod, "promote-cluster", at_question=lambda: change(prod), is_terminal=is_terminal)
    assert (run.code, run.requests) == (1, []) and reason in run.stderr, run


def test_a_promotion_that_has_happened_meanwhile_is_not_repeated(prod):
    examines(prod)
    run = run_command(prod, "promote-cluster", at_question=lambda: prod.run("promote-cluster", "--yes"))
    assert (run.code, run.requests) == (0, []) and "No promotion of prod is needed" in run.stdout, run


def test_good_news_causes_no_second_question(prod):
    examines(prod)
    prod.examination = {"remote": "unknown"}
    run = run_command(prod, "promote-cluster", at_question=lambda: finds(**STOPPED)(prod), is_terminal=True)
    assert (run.code, run.questions) == (0, 1), run


def test_the_agents_own_check_has_the_last_word(prod):
    examines(prod, (403, "the remote primary still accepts writes"))
    run = run_command(prod, "promote-cluster --yes")
    assert run.code == 1 and "still accepts writes" in run.stderr
    assert prod.agent("a").changes()[-1][2] == {"action": "promote-unpaired", "expects_all_wal": True}


def test_a_leader_that_does_not_know_the_request_is_promoted_by_the_setting(prod):
    examines(prod, (501, "Server does not support this operation"))
    assert run_command(prod, "promote-cluster --yes").code == 0
    assert prod.agent("a").changes()[-1] == ("PATCH", "/config", {"standby_cluster": None})
