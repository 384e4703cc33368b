"""Notifies systemd when the agent is ready, reloads and stops. See sd_notify(3)."""

import socket
from collections.abc import Mapping

from pgctl.primitives.units import Instant

READY = "READY=1"
STOPPING = "STOPPING=1"
PROGRESS = "EXTEND_TIMEOUT_USEC=180000000"
"""Restarts the 180 s that the unit allows for a stop."""


def reloading(now: Instant) -> str:
    """Returns the message that starts a reload for Type=notify-reload. READY ends the reload."""
    return f"RELOADING=1\nMONOTONIC_USEC={int(now * 1_000_000)}"


def notify(environment: Mapping[str, str], state: str) -> None:
    """Sends `state` to the service manager, if there is one. A manager that does not listen is no error."""
    address = environment.get("NOTIFY_SOCKET", "")
    if not address.startswith(("/", "@")):
        return
    if address.startswith("@"):  # an abstract socket, whose name begins with a NUL byte
        address = "\0" + address[1:]
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as connection:
            connection.connect(address)
            connection.send(state.encode())
    except OSError:
        pass
