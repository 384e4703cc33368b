"""Reads from an `Announcement` what a command may cost. An empty one allows nothing."""

import math
import re

from pgctl.model.overview.announcement import Announcement
from tests.sim.record_procedures import Ran

USUAL_PAUSE = 2.0
"""Seconds that a restart or a switchover pauses writes in the simulator. A pause without a figure is held to that."""
_STOPS = r"will be restarted|will be stopped|will hand over|gets the data|stops and"
_SERVERS_OF_CLUSTER = r"(?m)^sim\d*: ((?:\w+(?: \(the leader\))?(?:, |$))+)$"
"""The announcement for a fleet has such a step for each cluster."""
_WITHOUT_WRITES = ("stop", "demotion")


def has_cost(announced: Announcement, pattern: str) -> bool:
    return any(re.search(pattern, cost.what) for cost in announced.costs)


def has_step(announced: Announcement, pattern: str) -> bool:
    return any(re.search(pattern, step) for step in announced.steps)


def stops_primary(announced: Announcement, scope: str) -> bool:
    """Returns whether the primary of that cluster may be stopped."""
    if announced.action == "drain":
        return has_cost(announced, f"a switchover of {scope}$")
    if announced.action == "recovery":
        return has_step(announced, "stops and")
    pauses = re.search(r"[Ww]rites (will )?pause(?! until| only)", announced.writes.text)
    return bool(pauses) or announced.action in _WITHOUT_WRITES


def longest_pause(announced: Announcement, scope: str) -> float:
    """Returns for how many seconds writes are said to pause. It is infinity if they wait for an event, such as a clone."""
    writes = announced.writes
    if announced.action in _WITHOUT_WRITES or re.search(r"[Cc]ommits w\w+ wait|pause until|refused already", writes.text):
        return math.inf
    if not stops_primary(announced, scope):
        return 0.0
    return writes.last or USUAL_PAUSE


def lost_bytes(announced: Announcement) -> float:
    """Returns how much acknowledged WAL may be lost, or infinity if the announcement sets no limit."""
    if announced.keeps_commits:
        return 0.0
    is_open = re.search(r"(WAL|position) may be lost|written after .* will be lost", announced.loss)
    if is_open or has_step(announced, "are (lost|missing) here"):
        return math.inf
    return sum(cost.amount + cost.margin for cost in announced.costs if "loss of the WAL" in cost.what)


def may_lead(announced: Announcement, scope: str, name: str | None) -> bool:
    """Returns whether that member may become the leader."""
    if has_cost(announced, "the promotion of"):
        return has_cost(announced, f"the promotion of {name}$")
    is_in_steps = has_step(announced, rf"\b({name}|a standby) (will be|is) promoted|will hand over")
    return is_in_steps or "for a switchover" in announced.writes.text or has_cost(announced, f"a switchover of {scope}$")


def stops(announced: Announcement, ran: Ran, name: str) -> int:
    """Returns how often this member's server may be stopped."""
    if announced.action == "stop":
        return 1
    if announced.action == "drain":  # its cost names the cluster, and the command line names the member
        return name in ran.named and stops_primary(announced, ran.scope_of(name))
    steps = "\n".join(announced.steps)
    listed = (each for line in re.findall(_SERVERS_OF_CLUSTER, steps) for each in re.findall(r"(?:^|, )(\w+)", line))
    count = len(re.findall(rf"\b{name} ({_STOPS})", steps)) + sum(each == name for each in listed)
    is_cluster_listed = has_step(announced, f"^{ran.scope_of(name)}: ")
    return max(count, is_cluster_listed and has_step(announced, "^Other servers of these clusters are restarted too"))


def quote(announced: Announcement) -> str:
    return " ".join((*announced.lines, announced.question)).strip() or "nothing"
