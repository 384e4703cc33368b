"""This module decides which replication slots should exist on this member, and what `/status` says about them.

- Every member keeps a physical slot for every other one, so that the next leader still has the WAL that the others lack.
  A member with the tag nofailover keeps slots only for the standbys that stream from it.
- The slot of a member that has gone is *retained* for member_slots_ttl. The leader lists the retained slots, and those of
  all present members, in `/status`. That list also shows that a member is missing, so one without such a slot is listed
  by its name.
- The leader and the members that may be promoted keep the permanent slots, which the operator defines in `slots`.
- A slot that `ignore_slots` matches is left alone, unless a promotion must stop it (`gaps`).

`slot_changes` plans the steps that lead to these slots. The argument `leading` says that this member acts as the leader.
"""

from collections.abc import Container, Mapping
from typing import NamedTuple

from pgctl.ha.types.derived import derived
from pgctl.ha.types.view import ReadView, View, as_last_read
from pgctl.model.members.member import Member, slot_name
from pgctl.model.server import saved_slots
from pgctl.model.server.server_config import WantedSlot
from pgctl.model.server.server_state import Phase, Slot
from pgctl.model.settings import pair_setting
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values.merge import SLOT_SETTINGS
from pgctl.primitives.units import Instant

PHYSICAL = "physical"
LOGICAL = "logical"


class Retained(NamedTuple):
    """Remembers the member slots to keep, sorted by name, each with the time at which its member was last registered."""

    seen: tuple[tuple[str, Instant], ...] = ()
    other_members: tuple[tuple[str, Instant], ...] = ()
    """The same for the names of the members that have the tag `nostream`, or whose slot is a permanent one."""

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(name for name, _ in self.seen)


def observe(view: View) -> Retained:
    """Forgets the times while another member is the leader. Standbys read the retained slots from `/status`."""
    return Retained() if view.another_leads else view.recall(Retained)


def retained(view: ReadView) -> Retained:
    """Returns the slots of all present members, and of those that vanished less than member_slots_ttl ago.

    It leaves out the slots of absent members that an operator has told the cluster to forget, and permanent slots, which
    are kept anyway. A drained member counts as present until the announced end of its drain.
    """
    # Each of these four maps a slot's name to when its member was last seen. In `last_seen` the later ones take precedence.
    present = dict.fromkeys(owners(view), view.now)
    remembered = dict(view.recall(Retained).seen)
    # `/status` has no times, so the ttl of a former leader's retained slots begins again.
    inherited = {name: view.now for name in view.cluster.status.retain_slots if name not in remembered}
    still_drained = (slot_name(name) for name, drain in view.cluster.drains.items() if view.wall < drain.until)
    drained = {name: view.now for name in still_drained if name in view.cluster.status.retain_slots}
    last_seen = {**inherited, **remembered, **drained, **present}
    ttl = view.settings.member_slots_ttl
    permanent_physical = {name for name, slot in _defined_slots(view.settings).items() if slot.type == PHYSICAL}
    forgotten_and_gone = {slot_name(name) for name in view.forgotten} - present.keys()
    left_out = permanent_physical | forgotten_and_gone
    retained_slots = {name: at for name, at in last_seen.items() if view.now - at <= ttl and name not in left_out}
    return Retained(tuple(sorted(retained_slots.items())), _other_members(view, present.keys() - permanent_physical))


def _other_members(view: ReadView, member_slots: Container[str]) -> tuple[tuple[str, Instant], ...]:
    """Returns the members whose slot is not among `member_slots`. They are retained by the same rules as slots."""
    cluster = view.cluster
    last_seen = dict.fromkeys(cluster.status.retain_members, view.now) | dict(view.recall(Retained).other_members)
    last_seen |= {name: view.now for name, drain in cluster.drains.items() if name in last_seen and view.wall < drain.until}
    ttl = view.settings.member_slots_ttl
    members = {name: at for name, at in last_seen.items() if view.now - at <= ttl and name not in view.forgotten}
    members |= {member.name: view.now for member in cluster.members}
    return tuple(sorted((name, at) for name, at in members.items() if slot_name(name) not in member_slots))


def owners(view: ReadView) -> Mapping[str, Member]:
    """Returns the member that each member slot is for, by slot name. If two names collide, the first member has the slot."""
    return _owners(view.cluster)


@derived
def _owners(cluster: Cluster) -> Mapping[str, Member]:
    members = sorted(cluster.members, key=lambda member: member.name, reverse=True)  # the last of two equal keys wins
    return {slot_name(member.name): member for member in members if not member.tags.nostream}


def should_stream_from_here(view: ReadView, member: Member, *, leading: bool) -> bool:
    """Returns whether `member` should stream from this server.

    It streams from the member that its tag `replicatefrom` names. Without that tag, or while that member relays no WAL, it
    streams from the leader.
    """
    replicate_from = member.tags.replicatefrom
    if not leading:
        return replicate_from == view.me and member.name != view.cluster.leader_name
    if not replicate_from or replicate_from in (view.me, member.name):
        return True
    relay = view.cluster.member(replicate_from)
    return relay is None or not relay.relays_wal


