"""Pauses and resumes PgBouncer through its admin console, so that clients wait while the primary moves.

PAUSE lets running transactions end, closes the server connections, and makes new transactions wait. RESUME continues with
new connections. A pause outlives the console connection. Connecting may take long, so the agent connects to all poolers
before it pauses any. Source: pgbouncer(1), "Process controlling commands".
"""

import logging
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from functools import partial

from pgctl.model.settings.poolers import Pooler
from pgctl.model.values.pg_syntax import quoted
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection, queries
from pgctl.postgresql.sql.connection import Connection, NoAnswer, QueryFailed
from pgctl.primitives.errors import ServerError
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_SHARED_PORT_PROBLEM = (
    "so_reuseport is on, and a pause reaches one process of several: switch it off, and give each a port of its own"
)
_ANSWER_TIMEOUT_S = 1.0
"""A pooler has so long to accept a connection or answer a command, because one that is down must not delay a switchover."""
_LOGIN_TIMEOUT_S = 5.0
"""A pooler whose host has answered has so long for the login, and for a resume.

A login costs both sides a TLS handshake and a password's hash. If a busy host gave it up before a pause, clients would see
errors. Before a resume they would stay paused, and new attempts would take the processor from the renewal of the lease.
"""


def pause_and_report(instance: Instance, poolers: Iterable[Pooler], longest: Seconds) -> str:
    """Pauses the poolers. Logs and returns the result for each, and the transactions that took longer than `longest`."""
    problems, has_timed_out = pause(instance, poolers, longest)
    lines = [f"{pooler} not paused ({problem})" if problem else f"{pooler} paused" for pooler, problem in problems.items()]
    if has_timed_out:
        lines.append(f"not waited for longer than {longest:g} s: {_describe_transactions(instance)}")
    log.log(logging.WARNING if has_timed_out or any(problems.values()) else logging.INFO, "poolers: %s", "; ".join(lines))
    return "; ".join(lines)


def _describe_transactions(instance: Instance) -> str:
    try:
        return queries.describe_transactions(instance, instance.after(Seconds(1.0)))
    except ServerError as error:
        return f"unknown ({error})"


def pause(instance: Instance, poolers: Iterable[Pooler], longest: Seconds) -> tuple[dict[Pooler, str], bool]:
    """Pauses the poolers. Returns each one's failure (empty for none), and whether a transaction outlasted `longest`."""
    has_timed_out = False
    with ExitStack() as stack:
        consoles, problems = _open_consoles(instance, poolers, stack)
        # All poolers get the command before any answer is awaited, so that they pause at the same time.
        for pooler, console in consoles:
            console.send_statement(_command("PAUSE", pooler))
        until = instance.after(longest)
        for pooler, console in consoles:
            problems[pooler] = ""
            try:
                console.await_statement(until)
            except NoAnswer:
                has_timed_out = True
            except ServerError as error:
                problems[pooler] = _reason(error)
    return problems, has_timed_out


def _open_consoles(
    instance: Instance, poolers: Iterable[Pooler], stack: ExitStack
) -> tuple[list[tuple[Pooler, Connection]], dict[Pooler, str]]:
    """Logs in to the poolers. Returns the consoles of those that can be paused, and why each other one cannot.

    `stack` closes the connections.
    """
    consoles: list[tuple[Pooler, Connection]] = []
    problems: dict[Pooler, str] = {}
    for pooler in poolers:
        try:
            console = stack.enter_context(_connect(instance, pooler))
            if _shares_port(instance, console):
                problems[pooler] = _SHARED_PORT_PROBLEM
            else:
                consoles.append((pooler, console))
        except ServerError as error:
            problems[pooler] = _reason(error)
    return consoles, problems


class Consoles:
    """Logs in to the poolers while a promotion is under way, so that their clients need not wait for that afterwards."""

    def __init__(self) -> None:
        self._logins: dict[Pooler, Call[Connection]] = {}

    def log_in(self, instance: Instance, poolers: Iterable[Pooler]) -> None:
        """Begins the logins, and does not wait for them."""
        with suppress(RuntimeError):  # no more threads can be started
            self._logins = {pooler: Call(partial(_connect, instance, pooler), "pooler") for pooler in poolers}

    def resume(self, instance: Instance, pooler: Pooler) -> str | None:
        """Resumes the pooler, and returns why that failed, or None. Any thread may call it.

        It uses the connection from `log_in` if that works, and otherwise a new one.
        """
        login = self._logins.pop(pooler, None)
        if login is not None and login.ended.wait(_LOGIN_TIMEOUT_S):
            with suppress(ServerError):
                problem = resume(instance, pooler, login.result())
                if problem is None:
                    return None
        return resume(instance, pooler)


def resume(instance: Instance, pooler: Pooler, prepared: Connection | None = None) -> str | None:
    """Resumes the pooler. Returns why that failed; None if it succeeded, or if the pooler was not paused."""
    try:
        with prepared or _connect(instance, pooler) as console:
            # A prepared connection may lead to a host that has been lost since.
            timeout_s = _ANSWER_TIMEOUT_S if prepared else _LOGIN_TIMEOUT_S
            console.rows(_command("RESUME", pooler), None, instance.after(timeout_s))
        log.info("clients of pooler %s continue", pooler)
    except QueryFailed as error:
        return None if "not paused" in error.message else _reason(error)
    except ServerError as error:
        return _reason(error)
    return None


def _connect(instance: Instance, pooler: Pooler) -> Connection:
    return connection.pooler(instance, pooler, instance.after(_LOGIN_TIMEOUT_S), reach_by=_answer_deadline(instance))


def _shares_port(instance: Instance, console: Connection) -> bool:
    """Returns whether other processes may listen on the same port: RESUME could reach another one than PAUSE did."""
    try:
        return ("so_reuseport", "1") in (row[:2] for row in console.rows("SHOW CONFIG", None, _answer_deadline(instance)))
    except QueryFailed:
        return False


def _answer_deadline(instance: Instance) -> Instant:
    return instance.after(_ANSWER_TIMEOUT_S)


def _command(verb: str, pooler: Pooler) -> str:
    """Returns PAUSE or RESUME for the pooler's database, or for all its databases if none is configured."""
    return f"{verb} {quoted(pooler.database)}" if pooler.database else verb


def _reason(error: ServerError) -> str:
    """Returns the message without the address, which the reader knows."""
    return (error.detail or error.message).rpartition(" failed: ")[2]
