"""The DCS as one simulated agent reaches it: three or more servers, and a way to each that takes time and loses messages.

The agent's own `Endpoints` divides a request's time among the servers, and repeats what may be repeated. A request that was
sent arrives whether or not its sender still waits, or lives.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, TypeVar

from pgctl.dcs import keys
from pgctl.dcs.client_errors import Refusal
from pgctl.dcs.endpoints import Endpoints
from pgctl.dcs.store import NO_GUARD, Applied, Item, Listener, Snapshot, WriteResult
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import NoReply, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds
from tests.inproc import InprocStore
from tests.sim import scheduler, stored
from tests.sim.scheduler import Event

T = TypeVar("T")
ONE_WAY = (0.0005, 0.01)
"""Seconds that a message takes."""
RESENT_EVERY = 0.5
"""Seconds between two attempts to tell a watch of a change."""
SERVERS = ("dcs1", "dcs2", "dcs3")


class MemberStore(InprocStore):
    """`node` has the faults of the way. `observer` hears what becomes of the leader key."""

    def __init__(self, node: Any, observer: Any) -> None:
        super().__init__(node.world.shared_store, node.name, node.clock)
        self._node = node
        self._world = node.world
        self._observer = observer
        servers = sorted(node.world.voters, key=lambda name: name != node.name) or SERVERS
        self._endpoints = Endpoints("the DCS", servers, node.clock)
        self.renews_cheaply_after_read = node.world.seed % 2 == 1
        """As with etcd, in every other history."""
        self._last_renewal = Instant(0)
        self._old: Snapshot | None = None
        self._old_at = 0.0
        self._leader_row = None
        self._listener: Listener | None = None
        self._untold: frozenset[str] = frozenset()
        self._closing = Event()

    # --- the way --------------------------------------------------------------------------------------------------------

    def _call(self, verb: str, budget: Seconds, apply: Callable[[], T | None]) -> T:
        def apply_unless_full() -> T | Refusal | None:
            is_refused = self._world.dcs_only_reads and verb in ("put", "hold")
            return Refusal("the DCS", "database space exceeded") if is_refused else apply()

        ask = partial(self._ask, apply_unless_full)
        repeatable = verb not in ("put", "delete", "hold")
        answer = self._endpoints.until_answered(ask, self._end_of_budget(budget), repeatable=repeatable)
        if isinstance(answer, Refusal):
            raise answer
        return answer

    def _ask(self, apply: Callable[[], T | None], server: str, timeout: Seconds) -> T:
        """Sends one request to one server. `apply` returns None if the server does not answer it."""
        node, world = self._node, self._world
        answers, answered = [], Event()

        def arrive() -> None:
            if node.cut_from_store or not world.dcs_server_answers(node.name, server):
                return
            with self._shared_store.changing:
                self._shared_store.expire()
                revision = self._shared_store.revision
                answers.append(apply())
            for key in [key for key in node.after_write if key in self._shared_store.changed_since(revision)]:
                node.after_write.pop(key)()
            world.keep_leases()
            lost = node.lose_replies and world.random.random() < node.lose_replies
            if answers[0] is not None and not lost:
                world.in_thread(world.random.uniform(*ONE_WAY), answered.set)

        world.in_thread(world.random.uniform(*ONE_WAY) + node.lateness() + self._slowness(), arrive)
        if not answered.wait(timeout):
            raise NoReply("no answer in time")
        return answers[0]

    def _slowness(self) -> float:
        """Seconds that a slow DCS needs for a request: well within `retry_timeout`, and 0.45 with `setup`'s settings."""
        if not self._node.slow_store:
            return 0.0
        settings = self._node.agent.settings
        return self._node.slow_store * min(settings.ttl / 20, settings.retry_timeout / 4)

    # --- requests -------------------------------------------------------------------------------------------------------

    def _snapshot(self) -> Snapshot:
        """A reading may be `node.stale_for` seconds old, as that of a server that lags. Writes meet what is there."""
        now, fresh = self._world.now, super()._snapshot()
        if self._old is None or now - self._old_at >= self._node.stale_for:
            self._old, self._old_at = fresh, now
            self._leader_row = self._shared_store.rows.get(keys.LEADER)
            return fresh
        mine = {key for key, item in fresh.items.items() if item.mine}
        items = {key: Item(item.value, item.revision, item.mine and key in mine) for key, item in self._old.items.items()}
        return Snapshot(items, self._old.revision)

    def hold(self, name: str, *, ttl: Seconds, guard: Mapping[str, Revision] = NO_GUARD, budget: Seconds) -> WriteResult:
        return self._observer.asks_for_key(partial(super().hold, name, ttl=ttl, guard=guard, budget=budget))

    def _write(
        self, key: str, value: str | None, expect: Revision | None, ttl: Seconds | None, budget: Seconds
    ) -> WriteResult:
        write = partial(super()._write, key, value, expect, ttl, budget)
        return self._observer.asks_for_key(write) if key == keys.LEADER and value is not None else write()

    def _apply_write(
        self, key: str, value: str | None, expect: Revision | None, ttl: Seconds | None, sent: Instant
    ) -> WriteResult:
        releases = key == keys.LEADER and value is None and stored.holder(self._shared_store) == self._member
        result = super()._apply_write(key, value, expect, ttl, sent)
        if releases and isinstance(result, Applied):
            self._observer.released_key(expect)
        return result

    def renew(self, *, ttl: Seconds, budget: Seconds) -> WriteResult:
        """A ttl belongs to a lease, as in etcd. So a late renewal does nothing to a lease of another length."""
        sent, length = self._clock.now(), self._length()

        def apply() -> WriteResult | None:
            if sent < self._last_renewal or self._length() not in (length, ttl, None):
                return None
            self._last_renewal = sent
            return self._apply_renewal(ttl, sent)

        return self._call("renew", budget, apply)

    def leader_lease_until(self, *, budget: Seconds) -> Instant | None:
        """Only etcd can say that. It gives whole seconds."""
        row, sent = self._leader_row, self._clock.now()
        if not self.renews_cheaply_after_read or row is None:
            return None

        def seconds_left() -> int:
            lease = self._shared_store.leases.get(row.lease)
            return 0 if lease is None else int(lease.deadline - self._world.now)

        left = self._call("time to live", budget, seconds_left)
        return Instant(sent + left) if left else None

    def _length(self) -> Seconds | None:
        lease = self._shared_store.leases.get(self._lease or 0)
        return None if lease is None else lease.ttl

    # --- the watch ------------------------------------------------------------------------------------------------------

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        if not self._node.reaches_dcs:
            scheduler.sleep(min(budget, 5.0))
            raise StoreUnreachable("the DCS cannot be watched")
        self._listener = changed
        if missed := self._shared_store.changed_since(since):
            self.changed(missed)
        self._closing.wait(budget)
        self._listener = None

    def changed(self, names: frozenset[str]) -> None:
        """The DCS has changed these keys. A watch whose way is cut hears of it when that heals."""
        if not self._untold:
            self._world.in_thread(self._world.random.uniform(0.001, 0.05), self._tell)
        self._untold |= names

    def _tell(self) -> None:
        if self._listener is not None and not self._node.reaches_dcs:
            self._world.in_thread(RESENT_EVERY, self._tell)
            return
        names, self._untold = self._untold, frozenset()
        if self._listener is not None:
            self._listener(self._shared_store.with_texts(names))

    def close(self) -> None:
        self._closing.set()
