"""Each rule that waits says how its wait ends. Every rule has a scenario, so a new one cannot escape these tests."""

import json
import re
from dataclasses import replace
from datetime import UTC, datetime

from pgctl.agent.api import status as api_status
from pgctl.agent.rulebook import RULES
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.cli.doctor import checks as doctor_checks
from pgctl.ha.failover import awaited
from pgctl.ha.types import effects
from pgctl.rest import schema
from pgctl.verdict import waits
from pgctl.verdict.reading import Reading
from tests.scenarios import play

ROUTINE = (
    effects.PublishMember, effects.MoveFence, effects.WriteConf, effects.SetSlots, effects.KeepLogicalSlots,
    effects.RunCallback, effects.WriteStatus, effects.WriteEventHistory, effects.ExtendLease,
)  # fmt: skip
"""These effects only keep things as they are."""
NOT_WAITING = {
    "the member is in service": "lead.90 follow.90 standby_lead.90 cut.12 lead.55 follow.85 follow.87",
    "a job works, and reports its own progress": "job.05 job.80 job.87 job.90",
    "the server follows the other major version": "upgrade.05 upgrade.07",
    "the configuration that it writes is a step of the promotion": "lead.40",
    "the configuration that it writes makes the standby stream": "cut.58 race.21",
}
"""These rules may have only routine effects, although they wait for nothing."""


def undeclared(rules_by_id):
    idle = {decision.rule for _, decision in play.every() if all(isinstance(each, ROUTINE) for each in decision.effects)}
    worded_as_wait = {rule_id for rule_id, rule in rules_by_id.items() if re.search(r"(: |and |else )wait\b", rule.sentence)}
    return {rule_id for rule_id in idle | worded_as_wait if rules_by_id[rule_id].wait is None}


def reading_of(view, decision, seconds_later=0.0):
    """Returns what a command reads from the agent that has made this decision."""
    snapshot = AgentSnapshot("prod", view, decision, decided_view=view)
    body = api_status.status(snapshot, view.now + seconds_later, detailed=True)
    return Reading("prod", datetime.now(UTC), view.cluster, answers=(schema.read_status(view.me, json.dumps(body)),))


def test_a_rule_that_changes_nothing_declares_its_wait():
    assert undeclared(RULES.by_id) == set(" ".join(NOT_WAITING.values()).split())


def test_a_missing_declaration_is_noticed():
    assert "down.65" in undeclared({**RULES.by_id, "down.65": replace(RULES.by_id["down.65"], wait=None)})


def test_each_wait_has_a_time_or_a_command_or_another_finding():
    check_ids = {check.id for check in doctor_checks.all_checks()}
    seen = set()
    for view, decision in play.every():
        describe = RULES.by_id[decision.rule].wait
        if describe is None or describe(view) is None:
            continue
        seen.add(describe)
        reading = reading_of(view, decision)
        if (advice := waits.advice(reading, view.me)) is None:
            assert set() < set(waits.of_member(reading, view.me).covered_by) <= check_ids, decision.rule
            continue
        assert re.search(r"for at most \d|`pg_?ctl ", advice) and describe(view).way_out in advice, advice
        if re.search(r"`(pgctl (failover|reinit|remove|resume)|pg_ctl)", advice):
            assert re.search(r"\b(loses|lost|replaces|deletes)\b", advice), f"it names no cost: {advice}"
    assert seen == {rule.wait for rule in RULES.by_id.values()} - {None}


def test_the_time_that_is_left_counts_from_the_answer():
    view, decision = next(pair for pair in play.every() if pair[1].rule == "race.75" and not pair[0].settings.synchronous)
    now, later = (waits.of_member(reading_of(view, decision, seconds), view.me).ends_in_s for seconds in (0, 2))
    assert now - later == 2


def test_a_stale_leader_advises_starting_only_a_member_that_is_down():
    advised = set()
    for view, decision in play.every():
        if decision.rule == "race.75" and "no timeout applies" in decision.reason:
            way_out = RULES.by_id[decision.rule].wait(view).way_out
            advised.add((all(peer.reachable for peer in awaited.members(view)), way_out.split()[0]))
    assert advised == {(True, "wait"), (False, "start")}
