"""switchover and failover: objections, the order and whom it goes to, the phases, and how they end."""

import json
import threading
import time
from collections.abc import Mapping
from itertools import count

import pytest

from pgctl.model.failover import election
from pgctl.model.overview import switchover_phases
from tests.unit.cli.agent_replies import promote, switch_over
from tests.unit.cli.fake_cluster import BUDGET, OPTIME, FakeCluster, Reply, interrupt
from tests.unit.cli.troubles import Run, run_command


def test_switchover_goes_to_the_leader_and_is_followed_to_the_end(prod: FakeCluster, monkeypatch) -> None:
    read_phases = switchover_phases._former_leader_phases
    stop_seen = threading.Event()

    def note_the_stop(before, now):
        if now.member("a").state == "stopping":
            stop_seen.set()
        return read_phases(before, now)

    def answer(body):
        """The stop is the one phase that leaves no trace, so it lasts until the command has read it."""
        prod.put("failover", {"leader": "a", "member": "b"})
        prod.member("a", state="stopping", replication_state=None)
        stop_seen.wait(BUDGET)
        return switch_over(prod, "b")(body)

    monkeypatch.setattr(switchover_phases, "_former_leader_phases", note_the_stop)
    prod.agent("a").answers["POST", "/switchover"] = answer
    prod.slow.add("a/switchover")
    result = prod.run("switchover", "--candidate", "b", "--force")
    assert result.exit_code == 0, result.stderr
    assert prod.agent("a").changes() == [("POST", "/switchover", {"leader": "a", "candidate": "b"})]
    told = [line.split("s  ", 1)[1] for line in result.stdout.splitlines() if "s  " in line]
    expected = ["The primary on a is stopping.", "The primary on a has stopped.", "a has released the leader lock.",
                "b has acquired the leader lock.", "b is the primary now, on timeline 4."]  # fmt: skip
    followed = ["a streams from b.", "c streams from b."]  # each when it does; neither waits for the other
    seen = [line for line in told if line in expected + followed]
    assert (seen[:5], sorted(seen[5:])) == (expected, followed)
    assert result.stdout.endswith("The switchover of prod is complete: b is the leader.\n")


def test_switchover_for_programs_is_one_object(prod: FakeCluster) -> None:
    prod.agent("a").answers["POST", "/switchover"] = switch_over(prod, "c")
    result = prod.run("switchover", "--force", "-f", "json")
    found = json.loads(result.stdout)
    assert result.exit_code == 0
    assert {key: found[key] for key in ("cluster", "action", "result", "from", "to")} == {
        "cluster": "prod",
        "action": "switchover",
        "result": "done",
        "from": "a",
        "to": "c",
    }
    assert found["seconds"] > 0
    assert "c has acquired the leader lock" in result.stderr


def test_another_node_than_asked_for_is_no_success(prod: FakeCluster) -> None:
    prod.agent("a").answers["POST", "/switchover"] = switch_over(prod, "c", (200, 'Switched over to "c" instead of "b"'))
    result = prod.run("switchover", "--candidate", "b", "--force")
    assert result.exit_code == 1
    assert "c was promoted instead of b" in result.stderr


def test_a_promotion_that_a_colleague_takes_back_is_not_denied(prod: FakeCluster, while_waiting) -> None:
    def lead(name: str, timeline: int) -> None:
        prod.member(name, "primary", timeline)
        prod.put("leader", name)

    prod.agent("a").answers["POST", "/switchover"] = (503, "Switchover status unknown after 20 seconds")
    while_waiting(lambda: lead("b", 4), lambda: lead("a", 5))
    result = prod.run("switchover", "--candidate", "b", "--force")
    assert result.exit_code == 1 and "b was promoted, but a is the leader again" in result.stderr


def test_every_objection_is_named_and_nothing_is_ordered(prod: FakeCluster) -> None:
    prod.agent("a").answers["POST", "/switchover"] = (200, "")
    result = prod.run("switchover", "--leader", "x", "--candidate", "y", "--force")
    assert result.exit_code == 1
    assert "x is not the leader" in result.stderr and "y is not a member" in result.stderr
    assert not prod.agent("a").changes() and prod.get("failover") is None


