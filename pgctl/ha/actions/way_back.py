"""Actions that keep, and end, the way back from a live upgrade. `ha.way_back` says why they are safe."""

from dataclasses import replace

from pgctl.ha import live_upgrades, upgrades, way_back
from pgctl.ha.actions import lead as lead_actions
from pgctl.ha.actions import timeline_claim, upkeep
from pgctl.ha.facts import upgrade as upgrade_facts
from pgctl.ha.replication import upstream as upstreams
from pgctl.ha.retries import Retries
from pgctl.ha.slots import changes
from pgctl.ha.slots.wanted import PHYSICAL
from pgctl.ha.types.effects import SetSlots, StartJob
from pgctl.ha.types.jobs import FollowUpgrade, Stop, UnpublishUpgrade
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import View
from pgctl.model.server import Phase
from pgctl.model.server_config import SlotPlan
from pgctl.model.upgrade import Step
from pgctl.units import Instant

AGAIN_AFTER = 30.0
"""Seconds."""


def keep(view: View) -> Plan:
    """For the former leader. The plan shows a failure, and the agent tries again after a while."""
    found, leader = view.stored.upgrade, upstreams.leader_upstream(view)
    if why := live_upgrades.failure(view):
        told = () if found.fault == why else (upgrades.write(view, found._replace(back_step="", fault=why)),)
        later = replace(
            view, memory=view.memory.put(view.recall(Retries)._replace(retry_at=Instant(view.now + AGAIN_AFTER)))
        )
        return upkeep.add(upkeep.quiet(later), *told, reason=why, alarm=True)
    if live_upgrades.done(view, FollowUpgrade) and (found.back_step != Step.FOLLOWING or found.fault):
        return upkeep.add(upkeep.quiet(view), upgrades.write(view, found._replace(back_step=Step.FOLLOWING, fault="")))
    if view.server.phase is Phase.PRIMARY and _outdated(view, view.server.timeline):
        return lead_actions.start(view, Stop(timeout=view.settings.stop_timeout), "it stops, to begin a later timeline")
    if found.back_step == Step.FOLLOWING and view.server.phase is Phase.PRIMARY:
        return upkeep.add(upkeep.quiet(view), *_drop_slots(view))
    if view.now < view.recall(Retries).retry_at:
        return upkeep.quiet(view)
    if leader is None or not upgrade_facts.leader_serves(view) or view.server.phase not in (Phase.PRIMARY, Phase.DOWN):
        return lead_actions.wait_soon(view)
    conf = replace(upstreams.primary_conf(view), closed=True, discard_log=True, sync_names="")
    job = FollowUpgrade(source=leader, conf=conf, former=True, timeline=_timeline(view))
    return lead_actions.start(view, job, f"PostgreSQL {found.former} follows {leader.name}")


def _drop_slots(view: View) -> tuple[SetSlots, ...]:
    """Drops the slots of standbys that were to copy this server for a cancelled way back: they would fill its disk."""
    physical = (slot for slot in view.server.slots if slot.type == PHYSICAL)
    left = tuple(slot.name for slot in physical if changes.step(view, slot, None, leading=False) is changes.Step.DROP)
    return (SetSlots(SlotPlan(drop=left)),) if left else ()


def _timeline(view: View) -> int:
    """The timeline to begin before the start; 0 for none. A crashed server recovers first, and is then stopped for that."""
    control = view.server.control
    due = control is not None and control.cleanly_stopped and _outdated(view, control.last_timeline)
    return timeline_claim.free_timeline(view) if due else 0


def _outdated(view: View, timeline: int | None) -> bool:
    """Whether the leader has reached this timeline. It opens a new one with each promotion, as after a power cut."""
    leader = view.stored.leader_member
    return leader is not None and timeline is not None and timeline <= (leader.timeline or 0)


def doubt(view: View) -> Plan:
    """For the leader: notes in the plan that the former version has stalled, so that the member with the former version
    checks itself.
    """
    found = view.stored.upgrade
    why = "it has made no progress for a minute"
    return upkeep.add(upkeep.leading(view), upgrades.write(view, found._replace(back_step="", fault=why)), reason=why)


def end(view: View) -> Plan:
    """For the leader, beside its upkeep: writes down the reason, then removes what was kept."""
    plan, found = upkeep.leading(view), view.stored.upgrade
    if why := way_back.hindrance(view):
        ended = found._replace(back_step=Step.GIVEN_UP, fault=why)
        return upkeep.add(plan, upgrades.write(view, ended), wake_in=0.0, reason=why, alarm=True)
    if live_upgrades.done(view, UnpublishUpgrade):
        return upkeep.add(plan, upgrades.write(view, found._replace(back="")))
    if live_upgrades.failure(view):
        return replace(plan, wake_in=lead_actions.SOON)
    return upkeep.add(plan, StartJob(UnpublishUpgrade()))
