"""Opens connections with psycopg2, with a deadline for connecting and for every statement.

The connections are asynchronous and polled, because statement_timeout does not help when the server is frozen. A connection
is closed after any failure but an SQL error. Threads that share one take turns, one statement at a time.

psycopg2 holds the interpreter's lock while an asynchronous libpq connects, so whatever libpq waits for then stops every
thread, the lease renewal too. Therefore libpq is given addresses, and the login, which reads certificates and may ask a
Kerberos server, is called without that lock. A known weakness: at its start libpq still looks for a Kerberos ticket, and for
a role without a password it reads the password file.
"""

import ctypes
import re
import select
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any

import psycopg2
import psycopg2.extensions as ext

from pgctl.config.sections import Credentials
from pgctl.model.server import own_sessions
from pgctl.model.server.server_config import Upstream
from pgctl.model.settings.poolers import Pooler
from pgctl.model.values import addresses
from pgctl.postgresql import conninfo, files, listening, run
from pgctl.postgresql.instance import Instance
from pgctl.primitives import libpq, resolver
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

Row = tuple[Any, ...]

_SESSION_SETTINGS = (
    f"-c search_path=pg_catalog -c datestyle=iso -c intervalstyle=postgres -c client_encoding=UTF8 {own_sessions.options()}"
)
"""Every ordinary session gets these options, which override the settings of its database and its role."""
_POLLING_PURPOSES = ("heartbeat", "probe", "inspection", "metrics", "activity", "wal")
"""The purposes of the sessions that change nothing and recur. Their statements are kept out of the server's log."""
_REMOTE_PURPOSE = "rewind"
"""Whatever it is for, a session of `remote` shows as `pgctl rewind` in the other server's pg_stat_activity."""
_OPTION_REFUSED = ("42501", "42704")
"""SQLSTATEs: the role is no superuser, or the server's version does not have the parameter."""
_CANCEL_POLL_INTERVAL = Seconds(0.1)
_MAX_CONNECT_S = 3.0
"""Seconds that connecting may take at most, however late the deadline."""
_PASSWORD_HINT = (
    "Check postgresql.authentication. Up to PostgreSQL 13 passwords are stored as md5 by default, which scram-sha-256 in "
    "pg_hba.conf does not accept: a new cluster needs `auth: scram-sha-256` in bootstrap.initdb."
)
_WRONG_PASSWORD = "28P01"
_LOGIN_REFUSED = ("28", "08")
"""A refused login has an SQLSTATE of one of these classes. PgBouncer reports a wrong password as 08, a protocol error."""
_HINTS = {
    _WRONG_PASSWORD: _PASSWORD_HINT,
    "28000": "Add a line for the agent's role to postgresql.pg_hba, and check postgresql.authentication.",
}
"""SQLSTATE → hint: a wrong password; no line in pg_hba.conf, or no such role."""
_SQLSTATE = re.compile(r": +(?=[A-Z]*\d)([0-9A-Z]{5}): ")
"""This finds the code in a verbose message, such as `FATAL:  28P01: password authentication failed`."""


_DEFAULT_VERBOSITY = 1
_FULL_VERBOSITY = 2
"""PQERRORS_DEFAULT and PQERRORS_VERBOSE."""
_EVENTS_BY_POLL_STATE = {ext.POLL_OK: 0, ext.POLL_READ: select.POLLIN, ext.POLL_WRITE: select.POLLOUT}
"""The socket events to wait for in each state of psycopg2's poll. With 0 the operation is complete."""
_PGRES_POLLING_READING = 1
_PGRES_POLLING_WRITING = 2
"""With these results, libpq's PQconnectPoll asks to be called again once the socket is ready."""
_CONNECTING = "connect to the server"

DUPLICATE = "42710"
"""The SQLSTATE duplicate_object."""
_PREPARED_ALREADY = "42P05"
_UNLOGGED_SESSION = (
    "SET synchronous_commit = 'local'",
    "SET log_statement = 'none'",
    "SET log_min_duration_statement = -1",
    "SET log_min_error_statement = 'panic'",
    "SET pg_stat_statements.track_utility = 'off'",
    "SET pgaudit.log = 'none'",
)