def test_a_mistyped_candidate_is_named_with_the_nearest_member(prod: FakeCluster) -> None:
    result = prod.run("switchover", "--candidate", "bb", "--force")
    assert result.exit_code == 1 and "the switchover to bb is not possible: " in result.stderr
    assert 'Did you mean "b"?' in result.stderr


def test_a_candidate_that_lags_is_refused_beforehand(prod: FakeCluster) -> None:
    prod.member("b", lag=16 * 1048576)
    result = prod.run("switchover", "--candidate", "b", "--force")
    assert result.exit_code == 1 and "b is 16 MB behind" in result.stderr


def test_says_what_will_happen_and_asks_once(prod: FakeCluster) -> None:
    result = prod.run("switchover", "--candidate", "b", input="n\n")
    assert result.exit_code == 1
    assert "b will be promoted" in result.stdout
    assert "b: running, 0 B behind" in result.stdout
    assert result.stderr.count("[y/N]") == 1
    assert not prod.agent("a").changes()


def test_an_answer_that_is_neither_yes_nor_no_is_named(prod: FakeCluster) -> None:
    result = prod.run("switchover", input="b\ny\n")
    assert result.exit_code == 1 and 'nothing was changed: "b"' in result.stderr
    assert not prod.agent("a").changes()


def test_nobody_to_ask(prod: FakeCluster) -> None:
    result = prod.run("switchover")
    assert result.exit_code == 2 and "Use --force" in result.stderr


def test_a_refusal_by_the_agent_is_a_failure(prod: FakeCluster) -> None:
    prod.agent("a").answers["POST", "/switchover"] = (412, "switchover is not possible: no good candidates have been found")
    result = prod.run("switchover", "--force")
    assert result.exit_code == 1
    assert "was refused: switchover is not possible" in result.stderr


def test_an_order_that_the_leader_closes_failed(prod: FakeCluster, while_waiting) -> None:
    is_followed = threading.Event()
    while_waiting(is_followed.set)

    def close(_: object) -> Reply:
        prod.put("failover", {"leader": "a"})
        is_followed.wait(BUDGET)
        prod.put("failover", {})
        return 503, "Switchover failed: b lags"

    prod.agent("a").answers["POST", "/switchover"] = close
    prod.slow.add("a/switchover")
    result = prod.run("switchover", "--force")
    assert result.exit_code == 1
    assert "failed" in result.stderr


def test_the_reason_comes_from_the_events_if_the_agent_has_none(prod: FakeCluster, while_waiting) -> None:
    """The request went to another agent than the leader's."""
    is_followed = threading.Event()
    while_waiting(is_followed.set)

    def close(_: object) -> Reply:
        prod.put("failover", {"member": "b"})
        is_followed.wait(BUDGET)
        event = {"at": "2030-01-01T10:00:00+00:00", "what": "unfulfilled", "member": "a", "why": "b is unreachable"}
        prod.put("events", {"seen": {"leader": "a"}, "events": [event]})
        prod.put("failover", {})
        return 503, "Failover failed"

    prod.agent("a").answers["POST", "/failover"] = close
    prod.slow.add("a/failover")
    result = prod.run("failover", "--candidate", "b", "--force")
    assert result.exit_code == 1
    assert "failed: b is unreachable" in result.stderr


def test_an_agent_that_waits_no_longer_has_not_given_the_request_up(prod: FakeCluster, while_waiting) -> None:
    """A checkpoint before the stop takes longer than the agent's answer may."""

    def wait_no_longer(_: object) -> Reply:
        prod.put("failover", {"leader": "a"})
        return 503, "Switchover status unknown after 20 seconds; operation may still be in progress"

    prod.agent("a").answers["POST", "/switchover"] = wait_no_longer
    while_waiting(lambda: None, lambda: promote(prod, "b"))
    result = prod.run("switchover", "--force")
    assert result.exit_code == 0, result.stderr


def test_no_end_in_sight_is_unknown(prod: FakeCluster) -> None:
    """The agent answers only after the command has ended. Time runs once the request has arrived."""
    run = Run()
    prod.withhold_answer("a", "/switchover", lambda: setattr(run.clock, "now", count().__next__))
    run_command(prod, "--timeout 2 switchover --force", run)
    assert run.code == 3
    assert "may still happen: the switchover of prod" in run.stderr