def wanted(view: ReadView, *, leading: bool) -> dict[str, WantedSlot]:
    """Returns the slots that should exist here, by name. A member's slot wins over a permanent one of the same name."""
    if not view.settings.uses_slots:
        return {}
    names = _wanted_member_slots(view, leading=leading)
    may_be_primary = leading or not view.host.never_leads
    slots = {name: WantedSlot(name) for name in sorted(names - {slot_name(view.me)})}
    for name, slot in permanent(view).items():
        is_kept_here = may_be_primary if slot.type == PHYSICAL else keeps_logical(view, leading=leading)
        if is_kept_here:
            slots.setdefault(name, slot)
    return slots


def _wanted_member_slots(view: ReadView, *, leading: bool) -> set[str]:
    """Returns the names of the slots to keep for members: for all of them, or only for this server's own followers."""
    followers = {name for name, member in owners(view).items() if should_stream_from_here(view, member, leading=leading)}
    will_never_be_primary = view.host.never_leads and not leading
    if not view.settings.member_slots_ttl or will_never_be_primary:
        return followers
    retained_names = retained(view).names if leading else view.cluster.status.retain_slots
    return {*owners(view), *retained_names}


def keeps_logical(view: ReadView, *, leading: bool = False) -> bool:
    """Returns whether this member keeps the permanent logical slots.

    The leader does, and so does a standby that streams and may be promoted. A standby cluster keeps none.
    """
    may_be_primary = leading or not (view.host.never_leads or _is_or_follows_nostream_member(view))
    return may_be_primary and view.settings.standby_cluster is None


def _is_or_follows_nostream_member(view: ReadView) -> bool:
    """Returns whether this member, or one above it in the cascade, has the tag `nostream`.

    The WAL that a logical slot needs to advance would then never arrive in time.
    """
    if view.host.tags.nostream:
        return True
    upstream = view.host.tags.replicatefrom
    visited = {str(view.me)}
    while upstream and upstream not in visited:
        visited.add(upstream)
        member = view.cluster.member(upstream)
        if member is None:
            return False
        if member.tags.nostream:
            return True
        upstream = member.tags.replicatefrom
    return False


def permanent(view: View) -> dict[str, WantedSlot]:
    """Returns the slots of the `slots` setting for this kind of cluster, except one with the name of this member's slot."""
    own_slot_name = slot_name(view.me)
    return {name: slot for name, slot in _defined_slots(view.settings).items() if name != own_slot_name}


def permanent_logical(view: ReadView) -> dict[str, WantedSlot]:
    """Returns the permanent logical slots that the cluster's primary keeps. A standby cluster has none."""
    return permanent_logical_of_primary(view) if view.settings.standby_cluster is None else {}


def permanent_logical_of_primary(view: ReadView) -> dict[str, WantedSlot]:
    """Returns the permanent logical slots that the primary keeps, or that a standby cluster would keep once promoted."""
    if not view.settings.uses_slots or not view.settings.slots:
        return {}
    member_slots = {*owners(view), slot_name(view.me)}
    defined = _slots_of_primary_cluster(view.settings)
    return {name: slot for name, slot in defined.items() if slot.type == LOGICAL and name not in member_slots}


def member_slot_names(view: ReadView) -> tuple[str, ...]:
    """Returns the slots that exist only for members, whether present or not, and for the partner cluster of a pair."""
    partner_slots = () if view.settings.pair is None else (pair_setting.SLOT,)
    names = {*owners(view), *view.cluster.status.retain_slots, *partner_slots}
    impermanent = sorted(name for name in names if name not in view.settings.slots)
    return tuple(name for name in impermanent if not is_ignored(view, Slot(name, PHYSICAL, active=False)))


@derived
def _defined_slots(settings: Settings) -> Mapping[str, WantedSlot]:
    """Returns the permanent slots that the settings define for this kind of cluster, with the slot for a partner.

    The *partner* is the other cluster of a pair, which streams from this one through that slot.
    """
    slots = dict(_slots_of_primary_cluster(settings) if settings.standby_cluster is None else _parse(settings, "standby"))
    pair = settings.pair
    if pair is not None and (pair.is_primary or pair.step is pair_setting.Step.HANDED_OVER):
        slots[pair_setting.SLOT] = WantedSlot(pair_setting.SLOT)
    return slots


@derived
def _slots_of_primary_cluster(settings: Settings) -> Mapping[str, WantedSlot]:
    return _parse(settings, "primary")


