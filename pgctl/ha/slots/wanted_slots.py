"""Replication slots wanted on this member, and what is said of them in `/status`. Pure.

Every member keeps a physical slot for every other one, so that the next leader still has the WAL that the others lack; one
tagged nofailover keeps those of its own followers alone. Members gone less than member_slots_ttl ago keep theirs: the leader
names them, and itself, in `/status`. Permanent slots of the operator are kept by the leader and the possible candidates;
what `ignore_slots` matches is never touched. `changes` has the steps from the slots that exist to these.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.ha.derived import derived
from pgctl.ha.types.view import ReadView, View, as_last_read
from pgctl.model.members.member import Member, slot_name
from pgctl.model.server.server_config import WantedSlot
from pgctl.model.server.server_state import Phase, Slot
from pgctl.model.settings import pair_setting
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values.merge import SLOTS
from pgctl.primitives.units import Instant

PHYSICAL, LOGICAL = "physical", "logical"


class Retained(NamedTuple):
    """Member slots with the time when their member was last registered, oldest name first. `names` are those to keep."""

    seen: tuple[tuple[str, Instant], ...] = ()

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(name for name, _ in self.seen)


def observe(view: View) -> Retained:
    """Only the leader keeps these times. For the others its word counts, in `/status`."""
    return Retained() if view.another_leads else view.recall(Retained)


def retained(view: ReadView) -> Retained:
    """Slots of present members, this one included, and of those that vanished less than member_slots_ttl ago.

    Without slots of a member that is to be forgotten, and without permanent ones, which are kept anyway. A drained member
    counts as present for the time that was announced.
    """
    present = {slot_name(member.name): view.now for member in members_without_nostream(view)}
    before = dict(view.recall(Retained).seen)
    inherited = {name: view.now for name in view.cluster.status.retain_slots if name not in before}
    awaited = (slot_name(name) for name, drain in view.cluster.drains.items() if view.wall < drain.until)
    drained = {name: view.now for name in awaited if name in view.cluster.status.retain_slots}
    merged = {**inherited, **before, **drained, **present}
    keep = view.settings.member_slots_ttl
    lasting = {name for name, slot in _defined_slots(view.settings).items() if slot.type == PHYSICAL}
    left_out = lasting | ({slot_name(name) for name in view.forgotten} - present.keys())
    seen = ((name, at) for name, at in merged.items() if view.now - at <= keep and name not in left_out)
    return Retained(tuple(sorted(seen)))


def members_without_nostream(view: ReadView) -> tuple[Member, ...]:
    """Members that receive WAL by streaming, by name."""
    return _members_without_nostream(view.cluster)


@derived
def _members_without_nostream(cluster: Cluster) -> tuple[Member, ...]:
    return tuple(sorted((member for member in cluster.members if not member.tags.nostream), key=lambda member: member.name))


def owners(view: ReadView) -> Mapping[str, Member]:
    """Slot name → the member that streams through it. If two members have the same slot name, the first by name has it."""
    return _owners(view.cluster)


@derived
def _owners(cluster: Cluster) -> Mapping[str, Member]:
    return {slot_name(member.name): member for member in reversed(_members_without_nostream(cluster))}


def should_stream_from_here(view: ReadView, member: Member, *, leading: bool) -> bool:
    """Whether `member` should stream from here: by its tag, or from the leader while its configured upstream is down."""
    upstream = member.tags.replicatefrom
    if not leading:
        leader = view.cluster.leader_name
        return upstream == view.me and member.name != leader
    through = view.cluster.member(upstream) if upstream and upstream not in (None, view.me, member.name) else None
    return through is None or not through.relays_wal


def use_slots(view: View) -> bool:
    return view.settings.postgresql.get("use_slots", True) is not False


def wanted(view: ReadView, *, leading: bool) -> dict[str, WantedSlot]:
    """The slots that should exist here, by name. A member's slot wins over a permanent one of the same name."""
    if not use_slots(view):
        return {}
    names = _wanted_member_slots(view, leading=leading)
    may_lead = leading or not view.host.never_leads
    found = {name: WantedSlot(name) for name in sorted(names - {slot_name(view.me)})}
    for name, slot in permanent(view).items():
        if may_lead if slot.type == PHYSICAL else keeps_logical(view, leading=leading):
            found.setdefault(name, slot)
    return found