def test_without_the_leaders_agent_any_other_is_told(prod: FakeCluster) -> None:
    prod.member("a", "primary", reachable=False)
    prod.agent("b").answers["POST", "/switchover"] = (200, "")
    assert prod.run("switchover", "--candidate", "b", "--force", "--no-wait").exit_code == 0
    assert prod.agent("b").changes() == [("POST", "/switchover", {"leader": "a", "candidate": "b"})]


def test_no_wait_still_waits_until_the_request_has_arrived(prod: FakeCluster) -> None:
    def refuse_late(_: object) -> tuple[int, str]:
        time.sleep(0.3)
        return 412, "no good candidates"

    prod.agent("a").answers["POST", "/switchover"] = refuse_late
    prod.slow.add("a/switchover")
    result = prod.run("switchover", "--force", "--no-wait")
    assert result.exit_code == 1 and "no good candidates" in result.stdout + result.stderr


def test_an_old_agent_knows_only_failover(prod: FakeCluster) -> None:
    prod.agent("a").answers["POST", "/switchover"] = (501, "Server does not support this operation")
    prod.agent("a").answers["POST", "/failover"] = (200, "")
    assert prod.run("switchover", "--force", "--no-wait").exit_code == 0
    assert [path for _, path, _ in prod.agent("a").changes()] == ["/switchover", "/failover"]


def test_where_no_agent_answers_the_intent_is_written(prod: FakeCluster) -> None:
    for name, role in (("a", "primary"), ("b", "replica"), ("c", "replica")):
        prod.member(name, role, reachable=False)
    result = prod.run("switchover", "--candidate", "b", "--force", "--no-wait")
    assert result.exit_code == 0
    assert "to the DCS itself" in result.stdout
    written = prod.get("failover")
    assert isinstance(written, dict) and str(written.pop("by")).endswith("(by the store)")
    assert written == {"leader": "a", "member": "b"}
    assert prod.run("failover", "--candidate", "c", "--force", "--no-wait").exit_code == 0
    assert prod.get("failover")["expected_leader"] == "a"


@pytest.mark.parametrize("answer", [(403, "client certificate required"), (401, "no auth header received")])
def test_nothing_is_written_past_agents_that_refuse_us(prod: FakeCluster, answer: Reply) -> None:
    for name in ("a", "b", "c"):
        prod.agent(name).answers["GET", "/patroni"] = answer
    result = prod.run("switchover", "--candidate", "b", "--force", "--no-wait")
    assert result.exit_code == 1
    assert "nothing was requested" in result.stderr and str(answer[1]) in result.stderr
    assert not prod.get("failover")


def test_a_written_intent_is_followed_too(prod: FakeCluster, while_waiting) -> None:
    for name, role in (("a", "primary"), ("b", "replica"), ("c", "replica")):
        prod.member(name, role, reachable=False)
    while_waiting(lambda: promote(prod, "b"))
    result = prod.run("switchover", "--candidate", "b", "--force")
    assert result.exit_code == 0, result.stderr
    assert result.stdout.endswith("complete: b is the leader.\n")


def test_scheduled_is_echoed_with_its_zone(prod: FakeCluster) -> None:
    prod.agent("a").answers["POST", "/switchover"] = (202, "Switchover scheduled")
    result = prod.run("switchover", "--scheduled", "2099-01-01T10:00+02:00", "--force")
    assert result.exit_code == 0
    assert result.stdout == "The switchover of prod is scheduled for 2099-01-01T10:00:00+02:00.\n"
    assert prod.agent("a").changes()[0][2]["scheduled_at"] == "2099-01-01T10:00:00+02:00"


def test_replacing_a_schedule_is_not_silent(prod: FakeCluster) -> None:
    prod.put("failover", {"leader": "a", "scheduled_at": "2099-01-01T00:00:00+00:00"})
    prod.agent("a").answers["POST", "/switchover"] = (200, "")
    result = prod.run("switchover", "--force", "--no-wait")
    assert "scheduled at 2099-01-01" in result.stderr


