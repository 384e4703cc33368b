"""The lease of one process in Kubernetes. Nothing expires there, so members keep the lease by convention.

The deadline is `ttl` after a moment before the last confirmed write was sent. No other process acquires the leader lock
before that; `observed` has the proof. When the deadline passes, the lease ends for its holder too, even if the leader lock
is still free. The process must acquire it again, and then counts as a new holder.

As with Patroni, the leader key names the holder, the `ttl` and the `renewTime`. Each lease has a token, which is the stamp
of its keys. A leader key with the current lease's token is ours, even if the answer to its write was lost. A renewal is
written on the object's version that was seen to be ours, so it never takes the leader lock back from another member.

Guards in `take`: the server compares only the leader's object. Other objects are read before the write and again after it,
before any member acts on the leader lock. A key that has the same revision both times had it at the instant of the write, so
the result equals that of a transaction. The cost is that a failed attempt may briefly show a leader. It then releases the
leader lock. If it cannot, it reports an unknown outcome, and the guards are compared before the leader lock is used.

Limitation: a process may be killed between the write and the second read, and return within the ttl. It then finds a key
with its name, and does not know that the guards were never compared.

Member keys do not expire. As with Patroni, they last as long as their pods.
"""

import math
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from pgctl.dcs import keys, store
from pgctl.dcs.kubernetes import layout as layouts
from pgctl.dcs.kubernetes import objects
from pgctl.dcs.kubernetes.configmap_claim import ConfigMapClaim
from pgctl.dcs.kubernetes.layout import ObjectMetadata, StoredKey
from pgctl.dcs.kubernetes.objects import KubernetesObjects, ObjectChange
from pgctl.dcs.leases import LEASE_ENDED, Grant, LeaseMutex
from pgctl.dcs.store import Applied, Rejected, WriteResult
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

Subsets = Callable[[Instant], list[object] | None]
"""Given a deadline, returns the subsets for the leader's Endpoints, or None to leave them unchanged."""


@dataclass(frozen=True, slots=True)
class HeldLock:
    """A leader lock that may be ours: a write to acquire it was sent on this `version` of its object (0 if there was none).

    `guard` has the revisions that must be compared again before the leader lock is used.
    """

    name: str
    version: int
    guard: Mapping[str, Revision] | None


