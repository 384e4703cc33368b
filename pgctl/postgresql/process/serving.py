"""Probes whether the local server can serve a new client: it tries a login, and a write to the disk.

The probes write no WAL and change no database. They tell a *broken* server from one that is only *busy*. In doubt, it counts
as busy.
"""

import errno
import os
import re
from pathlib import Path
from typing import NamedTuple

from pgctl.model.server import agent_files
from pgctl.model.server.server_state import Postmaster
from pgctl.model.server.serving import Cause
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import os_processes, postmasters
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import NoAnswer, SessionRefused
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

LOGIN_WITHIN = 6.0
"""Seconds for the logins of one probe."""
OTHER_DATABASE = "template1"
"""If a login to the agent's database fails, this one is tried, to learn whether the whole server is affected."""

_SOCKET_LOGIN_TIMEOUT_S = 1.0
_AUTHENTICATION_FAILED = "28"
"""The class of SQLSTATEs for a failed authentication."""
_BLOCK = bytes(4096)
_BROKEN_DISK_ERRNOS = (errno.EIO, errno.EROFS)
_OVERLOADED = ("53", "55P03", "57014")
"""SQLSTATEs: too many clients or too little memory, and timeouts."""
_HARMLESS = ("08", "28", "3D", "55000", "57")
"""SQLSTATEs that concern the agent's own role or database, or a server that starts or stops."""
_LOGIN_WAITING_TITLE = re.compile(r" (initializing|authentication|startup) waiting$")
_CATALOG_LOCKED_DETAIL = "new sessions wait for a lock on a system catalog"
_MAX_DETAIL_CHARS = 200
"""Characters of an error that are published."""
_RECENT_LOGIN_S = 5.0
"""A process that has started within so many seconds may be the one that serves the agent's last login."""


class LoginProbe(NamedTuple):
    """This is the result of a test login.

    With a `cause` the server is broken. Without one, a `detail` says how it is busy. With neither, nothing is wrong.
    """

    cause: Cause | None = None
    detail: str = ""
    slow: bool = False
    """The postmaster has started the session, which did not get ready in time."""
    locked: bool = False
    """New sessions wait for a lock on a system catalog."""
    avoids_socket: bool = False
    """The server does not admit the agent through the Unix socket. Further attempts would only fill the server's log."""


def log_in(instance: Instance, postmaster: Postmaster, since: Instant, last: LoginProbe) -> LoginProbe:
    """Opens and closes a session, and returns what that shows about the server. `last` is the result of the previous probe.

    If the login gets no answer, the postmaster counts as hung only if it has started no process after `since`.
    """
    if last.locked and _logins_wait_for_lock(postmaster):
        return last  # another login would only take up a connection until the lock is released
    deadline = instance.after(LOGIN_WITHIN)
    avoids_socket = last.avoids_socket
    if not avoids_socket and (directory := _socket_directory(instance)):
        try:
            connection.local(instance, "probe", instance.after(_SOCKET_LOGIN_TIMEOUT_S), host=directory).close()
            return LoginProbe()
        except ServerError as error:  # only the usual login, below, decides whether the server is broken
            avoids_socket = isinstance(error, SessionRefused) and error.sqlstate.startswith(_AUTHENTICATION_FAILED)
    return _log_in_as_usual(instance, postmaster, since, deadline)._replace(avoids_socket=avoids_socket)


def _socket_directory(instance: Instance) -> str:
    """Returns the socket directory, if the probe is to try that first; otherwise it is empty.

    A login there needs neither TLS nor the hash of a password.
    """
    is_wanted = instance.options.use_unix_socket_probe and not instance.options.use_unix_socket
    return connection.local_host(instance, socket=True) if is_wanted else ""


def _log_in_as_usual(instance: Instance, postmaster: Postmaster, since: Instant, deadline: Instant) -> LoginProbe:
    """Logs in as the agent always does. If the agent's database seems broken, a second database decides."""
    try:
        result = _try_session(instance, deadline)
        return result if result.cause is None else _try_session(instance, deadline, OTHER_DATABASE)
    except NoAnswer:
        if _logins_wait_for_lock(postmaster):
            return LoginProbe(detail=_CATALOG_LOCKED_DETAIL, locked=True)
        if postmasters.started_since(postmaster, since):
            return LoginProbe(detail="new sessions take seconds to start", slow=True)
        return LoginProbe(Cause.POSTMASTER)
    except ServerError as error:  # the postmaster could not fork, or the trouble is on the agent's side, as with TLS
        return LoginProbe(detail=error.detail[:_MAX_DETAIL_CHARS])


def _try_session(instance: Instance, deadline: Instant, database: str = "") -> LoginProbe:
    """Opens and closes a session, and classifies a refusal. Raises ServerError if the server gives no answer."""
    try:
        connection.local(instance, "probe", deadline, database=database).close()
    except SessionRefused as error:
        detail = error.detail.rpartition(" failed: ")[2][:_MAX_DETAIL_CHARS]
        if error.sqlstate.startswith(_OVERLOADED):
            return LoginProbe(detail=detail)
        if not error.sqlstate.startswith(_HARMLESS):
            return LoginProbe(Cause.SESSIONS, detail)
    return LoginProbe()  # the login has worked, or its refusal says nothing about the server's health


def is_only_busy(instance: Instance, backend: int | None) -> bool:
    """Returns whether a server that did not answer in time is only busy, and not hung.

    It is busy if the agent's `backend` or new sessions wait for a lock, or if a recently started process is runnable.
    """
    postmaster = postmasters.find(instance)
    if postmaster is None:
        return False
    if backend is not None and os_processes.title(backend).endswith(" waiting"):
        return True
    recent_pids = postmasters.started_since(postmaster, instance.after(-_RECENT_LOGIN_S))
    return any(map(os_processes.is_runnable, recent_pids)) or _logins_wait_for_lock(postmaster)


def _logins_wait_for_lock(postmaster: Postmaster) -> bool:
    return any(map(_LOGIN_WAITING_TITLE.search, postmasters.titles(postmaster).values()))


def write_block(directory: Path) -> str | None:
    """Overwrites one block and waits for the disk, as a commit does. On a hung disk the call never returns.

    Returns the error text if the disk is broken or read-only, and otherwise None. A full disk does not count as broken,
    because commits go on while their WAL fits into existing segments.
    """
    try:
        path = kept_files.path(directory, agent_files.PROBE)  # it is hidden, so that pg_ls_waldir() does not count it
        file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, files.default_file_mode(directory))
        try:
            os.write(file, _BLOCK)
            os.fdatasync(file)
        finally:
            os.close(file)
    except OSError as error:
        return error.strerror if error.errno in _BROKEN_DISK_ERRNOS else None
    return None
