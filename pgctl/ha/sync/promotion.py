"""Decides what a member writes into `/sync`, and what it waits for, before it is promoted. Pure.

`/sync` is the key in the DCS that names the leader and its synchronous standbys, the *voters*. Only a member that it lists
may win an election. Its *quorum* is the number of other listed members that the winner must have heard from.

Invariant. Before the promotion's point of no return, `/sync` names this member as leader, and PostgreSQL waits for the
voters. If the DCS refuses the write, `/sync` has changed since the election, and the member releases the leader lock.

Which voters the member writes depends on the mode:

- In priority mode it writes no voters, so that writes continue at once.
- In strict mode and in quorum mode it keeps the voters and the quorum, and the former leader takes this member's place among
  them. So any member that could win an election before still can, and has every acknowledged commit.

It also writes no voters in two special cases. That is safe, because then only this member may be the next leader.

- In quorum mode, if waiting for voters would delay the promotion (`enforcement_obstacle`). PostgreSQL cannot begin to wait
  for standbys during a checkpoint, and a server that refuses its agent's connection cannot confirm that it waits.
- If `/sync` did not list this member. An operator has chosen it then, and no other member is known to have its data.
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
    # The WAL mark is set once every process of the server has taken up synchronous_standby_names.
    all_processes_use_names = view.recall(SyncEvidence).wal_mark is not None
    commits_wait = current.required.needed > 0 and all_processes_use_names
    return commits_wait and planner.overlap(current.published, current.required)


def enforcement_obstacle(view: View) -> str | None:
    """Returns why PostgreSQL will not soon be seen to wait for standbys, or None if it will."""
    if view.server.problem:
        return "PostgreSQL cannot be asked whether it waits for standbys"
    evidence = view.recall(SyncEvidence)
    names_are_not_taken_up = evidence.names != "" and evidence.wal_mark is None
    awaits_checkpointer = view.server.phase is Phase.STANDBY and names_are_not_taken_up
    if awaits_checkpointer and not view.server.checkpointer_idle:
        return "a checkpoint keeps PostgreSQL from waiting for standbys"
    return None
