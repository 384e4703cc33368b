"""The lease of one process in Kubernetes. Nothing expires there, so each member times the lease itself.

The deadline is `ttl` after a moment before the last confirmed write was sent. No other process acquires the leader lock
before that; the module `observed` has the proof. When the deadline passes, the lease ends for its holder too, even if no
other member has taken the leader lock. The process must acquire it again, and then counts as a new holder.

As with Patroni, the leader key names the holder, the `ttl` and the `renewTime`. Each lease has a unique id, which is
written beside each of its keys as their *stamp*. A leader key with the current lease's stamp is ours, even if the answer to
its write was lost. A renewal is written on the object's version that was seen to be ours, so it never takes the leader lock
back from another member.

*Guards* are other keys that must be unchanged for `acquire` to succeed. The API server compares only the leader's object. So
the guards are read before the write and again after it, before any member acts on the leader lock. A key that has the same
revision both times had it at the instant of the write, so the result equals that of a transaction. The cost is that a failed
attempt may briefly show a leader. The process then releases the leader lock. If it cannot, it reports an unknown outcome,
and the guards are compared before the leader lock is used.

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
"""Given a deadline, returns the `subsets` (addresses and ports) for the leader's Endpoints, or None to leave them alone."""


@dataclass(frozen=True, slots=True)
class HeldLock:
    """A leader lock that may be ours: a write to acquire it was sent on this `version` of its object (0 if there was none).

    `unconfirmed_guard` has the revisions that must be compared again before the leader lock is used. It is None once they
    have been.
    """

    name: str
    version: int
    unconfirmed_guard: Mapping[str, Revision] | None


