"""Decodes text files as editors save them, and explains YAML errors. Pure."""

import codecs

from pgctl.primitives.units import show_bytes

MAX_BYTES = 4 * 1024**2
"""The most bytes in a file of settings or keys. It is four times what any DCS accepts, which allows for comments."""

_BYTE_ORDER_MARKS = ((codecs.BOM_UTF8, "utf-8-sig"), (codecs.BOM_UTF16_LE, "utf-16"), (codecs.BOM_UTF16_BE, "utf-16"))
_NO_BREAK_SPACE = "\u00a0"
_TROUBLESOME_CHARACTERS = {
    "\t": "a tab, where YAML takes only blanks",
    _NO_BREAK_SPACE: "a no-break space, which YAML takes for a letter: type a blank in its place",
    "`": "a backquote: quotes around the value, or remove a fence that was copied with the text",
}
"""The characters that often cause a YAML error, each with its explanation."""


def decode(data: bytes, limit: int = MAX_BYTES) -> str:
    """Decodes UTF-8, or the encoding of a byte-order mark. Raises ValueError with the line; no encoding is guessed.

    More than `limit` bytes are refused too, so a caller need not read more than one byte beyond that.
    """
    if len(data) > limit:
        raise ValueError(f"it is too large: the limit is {show_bytes(limit)}")
    encoding = next((encoding for mark, encoding in _BYTE_ORDER_MARKS if data.startswith(mark)), "utf-8")
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        location = f"line {line} has the byte 0x{data[error.start]:02x}"
        raise ValueError(f"it is not UTF-8 text: {location}; save it as UTF-8") from None


def explain_yaml(error: Exception, text: str) -> str:
    """Returns the position and the reason of a YAML error. The line is not quoted, because it may hold a secret."""
    mark = getattr(error, "problem_mark", None)
    problem = getattr(error, "problem", None) or "it cannot be parsed"
    if mark is None:
        return str(problem)
    lines = text.split("\n")
    # PyYAML's own words do not help with a character that is invisible or looks harmless, so such a one is explained.
    nearby_lines = "\n".join(lines[max(0, mark.line - 1) : mark.line + 1])
    character = lines[mark.line][mark.column : mark.column + 1] if mark.line < len(lines) else ""
    if character in _TROUBLESOME_CHARACTERS:
        problem = _TROUBLESOME_CHARACTERS[character]
    elif _NO_BREAK_SPACE in nearby_lines:
        problem = _TROUBLESOME_CHARACTERS[_NO_BREAK_SPACE]
    return f"line {mark.line + 1}, column {mark.column + 1}: {problem}"
