"""Users' text on a terminal: a control character in a name or a tag is shown, and never obeyed."""

import re

_CONTROLS = "[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]"
"""C0, DEL and C1, line separators, and what turns the direction of writing round.

Compiled when a text has one, which is seldom.
"""


def escape(text: str, keep: str = "") -> str:
    r"""`text` with `\x1b`, `\n` and the like for its control characters, but for those in `keep`."""
    if text.isprintable():
        return text
    return re.sub(_CONTROLS, lambda sign: sign[0] if sign[0] in keep else sign[0].encode("unicode_escape").decode(), text)


def escape_lines(text: str) -> str:
    """Escapes a text of our own that has several lines."""
    return escape(text, "\n")


def escape_json(text: str) -> str:
    """A JSON document whose texts hold no control character: `json` leaves those beyond ASCII as they are."""
    if text.isprintable():
        return text
    return re.sub(_CONTROLS, lambda found: f"\\u{ord(found[0]):04x}", text)
