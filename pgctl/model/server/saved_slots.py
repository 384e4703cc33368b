"""Names the copy that a promotion saves of a logical slot before it replaces that by a placeholder. Pure.

The name is the only record of the copy. It ends with the timeline that the promotion has ended and the LSN of the fork,
as in `pgctl_saved_feed_c5d4e21b_1_50000280`. The slot's own name is shortened to fit, so its checksum follows it.
"""

import zlib
from collections.abc import Iterable

PREFIX = "pgctl_saved_"


def _stem(slot: str) -> str:
    return f"{PREFIX}{slot[:12]}_{zlib.crc32(slot.encode()):08x}"


def name(slot: str, timeline: int, fork: int | str) -> str:
    """Returns the name of the copy. `fork` is an LSN as a number, or "%s" for the server to fill in."""
    return f"{_stem(slot)}_{timeline}_{fork}"


def find(slots: Iterable[str], existing: Iterable[str]) -> dict[str, str]:
    """Returns the copy among `existing` for each of `slots` that has one."""
    by_stem = {copy.rsplit("_", 2)[0]: copy for copy in existing if copy.startswith(PREFIX)}
    return {slot: by_stem[_stem(slot)] for slot in slots if by_stem and _stem(slot) in by_stem}
