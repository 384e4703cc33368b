"""The REST server: one thread with an event loop, which accepts clients and limits their number.

If there are too many connections, the one that has been idle longest is closed, so health checks always get through.
"""

import asyncio
import logging
import socket
import ssl
import threading
from concurrent import futures

from uvicorn import Config

from pgctl.agent.api import listener
from pgctl.agent.api.application import Application
from pgctl.agent.api.connection import SLOWEST, Connection
from pgctl.agent.api.handler import ApiOptions, RequestHandler
from pgctl.agent.shared.services import SharedServices
from pgctl.config.sections import RestSection
from pgctl.tls_files import RenewedContext

_AT_ONCE = 32
"""Connections that are accepted before the loop serves the others again."""
_NO_ROOM = 0.1
"""Seconds before we look again whether a connection can be accepted."""
_MOST = 400
_MOST_OF_ONE = 250
"""Connections of one address, so that no client takes all there are."""


class RestServer:
    """Listens from `start` to `stop`."""

    def __init__(self, section: RestSection, services: SharedServices, slowest: float = SLOWEST) -> None:
        self.handler = RequestHandler(ApiOptions.of(section), services)
        self.connections: dict[Connection, asyncio.Task[None]] = {}
        self._slowest = slowest
        self._sockets: list[socket.socket] = []
        self._tls: RenewedContext[ssl.SSLContext] | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        # Without proxy_headers=False uvicorn would believe X-Forwarded-For.
        self._config = Config(
            Application(self.handler),
            http=Connection,
            ws="none",
            lifespan="off",
            proxy_headers=False,
            log_config=None,
            access_log=False,
        )
        logging.getLogger("uvicorn.error").disabled = True  # it reports clients that leave; `Application` logs real errors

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
        self._listen(section)
        self.handler.options = ApiOptions.of(section)

    def stop(self) -> None:
        """Closes everything. Clients that wait for a command see their connection end. It may be called twice."""
        loop, self._loop = self._loop, None
        if loop is not None:
            asyncio.run_coroutine_threadsafe(self._end(), loop)
            self._thread.join(SLOWEST)

    def _listen(self, section: RestSection) -> None:
        """Existing connections stay. Raises ConfigError; then nothing has changed."""
        last, tls = self.handler.options.section, listener.tls(section) if section.certfile else None
        stays = self._sockets and (section.listen_host, section.listen_port) == (last.listen_host, last.listen_port)
        sockets = self._sockets if stays else listener.open_sockets(section)
        self._tls = tls
        if stays:
            for each in sockets:
                each.listen(listener.backlog(section))
            return
        if self._loop is None:
            self._loop = asyncio.new_event_loop()
            self._thread = threading.Thread(target=_run, args=(self._loop,), name="rest", daemon=True)
            self._thread.start()
        futures.wait([asyncio.run_coroutine_threadsafe(self._accept_on(sockets), self._loop)], SLOWEST)

    # --- in the thread of the event loop ----------------------------------------------------------------------------------

    async def _accept_on(self, sockets: list[socket.socket]) -> None:
        """Replaces the listening sockets."""
        for each in self._sockets:
            asyncio.get_running_loop().remove_reader(each)
            each.close()
        self._sockets = sockets
        for each in sockets:
            each.setblocking(False)
            self._watch(each)

    async def _end(self) -> None:
        await self._accept_on([])
        for task in self.connections.values():
            task.cancel()
        asyncio.get_running_loop().stop()

    def _watch(self, listening: socket.socket) -> None:
        if listening in self._sockets:
            asyncio.get_running_loop().add_reader(listening, self._accept, listening)

    def _accept(self, listening: socket.socket) -> None:
        """Accepts here and not in uvicorn, so that a connection counts before its TLS handshake."""
        for _ in range(_AT_ONCE):
            try:
                accepted, peer = listening.accept()
            except BlockingIOError:
                return
            except OSError:  # the client is gone already, or no descriptor is free
                asyncio.get_running_loop().remove_reader(listening)
                asyncio.get_running_loop().call_later(_NO_ROOM, self._watch, listening)
                return
            try:
                self._admit(accepted, str(peer[0]))
            except OSError:  # the client is gone already, or there is no room for it
                accepted.close()

    def _admit(self, accepted: socket.socket, peer: str) -> None:
        """Starts to serve a client. Raises OSError."""
        listener.tune(accepted)
        connection = Connection(self._config, accepted, peer, self._slowest)
        self._make_room(peer)

        def forget(_: object) -> None:
            self.connections.pop(connection, None)
            accepted.close()

        self.connections[connection] = asyncio.create_task(connection.run(self._tls.current() if self._tls else None))
        self.connections[connection].add_done_callback(forget)

    def _make_room(self, peer: str) -> None:
        """If there are too many connections, in all or from this address, closes the one that has kept us waiting longest.

        Raises OSError if all of them wait for us.
        """
        same = [each for each in self.connections if each.peer == peer]
        crowd = same if len(same) >= _MOST_OF_ONE else self.connections if len(self.connections) >= _MOST else ()
        if crowd:
            oldest = min((each for each in crowd if not each.waits_for_us), key=lambda each: each.since, default=None)
            if oldest is None:
                raise ConnectionError("too many connections")
            self.connections.pop(oldest).cancel()


def _run(loop: asyncio.AbstractEventLoop) -> None:
    """Runs the loop until it is stopped. The runner then ends the tasks that are left, and closes the loop."""
    with asyncio.Runner(loop_factory=lambda: loop):
        loop.run_forever()
