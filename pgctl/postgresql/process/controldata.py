"""Reads pg_control with pg_controldata. The program runs again only when the file has changed.

Only the state and the identifier are also decoded from the file itself.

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

_TIMEOUT_S = 5.0
_CONTENT_BYTES = 512
"""Bytes of the file that have content: PostgreSQL keeps it within one sector of a disk. Source: pg_control.h."""
_STATE_FIELD = slice(16, 20)
_IN_PRODUCTION = (6).to_bytes(4, sys.byteorder)
_SHUT_DOWN = ((1).to_bytes(4, sys.byteorder), (2).to_bytes(4, sys.byteorder))
"""The place of the field `state`, and these values of it, are the same in every supported version. Source: pg_control.h."""
_PRINTED_AS = {"max_prepared_transactions": "max_prepared_xacts", "max_locks_per_transaction": "max_locks_per_xact"}
"""Parameters for which pg_controldata has other names than the server."""


_CACHE_SIZE = 4
_cache: dict[bytes, ControlData] = {}
"""The parsed output of pg_controldata, by the content of pg_control."""


def parse(lines: tuple[str, ...]) -> ControlData:
    """Parses the output of pg_controldata in the C locale. Raises ServerError."""
    fields: dict[str, str] = {}
    for line in lines:
        name, colon, value = line.partition(":")
        if colon:
            fields[name.strip().removeprefix("Current ")] = value.strip()
    setting_labels = {name: f"{_PRINTED_AS.get(name, name)} setting" for name in sorted(NOT_BELOW_PRIMARY)}
    try:
        return ControlData(
            state=fields["Database cluster state"],
            system_identifier=fields["Database system identifier"],
            checkpoint_lsn=lsns.parse(fields["Latest checkpoint location"]),
            checkpoint_timeline=int(fields["Latest checkpoint's TimeLineID"]),
            redo_lsn=_optional_lsn(fields.get("Latest checkpoint's REDO location")),
            redo_wal_file=fields.get("Latest checkpoint's REDO WAL file", ""),
            wal_segment_size=int(fields.get("Bytes per WAL segment", "0")),
            minimum_recovery_lsn=_optional_lsn(fields.get("Minimum recovery ending location")),
            minimum_recovery_timeline=int(fields.get("Min recovery ending loc's timeline", "0")) or None,
            incomplete=bool(_optional_lsn(fields.get("Backup start location"))),
            checksums=fields.get("Data page checksum version", "0") != "0",
            wal_log_hints=fields.get("wal_log_hints setting") == "on",
            settings=tuple((name, fields[label]) for name, label in setting_labels.items() if label in fields),
        )
    except (KeyError, ValueError) as error:
        raise ServerError("the output of pg_controldata cannot be read", detail=f"missing or wrong: {error}") from error


def _optional_lsn(text: str | None) -> Lsn | None:
    """Parses an LSN. Returns None for a missing field, and for 0/0."""
    if not text:
        return None
    return lsns.parse(text) or None


def content(instance: Instance) -> bytes:
    """Returns the bytes of pg_control, which show cheaply whether it has changed. They are empty if it cannot be read."""
    try:
        with open(instance.data_dir / files.PG_CONTROL, "rb", buffering=0) as file:
            return file.read(_CONTENT_BYTES)
    except OSError:
        return b""


def read(instance: Instance) -> ControlData | None:
    """Returns the content of pg_control; None without the file. Raises ServerError."""
    raw = content(instance)
    if not raw:
        return None
    if raw not in _cache:
        command = ["pg_controldata", str(instance.data_dir)]
        result = instance.run(command, instance.after(_TIMEOUT_S))
        # Before 15.5 and the releases of that date, the program only warns if it has read the file during a write.
        if any("CRC checksum does not match" in line for line in result.lines):
            result = instance.run(command, instance.after(_TIMEOUT_S))
        while len(_cache) >= _CACHE_SIZE:
            _cache.pop(next(iter(_cache)), None)
        _cache[raw] = parse(result.require("pg_controldata failed"))
    return _cache[raw]


def is_in_production(instance: Instance) -> bool:
    """Returns whether pg_control says "in production". It runs no program, because clients wait for this in a promotion."""
    return content(instance)[_STATE_FIELD] == _IN_PRODUCTION


def is_shut_down(instance: Instance) -> bool:
    """Returns whether pg_control says "shut down", in recovery or not. It runs no program, so a stop can poll it."""
    return content(instance)[_STATE_FIELD] in _SHUT_DOWN


def read_if_possible(instance: Instance) -> ControlData | None:
    """Does what `read` does, but returns None if that fails, as it may while the server writes the file."""
    with suppress(ServerError):
        return read(instance)
    return None


def identifier_in_file(instance: Instance) -> str:
    """Does what `identifier` does, but runs no program: the identifier is the first field of pg_control."""
    field = content(instance)[:8]
    return str(int.from_bytes(field, sys.byteorder)) if field else ""


def identifier(instance: Instance) -> str:
    """Returns the system identifier of the data; empty if unknown."""
    control = read_if_possible(instance)
    return control.system_identifier if control is not None else ""
