"""A DCS that has lost all keys while no primary ran: what the members still know of `/sync` and `/status`. Pure.

Such a DCS looks like that of a new cluster, in which any member may be promoted and each logical slot is new. So each member
keeps the names in those keys beside its data. They count until a leader has written `/status` again.

Invariant. With synchronous replication a member is elected only with the vote of every member that the last `/sync` known
to it named. Its copy may be old, so being named proves nothing. But the leader of that time has all that it acknowledged,
and its successor was one of the others. If one of them is ahead, it goes first, and needs the votes of its own, later copy.
"""

from pgctl.ha.types.view import ReadView
from pgctl.model.server.server_state import KeptNames


def to_keep(view: ReadView) -> KeptNames | None:
    """What to keep beside the data; None leaves that as it is."""
    cluster, status = view.cluster, view.cluster.status
    members = (cluster.sync.leader or "", *cluster.sync.standbys) if cluster.synchronous else ()
    slots = view.settings.slots.keys() & {*status.slots, *status.lost_slots}
    names = KeptNames(tuple(sorted(members)), tuple(sorted(slots)))
    return names if status.optime and any((*names, *view.server.kept_names)) else None


def lost_names(view: ReadView) -> KeptNames:
    """The names that the DCS has lost. Data without a copy of the settings was copied to begin another cluster, and a
    standby cluster has the file of its remote primary.
    """
    emptied = not view.cluster.status.optime
    own = view.server.kept_settings is not None and view.settings.standby_cluster is None
    return view.server.kept_names if emptied and own else KeptNames()


def voters(view: ReadView) -> tuple[str, ...]:
    """The other members whose votes take the place of `/sync`."""
    needed = view.settings.synchronous and not view.cluster.sync.active
    return tuple(name for name in lost_names(view).synchronous if name.lower() != view.me.lower()) if needed else ()