def _wanted_member_slots(view: ReadView, *, leading: bool) -> set[str]:
    followers = {name for name, member in owners(view).items() if should_stream_from_here(view, member, leading=leading)}
    if not view.settings.member_slots_ttl or (view.host.never_leads and not leading):
        return followers
    kept = retained(view).names if leading else view.cluster.status.retain_slots
    return {*owners(view), *kept}


def keeps_logical(view: ReadView, *, leading: bool = False) -> bool:
    """Whether this member keeps permanent logical slots: it is the leader, or streams and may take over. Not in a standby
    cluster.
    """
    may_lead = leading or not (view.host.never_leads or _is_behind_nostream(view))
    return may_lead and view.settings.standby_cluster is None


def _is_behind_nostream(view: ReadView) -> bool:
    """Whether this member, or one above it in the cascade, does not stream: logical positions would never arrive in time."""
    if view.host.tags.nostream:
        return True
    above, seen = view.host.tags.replicatefrom, {str(view.me)}
    while above and above not in seen:
        seen.add(above)
        member = view.cluster.member(above)
        if member is None:
            return False
        if member.tags.nostream:
            return True
        above = member.tags.replicatefrom
    return False


def permanent(view: View) -> dict[str, WantedSlot]:
    """The slots of the `slots` setting that this kind of cluster keeps; never one with the name of this member's slot."""
    own = slot_name(view.me)
    return {name: slot for name, slot in _defined_slots(view.settings).items() if name != own}


def permanent_logical(view: ReadView) -> dict[str, WantedSlot]:
    """The permanent logical slots that the cluster's primary keeps."""
    return logical_as_primary(view) if view.settings.standby_cluster is None else {}


def logical_as_primary(view: ReadView) -> dict[str, WantedSlot]:
    """The same, but for a standby cluster those that it would keep after its promotion."""
    if not use_slots(view) or not view.settings.slots:
        return {}
    taken = {*owners(view), slot_name(view.me)}
    return {slot.name: slot for slot in _defined_logical_slots(view.settings) if slot.name not in taken}


@derived
def _defined_logical_slots(settings: Settings) -> tuple[WantedSlot, ...]:
    slots = (permanent_slot(name, definition, "primary") for name, definition in settings.slots.items())
    return tuple(slot for slot in slots if slot is not None and slot.type == LOGICAL)


def member_slot_names(view: ReadView) -> tuple[str, ...]:
    """The slots that exist only for the sake of members, present or not, or of the partner's."""
    of_partner = () if view.settings.pair is None else (pair_setting.SLOT,)
    names = {*owners(view), *view.cluster.status.retain_slots, *of_partner} - view.settings.slots.keys()
    return tuple(name for name in sorted(names) if not ignored(view, Slot(name, PHYSICAL, False)))


@derived
def _defined_slots(settings: Settings) -> Mapping[str, WantedSlot]:
    kind = "standby" if settings.standby_cluster is not None else "primary"
    slots = {name: permanent_slot(name, definition, kind) for name, definition in settings.slots.items()}
    pair = settings.pair
    if pair is not None and (pair.is_primary or pair.step is pair_setting.Step.HANDED_OVER):
        slots[pair_setting.SLOT] = WantedSlot(pair_setting.SLOT)
    return {name: slot for name, slot in slots.items() if slot is not None}


