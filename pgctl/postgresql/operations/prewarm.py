"""Lists the pages in a primary's shared buffers, and reads such a list into a standby's operating system cache.

The list consists of *regions* of relation files, each with a bitmap of its *chunks* that have a page in shared buffers (see
`model.server.hot_pages`).

The list comes from the library of pg_buffercache, without its extension. Its function is declared as a temporary one, in a
transaction that is rolled back. So no other session sees it, nothing stays after a crash, and no commit waits for a standby.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import accumulate
from pathlib import Path

from pgctl.model.server.hot_pages import CHUNK_BYTES, MAX_REGIONS, REGION_BYTES, Region
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.run import Cancelled
from pgctl.postgresql.sql import connection
from pgctl.primitives.errors import ServerError, explained
from pgctl.primitives.units import Instant, Seconds

_SMALL_CLUSTER_BYTES = 64 * 1024**2
"""A smaller cluster is not prewarmed. The catalogs of a new cluster alone take about half of this size."""
_BUFFERS_PER_SECOND = 250_000
"""So many buffers (2 GB) are listed for each second of the timeout. Few disks could read more in that time."""
_READS_AT_ONCE = 8
"""So many chunks are requested from the disk at once. More would delay the standby's WAL, for which commits may wait."""
_DEFAULT_TABLESPACE = 1663
_GLOBAL_TABLESPACE = 1664
_UNDEFINED_FILE = "58P01"
"""CREATE FUNCTION fails with this SQLSTATE if the function's library is not installed."""

_UNAVOIDABLE_TRIGGERS = """
SELECT evtname FROM pg_event_trigger WHERE evtenabled IN ('A', 'R')
AND starts_with(evtevent, 'ddl_command') AND coalesce('CREATE FUNCTION' = ANY(evttags), true)"""
"""Lists the event triggers that CREATE FUNCTION would fire even with `session_replication_role = replica`."""
_DECLARE_FUNCTION = """
BEGIN; SET session_replication_role = replica; SET jit = off; SET work_mem = '64MB'; SET enable_sort = off;
CREATE FUNCTION pg_temp.buffers(
    OUT id int, OUT filenode oid, OUT tablespace oid, OUT database oid, OUT fork int2, OUT block int8, OUT dirty bool,
    OUT usage int2, OUT pins int
) RETURNS SETOF record LANGUAGE C AS 'pg_buffercache', 'pg_buffercache_pages'"""
_SIZES = "SELECT current_setting('block_size')::int, pg_size_bytes(current_setting('segment_size'))"
_HOT_REGIONS = """
SELECT tablespace, database, filenode, fork, byte / {segment}, byte % {segment} / {region},
       bit_or(1::int8 << (byte % {region} / {chunk})::int)
FROM (
    SELECT (buffer).*, (buffer).block * {block} AS byte FROM (SELECT pg_temp.buffers() AS buffer LIMIT {buffers}) listed
) pages
WHERE filenode IS NOT NULL GROUP BY 1, 2, 3, 4, 5, 6 ORDER BY sum(usage) DESC LIMIT {regions}"""
"""Returns a row for each region: its file (the first five columns), its number in that file, and the bitmap of its chunks.

The function is called in a select list. In a FROM clause, its whole result would first go to a temporary file.
"""


def list_hot_regions(instance: Instance, within: Seconds, cancelled: Cancelled) -> list[Region]:
    """Returns the regions with pages in shared buffers, hottest first, or none for a small cluster. Raises ServerError."""
    deadline = instance.after(within)
    if _is_small_cluster(instance.data_dir):
        return []
    with connection.local(instance, "prewarm", deadline, timeout=within) as conn:
        conn.cancelled = cancelled
        if triggers := conn.rows(_UNAVOIDABLE_TRIGGERS, None, deadline):
            raise ServerError(f'listing the hot pages would fire the event trigger "{triggers[0][0]}"')
        _declare_buffers_function(conn, deadline)
        block_bytes, segment_bytes = conn.row(_SIZES, None, deadline)
        query = _HOT_REGIONS.format(
            block=block_bytes,
            chunk=CHUNK_BYTES,
            region=REGION_BYTES,
            segment=segment_bytes,
            buffers=int(within * _BUFFERS_PER_SECOND),
            regions=MAX_REGIONS,
        )
        rows = conn.rows(query, None, deadline)
        conn.rows("ROLLBACK", None, deadline)
    return [Region(*row) for row in rows]


def _declare_buffers_function(conn: connection.Connection, deadline: Instant) -> None:
    """Begins a transaction, and declares the temporary function that lists the shared buffers. Raises ServerError."""
    try:
        conn.rows(_DECLARE_FUNCTION, None, deadline)
    except connection.QueryFailed as error:
        if error.sqlstate != _UNDEFINED_FILE:
            raise
        hint = "Install PostgreSQL's contrib modules, or set prewarm_timeout to 0."
        raise ServerError("the library pg_buffercache is missing", hint=hint) from error


def _is_small_cluster(data_dir: Path) -> bool:
    """Returns whether the databases are too small to be worth prewarming. It stops adding up file sizes at the limit."""
    return all(total < _SMALL_CLUSTER_BYTES for total in accumulate(_file_sizes(data_dir)))


def _file_sizes(data_dir: Path) -> Iterator[int]:
    """Yields the size of each file of each database."""
    for database in (*data_dir.glob("base/[0-9]*"), *data_dir.glob("pg_tblspc/*/PG_*/[0-9]*")):
        with explained(f'could not read "{database}"'), suppress(FileNotFoundError), os.scandir(database) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):
                    yield entry.stat().st_size


def read_into_cache(data_dir: Path, regions: Sequence[Region], most_bytes: int, cancelled: Cancelled) -> tuple[int, bool]:
    """Reads the regions in their order. Returns the bytes read, and whether it got to the end. Raises ServerError."""
    total = 0
    major = files.known_major(data_dir)
    for region in regions:
        for directory in _region_directories(data_dir, major, region):
            for size in _read_chunks(directory / region.file_name, region.offsets):
                total += size
                if total >= most_bytes or cancelled():
                    return total, False
    return total, True


def _region_directories(data_dir: Path, major: int, region: Region) -> list[Path]:
    """Returns a list with the directory of the region's file. The list is empty if its tablespace is not here."""
    if region.tablespace == _GLOBAL_TABLESPACE:
        return [data_dir / "global"]
    if region.tablespace == _DEFAULT_TABLESPACE:
        return [data_dir / f"base/{region.database}"]
    return list(data_dir.glob(f"pg_tblspc/{region.tablespace}/PG_{major}_*/{region.database}"))


def _read_chunks(path: Path, offsets: Sequence[int]) -> Iterator[int]:
    """Reads a few chunks at a time, and yields the size of each batch.

    A missing file is skipped, because a standby lacks the files of unlogged and very new tables.
    """
    with explained(f'could not read "{path}"'), suppress(FileNotFoundError), open(path, "rb", buffering=0) as file:
        fd = file.fileno()
        size = os.fstat(fd).st_size
        chunks = [(offset, min(CHUNK_BYTES, size - offset)) for offset in offsets if offset < size]
        for first in range(0, len(chunks), _READS_AT_ONCE):
            batch = chunks[first : first + _READS_AT_ONCE]
            for offset, length in batch:
                os.posix_fadvise(fd, offset, length, os.POSIX_FADV_WILLNEED)
            for offset, length in batch:
                os.pread(fd, 1, offset + length - 1)  # waits for the chunk, without copying it
            yield sum(length for _, length in batch)
