"""Checks the entries of `slots` and `ignore_slots` before they are stored. Pure.

An entry passes if every member, pgctl or Patroni, does what it says. So `type: Physical` is refused and not understood:
a member that runs Patroni would drop that slot. Entries already in the DCS are read leniently, by `ha.slots.wanted`.
"""

from collections.abc import Iterator, Mapping

from pgctl.model.values import postgresql_section
from pgctl.model.values.setting_types import shown
from pgctl.primitives import spelling

_CHOICES = {"type": ("physical", "logical"), "cluster_type": ("primary", "standby")}
_LOGICAL = ("database", "plugin")


def errors(slots: Mapping[str, object], matchers: tuple[Mapping[str, object], ...]) -> Iterator[str]:
    """A sentence for each error in the values of `slots` and `ignore_slots`."""
    for name, slot in slots.items():
        if isinstance(slot, Mapping):
            found = tuple(_of_keys(slot, ("type", "cluster_type", *_LOGICAL))) or _incomplete(slot)
            yield from (f"slots.{name}: {why}" for why in found)
        elif slot is False or slot not in (None, 0):  # null and 0 mean a physical slot; false could mean none
            yield f"slots.{name} must be a mapping such as {{type: physical}}, not {shown(slot)}"
    for matcher in matchers:
        yield from (f"ignore_slots: {why}" for why in _of_keys(matcher, ("name", "type", *_LOGICAL)))


def _of_keys(entry: Mapping[str, object], known: tuple[str, ...]) -> Iterator[str]:
    for key, value in entry.items():
        if key == "dbname":  # libpq's word, too unlike ours for a suggestion by spelling
            yield 'unknown key "dbname" (did you mean "database"?)'
        elif key not in known:
            yield from postgresql_section.unknown({key: value}, known)
        elif value in (None, ""):
            continue
        elif (choices := _CHOICES.get(key)) and value not in choices:
            yield f"{key} must be {' or '.join(choices)}, not {shown(value)}{spelling.in_brackets(str(value), choices)}"
        elif isinstance(value, Mapping | list | tuple | bool):
            yield f"{key} must be a name, not {shown(value)}"


def _incomplete(slot: Mapping[str, object]) -> tuple[str, ...]:
    """Without a `type`, either of `database` and `plugin` shows that a logical slot is meant."""
    missing = [key for key in _LOGICAL if not slot.get(key)]
    logical = slot.get("type") == "logical" or (not slot.get("type") and len(missing) < len(_LOGICAL))
    return (f"a logical slot needs {' and '.join(missing)}",) if logical and missing else ()
