"""Claims the leader's ConfigMap while the leader lock is on a Lease, so that members that use ConfigMaps respect the lock.

A cluster can therefore move between the two, member by member. Proof that no two members are the leader meanwhile:

- A member that uses ConfigMaps acquires the leader lock by writing its name on `<scope>-leader`. It does so only if no name
  is there, or the record was unchanged for its ttl.
- A member that uses the Lease first claims the ConfigMap. It writes its name there by the same rules, but with an endless
  ttl. Members that use the Lease ignore such a record. Then it takes the Lease, and checks that the claim is still its own.
  If not, it claims again or releases the Lease. Only then is it the leader.
- Only the writer of a claim removes it, after it has been the leader and has released the Lease. The claim's stamp names the
  writer. So while a member is the leader by the Lease, the ConfigMap is claimed and no member can take it.

Limitation: if the last member that uses the Lease dies, the others cannot take over. See docs/reference/kubernetes.md.
"""

import contextlib

from pgctl.dcs import keys
from pgctl.dcs.kubernetes import layout as layouts
from pgctl.dcs.kubernetes.layout import LEADER_ON_CONFIGMAP, ObjectMetadata
from pgctl.dcs.kubernetes.objects import KubernetesObjects, ObjectChange
from pgctl.dcs.store import Rejected
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Instant


class ConfigMapClaim:
    """This process's claim on the ConfigMap `<scope>-leader` of one cluster."""

    def __init__(self, objects: KubernetesObjects) -> None:
        self._objects = objects
        self._object = objects.layout.object_of(LEADER_ON_CONFIGMAP)
        self._stamp = ""

    def claim(self, name: str, end: Instant) -> Rejected | None:
        """Claims the ConfigMap before the Lease is taken. Returns Rejected if a member holds the leader lock there.

        Raises StoreUnreachable, OutcomeUnknown.
        """

        def plan(metadata: ObjectMetadata | None) -> Rejected | ObjectChange:
            if holder := self._objects.key(LEADER_ON_CONFIGMAP):
                return Rejected(f"leader is held by {holder.value}, on a ConfigMap")
            self._stamp = self._objects.stamps.token()
            before = metadata.annotations if metadata else None
            return ObjectChange(
                layouts.acquisition_annotations(name, self._stamp, layouts.ENDLESS, self._objects.stamps.time(), before)
            )

        outcome = self._objects.write_checked(LEADER_ON_CONFIGMAP, plan, end, repeatable=True)
        return outcome if isinstance(outcome, Rejected) else None

    def confirm(self, name: str, end: Instant) -> Rejected | None:
        """Checks the claim after the Lease was taken. After Rejected the Lease must be released. Raises as `claim`."""
        return None if self._is_ours(self._objects.read(self._object, end)) else self.claim(name, end)

    def restore(self, name: str, end: Instant) -> Rejected | None:
        """Restores the leader's claim if another member has overwritten it, and has then failed to get the Lease.

        Returns Rejected if another member holds the leader lock on the ConfigMap.
        """
        if self._is_ours(self._objects.observed.metadata(self._object)):
            return None
        with contextlib.suppress(PgctlError):
            return self.claim(name, end)
        return None

    def release(self, end: Instant) -> None:
        """Removes the claim after the Lease was released. While it stays, no member that uses ConfigMaps can take over."""

        def plan(metadata: ObjectMetadata | None) -> Rejected | ObjectChange:
            if not self._is_ours(metadata):
                return Rejected("another one has claimed it")
            return ObjectChange(layouts.annotations_for(keys.LEADER, None, ""))

        with contextlib.suppress(PgctlError):
            self._objects.write_checked(LEADER_ON_CONFIGMAP, plan, end)

    def _is_ours(self, metadata: ObjectMetadata | None) -> bool:
        if metadata is None or not self._stamp:
            return False
        return layouts.leaders_stamp(metadata.annotations) == self._stamp
