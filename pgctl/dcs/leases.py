"""Keeps track of this process's lease: which thread may use it, which keys are on it, and until when it can be relied on.

These rules hold for every DCS:

- A deadline counts from before the request was sent, on this host's boot-time clock. A late answer only shortens it.
- A missing answer neither extends nor ends the lease.
- Only one thread at a time puts keys on the lease or moves them. A renewal may run concurrently.
- The leader lock ends with the lease that carries the leader key. A member key may be written on a new lease before the end
  of the old one is noticed. The next renewal then reports that the lease has ended, although the new one is alive.

Every DCS that grants leases of a fixed length uses `GrantedLease`. Each lease that the DCS hands out is a *grant*. When the
ttl changes, the process gets a new grant and writes each of its keys again on it. The old grant is released when all keys
have certainly moved. Until then a key on either is ours.
"""

import contextlib
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Iterator, Mapping
from typing import Generic, NamedTuple, TypeVar

from pgctl.dcs import keys
from pgctl.dcs.client_errors import LeaseGone
from pgctl.dcs.store import ABSENT, NO_GUARD, NO_REVISION, Applied, Item, Rejected, Store, WriteResult, held_by
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

Id = TypeVar("Id", bound=Hashable)
"""A DCS's id of a lease: a number in etcd, a session in Consul and ZooKeeper."""

LEASE_ENDED = Rejected("the lease has ended")
_ATTACH_ATTEMPTS = 2
"""A key is tried on the current lease and, if the DCS no longer knows that one, on a new lease."""


