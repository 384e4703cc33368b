"""Has this host's HAProxy give up the former primary as soon as another member answers as the primary.

Left alone, HAProxy drops a silent server after five seconds, so that a slow agent ends no session. Once another member holds
the leader lock, that patience only keeps clients waiting for answers that never come. The evidence is HAProxy's own health
checks: no DCS is needed, and no old reading of it can cut off a primary. HAProxy logs each new result to a socket, and only
then is it asked.

The commands go to HAProxy's master process, which also reaches the workers that still carry sessions from before a reload.
Source: HAProxy 2.6, Management Guide, sections 9.1, 9.3 and 9.4.

It runs in the `watcher`, which says why it imports so little.
"""

import _socket
import time
from collections import namedtuple
from collections.abc import Collection, Iterator, Sequence

_POLL_INTERVAL_WITHOUT_LOG = 0.1
"""Seconds between two polls if its messages cannot be received."""
_ANSWER_TIMEOUT = 2.0
_BATCH_SIZE = 50
"""Commands in one line, which must fit into HAProxy's buffer."""
_IS_PRIMARY_BY_CHECK_STATUS = {"L7OK": True, "L7OKC": False}
_PRIMARY_BACKENDS = ("primary", "awaited", "pooled")
"""The backends that lead to the primary."""
_CONNECTING_STATES = tuple(f"[{state}," for state in range(8))

Server = namedtuple("Server", ("name", "gets_clients", "is_primary"))
"""A member in the backend `is_primary`.

The last field is what it answered to its last check, or None if that got no answer. The next may be held for many seconds.
"""


def read_servers(statistics: str) -> tuple[Server, ...]:
    """From the answer to `show stat`. A check that is under way has "* " before the last one's result.

    The columns that are read come before any that may contain a comma.
    """
    head, _, body = statistics.removeprefix("# ").partition("\n")
    rows = (dict(zip(head.split(","), line.split(","), strict=False)) for line in body.splitlines())
    return tuple(
        Server(
            row["svname"],
            row["status"].startswith("UP"),
            _IS_PRIMARY_BY_CHECK_STATUS.get(row["check_status"].removeprefix("* ")),
        )
        for row in rows
        if row.get("pxname") == "is_primary" and row.get("check_status")
    )


def read_sessions(answer: str) -> Iterator[tuple[str, dict[str, str]]]:
    """Yields the id and the fields of each session in the answer to `show sess`."""
    for line in answer.splitlines():
        session, _, fields = line.partition(": ")
        if session.startswith("0x"):
            yield session, dict(field.split("=", 1) for field in fields.split() if "=" in field)


def present_primary(servers: Sequence[Server], earlier: Collection[str]) -> str | None:
    """Returns the member whose claim to be the primary counts, or None if there is none or that is in dispute.

    `earlier` are those that were the primary and have not denied it since. The claim of a lost one stands until its held
    check fails, so a new claim goes before theirs: only one member at a time can hold the leader lock.
    """
    claims: list[str] = [each.name for each in servers if each.is_primary and each.gets_clients]
    if len(claims) > 1:
        claims = [name for name in claims if name not in earlier]
    return claims[0] if len(claims) == 1 else None


def stranded_sessions(sessions: str, former: Sequence[str]) -> list[str]:
    """From the answer to `show sess`: the sessions that were led to one of these members as the primary.

    One that is still connecting (a state below 8) is spared: its next attempt finds the new primary, and HAProxy 3.0 would
    leave its client hanging.
    """
    return [
        session
        for session, fields in read_sessions(sessions)
        if fields.get("be") in _PRIMARY_BACKENDS and fields.get("srv") in former
        if not fields.get("scb", "").startswith(_CONNECTING_STATES)
    ]


class CheckResults:
    """Waits for HAProxy's log messages on a UDP port of the loopback. Any local user can send there, so none is read."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._socket: _socket.socket | None = None

    def wait(self, at_most: float) -> bool:
        """Waits at most that many seconds, and returns whether a check may have a new result."""
        if self._socket is None:
            self._listen()
            return True
        self._socket.settimeout(at_most)
        try:
            self._socket.recv(1)
            self._socket.setblocking(False)
            for _ in range(_BATCH_SIZE):  # one poll serves all that have arrived
                self._socket.recv(1)
        except TimeoutError:
            return False
        except BlockingIOError:
            pass
        return True

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()

    def _listen(self) -> None:
        listener = _socket.socket(_socket.AF_INET, _socket.SOCK_DGRAM)
        try:
            listener.bind(("127.0.0.1", self._port))
            self._socket = listener
        except OSError:  # another program has the port
            listener.close()
            time.sleep(_POLL_INTERVAL_WITHOUT_LOG)


class Takeover:
    """`path` is the socket of HAProxy's master process."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._primary: str | None = None
        self._earlier: set[str] = set()

    def poll(self) -> str | None:
        """Returns what was done, if anything. Without the socket HAProxy keeps its own pace."""
        servers = self.servers()
        self._earlier -= {each.name for each in servers if each.is_primary is False}
        primary = present_primary(servers, self._earlier)
        if primary is None:
            return None
        try:
            done = self._drop_others(servers, primary) if primary != self._primary else None
        except OSError:
            return None
        self._primary = primary
        self._earlier.add(primary)
        return done

    def servers(self) -> tuple[Server, ...]:
        """Empty while HAProxy does not answer."""
        try:
            return read_servers(self._ask("@1 show stat is_primary 4 -1"))
        except OSError:
            return ()

    def workers(self) -> list[str]:
        """Their process ids; empty while HAProxy reloads."""
        try:
            processes = [line.split() for line in self._ask("show proc").splitlines()]
        except OSError:
            return []
        return [words[0] for words in processes if words[1:2] == ["worker"] and words[0].isdigit()]

    def sessions(self) -> str:
        """Returns the answers of all workers to `show sess`, or nothing if one of them gives none."""
        try:
            return "".join(self._ask(f"@!{worker} show sess") for worker in self.workers())
        except OSError:
            return ""

    def _drop_others(self, servers: Sequence[Server], primary: str) -> str | None:
        """A member that is marked down returns with its first check that succeeds."""
        others = [each for each in servers if each.name != primary]
        down = [each.name for each in others if each.gets_clients]
        for name in down:
            self._ask(f"@1 set server is_primary/{name} health down")
        closed = 0
        for worker in self.workers():
            sessions = stranded_sessions(self._ask(f"@!{worker} show sess"), [each.name for each in others])
            for start in range(0, len(sessions), _BATCH_SIZE):
                self._ask("; ".join(f"@!{worker} shutdown session {each}" for each in sessions[start : start + _BATCH_SIZE]))
            closed += len(sessions)
        return f"{primary} is the primary, so sessions to the former one were closed" if down or closed else None

    def _ask(self, command: str) -> str:
        master = _socket.socket(_socket.AF_UNIX)
        try:
            master.settimeout(_ANSWER_TIMEOUT)
            master.connect(self._path)
            master.sendall(f"{command}\n".encode())
            master.shutdown(_socket.SHUT_WR)
            return b"".join(iter(lambda: master.recv(65536), b"")).decode(errors="replace")
        finally:
            master.close()
