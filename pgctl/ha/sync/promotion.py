"""What a member writes into `/sync`, and waits for, before it is promoted. Pure.

Invariant: before the promotion's point of no return `/sync` names this member as leader, and PostgreSQL waits for the
standbys that it lists. If the write is refused, the leader lock is released: what was read when it was acquired no longer
holds.

Priority mode publishes no standby, so that writes continue at once. Strict and quorum mode keep the voters and the quorum,
with the old leader in the place of this member. So a member that could win before still can, and has all that this one has.
During a checkpoint PostgreSQL cannot begin to wait for standbys, and a server that refuses its agent cannot say that it
does. Then quorum mode publishes none, so as not to delay the promotion. Only this member may be the leader after that, and
it has everything. A member that was not listed publishes none either: an operator chose it, and no other member has its
data.
"""

from pgctl.ha.sync import candidates as sync_candidates
from pgctl.ha.sync import next_step, planner
from pgctl.ha.sync.evidence import SyncEvidence
from pgctl.ha.types.view import ReadView, View
from pgctl.model.server import Phase
from pgctl.model.sync import SyncState, parse_sync_names


def promotion_sync_state(view: ReadView) -> SyncState:
    """`/sync` as it should be when this member is promoted."""
    found = view.cluster.sync
    voters = {*found.standbys, found.leader or ""} - {"", view.me}
    keeps = view.settings.synchronous_mode_strict or sync_candidates.quorum_mode(view)
    if not keeps or not found.lists(view.me):
        return SyncState(view.me)
    known = frozenset(name for name in voters if name.lower() != view.me.lower())
    return SyncState(view.me, tuple(sorted(known)), min(found.quorum, len(known)))


def sync_is_own(view: ReadView) -> bool:
    """Whether `/sync` names this member as its leader, or synchronous replication is off."""
    return not view.settings.synchronous or view.cluster.sync.leader == view.me


def sync_state_enforced(view: ReadView) -> bool:
    """Whether PostgreSQL waits for the standbys that `/sync` names; in strict mode it must always wait for one.

    The names last written to its configuration count too: the server may be about to use them.
    """
    if not view.settings.synchronous:
        return True
    now = next_step.current_sync(view)
    if not now.published.voters and not view.settings.synchronous_mode_strict:
        return True
    written = view.memory.conf
    if written is None or written.sync_names is None:
        return False
    if parse_sync_names(written.sync_names) != parse_sync_names(view.server.sync_names):
        return False
    waits = now.required.needed > 0 and view.recall(SyncEvidence).wal_mark is not None
    return waits and planner.overlap(now.published, now.required)


def enforcement_obstacle(view: View) -> str | None:
    """Why PostgreSQL cannot be seen to wait for standbys soon; None if it can."""
    evidence = view.recall(SyncEvidence)
    if view.server.problem:
        return "PostgreSQL cannot be asked whether it waits for standbys"
    seen = view.server.phase is Phase.STANDBY and evidence.names != "" and evidence.wal_mark is None
    return "a checkpoint keeps PostgreSQL from waiting for standbys" if seen and not view.server.checkpointer_idle else None
