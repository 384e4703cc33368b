"""The simulated world: virtual time, one seed, an ordered list of events; servers, links, what clients are told.

Nothing here reads a clock or sleeps. The same seed gives the same history, event by event.
"""

import heapq
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from greenlet import getcurrent

from pgctl.model.documents import cluster_documents
from pgctl.primitives.units import Instant, Seconds, Wall
from tests.inproc import SharedStore
from tests.sim.postgres_model import Server
from tests.sim.record import Event, Record
from tests.sim.replication_model import Replication


class VirtualClock:
    """Time as the world says it is."""

    def __init__(self) -> None:
        self.time = 1000.0

    def now(self) -> Instant:
        return Instant(self.time)

    def wall(self) -> Wall:
        return Wall(1_700_000_000.0 + self.time)

    def sleep(self, duration: Seconds) -> None:
        assert not duration, "nothing may sleep in the simulator"


@dataclass
class World:
    """All there is. `record` is what the checkers see, `story` what a person reads."""

    seed: int
    clock: VirtualClock = field(default_factory=VirtualClock)
    story: list[str] = field(default_factory=list)
    record: Record = field(default_factory=Record)
    servers: dict[str, Server] = field(default_factory=dict)
    nodes: dict[str, Any] = field(default_factory=dict)
    """The hosts of the members, by name."""
    cut_links: set[frozenset[str]] = field(default_factory=set)
    cut_ways: set[tuple[str, str]] = field(default_factory=set)
    foreign_timelines: set[int] = field(default_factory=set)
    """Those that the archive holds, and no member has opened."""
    recovery_targets: dict[tuple[str, int], str] = field(default_factory=dict)
    """By member and timeline, the target of the point-in-time recovery that has begun it (`recovery_model`)."""
    data_to_keep: set[tuple[str, int]] = field(default_factory=set)
    """By member and timeline, the data that a leader has marked before it handed over to recovered ones."""
    slow_steps: list[tuple[float, float]] = field(default_factory=list)
    """From when until when a start or a promotion was drawn to be slow, which no command can foresee."""
    is_never_slow: bool = False
    voters: tuple[str, ...] = ()
    """The hosts on which the DCS runs; empty if it has hosts of its own."""
    witness_lost: bool = False
    dcs_only_reads: bool = False
    questioner: Any = None
    """It asks pgctl about the cluster, if the plan says so (`status_model`)."""
    effects_left: int = 0
    """After so many effects more, whoever does the last of them dies; 0: nobody does."""
    scope: str = "sim"

    def __post_init__(self) -> None:
        self.fleet: list[World] = [self]
        """All clusters of the namespace (`fleet_model`)."""
        self.random = random.Random(self.seed)
        self.shared_store = SharedStore(self.clock)
        self.replication = Replication(self)
        self._heap: list[tuple[float, int, Callable[[], None], bool]] = []
        self._count = 0
        self._expiry = 0.0
        self.main = getcurrent()
        """The greenlet in which events happen. A simulated thread returns to it when it waits."""
        self.processes: list[Any] = []
        self.over = False

    @property
    def now(self) -> float:
        return self.clock.time

    def last_effect(self) -> bool:
        """Counts an effect; whether its doer dies of it."""
        if self.effects_left == 0:
            return False
        self.effects_left -= 1
        return self.effects_left == 0

    def at(self, delay: float, call: Callable[[], None]) -> None:
        self._count += 1
        heapq.heappush(self._heap, (self.clock.time + max(0.0, delay), self._count, call, True))

    def in_thread(self, delay: float, call: Callable[[], None]) -> None:
        """As `at`, for the many events that mostly touch no server. One that does must call `catch_up` first."""
        self._count += 1
        heapq.heappush(self._heap, (self.clock.time + delay, self._count, call, False))

    def catch_up(self) -> None:
        """Lets clients and replication do what has fallen due."""
        if self.clock.time >= self.replication.due:
            self.replication.advance(self.clock.time)

    def run(self, until: float) -> None:
        """Runs events in order up to `until`; what clients and replication did between two of them comes first."""
        heap, clock, background = self._heap, self.clock, self.replication
        while heap and heap[0][0] <= until:
            at, _, call, touches_servers = heapq.heappop(heap)
            if touches_servers and at >= background.due:
                background.advance(at)
            clock.time = at
            call()
        background.advance(until)
        clock.time = until

    def end(self) -> None:
        """Ends all processes. What their threads do as they unwind is no part of the history."""
        for world in self.fleet:
            world.over = True
            world.story = []
            world.record = Record()
        for process in self.processes:
            process.discard()

    def tell(self, line: str) -> None:
        self.story.append(f"{self.now:9.3f}  {line}")

    def note(self, event: Event) -> None:
        self.record.events.append(event)

    def reaches(self, one: str, other: str) -> bool:
        """Whether what `one` sends comes to `other`; a way may be cut in one direction."""
        return self.linked(one, other) and (one, other) not in self.cut_ways

    def named_in_failsafe(self) -> frozenset[str]:
        """Whom `/failsafe` names in truth."""
        row = self.shared_store.rows.get("failsafe")
        return frozenset(cluster_documents.read_failsafe(row.value) or ()) if row is not None else frozenset()

    def linked(self, one: str, other: str) -> bool:
        return not self.cut_links or frozenset((one, other)) not in self.cut_links

    def host_runs(self, name: str) -> bool:
        node = self.nodes.get(name)
        return not self.witness_lost if node is None else node.host_up and not node.server.frozen

    def dcs_server_answers(self, member: str, server: str) -> bool:
        """Whether that member reaches the server of the DCS, and that server a majority."""
        if not self.voters:
            return True
        heard = [name for name in self.voters if self.host_runs(name) and self.linked(server, name)]
        return server in heard and self.linked(member, server) and 2 * len(heard) > len(self.voters)

    # --- the store's own time ---

    def keep_leases(self) -> None:
        """To be called after each verb: leases end on the instant, and not when somebody looks."""
        due = self.shared_store.next_deadline()
        if due is not None and not self.now < self._expiry <= due:
            self._expiry = due
            self.at(due - self.now, self._expire)

    def _expire(self) -> None:
        self.shared_store.values()
        self.keep_leases()