class LeaseMutex:
    """Lets one thread at a time put keys on a lease, take them off or move them."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._mutex = threading.Lock()

    @contextlib.contextmanager
    def exclusive_use(self, budget: Seconds) -> Iterator[Instant]:
        """Waits until no other thread uses the lease, and yields the end of the budget. Raises StoreUnreachable."""
        end = Instant(self._clock.now() + budget)
        if not self._mutex.acquire(timeout=max(0.0, budget)):
            raise StoreUnreachable("the lease is busy", detail="another request on it did not end in time")
        try:
            yield end
        finally:
            self._mutex.release()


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
        self._may_hold_leader_lock = False
        """Whether the leader key may be on one of the grants."""
        self._has_unreported_lock_loss = False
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

    def _live_grants(self) -> tuple[Grant[Id], ...]:
        """Returns the grants that have not ended, as far as is known."""
        return self._grants

    def ids(self) -> frozenset[Id]:
        """Returns the ids of this process's live grants. A key on one of them is ours."""
        return frozenset(grant.id for grant in self._live_grants())

    def attach(
        self, write: Callable[[Grant[Id], Instant], WriteResult], *, ttl: Seconds, is_leader_key: bool, budget: Seconds
    ) -> WriteResult:
        """Calls `write`, which puts a key on the lease that it is given. An Applied result gets that lease's deadline.

        For the leader key, the lease is first extended to `ttl` from now. For any other key, `ttl` applies only to a new
        lease. If the DCS no longer knows the lease, it is replaced once.
        """
        with self.exclusive_use(budget) as end:
            for _ in range(_ATTACH_ATTEMPTS):
                grant = self._usable_grant(ttl, end, extend=is_leader_key)
                if is_leader_key:
                    self._may_hold_leader_lock = True  # set first: the key may be written although the answer is lost
                try:
                    result = write(grant, end)
                except LeaseGone:
                    self._forget(grant.id)
                    continue
                if is_leader_key:
                    with self._changed:
                        self._may_hold_leader_lock = isinstance(result, Applied)
                        self._has_unreported_lock_loss = False
                return result._replace(deadline=grant.deadline) if isinstance(result, Applied) else result
        raise _new_lease_lost_error()

    def note_lock_released(self) -> None:
        """Notes that the leader key is released, whether or not the DCS deletes it."""
        with self._changed:
            self._may_hold_leader_lock = False

    def renew(self, ttl: Seconds, budget: Seconds) -> WriteResult:
        """Extends the lease with its keys. Returns LEASE_ENDED if there is no lease, or the leader key has been lost.

        Usually there is one grant, of this `ttl`, which is renewed at once. Otherwise keys must move to another grant, and
        the call waits for exclusive use of the lease.
        """
        grants = self._live_grants()
        # The grants are read first. Another thread notes a loss before it adds a grant, so no loss can be missed this way.
        if self._consume_lock_loss():
            return LEASE_ENDED
        if len(grants) == 1 and grants[0].ttl == ttl:
            return self._renew_grant(grants[0], ttl, Instant(self._clock.now() + budget))
        if not grants:
            return LEASE_ENDED
        with self.exclusive_use(budget) as end:
            result = self._extend(ttl, end)
        return LEASE_ENDED if self._consume_lock_loss() else result

    def _consume_lock_loss(self) -> bool:
        """Returns whether the leader key was lost with its lease, and clears that note: each loss is reported once."""
        with self._changed:
            was_lost = self._has_unreported_lock_loss
            self._has_unreported_lock_loss = False
            self._may_hold_leader_lock = self._may_hold_leader_lock and not was_lost
            return was_lost

    def _usable_grant(self, ttl: Seconds, end: Instant, *, extend: bool) -> Grant[Id]:
        """Returns the current grant, or a new one if it has ended. `extend` first extends it to `ttl` from now."""
        has_ended = extend and not isinstance(self._extend(ttl, end), Applied)
        if not has_ended and (grants := self._live_grants()):
            return grants[-1]
        return self._add_grant(ttl, end)

    def _add_grant(self, ttl: Seconds, end: Instant) -> Grant[Id]:
        """Gets a new grant, which becomes the one in use."""
        if not self._live_grants():  # all keys have ended with the earlier grants
            self._has_unreported_lock_loss = self._may_hold_leader_lock
        grant = self._grant(ttl, end)
        with self._changed:
            self._grants = (*self._grants, grant)
        return grant

    def _extend(self, ttl: Seconds, end: Instant) -> WriteResult:
        """Extends the lease to `ttl` from now. It moves the keys if the ttl is new, or an earlier move was interrupted."""
        grants = self._live_grants()
        if not grants:
            return LEASE_ENDED
        if grants[-1].ttl != ttl:
            return self._move_keys(self._add_grant(ttl, end), end)
        result = self._renew_grant(grants[-1], ttl, end)
        grants = self._live_grants()
        is_move_unfinished = len(grants) > 1
        if isinstance(result, Applied) and is_move_unfinished:
            return self._move_keys(grants[-1], end)
        return result

    def _renew_grant(self, grant: Grant[Id], ttl: Seconds, end: Instant) -> WriteResult:
        """Renews one grant. If another thread renewed it meanwhile, the later deadline counts."""
        sent_at = self._clock.now()
        valid_s = self._renew(grant, ttl, end)
        if valid_s is None:
            self._forget(grant.id)
            return LEASE_ENDED
        deadline = Instant(sent_at + valid_s)
        with self._changed:
            current = next((known for known in self._grants if known.id == grant.id), None)
            if current is None:
                return LEASE_ENDED
            if self._is_renewal_in_time(current):
                renewed = current._replace(deadline=max(current.deadline, deadline))
                self._grants = tuple(renewed if known is current else known for known in self._grants)
                self._changed.notify_all()
                return Applied(NO_REVISION, deadline)
        self._forget(grant.id)  # the answer came too late to count
        self._give_up(grant.id, end)
        return LEASE_ENDED

    def _is_renewal_in_time(self, grant: Grant[Id]) -> bool:
        """Returns whether a renewal that was answered just now extends the grant. A subclass may refuse a late answer."""
        return True

    def _forget(self, lease: Id) -> None:
        """Drops the grant of this lease, which has ended or is being given up."""
        with self._changed:
            self._grants = tuple(known for known in self._grants if known.id != lease)
            self._changed.notify_all()

    def _move_keys(self, new_grant: Grant[Id], end: Instant) -> WriteResult:
        """Moves all our keys to `new_grant` and releases the other grants. Returns Rejected if no key was left to move."""
        try:
            moved_revisions = self.rewrite(new_grant, end)
        except LeaseGone as error:
            self._forget(new_grant.id)  # the old ones are still there, with the keys that have not moved
            raise _new_lease_lost_error() from error
        is_lock_missing = self._may_hold_leader_lock and keys.LEADER not in moved_revisions
        self._has_unreported_lock_loss = self._has_unreported_lock_loss or is_lock_missing
        # The older grants are empty now. If no key was moved, the new grant is empty too.
        grants_without_keys = [grant.id for grant in self._grants if not moved_revisions or grant.id != new_grant.id]
        for lease in grants_without_keys:
            self._forget(lease)
            self._give_up(lease, end)
        return Applied(max(moved_revisions.values()), new_grant.deadline) if moved_revisions else LEASE_ENDED


