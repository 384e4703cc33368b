"""Selects clusters by shell patterns of their names, such as 'shop-*'. It does no I/O.

A pattern is either matched as a shell would match it, or refused.
"""

import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase

from pgctl.cli.context import NoSuchCluster
from pgctl.primitives.errors import UsageError
from pgctl.primitives.spelling import did_you_mean

_CHARACTER_CLASS = r"\[([!^]?)(\]?[^\]]*\])"
"""This matches a class such as [a-z], [!a-z] or [^a-z]. The groups are the negation, and the remainder of the class."""
_UNSUPPORTED = r"\\|\[[:=.]\w+[:=.]\]|\{.*(,|\.\.).*\}|[?*+@!]\(.*\)"
"""These mean something to a shell, but not to `fnmatch`: an escape, [:digit:], {a,b} and !(a)."""
_PATTERN_HINT = "A pattern is like 'shop-*'. `pgctl list --all` shows the names."


def matching(pattern: str, scopes: Sequence[str]) -> set[str]:
    """Returns the names that match. A name always matches itself. Raises UsageError."""
    if pattern in scopes:
        return {pattern}
    if unsupported := re.search(_UNSUPPORTED, pattern):
        hint = "A pattern has *, ?, [a-z] and [!a-z]. For several names, give several patterns."
        raise UsageError(f'"{unsupported[0]}" is not supported in the pattern "{pattern}"', hint=hint)
    fnmatch_pattern = re.sub(_CHARACTER_CLASS, _to_fnmatch_class, pattern)
    return {scope for scope in scopes if fnmatchcase(scope, fnmatch_pattern)}


def _to_fnmatch_class(character_class: re.Match[str]) -> str:
    """Rewrites [^a-z] as [!a-z], because `fnmatch` knows only that negation."""
    negation, remainder = character_class.groups()
    return f"[!{remainder}" if negation else f"[{remainder}"


def matching_any(patterns: Iterable[str], scopes: Sequence[str]) -> set[str]:
    return {scope for pattern in patterns for scope in matching(pattern, scopes)}


def require_matches(patterns: Iterable[str], scopes: Sequence[str]) -> None:
    """Raises NoSuchCluster for a pattern that matches nothing, because a mistyped one must not pass for "all is well"."""
    for pattern in patterns:
        if not matching(pattern, scopes):
            raise NoSuchCluster(f'no cluster matches "{pattern}"', hint=did_you_mean(pattern, scopes) or _PATTERN_HINT)


def plain_names(patterns: Iterable[str]) -> list[str]:
    """Returns the patterns that have no wildcard."""
    return [pattern for pattern in patterns if not set(pattern) & set("*?[")]
