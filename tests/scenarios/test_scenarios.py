"""Every scenario: the view in text gives this rule and these effects. `pytest --rewrite` writes what it gives now."""

from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.agent.rulebook import RULES
from pgctl.backup.rules.jobs import Recover, RecoverRequest
from pgctl.ha import decide, irreversible, readings
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.rules.tables import RETIRED
from pgctl.ha.types import effects as e
from pgctl.ha.types import jobs
from pgctl.ha.types.view import Decision, JobState, ReinitRequest
from pgctl.model.event_history import event_text, leader_change
from pgctl.model.event_history.events import STOPS, EventHistory
from pgctl.model.server.server_config import LogicalPlan, ServerConfig, SlotPlan
from pgctl.model.wal import lsns
from pgctl.model.wal.timelines import TimelineHistory
from tests.scenarios import play, reader


def show(decision: Decision) -> list[str]:
    """The lines below `=>`: the rule and its words, then the effects."""
    reason = f"  ({decision.reason})" if decision.reason else ""
    effects = "; ".join(word(effect) for effect in decision.effects) or "nothing"
    return [f"=> {decision.rule}  {decision.sentence}{reason}", f"   {effects}"]


def word(effect: object) -> str:
    """One effect in a few words."""
    for feature in reader.features():
        if (found := feature.word(effect)) is not None:
            return found
    match effect:
        case e.StartJob(job):
            extra = [job.source.name] if isinstance(job, jobs.Clone | jobs.Rebuild | jobs.Rewind) and job.source else []
            if isinstance(job, jobs.Stop):
                extra = [str(job.mode), *(["handover"] if job.handover else [])]
                extra += ["and resume the poolers"] if job.resume_poolers else []
            if isinstance(job, jobs.StartStandby | jobs.StartPrimary):
                upstream = job.conf.upstream
                extra = [
                    "as a standby of " + (upstream.name if upstream else "nobody") if job.conf.standby else "as a primary"
                ]
            if isinstance(job, jobs.StartPrimary) and job.conf.sync_names is not None:
                extra.append(f"names {job.conf.sync_names or 'none'}")
            if isinstance(job, jobs.Promote):
                certain = job.stop_streams_after_shutdown.slots
                extra += [f"losing {name}{'' if name in certain else ' after a crash'}" for name in job.stop_streams.slots]
            return " ".join(["StartJob", job.name, *extra])
        case e.MoveFence(armed):
            return "MoveFence armed" if armed else "MoveFence open"
        case e.WriteConf(conf):
            return " ".join(["WriteConf", *conf_words(conf)])
        case e.WriteSync(sync):
            listed = ",".join((sync.leader or "nobody", *sync.standbys))
            return f"WriteSync {listed}" + (f" votes {sync.quorum}" if sync.quorum else "")
        case e.PublishMember(member) if member.tags.nosync:
            return "Publish nosync"
        case e.CloseFailoverRequest(_, _, reason):
            return f"CloseFailoverRequest: {reason}" if reason else "CloseFailoverRequest"
        case e.SetSlots(plan):
            return "SetSlots " + ", ".join(slot_words(plan))
        case e.KeepLogicalSlots(plan):
            return "KeepLogical " + ", ".join(logical_words(plan))
        case e.RunCallback(action, role):
            return f"RunCallback {action} {role}"
        case e.WriteUpgrade(plan):
            return f"WriteUpgrade {plan.step}" + (f": {plan.fault}" if plan.fault else "")
        case e.WriteInitialize(value):
            return f"WriteInitialize {value or 'empty'}"
    return type(effect).__name__


def slot_words(plan: SlotPlan) -> list[str]:
    """The steps of a plan, and how much there is to tell."""
    drop = [f"drop {name}" for name in plan.drop]
    create = [f"create {slot.name}" for slot in plan.create]
    advance = [f"{name} to {lsns.show(at)}" for name, at in plan.advance]
    cleared = [f"clear the xmin of {name}" for name in plan.clear_xmin]
    create += [f"reserve {name}" for name in plan.placeholders]
    return [*drop, *create, *cleared, *advance, *([f"{len(plan.notes)} logged"] if plan.notes else [])]


def logical_words(plan: LogicalPlan) -> list[str]:
    create = [f"create {slot.name}{' for failover' if slot.failover else ''}" for slot in plan.create]
    advance = [f"{slot.name} to {lsns.show(at)}" for slot, at in plan.advance]
    return [
        *create,
        *advance,
        *(f"mark {name}" for name in plan.make_failover),
        *([f"ask {' '.join(plan.read_xmins)}"] if plan.read_xmins else []),
        *([f"look for {' '.join(plan.check_copyable)}"] if plan.check_copyable else []),
        *([f"sort {' '.join(plan.check_failover)}"] if plan.check_failover else []),
        *(f"sync {name}" for name in plan.make_synced),
    ]


