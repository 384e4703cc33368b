"""The list of a primary's hot pages that a candidate reads before a switchover. Pure.

A relation's file is divided into *regions*, and a region into *chunks* of several pages.

The unit is a chunk, not a page. That keeps the list short, and a disk reads a chunk nearly as fast as a page. Chunks also
cover a hot table of which only a part fits into shared_buffers.
"""

from typing import NamedTuple

CHUNK_BYTES = 128 * 1024
CHUNKS_PER_REGION = 32
REGION_BYTES = CHUNK_BYTES * CHUNKS_PER_REGION
MAX_REGIONS = 15_000
"""So many fit into one request to the REST API."""
MAX_PREWARM_S = 3600.0
"""Seconds that prewarming takes at most, whatever the timeout."""
_FORK_SUFFIXES = ("", "_fsm", "_vm", "_init")


class Region(NamedTuple):
    """The `number`th part of one segment file of a relation. Bit n of `chunks` is set if its nth chunk is hot.

    It has only numbers, so it can name no other file than a relation's.
    """

    tablespace: int
    database: int
    filenode: int
    fork: int
    segment: int
    number: int
    chunks: int

    @property
    def file_name(self) -> str:
        """Source: PostgreSQL 15, 73.1 Database File Layout."""
        return f"{self.filenode}{_FORK_SUFFIXES[self.fork]}" + (f".{self.segment}" if self.segment else "")

    @property
    def offsets(self) -> list[int]:
        """The hot chunks begin at these bytes of the file."""
        start = self.number * REGION_BYTES
        return [start + chunk * CHUNK_BYTES for chunk in range(CHUNKS_PER_REGION) if self.chunks & (1 << chunk)]


def read_regions(value: object) -> list[Region] | None:
    """Returns the regions in a JSON array of arrays, or None if the value is anything else."""
    if isinstance(value, list) and all(map(_is_region, value)):
        return [Region(*row) for row in value]
    return None


def _is_region(row: object) -> bool:
    if not isinstance(row, list) or len(row) != len(Region._fields):
        return False
    has_only_uint32 = all(type(number) is int and 0 <= number < 2**32 for number in row)
    return has_only_uint32 and Region(*row).fork < len(_FORK_SUFFIXES)
