"""Does what psycopg2 does not: it calls libpq without the interpreter's lock, and reads values without falsifying them."""

import ctypes
import json
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from functools import cache, partial
from typing import Any

import psycopg2
import psycopg2.extensions as ext

from pgctl.primitives.threads import Call

# Each of these maps a type's OID to that of its array.
_DATES_AND_TIMES = {1082: 1182, 1083: 1183, 1114: 1115, 1184: 1185, 1266: 1270}
_INTERVAL_AND_RANGES = {1186: 1187, 3904: 3905, 3906: 3907, 3908: 3909, 3910: 3911, 3912: 3913, 3926: 3927}
_JSON = {114: 199, 3802: 3807}
_PG_DIAG_SOURCE_FUNCTION = ord("R")
_CANCELLED_WAIT = "canceling wait for synchronous replication"
_Receiver = ctypes.CFUNCTYPE(None, ctypes.c_void_p, ctypes.c_void_p)
_SetReceiver = ctypes.CFUNCTYPE(_Receiver, ctypes.c_void_p, _Receiver, ctypes.c_void_p)
_ReadField = ctypes.CFUNCTYPE(ctypes.c_char_p, ctypes.c_void_p, ctypes.c_int)


@cache
def load() -> ctypes.CDLL:
    """Returns the libpq that psycopg2 uses. Its calls release the interpreter's lock. Raises OSError."""
    return ctypes.CDLL(psycopg2._psycopg.__file__)


def begin_cancel(connection: Any) -> None:
    """Asks the server to cancel the running statement, and returns at once. Only that statement's answer shows the effect.

    PQcancel waits without a limit for a frozen server. psycopg2's own `cancel` holds the interpreter's lock meanwhile, which
    stops every thread and signal handler. So nothing is sent if this build hides its libpq, or if no thread can be started.
    """

    def cancel(request: ctypes.c_void_p) -> None:
        error = ctypes.create_string_buffer(256)
        load().PQcancel(request, error, len(error))
        load().PQfreeCancel(request)

    with suppress(OSError, AttributeError, RuntimeError):
        load().PQgetCancel.restype = ctypes.c_void_p
        request = load().PQgetCancel(ctypes.c_void_p(connection.pgconn_ptr))  # a copy, which outlives the connection
        Call(partial(cancel, ctypes.c_void_p(request)), "cancel")


class CommitWatch:
    """Notices the server's warning that a commit's wait for its synchronous standbys was cancelled.

    That warning has no SQLSTATE of its own, and its text is translated. So it is known by the function that raises it, which
    psycopg2 does not pass on. If this build hides its libpq, only the English text is recognized.

    libpq calls this object, so it must be kept for as long as the connection is open.
    """

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._has_seen_warning = False
        self._receiver = _Receiver(self._receive)
        with suppress(OSError, AttributeError):
            self._read_field = _ReadField(("PQresultErrorField", load()))
            set_receiver = _SetReceiver(("PQsetNoticeReceiver", load()))
            self._default_receiver = set_receiver(connection.pgconn_ptr, self._receiver, None)

    @property
    def has_unconfirmed_commit(self) -> bool:
        return self._has_seen_warning or any(_CANCELLED_WAIT in notice for notice in self._connection.notices)

    def _receive(self, argument: int | None, notice: int) -> None:
        if self._read_field(notice, _PG_DIAG_SOURCE_FUNCTION) == b"SyncRepWaitForLSN":
            self._has_seen_warning = True
        self._default_receiver(argument, notice)  # which hands the text to psycopg2


def keep_values_exact(connection: Any, is_too_deep: Callable[[object], bool]) -> None:
    """Makes the connection return the server's text for a value that Python's type cannot hold.

    psycopg2 would turn `infinity` into the year 9999, `1 month` into 30 days and `24:00` into midnight of the same day.
    """

    def register(oid: int, array_oid: int, read: Callable[[str, Any], object]) -> None:
        caster = ext.new_type((oid,), "EXACT", lambda text, cursor: None if text is None else read(str(text), cursor))
        ext.register_type(caster, connection)
        ext.register_type(ext.new_array_type((array_oid,), "EXACT_ARRAY", caster), connection)

    for oid, array_oid in _DATES_AND_TIMES.items():
        register(oid, array_oid, partial(_read_time, oid))
    for oid, array_oid in _INTERVAL_AND_RANGES.items():
        register(oid, array_oid, lambda text, _: text)
    for oid, array_oid in _JSON.items():
        register(oid, array_oid, lambda text, _: _read_json(text, is_too_deep))


def _read_time(oid: int, text: str, cursor: Any) -> object:
    with suppress(ValueError, psycopg2.DataError):  # a year before 1, or another DateStyle
        value = ext.string_types[oid](text, cursor)
        if str(value)[:8] == text[:8]:  # the year or the hour is what psycopg2 changes
            return value
    return text


def _read_json(text: str, is_too_deep: Callable[[object], bool]) -> object:
    with suppress(RecursionError):
        value = json.loads(text, parse_int=_read_integer, parse_float=_read_number)
        return text if is_too_deep(value) else value
    return text


def _read_integer(text: str) -> int | str:
    with suppress(ValueError):  # Python converts 4300 digits at most
        return int(text)
    return text


def _read_number(text: str) -> float | str:
    with suppress(ArithmeticError):  # the type json allows any exponent
        return float(text) if Decimal(repr(float(text))) == Decimal(text) else text
    return text