class KubernetesLease(LeaseMutex):
    """Kept by renewing the leader key. `claims` is given if the leader lock is on a Lease."""

    def __init__(
        self, kubernetes_objects: KubernetesObjects, clock: Clock, subsets: Subsets, claims: ConfigMapClaim | None
    ) -> None:
        super().__init__(clock)
        self._objects = kubernetes_objects
        self._subsets = subsets
        self._claims = claims
        self._state = threading.RLock()
        self._grant: Grant[str] | None = None
        self._held: HeldLock | None = None

    def granted(self) -> Grant[str] | None:
        """The lease, unless it has ended. The leader lock ends with it."""
        with self._state:
            if self._grant is not None and self._clock.now() >= self._grant.deadline:
                self._grant = self._held = None
            return self._grant

    def granted_or_new(self, ttl: Seconds) -> Grant[str]:
        """The current lease, or a new one that starts now."""
        with self._state:
            self._grant = self.granted() or Grant(self._objects.stamps.token(), ttl, Instant(self._clock.now() + ttl))
            return self._grant

    def owns(self, stored: StoredKey) -> bool:
        """Whether a key, as read, is on the lease."""
        lease = self.granted()
        held = self._held
        leads = held is not None and held.name == stored.value
        return lease is not None and stored.stamp == lease.id and (leads or not stored.lease_record)

    def leader(self) -> str | None:
        """The name under which this process holds the leader lock, as far as is known."""
        return self._held.name if self.granted() and self._held else None

    def forget_lock(self) -> None:
        """Notes that the leader lock is released."""
        self._held = None

    def take(
        self, name: str, ttl: Seconds, guard: Mapping[str, Revision], expect: Revision | None, budget: Seconds
    ) -> WriteResult:
        """As `store.Store.hold`. With `expect`, takes over a leader key of that revision that an earlier process left."""
        with self.exclusive_use(budget) as end:
            self._objects.observed.ttl = ttl
            self._objects.read_cluster(end)
            lease, subsets, sent = self.granted_or_new(ttl)._replace(ttl=ttl), self._subsets(end), self._clock.now()

            def plan(metadata: ObjectMetadata | None) -> Rejected | ObjectChange:
                nonlocal sent
                current = self._objects.key(keys.LEADER)
                compared = self._held.guard if self._held else {}
                if expect:
                    if current is None or current.revision != expect:
                        return store.COMPARISON_FAILED
                elif current is None:
                    if self._claims and (refused := self._claims.claim(name, end)):
                        return refused
                    if not self._unchanged(guard):
                        return store.COMPARISON_FAILED
                    compared = guard
                elif not self.owns(current) or current.value != name:
                    return store.held_by(current.value)
                sent = self._clock.now()
                if current and metadata and not expect:
                    return self._renewal(ttl, subsets)
                return self._taking(name, lease, metadata, subsets, compared)

            outcome = self._objects.write_checked(keys.LEADER, plan, end)
            if isinstance(outcome, Rejected):
                self._forget_refused()
                return outcome
            if not self._may_lead(end):
                return store.COMPARISON_FAILED
            self._extend(lease.id, ttl, sent)
            return Applied(self._objects.layout.stored_keys(outcome)[keys.LEADER].revision, Instant(sent + ttl))

    def renew(self, ttl: Seconds, budget: Seconds) -> WriteResult:
        """Renews the leader lock. A process that does not hold it has nothing to send."""
        sent = self._clock.now()
        end = Instant(sent + budget)
        lease = self.granted()
        if lease is None:
            return LEASE_ENDED
        self._objects.observed.ttl = ttl
        if (held := self._held) is not None:
            subsets = self._subsets(end)

            def plan(metadata: ObjectMetadata | None) -> Rejected | ObjectChange:
                if not self._is_ours():
                    return LEASE_ENDED
                if metadata is None:  # another program removed it: see `observed`
                    return self._taking(held.name, lease._replace(ttl=ttl), None, subsets, held.guard)
                return self._renewal(ttl, subsets)

            if isinstance(self._objects.write_checked(keys.LEADER, plan, end, repeatable=True), Rejected):
                self._forget_refused()
                with self._state:
                    if self._grant is not None and self._grant.id == lease.id and self._held is None:
                        self._grant = None
                return LEASE_ENDED
        self._extend(lease.id, ttl, sent)
        return Applied(Revision(0), Instant(sent + ttl))

    def _is_ours(self) -> bool:
        """Whether the DCS showed the leader lock as ours when it was last read."""
        stored = self._objects.key(keys.LEADER)
        return stored is not None and self.owns(stored)

    def _forget_refused(self) -> None:
        """After a refused write, forgets the leader lock unless the DCS shows it as ours or still may.

        An unanswered write may arrive late. The server compares versions, so it can take effect only while the object has
        the version on which it was sent.
        """
        held = self._held
        metadata = self._objects.observed.metadata(self._objects.layout.object_of(keys.LEADER))
        if held is not None and not self._is_ours() and held.version != (metadata.version if metadata else 0):
            self.forget_lock()

    def _taking(
        self,
        name: str,
        lease: Grant[str],
        metadata: ObjectMetadata | None,
        subsets: list[object] | None,
        guard: Mapping[str, Revision] | None,
    ) -> ObjectChange:
        """Returns the write that acquires the leader lock. It is recorded first, because it may never be answered."""
        self._held = HeldLock(name, metadata.version if metadata else 0, guard)
        before = metadata.annotations if metadata else None
        now = self._objects.stamps.time()
        seconds = math.ceil(lease.ttl)
        return ObjectChange(layouts.acquisition_annotations(name, lease.id, seconds, now, before), subsets=subsets)

    def _renewal(self, ttl: Seconds, subsets: list[object] | None) -> ObjectChange:
        return ObjectChange({"ttl": str(math.ceil(ttl)), "renewTime": self._objects.stamps.time()}, subsets=subsets)

    def _extend(self, token: str, ttl: Seconds, sent: Instant) -> None:
        with self._state:
            if self._grant is None or self._grant.id == token:
                self._grant = Grant(token, ttl, Instant(sent + ttl))

    def _unchanged(self, guard: Mapping[str, Revision]) -> bool:
        found = {key: self._objects.key(key) for key in guard}
        return all((stored.revision if stored else store.ABSENT) == guard[key] for key, stored in found.items())

    def _may_lead(self, end: Instant) -> bool:
        """Checks guards and claim after acquiring the leader lock, and releases it if they fail. Raises OutcomeUnknown."""
        held = self._held
        if held is None or held.guard is None:
            return True

        def give_back(metadata: ObjectMetadata | None) -> Rejected | ObjectChange:
            return objects.removal(self._objects.layout, keys.LEADER) if self._is_ours() else LEASE_ENDED

        try:
            if held.guard:
                self._objects.read_cluster(end)
            if self._unchanged(held.guard) and not (self._claims and self._claims.confirm(held.name, end)):
                if self._is_ours():  # else its write may yet arrive, and the guards change before it
                    self._held = replace(held, guard=None)
                return True
            self._objects.write_checked(keys.LEADER, give_back, end)
        except StoreUnreachable as error:
            raise OutcomeUnknown("it is not known whether leader is held", detail=str(error)) from error
        self._forget_refused()
        return False
