"""Makes the Kubernetes Service of a cluster lead to the leader's pod.

There are two cases: `EndpointsServices` if the cluster's keys are stored in Endpoints objects, and `LeaderSlice` if the
leader lock is on a Lease.

Kubernetes' controllers manage Endpoints too. When they start, they delete Endpoints that have no Service of the same name.
If the Service has a selector, they replace the leader with the ready pods, and the cluster's labels with their own. So the
leader creates a Service without a selector for each object, and warns if a Service has one.

If the leader lock is on a Lease, the leader's Service finds its pod by an EndpointSlice that only the leader writes. A
leader that was suspended may think that it is still the leader. So it first reads the slice's version, then checks that it
still holds the leader lock, and writes only on that version. A new leader's write changes the version, so a late write of
the old leader fails.

Sources: kubernetes/kubernetes, pkg/controller/endpoint/endpoints_controller.go;
kubernetes.io/docs/concepts/services-networking/endpoint-slices.
"""

import logging
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from urllib.parse import quote

from pgctl.dcs import keys
from pgctl.dcs.kubernetes.client import Document, KubernetesClient, KubernetesRefusal
from pgctl.dcs.kubernetes.layout import Layout, ObjectMetadata
from pgctl.model.values.json_values import fields, rows
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

_LOG = logging.getLogger(__name__)
_CONTROLLER_ANNOTATION = "endpoints.kubernetes.io/last-change-trigger-time"
"""Kubernetes' controller sets this annotation to a timestamp when it writes Endpoints."""
_CHECK_SLICE_EVERY = Seconds(30.0)
"""How often a leader checks its EndpointSlice. Not at every renewal, which must be quick."""
_DISCOVERY_API = "/apis/discovery.k8s.io"
_SERVICE_LABEL = "kubernetes.io/service-name"
_MANAGER_LABEL = "endpointslice.kubernetes.io/managed-by"


class EndpointsServices:
    """The Services of one cluster's Endpoints objects, as its leader keeps them."""

    def __init__(
        self, client: KubernetesClient, layout: Layout, ports: Sequence[Mapping[str, object]], clock: Clock
    ) -> None:
        self._client = client
        self._labels = dict(layout.own_labels)
        self._leader_object = layout.object_of(keys.LEADER)
        self._ports = list(ports)
        self._clock = clock
        self._handled_uids: set[str] = set()
        """Uids of objects whose Service exists, or cannot be made."""
        self._last_controller_write: str | None = None
        """The controller's annotation on the leader's object at the last check; None before the first check."""

    def create_missing(self, objects: Sequence[ObjectMetadata], end: Instant) -> None:
        """Creates the missing Services. A failure is retried at the next renewal."""
        for metadata in objects:
            if metadata.ref == self._leader_object:
                self._warn_of_selector(metadata)
            if metadata.uid in self._handled_uids or self._clock.now() >= end:
                continue
            is_handled = self._create_service(metadata.ref.name, end)
            if is_handled:
                self._handled_uids.add(metadata.uid)

    def _warn_of_selector(self, leader: ObjectMetadata) -> None:
        """Warns if a controller has written the leader's object since the last renewal: its Service then has a selector."""
        controller_write = leader.annotations.get(_CONTROLLER_ANNOTATION, "")
        is_first_check = self._last_controller_write is None
        if not is_first_check and controller_write != self._last_controller_write:
            _LOG.warning(
                'the Service "%s" has a selector, so Kubernetes sends its clients to any member that is ready: remove the '
                "selector, because pgctl points the Service at the leader",
                leader.ref.name,
            )
        self._last_controller_write = controller_write

    def _create_service(self, name: str, end: Instant) -> bool:
        """Creates a Service. Returns False if it should be tried again."""
        # Only the leader's Service takes connections. The others need no IP address: they only keep their Endpoints alive.
        spec = {"ports": self._ports} if name == self._leader_object.name else {"clusterIP": "None"}
        body = {"metadata": {"name": name, "labels": self._labels}, "spec": spec}
        path = f"/api/v1/namespaces/{self._client.namespace}/services"
        try:
            self._client.call("POST", path, end, body=body)
        except KubernetesRefusal as error:
            if error.code != 409:  # 409 means that it exists already
                _LOG.warning(
                    'the Service "%s" cannot be made: if there is none, Kubernetes removes the Endpoints of that name when '
                    "its controllers start (%s)",
                    name,
                    error.detail,
                )
        except StoreUnreachable:
            return False
        return True


