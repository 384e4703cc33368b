"""Each kind of request meets the view of every scenario, and so every situation and every rule. None may linger."""

from dataclasses import replace
from functools import cache
from itertools import product

import pytest

from pgctl.agent.rulebook import RULES
from pgctl.backup.rules.jobs import RecoverRequest
from pgctl.ha import acceptance, decide
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types.effects import StartJob
from pgctl.ha.types.view import MemberRequest, ReinitRequest, RestartRequest
from tests.scenarios import play, reader

REQUESTS = {
    "restart": (RestartRequest(7),),
    "reinit": (ReinitRequest(7), ReinitRequest(7, force=True)),
    "recover": (RecoverRequest(7, reader.MOMENT, as_leader=False), RecoverRequest(7, reader.MOMENT, as_leader=True)),
}


@cache
def fates(kind: str) -> dict[Situation, set[str]]:
    """For each situation, what becomes of the request: it is `started`, `refused`, or kept by the rule with that id."""
    found = {each: set() for each in Situation}
    for request, (scenario_view, _) in product(REQUESTS[kind], play.every()):
        view = replace(scenario_view, member_request=request)
        decision = decide.decide(view, RULES)
        is_started = any(isinstance(effect, StartJob) and effect.job.request_id == 7 for effect in decision.effects)
        refusal = acceptance.refusal(request, view, decision)
        assert refusal != "" and not (refusal and is_started), decision.rule
        found[situation(view)].add("refused" if refusal else "started" if is_started else decision.rule)
    return found


def test_every_kind_of_request_is_tried_in_every_situation() -> None:
    tried = {type(requests[0]).__name__ for requests in REQUESTS.values()}
    assert tried == {kind.__name__ for kind in MemberRequest.__subclasses__()}
    assert all(fates("restart").values())


@pytest.mark.parametrize("kind", REQUESTS)
def test_a_request_is_kept_only_in_a_situation_whose_rules_carry_it_out(kind: str) -> None:
    # The end of the job that a forced reinitialization cancels brings another situation.
    kept = {name: found - {"refused", "job.30"} for name, found in fates(kind).items() if "started" not in found}
    assert not {name: rules for name, rules in kept.items() if rules}


def test_a_request_outlives_the_steps_that_prepare_it() -> None:
    assert fates("restart")[Situation.FOLLOW] == {"refused", "started", "follow.18"}
    assert fates("restart")[Situation.RESTING] >= {"resting.50", "resting.72", "resting.90"}
    assert fates("reinit")[Situation.FOLLOW] == {"refused", "started", "job.30", "job.45"}


def test_a_restart_does_not_wait_for_a_leader_or_for_the_dcs() -> None:
    assert fates("restart")[Situation.RACE] == {"refused"}
    assert fates("restart")[Situation.CUT] == {"refused", "started"}
