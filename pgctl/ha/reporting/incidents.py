"""This module finds the events that belong to no job: a crash of the server or of its host, and a dropped slot.

The agent heals such things within seconds, so without an event only a log on that host would show them.
"""

from datetime import UTC, datetime
from typing import NamedTuple

from pgctl.ha.slots import slot_changes
from pgctl.ha.types.effects import Answer, Request, SetSlots
from pgctl.ha.types.view import View
from pgctl.model.event_history import events
from pgctl.model.event_history.events import AFTER_BOOT, Event, EventKind
from pgctl.primitives.units import show_moment

_MAX_REMEMBERED_CRASHES = 10


class Incidents(NamedTuple):
    """Remembers what has its event already, and what may get one."""

    crash_times: tuple[float, ...] = ()
    """When the recorded crashes were first logged. A message that is repeated within minutes gets no further event."""
    slots_to_drop: tuple[str, ...] = ()
    """The undeclared slots whose drop was decided. One that has become active meanwhile is not dropped."""


def with_effects(view: View, known: Incidents, effects: tuple[Request[Answer], ...]) -> Incidents:
    """Returns `known` with the undeclared slots that these effects are to drop."""
    names = [name for effect in effects if isinstance(effect, SetSlots) for name in effect.plan.drop]
    if not names:
        return known
    undeclared = slot_changes.undeclared(view) or ()
    return known._replace(slots_to_drop=tuple(slot.name for slot in undeclared if slot.name in names))


def observe(view: View, known: Incidents) -> tuple[Incidents, list[Event]]:
    """Returns what to remember, and the events of a newly logged crash and of the slots that are gone now."""
    found = []
    if crashes := [crash for crash in view.crashes if crash.first not in known.crash_times]:
        crash = crashes[0]  # a PANIC precedes the postmaster's report of the signal, and says more
        found.append(Event(events.stamp(crash.first), EventKind.CRASH, view.me, why=crash.message))
        crash_times = (*known.crash_times, *(crash.first for crash in crashes))
        known = known._replace(crash_times=crash_times[-_MAX_REMEMBERED_CRASHES:])
    if known.slots_to_drop and view.server.queried:
        if dropped := sorted(set(known.slots_to_drop) - {slot.name for slot in view.server.slots}):
            found.append(Event(events.stamp(view.wall), EventKind.SLOT, view.me, why=", ".join(dropped)))
        known = known._replace(slots_to_drop=())
    return known, found


def crash_before_boot(view: View) -> Event | None:
    """Returns an event if the data is that of a crashed primary, which last wrote before this host was booted."""
    server = view.server
    booted_at = view.wall - view.now  # the monotonic clock counts from the boot
    is_backup = server.to_recover or server.standby_signal or (server.control is not None and server.control.incomplete)
    if server.wal_written_at is not None and server.wal_written_at < booted_at and not is_backup:
        why = f"its host was booted at {show_moment(datetime.fromtimestamp(booted_at, UTC))}"
        return Event(events.stamp(view.wall), EventKind.CRASH, view.me, rule=AFTER_BOOT, why=why, noticed=True)
    return None