def endpoint_address(pod: Document, ip: str, service: str) -> Mapping[str, object]:
    """Returns the pod's entry for the `addresses` of an Endpoints object, as Kubernetes' controller would write it.

    The entry names the pod's node, which node-local routing needs. If `pod` is empty, the entry has only the IP address.
    """
    metadata = fields(pod.get("metadata"))
    spec = fields(pod.get("spec"))
    address: dict[str, object] = {"ip": ip}
    if spec.get("nodeName"):
        address["nodeName"] = spec["nodeName"]
    if spec.get("hostname") and spec.get("subdomain") == service:
        address["hostname"] = spec["hostname"]
    if metadata:
        identity = {name: metadata[name] for name in ("name", "namespace", "uid") if name in metadata}
        address["targetRef"] = {"kind": "Pod", **identity}
    return address


class LeaderSlice:
    """The EndpointSlice by which the Service of one cluster finds the leader's pod."""

    def __init__(
        self, client: KubernetesClient, layout: Layout, ports: Sequence[Mapping[str, object]], clock: Clock
    ) -> None:
        self._client = client
        self._service = layout.object_of(keys.LEADER).name
        self._labels = {**layout.own_labels, _SERVICE_LABEL: self._service, _MANAGER_LABEL: "pgctl"}
        self._ports = list(ports)
        self._clock = clock
        self._write_lock = threading.Lock()
        self._api_version = ""
        """v1, or v1beta1 before Kubernetes 1.21."""
        self._next_check_at = Instant(0)

    @property
    def is_check_due(self) -> bool:
        """Whether it is time to check the slice again."""
        return self._clock.now() >= self._next_check_at

    def point(self, address: Mapping[str, object] | None, is_leader: Callable[[], bool], end: Instant) -> None:
        """Points the Service at this address only, or at nothing if it is None. The address is from `endpoint_address`.

        Does nothing if `is_leader` returns False. Raises StoreUnreachable, OutcomeUnknown.
        """
        family = "IPv6" if address and ":" in str(address["ip"]) else "IPv4"
        selector = quote(f"{_SERVICE_LABEL}={self._service}")
        with self._write_lock:
            for _ in range(2):  # one retry after a conflict
                slice_list = self._call_slice_api("GET", f"?labelSelector={selector}", end)
                if not is_leader():
                    return
                with suppress(KubernetesRefusal):  # a slice has changed since it was read, so all are read again
                    self._write_slices(family, address, rows(slice_list.get("items")), end)
                    self._next_check_at = Instant(self._clock.now() + _CHECK_SLICE_EVERY)
                    return

    def _write_slices(
        self, family: str, address: Mapping[str, object] | None, slices: Sequence[Document], end: Instant
    ) -> None:
        """Puts `address` into pgctl's slice for its address family, and empties all other slices of the Service."""
        slice_name = f"{self._service}-{family.lower()}"
        needs_creation = address is not None
        content = {"ports": self._ports, "endpoints": [self._slice_endpoint(address)] if address else []}
        for endpoint_slice in slices:
            metadata = fields(endpoint_slice.get("metadata"))
            name = metadata.get("name")
            precondition = {"metadata": {"resourceVersion": metadata.get("resourceVersion")}}
            if name == slice_name:
                self._call_slice_api("PATCH", f"/{name}", end, body={**precondition, **content})
                needs_creation = False
            elif endpoint_slice.get("endpoints"):  # of the other address family, or from a former selector
                self._call_slice_api("PATCH", f"/{name}", end, body={**precondition, "endpoints": []})
        if needs_creation:
            new_slice = {"metadata": {"name": slice_name, "labels": self._labels}, "addressType": family, **content}
            self._call_slice_api("POST", "", end, body=new_slice)

    def _slice_endpoint(self, address: Mapping[str, object]) -> Mapping[str, object]:
        """Converts an address from `endpoint_address` to an entry for the `endpoints` of an EndpointSlice."""
        common_fields = {name: value for name, value in address.items() if name not in ("ip", "nodeName")}
        node = address.get("nodeName")
        node_fields: dict[str, object] = {"nodeName": node} if node else {}
        if node and self._api_version != "v1":
            node_fields = {"topology": {"kubernetes.io/hostname": node}}
        return {"addresses": [address["ip"]], "conditions": {"ready": True}, **common_fields, **node_fields}

    def _call_slice_api(self, method: str, path: str, end: Instant, *, body: object = None) -> Document:
        """Sends a request to `path` below the namespace's EndpointSlices. The first call finds out the API's version."""
        if not self._api_version:
            group = self._client.call("GET", _DISCOVERY_API, end)
            versions = [entry.get("version") for entry in rows(group.get("versions"))]
            self._api_version = "v1" if "v1" in versions else "v1beta1"
        full_path = f"{_DISCOVERY_API}/{self._api_version}/namespaces/{self._client.namespace}/endpointslices{path}"
        return self._client.call(method, full_path, end, body=body, repeatable=method != "POST")
