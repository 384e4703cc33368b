"""The holder's side of a lease: which thread may use it, which keys are on it, and until when it can be relied on.

These rules hold for every DCS:

- A deadline counts from before the request was sent, on this host's boot-time clock. A late answer only shortens it.
- A missing answer neither extends nor ends the lease.
- Only one thread at a time puts keys on the lease or moves them. A renewal may run concurrently.
- The leader lock ends with the lease that carries the leader key. A member key may be written on a new lease before the end
  of the old one is noticed. The next renewal then reports that end, and does not count for the old lease.

Every DCS that grants leases of a fixed length uses `GrantedLease`. For another ttl it gets a new lease and writes each of
our keys again on it. The old lease is released when all keys have certainly moved. Until then a key on either is ours.
"""

import contextlib
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Iterator, Mapping
from typing import Generic, NamedTuple, TypeVar

from pgctl.dcs import keys
from pgctl.dcs.client_errors import LeaseGone
from pgctl.dcs.store import ABSENT, NO_GUARD, Applied, Item, Rejected, Store, WriteResult, held_by
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

Id = TypeVar("Id", bound=Hashable)
"""A DCS's id of a lease: a number in etcd, a session in Consul and ZooKeeper."""

LEASE_ENDED = Rejected("the lease has ended")


class LeaseMutex:
    """Lets one thread at a time put keys on a lease, take them off or move them."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._turn = threading.Lock()

    @contextlib.contextmanager
    def exclusive_use(self, budget: Seconds) -> Iterator[Instant]:
        """Waits for the turn; yields the instant at which the budget ends. Raises StoreUnreachable."""
        end = Instant(self._clock.now() + budget)
        if not self._turn.acquire(timeout=max(0.0, budget)):
            raise StoreUnreachable("the lease is busy", detail="another request on it did not end in time")
        try:
            yield end
        finally:
            self._turn.release()


class Grant(NamedTuple, Generic[Id]):
    """One lease that the DCS granted for `ttl`; until `deadline` no other process can hold a key on it."""

    id: Id
    ttl: Seconds
    deadline: Instant


class GrantedLease(LeaseMutex, ABC, Generic[Id]):
    """The lease of one process in a DCS that grants leases of a fixed length."""

    def __init__(self, clock: Clock) -> None:
        super().__init__(clock)
        self._changed = threading.Condition()
        """Held to read or change the grants; notified of each change."""
        self._grants: tuple[Grant[Id], ...] = ()
        """The last is in use. Keys are being moved away from the others."""
        self._leads = False
        """Whether the leader key may be on them."""
        self._lead_lost = False
        """Whether the leader key ended with its lease, and no renewal has reported that yet."""
        self.rewrite: Callable[[Grant[Id], Instant], Mapping[str, Revision]] = lambda grant, end: {}
        """Set by the `Store`: writes all our keys again on that lease, and returns their new revisions."""

    @abstractmethod
    def _grant(self, ttl: Seconds, end: Instant) -> Grant[Id]:
        """Asks the DCS for a new lease. If the answer is lost, the lease expires without keys."""

    @abstractmethod
    def _renew(self, grant: Grant[Id], ttl: Seconds, end: Instant) -> Seconds | None:
        """Renews the lease in the DCS. Returns None if it has ended.

        Otherwise returns for how long no other process can hold its keys, counted from before this call.
        """

    @abstractmethod
    def _give_up(self, lease: Id, end: Instant) -> None:
        """Ends a lease that is no longer needed. Raises nothing: after a failure the lease expires."""

    def _alive(self) -> tuple[Grant[Id], ...]:
        """The grants that have not ended, as far as is known."""
        return self._grants

    def ids(self) -> frozenset[Id]:
        """Leases of this process: a key on one of them is ours."""
        return frozenset(grant.id for grant in self._alive())

    def attach(
        self, write: Callable[[Grant[Id], Instant], WriteResult], *, ttl: Seconds, is_leader_key: bool, budget: Seconds
    ) -> WriteResult:
        """Calls `write`, which puts a key on the lease that it is given. An Applied result gets that lease's deadline.

        With `is_leader_key` the key is the leader key, and the lease is extended to `ttl` from now. Otherwise `ttl` applies only to
        a new lease. If the DCS no longer knows the lease, it is replaced once.
        """
        with self.exclusive_use(budget) as end:
            for _ in range(2):
                grant = self._lease(ttl, end, extend=is_leader_key)
                if is_leader_key:
                    self._leads = True  # set first: the key may be written although the answer is lost
                try:
                    answer = write(grant, end)
                except LeaseGone:
                    self._forget(grant.id)
                else:
                    if is_leader_key:
                        with self._changed:
                            self._leads, self._lead_lost = isinstance(answer, Applied), False
                    return answer._replace(deadline=grant.deadline) if isinstance(answer, Applied) else answer
        raise _new_lease_lost()

    def note_lock_released(self) -> None:
        """Notes that the leader key is released, whether or not the DCS deletes it."""
        with self._changed:
            self._leads = False

    def renew(self, ttl: Seconds, budget: Seconds) -> WriteResult:
        """Extends the lease with its keys. Waits for the turn only when `ttl` has changed."""
        grants = self._alive()
        if self._lead_ended():  # after `_alive`: the loss is recorded before a new grant is in use
            return LEASE_ENDED
        if len(grants) == 1 and grants[0].ttl == ttl:
            return self._prolong(grants[0], ttl, Instant(self._clock.now() + budget))
        if not grants:
            return LEASE_ENDED
        with self.exclusive_use(budget) as end:
            answer = self._extend(ttl, end)
        return LEASE_ENDED if self._lead_ended() else answer

    def _lead_ended(self) -> bool:
        """Whether the leader key was lost with its lease. Returns True once for each loss."""
        with self._changed:
            lost, self._lead_lost = self._lead_lost, False
            self._leads = self._leads and not lost
            return lost

    def _lease(self, ttl: Seconds, end: Instant, *, extend: bool) -> Grant[Id]:
        """Returns the current lease, or a new one if it has ended. `extend` first extends it to `ttl` from now."""
        if (not extend or isinstance(self._extend(ttl, end), Applied)) and (grants := self._alive()):
            return grants[-1]
        return self._begin(ttl, end)

    def _begin(self, ttl: Seconds, end: Instant) -> Grant[Id]:
        """Gets a new grant, which becomes the one in use."""
        if not self._alive():  # its keys have ended with it
            self._lead_lost = self._leads
        grant = self._grant(ttl, end)
        with self._changed:
            self._grants = (*self._grants, grant)
        return grant

    def _extend(self, ttl: Seconds, end: Instant) -> WriteResult:
        grants = self._alive()
        if not grants:
            return LEASE_ENDED
        if grants[-1].ttl != ttl:
            return self._move_all(self._begin(ttl, end), end)
        answer = self._prolong(grants[-1], ttl, end)
        grants = self._alive()
        return self._move_all(grants[-1], end) if isinstance(answer, Applied) and len(grants) > 1 else answer

    def _prolong(self, grant: Grant[Id], ttl: Seconds, end: Instant) -> WriteResult:
        """Renews one grant. If another thread renewed it meanwhile, the later deadline counts."""
        sent = self._clock.now()
        lasting = self._renew(grant, ttl, end)
        if lasting is None:
            self._forget(grant.id)
            return LEASE_ENDED
        deadline = Instant(sent + lasting)
        with self._changed:
            newest = next((known for known in self._grants if known.id == grant.id), None)
            if newest is None:
                return LEASE_ENDED
            if self._in_time(newest):
                prolonged = newest._replace(deadline=max(newest.deadline, deadline))
                self._grants = tuple(prolonged if known is newest else known for known in self._grants)
                self._changed.notify_all()
                return Applied(Revision(0), deadline)
        self._forget(grant.id)
        self._give_up(grant.id, end)
        return LEASE_ENDED

    def _in_time(self, grant: Grant[Id]) -> bool:
        """Whether a renewal that was answered just now still counts."""
        return True

    def _forget(self, lease: Id) -> None:
        """Notes that the DCS no longer knows this lease."""
        with self._changed:
            self._grants = tuple(known for known in self._grants if known.id != lease)
            self._changed.notify_all()

    def _move_all(self, new: Grant[Id], end: Instant) -> WriteResult:
        """Moves all our keys to `new` and releases the other grants. Returns Rejected if no key was left to move."""
        try:
            moved = self.rewrite(new, end)
        except LeaseGone as error:
            self._forget(new.id)  # the old ones are still there, with the keys that have not moved
            raise _new_lease_lost() from error
        self._lead_lost = self._lead_lost or self._leads and keys.LEADER not in moved
        for lease in [grant.id for grant in self._grants if not moved or grant.id != new.id]:
            self._forget(lease)
            self._give_up(lease, end)
        return Applied(max(moved.values()), new.deadline) if moved else LEASE_ENDED


def _new_lease_lost() -> StoreUnreachable:
    return StoreUnreachable("the DCS lost a lease that it had just granted")


class LeasedStore(Store, Generic[Id]):
    """The base class for a DCS that grants leases. It serves one cluster, whose keys are below `base`."""

    def __init__(self, base: str, lease: GrantedLease[Id], clock: Clock) -> None:
        super().__init__(clock)
        self._base = f"{base}/"
        self._lease = lease
        lease.rewrite = self._rewrite

    def renew(self, *, ttl: Seconds, budget: Seconds) -> WriteResult:
        return self._lease.renew(ttl, budget)

    def hold(self, name: str, *, ttl: Seconds, guard: Mapping[str, Revision] = NO_GUARD, budget: Seconds) -> WriteResult:
        def take(grant: Grant[Id], end: Instant) -> WriteResult:
            answer = self._change(grant, keys.LEADER, name, {keys.LEADER: ABSENT, **guard}, end)
            if isinstance(answer, Applied) or (found := self._items(end).get(keys.LEADER)) is None:
                return answer
            return Applied(found.revision) if found.mine and found.value == name else held_by(found.value)

        return self._lease.attach(take, ttl=ttl, is_leader_key=True, budget=budget)

    def _write(
        self, key: str, value: str | None, expect: Revision | None, ttl: Seconds | None, budget: Seconds
    ) -> WriteResult:
        def write(grant: Grant[Id] | None, end: Instant) -> WriteResult:
            return self._change(grant, key, value, {} if expect is None else {key: expect}, end)

        if ttl is not None:
            return self._lease.attach(write, ttl=ttl, is_leader_key=key == keys.LEADER, budget=budget)
        if value is None and key == keys.LEADER:
            self._lease.note_lock_released()
        return write(None, self._end_of_budget(budget))

    @abstractmethod
    def _change(
        self, grant: Grant[Id] | None, key: str, value: str | None, expected: Mapping[str, Revision], end: Instant
    ) -> WriteResult:
        """Writes the key, on `grant` if given, provided that each key of `expected` is at its revision. None deletes it.

        Raises LeaseGone.
        """

    def _rewrite(self, grant: Grant[Id], end: Instant) -> Mapping[str, Revision]:
        """See `GrantedLease.rewrite`. Raises StoreUnreachable if a key has just changed; the next renewal tries again."""
        written = {}
        for key, item in self._items(end).items():
            if item.mine:
                answer = self._change(grant, key, item.value, {key: item.revision}, end)
                if isinstance(answer, Rejected):
                    raise StoreUnreachable("a key could not be put on another lease", detail=answer.reason)
                written[key] = answer.revision
        return written

    def _items(self, end: Instant) -> Mapping[str, Item]:
        return self.snapshot(budget=Seconds(end - self._clock.now())).items
