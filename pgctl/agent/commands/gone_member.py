"""Removing a member permanently: whether the leader may do so, and whether it is done. Pure."""

from pgctl.agent.shared.command_queue import Reply
from pgctl.ha.slots import wanted_slots
from pgctl.ha.types.view import View, was_read
from pgctl.model.members.member import slot_name
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.cluster import Cluster


def blocker(cluster: Cluster, view: View, name: str) -> str | None:
    """Why the member cannot be forgotten now; None if it can. `cluster` is a fresh reading."""
    if cluster.leader_name != view.me:
        return f"only the leader forgets members, and {cluster.leader_name or 'no member'} is the leader"
    if name == view.me:
        return f"{name} is the leader"
    if cluster.settings.pause:
        return "no slot is dropped in maintenance mode"
    if cluster.member(name) is not None:
        return f"the agent of {name} runs, or did a moment ago: its key is in the DCS"
    if any(slot.active and slot.name == slot_name(name) for slot in view.server.slots):
        return f"the server of {name} runs: it streams from {view.me}"
    return None


def reply_once_forgotten(view: View, name: str) -> Reply | None:
    """The reply once the cluster keeps nothing for the member; None until then."""
    if not was_read(view) or not view.leads or not view.server.queried:
        return None
    cluster = view.cluster
    slot = slot_name(name)
    wanted = wanted_slots.wanted(view, leading=True)
    needed = slot in wanted  # by the setting `slots`, or by a member whose name gives the same slot
    there = {each.name for each in view.server.slots if not wanted_slots.ignored(view, each)}
    if not needed and slot in {*cluster.status.retain_slots, *there}:
        return None
    if cluster.settings.synchronous and cluster.sync.lists(name):
        return None
    if cluster.settings.failsafe_mode and name in (cluster.failsafe or {}):
        return None
    return Reply(
        200, f"forgotten; the replication slot {slot} is still needed, and stays" if needed else ApiAnswer.FORGOTTEN
    )
