"""The events of a change of the cluster's settings. Pure.

Only the program that writes the settings knows who asked for that and when, so it records the change itself. The leader
records every change that the event history lacks, without an author. Either may come first, and the result is one event.

The event history's `reported` says which state its events already cover: a digest of the settings, and `pause`. The leader
notices a change by comparing the settings with that.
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
    """Returns a hash of the settings. It leaves out `pause`, whose changes have events of their own."""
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
    """Returns the event history with the events for the change from the settings in `before` to those `written`."""
    if not event_history.known or before.config is None:
        return event_history
    former_digest = digest(before.config)
    new_digest = digest(written)
    if new_digest != former_digest:
        event = Event(at, EventKind.SETTINGS, by=by, why=changed_names(before.config, written))
        is_unrecorded = event_history.reported.config == former_digest
        event_history = _with_event(event_history, event, is_unrecorded=is_unrecorded)
        if is_unrecorded:  # mark the change as covered, so that the leader does not record it again
            event_history = event_history._replace(reported=event_history.reported._replace(config=new_digest))
    paused = settings_document.read(written, before.settings)[0].pause
    if paused != before.settings.pause:
        event = Event(at, EventKind.PAUSE if paused else EventKind.RESUME, by=by)
        event_history = _with_event(event_history, event, is_unrecorded=event_history.reported.pause != paused)
        event_history = event_history._replace(reported=event_history.reported._replace(pause=paused))
    return event_history


def _with_event(event_history: EventHistory, event: Event, *, is_unrecorded: bool) -> EventHistory:
    """Adds the event. `is_unrecorded` says that the leader has not recorded the change yet.

    If the leader has done so, its event has no author, and this one replaces it.
    """
    remaining = list(event_history.events)
    last_of_kind = next((other for other in reversed(remaining) if other.what == event.what), None)
    if not is_unrecorded and last_of_kind is not None:
        is_leaders_event_for_this_change = not last_of_kind.by and last_of_kind.why in ("", event.why)
        if is_leaders_event_for_this_change:
            remaining.remove(last_of_kind)
    return event_history._replace(events=events.trimmed(sorted((*remaining, event), key=lambda other: other.at)))
