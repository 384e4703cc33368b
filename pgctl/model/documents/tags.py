"""Interprets a member's tags as they are `written` in its configuration or its key. Reads no file.

A *flag* is a tag that is true or false. Two flags have a *priority* that can say the same: `failover_priority: 0` means
`nofailover: true`, and `sync_priority: 0` means `nosync: true`.
"""

from collections.abc import Iterator, Mapping

from pgctl.model.members.member import Tags
from pgctl.model.values import json_values
from pgctl.primitives.units import parse_bool, parse_int

_FLAGS = ("clonefrom", "nofailover", "noloadbalance", "nosync", "nostream", "preferred_leader")
_PRIORITY_TAGS = {"nofailover": "failover_priority", "nosync": "sync_priority"}
NAMES = frozenset({*_FLAGS, *_PRIORITY_TAGS.values(), "replicatefrom"})
"""The tags that have a meaning. Any other is only published."""


def read(written: Mapping[str, object]) -> Tags:
    """Returns the tags in effect. `published` omits a flag that is off, unless the matching priority is given."""
    nofailover, failover_priority = _flag_and_priority(written, "nofailover")
    nosync, sync_priority = _flag_and_priority(written, "nosync")
    return Tags(
        nofailover=nofailover,
        failover_priority=failover_priority,
        nosync=nosync,
        sync_priority=sync_priority,
        clonefrom=_flag(written.get("clonefrom")),
        noloadbalance=_flag(written.get("noloadbalance")),
        nostream=_flag(written.get("nostream")),
        preferred_leader=_flag(written.get("preferred_leader")),
        replicatefrom=json_values.name(written.get("replicatefrom")),
        published={key: value for key, value in written.items() if _is_published(key, value, written)},
    )


def contradictions(written: Mapping[str, object]) -> tuple[str, ...]:
    """Returns a sentence for each flag that is given together with its priority, or that another tag makes ineffective."""
    both_given = tuple(
        f"{flag} and {priority} are both given: {flag} wins"
        for flag, priority in _PRIORITY_TAGS.items()
        if written.get(flag) is not None and written.get(priority) is not None
    )
    tags = read(written)
    is_ineffective = tags.preferred_leader and tags.nofailover
    if is_ineffective:
        return (*both_given, "preferred_leader has no effect on a member that is never promoted")
    return both_given


def unreadable(written: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    """Yields (tag, what is wrong) for each flag that is no boolean, and for each priority that is no number."""
    for tag in _FLAGS:
        value = written.get(tag)
        if value not in (None, "") and parse_bool(value) is None:
            yield tag, f'must be true or false, and "{value}" counts as {str(_flag(value)).lower()}'
    for tag in _PRIORITY_TAGS.values():
        value = written.get(tag)
        try:
            parse_int(1 if value is None else value)
        except (ValueError, OverflowError):
            yield tag, f'must be a number, and "{value}" counts as 1'


def _flag(value: object) -> bool:
    """Reads a flag leniently: a value that is no boolean word counts as true unless it is empty."""
    parsed = parse_bool(value)
    return bool(value) if parsed is None else parsed


def _flag_and_priority(written: Mapping[str, object], flag: str) -> tuple[bool, int]:
    """Returns a flag and its priority. The flag wins if it is given; otherwise a priority of 0 or less sets it."""
    try:
        priority = parse_int(written.get(_PRIORITY_TAGS[flag]))
    except (ValueError, OverflowError):
        priority = 1
    is_set = _flag(written[flag]) if written.get(flag) is not None else priority <= 0
    priority_in_effect = 0 if is_set else max(priority, 1)
    return is_set, priority_in_effect


def _is_published(key: str, value: object, written: Mapping[str, object]) -> bool:
    """Returns whether a tag goes into the member's key. A null tag never does, because Patroni fails on it."""
    if value is None:
        return False
    # A flag that is off is left out, unless it overrides a priority, which a reader would otherwise go by.
    has_priority = written.get(_PRIORITY_TAGS.get(key, "")) is not None
    return key not in _FLAGS or _flag(value) or has_priority
