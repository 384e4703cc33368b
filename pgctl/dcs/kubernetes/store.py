"""Kubernetes as the DCS, over its REST API. Keys are annotations of ConfigMaps or Endpoints, and of pods.

The layout is Patroni's, so both can share a cluster. All keys except members' are on objects of one kind, so one list reads
them consistently. Members are read afterwards. The leader lock may be on a Lease instead, which is read after what leaders
write; the module `configmap_claim` says why that is safe. Nothing expires by itself: the module `lease` describes how the
leader lock is kept, and the module `observed` has the proof. A parameter `end` is the deadline of the call.

This member's pod has labels such as `role=primary`, by which a Service finds it. They are written with its document, and
corrected at each renewal of the lease. The leader also takes the primary's label off other pods, because a former leader
that cannot reach the API server is unable to do so itself.
"""

import contextlib
import logging
from collections.abc import Collection, Mapping
from http import HTTPStatus

from pgctl.config.sections import StoreSection
from pgctl.dcs import keys, store
from pgctl.dcs.kubernetes import layout as layouts
from pgctl.dcs.kubernetes import objects, pods, service
from pgctl.dcs.kubernetes import options as kubernetes_options
from pgctl.dcs.kubernetes.client import KubernetesClient, KubernetesRefusal
from pgctl.dcs.kubernetes.configmap_claim import ConfigMapClaim
from pgctl.dcs.kubernetes.layout import ObjectMetadata, ObjectRef
from pgctl.dcs.kubernetes.lease import KubernetesLease
from pgctl.dcs.kubernetes.objects import KubernetesObjects, ObjectChange
from pgctl.dcs.kubernetes.options import Labels
from pgctl.dcs.kubernetes.service import EndpointsServices, LeaderSlice
from pgctl.dcs.kubernetes.watch import KubernetesWatch
from pgctl.dcs.store import Applied, Item, Listener, Rejected, Snapshot, Store, WriteResult
from pgctl.model.reports.dcs_servers import DcsServers
from pgctl.model.stored.cluster import Revision
from pgctl.model.values.json_values import fields, rows
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

_LOG = logging.getLogger(__name__)
_ROUTING_WITHIN = Seconds(1.0)
"""The time limit for labels and Services, which can wait for the next renewal."""


