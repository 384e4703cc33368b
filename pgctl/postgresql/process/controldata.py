"""Reads pg_control with pg_controldata. The program runs again only when the file has changed.

Only `is_in_production` decodes the file itself.

Source: PostgreSQL 15, pg_controldata.
"""

import sys
from contextlib import suppress

from pgctl.model.server.server_state import ControlData
from pgctl.model.settings.managed_parameters import NOT_BELOW_PRIMARY
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError

_LIMIT = 5.0
_SIZE = 512
"""Bytes of the file that have content: PostgreSQL keeps it within one sector of a disk. Source: pg_control.h."""
_STATE = slice(16, 20)
_IN_PRODUCTION = (6).to_bytes(4, sys.byteorder)
"""The place of the field `state`, and DB_IN_PRODUCTION, are the same in every supported version. Source: pg_control.h."""
_PRINTED_AS = {"max_prepared_transactions": "max_prepared_xacts", "max_locks_per_transaction": "max_locks_per_xact"}
"""Parameters for which pg_controldata has other names than the server."""


_REMEMBERED = 4
_parsed: dict[bytes, ControlData] = {}
"""The parsed output of pg_controldata, by the content of pg_control."""


def parse(lines: tuple[str, ...]) -> ControlData:
    """The output of pg_controldata in the C locale. Raises ServerError."""
    fields: dict[str, str] = {}
    for line in lines:
        name, colon, value = line.partition(":")
        if colon:
            fields[name.strip().removeprefix("Current ")] = value.strip()
    try:
        return ControlData(
            state=fields["Database cluster state"],
            system_identifier=fields["Database system identifier"],
            checkpoint_lsn=lsns.parse(fields["Latest checkpoint location"]),
            checkpoint_timeline=int(fields["Latest checkpoint's TimeLineID"]),
            redo_lsn=_position(fields.get("Latest checkpoint's REDO location")),
            redo_wal_file=fields.get("Latest checkpoint's REDO WAL file", ""),
            wal_segment_size=int(fields.get("Bytes per WAL segment", "0")),
            minimum_recovery_lsn=_position(fields.get("Minimum recovery ending location")),
            minimum_recovery_timeline=int(fields.get("Min recovery ending loc's timeline", "0")) or None,
            incomplete=bool(_position(fields.get("Backup start location"))),
            checksums=fields.get("Data page checksum version", "0") != "0",
            wal_log_hints=fields.get("wal_log_hints setting") == "on",
            settings=tuple(
                (name, fields[printed])
                for name in sorted(NOT_BELOW_PRIMARY)
                if (printed := f"{_PRINTED_AS.get(name, name)} setting") in fields
            ),
        )
    except (KeyError, ValueError) as error:
        raise ServerError("the output of pg_controldata cannot be read", detail=f"missing or wrong: {error}") from error


def _position(text: str | None) -> Lsn | None:
    return (lsns.parse(text) or None) if text else None


def content(instance: Instance) -> bytes:
    """The raw file, to compare; empty if it cannot be read."""
    try:
        with open(instance.data_dir / files.PG_CONTROL, "rb", buffering=0) as file:
            return file.read(_SIZE)
    except OSError:
        return b""


def read(instance: Instance) -> ControlData | None:
    """The content of pg_control; None without the file. Raises ServerError."""
    raw = content(instance)
    if not raw:
        return None
    if raw not in _parsed:
        done = instance.run(["pg_controldata", str(instance.data_dir)], instance.after(_LIMIT))
        while len(_parsed) >= _REMEMBERED:
            _parsed.pop(next(iter(_parsed)), None)
        _parsed[raw] = parse(done.require("pg_controldata failed"))
    return _parsed[raw]


def is_in_production(instance: Instance) -> bool:
    """Returns whether pg_control has that state. It runs no program, because clients wait for the answer in a promotion."""
    return content(instance)[_STATE] == _IN_PRODUCTION


def read_if_possible(instance: Instance) -> ControlData | None:
    """As `read`; None if that fails, as it may while the file is written."""
    with suppress(ServerError):
        return read(instance)
    return None


def identifier(instance: Instance) -> str:
    """The system identifier of the data; empty if unknown."""
    control = read_if_possible(instance)
    return control.system_identifier if control is not None else ""