def _new_lease_lost_error() -> StoreUnreachable:
    return StoreUnreachable("the DCS lost a lease that it had just granted")


class LeasedStore(Store, Generic[Id]):
    """The base class for a DCS that grants leases. It serves one cluster, whose keys are below `base`."""

    def __init__(self, base: str, lease: GrantedLease[Id], clock: Clock) -> None:
        super().__init__(clock)
        self._base = f"{base}/"
        self._lease = lease
        lease.rewrite = self._rewrite_keys

    def renew(self, *, ttl: Seconds, budget: Seconds) -> WriteResult:
        return self._lease.renew(ttl, budget)

    def hold(self, name: str, *, ttl: Seconds, guard: Mapping[str, Revision] = NO_GUARD, budget: Seconds) -> WriteResult:
        def acquire(grant: Grant[Id], end: Instant) -> WriteResult:
            result = self._write_key(grant, keys.LEADER, name, {keys.LEADER: ABSENT, **guard}, end)
            if isinstance(result, Applied):
                return result
            # The write was rejected: a guard has changed, or the leader key exists, perhaps from an earlier call of ours.
            leader = self._read_items(end).get(keys.LEADER)
            if leader is None:
                return result
            is_already_ours = leader.mine and leader.value == name
            return Applied(leader.revision) if is_already_ours else held_by(leader.value)

        return self._lease.attach(acquire, ttl=ttl, is_leader_key=True, budget=budget)

    def _write(
        self, key: str, value: str | None, expect: Revision | None, ttl: Seconds | None, budget: Seconds
    ) -> WriteResult:
        def write(grant: Grant[Id] | None, end: Instant) -> WriteResult:
            expected_revisions = {} if expect is None else {key: expect}
            return self._write_key(grant, key, value, expected_revisions, end)

        if ttl is not None:
            return self._lease.attach(write, ttl=ttl, is_leader_key=key == keys.LEADER, budget=budget)
        if value is None and key == keys.LEADER:
            self._lease.note_lock_released()
        return write(grant=None, end=self._end_of_budget(budget))

    @abstractmethod
    def _write_key(
        self, grant: Grant[Id] | None, key: str, value: str | None, expected: Mapping[str, Revision], end: Instant
    ) -> WriteResult:
        """Writes the key, or deletes it if `value` is None, provided that each key of `expected` is at its revision.

        With a `grant` the key is put on that lease. Raises LeaseGone.
        """

    def _rewrite_keys(self, grant: Grant[Id], end: Instant) -> Mapping[str, Revision]:
        """Writes all our keys again on `grant`, and returns their new revisions.

        Raises StoreUnreachable if a key has just changed; the next renewal tries again.
        """
        new_revisions = {}
        for key, item in self._read_items(end).items():
            if item.mine:
                result = self._write_key(grant, key, item.value, {key: item.revision}, end)
                if isinstance(result, Rejected):
                    raise StoreUnreachable("a key could not be put on another lease", detail=result.reason)
                new_revisions[key] = result.revision
        return new_revisions

    def _read_items(self, end: Instant) -> Mapping[str, Item]:
        return self.snapshot(budget=Seconds(end - self._clock.now())).items
