"""Opens, monitors, restarts and closes a connection to ZooKeeper through kazoo. The module `session` sends the requests.

kazoo connects and keeps its session alive in its own threads. A lost connection does not mean an expired session; only the
server can report that (`lost`). kazoo gives up when its credentials are refused or it cannot parse an answer. The session
then lives on at the server, and a new client resumes it by its id and password.

There are three ways to close. To *hang up* drops the socket, and kazoo connects again. To *abandon* stops kazoo for good,
and the session and its keys stay until they expire. To *end* also tells the server to end the session at once.

Only this module uses kazoo's internals, for what kazoo does not offer:

- to learn which timeout the server granted, and why a connection fails;
- to leave an unresponsive server, which kazoo notices only while no request is pending;
- to let a session expire, because kazoo's `stop` would end it and delete its keys;
- to reconnect to the last addresses of the servers while DNS does not answer;
- to have the socket of a failed TLS handshake closed;
- to keep errors in kazoo's thread from being printed.
"""

import contextlib
import logging
import random
import socket
import threading
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from kazoo.client import KazooClient, KazooState
from kazoo.protocol.states import KeeperState
from kazoo.retry import KazooRetry

from pgctl.primitives import resolver
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

_CLOSE_WITHIN = 2.0
_RESOLVE_WITHIN = 0.5
_MIN_CONNECT_TIMEOUT = 2.0
"""The least time that a server gets to answer a new connection."""
_MIN_SILENCE_LIMIT = 0.8
"""The least time without an answer before a server is given up."""
_PINGS_KEPT = 64
"""How many answered pings are remembered. Fewer than that are answered during one renewal."""
_ACCESS_HINT = "Check zookeeper.auth_data, zookeeper.sasl_options and zookeeper.set_acls."
_REASONS = {
    "AuthFailedError": "the credentials are not accepted",
    "NoAuthError": "the user has no right to do that",
    "SessionClosedRequireSaslError": "the server wants SASL",
}
_log = logging.getLogger("kazoo")


class ConnectFailure(NamedTuple):
    """Why an attempt to connect failed. There is a `hint` only if the credentials are the cause."""

    reason: str
    hint: str = ""


_NO_ANSWER = ConnectFailure("the server does not answer")


