"""This module supplies what members still know of `/sync` and `/status` after the DCS has lost all keys. It does no I/O.

If no primary ran at that time, the DCS looks like that of a new cluster, in which any member may be promoted and each
logical slot is new. So each member keeps a copy of the member names in `/sync` and the slot names in `/status` beside its
data. These *kept names* apply until a leader has written `/status` again.

Invariant. With synchronous replication a member is elected only with the vote of every member in its kept names.

The copy may be old, so being named in it proves nothing. But the leader in the copy has every commit that it acknowledged
itself, and its successor was one of the other members in the copy. If any of those members is ahead, it goes first, and in
turn needs the votes of the members in its own, later copy. One that is not ahead reports that copy, and the candidate then
needs those votes too. A member *votes* for a candidate by reporting that it has no more WAL than the candidate.

The premises are these. Nothing enforces them, and `docs/reference/data-safety.md` names them.

* The candidate has a copy. It has none if only Patroni has managed its data, or if the file could never be written.
* The voters report their copies, which Patroni does not.
* The voters still have the data that they had. With `/sync` and `/status`, the evidence against that is lost too.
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
    dcs_is_empty = not status.optime  # no leader has written its WAL position into `/status`
    has_names_to_write_or_clear = any(names) or any(view.server.kept_names)
    return names if has_names_to_write_or_clear and not dcs_is_empty else None


def lost_names(view: ReadView) -> KeptNames:
    """Returns the kept names if the DCS has lost them, and they belong to this cluster.

    Data without a copy of the settings was copied to begin a new cluster, so its names are those of the old one. The names
    in a standby cluster are those of its remote primary.
    """
    dcs_is_empty = not view.cluster.status.optime
    names_are_own = view.server.kept_settings is not None and view.settings.standby_cluster is None
    return view.server.kept_names if dcs_is_empty and names_are_own else KeptNames()


def remembered_voters(view: ReadView) -> tuple[str, ...]:
    """Returns the other members whose votes take the place of the lost `/sync`."""
    sync_is_missing = view.settings.synchronous and not view.cluster.sync.active
    if not sync_is_missing:
        return ()
    copies = {peer.name.lower(): peer.report.remembered_voters or () for peer in view.peers or ()}
    voters: dict[str, str] = {}
    unvisited = list(lost_names(view).synchronous)
    while unvisited:
        name = unvisited.pop(0)
        if name.lower() not in (*voters, view.me.lower()):
            voters[name.lower()] = name
            unvisited += copies.get(name.lower(), ())
    return tuple(voters.values())
