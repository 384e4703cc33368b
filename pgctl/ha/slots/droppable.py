"""This module says which replication slots must not be dropped, even if unwanted. The gate `ha.irreversible` asks it."""

import re

from pgctl.ha.slots import wanted_slots
from pgctl.ha.types.view import ReadView, View
from pgctl.model.server.server_state import Phase, Slot

_TABLE_SYNC_SLOT = r"pg_\d+_sync_\d+_\d+"
"""A subscriber copies one table through a slot such as pg_16394_sync_16385_7301234567890123456."""
_OTHER_SLOTS_OF_POSTGRESQL = r"pg_createsubscriber_\d+_[0-9a-f]+|pg_conflict_detection"
"""pg_createsubscriber and a subscription with retain_dead_tuples make these slots.

Source: PostgreSQL 15, 31.2 Subscription; 17, pg_createsubscriber; 19, retain_dead_tuples.
"""


def reason_to_keep(view: ReadView, slot: Slot) -> str | None:
    """Returns why the slot must not be dropped now, or None if it may."""
    if view.settings.pause:
        return "the cluster is paused"
    if slot.active:
        return f"replication slot {slot.name} is in use"
    return lasting_reason_to_keep(view, slot)


def lasting_reason_to_keep(view: ReadView, slot: Slot) -> str | None:
    """Returns why the slot must not be dropped even while it is inactive and the cluster is not paused, or None."""
    if slot.temporary:
        return f"replication slot {slot.name} is in use"
    if wanted_slots.is_ignored(view, slot):
        return f"ignore_slots matches replication slot {slot.name}"
    if slot.name.startswith("pg_") and _is_needed_by_postgresql(view, slot):
        return f"PostgreSQL has made replication slot {slot.name} for work that is under way"
    return None


def _is_needed_by_postgresql(view: View, slot: Slot) -> bool:
    """Returns whether PostgreSQL has made the slot for itself, such as for a subscriber that copies a table.

    The slot for a table's copy is inactive for as long as the copy takes, so inactivity does not show that it is abandoned.
    But one that is left on a former primary would stay for ever. So a standby keeps such a slot only while a subscriber is
    connected to the slot's database.
    """
    if not re.fullmatch(_TABLE_SYNC_SLOT, slot.name):
        return re.fullmatch(_OTHER_SLOTS_OF_POSTGRESQL, slot.name) is not None
    has_subscriber = any(other.active and other.database == slot.database for other in view.server.slots)
    return view.server.phase is Phase.PRIMARY or has_subscriber