class ZookeeperConnection:
    """Connects in the background. The server ends an inactive session after `granted_timeout` seconds.

    `timeout` is the session timeout that is asked for. With `reopens`, an expired session is replaced by a new one.
    """

    def __init__(self, options: Mapping[str, Any], timeout: Seconds, clock: Clock, *, reopens: bool) -> None:
        if _log.level == logging.NOTSET:
            _log.setLevel(logging.CRITICAL + 1)  # our own errors report what it would warn of
        self._options = dict(options)
        self._timeout = timeout
        self._clock = clock
        self._reopens = reopens
        self._client_lock = threading.Lock()
        self.connect_failure = _NO_ANSWER
        self.silent_since: Instant | None = None
        """When the oldest unanswered request was sent."""
        self._connected_at = Instant(0)
        """When the last successful attempt to connect began."""
        self._answered_pings: tuple[tuple[Instant, Instant], ...] = ()
        """When each of the last answered pings was sent, and answered."""
        self._last_ping: Any = None
        self._session_id_and_password: tuple[int, bytes] | None = None
        """A new client resumes the session with these."""
        self.granted_timeout = timeout
        self.lost = False
        """Whether the server has reported that the session expired."""
        self.abandoned = False
        """Whether this process has closed the connection permanently."""
        self._id = 0  # not known yet
        self.on_change: Callable[[], None] = lambda: None
        """Called in one of kazoo's threads when the connection or the session is lost or restored."""
        self._start_client()

    @property
    def id(self) -> int:
        """The server's id of the first session, known once there is a connection."""
        self._id = self._id or int(self._client._session_id or 0)
        return self._id

    @property
    def _effective_timeout(self) -> float:
        return min(self._timeout, self.granted_timeout)

    @property
    def connected(self) -> bool:
        return self._connected.is_set()

    @property
    def last_transaction(self) -> int:
        """The last transaction that the server we are connected to had seen with its last answer."""
        return int(self._client.last_zxid or 0)

    def wait_connected(self, end: Instant) -> None:
        """Waits until there is a connection. Raises StoreUnreachable."""
        self._restart_if_given_up()
        connected = self._connected.wait(max(0.0, end - self._clock.now()))
        if self.abandoned:
            raise StoreUnreachable("the session with ZooKeeper was closed")
        if self.lost and not self._reopens:
            raise StoreUnreachable("the session with ZooKeeper has expired")
        if not connected:
            hosts = ", ".join(f"{host}:{port}" for host, port in self._client.hosts)
            raise StoreUnreachable(
                "could not reach ZooKeeper",
                detail=f"could not connect to {hosts}: {self.connect_failure.reason}",
                hint=self.connect_failure.hint,
            )

    def ping(self) -> None:
        """Sends a sign of life, unless the last one is still unanswered. Does not wait.

        kazoo sends its own too rarely, and does not report when. `sync` needs no right, and writes nothing.
        """
        sent = self._clock.now()

        def record_answer(result: Any) -> None:
            if result.successful():
                self._answered_pings = (*self._answered_pings[-_PINGS_KEPT:], (sent, self._clock.now()))

        if self.connected and (self._last_ping is None or self._last_ping.ready()):
            self._last_ping = self._client.sync_async("/")
            self._last_ping.rawlink(record_answer)

    def last_heard(self, *, answered_by: Instant) -> Instant:
        """Returns the latest time at which this process sent something that the server is known to have received.

        That is a ping that was answered no later than `answered_by`, or the start of the last successful connection.
        """
        pings_sent_at = [sent_at for sent_at, answered_at in self._answered_pings if answered_at <= answered_by]
        return max([self._connected_at, *pings_sent_at])

    def note_silence(self, asked_at: Instant) -> None:
        """Notes that a request sent at `asked_at` timed out, and leaves a server that has been silent for too long.

        The limit is an eighth of the session's timeout. A renewal waits longer than that, so one unanswered renewal is
        enough to notice that a server's host is gone. If only one host is configured, the limit is a third of the
        timeout. Connecting again may help even then, because one name may stand for several servers.
        """
        if self.silent_since is None:
            self.silent_since = asked_at
        has_other_hosts = len(self._client.hosts) > 1
        max_silence_s = self._effective_timeout / 8 if has_other_hosts else self._effective_timeout / 3
        if self._clock.now() - self.silent_since >= max(_MIN_SILENCE_LIMIT, max_silence_s):
            self.silent_since = None
            _hang_up(self._client)

    def log_in_with(self, options: Mapping[str, Any]) -> None:
        """Connects again with these credentials and certificates; the session stays."""
        with self._client_lock:
            self._options = dict(options)
            if not self._has_ended_permanently():
                _close_silently(self._client)
                self._start_client()

    def abandon(self) -> None:
        """Closes only the connection, and lets the session and its keys expire. May be called twice."""
        self.abandoned = True
        with self._client_lock:
            self._connected.set()  # ends every wait
            _close_silently(self._client)

    def end(self) -> None:
        """Ends the session, and its keys at once, if the server can be reached; else it expires."""
        if self.lost:  # no session is left to end
            self.abandon()
        self.abandoned = True
        with contextlib.suppress(Exception):
            self._client.stop()
            self._client.close()
        self._connected.set()  # ends every wait

    def _start_client(self) -> None:
        retry = KazooRetry(max_tries=-1, delay=0.1, backoff=2, max_delay=1.0, max_jitter=0.4)
        self._client = KazooClient(
            timeout=self._timeout,
            connection_retry=retry,
            logger=_log,
            client_id=self._session_id_and_password,
            **self._options,
        )
        self._last_ping = None  # a former client may never answer it
        self._client.add_listener(self._on_state_change)
        self._patch_connection(self._client._connection)
        self._connected: threading.Event = self._client.start_async()

    def _restart_if_given_up(self) -> None:
        """Starts a new client if kazoo has given up."""
        with self._client_lock:
            kazoo_thread = self._client._connection._connection_routine
            has_given_up = kazoo_thread is not None and not kazoo_thread.is_alive()
            if self._has_ended_permanently() or not has_given_up:
                return
            _close_silently(self._client)
            self._start_client()

    def _has_ended_permanently(self) -> bool:
        return self.abandoned or (self.lost and not self._reopens)

    def _on_state_change(self, state: str) -> None:
        """Notes an expired session. kazoo also reports LOST when it is stopped or its login fails, which is no expiry."""
        if state == KazooState.LOST and self._client._state == KeeperState.EXPIRED_SESSION:
            self.lost = True
            self._session_id_and_password = None
            if not self._reopens:
                self._client._stopped.set()  # or kazoo would open a new session
        self.on_change()

    def _patch_connection(self, connection: Any) -> None:
        """Wraps kazoo's internals, to record the result of each attempt to connect and to keep its thread quiet."""
        connect = connection._connect
        loop = connection.zk_loop

        def connect_and_record(*arguments: Any) -> Any:
            began_at = self._clock.now()
            try:
                result = connect(*arguments)
            except Exception as error:
                self.connect_failure = ConnectFailure(reason_of(error), hint_for(error))
                raise
            # kazoo sets its read timeout to two thirds of the timeout that the server has granted.
            read_timeout_ms = result[0]
            self.granted_timeout = Seconds(round(read_timeout_ms * 1.5) / 1000)
            self._session_id_and_password = self._client.client_id
            self._connected_at = began_at
            self.connect_failure = _NO_ANSWER
            return result

        def loop_quietly() -> None:
            try:
                loop()
            except Exception as error:  # noqa: BLE001 -- kazoo's parser may raise anything if the peer is not ZooKeeper
                self.connect_failure = ConnectFailure(reason_of(error), hint_for(error))

        connection._connect = connect_and_record
        connection.zk_loop = loop_quietly
        connection._expand_client_hosts = lambda: _resolve_servers(connection.client)
        self._limit_connect_time(connection)

    def _limit_connect_time(self, connection: Any) -> None:
        """Limits the time that one server gets to accept a connection and answer it.

        kazoo would give it the session's whole timeout, so one lost server would cost the lease. A sixth of the timeout
        leaves time to try other servers.
        """
        invoke = connection._invoke
        create = connection.handler.create_connection

        def limited(timeout: float) -> float:
            return min(timeout, max(_MIN_CONNECT_TIMEOUT, self._effective_timeout / 6))

        def invoke_limited(timeout: float, *arguments: Any, **keywords: Any) -> Any:
            return invoke(limited(timeout), *arguments, **keywords)

        def create_limited(*arguments: Any, timeout: float, **keywords: Any) -> Any:
            try:
                return create(*arguments, timeout=limited(timeout), **keywords)
            except OSError as error:
                # kazoo does not close the socket of a failed TLS handshake, and the traceback would keep it open.
                raise error.with_traceback(None)  # noqa: B904 - it is the same error

        connection._invoke = invoke_limited
        connection.handler.create_connection = create_limited


