"""Facts about a backup that an operator restored into the data directory. `facts.server` says how to add one."""

from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import candidates, crash_recovery, heirs
from pgctl.ha.replication import remote_primary
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import View
from pgctl.model.member import Role, State
from pgctl.model.server import Phase
from pgctl.model.sync import SyncState


def to_be_recovered(view: View) -> bool:
    """Whether a restored backup needs recovery, and no other member leads. In a standby cluster it is only a standby's data.

    The key of a stopped leader may last for a ttl; that member does not count as a leader.
    """
    asked = bool(view.server.to_recover) and remote_primary.section(view) is None
    leader = view.stored.leader_member
    return asked and not (server_facts.another_leads(view) and leader is not None and leader.state == State.RUNNING)


def _show_members(view: View) -> str:
    return f"{', '.join(_members_first(view))} may have newer data, and the recovery has no target"


@fact(
    "a backup was restored here, and needs recovery",
    "no backup was restored here, as far as its files tell",
)
def restored(view: View) -> bool:
    return bool(view.server.to_recover)


@fact("no other member should lead instead", "another member may be meant to lead instead", _show_members)
def meant_to_lead(view: View) -> bool:
    """With a target an operator wants the cluster back at that moment. Without one this may be a lost member, restored
    just when the leader failed: then others go first. One that `/sync` lists has every commit, and may still be booting.
    """
    request = view.stored.failover_request
    ordered = request is not None and request.candidate == view.me
    if "=" in view.server.to_recover or ordered or not _members_first(view):
        return True
    return _overdue(view) > 0


@fact(
    "no member that `/sync` names has come up, and another has newer data than the backup",
    "no member that `/sync` leaves out goes before the restored data",
)
def outlived(view: View) -> bool:
    """The other member has two ttl to take the lead, once `/sync` names it."""
    turn = 0 < _overdue(view) <= 2 * view.settings.ttl
    return turn and "=" not in view.server.to_recover and candidates.voting(view) and bool(heirs.heirs_of_backup(view))


def _overdue(view: View) -> float:
    """Seconds since another member should have taken the lead. One that `/sync` lists may still be booting."""
    settings = view.settings
    patience = max(2 * settings.ttl, settings.primary_start_timeout if _synchronous_members(view) else 0)
    return view.since(view.memory.leaderless_since) - patience


@fact(
    "the recovery has no target and has not begun, and other members run",
    "no other member goes before the restored data",
    lambda view: view.server.to_recover,
)
def others_first(view: View) -> bool:
    """This member took the lead before the restore. The others may have all WAL of the data that was here then."""
    return "=" not in view.server.to_recover and not view.server.unfinished and bool(_members_first(view))


def _members_first(view: View) -> list[str]:
    """Members that run, and those that `/sync` lists."""
    members = view.stored.members
    running = {member.name for member in members if member.name != view.me and member.state == State.RUNNING}
    return sorted(running | _synchronous_members(view))


def _synchronous_members(view: View) -> set[str]:
    """The other members in `/sync`, except those without data."""
    listed = view.stored.sync if candidates.voting(view) else SyncState()
    empty = {member.name for member in view.stored.members if member.role == Role.UNINITIALIZED}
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
    """With a target an operator wants the cluster back at that moment, and corrects the settings."""
    return "=" not in view.server.to_recover and view.memory.start_failures >= crash_recovery.MAX_STARTS