def conf_words(conf: ServerConfig) -> list[str]:
    """Whom it follows, who must confirm its commits, and what logical slots ask of it."""
    return [
        *([f"following {conf.upstream.name}"] if conf.upstream else []),
        *(["held back"] if conf.held_back else []),
        *([f"names {conf.sync_names or 'none'}"] if conf.sync_names is not None else []),
        *(["feedback"] if conf.hot_standby_feedback else []),
        *(["sync-slots"] if conf.sync_slots else []),
        *([f"confirmed by {' '.join(conf.confirm_slots)}"] if conf.confirm_slots else []),
    ]


def replay(block: list[str]) -> list[str]:
    """The block with what the core says now below `=>`."""
    return [*play.given(block), *show(play.decided(block)[1])]


@pytest.mark.parametrize("path", play.FILES, ids=lambda path: str(path.relative_to(play.FOLDER).with_suffix("")))
def test_scenarios(path: Path, request: pytest.FixtureRequest) -> None:
    before = play.blocks(path)
    now = [replay(block) for block in before]
    if request.config.getoption("--rewrite"):
        path.write_text("\n\n".join("\n".join(block) for block in now) + "\n")
    else:
        assert now == before


def test_no_rule_needs_the_answer_of_a_member_that_is_not_asked() -> None:
    for view, decision in play.every():
        if view.peers is None:
            continue
        asked = readings.peers(replace(view, peers=None))
        names = {name for name, _ in asked.members} | asked.optional if asked else set()
        heard = tuple(peer for peer in view.peers if peer.name in names) if asked else None
        assert decide.decide(replace(view, peers=heard), RULES).rule == decision.rule, (decision.rule, decision.reason)


def test_every_rule_has_a_scenario() -> None:
    text = "\n".join(path.read_text() for path in play.FILES)
    missing = [id for id in RULES.by_id if f"=> {id}  " not in text]
    assert missing == []


def test_a_retired_id_is_not_given_to_another_rule() -> None:
    assert RULES.by_id.keys().isdisjoint(RETIRED) and RULES.by_id.keys() >= set(RETIRED.values())


@pytest.mark.parametrize("owns", jobs.Owns)
def test_a_new_kind_of_job_needs_no_rule_about_the_lease(owns: jobs.Owns) -> None:
    """Whatever it owns, the lock is reclaimed after failsafe mode. If it owns nothing, the primary is looked after too."""

    class Novel(jobs.Job, name="novel", owns=owns):
        pass

    def rule(*lines: str) -> str:
        view = reader.read(["host a", "leader a leased", *lines])
        return decide.decide(replace(view, job=JobState(Novel(), view.now)), RULES).rule

    beside = owns is jobs.Owns.NOTHING
    assert rule("server primary", "lease 20 failsafe") == "lead.10"
    assert rule("server primary", "lease 20") == ("job.80" if beside else "job.90")
    assert rule("server primary", "lease 2") == ("job.40" if beside else "job.90")
    assert rule('server down control "in production"', "lease 20") == ("job.40" if beside else "job.90")


def test_a_job_carries_the_number_of_the_request_that_it_fulfils() -> None:
    fulfilled = {
        (type(view.member_request).__name__, type(effect.job).__name__)
        for view, decision in play.every()
        for effect in decision.effects
        if isinstance(effect, e.StartJob) and effect.job.request_id
    }
    restarts = {("RestartRequest", "Restart"), ("RestartRequest", "Rewind")}
    assert fulfilled >= {*restarts, ("ReinitRequest", "Rebuild"), ("RecoverRequest", "Recover")}
    assert {pair for pair in fulfilled if pair[0] == "RestartRequest"} == restarts


def test_the_gate_permits_only_the_removals_that_were_asked_for_and_are_safe() -> None:
    def permitted(decision: Decision) -> list[object]:
        work = (effect.job if isinstance(effect, e.StartJob) else effect for effect in decision.effects)
        return [each for each in work if getattr(each, "permission", None)]

    kinds = set()
    for view, decision in play.every():
        for each in permitted(decision):
            kinds.add(type(each).__name__)
            assert not (isinstance(each, jobs.Rebuild) and each.own_wal and not each.requested)
        if isinstance(view.member_request, ReinitRequest):
            promised = replace(view, member_request=replace(view.member_request, keep_data=True))
            assert not permitted(decide.decide(promised, RULES))
        if decision.rule == "job.45":
            is_recovery = isinstance(view.member_request, RecoverRequest)
            job = Recover(to=reader.MOMENT, line=TimelineHistory(1)) if is_recovery else jobs.Rebuild()
            assert irreversible.permit(view, e.StartJob(job), RULES.cases).job.permission is None
    assert kinds == {"Rebuild", "Recover", "RemoveReplacedData"}


def test_no_event_is_shown_with_the_sentence_of_its_rule() -> None:
    """A new rule that stops a server needs a reason in `leader_change`, and any other may need one in `event_text`."""
    for _, decision in play.every():
        own = decision.memory.of(OwnEvents)
        begun = (*own.recent_events, *([own.open_event.event] if own.open_event else []))
        for event in (each for each in begun if each.rule == decision.rule):
            text = event_text.describe(EventHistory(), event)
            assert event.what in event_text.WORDINGS
            assert decision.sentence not in text and decision.rule not in text, text
            assert event.what not in STOPS or event.rule in leader_change.STOP_REASONS, event
