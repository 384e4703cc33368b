"""The way back from a live upgrade: who keeps the former version, and for how long the cluster can return to it. Pure.

The former leader's server starts again on its own data, closed to clients, and follows the new version. Going back is a live
upgrade whose `first` has its version already: `live_upgrades` has its steps.

Law. The former version never keeps the new one from serving, and never takes writes before its data count again.

Proof. Its member has other data than the cluster's, so no rule lets it lead, and its tags keep the others from waiting for
it. The new leader retains WAL for it, and ends the way back when that WAL is larger than the free space. Any other leader
has not retained the WAL, and ends the way back too. An order to go back that fails restores the plan as it was.
Only data on the latest timeline may lead. So the former version begins a later timeline whenever the leader has reached its
own, and the leader hands over only then.
"""

from typing import NamedTuple

from pgctl.ha.types.view import View
from pgctl.model.lsn import Lsn, lag
from pgctl.model.server import Slot
from pgctl.model.upgrade import Step, UpgradePlan
from pgctl.units import Instant, show_bytes

STILL_AFTER = 60.0
"""Seconds."""
MOST_KEPT = 16 * 1024**3
"""Bytes of WAL that are retained if the free space is unknown."""


def finished_here(view: View) -> bool:
    """Whether an operator ended the way back that was kept here: its data are no longer needed."""
    found = view.stored.upgrade
    return found.leader == view.me and found.back_step == Step.GIVEN_UP and not found.fault


def is_over(view: View) -> bool:
    """Whether this leader has to end the way back, or to remove what it kept for it."""
    found = view.stored.upgrade
    to_clear_up = found.step == Step.DONE and found.back != "" and found.back_step == Step.GIVEN_UP
    return to_clear_up or hindrance(view) != ""


def hindrance(view: View) -> str:
    """Why this leader can no longer keep the way back; empty if it can, or if there is none."""
    found = view.stored.upgrade
    if not found.keeper or found.step != Step.DONE:
        return ""
    if found.first != view.me:
        return f"{view.me} leads now, and has not kept the changes that {found.first} kept for {found.keeper}"
    return _too_much(view, found)


class FormerVersion(NamedTuple):
    """How much of this leader's WAL the former version has, and since when."""

    lsn: Lsn = Lsn(0)
    since: Instant | None = None


def observe(view: View) -> FormerVersion:
    found, last = view.stored.upgrade, view.recall(FormerVersion)
    if not found.keeper or found.back_step != Step.FOLLOWING or found.first != view.me:
        return FormerVersion()
    reached = min((at for slot in _slots(view, found) if (at := slot.confirmed_flush_lsn)), default=None)
    return FormerVersion() if reached is None else last if last.lsn == reached else FormerVersion(reached, view.now)


def stands_still(view: View) -> bool:
    """Whether the former version has made no progress for long. One that applies a large transaction stays connected."""
    last = view.recall(FormerVersion)
    if view.since(last.since) < STILL_AFTER or (view.server.lsn or 0) <= last.lsn:
        return False
    return any(not slot.active for slot in _slots(view, view.stored.upgrade))


def _slots(view: View, found: UpgradePlan) -> tuple[Slot, ...]:
    return tuple(slot for slot in view.server.slots if found.keeps(slot.name))


def _too_much(view: View, found: UpgradePlan) -> str:
    slots = _slots(view, found)
    if any(slot.wal_status == "lost" for slot in slots):
        return f"{found.keeper} was so far behind that the server of {view.me} has removed what it lacks"
    begins = min((slot.restart_lsn for slot in slots if slot.restart_lsn), default=None)
    kept = lag(view.server.lsn, begins) if begins and view.server.lsn else 0
    room = view.server.disk.wal_free if view.server.disk else MOST_KEPT
    return f"{found.keeper} is {show_bytes(kept)} behind, and {view.me} has no room for as much again" if kept > room else ""