class QueryFailed(ServerError):
    """The server answered with an error; `sqlstate` is its code, such as 57014."""

    def __init__(self, message: str, sqlstate: str) -> None:
        super().__init__(message)
        self.sqlstate = sqlstate


class SessionRefused(ServerError):
    """The server answered, but opens no session: a wrong password, too many clients. `sqlstate` says why."""

    def __init__(self, message: str, sqlstate: str, *, detail: str, hint: str = "") -> None:
        super().__init__(message, detail=detail, hint=hint)
        self.sqlstate = sqlstate


class NoAnswer(ServerError):
    """The deadline passed without an answer: the server or the network hangs."""


@contextmanager
def ignoring_sqlstates(*sqlstates: str) -> Iterator[None]:
    """Suppresses a QueryFailed with one of these SQLSTATEs."""
    try:
        yield
    except QueryFailed as error:
        if error.sqlstate not in sqlstates:
            raise


def local_host(instance: Instance, *, socket: bool) -> str:
    """Returns libpq's `host` for the local server: with `socket` a directory, otherwise localhost or a listen address."""
    hosts, _port, directory = listening.read(instance)
    if socket:
        return directory or next(map(str, instance.socket_directories), "")
    return addresses.local_host_name(hosts)


def local(
    instance: Instance,
    purpose: str,
    deadline: Instant,
    *,
    database: str = "",
    timeout: Seconds | None = None,
    host: str = "",
) -> "Connection":
    """Connects to the local server as the superuser. Raises ServerError.

    `purpose` becomes a part of application_name. `timeout` is the session's statement_timeout; by default it has none.
    """
    host = host or local_host(instance, socket=instance.options.use_unix_socket)
    keywords = {"host": host, "port": str(listening.read(instance).port)}
    keywords["dbname"] = database or instance.section.database
    options = f"{superuser_options(instance)} {own_sessions.UNLOGGED if purpose in _POLLING_PURPOSES else ''}"
    return _open(instance, instance.section.superuser, keywords, purpose, deadline, timeout, options)


def superuser_options(instance: Instance) -> str:
    """Returns libpq's `options` for the superuser, on a server of the same version as this one."""
    with suppress(ServerError):
        return own_sessions.options(files.known_major(instance.data_dir), superuser=True)
    return ""


def local_replication(instance: Instance, deadline: Instant) -> "Connection":
    """Opens a replication connection to the local server. Raises ServerError."""
    host = local_host(instance, socket=instance.options.use_unix_socket_repl)
    keywords = {"host": host, "port": str(listening.read(instance).port), "replication": "true"}
    return _open(instance, instance.section.replication, keywords, "replication", deadline)


def remote_replication(instance: Instance, upstream: Upstream, deadline: Instant) -> "Connection":
    """Opens a replication connection to another server. Raises ServerError."""
    keywords = {**_address_keywords(upstream), "replication": "true"}
    return _open(instance, instance.section.replication, keywords, "replication", deadline)


def _address_keywords(upstream: Upstream) -> dict[str, str]:
    return {"host": upstream.host, "port": str(upstream.port), **conninfo.target_session(upstream)}


def rewind_role(instance: Instance) -> Credentials:
    """Returns the rewind role, or the superuser if none is configured."""
    return instance.section.rewind if instance.section.rewind.username else instance.section.superuser


def lacks_password(role: Credentials, error: ServerError) -> bool:
    """Returns whether a server has refused this login, and the role has no password to offer."""
    is_refused = isinstance(error, SessionRefused) and error.sqlstate.startswith(_LOGIN_REFUSED)
    # `fe_sendauth` is in libpq's message when the server asks for a password and there is none.
    return not role.password and (is_refused or "fe_sendauth" in error.detail)


def remote(instance: Instance, upstream: Upstream, role: Credentials, deadline: Instant, options: str = "") -> "Connection":
    """Connects to another server's database as `role`. Raises ServerError."""
    keywords = {**_address_keywords(upstream), "dbname": upstream.database}
    return _open(instance, role, keywords, _REMOTE_PURPOSE, deadline, options=options)


