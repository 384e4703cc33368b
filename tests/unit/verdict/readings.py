"""Readings of a cluster of a, b and c, in which a is the primary."""

import json
from datetime import UTC, datetime

from pgctl.rest import schema
from pgctl.verdict.reading import Reading
from tests.unit.agent import site

NOW = datetime.now(UTC)
EVENT_HISTORY = site.event_history("a", "a", "b", "c")
OBSERVED = {"failed_trials": [], "unmanaged_slots": []}
"""These fields show that an agent has looked for what a promotion would lose."""


def healthy(**changes):
    return site.cluster("a", "b", "c", leader="a", event_history=EVENT_HISTORY, **changes)


def read(cluster, *, lost=(), own=None, seen=None, **fields):
    """All members answer but the `lost` ones, as they are in `seen`. `own`: name → more of its `pgctl` fields."""
    seen = seen or cluster
    answers = tuple(
        schema.read_status(
            each.name, "" if each.name in lost else json.dumps(site.answer(each, seen, **(own or {}).get(each.name, {})))
        )
        for each in seen.members
    )
    return Reading("prod", NOW, cluster, answers=answers, **fields)