class KubernetesStore(Store):
    """One cluster in Kubernetes."""

    largest_value = 200 * 1024
    """The annotations of an object are limited to 256 kB, and the history shares the object."""

    def __init__(self, section: StoreSection, clock: Clock, client: KubernetesClient | None = None) -> None:
        """Raises ConfigError for wrong options, or if the API server cannot be located. Sends no request."""
        super().__init__(clock)
        options = kubernetes_options.read_options(section)
        client = client or KubernetesClient(section.options, clock)
        self._options = options
        self._client = client
        self._layout = options.layout
        self.pod_namespace = client.namespace
        self._member = section.member
        """The name of this process's own pod."""
        self._logged_rejection = ""
        """The last logged reason why this member cannot be the leader."""
        self._objects = KubernetesObjects(client, self._layout, self._member, clock)
        self._configmap_claim = ConfigMapClaim(self._objects) if self._layout.leases else None
        """Keeps members that use ConfigMaps from taking the leader lock while that is on a Lease. None without a Lease."""
        self._lease = KubernetesLease(self._objects, clock, self._leader_subsets, self._configmap_claim)
        self._services = EndpointsServices(client, self._layout, options.ports, clock)
        self._endpoint_slice = LeaderSlice(client, self._layout, options.ports, clock)
        self._last_snapshot: Snapshot | None = None
        self._closed = False
        self._watches: set[KubernetesWatch] = set()

    def snapshot(self, *, budget: Seconds) -> Snapshot:
        end = self._end_of_budget(budget)
        versions = [self._objects.read_all(resource, end) for resource in (*self._layout.resources, "pods")]
        stored_keys = self._objects.observed.keys(self._clock.now())
        items = {key: Item(stored.value, stored.revision, self._lease.owns(stored)) for key, stored in stored_keys.items()}
        self._last_snapshot = Snapshot(items, Revision(min(versions)))  # a watch from the oldest list misses nothing
        return self._last_snapshot

    def hold(
        self, name: str, *, ttl: Seconds, guard: Mapping[str, Revision] = store.NO_GUARD, budget: Seconds
    ) -> WriteResult:
        if rejection := self._reject_mixed_layouts():
            return rejection
        return self._acquire_lock(name, ttl, guard=guard, take_over=None, budget=budget)

    def _write(
        self, key: str, value: str | None, expect: Revision | None, ttl: Seconds | None, budget: Seconds
    ) -> WriteResult:
        """Writes a key, or deletes it if `value` is None. With `expect`, the key must be at that revision.

        A key with a `ttl` belongs to this process's lease, and is marked with the lease's id.
        """
        end = self._end_of_budget(budget)
        if value is None:
            return self._remove(key, expect, end)
        if ttl is None:
            change = self._key_change(key, value, writer_id=self._objects.stamps.token())
            return self._write_if_at_revision(key, expect, change, end)
        if key == keys.LEADER:
            return self._acquire_lock(value, ttl, guard=store.NO_GUARD, take_over=expect, budget=budget)
        lease = self._lease.current_or_new_grant(ttl)
        outcome = self._write_if_at_revision(key, expect, self._key_change(key, value, writer_id=lease.id), end)
        return outcome._replace(deadline=lease.deadline) if isinstance(outcome, Applied) else outcome

    def _acquire_lock(
        self, name: str, ttl: Seconds, *, guard: Mapping[str, Revision], take_over: Revision | None, budget: Seconds
    ) -> WriteResult:
        """Acquires the leader lock for the member `name`, and then routes clients to this pod.

        `guard` maps other keys to the revisions that they must still have. `take_over` is the revision of a leader key that
        an earlier process has left, if this one is to take that key over.
        """
        end = self._end_of_budget(budget)
        outcome = self._lease.acquire(name, ttl, guard, take_over, budget)
        if isinstance(outcome, Applied):
            self._point_service_at(self._own_address(end), end)
            self._unlabel_former_leaders(self._routing_end(end))
        return outcome

    def _remove(self, key: str, expect: Revision | None, end: Instant) -> WriteResult:
        """Deletes a key. For the leader key it first empties the Service, and afterwards releases the ConfigMap too."""
        if key == keys.LEADER:
            self._point_service_at(address=None, end=end)
        outcome: WriteResult = Applied(store.ABSENT)
        # An unconditional deletion has nothing to do if the key's object does not exist, and must not create it.
        if expect is not None or self._objects.read(self._layout.object_of(key), end) is not None:
            outcome = self._write_if_at_revision(key, expect, objects.removal(self._layout, key), end)
        if key == keys.LEADER and isinstance(outcome, Applied):
            self._lease.forget_lock()
            if self._configmap_claim is not None:
                self._configmap_claim.release(end)
        return outcome

    def renew(self, *, ttl: Seconds, budget: Seconds) -> WriteResult:
        """Renews the lease, and then corrects what routes clients to this member: labels, Services and the EndpointSlice."""
        end = self._end_of_budget(budget)
        outcome = self._lease.renew(ttl, budget)
        if isinstance(outcome, Rejected) or not self._member:  # a command has no member name, and no pod
            return outcome
        routing_end = self._routing_end(end)
        self._correct_labels(routing_end)
        self._unlabel_former_leaders(routing_end)
        leader = self._lease.leader_name()  # None unless this process holds the leader lock
        if leader and self._layout.endpoints:
            self._services.create_missing(self._objects.observed.objects("endpoints"), routing_end)
        if leader and self._configmap_claim is not None:
            if self._endpoint_slice.is_check_due:
                self._point_service_at(self._own_address(routing_end), routing_end)
            if rejection := self._configmap_claim.restore(leader, routing_end):  # another member leads by the ConfigMap
                self._lease.forget_lock()
                return rejection
        return outcome

    def try_write(self, *, budget: Seconds) -> None:
        """Changes an annotation of no meaning, because Kubernetes stores only a real change.

        That is done on an object that only pgctl uses. Patroni fails to acquire the leader lock if its object has changed.
        """
        change = ObjectChange({layouts.TRIAL: self._objects.stamps.token()})
        key = keys.LEADER if self._layout.leases else keys.EVENTS
        try:
            self._objects.write(self._layout.object_of(key), change, self._end_of_budget(budget))
        except KubernetesRefusal as error:
            if error.code not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                raise

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        watch = KubernetesWatch(self._client, self._objects, self._clock)
        self._watches.add(watch)
        try:
            if not self._closed:
                watch.run(since, store.ChangeReporter(self._last_snapshot, since, changed), budget)
        finally:
            self._watches.discard(watch)
            watch.close()

    def servers(self, *, budget: Seconds) -> DcsServers:
        return DcsServers(unknown="Kubernetes does not show the members of its etcd")

    def services(self, *, budget: Seconds) -> Mapping[str, tuple[str, int]]:
        try:
            service_list = self._client.call(
                "GET", f"/api/v1/namespaces/{self.pod_namespace}/services", self._end_of_budget(budget)
            )
        except KubernetesRefusal:  # the right to list them is optional
            return {}
        return pods.services(rows(service_list.get("items")), self._options)

    def removed_members(self, names: Collection[str], *, budget: Seconds) -> frozenset[str]:
        own_pod = self._objects.observed.metadata(ObjectRef("pods", self._member))
        if own_pod is None or not (owner := pods.stateful_set(own_pod.pod)):
            return frozenset()
        path = f"/apis/apps/v1/namespaces/{self.pod_namespace}/statefulsets/{owner}"
        return pods.scaled_away(self._client.call("GET", path, self._end_of_budget(budget)), names)

    def close(self) -> None:
        self._closed = True
        for watch in tuple(self._watches):
            watch.close()
        self._client.close()

    def _write_if_at_revision(self, key: str, expect: Revision | None, change: ObjectChange, end: Instant) -> WriteResult:
        """Applies `change` to the key's object if the key is at the revision `expect`, or in any case if that is None."""

        def change_or_rejection(_metadata: ObjectMetadata | None) -> Rejected | ObjectChange:
            stored = self._objects.key(key)
            revision = stored.revision if stored else store.ABSENT
            if expect is None or expect == revision:
                return change
            return store.COMPARISON_FAILED

        outcome = self._objects.write_checked(key, change_or_rejection, end)
        if isinstance(outcome, Rejected):
            return outcome
        written = self._layout.stored_keys(outcome).get(key)
        return Applied(written.revision if written else store.ABSENT)

    def _key_change(self, key: str, value: str, *, writer_id: str) -> ObjectChange:
        """Returns the change that sets a key, and stores the unique `writer_id` of this write or of its lease beside it.

        This member's own key also sets its pod's labels, and names the resource on which the member keeps the cluster.
        """
        annotations = layouts.annotations_for(key, value, writer_id)
        if key != keys.member(self._member):
            return ObjectChange(annotations)
        return ObjectChange({**annotations, layouts.KEPT_ON: self._layout.resource}, self._labels(value))

    def _reject_mixed_layouts(self) -> Rejected | None:
        """Refuses the leader lock if another member keeps it on another resource: the same data would have two leaders."""
        our_resource = self._layout.resource
        for pod in self._objects.observed.objects("pods"):
            their_resource = pod.annotations.get(layouts.KEPT_ON, our_resource)
            if their_resource != our_resource and pod.ref.name != self._member:
                reason = (
                    f"the cluster's state is on {their_resource} for {pod.ref.name}, and on {our_resource} for this member"
                )
                if reason != self._logged_rejection:
                    _LOG.error(
                        "this member cannot be the leader: %s; stop all members before you change use_endpoints", reason
                    )
                self._logged_rejection = reason
                return Rejected(reason)
        return None

    def _leader_subsets(self, end: Instant) -> list[object] | None:
        """Returns the subsets that point the leader's Endpoints at this pod.

        Returns None if the cluster does not use Endpoints, or while the pod's address is unknown.
        """
        address = self._own_address(end) if self._layout.endpoints else None
        return [{"addresses": [address], "ports": list(self._options.ports)}] if address else None

    def _own_address(self, end: Instant) -> Mapping[str, object] | None:
        """This pod's address in the form of Endpoints; None while it is unknown."""
        if not self._member:
            return None
        ref = ObjectRef("pods", self._member)
        metadata = self._objects.observed.metadata(ref)
        with contextlib.suppress(StoreUnreachable):
            metadata = metadata or self._objects.read(ref, self._routing_end(end))
        pod = metadata.pod if metadata else {}
        ip = self._options.pod_ip or str(fields(pod.get("status")).get("podIP") or "")
        return service.endpoint_address(pod, ip, self._layout.object_of(keys.LEADER).name) if ip else None

    def _point_service_at(self, address: Mapping[str, object] | None, end: Instant) -> None:
        """Points the leader's Service at `address`, or at nothing for None, if the leader lock is on a Lease.

        A failure is retried at the next renewal.
        """
        if self._layout.leases and self._member:
            with contextlib.suppress(PgctlError):
                self._endpoint_slice.point(address, lambda: self._lease.leader_name() is not None, self._routing_end(end))

    def _labels(self, document: str) -> Labels:
        """Returns the labels that this member's pod should have, given the JSON `document` that the member publishes."""
        is_leader = self._lease.leader_name() == self._member
        return kubernetes_options.pod_labels(self._options.label_names, document, is_leader=is_leader)

    def _correct_labels(self, end: Instant) -> None:
        """Relabels this member's pod if its labels were wrong when last read. A failure is retried at the next renewal."""
        ref = ObjectRef("pods", self._member)
        pod = self._objects.observed.metadata(ref)
        # The annotation `status` holds the member's document, from which the labels follow.
        if pod is None or "status" not in pod.annotations or self._clock.now() >= end:
            return
        desired_labels = self._labels(pod.annotations["status"])
        if kubernetes_options.needs_relabeling(pod.labels, desired_labels):
            with contextlib.suppress(PgctlError):
                self._objects.write(ref, ObjectChange({}, desired_labels), end)

    def _unlabel_former_leaders(self, end: Instant) -> None:
        """Takes other pods out of the Service for writes. A failure is retried at the next renewal.

        The write expects the pod's version from before our lease was checked. If that pod becomes the leader afterwards and
        labels itself, its version changes, so the write fails and the new leader keeps its label.
        """
        for pod in self._objects.observed.objects("pods"):
            labels = kubernetes_options.leader_label_removal(self._options.label_names, pod.labels)
            is_former_leader = bool(labels) and pod.ref.name != self._member
            if is_former_leader and self._lease.leader_name() == self._member and self._clock.now() < end:
                with contextlib.suppress(PgctlError):
                    self._objects.write(pod.ref, ObjectChange({}, labels), end, version=pod.version)

    def _routing_end(self, end: Instant) -> Instant:
        """Returns the end of the short time that a write of labels or Services may take."""
        return Instant(min(end, self._clock.now() + _ROUTING_WITHIN))
