"""A store in a dictionary, with a clock: for tests and the simulator. No threads and no time of its own.

Members have an `InprocStore` each, and one `SharedStore`. It is no kinder than a real store: a plan, asked before every
call, can delay it, refuse it, or lose the request or the answer. It is deterministic as long as clock and plan are.
"""

import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import TypeVar

from pgctl.dcs.leases import LEASE_ENDED
from pgctl.dcs.store import (
    COMPARISON_FAILED,
    NO_GUARD,
    Applied,
    ChangedKeys,
    Item,
    Listener,
    Rejected,
    Snapshot,
    Store,
    held_by,
)
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

T = TypeVar("T")


class CallOutcome(Enum):
    """What becomes of one call."""

    SERVED = "served"
    REFUSED = "refused"  # no connection: certainly not applied
    REQUEST_LOST = "request lost"  # not applied, and the caller cannot know
    REPLY_LOST = "reply lost"  # applied, and the caller cannot know


@dataclass(frozen=True, slots=True)
class Fault:
    """`delay` seconds pass on the caller's clock before the request arrives."""

    outcome: CallOutcome = CallOutcome.SERVED
    delay: Seconds = Seconds(0)


FaultPlan = Callable[[str, str], Fault]
"""(member, method) → what becomes of the call; calls are named as the methods of `store.Store`."""


def no_faults(member: str, verb: str) -> Fault:
    """The plan without faults."""
    return Fault()


@dataclass(frozen=True, slots=True)
class _StoredKey:
    value: str
    revision: Revision
    lease: int | None


@dataclass(frozen=True, slots=True)
class _Lease:
    ttl: Seconds
    deadline: Instant


class SharedStore:
    """What all members see: keys, leases, one revision for all. `plan` may be replaced at any time.

    `listeners` are called with the names of changed keys, within the verb that changed them.
    """

    def __init__(self, clock: Clock, plan: FaultPlan = no_faults) -> None:
        self.clock = clock
        self.plan = plan
        self.revision = Revision(0)
        self.listeners: list[Listener] = []
        self.changing = threading.Condition(threading.RLock())
        self.rows: dict[str, _StoredKey] = {}
        self.leases: dict[int, _Lease] = {}
        self._changes: dict[str, Revision] = {}
        self._locked: dict[str, Instant] = {}
        self._granted = 0

    def values(self) -> Mapping[str, str]:
        """Key → value, as they are now."""
        with self.changing:
            self.expire()
            return {key: row.value for key, row in self.rows.items()}

    def next_deadline(self) -> Instant | None:
        """When the next lease ends, if nothing happens."""
        return min((lease.deadline for lease in self.leases.values()), default=None)

    def with_texts(self, names: frozenset[str]) -> ChangedKeys:
        """These keys with their present values, as a watch reports them."""
        return ChangedKeys(names, {name: row.value for name in names if (row := self.rows.get(name))})

    def changed_since(self, since: Revision) -> frozenset[str]:
        return frozenset(key for key, revision in self._changes.items() if revision > since)

    def grant(self, ttl: Seconds) -> int:
        self._granted += 1
        self.leases[self._granted] = _Lease(ttl, Instant(self.clock.now() + ttl))
        return self._granted

    def extend(self, lease: int, ttl: Seconds) -> None:
        self.leases[lease] = _Lease(ttl, Instant(self.clock.now() + ttl))

    def end_early(self, lease: int, lock_delay: Seconds) -> None:
        """Ends a lease that has time left, as an operator can. Nobody holds its keys again within `lock_delay`, which is
        Consul's way to let a holder that has not heard of it run out; etcd has none.
        """
        with self.changing:
            until = Instant(self.clock.now() + lock_delay)
            self._locked |= {key: until for key, row in self.rows.items() if row.lease == lease}
            self.leases[lease] = _Lease(Seconds(0), self.clock.now())
            self.expire()

    def locked(self, key: str) -> bool:
        """Whether a lock delay keeps the key from being held."""
        return self.clock.now() < self._locked.get(key, 0.0)

    def write(self, key: str, value: str | None, lease: int | None = None) -> Revision:
        """Writes or, with None, removes; returns the new revision."""
        if value is None:
            self.rows.pop(key, None)
        else:
            self.rows[key] = _StoredKey(value, Revision(self.revision + 1), lease)
        self._record([key])
        return self.revision

    def expire(self) -> None:
        """Ends leases whose deadline has passed, in order, and removes their keys."""
        now = self.clock.now()
        for number in sorted(self.leases, key=lambda number: self.leases[number].deadline):
            if self.leases[number].deadline <= now:
                del self.leases[number]
                keys = [key for key, row in self.rows.items() if row.lease == number]
                for key in keys:
                    del self.rows[key]
                if keys:
                    self._record(keys)

    def _record(self, keys: list[str]) -> None:
        self.revision = Revision(self.revision + 1)
        self._changes.update(dict.fromkeys(keys, self.revision))
        for listener in self.listeners:
            listener(self.with_texts(frozenset(keys)))
        self.changing.notify_all()


