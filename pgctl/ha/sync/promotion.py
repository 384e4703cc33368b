"""Decides what a member writes into `/sync`, and what it waits for, before it is promoted. Pure.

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
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.sync import SyncState, parse_sync_names


def promotion_sync_state(view: ReadView) -> SyncState:
    """Returns `/sync` as it should be when this member is promoted."""
    sync = view.cluster.sync
    keeps_voters = view.settings.synchronous_mode_strict or sync_candidates.quorum_mode(view)
    if not keeps_voters or not sync.lists(view.me):
        return SyncState(view.me)
    voters = {name for name in (*sync.standbys, sync.leader) if name and name.lower() != view.me.lower()}
    return SyncState(view.me, tuple(sorted(voters)), min(sync.quorum, len(voters)))


def sync_is_own(view: ReadView) -> bool:
    """Returns whether `/sync` names this member as its leader, or synchronous replication is off."""
    return not view.settings.synchronous or view.cluster.sync.leader == view.me


def sync_state_enforced(view: ReadView) -> bool:
    """Returns whether PostgreSQL waits for the standbys that `/sync` names. In strict mode it must always wait for one.

    The names last written to its configuration count too, because the server may be about to use them.
    """
    if not view.settings.synchronous:
        return True
    current = next_step.current_sync(view)
    if not current.published.voters and not view.settings.synchronous_mode_strict:
        return True
    written = view.memory.conf
    if written is None or written.sync_names is None:
        return False
    if parse_sync_names(written.sync_names) != parse_sync_names(view.server.sync_names):
        return False
    commits_wait = current.required.needed > 0 and view.recall(SyncEvidence).wal_mark is not None
    return commits_wait and planner.overlap(current.published, current.required)


def enforcement_obstacle(view: View) -> str | None:
    """Returns why PostgreSQL will not soon be seen to wait for standbys, or None if it will."""
    if view.server.problem:
        return "PostgreSQL cannot be asked whether it waits for standbys"
    evidence = view.recall(SyncEvidence)
    awaits_checkpointer = view.server.phase is Phase.STANDBY and evidence.names != "" and evidence.wal_mark is None
    if awaits_checkpointer and not view.server.checkpointer_idle:
        return "a checkpoint keeps PostgreSQL from waiting for standbys"
    return None
