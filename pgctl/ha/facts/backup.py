"""These facts describe a backup that an operator restored into the data directory. `facts.server` says how to add one.

A backup is usually older than the other members' data. So unless its recovery has a *target*, such as a point in time, the
other members *go first*: they get some time to take over, before this member may become the leader with the backup.
"""

from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import crash_recovery, takeover
from pgctl.ha.remembered import vacancy
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import divergence, remote_primary
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.members.member import Role, State
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.sync import SyncState
from pgctl.primitives.units import Instant


def to_be_recovered(view: View) -> bool:
    """Returns whether a restored backup needs recovery, and no other member is the leader.

    In a standby cluster a restored backup is just a standby's data. A stopped leader does not count as a leader, although
    its key may last for a ttl.
    """
    needs_recovery = bool(view.server.to_recover) and remote_primary.standby_cluster(view) is None
    other_leader = view.cluster.leader_member if was_read(view) and view.another_leads else None
    other_leader_runs = other_leader is not None and other_leader.state == State.RUNNING
    return needs_recovery and not other_leader_runs


def _has_target(view: View) -> bool:
    return view.server.to_recover is not None and view.server.to_recover.target is not None


def _show_members_that_go_first(view: ReadView) -> str:
    names = ", ".join(_members_that_go_first(view)) or "a member that is still to start"
    return f"{names} may have newer data, and the recovery has no target"


@fact(
    "a backup was restored here, and needs recovery",
    "no backup was restored here, as far as its files show",
)
def restored(view: View) -> bool:
    return bool(view.server.to_recover)


@fact(
    "no other member should take over instead",
    "another member may be meant to take over instead",
    _show_members_that_go_first,
)
def meant_to_lead(view: ReadView) -> bool:
    """Holds if this member is to become the leader with the restored backup, for one of four reasons.

    - The recovery has a target, which shows that an operator wants a point-in-time recovery of the whole cluster.
    - A failover to this member is requested.
    - This is the only member. Only a DCS that knows the cluster can show that.
    - The other members have not taken over in time.

    Otherwise this may be a lost member that was restored just when the leader failed, and the other members go first.
    """
    request = view.cluster.failover_request
    is_requested_candidate = request is not None and request.candidate == view.me
    is_only_member = (
        not _members_that_go_first(view) and others_unready_at(view) is None and view.cluster.known_identifier is not None
    )
    return _has_target(view) or is_requested_candidate or is_only_member or takeover_overdue_by(view) > 0


@fact(
    "no member that `/sync` names has come up, and another has newer data than the backup",
    "no member that `/sync` leaves out goes before the restored data",
)
def outlived(view: ReadView) -> bool:
    """Holds while it is the turn of a substitute: a member with newer data than the backup, which `/sync` did not list.

    The members in `/sync` have the first turn to take over. If none does, the substitutes get two ttl. Only after that is
    the backup recovered.
    """
    is_substitutes_turn = 0 < takeover_overdue_by(view) <= 2 * view.settings.ttl
    if not is_substitutes_turn or _has_target(view) or not view.cluster.synchronous:
        return False
    return bool(takeover.substitutes_for_backup(view))


def takeover_overdue_by(view: ReadView) -> float:
    """Returns the seconds since another member should have taken over. They are negative while it still has time.

    A member has two ttl from the moment at which it could take over. One that `/sync` lists may still be booting, and gets
    `primary_start_timeout` at least.
    """
    leaderless_for = vacancy.duration(view)
    time_to_take_over = 2 * view.settings.ttl
    time_to_boot = view.settings.primary_start_timeout
    unready_at = others_unready_at(view)
    time_to_get_ready = 0.0
    if unready_at is not None:
        ready_for = view.since(unready_at)
        # The limit keeps a member that never gets ready from holding up the recovery forever.
        time_to_get_ready = min(leaderless_for - ready_for, time_to_take_over + time_to_boot)
    least_time_allowed = time_to_boot if _synchronous_members(view) else 0
    time_allowed = max(time_to_get_ready + time_to_take_over, least_time_allowed)
    return leaderless_for - time_allowed


def others_unready_at(view: ReadView) -> Instant | None:
    """Returns the last moment at which another member was not ready to take over, or None if no other member was seen.

    A member is not ready while it recovers, or while it has yet to record the cluster in the DCS. A member whose key has
    expired since then may be booting, so the moment is kept.
    """
    peers = view.peers or ()
    another_recovers = any(peer.wal_end and not peer.reachable and peer.role != Role.UNINITIALIZED for peer in peers)
    others_exist = bool(_members_that_go_first(view))
    if another_recovers or (others_exist and view.cluster.known_identifier is None):
        return view.now
    remembered = view.recall(Vacancy)
    if remembered.others_unready_at:
        return remembered.others_unready_at
    # The others were never seen unready, so their time began when the cluster lost its leader.
    return remembered.since if others_exist else None


def must_let_others_go_first(view: ReadView) -> bool:
    """Returns whether a leader whose data was replaced by a backup must release the lock. Others may have newer data."""
    return not _has_target(view) and not view.server.unfinished and bool(_members_that_go_first(view))


def _members_that_go_first(view: ReadView) -> list[str]:
    """Returns the other members that have data and were not stopped, and those that `/sync` lists."""
    members = view.cluster.members
    with_data = {member.name for member in members if member.role != Role.UNINITIALIZED and member.state != State.STOPPED}
    return sorted((with_data - {view.me}) | _synchronous_members(view))


def _synchronous_members(view: ReadView) -> set[str]:
    """Returns the other members in `/sync`, except those without data."""
    sync = view.cluster.sync if view.cluster.synchronous else SyncState()
    without_data = {member.name for member in view.cluster.members if member.role == Role.UNINITIALIZED}
    names = {name for name in (sync.leader, *sync.standbys) if name and name.lower() != view.me.lower()}
    return names - without_data


@fact("the recovery has not begun, or was interrupted", "the server is recovering", server_facts.show_phase)
def recovery_due(view: View) -> bool:
    """Holds if the agent has to start the recovery. A server that an operator has started is left to its own recovery."""
    return view.server.phase is Phase.DOWN or view.server.unfinished


@fact(
    "the recovery has no target, and failed again and again",
    "the recovery has a target, or may still succeed",
    server_facts.show_start_failures,
)
def recovery_hopeless(view: View) -> bool:
    """A recovery with a target is never given up: the operator wants that point in time, and will correct the settings."""
    return not _has_target(view) and view.recall(Retries).start_failures >= crash_recovery.MAX_STARTS


@fact(
    "pg_resetwal was run on the leader's data, and no backup was restored here",
    "the leader's WAL is not known to have been reset, or a backup was restored here",
)
def readable_after_reset(view: View) -> bool:
    """Holds if the server may be started for reading, although pg_resetwal on the leader has made its data diverge.

    A restored backup may not be started: it may need WAL to become consistent, and must get none from such a leader.
    """
    return divergence.upstream_was_reset(view) and not restored(view)
