"""The REST server: accepts clients, limits their number, and gives each a thread (`connection`).

If there are too many connections, the one that has been idle for longest is closed, so health checks always get through.
"""

import logging
import socket
import ssl
import threading

from pgctl.agent.api import listener
from pgctl.agent.api.connection import SLOWEST, Connection
from pgctl.agent.api.handler import ApiOptions, RequestHandler
from pgctl.agent.shared.services import SharedServices
from pgctl.config.sections import RestSection

log = logging.getLogger(__name__)

_NO_ROOM = 0.1
"""Seconds before we look again whether a connection can be accepted."""
_MOST = 400
_MOST_OF_ONE = 250
"""Connections of one address, so that no client takes all there are."""


class RestServer:
    """Listens from `start` to `stop`."""

    def __init__(self, section: RestSection, services: SharedServices, slowest: float = SLOWEST) -> None:
        self.handler = RequestHandler(ApiOptions.of(section), services)
        self.connections: dict[Connection, None] = {}
        self._slowest = slowest
        self._admitting = threading.Lock()
        self._sockets: list[socket.socket] = []
        self._context: ssl.SSLContext | None = None
        self._stopped = threading.Event()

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
        """Closes everything; clients that wait for a command see their connection end. Harmless twice."""
        self._stopped.set()
        listener.close(self._sockets)
        with self._admitting:
            for connection in self.connections:
                connection.abort()

    def _listen(self, section: RestSection) -> None:
        """Existing connections stay. Raises ConfigError; then nothing has changed."""
        last, context = self.handler.options.section, listener.context(section) if section.certfile else None
        stays = self._sockets and (section.listen_host, section.listen_port) == (last.listen_host, last.listen_port)
        sockets = self._sockets if stays else listener.open_sockets(section)
        self._context = context
        if stays:
            for each in sockets:
                each.listen(listener.backlog(section))
            return
        former, self._sockets = self._sockets, sockets
        listener.close(former)
        for each in sockets:
            threading.Thread(target=self._accept, args=(each,), name="rest", daemon=True).start()

    def _accept(self, listening: socket.socket) -> None:
        """Runs in a thread of its own until the socket is closed."""
        while True:
            try:
                accepted, peer = listening.accept()
            except OSError:
                if listening.fileno() < 0:
                    return
                self._stopped.wait(_NO_ROOM)  # the client is gone already, or no descriptor is free until others go
                continue
            try:
                listener.tune(accepted)
                connection = Connection(accepted, str(peer[0]), self._context, self.handler, self._slowest)
            except OSError:  # the client is gone already
                accepted.close()
                continue
            try:
                self._admit(connection)
                threading.Thread(target=self._serve, args=(connection,), name="rest-client", daemon=True).start()
            except (OSError, RuntimeError):  # there is no room for it
                self._forget(connection)
                accepted.close()

    def _admit(self, connection: Connection) -> None:
        """Counts a connection. If there are too many, in all or from this address, closes the one that has kept us waiting
        longest. Raises OSError if all of them wait for us.
        """
        with self._admitting:
            same = [each for each in self.connections if each.peer == connection.peer]
            crowd = same if len(same) >= _MOST_OF_ONE else self.connections if len(self.connections) >= _MOST else ()
            if crowd:
                oldest = min((each for each in crowd if not each.waits_for_us), key=lambda each: each.since, default=None)
                if oldest is None:
                    raise ConnectionError("too many connections")
                del self.connections[oldest]
                oldest.abort()
            self.connections[connection] = None

    def _serve(self, connection: Connection) -> None:
        try:
            connection.run()
        except Exception:
            log.exception("an unexpected error in the REST API")
        finally:
            self._forget(connection)

    def _forget(self, connection: Connection) -> None:
        with self._admitting:
            self.connections.pop(connection, None)