@pytest.mark.parametrize("when", ["tomorrow-ish", "25:00", "2099-13-01"])
def test_a_time_that_is_none_is_wrong_usage(prod: FakeCluster, when: str) -> None:
    assert prod.run("switchover", "--scheduled", when, "--force").exit_code == 2


def test_failover_without_a_leader(prod: FakeCluster) -> None:
    prod.store.delete("leader", budget=BUDGET)
    prod.store.delete("members/a", budget=BUDGET)

    def act(_: object) -> Reply:
        promote(prod, "b", old=None)
        return 200, 'Successfully failed over to "b"'

    prod.agent("b").answers["POST", "/failover"] = act
    prod.slow.add("b/failover")
    result = prod.run("failover", "--candidate", "b", "--force")
    assert result.exit_code == 0, result.stderr
    assert prod.agent("b").changes() == [("POST", "/failover", {"candidate": "b"})]


@pytest.mark.parametrize(("has_new_leader", "code", "asked"), [(False, 0, 1), (True, 1, 0)])
def test_patroni_gets_a_failover_that_its_stand_in_declines_unless_a_member_leads_by_now(prod, has_new_leader, code, asked):
    prod.store.delete("leader", budget=BUDGET)
    prod.store.delete("members/a", budget=BUDGET)
    prod.agent("b").answers["POST", "/failover"] = (200, "")
    prod.agent("c").answers["GET", "/patroni"][1].update(pgctl={}, dcs_last_seen=int(time.time()))

    def decline(_: object) -> Reply:
        if has_new_leader:
            promote(prod, "c", old=None)
        return 412, "failover is not possible"

    prod.agent("c").answers["POST", "/failover"] = decline
    assert prod.run("failover", "--candidate", "b", "--force", "--no-wait").exit_code == code
    assert (len(prod.agent("c").changes()), len(prod.agent("b").changes())) == (1, asked)


def test_failover_needs_a_candidate(prod: FakeCluster) -> None:
    result = prod.run("failover", "--force")
    assert result.exit_code == 1 and "a failover needs a candidate" in result.stderr


def test_failover_to_an_asynchronous_member_warns(cluster: FakeCluster) -> None:
    cluster.create({"synchronous_mode": True})
    cluster.put("sync", {"leader": "a", "sync_standby": "c", "quorum": 0})
    cluster.agent("a").answers["POST", "/failover"] = (200, "")
    result = cluster.run("failover", "--candidate", "b", "--force", "--no-wait")
    assert result.exit_code == 0
    assert "b is not synchronous" in result.stderr


def test_interrupted_says_what_was_ordered(prod: FakeCluster) -> None:
    """Ctrl-C as soon as the order has arrived."""
    prod.withhold_answer("a", "/switchover", interrupt)
    result = prod.run("switchover", "--candidate", "b", "--force")
    assert result.exit_code == 3
    assert "interrupted" in result.stderr
    assert "switchover of prod" in result.stderr


# --- --dry-run --------------------------------------------------------------------------------------------------------


def journal(*events: Mapping[str, object]) -> Mapping[str, object]:
    return {"seen": {"leader": "a", "timeline": 3}, "events": list(events)}


def test_a_dry_run_tells_how_long_writes_waited_the_last_times(prod: FakeCluster) -> None:
    """By those that worked: of the others it is not known for how long."""
    event = {"what": "switchover", "member": "a", "from": "b", "to": "a"}
    prod.put(
        "events",
        journal(
            {**event, "at": "2030-01-01T00:00:00+00:00", "refused_s": 1.25},
            {**event, "at": "2030-01-03T00:00:00+00:00", "refused_s": 0.314},
            {**event, "at": "2030-01-04T00:00:00+00:00", "refused_s": 9, "failed": "it did not stop"},
            {**event, "at": "2030-01-05T00:00:00+00:00", "what": "failover", "refused_s": 12},
        ),
    )
    result = prod.run("switchover", "--dry-run")
    assert result.exit_code == 0, result.stderr
    assert "a will be stopped" in result.stdout and "most advanced of b, c" in result.stdout
    assert "(2030-01-03). The last 2 pauses were between 0.3 s and 1.2 s." in result.stdout
    assert "No data will be lost" in result.stdout
    found = json.loads(prod.run("switchover", "--dry-run", "--scheduled", "+1h", "-f", "json").stdout)
    assert (found["result"], found["writes_wait_s"], found["problems"]) == ("possible", 0.314, [])
    assert found["steps"][0].startswith("At ")
    assert not any(prod.agent(name).changes() for name in ("a", "b", "c")) and "failover" not in prod.stored()


