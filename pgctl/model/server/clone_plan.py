"""Decides, before anything is moved, whether a clone fits, and whether the present data can be kept meanwhile. Pure.

The *present data* are the member's data directory that the clone is to replace. If possible they stay until the clone works.
"""

from collections.abc import Sequence
from typing import NamedTuple

from pgctl.primitives.errors import NotBegun
from pgctl.primitives.units import show_bytes

HINT = "If disk space is short, free some on the member's host, or remove stray files from the source's data directory."
ANSWER_WITHIN = 600.0
"""Seconds that a client waits for a plan. The clone job has no such limit, as long as its measuring makes progress."""
_HEADROOM = 1.1
"""Beside the present data, a clone is taken to need this many times its size: the source writes WAL meanwhile."""
_RESERVED_SHARE = 0.05
_MAX_RESERVED_BYTES = 1024**3


def reserved_bytes(total: int) -> int:
    """Returns the bytes that a clone leaves free on a file system of this size, which etcd and logs may share."""
    return min(_MAX_RESERVED_BYTES, int(total * _RESERVED_SHARE))


class Volume(NamedTuple):
    """A file system that gets a part of the clone. `path` is one of the clone's directories there. Sizes are in bytes."""

    path: str
    free: int
    total: int
    present: int = 0
    """What the removal of the present data would free."""
    least: int = 0
    most: int = 0
    """The clone needs between `least` and `most` bytes on this file system."""

    @property
    def usable(self) -> int:
        return self.free - reserved_bytes(self.total)

    def shortage(self, needed: float) -> str:
        """Returns the figures that show why `needed` bytes do not fit."""
        return (
            f'the clone needs {show_bytes(int(needed))} in "{self.path}", where {show_bytes(self.free)} are free '
            f"and {show_bytes(reserved_bytes(self.total))} must stay free"
        )


class ClonePlan(NamedTuple):
    """What stands in the way of a clone. Each field is a reason, or None if there is none."""

    refusal: str | None = None
    """Why the clone must not begin."""
    lack_of_space: str | None = None
    """Why it does not fit beside the present data."""
    method_obstacle: str | None = None
    """Why the method in create_replica_methods can only write where the present data are."""

    @property
    def data_go_first(self) -> str | None:
        """Why the present data would have to be deleted before the clone."""
        return self.method_obstacle or self.lack_of_space

    def why_not_kept(self, *, can_set_aside: bool) -> str | None:
        """Returns why the present data must be deleted first, or None if they can be kept.

        `can_set_aside` says that they can be renamed. That frees their path for the clone method, but frees no disk space.
        """
        return self.lack_of_space if can_set_aside else self.data_go_first


def plan(
    volumes: Sequence[Volume], method_obstacle: str | None, *, unmeasured: str | None = None, loss_accepted: bool = False
) -> ClonePlan:
    """Returns the plan for a clone onto these volumes.

    The plan answers two questions. Does the clone fit beside the present data? If not, they would have to be deleted first.
    And does it fit at all, in their place? If not, it is refused.

    `method_obstacle` says why the clone method needs the present data deleted first in any case. `unmeasured` says why the
    size of the source is unknown. The size of the present data then serves as an estimate. With `loss_accepted` an operator
    accepts that the present data are deleted for a clone that may not fit.
    """
    lack_of_space = _why_no_room_beside_present_data(volumes, is_source_measured=not unmeasured)
    # A clone that fails after the deletion leaves the member without data. So its highest estimate must fit then.
    must_fit_at_worst = bool(method_obstacle or lack_of_space) and not loss_accepted
    refusal = why_too_large(volumes, at_worst=must_fit_at_worst)
    if refusal is None and must_fit_at_worst and lack_of_space and unmeasured:
        refusal = f"{lack_of_space}, and it is not known to fit without the present data either: {unmeasured}"
    return ClonePlan(refusal=refusal, lack_of_space=lack_of_space, method_obstacle=method_obstacle)


def _why_no_room_beside_present_data(volumes: Sequence[Volume], *, is_source_measured: bool) -> str | None:
    """Returns the shortage on the first volume that cannot hold both its present data and the clone, or None."""
    for volume in volumes:
        estimated_size = volume.least if is_source_measured else volume.present
        needed = _HEADROOM * estimated_size
        if volume.present and needed > volume.usable:
            return volume.shortage(needed)
    return None


def why_too_large(volumes: Sequence[Volume], *, at_worst: bool = False) -> str | None:
    """Returns why the clone does not fit even in the place of the present data, or None if it does.

    With `at_worst` the highest estimate of the clone's size counts, and otherwise the lowest.
    """
    for volume in volumes:
        needed = volume.most if at_worst else volume.least
        if needed > volume.usable + volume.present:
            gain = f"; deleting the present data would free only {show_bytes(volume.present)}" if volume.present else ""
            return volume.shortage(needed) + gain
    return None


def refusal_error(refusal: str) -> NotBegun:
    """Returns the error for a clone that must not begin."""
    return NotBegun("the clone cannot begin", detail=refusal, hint=HINT)
