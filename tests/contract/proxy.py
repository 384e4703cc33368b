"""A TCP proxy on the loopback that is slow, loses answers, or cuts connections: for every store's contract."""

import contextlib
import itertools
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence


class Proxy:
    """Passes bytes between its own `port` and another. What it does to them may be changed at any time."""

    def __init__(self, target: int, address: str = "127.0.0.1", others: Sequence[int] = ()) -> None:
        """With `others`, it is a load balancer: each new connection goes to the next of the ports."""
        self.delay = 0.0
        """Seconds by which each piece is late, in each direction."""
        self.deaf = False
        """Requests arrive; what the server answers is lost, and the connection stays open."""
        self.refuses = False
        """New connections are closed at once."""
        self.sent: list[bytearray] | None = None
        """If it is a list, it gets what clients send on each new connection."""
        self.before_request: Callable[[], None] = lambda: None
        """It is called before each piece that a client sends is passed on."""
        self._targets = itertools.cycle((target, *others))
        self._listener = socket.create_server((address, 0))
        self._open: set[socket.socket] = set()
        threading.Thread(target=self._accept, daemon=True).start()

    @property
    def port(self) -> int:
        return int(self._listener.getsockname()[1])

    def cut(self) -> None:
        """Ends all connections that are open now."""
        for each in tuple(self._open):
            with contextlib.suppress(OSError):  # ended by itself
                each.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        # A thread that waits in accept would keep the socket alive: shutting it down wakes it.
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.cut()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):  # closed
            while True:
                near, _ = self._listener.accept()
                if self.refuses:
                    near.close()
                    continue
                try:
                    far = socket.create_connection(("127.0.0.1", next(self._targets)))
                except OSError:
                    near.close()
                    continue
                near.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)  # its host may go without a word
                for option, value in ((socket.TCP_KEEPIDLE, 20), (socket.TCP_KEEPINTVL, 5), (socket.TCP_KEEPCNT, 3)):
                    near.setsockopt(socket.IPPROTO_TCP, option, value)
                self._open |= {near, far}
                threading.Thread(target=self._carry, args=(near, far), daemon=True).start()

    def _carry(self, near: socket.socket, far: socket.socket) -> None:
        """In both directions, until both have ended."""
        with near, far:
            back = threading.Thread(target=self._pump, args=(far, near, True), daemon=True)
            back.start()
            self._pump(near, far, False)
            back.join()
            self._open -= {near, far}

    def _pump(self, source: socket.socket, target: socket.socket, answers: bool) -> None:
        record = None
        if self.sent is not None and not answers:
            self.sent.append(record := bytearray())
        with contextlib.suppress(OSError):  # cut
            while piece := source.recv(65536):
                if record is not None:
                    record += piece
                if not answers:
                    self.before_request()
                time.sleep(self.delay)
                if not (answers and self.deaf):
                    target.sendall(piece)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def proxy(target: int, *others: int) -> Iterator[Proxy]:
    """A proxy to the port `target`, or to it and the `others` in turn. It is closed at the end."""
    one = Proxy(target, others=others)
    try:
        yield one
    finally:
        one.close()
