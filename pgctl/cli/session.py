"""Opens sessions on members' servers, as psql would. No other module of the command line imports psycopg2."""

import os
import select
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any, Self

import psycopg2
import psycopg2.extensions

from pgctl.cli.changes.outbox import Outbox
from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext
from pgctl.config import load, privileges
from pgctl.config.layout import Layout
from pgctl.model.server import own_sessions, sql_scripts
from pgctl.model.values import json_values
from pgctl.primitives import libpq, resolver
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, ServerError
from pgctl.primitives.units import Instant

_CONNECT_TIMEOUT = 5
_CANCEL_TIMEOUT = 2.0
_NO_ANSWER = "no answer in time"
_OWN_TRANSACTION = "SELECT virtualtransaction FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid() LIMIT 1"
NEEDS_PASSWORD = "Set PGPASSFILE or PGPASSWORD, or use --password to be asked."
"""The hint for a server that asks for a password when none was given."""


class SqlError(PgctlError):
    """PostgreSQL's own message; `detail` has its SQLSTATE, if there is one."""


class SqlTimeout(SqlError):
    """pgctl's own time limit has expired."""


@dataclass(frozen=True, slots=True)
class Login:
    """Role, password and database of a session. None leaves the choice to libpq."""

    username: str | None = None
    password: str | None = None
    database: str | None = None
    options: Mapping[str, str] = field(default_factory=dict)
    """Further connection parameters of libpq, such as sslmode."""
    fallback: "Login | None" = None
    """The login to try if the server refuses this one."""


def login(context: CommandContext, username: str | None, password: str | None, database: str | None) -> Login:
    """Returns the login for a user's session. What the arguments leave open is left to libpq's own rules.

    Unless the user names a role, a password or a service, the login of this host's agent is the fallback.

    Call this before the configuration is read. A process that runs as root may switch to another user when it reads the
    configuration, and `keep_login` must first tell libpq to keep root's role, password file and service file.
    """
    privileges.keep_login()
    environment = load.environment()
    fallback = agent_login(context, database or environment.get("PGDATABASE", "postgres"))
    is_chosen_by_user = username or password or environment.get("PGUSER") or environment.get("PGSERVICE")
    if is_chosen_by_user or not fallback.username:
        return Login(username, password, database, options=host_certificate(context))
    return Login(database=database, options=host_certificate(context), fallback=fallback)


def agent_login(context: CommandContext, database: str) -> Login:
    """Returns the login of this host's agent, without a role if there is no agent here."""
    username, password = context.configuration().superuser
    if problem := context.configuration().superuser_problem:  # no error, because the server may not ask for a password
        context.warn(problem)
    certificate, key = context.configuration().superuser_certificate
    superuser_certificate = {"sslcert": certificate, "sslkey": key} if certificate and os.access(key, os.R_OK) else {}
    return Login(username or None, password or None, database, options=superuser_certificate or host_certificate(context))


def host_certificate(context: CommandContext) -> dict[str, str]:
    """Returns libpq's options for this host's certificate, which a cluster from `pgctl setup` requires of superusers."""
    layout = Layout()
    uses_cluster_ca = context.configuration().ctl.cacert == layout.ca_certificate
    if uses_cluster_ca and os.access(layout.key, os.R_OK) and "PGSSLCERT" not in load.environment():
        return {"sslcert": layout.certificate, "sslkey": layout.key}
    return {}


@dataclass(frozen=True, slots=True)
class QueryResult:
    """The result of the last statement. One that returns no rows has only a `status`, such as `CREATE TABLE`."""

    columns: tuple[str, ...]
    rows: tuple[tuple[object, ...], ...]
    status: str


