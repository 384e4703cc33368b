"""Makes this host's HAProxy drop the former primary as soon as another member answers as the primary.

By itself, HAProxy drops an unreachable server only after five seconds, so that a slow agent ends no session. Once another
member holds the leader lock, that delay only keeps clients waiting for answers that never come. This module relies on
HAProxy's own health checks: it needs no DCS, so an outdated reading of the DCS cannot disconnect a primary. HAProxy logs
each new result of a check to a socket, and such a message is the signal to ask it for its servers.

The commands go to HAProxy's master process, which also reaches the workers that still carry sessions from before a reload.
Source: HAProxy 2.6, Management Guide, sections 9.1, 9.3 and 9.4.

This code runs in the `watcher`, whose docstring says why it imports so little.
"""

import _socket
import time
from collections import namedtuple
from collections.abc import Collection, Iterator, Sequence

_POLL_INTERVAL_WITHOUT_LOG = 0.1
"""Seconds between two polls of HAProxy if its log messages cannot be received."""
_ANSWER_TIMEOUT = 2.0
_BATCH_SIZE = 50
"""The commands in one line, which must fit into HAProxy's buffer. Also the log messages that are read at once."""
_IS_PRIMARY_BY_CHECK_STATUS = {"L7OK": True, "L7OKC": False}
"""L7OK means that the agent answered 200, and L7OKC that it answered with another status."""
_PRIMARY_BACKENDS = ("primary", "awaited", "pooled")
"""The backends that lead to the primary."""
_CONNECTING_STATES = tuple(f"[{state}," for state in range(8))
"""How the field `scb` of a session begins while HAProxy still connects to the server. State 8 is established."""

Server = namedtuple("Server", ("name", "gets_clients", "is_primary"))
"""A member as a server of HAProxy's backend `is_primary`.

`gets_clients` says whether HAProxy counts it as up. `is_primary` is its answer to the last completed check, or None if it
gave none. That answer can be many seconds old, because the agent holds each check open.
"""


def read_servers(statistics: str) -> tuple[Server, ...]:
    """Parses the servers of the backend `is_primary` from the CSV that `show stat` returns.

    Splitting at commas is enough, because the columns that are read come before any that may contain a comma.
    """
    header, _, body = statistics.removeprefix("# ").partition("\n")
    servers = []
    for line in body.splitlines():
        row = dict(zip(header.split(","), line.split(","), strict=False))
        if row.get("pxname") == "is_primary" and row.get("check_status"):
            last_result = row["check_status"].removeprefix("* ")  # the star means that the next check is under way
            is_primary = _IS_PRIMARY_BY_CHECK_STATUS.get(last_result)
            servers.append(Server(row["svname"], gets_clients=row["status"].startswith("UP"), is_primary=is_primary))
    return tuple(servers)


def read_sessions(answer: str) -> Iterator[tuple[str, dict[str, str]]]:
    """Yields the id and the fields of each session in the answer to `show sess`."""
    for line in answer.splitlines():
        session, _, fields = line.partition(": ")
        if session.startswith("0x"):
            yield session, dict(field.split("=", 1) for field in fields.split() if "=" in field)


def present_primary(servers: Sequence[Server], earlier_primaries: Collection[str]) -> str | None:
    """Returns the member that is the primary by the health checks; None if no member or several claim to be.

    `earlier_primaries` were the primary and have not denied it since. The claim of a lost member stands until its open
    check fails. So a new claim overrides theirs, because only one member at a time can hold the leader lock.
    """
    claimants: list[str] = [server.name for server in servers if server.is_primary and server.gets_clients]
    if len(claimants) > 1:
        claimants = [name for name in claimants if name not in earlier_primaries]
    return claimants[0] if len(claimants) == 1 else None


def stranded_sessions(sessions: str, former_primaries: Sequence[str]) -> list[str]:
    """Returns the ids of the sessions that were led to one of these members as the primary.

    `sessions` is the answer to `show sess`. A session that is still connecting is left out: its next attempt finds the new
    primary, and if it were shut down, HAProxy 3.0 would leave its client hanging.
    """
    session_ids = []
    for session_id, fields in read_sessions(sessions):
        leads_to_former_primary = fields.get("be") in _PRIMARY_BACKENDS and fields.get("srv") in former_primaries
        is_connecting = fields.get("scb", "").startswith(_CONNECTING_STATES)
        if leads_to_former_primary and not is_connecting:
            session_ids.append(session_id)
    return session_ids