def test_a_dry_run_forecasts_a_long_replay(prod: FakeCluster) -> None:
    """b has all of the log, and has replayed 750 MB less."""
    at = OPTIME + 750 * 1024**2
    prod.put("status", {"optime": at})
    prod.member("a", "primary", lag=OPTIME - at)
    prod.member("b", lag=OPTIME - at, replay_lsn=OPTIME)
    prod.member("c", lag=OPTIME - at)
    result = prod.run("switchover", "--candidate", "b", "--dry-run")
    expected = "b will first replay 750 MB of WAL, while writes continue.\n"
    assert result.exit_code == 0 and expected in result.stdout, result.stdout
    without_waiting = prod.run("failover", "--candidate", "b", "--dry-run").stdout
    assert "Writes will pause for 7.9 s to 79 s, because b must replay 750 MB of WAL first.\n" in without_waiting
    assert "replay" not in prod.run("switchover", "--dry-run").stdout  # c has nothing to replay
    assert "replay" not in prod.run("switchover", "--candidate", "c", "--dry-run").stdout


def test_a_dry_run_meets_the_objections_of_the_order(prod: FakeCluster) -> None:
    prod.member("c", tags={"nofailover": True})
    for order in ("switchover", "--candidate", "c"), ("failover", "--candidate", "x"), ("failover",):
        really, tried = prod.run(*order, "--force"), prod.run(*order, "--dry-run")
        assert (tried.exit_code, tried.stderr) == (really.exit_code, really.stderr) and tried.exit_code == 1


def test_a_dry_run_of_a_failover_says_what_could_be_lost(prod: FakeCluster) -> None:
    prod.member("b", lag=1024 * 1024)
    led = prod.run("failover", "--candidate", "b", "--dry-run")
    assert "At present that is 1 MB" in led.stdout, led.stdout
    prod.member("b", lag=3 * 1024 * 1024)
    prod.store.delete("leader", budget=BUDGET)
    lost = prod.run("failover", "--candidate", "b", "--dry-run")
    assert "lacks 3 MB of WAL, which will be lost" in lost.stdout, lost.stdout
    assert "refused already" in lost.stdout


def test_a_dry_run_waits_as_the_leader_does_and_refuses_a_standby_that_stays_behind(prod: FakeCluster, monkeypatch) -> None:
    prod.member("b", lag=30 * 1024 * 1024)
    status, behind = prod.agent("b").answers["GET", "/patroni"]
    prod.member("b")
    answers = [{**each, "pgctl": {}} for each in (behind, behind, prod.agent("b").answers["GET", "/patroni"][1])]
    prod.agent("b").answers["GET", "/patroni"] = lambda _: (status, answers.pop(0) if len(answers) > 1 else answers[0])
    assert prod.run("switchover", "--candidate", "b", "--dry-run").exit_code == 0
    answers[:] = [{**behind, "pgctl": {}}]
    monkeypatch.setattr(election, "CATCH_UP_WITHIN", 0.0)
    refused = prod.run("switchover", "--candidate", "b", "--dry-run")
    assert refused.exit_code == 1 and "b is 30 MB behind" in refused.stderr, refused.stderr


def test_the_second_of_two_people_reads_the_refusal_and_not_the_steps_of_the_first(prod: FakeCluster) -> None:
    first = switch_over(prod, "c", (409, "switchover to c already in progress"))
    prod.agent("a").answers["POST", "/switchover"] = lambda _: first({"leader": "a", "candidate": "c"})
    result = prod.run("switchover", "b", "--force")
    assert result.exit_code == 1 and "was refused: switchover to c already in progress" in result.stderr
    assert "leader lock" not in result.stdout