def _parse(settings: Settings, cluster_type: str) -> Mapping[str, WantedSlot]:
    slots = {name: parse_permanent_slot(name, definition, cluster_type) for name, definition in settings.slots.items()}
    return {name: slot for name, slot in slots.items() if slot is not None}


def parse_permanent_slot(name: str, definition: object, cluster_type: str) -> WantedSlot | None:
    """Parses one entry of `slots`. Returns None if it is invalid, or is for the other kind of cluster."""
    document = definition if isinstance(definition, Mapping) else {}
    if document.get("cluster_type") not in (None, "", cluster_type):
        return None
    database = document.get("database")
    plugin = document.get("plugin")
    kind = document.get("type") or (LOGICAL if database and plugin else PHYSICAL)
    if kind == LOGICAL:
        return WantedSlot(name, LOGICAL, str(database), str(plugin)) if database and plugin else None
    return WantedSlot(name) if kind == PHYSICAL else None


@derived
def invalid_definitions(settings: Settings) -> tuple[str, ...]:
    """Returns the names in `slots` whose definition is invalid. Such slots are neither created nor dropped."""
    valid_for_primary = _slots_of_primary_cluster(settings)
    return tuple(
        name
        for name, definition in settings.slots.items()
        if name not in valid_for_primary and parse_permanent_slot(name, definition, "standby") is None
    )


def has_malformed_settings(view: ReadView) -> bool:
    """Returns whether `slots` or `ignore_slots` is malformed. No slot that they might mean is dropped then."""
    config = view.cluster.config or {}
    matchers = config.get("ignore_slots") or []
    if not isinstance(matchers, list | tuple):
        return True
    slot_sections = [config[key] for key in SLOT_SETTINGS if config.get(key) is not None]
    return not all(isinstance(value, Mapping) for value in (*slot_sections, *matchers))


def is_ignored(view: ReadView, slot: Slot) -> bool:
    """Returns whether the agent leaves this slot alone: `ignore_slots` matches it, or a running upgrade uses it.

    An entry of `ignore_slots` matches if all its attributes equal the slot's.
    """
    if view.cluster.upgrade.keeps_slot(slot.name):
        return True
    attributes = {"name": slot.name, "type": slot.type, "database": slot.database, "plugin": slot.plugin}
    return any(
        matcher and all(attributes.get(key) == value for key, value in matcher.items() if key in attributes)
        for matcher in view.settings.ignore_slots
    )


def unmanaged_names(view: View) -> tuple[str, ...] | None:
    """Returns the slots of outside clients that exist here and that no agent keeps elsewhere, or None if they are unknown.

    A standby's logical slot counts only if PostgreSQL synchronizes it. Any other may be left from its time as a primary.
    """
    last_read_view = as_last_read(view)
    if last_read_view is None or not view.server.queried:
        return None
    managed = {*owners(last_read_view), *last_read_view.cluster.status.retain_slots, *permanent(view)}

    def is_for_client(slot: Slot) -> bool:
        if slot.temporary or slot.wal_status == "lost" or last_read_view.cluster.upgrade.keeps_slot(slot.name):
            return False
        if slot.type == LOGICAL:
            return slot.synced or (view.server.phase is Phase.PRIMARY and not slot.name.startswith(saved_slots.PREFIX))
        # The standbys report an unknown physical slot as not ready. One without WAL may be a placeholder.
        return is_ignored(last_read_view, slot) and (slot.active or slot.restart_lsn is not None)

    return tuple(slot.name for slot in view.server.slots if slot.name not in managed and is_for_client(slot))


def positions(view: View) -> dict[str, int]:
    """Returns the position of each slot for `/status`, by name.

    That is confirmed_flush_lsn for a logical slot, restart_lsn for a physical one, and the server's LSN for this member's
    own.

    These slots are left out:

    - With member_slots_ttl 0, all but the permanent ones, because each member then keeps slots only for its own followers.
    - An invalidated logical slot, because a standby must not create one in its place.
    - A logical slot that is still being created, because it would count as lost if the creation fails.
    """
    keeps_member_slots = bool(view.settings.member_slots_ttl)
    permanent_slots = permanent(view)
    position_by_slot: dict[str, int] = {}
    for slot in view.server.slots:
        is_usable = slot.type != LOGICAL or (bool(slot.confirmed_flush_lsn) and slot.wal_status != "lost")
        is_kept_by_others = not slot.temporary and (keeps_member_slots or slot.name in permanent_slots)
        position = slot.confirmed_flush_lsn or slot.restart_lsn
        if is_usable and is_kept_by_others and position:
            position_by_slot[slot.name] = int(position)
    if view.server.problem and view.last_read is not None:  # a server that cannot be queried still has its slots
        last_published = {name: lsn for name, lsn in view.last_read.status.slots.items() if name in permanent_slots}
        position_by_slot = last_published | position_by_slot
    if view.server.lsn:
        position_by_slot[slot_name(view.me)] = int(view.server.lsn)
    return position_by_slot
