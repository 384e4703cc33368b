"""Keeps a TLS context up to date with its files, which may be rewritten, renamed or relinked while pgctl runs.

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


def _clearing_error_queue(method: Callable[..., Any]) -> Any:
    """Wraps a method of a TLS socket, so that a failed system call leaves nothing in OpenSSL's error queue."""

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
    """A TLS socket whose failure does not affect the other connections of its thread.

    With OpenSSL 3.5, Python 3.13 leaves a failed system call in the thread's error queue. Every later read that has to wait
    then raises that error again, on any connection, until the thread makes a handshake.
    """

    read = _clearing_error_queue(ssl.SSLSocket.read)
    write = _clearing_error_queue(ssl.SSLSocket.write)
    send = _clearing_error_queue(ssl.SSLSocket.send)
    do_handshake = _clearing_error_queue(ssl.SSLSocket.do_handshake)
    unwrap = _clearing_error_queue(ssl.SSLSocket.unwrap)


def adjust(context: Any) -> None:
    """Makes a context use `_Socket`, and turns off the strict verification of Python 3.13.

    Strict verification refuses a CA without the extension keyUsage, and many such CAs are in use. Members would stop
    trusting each other after an upgrade of Python, and a leader in failsafe mode would stop.
    """
    flags = context.verify_flags
    context.verify_flags = flags & ~type(flags).VERIFY_X509_STRICT
    context.sslsocket_class = _Socket


class RenewedContext(Generic[Context]):
    """Holds the context that `load` builds from `files`, and builds it again when one of them has changed.

    Files that cannot be used, such as a new certificate whose key is still the old one, leave the last context in effect.
    """

    def __init__(self, files: Iterable[str], load: Callable[[], Context]) -> None:
        """Builds the first context, and raises the ConfigError of `load` if that fails. Empty paths are ignored."""
        self._files = tuple(name for name in files if name)
        self._load = load
        self._lock = threading.Lock()
        self._warned = False
        self._state = files_state(self._files)  # taken first, so that a change during the read is noticed later
        self._context = self._build_context()

    def current(self) -> Context:
        """Returns the context for a new connection. Any thread may call it."""
        with self._lock:
            state = files_state(self._files)
            if state != self._state:
                self._state = state
                self._renew()
            return self._context

    def _build_context(self) -> Context:
        context = self._load()
        adjust(context)
        return context

    def _renew(self) -> None:
        try:
            self._context = self._build_context()
        except ConfigError as error:
            if not self._warned:
                log.warning("renewed TLS files cannot be used, those read before stay in effect: %s", error)
            self._warned = True
        else:
            log.info("read renewed TLS files  files=%s", ",".join(self._files))
            self._warned = False


def files_state(files: Iterable[str]) -> tuple[object, ...]:
    """Returns a value that changes whenever one of the files does. Links are followed."""

    def identity(path: str) -> object:
        try:
            status = os.stat(path)
        except OSError:
            return None
        return status.st_ino, status.st_mtime_ns, status.st_size

    return tuple(identity(path) for path in files)
