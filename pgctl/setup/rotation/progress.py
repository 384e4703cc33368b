"""The steps of a rotation, how far a host has got, and the member from which an unfinished rotation continues. Pure."""

from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple

from pgctl.primitives.errors import RequestRefused


class Secret(StrEnum):
    PASSWORDS = "passwords"
    CA = "ca"


class Step(StrEnum):
    """What a member is asked to do. Each step can be repeated, and the member answers with its `Progress`."""

    REPORT = "report"
    TAKE = "take"
    """Accept the new secret in addition to the old one."""
    SPREAD = "spread"
    """Send this member's new secret to another member, as a TAKE. That way no answer ever contains a secret."""
    USE = "use"
    """Have this host's programs use the new secret."""
    FINISH = "finish"
    """Drop the old secret."""


class Progress(NamedTuple):
    """How far one host is with a rotation."""

    mark: str = ""
    """A hash of the host's newest secret."""
    pending: bool = False
    """Whether the host still accepts the previous secret too."""


def source_of_unfinished_change(hosts: Mapping[str, Progress]) -> str | None:
    """Returns a member that has the new secret of an unfinished rotation; None if no rotation is unfinished.

    Raises RequestRefused if the members are in the middle of different rotations.
    """
    pending = sorted(name for name, progress in hosts.items() if progress.pending)
    if len({hosts[name].mark for name in pending}) > 1:
        raise RequestRefused(
            f"{', '.join(pending)} are in the middle of different changes",
            hint="Make their files in /etc/pgctl agree, and run this again: docs/reference/security.md#rotation.",
        )
    return next(iter(pending), None)


def check_take(current: Progress, new_mark: str, replaces: str | None) -> None:
    """Raises RequestRefused if a member may not accept a new secret, because another rotation has reached it first.

    `current` is the member's progress, and `new_mark` the hash of the new secret. Every rotation begins on the same member,
    and there `replaces` is the hash of the secret that the rotation expects to find. So of two rotations that begin at the
    same time, one is refused. On the other members `replaces` is None.
    """
    is_repetition = current.mark == new_mark
    has_unexpected_secret = replaces is not None and replaces != current.mark
    if not is_repetition and (current.pending or has_unexpected_secret):
        raise RequestRefused("another change is under way")