class Session:
    """One connection, in autocommit. Also a context manager that closes it."""

    def __init__(self, host: str, port: int, login: Login) -> None:
        """Connects, within five seconds for each login. Raises SqlError."""
        self._clock = SystemClock()
        self._host = host
        self._outcome = Outcome.UNKNOWN
        """How the last statement has ended."""
        self.notices: deque[str] = deque()
        """The server's warnings and notices. Of a list, psycopg2 would keep only the last 50."""
        try:  # the name is resolved here, because neither a deadline nor Ctrl-C can interrupt libpq's own lookup
            self._resolved_addresses = resolver.addresses_for_libpq(host, _CONNECT_TIMEOUT)
        except ServerError as error:
            raise SqlError(error.detail) from None
        try:
            self._connect(host, port, login)
        except SqlError:
            # Another login can help only against a refusal, not against a server that does not answer.
            if login.fallback is None or self._timed_out:
                raise
            self._connect(host, port, login.fallback)

    @classmethod
    def open_internal(cls, host: str, port: int, login: Login, database: str) -> Self:
        """Opens a session for pgctl's own statements, unaffected by the defaults of a database or role. Raises SqlError."""

        def with_fixed_settings(original: Login) -> Login:
            # libpq's parameter `options` carries settings for the server, as PGOPTIONS does.
            options = {**original.options, "options": own_sessions.options()}
            fallback = with_fixed_settings(original.fallback) if original.fallback else None
            return replace(original, database=database, options=options, fallback=fallback)

        with ExitStack() as stack:
            session = cls(host, port, with_fixed_settings(login))
            stack.push(session)  # closes the session if the statements fail
            major_version = session._connection.server_version // 10000
            if statements := own_sessions.statements_after_login(major_version):
                session.run(statements, _CONNECT_TIMEOUT)
            stack.pop_all()  # they have succeeded, so the session stays open
        return session

    def _connect(self, host: str, port: int, login: Login) -> None:
        parameters: dict[str, Any] = {"user": login.username, "password": login.password, "dbname": login.database}
        parameters |= {**login.options, **resolver.libpq_keywords(host, self._resolved_addresses)}
        with self._time_limit(_CONNECT_TIMEOUT):
            self._connection: Any = psycopg2.connect(
                port=port,
                async_=True,  # which implies autocommit
                fallback_application_name="pgctl",
                **{key: value for key, value in parameters.items() if value is not None},
            )
            self._wait_for_server()
        self._connection.notices = self.notices
        self._commit_watch = libpq.CommitWatch(self._connection)
        libpq.keep_values_exact(self._connection, json_values.too_deep)
        self.login = replace(login, password=self._connection.info.password or None, fallback=None)
        """The login that the server accepted, with the password that libpq found for it."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self._connection.close()

    def run(self, sql: str, timeout: float = 30.0) -> QueryResult:
        """Runs one or more statements, for `timeout` seconds at most (0: no limit). Raises SqlError.

        After that time, or after Ctrl-C, the statement is cancelled. Closing the connection would not stop it.
        """
        self._outcome = Outcome.UNKNOWN
        with self._time_limit(timeout, cancels=True), self._connection.cursor() as cursor:
            self._execute_or_cancel(cursor, sql)
            # A cancel also ends a commit's wait for the synchronous standby. The server then warns, and reports success.
            if self._timed_out or self._interruption:
                raise SqlTimeout(f"{_NO_ANSWER}, and a failover may lose what the statement has committed")
            if self._commit_watch.has_unconfirmed_commit:  # somebody else has cancelled the wait
                raise SqlError("no standby has confirmed the commit, so a failover may lose it")
            columns = tuple(column.name for column in cursor.description or ())
            rows = tuple(cursor.fetchall()) if cursor.description else ()
            self._outcome = Outcome.DONE
            return QueryResult(columns, rows, cursor.statusmessage or "")

    def run_change(self, outbox: Outbox, sql: str, timeout: float, *, is_from_user: bool = False) -> QueryResult:
        """Runs SQL that may change something, as a request of the outbox. Raises SqlError, OutcomeUnknown and TimeIsUp."""
        is_synchronous = self._enable_warnings()
        if is_from_user and (why := sql_scripts.blocker(sql, self._connection.encoding, is_synchronous=is_synchronous)):
            raise SqlError(f"the SQL was not sent: {why}")
        count = self._count_transactions() if is_from_user else None
        if self._connection.closed:
            raise SqlError("the server has stopped answering, so the SQL was not sent")
        with outbox.sending(self._host) as request:
            try:
                return self._run_script(sql, timeout, count) if is_from_user else self.run(sql, timeout)
            except SqlError as error:
                if self._outcome is Outcome.UNKNOWN:
                    raise OutcomeUnknown("the SQL may have taken effect, wholly or in part", detail=str(error)) from error
                if self._outcome is Outcome.UNFINISHED:
                    raise OutcomeUnknown("the SQL has failed, but may have committed a part", detail=str(error)) from error
                raise
            finally:
                request.outcome = self._outcome

    def _enable_warnings(self) -> bool:
        """Returns whether commits may wait for a standby. If so, the server is made to warn of an unconfirmed one."""
        with suppress(SqlError):
            ((is_synchronous, hides_warnings),) = self.run(sql_scripts.COMMIT_SETTINGS, _CONNECT_TIMEOUT).rows
            if is_synchronous and hides_warnings:
                self._connection.notices = deque(maxlen=0)  # the user still wants to see none
                self.run("SET client_min_messages = warning", _CONNECT_TIMEOUT)
            return bool(is_synchronous)
        return True

    def _run_script(self, sql: str, timeout: float, count: int | None) -> QueryResult:
        """Runs SQL that may commit halfway. Its failure is a refusal only if it was the one transaction since `count`."""
        try:
            result = self.run(sql, timeout)
            if self._is_in_transaction():
                self._outcome = Outcome.REFUSED
                raise SqlError("a transaction was left open, and is rolled back", hint="End it with COMMIT or ROLLBACK.")
            return result
        finally:
            if self._outcome is Outcome.REFUSED:
                is_undone = count is not None and self._count_transactions() in (count + 1, count + 2)  # counting takes one
                self._outcome = Outcome.REFUSED if is_undone else Outcome.UNFINISHED

    def _count_transactions(self) -> int | None:
        """Rolls an open transaction back, and returns the server's count of this session's transactions, if it gives one."""
        with suppress(SqlError):
            rollback = "ROLLBACK; " if self._is_in_transaction() else ""
            ((virtual_id,),) = self.run(rollback + _OWN_TRANSACTION, _CONNECT_TIMEOUT).rows
            return int(str(virtual_id).partition("/")[2])
        return None

    def _is_in_transaction(self) -> bool:
        return bool(self._connection.info.transaction_status != psycopg2.extensions.TRANSACTION_STATUS_IDLE)

    def password_hash(self, password: str) -> str:
        """Returns the SCRAM secret for ALTER ROLE, so that neither the server nor its log sees the password."""
        return str(psycopg2.extensions.encrypt_password(password, "", self._connection, "scram-sha-256"))

    @contextmanager
    def _time_limit(self, timeout: float, *, cancels: bool = False) -> Iterator[None]:
        """Limits the block to `timeout` seconds (0: no limit), and turns psycopg2's errors into SqlError.

        Afterwards `_timed_out` says whether the limit was reached.
        """
        self._deadline: Instant | None = Instant(self._clock.now() + timeout) if timeout else None
        self._timed_out = False
        self._interruption: KeyboardInterrupt | None = None
        try:
            yield
        except psycopg2.Error as error:
            # A server that ends the session may have committed first, as when it waits for a synchronous standby.
            if error.pgcode and error.diag.severity_nonlocalized == "ERROR":
                self._outcome = Outcome.REFUSED
            if self._timed_out and cancels:
                is_cancelled = self._outcome is Outcome.REFUSED
                raise SqlTimeout(f"{_NO_ANSWER}, so the statement was cancelled" if is_cancelled else _NO_ANSWER) from None
            raise _to_sql_error(error, self._host, self._resolved_addresses) from None
        except (UnicodeEncodeError, UnicodeDecodeError) as error:  # psycopg2 takes SQL_ASCII for ASCII; the server does not
            if isinstance(error, UnicodeEncodeError):  # nothing was sent
                self._outcome = Outcome.REFUSED
            raise SqlError(f"a text is not valid {error.encoding}; name its encoding in PGCLIENTENCODING") from None
        finally:
            if self._interruption is not None:
                raise self._interruption

    def _execute_or_cancel(self, cursor: Any, sql: str) -> None:
        """Sends a statement and waits for it. One that is given up is cancelled, and gets a moment to end with an answer."""
        try:
            cursor.execute(sql)  # within the try, because a signal may come as soon as the server has the statement
            self._wait_for_server()
            return
        except KeyboardInterrupt as interruption:
            self._interruption = interruption
        except psycopg2.OperationalError:
            if not self._timed_out:
                raise
        libpq.begin_cancel(self._connection)
        self._deadline = Instant(self._clock.now() + _CANCEL_TIMEOUT)
        try:
            self._wait_for_server()
        finally:
            if self._connection.isexecuting():  # without its answer, the connection can take no other statement
                self._connection.close()

    def _wait_for_server(self) -> None:
        """Waits for the server until the deadline, because a frozen server does not enforce statement_timeout.

        Raises OperationalError after the deadline.
        """
        connection = self._connection
        while (state := connection.poll()) != psycopg2.extensions.POLL_OK:
            remaining_s = None if self._deadline is None else max(0.0, self._deadline - self._clock.now())
            read_fds = [connection.fileno()] if state == psycopg2.extensions.POLL_READ else []
            write_fds = [connection.fileno()] if state == psycopg2.extensions.POLL_WRITE else []
            readable, writable, _ = select.select(read_fds, write_fds, [], remaining_s)
            if remaining_s == 0 or not (readable or writable):  # the deadline also holds for a server that keeps sending
                self._timed_out = True
                raise psycopg2.OperationalError(_NO_ANSWER)


def _to_sql_error(error: psycopg2.Error, host: str, resolved_addresses: tuple[str, ...]) -> SqlError:
    """Returns psycopg2's error in one line, with the host's name in place of the addresses that it was resolved to."""
    diag = getattr(error, "diag", None)
    primary_message = getattr(diag, "message_primary", None)
    message = _without_repeated_attempts(resolver.restore_host_name(str(primary_message or error), host, resolved_addresses))
    return SqlError(" ".join(message.split()), detail=f"SQLSTATE {error.pgcode}" if error.pgcode else "")


def _without_repeated_attempts(message: str) -> str:
    """Returns libpq's message with each refusal once. After a refusal libpq tries again without TLS, and reports both."""
    first_line, *later_lines = message.strip().splitlines() or [""]
    return "\n".join([first_line, *(line for line in later_lines if not line.endswith(first_line))])
