"""The events of a change of the cluster's settings. Pure.

Only the program that writes the settings knows who asked for that and when, so it records the change itself. The leader
records every change that the event history lacks, without an author. Either may come first, and the result is one event.

The event history's `reported` says which state its events already cover: a digest of the settings, and `pause`. The leader
notices a change by comparing the settings with that.
"""

import hashlib
from collections.abc import Mapping
from itertools import accumulate

from pgctl.model.event_history import retention
from pgctl.model.event_history.events import Event, EventHistory, EventKind
from pgctl.model.settings import secret_settings, settings_document
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives import quoting

_MAX_NAMES_LENGTH = 1000
"""Characters of the list of changed settings that are stored."""
_MAX_VALUE_LENGTH = 120
"""A longer value of a setting loses its middle."""


def digest(config: Mapping[str, object] | None) -> str:
    """Returns a hash of the settings. It leaves out `pause`, whose changes have events of their own."""
    if config is None:
        return ""
    text = json_values.dump(_with_sorted_keys({key: value for key, value in config.items() if key != "pause"}))
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:12]


def _with_sorted_keys(value: object) -> object:
    return {key: _with_sorted_keys(value[key]) for key in sorted(value)} if isinstance(value, Mapping) else value


def changed_settings(before: Mapping[str, object], after: Mapping[str, object]) -> tuple[str, ...]:
    """Returns the dotted paths of the settings that differ, each with both values unless these may hold a secret."""
    without_pause = {"pause": None}  # maintenance mode has events of its own
    return tuple(_changes({**before, **without_pause}, {**after, **without_pause}, ()))


def _changes(old: object, new: object, path: tuple[str, ...]) -> list[str]:
    if old == new:
        return []
    name = ".".join(path)
    if isinstance(old, Mapping) or isinstance(new, Mapping):
        old_section = json_values.fields(old)
        new_section = json_values.fields(new)
        keys = sorted({*old_section, *new_section})
        inner = [change for key in keys for change in _changes(old_section.get(key), new_section.get(key), (*path, key))]
        if old is None or new is None or (isinstance(old, Mapping) and isinstance(new, Mapping)):
            return inner or [name]  # if no key inside differs, as when an empty section is added, the section is named
        # A section replaces another kind of value, or the reverse. No key inside tells that value.
        outer = [{} if isinstance(value, Mapping) else value for value in (old, new)]
        return [_describe_change(outer[0], outer[1], path), *inner]
    if isinstance(old, list) and isinstance(new, list) and (only_old := [item for item in old if item not in new]) != old:
        only_new = [item for item in new if item not in old]
        if only_old or only_new:  # a long list, such as pg_hba, is told by its difference
            parts = (("lost", only_old), ("gained", only_new))
            return [f"{name} {' and '.join(f'{verb} {_show_setting(items, path)}' for verb, items in parts if items)}"]
    return [_describe_change(old, new, path)]


def _describe_change(old: object, new: object, path: tuple[str, ...]) -> str:
    name = ".".join(path)
    return name if quoting.may_hold_secret(path[-1]) else f"{name} {_show_setting(old, path)} -> {_show_setting(new, path)}"


def _show_setting(value: object, path: tuple[str, ...]) -> str:
    if value is None:
        return "unset"
    shown = quoting.HIDDEN if quoting.may_hold_secret(path[-1]) else secret_settings.hide(value, path)
    return quoting.shortened(json_values.dump(shown), _MAX_VALUE_LENGTH)


def changed_names(before: Mapping[str, object], after: Mapping[str, object]) -> str:
    """Returns the settings that differ, as an event stores them. Those that do not fit are counted."""
    changes = changed_settings(before, after)
    fitting = sum(length <= _MAX_NAMES_LENGTH for length in accumulate(len(change) + 2 for change in changes))
    rest = (f"and {len(changes) - fitting} more",) if fitting < len(changes) else ()
    return ", ".join((*changes[:fitting], *rest))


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
    return event_history._replace(events=retention.trimmed(sorted((*remaining, event), key=lambda other: other.at)))
