"""Decides whether a leader whose server is not up lets another member take over. Pure. `crash_recovery` has the limits."""

from pgctl.ha.failover import crash_recovery, takeover
from pgctl.ha.failover.crash_recovery import CRASHES, MAX_STARTS, Downtime
from pgctl.ha.replication import own_data
from pgctl.ha.retries import Retries
from pgctl.ha.types.view import ReadView
from pgctl.model import replay
from pgctl.primitives.units import show_duration


def failover_is_better(view: ReadView) -> bool:
    """Returns whether a failover is quicker than the crash recovery here, and loses nothing that the recovery would keep."""
    if crash_recovery.failover_quicker_in(view) != 0 or view.cluster.upgrade.open or view.cluster.upgrade.keeper:
        return False
    outcome = takeover.outcome(view)
    winner = next((peer for peer in view.peers or () if peer.name in outcome.candidates[:1]), None)
    if winner is None or not outcome.lossless:
        return False
    return not (winner.hazard or winner.unready_slots or replay.steps(winner.lsn, winner.replayed))


def why_give_way(view: ReadView) -> str | None:
    """Why another member should be the leader, if one can; None while waiting is better."""
    retries, downtime = view.recall(Retries), view.recall(Downtime)
    crashes = downtime.crashes
    if retries.start_failures >= MAX_STARTS:
        return f"it failed to start {retries.start_failures} times: {retries.last_failure}"
    if len(crashes) >= CRASHES:
        return f"it crashed {len(crashes)} times within {show_duration(view.now - crashes[0])}"
    if crash_recovery.overdue(view):
        return f"it is not up within {show_duration(crash_recovery.allowance(view))}"
    if failover_is_better(view):
        return "it crashed, and a failover is quicker than its recovery"
    if downtime.giving_way:
        return "it did not come up in time"
    if not own_data.overtaken(view):
        return None
    return f"it {own_data.assessment(view).evidence}" if own_data.stale(view) else "it lacks WAL of the last primary"
