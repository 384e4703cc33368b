"""Writes and reads a member's explanation as the body of `/explain`. Reading never raises.

The explanation says why the member's agent does what it does. A `Form` converts one type to JSON and back. The field
`answered` is not published: the reader sets it if there is a body.
"""

from collections.abc import Mapping
from functools import cache

from pgctl.model.event_history import events
from pgctl.model.reports.explanation import NO_EXPLANATION, Explanation
from pgctl.model.values.json_codec import REPORTED_FORMS, Codec, Form

_KEYS = {"dcs_problem": "cut", "recent_events": "deeds"}
"""The key of each field that is not published under its name."""
_EVENTS = Form(events.read_list, lambda recent: [events.to_mapping(event) for event in recent])


def write(explanation: Explanation) -> dict[str, object]:
    fields = _form().write(explanation)
    return {_KEYS.get(name, name): value for name, value in fields.items() if name != "answered"}


def read(body: Mapping[str, object]) -> Explanation:
    """Returns the explanation in a body of any release of pgctl.

    Patroni answers with its status instead. Then only the fields that the two bodies share are read.
    """
    if not body:
        return NO_EXPLANATION
    fields = {name: body.get(_KEYS.get(name, name)) for name in Explanation._fields}
    return _form().read(fields | {"answered": True}) or NO_EXPLANATION


@cache
def _form() -> Form[Explanation]:
    return Codec({**REPORTED_FORMS, tuple[events.Event, ...]: _EVENTS}).form(Explanation)
