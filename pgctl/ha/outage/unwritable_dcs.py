"""This module decides when a DCS that answers and accepts no writes counts as absent. It does no I/O.

Such a DCS is full or read-only, or has revoked this member's permission to write. Its readings may show that the leader
lock is free, although no member can acquire it. A member that acted on them would give up its leader record for an election
that cannot take place, and a leader would wait for its lock instead of asking for promises.

So where that is at stake, a *trial write* follows the reading. If it fails, the cycle continues as if the reading had
failed. That needs no proof of its own, because any reading may fail.

A reading stays in use as long as it does no harm: under another leader, and beside a primary whose lease the DCS still
renews. Such a primary needs no promises, so it survives the loss of a member.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.failover import failover_requests
from pgctl.ha.lease import failsafe
from pgctl.ha.types.view import ReadView, View
from pgctl.model.server.server_state import Phase

PROBLEM = "it accepts no writes"


class Writes(NamedTuple):
    """The agent remembers how its last writes to the DCS have fared."""

    has_failed: bool = False
    """An effect of the last cycle had no known outcome."""
    problem: str | None = None
    """This says why the last trial write failed."""


def is_suspected(view: View) -> bool:
    """Returns whether the last trial write has failed. The DCS may have stopped answering since."""
    return view.recall(Writes).problem is not None


def must_ask_members_first(view: ReadView) -> bool:
    """Returns whether a leader by promises has just failed to get its lock back, whatever a trial write would show."""
    return view.recall(Writes).has_failed and view.lease.rests_on_promises(view.now) and not view.another_leads


def needs_trial(view: ReadView) -> bool:
    """Returns whether writes have failed, or this member is about to give up something in the belief that they work."""
    if view.recall(Writes) != Writes():
        return True
    if _has_lock(view):
        begins_handover = failover_requests.is_due(view) and view.server.phase is Phase.PRIMARY and view.running is None
        return view.is_renewal_failing or begins_handover
    return not view.another_leads and (view.leader_record is not None or view.lease.failsafe)


def after_trial(view: ReadView, problem: str | None) -> View:
    """Returns the view for the rest of the cycle. `problem` says why the trial write has failed, if it has."""
    view = replace(view, memory=view.memory.put(Writes(problem=problem)))
    if problem is None or not _would_mislead(view):
        return view
    return _as_unread(view, f"{PROBLEM}: {problem}")


def without_reading(view: ReadView) -> View:
    """Returns the view of a cycle that asks the members first. The next one tries the DCS again."""
    return _as_unread(replace(view, memory=view.memory.put(Writes(problem=PROBLEM))), PROBLEM)


def _as_unread(view: View, problem: str) -> View:
    return replace(view, cluster=None, dcs_problem=problem)


def _would_mislead(view: ReadView) -> bool:
    if view.another_leads or view.settings.pause:
        return False
    if _has_lock(view) and not view.is_renewal_failing:
        # The leader would hand over, or give way, to a member that cannot take over.
        is_down = view.server.phase in (Phase.DOWN, Phase.STARTING)
        return failover_requests.is_due(view) or (is_down and failsafe.is_usable(view))
    return view.settings.failsafe_mode and view.cluster.known_identifier is not None


def _has_lock(view: ReadView) -> bool:
    return view.leads and view.lease.held and not view.lease.failsafe


def needs_promises_to_start(view: View) -> bool:
    """Returns whether the server is down and writes fail. A leader then asks the members even if its lease is renewed."""
    return is_suspected(view) and view.server.phase is Phase.DOWN
