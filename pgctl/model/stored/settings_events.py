"""The events of a change of the cluster's settings. Pure.

Only the program that writes the settings knows who asked for that and when, so it records the change itself. The leader
records every change that the event history lacks, without an author. Either may come first, and the result is one event.
"""

import hashlib
from collections.abc import Mapping

from pgctl.model.event_history import events
from pgctl.model.event_history.events import Event, EventHistory, EventKind
from pgctl.model.settings import settings_document
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values

_MAX_NAMES_LENGTH = 200
"""Characters of the list of changed settings that are stored."""


def digest(config: Mapping[str, object] | None) -> str:
    """Returns a hash of the settings, without `pause`."""
    if config is None:
        return ""
    text = json_values.dump(_with_sorted_keys({key: value for key, value in config.items() if key != "pause"}))
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:12]


def _with_sorted_keys(value: object) -> object:
    return {key: _with_sorted_keys(value[key]) for key in sorted(value)} if isinstance(value, Mapping) else value


def changed_names(before: Mapping[str, object], after: Mapping[str, object]) -> str:
    """Returns the settings that differ, as an event stores them."""
    return ", ".join(events.changed_settings(before, after))[:_MAX_NAMES_LENGTH]


def with_settings_change(
    event_history: EventHistory, before: Cluster, written: Mapping[str, object], at: str, by: str
) -> EventHistory:
    """Returns the present event history with the change that replaced the settings of the reading `before`."""
    if not event_history.known or before.config is None:
        return event_history
    former = digest(before.config)
    present = digest(written)
    if present != former:
        event = Event(at, EventKind.SETTINGS, by=by, why=changed_names(before.config, written))
        is_first = event_history.reported.config == former
        event_history = _with_event(event_history, event, is_first=is_first)
        if is_first:
            event_history = event_history._replace(reported=event_history.reported._replace(config=present))
    paused = settings_document.read(written, before.settings)[0].pause
    if paused != before.settings.pause:
        event = Event(at, EventKind.PAUSE if paused else EventKind.RESUME, by=by)
        event_history = _with_event(event_history, event, is_first=event_history.reported.pause != paused)
        event_history = event_history._replace(reported=event_history.reported._replace(pause=paused))
    return event_history


def _with_event(event_history: EventHistory, event: Event, *, is_first: bool) -> EventHistory:
    """Adds the event. Unless it `is_first`, it takes the place of the one that the leader has written for that change."""
    kept = list(event_history.events)
    last = next((each for each in reversed(kept) if each.what == event.what), None)
    if not is_first and last is not None and not last.by and last.why in ("", event.why):
        kept.remove(last)
    return event_history._replace(events=events.trimmed(sorted((*kept, event), key=lambda each: each.at)))
