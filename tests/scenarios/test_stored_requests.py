"""The requests of upgrade, pair, drain and forget meet the view of every scenario, as those in `test_acceptance` do.

Their handlers only store something, and a rule has to act on it. The real handler gets each request, and what it has stored
goes into the next cycle.
"""

from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from itertools import product
from types import SimpleNamespace

import pytest

from pgctl.agent.commands import drain, gone_member
from pgctl.agent.rulebook import RULES
from pgctl.agent.shared.command_queue import Command, Refused
from pgctl.dcs.store import Applied
from pgctl.ha import decide, update_memory
from pgctl.ha.failover import candidates
from pgctl.ha.reporting import member_key
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types.effects import StartJob, WriteStatus, WriteSync
from pgctl.ha.types.jobs import Stop
from pgctl.model.features.upgrade import LIVE
from pgctl.model.reports.member_report import NO_REPORT
from pgctl.model.server.server_state import Phase
from pgctl.model.settings import pair_setting, settings_document
from pgctl.pair import operations as pair_operations
from pgctl.pair.agent import requests as pair_requests
from pgctl.pair.rules import protocol, reports
from pgctl.primitives.errors import RequestRefused
from pgctl.rest import operations
from pgctl.rest.operation import DryRun
from pgctl.upgrade import operations as upgrade_operations
from pgctl.upgrade.agent import commands as upgrade_commands
from pgctl.verdict import reboot
from pgctl.verdict.reading import Reading
from tests.scenarios import play

GONE = "retired"


class Agent:
    """What a handler sees of an agent whose last view is `view`. It is its own DCS: a write changes that view."""

    def __init__(self, view):
        self.view = view
        self.store = self
        self.clock = SimpleNamespace(now=lambda: view.now, wall=lambda: view.wall)
        self.wakeup = SimpleNamespace(set=lambda: None)
        self.published_state = SimpleNamespace(last_view=view)

    def budget(self):
        return 1.0

    def read_cluster(self, **_):
        return self.view.cluster

    read = read_cluster

    def write(self, **changes):
        self.view = replace(self.view, cluster=self.view.cluster._replace(**changes))
        return Applied(1)

    def write_upgrade(self, plan, **_):
        return self.write(upgrade=plan)

    def change_drain(self, cluster, name, drain, **_):
        others = {other: each for other, each in cluster.drains.items() if other != name}
        return self.write(drains=others | ({name: drain} if drain else {}))

    def change_config(self, cluster, document, *_, **__):
        stored, _ = settings_document.read(document)
        remote = stored.standby_cluster or cluster.settings.standby_cluster
        return self.write(config=document, settings=cluster.settings._replace(pair=stored.pair, standby_cluster=remote))


def in_loop(handler, body):
    return lambda agent: handler(agent, Command(None, body, print), agent.view)


def beside_loop(handler, body):
    return lambda agent: handler(agent, Command(None, body, print))


def switch(agent):
    """The partner is taken to be ready, so only what this cluster reports of itself can refuse the request."""
    view, pair = agent.view, agent.view.settings.pair
    if pair and pair.is_primary and not reports.own_report(view, pair, view.cluster.scope).obstacle:
        agent.change_config(view.cluster, {"pair": pair_setting.to_mapping(protocol.with_switch_request(pair, view.me))})


def withdraw(agent):
    """Any primary cluster is taken to stem from a promotion that its partner has not heard of."""
    pair = agent.view.settings.pair
    if pair and pair.is_primary:
        promoted = protocol.with_emergency_promotion(agent.view, pair)._replace(step=pair.step, revocable=True)
        agent.read = lambda **_: agent.view.cluster._replace(settings=agent.view.settings._replace(pair=promoted))
        beside_loop(pair_requests.withdraw, None)(agent)


def drain_synchronous_standby(agent):
    """Only this drain waits for a rule of its own. That of a leader asks for a switchover, and any other is done at once."""
    view = agent.view
    members = view.cluster.members
    standby = next((member for member in members if view.cluster.sync.is_standby(member.name)), None)
    if standby is None or not view.leads or not view.cluster.synchronous or view.cluster.drains:
        return
    now = datetime.fromtimestamp(view.wall, UTC)
    report = NO_REPORT._replace(looked_age_s=0.1, replication=())  # any report shows that the agent has answered
    leader = replace(candidates.own_status(view), role=member_key.role(view), state=member_key.state(view), report=report)
    reading = Reading(view.cluster.scope, now, view.cluster, answers=(leader,))
    if reboot.drain_blockers(reading, standby.name):  # the agent leaves this judgement to the command
        return
    command = Command(None, operations.BeginDrain(standby.name, 60), print)
    drain.begin(agent, command, replace(view, host=replace(view.host, name=standby.name)))
    drained = standby._replace(drained=True, tags=standby.tags.drained())
    agent.write(members=tuple(drained if member is standby else member for member in members))


