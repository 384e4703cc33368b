"""Each kind of request meets the view of every scenario, and so every situation and every rule. None may linger."""

from dataclasses import replace
from datetime import UTC, datetime
from functools import cache
from itertools import product

import pytest

from pgctl.agent.commands import switchover_check
from pgctl.agent.rulebook import RULES
from pgctl.backup.rules.jobs import RecoverRequest
from pgctl.ha import decide
from pgctl.ha.failover import candidates
from pgctl.ha.outage import failsafe_handover
from pgctl.ha.requests import acceptance
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types.effects import HoldLease, ReleaseLease, StartJob
from pgctl.ha.types.jobs import StartStandby, Stop
from pgctl.ha.types.view import MemberRequest, ReinitRequest, RestartRequest
from pgctl.model.overview import acting_leader
from pgctl.model.stored.failover_request import FailoverRequest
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


def with_changes(view, **changes):
    return replace(view, cluster=view.cluster._replace(**changes))


def changes_of_leader(view):
    """Yields each switchover and failover that the agents accept, and that this member has to begin."""
    statuses = {peer.name: peer for peer in view.peers or ()} | {view.me: candidates.own_status(view)}
    leader = acting_leader.add(view.cluster, statuses.values()).leader_name
    names = sorted(statuses.keys() - {view.me}) if view.leads else [view.me] if view.cluster.leader is None else []
    for request in (FailoverRequest(former, name) for former in {leader, None} for name in names):
        now = datetime.fromtimestamp(view.wall, UTC)
        if switchover_check.refusal(view.cluster, request, statuses, now, failover=not request.switchover) is None:
            yield request, "its own" if view.leads else "one without the DCS" if leader else "none"


def begins_change_of_leader(view):
    effects = decide.decide(view, RULES).effects
    hands_over = any(isinstance(each, StartJob) and isinstance(each.job, Stop) and each.job.handover for each in effects)
    moves_lock = any(isinstance(each, ReleaseLease if view.leads else HoldLease) for each in effects)
    starts_candidate = not view.leads and any(isinstance(getattr(each, "job", None), StartStandby) for each in effects)
    return hands_over or moves_lock or starts_candidate or failsafe_handover.own_offer(view) is not None


def test_a_change_of_leader_is_accepted_only_in_a_situation_whose_rules_carry_it_out() -> None:
    is_begun = {}
    for (scenario_view, _), pause in product(play.every(), (False, True)):
        if scenario_view.cluster is None or scenario_view.busy:  # a stored request waits for the end of a job
            continue
        view = with_changes(scenario_view, settings=scenario_view.settings._replace(pause=pause), failover_request=None)
        for request, leader in changes_of_leader(view):
            case = situation(view), leader, "switchover" if request.switchover else "failover"
            is_begun[case] = is_begun.get(case) or begins_change_of_leader(with_changes(view, failover_request=request))
    assert is_begun[Situation.RACE, "one without the DCS", "switchover"]
    assert [case for case, begun in is_begun.items() if not begun] == []