def query_remote(
    instance: Instance, upstream: Upstream, sql: str, parameters: Sequence[object] | None, deadline: Instant
) -> list[Row]:
    """Runs one statement on another server as the rewind role, and returns its rows. Raises ServerError."""
    with remote(instance, upstream, rewind_role(instance), deadline) as conn:
        return conn.rows(sql, parameters, deadline)


def with_accepted_password(instance: Instance, upstream: Upstream, role: Credentials, deadline: Instant) -> Credentials:
    """Returns `role` with the one of its two passwords that another server accepts now, for programs that take only one.

    Raises ServerError if the server cannot be asked.
    """
    if not role.previous_password:
        return role
    with_current_password = role._replace(previous_password="")
    target = {"replication": "true"} if role == instance.section.replication else {"dbname": upstream.database}
    try:
        _open(instance, with_current_password, {**_address_keywords(upstream), **target}, "password", deadline).close()
    except SessionRefused as error:
        if error.sqlstate == _WRONG_PASSWORD:
            return with_current_password._replace(password=role.previous_password)
    return with_current_password


def pooler(instance: Instance, pgbouncer: Pooler, deadline: Instant, *, reach_by: Instant) -> "Connection":
    """Connects to PgBouncer's admin console, as the pooler's role or else as the superuser. Raises ServerError.

    Its host must answer by `reach_by`, and the login must be complete by `deadline`.
    """
    role = instance.section.pooler if instance.section.pooler.username else instance.section.superuser
    keywords = {
        **role.options,
        "host": pgbouncer.host,
        "port": str(pgbouncer.port),
        "dbname": "pgbouncer",
        "application_name": "pgctl",
    }
    return _log_in(instance, role, keywords, deadline, reach_by)


