"""The task that probes whether other hosts still answer, as `ha.sync.host_loss` asks. It decides nothing else.

A probe is the first half of a TCP handshake, and a refusal is an answer too. So only a kernel takes part: a host that is
overloaded answers, and one without an agent. The handshake is reset in place of its last step, so no program there sees a
connection, or logs one.

A host that has never answered is not silent: a firewall may drop all probes.
"""

import errno
import logging
import select
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from pgctl.agent.shared.tasks import Task
from pgctl.ha.sync.host_loss import CALM, HASTY, Place, Watch
from pgctl.primitives import resolver
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_ANSWER_WITHIN = 0.9
"""Seconds for which a probe stays open. The kernel would repeat it after one."""
_RESOLVE_EVERY = 30.0
_ANSWERS = (0, errno.ECONNREFUSED, errno.ECONNRESET)
_NONBLOCKING_STREAM = socket.SOCK_STREAM | socket.SOCK_NONBLOCK
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)


@dataclass
class _Host:
    places: tuple[Place, ...]
    addresses: list[Place] = field(default_factory=list)
    """Those of `places`, the one that answered last first."""
    resolving: Call[list[Place]] | None = None
    resolve_at: float = 0.0
    answered: bool = False
    unanswered: int = 0
    """Probes sent since its last answer."""
    silent: bool = False
    due: float = 0.0


class _Probe(NamedTuple):
    socket: socket.socket
    host: _Host
    address: Place
    sent: Instant


class HostWatch:
    """The loop calls `follow`, and reads `silent`. `wake` is called when that changes.

    `read_dcs` raises StoreUnreachable. `isolated` is called once when neither it nor any host answers.
    """

    def __init__(
        self, clock: Clock, wake: Callable[[], None], read_dcs: Callable[[Seconds], object], isolated: Callable[[], None]
    ) -> None:
        self._clock = clock
        self._wake = wake
        self._read_dcs = read_dcs
        self._isolated = isolated
        self.silent: frozenset[str] = frozenset()
        self._watch = Watch()
        self._hosts: dict[str, _Host] = {}
        self._probes: dict[int, _Probe] = {}
        self._poll = select.poll()
        self._dcs_answers: Call[bool] | None = None
        self._isolation_judged = False

    def follow(self, watch: Watch) -> None:
        """Probes as that says from now on."""
        self._watch = watch

    def task(self, stopped: Callable[[], bool]) -> Task:
        """Returns the task, whose one run lasts for as long as there are hosts to probe."""
        return Task("host watch", partial(self._run, stopped), every=1.0, condition=lambda view: bool(self._watch.hosts))

    def _run(self, stopped: Callable[[], bool]) -> None:
        while (self._watch.hosts or self._hosts) and not stopped():
            self.turn()
        for file in tuple(self._probes):
            self._close(file)

    def turn(self) -> None:
        """Sends the probes that are due, judges, and waits until there is more to send or to judge."""
        watch = self._watch
        now = self._clock.now()
        kept = {name: host for name, host in self._hosts.items() if host.places == watch.hosts.get(name)}
        self._hosts = {name: kept.get(name) or _Host(places) for name, places in watch.hosts.items()}
        for host in self._hosts.values():
            if now >= host.due:
                self._resolve(host, now)
                self._send(host, now, calm=not host.answered or host.unanswered > 2 * watch.silent_after)
        self._note_silence(watch)
        self._note_isolation(watch)
        is_answered = True
        while is_answered:  # while no host is silent, an answer leaves nothing to judge
            due = min((host.due for host in self._hosts.values()), default=now + HASTY)
            is_answered = self._collect(max(0.0, due - self._clock.now())) and not self.silent

    def _resolve(self, host: _Host, now: Instant) -> None:
        """Looks names up beside the probes, which DNS must not delay."""
        if host.resolving is not None and host.resolving.ended.is_set():
            found, host.resolving = host.resolving.result() or host.addresses, None
            host.addresses = sorted(found, key=lambda address: address not in host.addresses[:1])
        if host.resolving is None and now >= host.resolve_at:
            host.resolve_at = now + _RESOLVE_EVERY
            with suppress(RuntimeError):  # no more threads can be started
                host.resolving = Call(partial(_addresses, host.places), "dns")

    def _send(self, host: _Host, now: Instant, *, calm: bool) -> None:
        host.due = now + (CALM if calm else HASTY)
        if not host.addresses:
            return
        address = host.addresses[max(0, host.unanswered - 1) % len(host.addresses)]
        try:
            probe = _half_open(address)
        except OSError:
            return  # a lack of files here says nothing about that host
        host.unanswered += 1
        self._probes[probe.fileno()] = _Probe(probe, host, address, now)
        self._poll.register(probe, select.POLLOUT)
        if (error := probe.connect_ex(address)) != errno.EINPROGRESS:
            self._end(probe.fileno(), error)

    def _collect(self, longest: float) -> bool:
        """Waits for the end of a probe, and returns whether one came in time."""
        ended = self._poll.poll(longest * 1000)
        for file, _ in ended:
            self._end(file, self._probes[file].socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
        now = self._clock.now()
        for file in [file for file, probe in self._probes.items() if now - probe.sent > _ANSWER_WITHIN]:
            self._close(file)
        return bool(ended)

    def _end(self, file: int, error: int) -> None:
        _, host, address, sent = self._close(file)
        if error in _ANSWERS:
            host.answered, host.unanswered, host.silent, host.due = True, 0, False, sent + CALM
            host.addresses.sort(key=lambda each: each != address)

    def _close(self, file: int) -> _Probe:
        self._poll.unregister(file)
        probe = self._probes.pop(file)
        probe.socket.close()
        return probe

    def _note_silence(self, watch: Watch) -> None:
        """A host stays silent until it answers, also if the limit changes."""
        for host in self._hosts.values():
            host.silent = host.silent or (host.answered and host.unanswered > watch.silent_after)
        found = frozenset(name for name, host in self._hosts.items() if host.silent)
        if found != self.silent:
            for name in sorted(found - self.silent):
                log.warning("the host of %s answers no probe", name)
            self.silent = found
            self._wake()

    def _note_isolation(self, watch: Watch) -> None:
        """Asks the DCS once all hosts are silent, and judges once for each such time."""
        if not watch.isolated_after or not self._hosts or not self._all_missed(watch.silent_after):
            self._dcs_answers, self._isolation_judged = None, False
        elif self._dcs_answers is None:
            self._dcs_answers = Call(partial(self._dcs_in_reach, watch), "isolation")
        elif self._all_missed(watch.isolated_after) and not self._isolation_judged:
            self._isolation_judged = True
            if not (self._dcs_answers.ended.is_set() and self._dcs_answers.result()):
                self._isolated()

    def _all_missed(self, probes: int) -> bool:
        return bool(self.silent) and all(host.unanswered > probes for host in self._hosts.values())

    def _dcs_in_reach(self, watch: Watch) -> bool:
        with suppress(StoreUnreachable):
            self._read_dcs(Seconds((watch.isolated_after - watch.silent_after) * HASTY))
            return True
        return False


def _addresses(places: tuple[Place, ...]) -> list[Place]:
    found: list[Place] = []
    for name, port in places:
        with suppress(OSError, UnicodeError):
            found += [(address, port) for address in resolver.addresses(name)]
    return found


def _half_open(address: Place) -> socket.socket:
    """A socket that holds back the last step of its handshake, and is reset when it is closed. Source: tcp(7), socket(7)."""
    probe = socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET, _NONBLOCKING_STREAM)
    probe.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
    probe.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
    return probe
