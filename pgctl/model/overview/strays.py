"""Compares the lists of who belongs to a cluster. A *stray* is an entry of one list that no other list explains. Pure.

The DCS lists the members, and its settings declare the slots of outside clients. The other lists are the servers' slots and
WAL senders, the members of the etcd that `pgctl setup` runs, and the hosts of the proxies. An entry whose explanation could
not be read is no stray.
"""

import json
import re
import shlex
from collections.abc import Iterable, Sequence

from pgctl.model.members.member import slot_name
from pgctl.model.overview import agent_advice
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import Sender, UndeclaredSlot
from pgctl.model.settings import pair_setting
from pgctl.model.stored import membership, sync
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values.merge import SLOT_SETTINGS

BASE_BACKUP = "pg_basebackup"
"""The application_name of that program, unless its caller sets another."""


def _member_names(cluster: Cluster) -> set[str]:
    """Returns the members, including the unreachable and drained ones that have no key."""
    return {*(member.name for member in membership.with_silent(cluster)), *cluster.drains}


def _former_member_names(cluster: Cluster) -> set[str]:
    """Returns the members that only the histories still mention."""
    in_events = (event.member for event in cluster.event_history.events)
    leaders = (line.leader for line in cluster.history.lines)
    return {*in_events, *leaders} - _member_names(cluster) - {""}


# --- hosts ------------------------------------------------------------------------------------------------------------


def hosts(cluster: Cluster, etcd_members: Sequence[EtcdStatus]) -> dict[str, str]:
    """Returns the hosts that were set up for a server and have no member, each with a list that names it."""
    member_slots = set(map(slot_name, _member_names(cluster)))  # a lost member may be known only by its slot's name
    proxy = cluster.settings.proxy
    listed = dict.fromkeys(proxy.hosts if proxy else (), "the setting proxy.hosts")
    # Another cluster may keep its keys in this etcd too, and has none of its hosts.
    if any(slot_name(each.name) in member_slots for each in etcd_members):
        listed |= {each.name: "etcd" for each in etcd_members if each.expects_server}
    return {name: where for name, where in sorted(listed.items()) if slot_name(name) not in member_slots}


# --- WAL senders ------------------------------------------------------------------------------------------------------


def streaming_former_members(cluster: Cluster, answer: PeerStatus) -> list[Sender]:
    """Returns the WAL senders for servers that have ceased to be members. One with another slot is an outside client."""
    former_names = _former_member_names(cluster)
    return [
        sender
        for sender in _senders_of_others(cluster, answer)
        if sender.name in former_names and sender.slot in (None, "", slot_name(sender.name))
    ]


def unknown_receivers(cluster: Cluster, answer: PeerStatus) -> list[Sender]:
    """Returns the WAL senders for outside clients that have no slot. One that has a slot is judged by that."""
    former_names = _former_member_names(cluster)
    return [sender for sender in _senders_without_kept_slot(cluster, answer) if sender.name not in former_names]


def _senders_without_kept_slot(cluster: Cluster, answer: PeerStatus) -> list[Sender]:
    """Returns the WAL senders of others that use no slot, or one that is unknown and cannot be a permanent one.

    Patroni does not say which slot a sender uses. But each permanent slot explains only one, and first one of its name.
    """
    settings = cluster.settings
    senders = _senders_of_others(cluster, answer)
    unexplained = [sender for sender in senders if sender.slot is None and slot_name(sender.name) not in settings.slots]
    spare_slots = settings.slots.keys() - map(slot_name, (*_member_names(cluster), *(sender.name for sender in senders)))
    is_certain = answer.patroni and not settings.ignore_slots and len(unexplained) > len(spare_slots)
    return [sender for sender in senders if sender.slot == "" or (is_certain and sender in unexplained)]


def _senders_of_others(cluster: Cluster, answer: PeerStatus) -> list[Sender]:
    """Returns the WAL senders that serve no member, no member of the partner cluster, no base backup and no agent."""
    senders = _senders(answer)
    pair = cluster.settings.pair
    known_names = (*_member_names(cluster), *(pair.members if pair else ()))
    # A base backup streams its WAL over a second connection.
    backups = {(sender.name, sender.client_addr) for sender in senders if sender.state == "backup"}

    def is_explained(sender: Sender) -> bool:
        is_backup = sender.name == BASE_BACKUP or (sender.name, sender.client_addr) in backups
        is_member = any(sync.is_shown_as(name.lower(), sender.name.lower()) for name in known_names)
        return is_backup or is_member or sender.name.partition(" ")[0] == "pgctl"

    return [sender for sender in senders if sender.state in ("streaming", "catchup") and not is_explained(sender)]