def permanent_slot(name: str, definition: object, cluster_type: str) -> WantedSlot | None:
    """One entry of `slots`; None if it is for the other kind of cluster, or invalid."""
    document = definition if isinstance(definition, Mapping) else {}
    if document.get("cluster_type") not in (None, "", cluster_type):
        return None
    database, plugin = document.get("database"), document.get("plugin")
    kind = document.get("type") or (LOGICAL if database and plugin else PHYSICAL)
    if kind == LOGICAL:
        return WantedSlot(name, LOGICAL, str(database), str(plugin)) if database and plugin else None
    return WantedSlot(name) if kind == PHYSICAL else None


def invalid_definitions(view: View) -> tuple[str, ...]:
    """Names in `slots` with an invalid definition: such slots are neither created nor dropped."""
    return _invalid_definitions(view.settings)


@derived
def _invalid_definitions(settings: Settings) -> tuple[str, ...]:
    return tuple(
        name
        for name, definition in settings.slots.items()
        if all(permanent_slot(name, definition, kind) is None for kind in ("primary", "standby"))
    )


def has_malformed_settings(view: ReadView) -> bool:
    """Whether `slots` or `ignore_slots` are malformed: then no slot that they may mean is dropped."""
    config = view.cluster.config
    slots = [value for key in SLOTS if (value := (config or {}).get(key)) is not None]
    matchers = (config or {}).get("ignore_slots") or []
    items = matchers if isinstance(matchers, list | tuple) else [None]
    return not all(isinstance(each, Mapping) for each in (*slots, *items))


def ignored(view: ReadView, slot: Slot) -> bool:
    """Whether all attributes of one matcher in `ignore_slots` equal this slot's, or whether it belongs to an upgrade under
    way.
    """
    if view.cluster.upgrade.keeps(slot.name):
        return True
    own = {"name": slot.name, "type": slot.type, "database": slot.database, "plugin": slot.plugin}
    return any(
        matcher and all(own.get(key) == value for key, value in matcher.items() if key in own)
        for matcher in view.settings.ignore_slots
    )


def unmanaged(view: View) -> tuple[str, ...] | None:
    """Returns the usable slots here that no agent copies to another member, or None if they are unknown.

    A standby's logical slot counts only if PostgreSQL synchronizes it. Any other may be left from its time as a primary.
    """
    known = as_last_read(view)
    if known is None or not view.server.queried:
        return None
    managed = {*owners(known), *known.cluster.status.retain_slots, *permanent(view)}

    def is_for_client(slot: Slot) -> bool:
        if slot.temporary or slot.wal_status == "lost" or known.cluster.upgrade.keeps(slot.name):
            return False
        if slot.type == LOGICAL:
            return view.server.phase is Phase.PRIMARY or slot.synced
        return ignored(known, slot)  # the agent drops any other physical slot once its client is gone

    return tuple(slot.name for slot in view.server.slots if slot.name not in managed and is_for_client(slot))


def positions(view: View) -> dict[str, int]:
    """Slot name → position for `/status`: logical ones by confirmed flush, physical by restart; this member's by its LSN.

    With member_slots_ttl 0 no member keeps slots for members elsewhere, and only permanent ones are written. An invalidated
    logical slot is left out: a standby must not create one in its place. So is one that is still being created, which
    would count as lost if that fails.
    """
    every, kept = bool(view.settings.member_slots_ttl), permanent(view)
    found = {
        slot.name: int(position)
        for slot in view.server.slots
        if slot.type != LOGICAL or (slot.confirmed_flush_lsn and slot.wal_status != "lost")
        if not slot.temporary and (every or slot.name in kept) and (position := slot.confirmed_flush_lsn or slot.restart_lsn)
    }
    if view.server.problem and view.last_read is not None:  # a server that gives no session still has its slots
        found = {name: at for name, at in view.last_read.status.slots.items() if name in kept} | found
    if view.server.lsn:
        found[slot_name(view.me)] = int(view.server.lsn)
    return found
