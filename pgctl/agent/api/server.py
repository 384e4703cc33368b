"""The REST server: one thread accepts clients, limits their number, and resumes each `connection` when its wait is over.

Invariant: clients cannot use up what the agent needs to stay the leader. The server has a few threads of its own, and
connections get at most half of the process's descriptors. If there are too many, the one that has been idle for longest is
closed, so health checks always get through.

A connection is a generator (`steps`) that yields a `Wait`: for its socket, for another thread, or until a deadline.
"""

import logging
import resource
import select
import socket
import ssl
import threading
from collections import deque
from collections.abc import Callable
from functools import partial

from pgctl.agent.api import access, listener
from pgctl.agent.api.connection import MAX_LARGE_BODIES, Connection
from pgctl.agent.api.handler import ApiOptions, RequestHandler
from pgctl.agent.api.waits import Turns, Wait
from pgctl.agent.api.wire import Wire
from pgctl.agent.shared.handlers import Handlers
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.config.sections import RestSection

log = logging.getLogger(__name__)

_MAX_CONNECTIONS = 400
_MAX_SHARE_PER_ADDRESS = 5 / 8
"""The part of all connections that one address may have, so that no client takes all there are."""
_ACCEPTED_AT_ONCE = 8
"""After accepting so many clients, the thread serves the open connections before it accepts more."""
_RETRY_PAUSE_S = 0.05
"""The thread pauses this long when no descriptor is free, or after an unexpected error."""
_THREAD_TIMEOUT_S = 2.0
"""Seconds that `reload` and `stop` wait for the server's thread."""
_MAX_POLL_WAIT_S = 3600.0


