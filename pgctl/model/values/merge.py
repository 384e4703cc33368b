"""Merges and compares documents. Pure.

Source: RFC 7396 (JSON Merge Patch).
"""

from collections.abc import Mapping, Sequence
from typing import TypeGuard

SLOT_SETTINGS = ("slots", "permanent_slots", "permanent_replication_slots")
"""The setting with the permanent slots, and its older names."""


def merge_patch(stored: Mapping[str, object], patch: Mapping[str, object]) -> tuple[dict[str, object], bool]:
    """Returns `stored` with `patch` applied, and whether anything has changed.

    A null removes its key at any depth, and is not stored even inside a new object (a Patroni member would store it);
    objects merge; all else replaces. A scalar with the same text form as the stored one is left as it is.
    """
    merged = dict(stored)
    changed = False
    for key, value in patch.items():
        present = merged.get(key)
        if value is None:
            changed = changed or key in merged
            merged.pop(key, None)
        elif isinstance(value, Mapping) and isinstance(present, Mapping):
            merged[key], inner_changed = merge_patch(present, value)
            changed = changed or inner_changed
        elif key not in merged or not equal_as_text(present, value):
            merged[key] = without_nulls(value)
            changed = True
    return merged, changed


def patch_settings(stored: Mapping[str, object], patch: Mapping[str, object]) -> tuple[dict[str, object], bool]:
    """Like `merge_patch`, for the cluster's settings. In a new `slots` section a null slot means a physical one."""
    for key in SLOT_SETTINGS:
        slots = patch.get(key)
        if isinstance(slots, Mapping) and not stored.get(key):
            named = {name: {"type": "physical"} if slot is None else slot for name, slot in slots.items()}
            patch = {**patch, key: named}
    return merge_patch(stored, patch)


def without_nulls(value: object) -> object:
    """Returns the value without the null members of its objects, at any depth."""
    if not isinstance(value, Mapping):
        return value
    return {key: without_nulls(inner) for key, inner in value.items() if inner is not None}


def equal_as_text(one: object, other: object) -> bool:
    """Returns whether two values are equal as text: 30 equals "30", and true equals "True" but not "true"."""
    if isinstance(one, Mapping) and isinstance(other, Mapping):
        return one.keys() == other.keys() and all(equal_as_text(value, other[key]) for key, value in one.items())
    if _is_list(one) and _is_list(other):
        return len(one) == len(other) and all(map(equal_as_text, one, other))
    if isinstance(one, (Mapping, list, tuple)) or isinstance(other, (Mapping, list, tuple)):
        return False
    return str(one) == str(other)


def _is_list(value: object) -> TypeGuard[Sequence[object]]:
    return isinstance(value, (list, tuple))
