"""Facts about a backup that an operator restored into the data directory. `facts.server` says how to add one."""

from pgctl.ha import vacancy
from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import crash_recovery, takeover
from pgctl.ha.replication import remote_primary
from pgctl.ha.retries import Retries
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.ha.vacancy import Vacancy
from pgctl.model.member import Role, State
from pgctl.model.server import Phase
from pgctl.model.sync import SyncState
from pgctl.primitives.units import Instant


def to_be_recovered(view: View) -> bool:
    """Whether a restored backup needs recovery, and no other member is the leader. In a standby cluster it is only a
    standby's data.

    The key of a stopped leader may last for a ttl; that member does not count as a leader.
    """
    asked = bool(view.server.to_recover) and remote_primary.section(view) is None
    leader = view.cluster.leader_member if was_read(view) and view.another_leads else None
    return asked and not (leader is not None and leader.state == State.RUNNING)


def _has_target(view: View) -> bool:
    return view.server.to_recover is not None and view.server.to_recover.target is not None


def _show_members(view: ReadView) -> str:
    names = ", ".join(_members_first(view)) or "a member that is still to start"
    return f"{names} may have newer data, and the recovery has no target"


@fact(
    "a backup was restored here, and needs recovery",
    "no backup was restored here, as far as its files show",
)
def restored(view: View) -> bool:
    return bool(view.server.to_recover)


@fact("no other member should take over instead", "another member may be meant to take over instead", _show_members)
def meant_to_lead(view: ReadView) -> bool:
    """With a target an operator wants a point-in-time recovery of the cluster. Without one this may be a lost member,
    restored just when the leader failed: then others go first. One that `/sync` lists has every commit, and may still be
    booting. A DCS that does not know the cluster cannot show who else there is.
    """
    request = view.cluster.failover_request
    requested = request is not None and request.candidate == view.me
    alone = not _members_first(view) and others_unready_at(view) is None and view.cluster.known_identifier is not None
    return _has_target(view) or requested or alone or _overdue(view) > 0


@fact(
    "no member that `/sync` names has come up, and another has newer data than the backup",
    "no member that `/sync` leaves out goes before the restored data",
)
def outlived(view: ReadView) -> bool:
    """The other member has two ttl to take over, once `/sync` names it."""
    turn = 0 < _overdue(view) <= 2 * view.settings.ttl
    return turn and not _has_target(view) and view.cluster.synchronous and bool(takeover.substitutes_for_backup(view))


def _overdue(view: ReadView) -> float:
    """Seconds since another member should have taken over: it has two ttl from when it could. One that `/sync` lists may
    still be booting.
    """
    waited, turn, boot = vacancy.duration(view), 2 * view.settings.ttl, view.settings.primary_start_timeout
    last = others_unready_at(view)
    unready = 0.0 if last is None else min(waited - view.since(last), turn + boot)
    return waited - max(unready + turn, boot if _synchronous_members(view) else 0)


def others_unready_at(view: ReadView) -> Instant | None:
    """The last moment at which another member could not take over yet: it recovered, or had to record the cluster.

    None while no other member was seen. One whose key has ended since may be booting.
    """
    recovers = any(peer.wal_end and not peer.reachable and peer.role != Role.UNINITIALIZED for peer in view.peers or ())
    others = bool(_members_first(view))
    if recovers or (others and view.cluster.known_identifier is None):
        return view.now
    last = view.recall(Vacancy)
    return last.others_unready_at or (last.since if others else None)


def others_first(view: ReadView) -> bool:
    """This member was the leader before the restore. The others may have all WAL of the data that was here then."""
    return not _has_target(view) and not view.server.unfinished and bool(_members_first(view))


def _members_first(view: ReadView) -> list[str]:
    """The other members that have data and were not stopped, and those that `/sync` lists."""
    members = view.cluster.members
    with_data = {member.name for member in members if member.role != Role.UNINITIALIZED and member.state != State.STOPPED}
    return sorted((with_data - {view.me}) | _synchronous_members(view))


def _synchronous_members(view: ReadView) -> set[str]:
    """The other members in `/sync`, except those without data."""
    listed = view.cluster.sync if view.cluster.synchronous else SyncState()
    empty = {member.name for member in view.cluster.members if member.role == Role.UNINITIALIZED}
    names = {name for name in (listed.leader, *listed.standbys) if name and name.lower() != view.me.lower()}
    return names - empty


@fact("the recovery has not begun, or was interrupted", "the server is recovering", server_facts.show_phase)
def recovery_due(view: View) -> bool:
    """A server that an operator has started by hand is left to its own recovery."""
    return view.server.phase is Phase.DOWN or view.server.unfinished


@fact(
    "the recovery has no target, and failed again and again",
    "the recovery has a target, or may still succeed",
    server_facts.show_start_failures,
)
def recovery_hopeless(view: View) -> bool:
    """With a target an operator wants a point-in-time recovery of the cluster, and corrects the settings."""
    return not _has_target(view) and view.recall(Retries).start_failures >= crash_recovery.MAX_STARTS