def _senders(answer: PeerStatus) -> Sequence[Sender]:
    """Returns a server's WAL senders. Only a primary with pgctl's agent says which slots they use."""
    rows = answer.report.replication or ()
    return answer.report.senders or [Sender(row.application_name, row.state, client_addr=row.client_addr) for row in rows]


# --- slots ------------------------------------------------------------------------------------------------------------


def own_slot_names(cluster: Cluster) -> set[str]:
    """Returns the slots that the cluster makes and drops for itself: for present and former members, and for a partner."""
    names = (*_member_names(cluster), *_former_member_names(cluster))
    return {*map(slot_name, names), pair_setting.SLOT}


def slots(cluster: Cluster, answer: PeerStatus) -> tuple[UndeclaredSlot, ...]:
    """Returns the slots of outside clients that this member will drop. One that it is dropping just now is left out.

    Patroni drops such slots too, but shows them neither in its answer nor in `/status`.
    """
    undeclared = answer.report.undeclared_slots or ()
    return tuple(slot for slot in undeclared if not slot.kept and (slot.active or cluster.settings.pause))


def kept_slots(answer: PeerStatus) -> tuple[UndeclaredSlot, ...]:
    """Returns the slots of outside clients that only this leader keeps, because they have had a consumer."""
    return tuple(slot for slot in answer.report.undeclared_slots or () if slot.kept)


def command_to_keep(cluster: Cluster, answer: PeerStatus, slot: UndeclaredSlot) -> str:
    """Returns the command that keeps a slot of that member: by `slots` if possible, so that it outlives a failover too.

    That is wrong for a standby's slot, because its unused copy on the leader would retain WAL for ever.
    """
    settings = cluster.settings
    is_copyable = slot.type == "physical" or settings.standby_cluster is None
    if is_copyable and answer.name == cluster.leader_name and settings.uses_slots and slot.name not in settings.slots:
        section = next((key for key in SLOT_SETTINGS if (cluster.config or {}).get(key)), "slots")
        definition = {"type": slot.type, "database": slot.database, "plugin": slot.plugin}
        changes = [f"{section}.{slot.name}.{key}={_as_yaml(value)}" for key, value in definition.items() if value]
    else:  # the list is replaced as a whole, so the command for one slot must not undo that for another
        added = ({"name": each.name} for each in (*slots(cluster, answer), *kept_slots(answer)))
        changes = [f"ignore_slots={json.dumps([*map(dict, settings.ignore_slots), *added])}"]
    options = " ".join(f"-s {shlex.quote(change)}" for change in changes)
    return f"pgctl edit-config {shlex.quote(cluster.scope)} {options}"


def _as_yaml(text: str) -> str:
    """Quotes a text unless YAML reads it as it is."""
    is_plain = re.fullmatch(r"[a-z]\w*", text) and text.lower() not in ("on", "off", "yes", "no", "true", "false", "null")
    return text if is_plain else json.dumps(text)


def _receivers_at_risk(cluster: Cluster, answer: PeerStatus) -> list[str]:
    """Returns the receivers whose slot may last only while they stream, although it is not reported as undeclared."""
    former_members = [sender for sender in streaming_former_members(cluster, answer) if sender.slot]
    senders = (*former_members, *_senders_without_kept_slot(cluster, answer))
    not_kept = (sender for sender in senders if sender.slot != "" and sender.slot not in cluster.settings.slots)
    return [sender.name or "a client" for sender in not_kept]


def stop_warnings(cluster: Cluster, stopped: Iterable[PeerStatus]) -> tuple[str, ...]:
    """Returns a warning for each slot that may be dropped if these members' servers stop, and disconnect its client."""
    if cluster.settings.pause:  # no slot is dropped in maintenance mode
        return ()
    stopped = tuple(stopped)
    receivers = tuple(
        f"{name} streams from {answer.name}, and is no member, so it may lose its replication slot and not connect again. "
        f"If it is meant to be a member, start {agent_advice.describe_units(cluster, name, stopped)} on its host"
        for answer in stopped
        for name in _receivers_at_risk(cluster, answer)
    )
    return receivers + tuple(
        f"{answer.name} will drop the replication slot {slot.name}, which no setting keeps, and its client may miss "
        f"changes. To keep the slot, run `{command_to_keep(cluster, answer, slot)}`"
        for answer in stopped
        for slot in slots(cluster, answer)
    )
