"""Has this host's HAProxy give up the former primary as soon as another member answers as the primary.

Left alone, HAProxy drops a silent server after five seconds, so that a slow agent ends no session. Once another member holds
the leader lock, that patience only keeps clients waiting for answers that never come. The evidence is HAProxy's own health
checks: no DCS is needed, and no old reading of it can cut off a primary.

The commands go to HAProxy's master process, which also reaches the workers that still carry sessions from before a reload.
Source: HAProxy 2.6, Management Guide, sections 9.1, 9.3 and 9.4.
"""

import csv
import re
import socket
from collections.abc import Sequence
from typing import NamedTuple

from pgctl.primitives.units import Seconds

_STEADY, _ALERT = Seconds(0.5), Seconds(0.05)
"""Between two polls with a primary, and without one. No failover is as fast as the first."""
_ANSWER_WITHIN = 2.0
_AT_ONCE = 50
"""Commands in one line, which must fit into HAProxy's buffer."""


class Server(NamedTuple):
    """A member in the backend `primary`."""

    name: str
    gets_clients: bool
    is_primary: bool
    """Its last check was answered with 200."""


def read_servers(statistics: str) -> tuple[Server, ...]:
    """From the answer to `show stat`. A check that is under way has "* " before the last one's result."""
    rows = csv.DictReader(statistics.removeprefix("# ").splitlines(), restval="")
    return tuple(
        Server(row["svname"], row["status"].startswith("UP"), row["check_status"].removeprefix("* ") == "L7OK")
        for row in rows
        if row.get("pxname") == "primary" and row["check_status"]
    )


def sole_primary(servers: Sequence[Server]) -> str | None:
    """None also while two claim to be the primary: one of them is about to learn better."""
    names = [each.name for each in servers if each.is_primary]
    return names[0] if len(names) == 1 else None


def stranded(sessions: str, former: Sequence[str]) -> list[str]:
    """From the answer to `show sess`: the sessions that were led to one of these members as the primary.

    One that is still connecting (a state below 8) is spared: its next attempt finds the new primary, and HAProxy 3.0 would
    leave its client hanging.
    """
    found = re.findall(r"(?m)^(0x[0-9a-f]+): .* be=(?:primary|pooled) srv=(\S+)(?!\S|.* scb=\[[0-7],)", sessions)
    return [session for session, server in found if server in former]


class Takeover:
    """`path` is the socket of HAProxy's master process."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._primary: str | None = None

    def poll(self) -> tuple[Seconds, str | None]:
        """Returns when to poll again, and what was done, if anything. Without the socket HAProxy keeps its own pace."""
        servers = self.servers()
        primary = sole_primary(servers)
        if primary is None:
            return _ALERT if servers else _STEADY, None
        try:
            done = self._drop_others(servers, primary) if primary != self._primary else None
        except OSError:
            return _STEADY, None
        self._primary = primary
        return _STEADY, done

    def servers(self) -> tuple[Server, ...]:
        """Empty while HAProxy does not answer."""
        try:
            return read_servers(self._ask("@1 show stat primary 4 -1"))
        except OSError:
            return ()

    def workers(self) -> list[str]:
        """Their process ids; empty while HAProxy reloads."""
        try:
            return re.findall(r"(?m)^(\d+)\s+worker\b", self._ask("show proc"))
        except OSError:
            return []

    def _drop_others(self, servers: Sequence[Server], primary: str) -> str | None:
        """A member that is marked down returns with its first check that succeeds."""
        others = [each for each in servers if each.name != primary]
        down = [each.name for each in others if each.gets_clients]
        for name in down:
            self._ask(f"@1 set server primary/{name} health down")
        closed = 0
        for worker in self.workers():
            sessions = stranded(self._ask(f"@!{worker} show sess"), [each.name for each in others])
            for start in range(0, len(sessions), _AT_ONCE):
                self._ask("; ".join(f"@!{worker} shutdown session {each}" for each in sessions[start : start + _AT_ONCE]))
            closed += len(sessions)
        return f"{primary} is the primary, so sessions to the former one were closed" if down or closed else None

    def _ask(self, command: str) -> str:
        with socket.socket(socket.AF_UNIX) as master:
            master.settimeout(_ANSWER_WITHIN)
            master.connect(self._path)
            master.sendall(f"{command}\n".encode())
            master.shutdown(socket.SHUT_WR)
            return b"".join(iter(lambda: master.recv(65536), b"")).decode(errors="replace")