class CheckResults:
    """Waits for HAProxy's log messages on a UDP port of the loopback address.

    Any local user can send to that port, so a message only serves as a signal, and its content is ignored.
    """

    def __init__(self, port: int) -> None:
        self._port = port
        self._socket: _socket.socket | None = None

    def wait(self, at_most: float) -> bool:
        """Waits at most that many seconds, and returns whether a check may have a new result."""
        if self._socket is None:
            self._listen()
            return True  # messages may have been missed while nothing listened
        self._socket.settimeout(at_most)
        try:
            self._socket.recv(1)
            self._socket.setblocking(False)
            for _ in range(_BATCH_SIZE):  # one poll serves all that have arrived
                self._socket.recv(1)
        except TimeoutError:
            return False
        except BlockingIOError:
            pass  # no more messages are queued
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
    """Watches HAProxy's health checks, and closes the sessions to a former primary. `path` is HAProxy's master socket."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._primary: str | None = None
        """The primary for which the other members were last dropped."""
        self._earlier_primaries: set[str] = set()
        """The members that were taken for the primary, and whose agents have not answered since that they are not."""

    def poll(self) -> str | None:
        """Drops the other members if there is a new primary, and returns a line for the log if that changed anything.

        If HAProxy's socket does not answer, nothing is done, and HAProxy drops the former primary after its own delay.
        """
        servers = self.servers()
        # False is an agent's denial. None is no answer, as from a lost host, and changes nothing.
        self._earlier_primaries -= {server.name for server in servers if server.is_primary is False}
        primary = present_primary(servers, self._earlier_primaries)
        if primary is None:
            return None
        try:
            message = self._drop_others(servers, primary) if primary != self._primary else None
        except OSError:
            return None  # the new primary is not noted, so the next poll tries again
        self._primary = primary
        self._earlier_primaries.add(primary)
        return message

    def servers(self) -> tuple[Server, ...]:
        """Returns the servers of the backend `is_primary`; none while HAProxy does not answer."""
        try:
            return read_servers(self._ask("@1 show stat is_primary 4 -1"))  # 4: only servers; -1: all of them
        except OSError:
            return ()

    def workers(self) -> list[str]:
        """Returns the process ids of HAProxy's workers; none while HAProxy reloads."""
        try:
            processes = [line.split() for line in self._ask("show proc").splitlines()]
        except OSError:
            return []
        # Each line of `show proc` begins with a process id and its type, such as `1271 worker`.
        return [words[0] for words in processes if words[1:2] == ["worker"] and words[0].isdigit()]

    def sessions(self) -> str:
        """Returns the answers of all workers to `show sess`, or nothing if one of them gives none."""
        try:
            return "".join(self._ask(f"@!{worker} show sess") for worker in self.workers())
        except OSError:
            return ""

    def _drop_others(self, servers: Sequence[Server], primary: str) -> str | None:
        """Marks all members but the primary as down, and closes the sessions that were led to them as the primary.

        A member that is marked as down comes back with its first check that succeeds.
        """
        other_members = [server.name for server in servers if server.name != primary]
        members_to_mark = [server.name for server in servers if server.name != primary and server.gets_clients]
        for name in members_to_mark:
            self._ask(f"@1 set server is_primary/{name} health down")
        closed_count = 0
        for worker in self.workers():
            session_ids = stranded_sessions(self._ask(f"@!{worker} show sess"), other_members)
            for start in range(0, len(session_ids), _BATCH_SIZE):
                batch = session_ids[start : start + _BATCH_SIZE]
                self._ask("; ".join(f"@!{worker} shutdown session {session_id}" for session_id in batch))
            closed_count += len(session_ids)
        if members_to_mark or closed_count:
            return f"{primary} is the primary, so sessions to the former one were closed"
        return None

    def _ask(self, command: str) -> str:
        """Returns HAProxy's answer to a command. The prefix `@1` sends it to the current worker, and `@!PID` to any."""
        master = _socket.socket(_socket.AF_UNIX)
        try:
            master.settimeout(_ANSWER_TIMEOUT)
            master.connect(self._path)
            master.sendall(f"{command}\n".encode())
            master.shutdown(_socket.SHUT_WR)
            return b"".join(iter(lambda: master.recv(65536), b"")).decode(errors="replace")
        finally:
            master.close()
