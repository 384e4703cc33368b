"""Values that every program can use: valid Unicode and finite numbers. Pure.

Any other value, such as half an emoji or 1e400, can stop a member: the server's files, the DCS or another program fail on
it. So it is refused when it is written, and ignored when it is read.
"""

import math
import re
from collections.abc import Iterator, Mapping

_INVALID_CHARACTER = "[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff\ufffd\ufffe\uffff]"
"""Control characters except tab and newline, halves of surrogate pairs, and the marks of undecodable text."""
_NUMBER = r"(?a)\s*[-+]?(\d+\.?\d*([eE][-+]?\d+)?|[Ii]nfinity|NaN)\s*[A-Za-z]*\s*\Z"
"""A number with an optional unit, such as `1e400` or `5 MB`. The first group is the number."""
_LARGEST = 2**64
_LONG_TEXT = 5000
"""A text of this many characters or more is not examined for being a number."""


def error(value: object) -> str | None:
    """Returns what is wrong with a text or a number; None if nothing is."""
    if isinstance(value, str):
        if invalid := re.search(_INVALID_CHARACTER, value):
            return f"has the character {invalid[0]!a}, which is not valid text"
        number = re.match(_NUMBER, value) if len(value) < _LONG_TEXT else None
        if number is not None and not math.isfinite(float(number[1])):
            return f"is {value.strip()[:20]}, which is no number"
        return None
    if isinstance(value, float) and not math.isfinite(value):
        return f"is {value}, which is no number"
    return f"is larger than {_LARGEST}" if isinstance(value, int) and abs(value) > _LARGEST else None


def errors(value: object, path: str = "") -> Iterator[tuple[str, str]]:
    """Yields (dotted path, what is wrong) for each unusable value and key below `value`."""
    if isinstance(value, Mapping):
        for name, inner in value.items():
            inner_path = f"{path}.{name}" if path else str(name)
            if (why := error(str(name))) is not None:
                escaped_path = ascii(inner_path)[1:-1]  # without the quotes
                yield escaped_path, f"has a name that {why}"
            else:
                yield from errors(inner, inner_path)
    elif isinstance(value, (list, tuple)):
        for number, item in enumerate(value, 1):
            yield from ((path, f"{why} (item {number})") for _, why in errors(item))
    elif (why := error(value)) is not None:
        yield path, why


def with_usable_values(value: Mapping[str, object], before: Mapping[str, object]) -> dict[str, object]:
    """Returns `value` with each unusable leaf taken from `before`, or left out if `before` has none."""
    result: dict[str, object] = {}
    for name, inner in value.items():
        previous = before.get(name)
        if error(str(name)) is not None:
            continue
        if isinstance(inner, Mapping):
            result[name] = with_usable_values(inner, previous if isinstance(previous, Mapping) else {})
        elif next(errors(inner), None) is None:
            result[name] = inner
        elif previous is not None:
            result[name] = previous
    return result
