"""Suggests the known name that is nearest to a mistyped one. Pure."""

from collections.abc import Iterable


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """Returns a sentence that suggests the nearest known name, or an empty text if none is near."""
    nearest = _nearest(name, known)
    return f'Did you mean "{nearest}"?' if nearest else ""


def hint_in_brackets(name: str, known: Iterable[str], likeness: float = 0.6) -> str:
    """Returns the suggestion in brackets, to be appended to a message. The known names must be in lower case.

    `likeness` is the least similarity that a suggestion needs, from 0 to 1.
    """
    nearest = _nearest(name.lower(), known, likeness)
    return f' (did you mean "{nearest}"?)' if nearest else ""


def _nearest(name: str, known: Iterable[str], likeness: float = 0.6) -> str:
    import difflib

    return next(iter(difflib.get_close_matches(name, list(known), n=1, cutoff=likeness)), "")