def _open(
    instance: Instance,
    role: Credentials,
    keywords: Mapping[str, str],
    purpose: str,
    deadline: Instant,
    timeout: Seconds | None = None,
    options: str = "",
) -> "Connection":
    """Logs in with pgctl's session settings and the additional `options`. If those are refused, it retries without them."""
    is_replication = "replication" in keywords
    settings = f"{_SESSION_SETTINGS} {options} -c statement_timeout={int((timeout or 0) * 1000)}"
    all_keywords = {
        **role.options,
        **keywords,
        "krbsrvname": instance.options.krbsrvname,
        "application_name": f"pgctl {purpose}",
        "options": "-c datestyle=iso -c client_encoding=UTF8 -c post_auth_delay=0" if is_replication else settings,
    }
    with ExitStack() as stack:
        try:
            conn = stack.enter_context(_log_in_to_first_host(instance, role, all_keywords, deadline))
        except SessionRefused as error:
            option_names = re.findall(r"(\S+)=", options)
            if error.sqlstate in _OPTION_REFUSED and any(name in error.detail for name in option_names):
                return _open(instance, role, keywords, purpose, deadline, timeout, options="")
            raise
        if not is_replication:
            statements = own_sessions.statements_after_login(conn.server_version // 10000)
            if statements:
                conn.rows(statements, None, deadline)
        stack.pop_all()  # nothing has failed, so the connection stays open
    return conn


def _log_in_to_first_host(
    instance: Instance, role: Credentials, keywords: Mapping[str, str], deadline: Instant
) -> "Connection":
    """Logs in to the first host of a list that accepts it. Each host gets its share of the time that is left.

    An asynchronous libpq has no timeout, and would wait for an unreachable host without ever trying the next one.
    """
    hosts = keywords["host"].split(",")
    failures: list[ServerError] = []
    for hosts_tried, host in enumerate(hosts):
        now = instance.clock.now()
        share_s = (deadline - now) / (len(hosts) - hosts_tried)
        until = Instant(now + min(_MAX_CONNECT_S, share_s))
        try:
            return _log_in(instance, role, {**keywords, "host": host}, until)
        except ServerError as error:
            failures.append(error)
    # A server's refusal says more than a host that could not be reached.
    raise next((error for error in failures if isinstance(error, SessionRefused)), failures[-1])


def _log_in(
    instance: Instance, role: Credentials, keywords: Mapping[str, str], deadline: Instant, reach_by: Instant | None = None
) -> "Connection":
    """Logs in with the role's password. If that is refused, tries the previous one, which the server may still have."""

    def connect(password: str) -> Connection:
        return Connection({**keywords, "user": role.username, "password": password}, instance.clock, deadline, reach_by)

    try:
        return connect(role.password)
    except SessionRefused as error:
        if role.previous_password and error.sqlstate.startswith(_LOGIN_REFUSED):
            with suppress(SessionRefused):
                return connect(role.previous_password)
        raise


class Connection:
    """This is one connection, in autocommit mode. As a context manager it closes itself."""

    def __init__(
        self, keywords: Mapping[str, str], clock: Clock, deadline: Instant, reach_by: Instant | None = None
    ) -> None:
        """Connects before `deadline`, by libpq's keywords for one host. Raises ServerError.

        With `reach_by`, a host that has not answered at all is given up at that earlier time.
        """
        self._clock = clock
        self._statement_lock = threading.Lock()
        self._cursor: Any = None
        """The running statement's cursor is kept here, because psycopg2 holds only a weak reference to it."""
        self._driver_conn: Any = None
        """This is psycopg2's connection."""
        self._prepared: set[str] = set()
        self.cancelled: run.Cancelled | None = None
        """If set, a statement that waits ends with NoAnswer once this holds."""
        host_deadline = deadline if reach_by is None else reach_by
        resolved = resolver.addresses_for_libpq(keywords.get("host", ""), min(_MAX_CONNECT_S, host_deadline - clock.now()))
        try:
            self._reach_server(keywords, resolved, host_deadline)
            if reach_by is not None and not self._wait_for_socket(select.POLLOUT, reach_by - clock.now()):
                self.close()
                raise NoAnswer(f"could not {_CONNECTING}", detail="no answer before the deadline")
            self._log_in_without_interpreter_lock(deadline)
            # psycopg2 now learns the outcome of the login, or logs in by itself if its libpq could not be called.
            self._wait_for_answer(deadline, _CONNECTING)
            self._set_verbosity(_DEFAULT_VERBOSITY)  # before another thread can close the connection under that call
        except psycopg2.Error as error:
            self.close()
            raise _connection_error(error, keywords, resolved) from error

    def _reach_server(self, keywords: Mapping[str, str], resolved: Sequence[str], deadline: Instant) -> None:
        """Begins to connect to the first of the host's `resolved` addresses that answers, or else to the last one.

        libpq skips an address that refuses, but would wait forever for a silent one. So each gets a share of the time.
        """
        remaining_addresses = resolved
        self._begin_connecting(keywords, remaining_addresses)
        while len(remaining_addresses) > 1:
            share_s = (deadline - self._clock.now()) / len(remaining_addresses)
            if self._wait_for_socket(select.POLLOUT, share_s):
                return
            self.close()
            remaining_addresses = remaining_addresses[1:]
            self._begin_connecting(keywords, remaining_addresses)

    def _begin_connecting(self, keywords: Mapping[str, str], resolved: Sequence[str]) -> None:
        hosts = resolver.libpq_keywords(keywords.get("host", ""), resolved)
        self._driver_conn = psycopg2.connect(conninfo.text({**keywords, **hosts}), async_=True)
        self._set_verbosity(_FULL_VERBOSITY)

    def _log_in_without_interpreter_lock(self, deadline: Instant) -> None:
        """Calls libpq directly until the login has succeeded or failed, because ctypes lets other threads run meanwhile."""
        try:
            poll_libpq = partial(libpq.load().PQconnectPoll, ctypes.c_void_p(self._driver_conn.pgconn_ptr))
        except (OSError, AttributeError):  # this build of psycopg2 hides its libpq
            return
        events = _EVENTS_BY_POLL_STATE[self._driver_conn.poll()]  # psycopg2's first poll only says what to wait for
        while events:
            remaining_s = deadline - self._clock.now()
            if remaining_s <= 0 or not self._wait_for_socket(events, remaining_s):
                self.close()
                raise NoAnswer(f"could not {_CONNECTING}", detail="no answer before the deadline")
            libpq_state = poll_libpq()
            if libpq_state == _PGRES_POLLING_READING:
                events = select.POLLIN
            elif libpq_state == _PGRES_POLLING_WRITING:
                events = select.POLLOUT
            else:  # the login has succeeded or failed
                return

    def _wait_for_socket(self, events: int, within: float) -> bool:
        """Waits up to `within` seconds for one of these poll events, and returns whether it came."""
        poller = select.poll()
        poller.register(self._driver_conn.fileno(), events)
        return bool(poller.poll(max(0.0, within) * 1000 + 1))

    def __enter__(self) -> "Connection":
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    @property
    def closed(self) -> bool:
        return bool(self._driver_conn.closed)

    @property
    def server_version(self) -> int:
        """Returns the version like server_version_num, such as 170005."""
        return int(self._driver_conn.server_version)

    @property
    def backend_pid(self) -> int:
        return int(self._driver_conn.get_backend_pid())

    def close(self) -> None:
        if self._driver_conn is not None and not self._driver_conn.closed:
            self._driver_conn.close()

    def rows(
        self,
        sql: str,
        parameters: Sequence[object] | None,
        deadline: Instant,
        *,
        every: Seconds | None = None,
        meanwhile: Callable[[], object] = run.ignore,
    ) -> list[Row]:
        """Runs one statement and returns its rows, if any. While it waits, it calls `meanwhile` at intervals of `every`.

        Raises QueryFailed, NoAnswer; after anything but a QueryFailed the connection is closed.
        """
        if self.closed:
            raise NoAnswer("the connection to the server is closed")
        if not self._statement_lock.acquire(timeout=min(max(0.0, deadline - self._clock.now()), threading.TIMEOUT_MAX)):
            raise NoAnswer("another query has not been answered yet")
        try:
            self._execute(sql, parameters)
            self._wait_for_answer(deadline, "run a query", every, meanwhile)
            return list(self._cursor.fetchall()) if self._cursor.description else []
        except psycopg2.Error as error:
            # There is no code if the connection broke. 57P is a shutdown or a terminated session, 08 a connection error.
            has_session_ended = error.pgcode is None or error.pgcode.startswith(("57P", "08"))
            if has_session_ended:
                self.close()
            raise _to_server_error(error, "a query failed") from error
        finally:
            self._statement_lock.release()

    def send_statement(self, sql: str) -> None:
        """Sends one statement without waiting. `await_statement` waits for its answer, and reports every failure.

        The server runs the statement even if the connection is closed right away, because it reads the statement first.
        """
        with suppress(psycopg2.Error):
            self._execute(sql)

    def await_statement(self, deadline: Instant) -> None:
        """Waits for the answer to `send_statement`. Raises as `rows`."""
        try:
            self._wait_for_answer(deadline, "run a query")
        except psycopg2.Error as error:
            raise _to_server_error(error, "a query failed") from error

    def row(self, sql: str, parameters: Sequence[object] | None, deadline: Instant) -> Row:
        """Returns the first row. Raises as `rows`, and ServerError when there is none."""
        rows = self.rows(sql, parameters, deadline)
        if not rows:
            raise ServerError("a query returned no row")
        return rows[0]

    def prepared_row(self, name: str, sql: str, parameters: Sequence[object], deadline: Instant) -> Row:
        """Does what `row` does, for a statement that recurs in this session. The server keeps its plan under `name`.

        Its parameters are written as $1, $2 and so on.
        """
        if name not in self._prepared:
            with ignoring_sqlstates(_PREPARED_ALREADY):  # a timeout may have hit the last attempt after its work was done
                self.rows(f"PREPARE {name} AS {sql}", None, deadline)
            self._prepared.add(name)
        arguments = f"({', '.join('%s' for _ in parameters)})" if parameters else ""
        return self.row(f"EXECUTE {name}{arguments}", parameters, deadline)

    def send_in_stream(self, command: str, message: bytes, deadline: Instant) -> None:
        """Starts streaming replication, sends one message, and closes the connection. The server reads the message first.

        psycopg2 can only send status updates, so this calls its libpq. Raises as `rows`.
        """
        self.rows(command, None, deadline)
        try:
            raw = ctypes.c_void_p(self._driver_conn.pgconn_ptr)
            sent = libpq.load().PQputCopyData(raw, message, len(message)) == 1 and libpq.load().PQflush(raw) == 0
        except (OSError, AttributeError) as error:
            raise ServerError("libpq cannot be called", detail=str(error)) from error
        finally:
            self.close()
        if not sent:
            raise ServerError("could not send a message to the server")

    def keep_unlogged(self, deadline: Instant) -> None:
        """Keeps further statements out of the logs, and lets them wait for no standby. Raises as `rows`."""
        for statement in _UNLOGGED_SESSION:
            self.rows(statement, None, deadline)

    def verifier(self, password: str, user: str, algorithm: str) -> str:
        """Returns the hash that the server stores for a password, so that the password itself is not sent."""
        return ext.encrypt_password(password, user, scope=self._driver_conn, algorithm=algorithm)

    def _execute(self, sql: str, parameters: Sequence[object] | None = None) -> None:
        """Sends a statement; each %s in it stands for a parameter, and then %% for a percent sign."""
        self._cursor = self._driver_conn.cursor()
        self._cursor.execute(sql, parameters)

    def _set_verbosity(self, verbosity: int) -> None:
        """Sets the verbosity of libpq's messages.

        psycopg2 gives no SQLSTATE for a failed connection attempt. A verbose message contains it, in every language.
        """
        with suppress(OSError, AttributeError):
            libpq.load().PQsetErrorVerbosity(ctypes.c_void_p(self._driver_conn.pgconn_ptr), verbosity)

    def _wait_for_answer(
        self, deadline: Instant, action: str, every: Seconds | None = None, meanwhile: Callable[[], object] = run.ignore
    ) -> None:
        """Polls until the server has answered.

        At the deadline, or if cancelled, it closes the connection and raises NoAnswer.
        """
        if not every:
            every = _CANCEL_POLL_INTERVAL if self.cancelled is not None else None
        while events := _EVENTS_BY_POLL_STATE[self._driver_conn.poll()]:
            remaining_s = deadline - self._clock.now()
            if remaining_s <= 0:
                self.close()
                raise NoAnswer(f"could not {action}", detail="no answer before the deadline")
            if self.cancelled is not None and self.cancelled():
                self.close()
                raise NoAnswer(f"could not {action}", detail="it was cancelled")
            if not self._wait_for_socket(events, remaining_s if every is None else min(remaining_s, every)):
                meanwhile()


def _connection_error(error: psycopg2.Error, keywords: Mapping[str, str], resolved: Sequence[str]) -> ServerError:
    """Returns the error for a failed connection attempt. It names the server, which libpq does not always do."""
    failure = _to_server_error(error, "could not connect to the server")
    host = keywords.get("host", "")
    failure.detail = resolver.restore_host_name(failure.detail, host, resolved)
    if not isinstance(failure, SessionRefused) and host not in failure.detail:
        failure.detail = f'connection to server at "{host}", port {keywords.get("port")} failed: {failure.detail}'
    return failure


def _to_server_error(error: psycopg2.Error, message: str) -> ServerError:
    """Converts psycopg2's error. It keeps the server's first line, or else libpq's last line without the advice."""
    lines = [line.strip() for line in str(error).strip().splitlines() if not line.startswith("\t")] or [""]
    if error.pgcode:
        return QueryFailed(lines[0] or message, error.pgcode)
    refusals = [match for match in map(_SQLSTATE.search, lines) if match]
    if not refusals:
        return ServerError(message, detail=lines[-1])
    # After a wrong password libpq tries again without TLS, which pg_hba may reject: that hides the cause.
    refusal = next((match for match in refusals if match[1] == _WRONG_PASSWORD), refusals[-1])
    sqlstate = refusal[1]
    line_without_sqlstate = _SQLSTATE.sub(": ", refusal.string, count=1)
    return SessionRefused(message, sqlstate, detail=line_without_sqlstate, hint=_HINTS.get(sqlstate, ""))