def _resolve_servers(client: Any) -> list[tuple[str, str, int]]:
    """Returns the name, address and port of each server to try. A name without an address is left for the next round."""
    servers: list[tuple[str, str, int]] = []
    for host, port in client.hosts:
        name = host.strip()
        with contextlib.suppress(OSError, UnicodeError):
            servers += [(name, address, port) for address in resolver.addresses(name, _RESOLVE_WITHIN)]
    if client.randomize_hosts:
        random.shuffle(servers)
    return servers


def wait_if_giving_up(client: Any, error: Exception, budget: Seconds) -> None:
    """Waits for the end of kazoo's thread if that has failed a request on its way out.

    Until it has ended, the next request would go to this client in vain, instead of starting a new one.
    """
    connection = client._connection
    thread = connection._connection_routine
    is_wrong_answer = isinstance(error, RuntimeError)  # kazoo reports the answer to another request before it stops
    if thread is not None and (is_wrong_answer or connection.connection_stopped.is_set()):
        thread.join(max(0.0, min(budget, _CLOSE_WITHIN)))


def _close_silently(client: Any) -> None:
    """Stops kazoo's threads and closes its sockets, without ending the session."""
    client._stopped.set()
    _hang_up(client)
    connection = client._connection
    if connection.stop(_CLOSE_WITHIN):
        connection.close()
    client.handler.stop()


def _hang_up(client: Any) -> None:
    """Drops the current connection. kazoo opens another, unless it was stopped."""
    if (server_socket := client._connection._socket) is not None:
        with contextlib.suppress(OSError, ValueError):  # closed already
            server_socket.shutdown(socket.SHUT_RDWR)


def reason_of(error: BaseException) -> str:
    """Describes the innermost cause of an error in a few words. A refusal of credentials counts as the innermost cause."""
    while not hint_for(error) and (inner := error.__cause__ or error.__context__) is not None:
        error = inner
    text = str(getattr(error, "verify_message", "") or getattr(error, "strerror", "") or error)
    class_name = type(error).__name__
    lowercased = text[:1].lower() + text[1:]
    return _REASONS.get(class_name) or lowercased or class_name


def hint_for(error: BaseException) -> str:
    """Returns a hint for an error about credentials; empty for others."""
    if "issing SASL support" in str(error):  # kazoo's "Missing SASL support", with or without the capital
        return "For zookeeper.sasl_options install the library pure-sasl: pip install pure-sasl."
    return _ACCESS_HINT if type(error).__name__ in (*_REASONS, "SASLException", "InvalidACLError") else ""
