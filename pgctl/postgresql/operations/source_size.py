"""Measures what a base backup of another server would copy, by listing its files with the functions that pg_rewind uses.

pg_database_size would miss files that an operator has left in the data directory, and would count unlogged tables. The
estimate of BASE_BACKUP is exact, but costs the source a checkpoint.

Source: PostgreSQL 15, 55.4 Streaming Replication Protocol (BASE_BACKUP).
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server.server_config import Upstream
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError

_CONNECT_TIMEOUT_S = 5.0
_BATCH_SIZE = 2000
_BATCH_TIMEOUT_S = 60.0
"""Seconds for one batch of files. The whole listing has no limit."""
_MAX_DEPTH = 8
"""Links may form a loop, so the listing ends at this depth."""
_NOT_COPIED = frozenset({
    "pg_wal", "pg_dynshmem", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots", "pg_stat_tmp", "pg_subtrans",
    "lost+found",
})  # fmt: skip
_ALWAYS_COPIED = frozenset({"base", "global", "pg_commit_ts", "pg_logical", "pg_multixact", "pg_xact"})
_TEMPORARY_FILE_NAME = r"pgsql_tmp.*|t\d+_\d+(_[a-z]+)?(\.\d+)?"
"""Matches temporary files and the files of temporary tables, such as `t3_16384_fsm`."""
_RELATION_FILE_NAME = r"(\d+)(_fsm|_vm)?(\.\d+)?"
"""Matches a relation's files other than its init fork, such as `16384_vm.1`, and captures the file node."""
_NAMES = "SELECT pg_ls_dir(%s, true, false)"
_SIZES = (
    "SELECT name, size, isdir FROM unnest(%s::text[]) name, pg_stat_file(%s || '/' || name, true) WHERE size IS NOT NULL"
)
_TABLESPACES = "SELECT oid, pg_tablespace_location(oid) FROM pg_tablespace WHERE pg_tablespace_location(oid) <> ''"
_MAJOR_AND_SEGMENT_SIZE = (
    "SELECT current_setting('server_version_num')::int / 10000, pg_size_bytes(current_setting('wal_segment_size'))"
)


class SourceSize(NamedTuple):
    """The sizes in bytes of what a base backup of the source would copy."""

    data: int
    """The files at the top of the data directory, and the subdirectories that are always copied, such as `base`."""
    maybe_copied: int
    """The other subdirectories, such as `log`. A base backup skips those that are links, but SQL does not show which are."""
    tablespaces: dict[Path, int]
    """The size of each tablespace, by its location on the source."""
    wal_segment: int


def measure(instance: Instance, source: Upstream) -> SourceSize:
    """Returns the sizes of the source's files. Raises ServerError."""
    with connection.remote(instance, source, connection.rewind_role(instance), instance.after(_CONNECT_TIMEOUT_S)) as conn:
        listing = _Listing(instance, conn)
        major, wal_segment = conn.row(_MAJOR_AND_SEGMENT_SIZE, None, instance.after(_BATCH_TIMEOUT_S))
        data = 0
        maybe_copied = 0
        for name, size, is_directory in listing.entries("."):
            if not is_directory:
                data += size
            elif name in _ALWAYS_COPIED:
                data += listing.size_of(name)
            elif name != "pg_tblspc":
                maybe_copied += listing.size_of(name)
        tablespaces = {}
        for oid, location in conn.rows(_TABLESPACES, None, instance.after(_BATCH_TIMEOUT_S)):
            link = f"pg_tblspc/{oid}"
            versions = [name for name in listing.names(link) if name.startswith(f"PG_{major}_")]
            tablespaces[Path(location)] = sum(listing.size_of(f"{link}/{name}") for name in versions)
    return SourceSize(data, maybe_copied, tablespaces, int(wal_segment))


def copied_names(names: list[str]) -> list[str]:
    """Returns the entries of a directory that a base backup includes. Of an unlogged table, that is only the init fork."""
    unlogged = {name.removesuffix("_init") for name in names if name.endswith("_init")}

    def is_left_out(name: str) -> bool:
        if relation := re.fullmatch(_RELATION_FILE_NAME, name):
            return relation[1] in unlogged
        return name in _NOT_COPIED or re.fullmatch(_TEMPORARY_FILE_NAME, name) is not None

    return [name for name in names if not is_left_out(name)]


class _Listing(NamedTuple):
    """Lists, over SQL, those files in the source's data directory that a base backup includes."""

    instance: Instance
    conn: Connection

    def names(self, directory: str) -> list[str]:
        return copied_names([name for (name,) in self._query(_NAMES, directory)])

    def entries(self, directory: str) -> Iterator[connection.Row]:
        """Yields the name and size of each entry, and whether it is a directory."""
        names = self.names(directory)
        for start in range(0, len(names), _BATCH_SIZE):
            yield from self._query(_SIZES, names[start : start + _BATCH_SIZE], directory)

    def size_of(self, directory: str) -> int:
        if directory.count("/") >= _MAX_DEPTH:
            return 0
        total = 0
        for name, size, is_directory in self.entries(directory):
            total += self.size_of(f"{directory}/{name}") if is_directory else size
        return total

    def _query(self, sql: str, *parameters: object) -> list[connection.Row]:
        if self.instance.cancelled():
            raise ServerError("measuring the source was cancelled")
        return self.conn.rows(sql, parameters, self.instance.after(_BATCH_TIMEOUT_S))
