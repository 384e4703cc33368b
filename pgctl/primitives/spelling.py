"""A mistyped name, and the known one that is nearest to it. Pure."""

from collections.abc import Iterable


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """A sentence with the nearest known name; empty when none is near."""
    nearest = _nearest(name, known)
    return f'Did you mean "{nearest}"?' if nearest else ""


def hint_in_brackets(name: str, known: Iterable[str], likeness: float = 0.6) -> str:
    """The suggestion in brackets, to follow a key's name in a sentence. Keys are known in lower case."""
    nearest = _nearest(name.lower(), known, likeness)
    return f' (did you mean "{nearest}"?)' if nearest else ""


def _nearest(name: str, known: Iterable[str], likeness: float = 0.6) -> str:
    import difflib

    return next(iter(difflib.get_close_matches(name, list(known), n=1, cutoff=likeness)), "")
