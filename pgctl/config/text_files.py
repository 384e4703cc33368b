"""Decodes text files as editors save them, and explains YAML errors. Pure."""

import codecs

from pgctl.primitives.units import show_bytes

MAX_BYTES = 4 * 1024**2
"""The most bytes in a file of settings or keys. It is four times what any DCS accepts, which allows for comments."""

_MARKS = ((codecs.BOM_UTF8, "utf-8-sig"), (codecs.BOM_UTF16_LE, "utf-16"), (codecs.BOM_UTF16_BE, "utf-16"))
_ODD_LETTERS = {
    "\t": "a tab, where YAML takes only blanks",
    "\u00a0": "a no-break space, which YAML takes for a letter: type a blank in its place",
    "`": "a backquote: quotes around the value, or remove a fence that was copied with the text",
}
"""Characters that often cause a YAML error."""


def decode(data: bytes, limit: int = MAX_BYTES) -> str:
    """Decodes UTF-8, or the encoding of a byte-order mark. Raises ValueError with the line; no encoding is guessed.

    More than `limit` bytes are refused too, so a caller need not read more than one byte beyond that.
    """
    if len(data) > limit:
        raise ValueError(f"it is too large: the limit is {show_bytes(limit)}")
    encoding = next((encoding for mark, encoding in _MARKS if data.startswith(mark)), "utf-8")
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        found = f"line {line} has the byte 0x{data[error.start]:02x}"
        raise ValueError(f"it is not UTF-8 text: {found}; save it as UTF-8") from None


def explain_yaml(error: Exception, text: str) -> str:
    """Returns line, column and reason. The line itself is omitted, because it may hold a secret."""
    mark = getattr(error, "problem_mark", None)
    problem = getattr(error, "problem", None) or "it cannot be parsed"
    if mark is None:
        return str(problem)
    lines = text.split("\n")
    near = "\n".join(lines[max(0, mark.line - 1) : mark.line + 1])
    at = lines[mark.line][mark.column : mark.column + 1] if mark.line < len(lines) else ""
    letter = at if at in _ODD_LETTERS else "\u00a0" if "\u00a0" in near else ""
    return f"line {mark.line + 1}, column {mark.column + 1}: {_ODD_LETTERS.get(letter, problem)}"
