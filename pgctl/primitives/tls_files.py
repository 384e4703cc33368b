"""TLS contexts from files that are renewed while we run, by being written again, renamed or linked to others.

Open connections keep their context. Each new one asks for the current context, which costs a `stat` of each file.
"""

import logging
import os
import ssl
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import wraps
from typing import Any, Generic, TypeVar

from pgctl.primitives.errors import ConfigError

Context = TypeVar("Context")

log = logging.getLogger(__name__)


def _leaving_no_error(method: Callable[..., Any]) -> Any:
    @wraps(method)
    def call(*arguments: object, **keywords: object) -> object:
        try:
            return method(*arguments, **keywords)
        except OSError as error:
            if error.errno and not isinstance(error, ssl.SSLError):
                with suppress(ssl.SSLError):  # it fails, and empties the queue: Python has no call just for that
                    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).set_ciphers("")
            raise

    return call


class _Socket(ssl.SSLSocket):
    """Keeps the failure of one connection from the others of its thread.

    With OpenSSL 3.5, Python 3.13 leaves a failed system call in the thread's error queue. Every later read that has to wait
    then raises that error again, on any connection, until the thread makes a handshake.
    """

    read = _leaving_no_error(ssl.SSLSocket.read)
    write = _leaving_no_error(ssl.SSLSocket.write)
    send = _leaving_no_error(ssl.SSLSocket.send)
    do_handshake = _leaving_no_error(ssl.SSLSocket.do_handshake)
    unwrap = _leaving_no_error(ssl.SSLSocket.unwrap)


class RenewedContext(Generic[Context]):
    """The context that `load` makes of `files`, made again once one of them has changed.

    Files that cannot be used, such as a new certificate whose key is still the old one, leave the last context in effect.
    """

    def __init__(self, files: Iterable[str], load: Callable[[], Context]) -> None:
        """Empty paths do not count. `load` raises ConfigError, here as well."""
        self._files = tuple(name for name in files if name)
        self._load = load
        self._lock = threading.Lock()
        self._warned = False
        self._state = files_state(self._files)  # before they are read: what changes meanwhile is seen the next time
        self._context = self._read()

    def current(self) -> Context:
        """The context for a new connection; any thread may ask."""
        with self._lock:
            state = files_state(self._files)
            if state != self._state:
                self._state = state
                self._renew()
            return self._context

    def _read(self) -> Context:
        """Python 3.13 refuses CAs without a key usage, as many in use are: with them members would not trust each
        other after an upgrade, and a leader without the DCS would stop.
        """
        context: Any = self._load()
        flags = context.verify_flags
        context.verify_flags = flags & ~type(flags).VERIFY_X509_STRICT
        context.sslsocket_class = _Socket
        return context  # type: ignore[no-any-return]

    def _renew(self) -> None:
        try:
            self._context = self._read()
        except ConfigError as error:
            if not self._warned:
                log.warning("renewed TLS files cannot be used, those read before stay in effect: %s", error)
            self._warned = True
        else:
            log.info("read renewed TLS files  files=%s", ",".join(self._files))
            self._warned = False


def files_state(files: Iterable[str]) -> tuple[object, ...]:
    """What differs once one of the files has changed. Links are followed."""

    def identity(path: str) -> object:
        try:
            status = os.stat(path)
        except OSError:
            return None
        return status.st_ino, status.st_mtime_ns, status.st_size

    return tuple(identity(path) for path in files)