class RestServer:
    """Serves the REST API from `start` to `stop`. Other threads pass work to the server's thread only through `_post`."""

    def __init__(self, section: RestSection, services: SharedServices, *, handlers: Handlers = ()) -> None:
        self.handler = RequestHandler(ApiOptions.of(section), services, handlers)
        self.connections: dict[int, Connection] = {}
        """These are the open connections, by file descriptor."""
        self._clock = services.clock
        self._large_bodies = Turns(MAX_LARGE_BODIES)
        self._sockets: list[socket.socket] = []
        self._listening: dict[int, socket.socket] = {}
        """`_sockets`, once the server's thread has taken them over."""
        self._context: ssl.SSLContext | None = None
        self._posted: deque[Callable[[], None]] = deque()
        self._post_lock = threading.Lock()
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="rest", daemon=True)
        self._next_deadline = 0.0
        """No connection's wait times out before this time."""

    @property
    def ports(self) -> tuple[int, ...]:
        """The ports in use, for a configuration with port 0."""
        return tuple(listening.getsockname()[1] for listening in self._sockets)

    def start(self) -> None:
        """Listens. Raises ConfigError when an address or a certificate cannot be used."""
        self._listen(self.handler.options.section)

    def reload(self, section: RestSection) -> None:
        """Applies a new section. If the address is the same, its socket stays open, so no client is refused meanwhile.

        Raises ConfigError; then everything stays as it was.
        """
        listener.resolve_names(section)
        options = ApiOptions.of(section)
        self._listen(section)
        self.handler.options = options

    def stop(self) -> None:
        """Closes everything; clients that wait for a command see their connection end. Harmless twice."""
        if self._thread.is_alive():
            self._post(self._stopped.set)
            self._thread.join(_THREAD_TIMEOUT_S)

    def _listen(self, section: RestSection) -> None:
        """Listens as the section says, and starts the server's thread the first time. Existing connections stay open.

        Raises ConfigError, and then nothing has changed.
        """
        previous = self.handler.options.section
        context = listener.tls_context(section) if section.certfile else None
        is_same_address = (section.listen_host, section.listen_port) == (previous.listen_host, previous.listen_port)
        keeps_sockets = bool(self._sockets) and is_same_address
        sockets = self._sockets if keeps_sockets else listener.open_sockets(section)
        self._context = context
        if keeps_sockets:
            for listening in sockets:
                listening.listen(listener.backlog(section))
            return
        if not self._sockets:  # this is the first call
            self._start_thread()
        self._sockets = sockets
        done = threading.Event()
        self._post(partial(self._listen_on, sockets))
        self._post(done.set)
        done.wait(_THREAD_TIMEOUT_S)

    def _start_thread(self) -> None:
        self._epoll = select.epoll()
        self._wakeup = Wakeup()
        self._epoll.register(self._wakeup, select.EPOLLIN)
        self.handler.lanes.pool.fill()
        self._thread.start()

    def _post(self, work: Callable[[], None]) -> None:
        """Has the server's thread call `work`. Any thread may post, also after `stop`."""
        with self._post_lock:
            if not self._stopped.is_set():
                self._posted.append(work)
                self._wakeup.set()

    # --- the server's thread ----------------------------------------------------------------------------------------------

    def _run(self) -> None:
        self.handler.lanes.pool.reserve()
        while not self._stopped.is_set():
            try:
                self._serve_events()
            except Exception:
                log.exception("an unexpected error in the REST API")
                self._stopped.wait(_RETRY_PAUSE_S)
        self._listen_on([])
        for connection in tuple(self.connections.values()):
            self._close(connection)
        self.handler.lanes.pool.close()
        self._epoll.close()
        with self._post_lock:
            self._wakeup.close()

    def _serve_events(self) -> None:
        """Waits for epoll once, and then serves ready sockets, posted work, and connections that have timed out."""
        for descriptor, events in self._epoll.poll(max(0.0, self._next_deadline - self._clock.now())):
            self._serve_descriptor(descriptor, events)
        # Work that is posted meanwhile waits for the next round.
        for _ in range(len(self._posted)):
            self._posted.popleft()()
        self._time_out_overdue_connections()

    def _serve_descriptor(self, descriptor: int, events: int) -> None:
        """Handles epoll's events for a connection, a listening socket or the wakeup."""
        if connection := self.connections.get(descriptor):
            waits_for_socket = bool(connection.wait.events)  # otherwise it waits for another thread
            is_client_gone = bool(events & (select.EPOLLHUP | select.EPOLLERR))
            if waits_for_socket:
                self._advance(connection)
            elif is_client_gone:
                self._close(connection)
        elif descriptor in self._listening:
            self._accept(self._listening[descriptor])
        elif descriptor == self._wakeup.fileno():
            self._wakeup.clear()

    def _time_out_overdue_connections(self) -> None:
        """Raises TimeoutError in each connection whose wait has passed its deadline, and finds the next deadline."""
        now = self._clock.now()
        if now < self._next_deadline:
            return
        overdue = [connection for connection in self.connections.values() if connection.wait.until <= now]
        for connection in overdue:
            self._advance(connection, TimeoutError())
        deadlines = (connection.wait.until for connection in self.connections.values())
        self._next_deadline = min(deadlines, default=now + _MAX_POLL_WAIT_S)

    def _listen_on(self, sockets: list[socket.socket]) -> None:
        """Closes the present listening sockets, and accepts clients on `sockets` instead."""
        for descriptor in self._listening:
            self._epoll.unregister(descriptor)
        listener.close(list(self._listening.values()))
        self._listening = {listening.fileno(): listening for listening in sockets}
        for listening in sockets:
            listening.setblocking(False)
            self._epoll.register(listening, select.EPOLLIN)

    def _accept(self, listening: socket.socket) -> None:
        """Accepts the waiting clients. If no descriptor is free, it closes an idle connection for the next attempt."""
        for _ in range(_ACCEPTED_AT_ONCE):
            try:
                accepted, peer = listening.accept()
            except (BlockingIOError, ConnectionError):
                return
            except OSError:  # no descriptor is free
                if not self._close_idlest(list(self.connections.values())):
                    self._stopped.wait(_RETRY_PAUSE_S)
                return
            self._admit(accepted, str(peer[0]))

    def _admit(self, accepted: socket.socket, peer: str) -> None:
        """Makes a connection of an accepted socket and begins to serve it, or else closes the socket."""
        try:
            self._free_connection_slot(peer)
            listener.set_tcp_options(accepted)
            local = access.on_one_host(peer, str(accepted.getsockname()[0]))
            wire = Wire(accepted, self._context, self._clock)
            accepted = wire.socket
            self._epoll.register(accepted, 0)
        except OSError:  # the client is gone already, or there are no resources for it
            accepted.close()
            return
        connection = Connection(wire, peer, self.handler, self._large_bodies, local=local)
        self.connections[accepted.fileno()] = connection
        self._advance(connection)

    def _free_connection_slot(self, peer: str) -> None:
        """Closes connections until one more of this address is within the limits. Raises OSError if none may be closed."""
        descriptor_limit, _hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)  # read each time: prlimit can change it
        max_connections = min(_MAX_CONNECTIONS, descriptor_limit // 2)
        max_per_address = max_connections * _MAX_SHARE_PER_ADDRESS
        # With fewer connections than one address may have, neither limit can be reached.
        while len(self.connections) >= max_per_address:
            all_connections = list(self.connections.values())
            connections_of_peer = [connection for connection in all_connections if connection.peer == peer]
            if len(connections_of_peer) >= max_per_address:
                over_limit = connections_of_peer
            elif len(all_connections) >= max_connections:
                over_limit = all_connections
            else:
                return
            if not self._close_idlest(over_limit):
                raise ConnectionError("too many connections")

    def _close_idlest(self, connections: list[Connection]) -> bool:
        """Closes the connection that has been idle for longest. Returns False if each waits for the reply to a command."""
        idlest = min(
            (connection for connection in connections if not connection.awaits_command),
            key=lambda connection: connection.idle_since,
            default=None,
        )
        if idlest is not None:
            self._close(idlest)
        return idlest is not None

    def _advance(self, connection: Connection, error: Exception | None = None) -> None:
        """Runs a connection up to its next wait, after raising `error` in it if there is one. Closes it at its end."""
        try:
            wait = next(connection.steps) if error is None else connection.steps.throw(error)
            if wait.events != connection.wait.events:
                self._epoll.modify(connection.wire.socket, wait.events)
            connection.wait = wait
            self._next_deadline = min(self._next_deadline, wait.until)
            if wait.begin is not None:
                # Another thread ends this wait, by posting the resumption to the server's thread.
                wait.begin(partial(self._post, partial(self._resume, connection, wait)))
        except StopIteration:
            self._close(connection)
        except Exception:
            log.exception("an unexpected error ended a connection to the REST API")
            self._close(connection)

    def _resume(self, connection: Connection, wait: Wait) -> None:
        if connection.wait is wait:  # else that wait is over
            self._advance(connection)

    def _close(self, connection: Connection) -> None:
        with connection.wire.socket as closing:
            del self.connections[closing.fileno()]
            self._epoll.unregister(closing)  # a child that is being started may keep it open for a moment
        connection.close()
