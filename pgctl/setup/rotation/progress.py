"""How far each host is with a change, and where the change continues. Pure."""

from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple

from pgctl.primitives.errors import RequestRefused


class Secret(StrEnum):
    PASSWORDS = "passwords"
    CA = "ca"


class Step(StrEnum):
    """What a member is asked to do. Each can be repeated, and is answered with its `Progress`."""

    REPORT = "report"
    TAKE = "take"
    """Take the new secret beside the old one."""
    SPREAD = "spread"
    """Have another member take this one's. So no answer ever contains a secret."""
    USE = "use"
    """Have this host's programs use the new secret."""
    FINISH = "finish"
    """Drop the old one."""


class Progress(NamedTuple):
    """`mark` is a hash of the host's newest secret. `pending`: the one before it still counts there."""

    mark: str = ""
    pending: bool = False


def source_of_unfinished_change(hosts: Mapping[str, Progress]) -> str | None:
    """The member whose secret an unfinished change spreads; None if there is no such change. Raises RequestRefused."""
    pending = sorted(name for name, each in hosts.items() if each.pending)
    if len({hosts[name].mark for name in pending}) > 1:
        raise RequestRefused(
            f"{', '.join(pending)} are in the middle of different changes",
            hint="Make their files in /etc/pgctl agree, and run this again: docs/reference/security.md#rotation.",
        )
    return next(iter(pending), None)


def check_take(own: Progress, new: str, replaces: str | None) -> None:
    """Raises RequestRefused if another change got here first. Each begins on the same member, with `replaces`."""
    if own.mark != new and (own.pending or replaces not in (None, own.mark)):
        raise RequestRefused("another change is under way")