class InprocStore(Store):
    """One member's access to the shared store."""

    def __init__(self, shared_store: SharedStore, member: str, clock: Clock) -> None:
        """`clock` is the member's own, on which its deadlines count."""
        super().__init__(clock)
        self._shared_store = shared_store
        self._member = member
        self._lease: int | None = None
        self._deadline = Instant(0)
        self._closed = False

    def snapshot(self, *, budget: Seconds) -> Snapshot:
        return self._call("snapshot", budget, self._snapshot)

    def _write(
        self, key: str, value: str | None, expect: Revision | None, ttl: Seconds | None, budget: Seconds
    ) -> Applied | Rejected:
        apply = partial(self._apply_write, key, value, expect, ttl, self._clock.now())
        return self._call("delete" if value is None else "put", budget, apply)

    def _apply_write(
        self, key: str, value: str | None, expect: Revision | None, ttl: Seconds | None, sent: Instant
    ) -> Applied | Rejected:
        if (conflict := self._compare(key, expect)) is not None:
            return conflict
        if ttl is not None:
            if not self._alive():
                self._grant(ttl, sent)
            return Applied(self._shared_store.write(key, value, self._lease), self._deadline)
        gone = value is None and key not in self._shared_store.rows
        return Applied(self._shared_store.revision if gone else self._shared_store.write(key, value))

    def hold(
        self, name: str, *, ttl: Seconds, guard: Mapping[str, Revision] = NO_GUARD, budget: Seconds
    ) -> Applied | Rejected:
        sent = self._clock.now()

        def apply() -> Applied | Rejected:
            row = self._shared_store.rows.get("leader")
            if row is not None and not (self._alive() and row.lease == self._lease and row.value == name):
                return held_by(row.value)
            if row is None and self._shared_store.locked("leader"):
                return Rejected("leader cannot be taken yet: the lock delay has not passed")
            for key, revision in {} if row else guard.items():
                if (conflict := self._compare(key, revision)) is not None:
                    return conflict
            if self._alive():
                self._extend(ttl, sent)
            else:
                self._grant(ttl, sent)
            return Applied(row.revision if row else self._shared_store.write("leader", name, self._lease), self._deadline)

        return self._call("hold", budget, apply)

    def renew(self, *, ttl: Seconds, budget: Seconds) -> Applied | Rejected:
        return self._call("renew", budget, partial(self._apply_renewal, ttl, self._clock.now()))

    def _apply_renewal(self, ttl: Seconds, sent: Instant) -> Applied | Rejected:
        if not self._alive():
            return LEASE_ENDED
        self._extend(ttl, sent)
        return Applied(self._shared_store.revision, self._deadline)

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        """Waits in real time, for tests with threads; a simulator uses `SharedStore.listeners` instead."""
        deadline = self._clock.now() + budget
        while True:
            change = self._call("watch", Seconds(0), partial(self._wait, since, deadline))
            if change is None:
                return
            since, keys = change
            changed(self._shared_store.with_texts(keys))

    def close(self) -> None:
        with self._shared_store.changing:
            self._closed = True
            self._shared_store.changing.notify_all()

    def _wait(self, since: Revision, deadline: float) -> tuple[Revision, frozenset[str]] | None:
        """The next change after `since`; None at `deadline` and on close."""
        shared_store = self._shared_store
        while not self._closed and (now := self._clock.now()) < deadline:
            keys = shared_store.changed_since(since)
            if keys:
                return shared_store.revision, keys
            shared_store.changing.wait(max(0.0, min(deadline, shared_store.next_deadline() or deadline) - now))
            shared_store.expire()
        return None

    def _snapshot(self) -> Snapshot:
        items = {
            key: Item(row.value, row.revision, row.lease is not None and row.lease == self._lease)
            for key, row in self._shared_store.rows.items()
        }
        return Snapshot(items, self._shared_store.revision)

    def _compare(self, key: str, expect: Revision | None) -> Rejected | None:
        row = self._shared_store.rows.get(key)
        if expect is None or expect == (row.revision if row else 0):
            return None
        return COMPARISON_FAILED

    def _alive(self) -> bool:
        return self._lease in self._shared_store.leases

    def _grant(self, ttl: Seconds, sent: Instant) -> None:
        self._lease = self._shared_store.grant(ttl)
        self._deadline = Instant(sent + ttl)

    def _extend(self, ttl: Seconds, sent: Instant) -> None:
        assert self._lease is not None
        self._shared_store.extend(self._lease, ttl)
        self._deadline = Instant(sent + ttl)

    def _call(self, verb: str, budget: Seconds, apply: Callable[[], T]) -> T:
        """Runs `apply` on the shared_store as the plan allows; what is lost costs the caller its whole budget."""
        fault = self._shared_store.plan(self._member, verb)
        reading = verb in ("snapshot", "watch")
        if fault.outcome is CallOutcome.REFUSED:
            raise StoreUnreachable("could not reach the store")
        self._pass(min(fault.delay, budget))
        if (
            fault.outcome is CallOutcome.REQUEST_LOST
            or reading
            and (fault.outcome is CallOutcome.REPLY_LOST or fault.delay > budget)
        ):
            self._pass(budget - fault.delay)
            raise StoreUnreachable("no answer") if reading else OutcomeUnknown("no answer")
        with self._shared_store.changing:
            self._shared_store.expire()
            answer = apply()
        if fault.outcome is CallOutcome.REPLY_LOST or fault.delay > budget:
            self._pass(budget - fault.delay)
            raise OutcomeUnknown("no answer")
        return answer

    def _pass(self, duration: float) -> None:
        if duration > 0:
            self._clock.sleep(Seconds(duration))
