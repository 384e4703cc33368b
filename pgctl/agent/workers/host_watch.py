"""Probes whether other members' hosts still answer. `ha.sync.host_loss` chooses the hosts, and draws the conclusions.

A probe is the first half of a TCP handshake, and a refusal is an answer too. So only the host's kernel takes part, and even
a host that is overloaded or runs no agent answers. The handshake is reset in place of its last step, so no program there
sees a connection, or logs one.

A host is *silent* once it has missed too many probes in a row. One that has never answered is not silent, because a firewall
may drop all probes. This member is *isolated* if neither any host nor the DCS answers. A host *lacks its agent* from when it
refuses a probe at an address that used to accept them, until a new agent has listened there for a while.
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
from pgctl.ha.sync.host_loss import PROBE_INTERVAL, RETRY_INTERVAL, Place, Watch
from pgctl.primitives import resolver
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_PROBE_TIMEOUT_S = 0.9
"""Seconds for which a probe stays open. The kernel would repeat it after one."""
_RESOLVE_INTERVAL_S = 30.0
_PROBES_FOR_NEW_AGENT = 12
"""A new agent listens before it has read the DCS and sent its own probes. It gets the time of so many probes for that."""
_ERRNOS_OF_AN_ANSWER = (0, errno.ECONNREFUSED, errno.ECONNRESET)
_NONBLOCKING_STREAM = socket.SOCK_STREAM | socket.SOCK_NONBLOCK
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
"""SO_LINGER, turned on with a timeout of 0, makes `close` send a reset."""


@dataclass
class _Host:
    """This is what the probes have shown of one member's host."""

    places: tuple[Place, ...]
    """These are the host names and ports at which the member's kernel answers."""
    addresses: list[Place] = field(default_factory=list)
    """These are the IP addresses of `places`. The one that answered last comes first."""
    resolving: Call[list[Place]] | None = None
    """This is the DNS lookup under way. The next one begins at `resolve_at`."""
    resolve_at: float = 0.0
    answered: bool = False
    """The host has answered at least once."""
    unanswered: int = 0
    """Probes sent since its last answer."""
    silent: bool = False
    next_probe_at: float = 0.0
    listening: set[Place] = field(default_factory=set)
    """These addresses have accepted a probe. A refusal at any other may come from a firewall."""
    lacks_agent_for: int = 0
    """It counts as lacking its agent until it has accepted so many more probes."""


class _Probe(NamedTuple):
    socket: socket.socket
    host: _Host
    address: Place
    sent_at: Instant


