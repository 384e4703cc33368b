"""This module supplies what members still know of `/sync` and `/status` after the DCS has lost all keys. It does no I/O.

If no primary ran at that time, the DCS looks like that of a new cluster, in which any member may be promoted and each
logical slot is new. So each member keeps the names in those keys beside its data. They count until a leader has written
`/status` again.

Invariant. With synchronous replication a member is elected only with the vote of every member that the last `/sync` known
to it named. Its copy may be old, so being named proves nothing. But the leader of that time has all that it acknowledged,
and its successor was one of the others. If one of them is ahead, it goes first, and needs the votes of its own, later copy.
"""

from pgctl.ha.types.view import ReadView
from pgctl.model.server.server_state import KeptNames


def names_to_keep(view: ReadView) -> KeptNames | None:
    """Returns the names of synchronous members and slots to keep beside the data, or None to leave the kept ones alone."""
    cluster = view.cluster
    status = view.cluster.status
    members = (cluster.sync.leader or "", *cluster.sync.standbys) if cluster.synchronous else ()
    slots = view.settings.slots.keys() & {*status.slots, *status.lost_slots}
    names = KeptNames(tuple(sorted(members)), tuple(sorted(slots)))
    return names if status.optime and any((*names, *view.server.kept_names)) else None


def lost_names(view: ReadView) -> KeptNames:
    """Returns the kept names if the DCS has lost them, and they belong to this cluster.

    They do not if the data has no copy of the settings, because it was then copied to begin another cluster. Nor do they in
    a standby cluster, which has the file of its remote primary.
    """
    dcs_is_empty = not view.cluster.status.optime
    names_are_own = view.server.kept_settings is not None and view.settings.standby_cluster is None
    return view.server.kept_names if dcs_is_empty and names_are_own else KeptNames()


def remembered_voters(view: ReadView) -> tuple[str, ...]:
    """Returns the other members whose votes take the place of the lost `/sync`."""
    sync_is_missing = view.settings.synchronous and not view.cluster.sync.active
    return tuple(name for name in lost_names(view).synchronous if name.lower() != view.me.lower()) if sync_is_missing else ()
