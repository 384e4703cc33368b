"""Chooses clusters by patterns of their names, which are read as a shell reads them, or refused. Pure."""

import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase

from pgctl.cli.context import NoSuchCluster
from pgctl.primitives.errors import UsageError
from pgctl.primitives.spelling import did_you_mean

_CLASS = r"\[([!^]?)(\]?[^\]]*\])"
_UNSUPPORTED = r"\\|\[[:=.]\w+[:=.]\]|\{.*(,|\.\.).*\}|[?*+@!]\(.*\)"
"""These mean something to a shell, but not to `fnmatch`: an escape, [:digit:], {a,b} and !(a)."""
_EXAMPLE = "A pattern is like 'shop-*'. `pgctl list --all` shows the names."


def matching(pattern: str, scopes: Sequence[str]) -> set[str]:
    """Returns the names that match. A name always matches itself. Raises UsageError."""
    if pattern in scopes:
        return {pattern}
    if found := re.search(_UNSUPPORTED, pattern):
        hint = "A pattern has *, ?, [a-z] and [!a-z]. For several names, give several patterns."
        raise UsageError(f'"{found[0]}" is not supported in the pattern "{pattern}"', hint=hint)
    negated_as_in_fnmatch = re.sub(_CLASS, lambda each: f"[{'!' if each[1] else ''}{each[2]}", pattern)
    return {scope for scope in scopes if fnmatchcase(scope, negated_as_in_fnmatch)}


def matching_any(patterns: Iterable[str], scopes: Sequence[str]) -> set[str]:
    return {scope for pattern in patterns for scope in matching(pattern, scopes)}


def require_matches(patterns: Iterable[str], scopes: Sequence[str]) -> None:
    """Raises NoSuchCluster for a pattern that matches nothing, because a mistyped one must not pass for "all is well"."""
    for pattern in patterns:
        if not matching(pattern, scopes):
            raise NoSuchCluster(f'no cluster matches "{pattern}"', hint=did_you_mean(pattern, scopes) or _EXAMPLE)


def plain_names(patterns: Iterable[str]) -> list[str]:
    """Returns the patterns that have no wildcard."""
    return [pattern for pattern in patterns if not set(pattern) & set("*?[")]
