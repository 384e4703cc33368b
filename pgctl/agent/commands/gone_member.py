"""Decides whether the leader may forget a member that is permanently gone, and when that is complete. Pure.

To *forget* a member is to drop its replication slot, and to remove it from the synchronous standbys and the failsafe key.
"""

from pgctl.agent.shared.command_queue import Reply
from pgctl.ha.situation import Situation, situation
from pgctl.ha.slots import wanted_slots
from pgctl.ha.types.view import View, was_read, with_reading
from pgctl.model.members.member import slot_name
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.cluster import Cluster


def blocker(cluster: Cluster, view: View, name: str) -> str | None:
    """Returns why the member cannot be forgotten now, or None. `cluster` is a fresh reading of the DCS."""
    if cluster.leader_name != view.me:
        return f"only the leader forgets members, and {cluster.leader_name or 'no member'} is the leader"
    if name == view.me:
        return f"{name} is the leader"
    if cluster.settings.pause:
        return "no slot is dropped in maintenance mode"
    if cluster.member(name) is not None:
        return f"the agent of {name} runs, or did a moment ago: its key is in the DCS"
    if not view.server.queried:
        return f"the server of {view.me} does not answer, so no slot can be dropped"
    if (present := situation(with_reading(view, cluster))) not in (Situation.LEAD, Situation.STANDBY_LEAD, Situation.JOB):
        return f"{view.me} drops no slot now: {present.meaning}"
    if any(slot.active and slot.name == slot_name(name) for slot in view.server.slots):
        return f"the server of {name} runs: it streams from {view.me}"
    return None


def reply_once_forgotten(view: View, name: str) -> Reply | None:
    """Returns the reply once the cluster keeps nothing for the member, and None until then."""
    # Only a leader that has just read the DCS and its server's slots can tell what is left.
    if not was_read(view) or not view.leads or not view.server.queried:
        return None
    cluster = view.cluster
    member_slot = slot_name(name)
    # The setting `slots` may need the slot, or another member whose name gives the same slot name.
    is_slot_needed = member_slot in wanted_slots.wanted(view, leading=True)
    existing_slots = {slot.name for slot in view.server.slots if not wanted_slots.is_ignored(view, slot)}
    is_slot_left = member_slot in existing_slots or member_slot in cluster.status.retain_slots
    if is_slot_left and not is_slot_needed:
        return None
    if name in cluster.status.retain_members:
        return None
    if cluster.settings.synchronous and cluster.sync.lists(name):
        return None
    if cluster.settings.failsafe_mode and name in (cluster.failsafe or {}):
        return None
    if is_slot_needed:
        return Reply(200, f"forgotten; the replication slot {member_slot} is still needed, and stays")
    return Reply(200, ApiAnswer.FORGOTTEN)
