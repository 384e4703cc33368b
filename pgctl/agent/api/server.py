"""The REST server: one thread accepts clients, limits their number, and resumes each `connection` when its wait is over.

Invariant: clients cannot use up what the agent needs to stay the leader. The server has a few threads of its own, and
connections get at most half of the process's descriptors. If there are too many, the one that has been idle for longest is
closed, so health checks always get through.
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
from pgctl.agent.api.connection import LARGE_AT_ONCE, SLOWEST, Connection
from pgctl.agent.api.handler import ApiOptions, RequestHandler
from pgctl.agent.api.waits import Turns, Wait
from pgctl.agent.api.wire import Wire
from pgctl.agent.shared.handlers import Handlers
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.config.sections import RestSection

log = logging.getLogger(__name__)

_MOST = 400
_SHARE_OF_ONE = 5 / 8
"""The part of all connections that one address may have, so that no client takes all there are."""
_ACCEPTED_AT_ONCE = 8
_NO_ROOM = 0.05
"""Seconds before we try again to accept a connection."""
_PATIENCE = 2.0
"""Seconds that `reload` and `stop` wait for the server's thread."""
_LONGEST_REST = 3600.0


class RestServer:
    """Listens from `start` to `stop`. Other threads reach the server's own only through `_post`."""

    def __init__(
        self, section: RestSection, services: SharedServices, slowest: float = SLOWEST, *, handlers: Handlers = ()
    ) -> None:
        self.handler = RequestHandler(ApiOptions.of(section), services, handlers)
        self.connections: dict[int, Connection] = {}
        """By descriptor."""
        self._clock = services.clock
        self._slowest = slowest
        self._large_bodies = Turns(LARGE_AT_ONCE)
        self._sockets: list[socket.socket] = []
        self._listening: dict[int, socket.socket] = {}
        """`_sockets`, once the server's thread has taken them over."""
        self._context: ssl.SSLContext | None = None
        self._posted: deque[Callable[[], None]] = deque()
        self._posting = threading.Lock()
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="rest", daemon=True)
        self._due = 0.0
        """No wait ends before this."""

    @property
    def ports(self) -> tuple[int, ...]:
        """The ports in use, for a configuration with port 0."""
        return tuple(each.getsockname()[1] for each in self._sockets)

    def start(self) -> None:
        """Listens. Raises ConfigError when an address or a certificate cannot be used."""
        self._listen(self.handler.options.section)

    def reload(self, section: RestSection) -> None:
        """Applies a new section. If the address is the same, its socket stays open, so no client is refused meanwhile.

        Raises ConfigError; then everything stays as it was.
        """
        listener.resolve_names(section)
        self._listen(section)
        self.handler.options = ApiOptions.of(section)

    def stop(self) -> None:
        """Closes everything; clients that wait for a command see their connection end. Harmless twice."""
        if self._thread.is_alive():
            self._post(self._stopped.set)
            self._thread.join(_PATIENCE)

    def _listen(self, section: RestSection) -> None:
        """Existing connections stay. Raises ConfigError; then nothing has changed."""
        last = self.handler.options.section
        context = listener.context(section) if section.certfile else None
        stays = self._sockets and (section.listen_host, section.listen_port) == (last.listen_host, last.listen_port)
        sockets = self._sockets if stays else listener.open_sockets(section)
        self._context = context
        if stays:
            for each in sockets:
                each.listen(listener.backlog(section))
            return
        if not self._sockets:
            self._epoll = select.epoll()
            self._wakeup = Wakeup()
            self._epoll.register(self._wakeup, select.EPOLLIN)
            self.handler.lanes.pool.fill()
            self._thread.start()
        self._sockets = sockets
        done = threading.Event()
        self._post(partial(self._listen_on, sockets))
        self._post(done.set)
        done.wait(_PATIENCE)

    def _post(self, work: Callable[[], None]) -> None:
        """Has the server's thread call `work`. Any thread may post, also after `stop`."""
        with self._posting:
            if not self._stopped.is_set():
                self._posted.append(work)
                self._wakeup.set()

    # --- the server's thread ----------------------------------------------------------------------------------------------

    def _run(self) -> None:
        self.handler.lanes.pool.reserve()
        while not self._stopped.is_set():
            try:
                self._turn()
            except Exception:
                log.exception("an unexpected error in the REST API")
                self._stopped.wait(_NO_ROOM)
        self._listen_on([])
        for connection in tuple(self.connections.values()):
            self._close(connection)
        self.handler.lanes.pool.close()
        self._epoll.close()
        with self._posting:
            self._wakeup.close()

    def _turn(self) -> None:
        for file, events in self._epoll.poll(max(0.0, self._due - self._clock.now())):
            if connection := self.connections.get(file):
                if connection.wait.events:
                    self._advance(connection)
                elif events & (select.EPOLLHUP | select.EPOLLERR):
                    self._close(connection)
            elif file in self._listening:
                self._accept(self._listening[file])
            elif file == self._wakeup.fileno():
                self._wakeup.clear()
        for _ in range(len(self._posted)):
            self._posted.popleft()()
        if (now := self._clock.now()) >= self._due:
            for late in [each for each in self.connections.values() if each.wait.until <= now]:
                self._advance(late, TimeoutError())
            self._due = min((each.wait.until for each in self.connections.values()), default=now + _LONGEST_REST)

    def _listen_on(self, sockets: list[socket.socket]) -> None:
        for file in self._listening:
            self._epoll.unregister(file)
        listener.close(list(self._listening.values()))
        self._listening = {each.fileno(): each for each in sockets}
        for each in sockets:
            each.setblocking(False)
            self._epoll.register(each, select.EPOLLIN)

    def _accept(self, listening: socket.socket) -> None:
        for _ in range(_ACCEPTED_AT_ONCE):
            try:
                accepted, peer = listening.accept()
            except (BlockingIOError, ConnectionError):
                return
            except OSError:  # no descriptor is free
                if not self._close_idlest(list(self.connections.values())):
                    self._stopped.wait(_NO_ROOM)
                return
            self._admit(accepted, str(peer[0]))

    def _admit(self, accepted: socket.socket, peer: str) -> None:
        try:
            self._make_room(peer)
            listener.tune(accepted)
            local = access.on_one_host(peer, str(accepted.getsockname()[0]))
            wire = Wire(accepted, self._context, self._clock)
            accepted = wire.socket
            self._epoll.register(accepted, 0)
        except OSError:  # the client is gone already, or there are no resources for it
            accepted.close()
            return
        connection = Connection(wire, peer, self.handler, self._large_bodies, self._slowest, local=local)
        self.connections[accepted.fileno()] = connection
        self._advance(connection)

    def _make_room(self, peer: str) -> None:
        """Closes connections until one more of this address is within the limits. Raises OSError if none may be closed."""
        most = min(_MOST, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 2)  # read each time: prlimit can change it
        while len(self.connections) >= most * _SHARE_OF_ONE:
            everyone = list(self.connections.values())
            same = [each for each in everyone if each.peer == peer]
            crowd = same if len(same) >= most * _SHARE_OF_ONE else everyone if len(everyone) >= most else None
            if crowd is None:
                return
            if not self._close_idlest(crowd):
                raise ConnectionError("too many connections")

    def _close_idlest(self, crowd: list[Connection]) -> bool:
        """False if each of them waits for the outcome of a change."""
        idlest = min((each for each in crowd if not each.changing), key=lambda each: each.since, default=None)
        if idlest is not None:
            self._close(idlest)
        return idlest is not None

    def _advance(self, connection: Connection, error: Exception | None = None) -> None:
        """Runs a connection up to its next wait."""
        try:
            wait = next(connection.steps) if error is None else connection.steps.throw(error)
            if wait.events != connection.wait.events:
                self._epoll.modify(connection.wire.socket, wait.events)
            connection.wait = wait
            self._due = min(self._due, wait.until)
            if wait.begin is not None:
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
