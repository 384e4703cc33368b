"""A name server for Python's own lookups. libpq does not know its name, so it connects only if it is given the address."""

import socket
import threading
import uuid

PATIENCE = 120.0


class Dns:
    """Gives every name `addresses`, or says that there is no such name; while `silent` it answers only `gives_up`."""

    def __init__(self) -> None:
        self.name = f"{uuid.uuid4().hex}.test"
        self.addresses, self.silent, self.gives_up, self.asked = ["127.0.0.1"], False, threading.Event(), 0
        self._real = socket.getaddrinfo

    def __call__(self, host, port, *more, **options):
        if host != self.name:
            return self._real(host, port, *more, **options)
        self.asked += 1
        if self.silent:
            self.gives_up.wait(PATIENCE)
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        if not self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [place for each in self.addresses for place in self._real(each, port, *more, **options)]