class HostWatch:
    """Probes the hosts in a task. The loop names them through `follow`, and reads `silent` and `without_agent`.

    `wake` is called when `silent` changes. `read_dcs` raises StoreUnreachable. `isolated` is called once each time that this
    member becomes isolated.
    """

    def __init__(
        self, clock: Clock, wake: Callable[[], None], read_dcs: Callable[[Seconds], object], isolated: Callable[[], None]
    ) -> None:
        self._clock = clock
        self._wake = wake
        self._read_dcs = read_dcs
        self._on_isolated = isolated
        self.silent: frozenset[str] = frozenset()
        self.without_agent: frozenset[str] = frozenset()
        self._watch = Watch()
        self._hosts: dict[str, _Host] = {}
        self._probes: dict[int, _Probe] = {}
        self._poll = select.poll()
        self._dcs_check: Call[bool] | None = None
        self._isolation_judged = False

    def follow(self, watch: Watch) -> None:
        """Sets which hosts are probed from now on, and after how many missed probes they count as silent."""
        self._watch = watch

    def task(self, stopped: Callable[[], bool]) -> Task:
        """Returns the task, whose one run lasts for as long as there are hosts to probe."""
        return Task("host watch", partial(self._run, stopped), every=1.0, condition=lambda view: bool(self._watch.hosts))

    def _run(self, stopped: Callable[[], bool]) -> None:
        while (self._watch.hosts or self._hosts) and not stopped():
            self.turn()
        for descriptor in tuple(self._probes):
            self._close(descriptor)

    def turn(self) -> None:
        """Sends the probes that are due, notes silent hosts and isolation, and waits until there is more to do."""
        watch = self._watch
        now = self._clock.now()
        unchanged_hosts = {name: host for name, host in self._hosts.items() if host.places == watch.hosts.get(name)}
        self._hosts = {name: unchanged_hosts.get(name) or _Host(places) for name, places in watch.hosts.items()}
        self._send_due_probes(watch, now)
        self.without_agent = frozenset(name for name, host in self._hosts.items() if host.lacks_agent_for)
        self._note_silence(watch)
        self._note_isolation(watch)
        self._wait_for_next_turn(now)

    def _send_due_probes(self, watch: Watch, now: Instant) -> None:
        for host in self._hosts.values():
            if now >= host.next_probe_at:
                self._refresh_addresses(host, now)
                # Quick retries serve to detect a loss or an isolation soon. Otherwise the usual interval is enough.
                may_show_loss = host.answered and host.unanswered <= 2 * watch.silent_after
                may_show_isolation = 0 < host.unanswered <= watch.isolated_after
                self._send_probe(host, now, retry_soon=may_show_loss or may_show_isolation)

    def _wait_for_next_turn(self, turn_began_at: Instant) -> None:
        """Collects the probes' results until the next probe is due.

        While a host is silent, the first result ends the wait, because it may end that silence.
        """
        while True:
            probe_times = (host.next_probe_at for host in self._hosts.values())
            next_probe_at = min(probe_times, default=turn_began_at + RETRY_INTERVAL)
            has_probe_ended = self._await_probe_results(max(0.0, next_probe_at - self._clock.now()))
            if not has_probe_ended or self.silent:
                return

    def _refresh_addresses(self, host: _Host, now: Instant) -> None:
        """Takes the result of an ended DNS lookup, and begins the next if it is due. A thread does it, so no probe waits."""
        if host.resolving is not None and host.resolving.ended.is_set():
            # If the lookup has failed, the known addresses stay.
            resolved = host.resolving.result() or host.addresses
            host.resolving = None
            last_answered = host.addresses[:1]
            host.addresses = sorted(resolved, key=lambda address: address not in last_answered)  # keeps it in front
        if host.resolving is None and now >= host.resolve_at:
            host.resolve_at = now + _RESOLVE_INTERVAL_S
            with suppress(RuntimeError):  # no more threads can be started
                host.resolving = Call(partial(_resolve_all, host.places), "dns")

    def _send_probe(self, host: _Host, now: Instant, *, retry_soon: bool) -> None:
        """Sends one probe, and schedules the next one in case this gets no answer.

        The first two probes after an answer go to the address that answered. Then the addresses take turns.
        """
        host.next_probe_at = now + (RETRY_INTERVAL if retry_soon else PROBE_INTERVAL)
        if not host.addresses:
            return
        address = host.addresses[max(0, host.unanswered - 1) % len(host.addresses)]
        try:
            probe = _half_open_socket(address)
        except OSError:
            return  # a lack of file descriptors on this host says nothing about that host
        host.unanswered += 1
        self._probes[probe.fileno()] = _Probe(probe, host, address, now)
        self._poll.register(probe, select.POLLOUT)
        if (error := probe.connect_ex(address)) != errno.EINPROGRESS:
            self._finish_probe(probe.fileno(), error)

    def _await_probe_results(self, longest: float) -> bool:
        """Waits for the end of a probe, and returns whether one came in time."""
        ended = self._poll.poll(longest * 1000)
        for descriptor, _ in ended:
            self._finish_probe(descriptor, self._probes[descriptor].socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
        now = self._clock.now()
        for descriptor, probe in list(self._probes.items()):
            if now - probe.sent_at > _PROBE_TIMEOUT_S:
                self._close(descriptor)
        return bool(ended)

    def _finish_probe(self, descriptor: int, error: int) -> None:
        """Closes a probe that has ended with this errno, and records it if the host has answered."""
        probe = self._close(descriptor)
        host = probe.host
        if error in _ERRNOS_OF_AN_ANSWER:
            host.answered = True
            host.unanswered = 0
            host.silent = False
            host.next_probe_at = probe.sent_at + PROBE_INTERVAL
            host.addresses.sort(key=lambda candidate: candidate != probe.address)  # moves this address to the front
        if error == 0:
            host.listening.add(probe.address)
            host.lacks_agent_for = max(0, host.lacks_agent_for - 1)
        elif error == errno.ECONNREFUSED and probe.address in host.listening:
            host.lacks_agent_for = _PROBES_FOR_NEW_AGENT

    def _close(self, descriptor: int) -> _Probe:
        self._poll.unregister(descriptor)
        probe = self._probes.pop(descriptor)
        probe.socket.close()
        return probe

    def _note_silence(self, watch: Watch) -> None:
        """Updates `silent`. A host stays silent until it answers, even if `watch.silent_after` is raised meanwhile."""
        for host in self._hosts.values():
            host.silent = host.silent or (host.answered and host.unanswered > watch.silent_after)
        silent_names = frozenset(name for name, host in self._hosts.items() if host.silent)
        if silent_names != self.silent:
            for name in sorted(silent_names - self.silent):
                log.warning("the host of %s answers no probe", name)
            self.silent = silent_names
            self._wake()

    def _note_isolation(self, watch: Watch) -> None:
        """Begins to read the DCS once no host answers, and reports isolation if that has not succeeded in time.

        There are three states. While some host answers, or `watch.isolated_after` is 0 for "never", there is nothing to
        judge. When all hosts have missed `watch.silent_after` probes, the reading of the DCS begins. At
        `watch.isolated_after` probes its time is up, and isolation is judged once.
        """
        if not watch.isolated_after or not self._hosts or not self._have_all_hosts_missed(watch.silent_after):
            self._dcs_check = None
            self._isolation_judged = False
        elif self._dcs_check is None:
            self._dcs_check = Call(partial(self._is_dcs_reachable, watch), "isolation")
        elif self._have_all_hosts_missed(watch.isolated_after) and not self._isolation_judged:
            self._isolation_judged = True
            has_dcs_answered = self._dcs_check.ended.is_set() and self._dcs_check.result()
            if not has_dcs_answered:
                self._on_isolated()

    def _have_all_hosts_missed(self, probes: int) -> bool:
        """Returns whether every host has missed more than so many probes in a row.

        One that has never answered counts too, because the isolation may have begun before this agent's first probe.
        """
        return all(host.unanswered > probes for host in self._hosts.values())

    def _is_dcs_reachable(self, watch: Watch) -> bool:
        """Reads the DCS, within the time that the probes take from silence to isolation."""
        with suppress(StoreUnreachable):
            self._read_dcs(Seconds((watch.isolated_after - watch.silent_after) * RETRY_INTERVAL))
            return True
        return False


def _resolve_all(places: tuple[Place, ...]) -> list[Place]:
    addresses: list[Place] = []
    for name, port in places:
        with suppress(OSError, UnicodeError):
            addresses += [(address, port) for address in resolver.addresses(name)]
    return addresses


def _half_open_socket(address: Place) -> socket.socket:
    """Returns a socket that holds back the last step of its handshake, and is reset when it is closed.

    Source: tcp(7), socket(7).
    """
    probe = socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET, _NONBLOCKING_STREAM)
    probe.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)  # delays the last ACK
    probe.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
    return probe
