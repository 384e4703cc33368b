"""Escapes control characters, so that a terminal displays those in a name or a tag instead of obeying them."""

import re

_CONTROLS = "[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]"
"""Matches C0, DEL and C1, Unicode's line separators, and the marks that change the direction of writing.

It is compiled only when a text has such a character, which is rare.
"""


def escape(text: str, keep: str = "") -> str:
    r"""Replaces control characters by escapes such as `\x1b` and `\n`, except for the characters in `keep`."""
    if text.isprintable():
        return text

    def escape_character(match: re.Match[str]) -> str:
        character = match[0]
        return character if character in keep else character.encode("unicode_escape").decode()

    return re.sub(_CONTROLS, escape_character, text)


def escape_lines(text: str) -> str:
    """Escapes the control characters of a text, and keeps its line breaks."""
    return escape(text, "\n")


def escape_json(text: str) -> str:
    """Escapes the control characters that `json` leaves in a document's strings, which are those from DEL on."""
    if text.isprintable():
        return text
    return re.sub(_CONTROLS, lambda match: f"\\u{ord(match[0]):04x}", text)
