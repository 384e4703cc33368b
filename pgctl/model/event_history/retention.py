"""Decides which events are kept, in the event history and in a member's key. Pure.

Both are small, and an incident may repeat the same events for hours. So repetitions are *folded* into one event, and a full
history keeps what a post-mortem needs: the last failovers, each with the former leader's account of it.
"""

from collections.abc import Iterator, Sequence

from pgctl.model.event_history import events, leader_change
from pgctl.model.event_history.events import LEADER_CHANGES, STOPS, Event, EventHistory, EventKind
from pgctl.model.values import json_values

MAX_EVENTS = 200
MAX_BYTES = 32 * 1024
KEPT_FAILOVERS = 20
"""Only a later failover displaces one of the last so many."""
MIN_RECENT_EVENTS = 3
"""A member keeps this many events in its own key, even if the event history has them."""
MAX_RECENT_EVENTS = 12
"""It keeps up to this many until a leader has put them into the event history, which one that runs Patroni never does."""
_MAX_FOLDED_GAP_S = 3600.0
"""An event that recurs after a longer time is a new one."""


def with_event(event_history: EventHistory, event: Event) -> EventHistory:
    """Returns the event history with the event inserted by its time. A history that is not `known` stays as it is."""
    if not event_history.known or event in event_history.events:
        return event_history
    events_by_time = sorted((*event_history.events, event), key=lambda event: event.at)
    return event_history._replace(events=trimmed(events_by_time))


def with_recent_event(recent_events: tuple[Event, ...], event: Event) -> tuple[Event, ...]:
    """Returns a member's events with `event` as the newest. A repeated failure is left out, unless it ends a request."""
    last = recent_events[-1] if recent_events else None
    is_repeated = last is not None and (last.what, last.failed, last.why) == (event.what, event.failed, event.why)
    # Each request of an operator gets an event of its own, even if it fails as the last one did.
    ends_request = bool(event.by) and event.what in (EventKind.RESTART, EventKind.START, EventKind.UNFULFILLED)
    is_failure = bool(event.failed) or event.what == EventKind.UNFULFILLED
    if is_failure and is_repeated and not ends_request:
        return recent_events
    is_same_day = last is not None and last.at[:10] == event.at[:10]
    if event.what == EventKind.SLOT and is_repeated and is_same_day:
        return recent_events  # as when a client creates its slot again every minute
    recent = [*recent_events, event]
    if len(recent) > MAX_RECENT_EVENTS:  # the first stops and crashes explain an outage, so they are dropped last
        older = recent[:-MIN_RECENT_EVENTS]
        recent.remove(next((each for each in older if each.what not in (*STOPS, EventKind.CRASH)), older[-1]))
    return tuple(recent)


def folded(all_events: Sequence[Event]) -> tuple[Event, ...]:
    """Returns the events, in which the repetitions of one are counted in the last of them. The first stays as it is.

    So it remains known when a trouble began, and how it has ended.
    """
    kept = dict(enumerate(all_events))
    for _first, *positions in _series(all_events):
        if len(positions) > 1:
            repetitions = [kept.pop(position) for position in positions]
            kept[positions[-1]] = _counted(repetitions)
    return tuple(kept[position] for position in sorted(kept))


def _series(all_events: Sequence[Event]) -> Iterator[list[int]]:
    """Yields the positions of events that differ only in their time.

    A series ends at a change of leader, and at an event of the same member that cannot be folded.
    """
    open_series: dict[Event, list[int]] = {}
    for position, event in enumerate(all_events):
        if not _may_be_folded(event):
            ended = [each for each in open_series if each.member == event.member or event.what in LEADER_CHANGES]
            yield from map(open_series.pop, ended)
            continue
        timeless = event._replace(at="", times=1, since="")
        if timeless in open_series and _is_long_after(all_events[open_series[timeless][-1]], event):
            yield open_series.pop(timeless)
        open_series.setdefault(timeless, []).append(position)
    yield from open_series.values()


def _may_be_folded(event: Event) -> bool:
    """Returns whether the event has nothing of its own: nobody has asked for it, and it has cost no writes or data."""
    has_cost = event.refused is not None or event.lost is not None or event.shutdown_checkpoint is not None
    is_of_cluster = not event.member or event.what in (*LEADER_CHANGES, EventKind.DEMOTION)
    return not (event.by or event.request or has_cost or is_of_cluster)


def _is_long_after(earlier: Event, event: Event) -> bool:
    began_at = leader_change.time_of(event._replace(at=event.since or event.at))
    return (began_at - leader_change.time_of(earlier)).total_seconds() > _MAX_FOLDED_GAP_S


def _counted(repetitions: Sequence[Event]) -> Event:
    """Returns the last repetition, with the count of all. A member that returns may report some a second time."""
    counted_spans = [(event.since, event.at) for event in repetitions if event.since]
    distinct = [
        event for event in repetitions if event.since or not any(first <= event.at <= last for first, last in counted_spans)
    ]
    since = min(event.since or event.at for event in distinct)
    return repetitions[-1]._replace(times=sum(event.times for event in distinct), since=since)


def trimmed(all_events: Sequence[Event], max_events: int = MAX_EVENTS, max_bytes: int = MAX_BYTES) -> tuple[Event, ...]:
    """Drops the oldest events until the others fit, and the essential ones only if no other is left.

    While more than half of the others are `MINOR`, the oldest of those goes first.
    """
    sizes = {position: len(json_values.dump(events.to_mapping(event))) + 1 for position, event in enumerate(all_events)}
    essential = _essential_events(all_events)
    others = [position for position, event in enumerate(all_events) if event not in essential]
    minor = [position for position in others if all_events[position].what in events.MINOR]
    total_bytes = sum(sizes.values())  # each size includes a comma
    while len(sizes) > max_events or total_bytes > max_bytes:
        position = minor[0] if 2 * len(minor) > len(others) else next(iter(others or sizes))
        total_bytes -= sizes.pop(position)
        for candidates in (minor, others):
            if position in candidates:
                candidates.remove(position)
    return tuple(all_events[position] for position in sizes)


def _essential_events(all_events: Sequence[Event]) -> set[Event]:
    """Returns the last failovers with the events that tell their causes, the last promotion, and the newest event."""
    promotions = [event for event in all_events if event.what in leader_change.INTERRUPTS_WRITES and not event.failed]
    failovers = [event for event in promotions if event.what == EventKind.FAILOVER][-KEPT_FAILOVERS:]
    event_history = EventHistory(tuple(all_events))
    accounts = (event for failover in failovers for event in leader_change.account(event_history, failover))
    return {*failovers, *accounts, *promotions[-1:], *all_events[-1:]}