class KubernetesLease(LeaseMutex):
    """A lease that exists only in this process, and that the leader extends by renewing the leader key.

    If the leader lock is on a Lease object, `configmap_claim` keeps members that use ConfigMaps from taking it.
    """

    def __init__(
        self,
        kubernetes_objects: KubernetesObjects,
        clock: Clock,
        read_subsets: Subsets,
        configmap_claim: ConfigMapClaim | None,
    ) -> None:
        super().__init__(clock)
        self._objects = kubernetes_objects
        self._read_subsets = read_subsets
        self._configmap_claim = configmap_claim
        self._state_lock = threading.RLock()
        self._grant: Grant[str] | None = None
        self._leader_lock: HeldLock | None = None

    def current_grant(self) -> Grant[str] | None:
        """Returns the lease, unless it has ended. The leader lock ends with it."""
        with self._state_lock:
            if self._grant is not None and self._clock.now() >= self._grant.deadline:
                self._grant = None
                self._leader_lock = None
            return self._grant

    def current_or_new_grant(self, ttl: Seconds) -> Grant[str]:
        """Returns the current lease, or a new one that starts now."""
        with self._state_lock:
            self._grant = self.current_grant() or Grant(self._objects.stamps.token(), ttl, Instant(self._clock.now() + ttl))
            return self._grant

    def owns(self, stored: StoredKey) -> bool:
        """Returns whether a key, as read, is on the lease: it has the lease's stamp, and a leader key also has our name."""
        lease = self.current_grant()
        held = self._leader_lock
        if lease is None or stored.stamp != lease.id:
            return False
        is_leader_key = bool(stored.lease_record)
        return not is_leader_key or (held is not None and held.name == stored.value)

    def leader_name(self) -> str | None:
        """Returns the name under which this process holds the leader lock, as far as is known."""
        return self._leader_lock.name if self.current_grant() and self._leader_lock else None

    def forget_lock(self) -> None:
        """Notes that the leader lock is released."""
        self._leader_lock = None

    def acquire(
        self, name: str, ttl: Seconds, guard: Mapping[str, Revision], take_over: Revision | None, budget: Seconds
    ) -> WriteResult:
        """Acquires the leader lock for the member `name`: reads the cluster, writes the leader key, and rechecks `guard`.

        There are four cases:

        - With `take_over`, a leader key of that revision, which an earlier process left, is taken over. `guard` is not used.
        - A free leader lock is taken if every key of `guard` is at its revision.
        - A leader lock that is ours already is renewed, so the call may be repeated.
        - Any other leader lock is another member's, and the result is Rejected.
        """
        with self.exclusive_use(budget) as end:
            self._objects.observed.ttl = ttl  # used for a leader key that does not state its own
            self._objects.read_cluster(end)
            lease = self.current_or_new_grant(ttl)._replace(ttl=ttl)
            subsets = self._read_subsets(end)
            sent_at = self._clock.now()

            def plan_acquisition(metadata: ObjectMetadata | None) -> Rejected | ObjectChange:
                """Decides what to write on the leader's object. It is called again if that object has changed meanwhile."""
                nonlocal sent_at
                leader_key = self._objects.key(keys.LEADER)
                # If an earlier attempt has left its guards unconfirmed, they still have to be compared.
                earlier_guard = self._leader_lock.unconfirmed_guard if self._leader_lock else {}
                if rejection := self._reject_acquisition(name, leader_key, guard, take_over, end):
                    return rejection
                sent_at = self._clock.now()  # the deadline counts from the last attempt to write
                if take_over:
                    return self._prepare_acquisition(name, lease, metadata, subsets, earlier_guard)
                if leader_key is None:  # the leader lock is free
                    return self._prepare_acquisition(name, lease, metadata, subsets, guard)
                if metadata is None:  # the leader lock is ours, but another program has deleted its object
                    return self._prepare_acquisition(name, lease, metadata, subsets, earlier_guard)
                return self._renewal_change(ttl, subsets)

            outcome = self._objects.write_checked(keys.LEADER, plan_acquisition, end)
            if isinstance(outcome, Rejected):
                self._forget_lock_if_refused()
                return outcome
            if not self._confirm_acquisition(end):
                return store.COMPARISON_FAILED
            self._extend(lease.id, ttl, sent_at)
            return Applied(self._objects.layout.stored_keys(outcome)[keys.LEADER].revision, Instant(sent_at + ttl))

    def _reject_acquisition(
        self,
        name: str,
        leader_key: StoredKey | None,
        guard: Mapping[str, Revision],
        take_over: Revision | None,
        end: Instant,
    ) -> Rejected | None:
        """Returns why `acquire` may not write the leader key, or None. For a free lock it also claims the ConfigMap."""
        if take_over:
            is_expected_key = leader_key is not None and leader_key.revision == take_over
            return None if is_expected_key else store.COMPARISON_FAILED
        if leader_key is None:
            if self._objects.observed.may_have_missed_lock(self._clock.now()):
                return Rejected("the leader lock's object was deleted less than a ttl ago, so it may still be held")
            if self._configmap_claim is not None and (rejection := self._configmap_claim.claim(name, end)):
                return rejection
            return None if self._are_guards_unchanged(guard) else store.COMPARISON_FAILED
        is_ours = self.owns(leader_key) and leader_key.value == name
        return None if is_ours else store.held_by(leader_key.value)

    def renew(self, ttl: Seconds, budget: Seconds) -> WriteResult:
        """Renews the leader lock. A process that does not hold it has nothing to send."""
        sent_at = self._clock.now()
        end = Instant(sent_at + budget)
        lease = self.current_grant()
        if lease is None:
            return LEASE_ENDED
        self._objects.observed.ttl = ttl
        if (held := self._leader_lock) is not None:
            subsets = self._read_subsets(end)

            def plan_renewal(metadata: ObjectMetadata | None) -> Rejected | ObjectChange:
                if not self._is_ours():
                    return LEASE_ENDED
                if metadata is None:  # another program has deleted the object, which does not free the leader lock
                    return self._prepare_acquisition(
                        held.name, lease._replace(ttl=ttl), metadata, subsets, held.unconfirmed_guard
                    )
                return self._renewal_change(ttl, subsets)

            outcome = self._objects.write_checked(keys.LEADER, plan_renewal, end, repeatable=True)
            if isinstance(outcome, Rejected):
                self._forget_lock_if_refused()
                self._end_lease_without_lock(lease.id)
                return LEASE_ENDED
        self._extend(lease.id, ttl, sent_at)
        return Applied(store.NO_REVISION, Instant(sent_at + ttl))

    def _end_lease_without_lock(self, lease_id: str) -> None:
        """Ends the lease that has lost the leader lock, unless another thread has begun a new lease or acquisition."""
        with self._state_lock:
            if self._grant is not None and self._grant.id == lease_id and self._leader_lock is None:
                self._grant = None

    def _is_ours(self) -> bool:
        """Returns whether the DCS showed the leader lock as ours when it was last read."""
        stored = self._objects.key(keys.LEADER)
        return stored is not None and self.owns(stored)

    def _forget_lock_if_refused(self) -> None:
        """After a refused write, forgets the leader lock unless the DCS shows it as ours or still may.

        An unanswered write may arrive late. The server compares versions, so it can take effect only while the object has
        the version on which it was sent.
        """
        held = self._leader_lock
        metadata = self._objects.observed.metadata(self._objects.layout.object_of(keys.LEADER))
        current_version = metadata.version if metadata else 0
        if held is not None and not self._is_ours() and held.version != current_version:
            self.forget_lock()

    def _prepare_acquisition(
        self,
        name: str,
        lease: Grant[str],
        metadata: ObjectMetadata | None,
        subsets: list[object] | None,
        guard: Mapping[str, Revision] | None,
    ) -> ObjectChange:
        """Returns the change that acquires the leader lock, and notes that the leader lock may be ours from now on.

        That is noted before the change is sent, because the change may be applied and never answered.
        """
        self._leader_lock = HeldLock(name, metadata.version if metadata else 0, guard)
        former_annotations = metadata.annotations if metadata else None
        now = self._objects.stamps.time()
        seconds = math.ceil(lease.ttl)
        return ObjectChange(
            layouts.acquisition_annotations(name, lease.id, seconds, now, former_annotations), subsets=subsets
        )

    def _renewal_change(self, ttl: Seconds, subsets: list[object] | None) -> ObjectChange:
        return ObjectChange({"ttl": str(math.ceil(ttl)), "renewTime": self._objects.stamps.time()}, subsets=subsets)

    def _extend(self, lease_id: str, ttl: Seconds, sent_at: Instant) -> None:
        """Sets the deadline of the lease `lease_id` to `ttl` after `sent_at`, unless a newer lease exists."""
        with self._state_lock:
            if self._grant is None or self._grant.id == lease_id:
                self._grant = Grant(lease_id, ttl, Instant(sent_at + ttl))

    def _are_guards_unchanged(self, guard: Mapping[str, Revision]) -> bool:
        stored_keys = {key: self._objects.key(key) for key in guard}
        revisions = {key: stored.revision if stored else store.ABSENT for key, stored in stored_keys.items()}
        return revisions == dict(guard)

    def _confirm_acquisition(self, end: Instant) -> bool:
        """Returns whether the guards and the ConfigMap's claim still hold, now that the leader lock is acquired.

        If they do not, it releases the leader lock. Raises OutcomeUnknown.
        """
        held = self._leader_lock
        if held is None or held.unconfirmed_guard is None:  # nothing is left to compare
            return True

        def is_claim_confirmed(name: str) -> bool:
            return self._configmap_claim is None or self._configmap_claim.confirm(name, end) is None

        def plan_release(metadata: ObjectMetadata | None) -> Rejected | ObjectChange:
            return objects.removal(self._objects.layout, keys.LEADER) if self._is_ours() else LEASE_ENDED

        try:
            if held.unconfirmed_guard:  # without guards, only the claim is checked
                self._objects.read_cluster(end)
            if self._are_guards_unchanged(held.unconfirmed_guard) and is_claim_confirmed(held.name):
                if self._is_ours():  # otherwise our write may still arrive, after the guards have changed
                    self._leader_lock = replace(held, unconfirmed_guard=None)
                return True
            self._objects.write_checked(keys.LEADER, plan_release, end)
        except StoreUnreachable as error:
            raise OutcomeUnknown("it is not known whether leader is held", detail=str(error)) from error
        self._forget_lock_if_refused()
        return False