def forget(agent):
    """Every cluster is taken to retain the slot of a member that is gone."""
    cluster = agent.view.cluster
    if gone_member.blocker(cluster, agent.view, GONE) is None:
        agent.write(status=cluster.status._replace(retain_slots=(*cluster.status.retain_slots, GONE)))
        agent.view = replace(agent.view, forgotten=frozenset({GONE}))


def by_rule(*ids):
    return lambda before, after, decision: decision.rule in ids


def releases_slot(before, after, decision):
    return any(isinstance(effect, WriteStatus) and GONE not in effect.status.retain_slots for effect in decision.effects)


def releases_drained_standby(before, after, decision):
    (name,) = after.cluster.drains.keys() - before.cluster.drains.keys()
    return any(isinstance(effect, WriteSync) and not effect.sync.is_standby(name) for effect in decision.effects)


def ends_upgrade(before, after, decision):
    """The error in the plan is what cancels an upgrade. A pause delays only the cleanup, and must not forbid that."""
    plan = after.cluster.upgrade
    return decision.rule == "lead.55" or not plan.open or (after.settings.pause and plan.fault != "")


def promotes(before, after, decision):
    only_declares_partner_lost = after.settings.pair.term == before.settings.pair.term
    return only_declares_partner_lost or decision.rule in ("standby_lead.81", "standby_lead.82")


def ends_writes(before, after, decision):
    stops = any(isinstance(effect, StartJob) and isinstance(effect.job, Stop) for effect in decision.effects)
    return stops or after.server.phase is not Phase.PRIMARY


REQUESTS = {
    "upgrade in place": (in_loop(upgrade_commands.upgrade, upgrade_operations.Upgrade(99)), by_rule("lead.55")),
    "live upgrade": (in_loop(upgrade_commands.upgrade, upgrade_operations.Upgrade(99, LIVE)), by_rule("lead.55")),
    "cancel upgrade": (in_loop(upgrade_commands.cancel, DryRun()), ends_upgrade),
    "roll back": (in_loop(upgrade_commands.roll_back, upgrade_operations.RollBack()), by_rule("lead.55")),
    "fall back": (in_loop(upgrade_commands.fall_back, DryRun()), by_rule("down.04")),
    "finish upgrade": (in_loop(upgrade_commands.end_rollback, None), by_rule("lead.55")),
    "switch clusters": (switch, by_rule("job.52")),
    "promote cluster": (beside_loop(pair_requests.promote, pair_operations.Promote()), promotes),
    "withdraw promotion": (withdraw, ends_writes),
    "drain": (drain_synchronous_standby, releases_drained_standby),
    "forget": (forget, releases_slot),
}
"""For each request, how it is made, and how the next cycle shows that it is being carried out."""
PASSING = {Situation.JOB, Situation.LAME}
"""A stored request may wait for the end of a job, and for the start of the leader's server."""


def after_request(view, make_request):
    """Returns the view of the next cycle, or None if the request is refused or leaves nothing to do."""
    agent = Agent(view)
    with suppress(Refused, RequestRefused):
        make_request(agent)
    return None if agent.view is view else replace(agent.view, memory=update_memory.update(agent.view, RULES.observers))


@pytest.mark.parametrize(("make_request", "is_carried_out"), REQUESTS.values(), ids=REQUESTS)
def test_a_request_is_stored_only_in_a_situation_whose_rules_carry_it_out(monkeypatch, make_request, is_carried_out):
    monkeypatch.setattr(pair_requests.link, "change_contact", lambda *_: None)
    is_begun = {}
    for (scenario_view, _), pause in product(play.every(), (False, True)):
        if (cluster := scenario_view.cluster) is None:
            continue
        cluster = cluster._replace(settings=cluster.settings._replace(pause=pause), config=cluster.config or {})
        before = replace(scenario_view, cluster=cluster)
        case = situation(before)
        if case not in PASSING and not is_begun.get(case) and (after := after_request(before, make_request)):
            is_begun[case] = is_carried_out(before, after, decide.decide(after, RULES))
    assert is_begun, "no scenario lets this request be accepted"
    assert [case for case, begun in is_begun.items() if not begun] == []
