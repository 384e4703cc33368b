"""Reads, lists and changes objects in the Kubernetes API.

A conditional change is sent with the version at which its condition was checked. If the object has another version, the
server refuses (409) and changes nothing. The object is then read and the condition checked again before the next attempt. An
unanswered write is never sent again.
"""

import itertools
import os
import threading
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import quote

from pgctl.dcs import keys
from pgctl.dcs.kubernetes import layout as layouts
from pgctl.dcs.kubernetes.client import Document, KubernetesClient, KubernetesRefusal
from pgctl.dcs.kubernetes.layout import Layout, ObjectMetadata, ObjectRef, StoredKey
from pgctl.dcs.kubernetes.observed import ObservedCluster
from pgctl.dcs.store import Rejected
from pgctl.model.values.json_values import fields, number, rows
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant

_ATTEMPTS = 20
"""Conflicts with other writers before the DCS is reported as too busy."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_store_numbers = itertools.count()


class ObjectChange(NamedTuple):
    """What to write on an object; None takes an annotation or label away. `subsets` are an Endpoints' addresses."""

    annotations: Mapping[str, str | None]
    labels: Mapping[str, str | None] | None = None
    subsets: list[object] | None = None


class KubernetesObjects:
    """The objects of one cluster. All that is read is noted in `observed`."""

    def __init__(self, client: KubernetesClient, layout: Layout, member: str, clock: Clock) -> None:
        """`member` is this process's member name; empty for a command."""
        self._client = client
        self._clock = clock
        self.layout = layout
        self.observed = ObservedCluster(layout, member)
        self.stamps = WriteStamps(member, clock)

    def key(self, key: str) -> StoredKey | None:
        """Returns the key as last seen; None if it is absent or an expired leader lock."""
        return self.observed.key(key, self._clock.now())

    def read(self, ref: ObjectRef, end: Instant) -> ObjectMetadata | None:
        """Returns the object as it is now; None when it does not exist. Raises StoreUnreachable."""
        try:
            document = self._client.call("GET", self._path(ref), end)
        except KubernetesRefusal as error:
            if error.code != HTTPStatus.NOT_FOUND:
                raise
            self.observed.note_removed(ref, self.observed.newest_version(ref.resource), self._clock.now())
            return None
        return self._record_answer(document, ref.resource)

    def read_cluster(self, end: Instant) -> None:
        """Reads all objects of the cluster except its pods. Raises StoreUnreachable."""
        for resource in self.layout.resources:
            self.read_all(resource, end)

    def read_all(self, resource: str, end: Instant) -> int:
        """Reads the cluster's objects of one resource, and returns the list's version. Raises StoreUnreachable."""
        newest_seen = self.observed.newest_version(resource)
        document = self._client.call("GET", list_path(self._client.namespace, resource, self.layout), end)
        version = number(fields(document.get("metadata")).get("resourceVersion"))
        if version < newest_seen:  # a list sees all earlier writes, so the server's storage was replaced
            self.observed.clear()
        listed = (metadata_of(item, resource) for item in rows(document.get("items")))
        self.observed.note_list(resource, listed, version, self._clock.now())
        return version

    def write(
        self, ref: ObjectRef, change: ObjectChange, end: Instant, *, version: int | None = None, repeatable: bool = False
    ) -> ObjectMetadata:
        """Changes an object that exists. Raises KubernetesRefusal (404, 409), StoreUnreachable, OutcomeUnknown."""
        precondition = {} if version is None else {"resourceVersion": str(version)}
        body = self._request_body(ref, change, precondition)
        return self._record_answer(
            self._client.call("PATCH", self._path(ref), end, body=body, repeatable=repeatable), ref.resource
        )

    def create(self, ref: ObjectRef, change: ObjectChange, end: Instant) -> ObjectMetadata:
        """Makes an object. Raises KubernetesRefusal (409: it exists), StoreUnreachable, OutcomeUnknown."""
        if ref.resource == "pods":
            raise StoreUnreachable(
                f'there is no pod "{ref.name}" in namespace {self._client.namespace}',
                hint="Give the member the name of its pod: on Kubernetes they must be the same.",
            )
        annotations = {name: value for name, value in change.annotations.items() if value is not None}
        body = self._request_body(ref, change._replace(annotations=annotations), {"name": ref.name})
        try:
            document = self._client.call("POST", self._path(ref._replace(name="")), end, body=body, repeatable=False)
        except KubernetesRefusal as error:
            if error.code == HTTPStatus.NOT_FOUND:
                raise StoreUnreachable(
                    "Kubernetes refused the request",
                    detail=error.detail,
                    hint="Make the namespace, or name another in kubernetes.namespace.",
                ) from error
            raise
        return self._record_answer(document, ref.resource)

    def _request_body(self, ref: ObjectRef, change: ObjectChange, metadata: Mapping[str, str]) -> Mapping[str, object]:
        annotations, spec = _split_off_spec(ref, change.annotations)
        cluster_labels = {} if ref.resource == "pods" else self.layout.own_labels
        labels = {**cluster_labels, **(change.labels or {})}
        subsets = {} if change.subsets is None else {"subsets": change.subsets}
        return {"metadata": {**metadata, "annotations": annotations, "labels": labels}, **spec, **subsets}

    def write_checked(
        self,
        key: str,
        plan: Callable[[ObjectMetadata | None], Rejected | ObjectChange],
        end: Instant,
        *,
        repeatable: bool = False,
    ) -> ObjectMetadata | Rejected:
        """Writes the change that `plan` returns for the key's object, or returns its rejection.

        To save a request, the first attempt plans with the object as last observed. The object is read afresh, and `plan`
        called with the result, in three cases:

        - No such object has been observed.
        - `plan` rejects the observed object, which may be out of date.
        - The server refuses the write, because the object has changed (409) or is gone (404).

        `plan` gets None if the object does not exist. Raises StoreUnreachable, OutcomeUnknown.
        """
        ref = self.layout.object_of(key)
        current = self.observed.metadata(ref)
        is_fresh = False
        for _ in range(_ATTEMPTS):
            is_known = is_fresh or current is not None
            change = plan(current) if is_known else None
            if isinstance(change, Rejected) and is_fresh:
                return change
            if not isinstance(change, ObjectChange):  # only a fresh reading proves a rejection, or the object's absence
                current = self.read(ref, end)
                is_fresh = True
                continue
            try:
                if current is None:
                    return self.create(ref, change, end)
                return self.write(ref, change, end, version=current.version, repeatable=repeatable)
            except KubernetesRefusal as error:
                if error.code not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                    raise
                current = self._read_after_refusal(ref, current, error, end)
                is_fresh = True
        raise StoreUnreachable("Kubernetes is too busy", detail=f"other clients wrote {ref.name} first each time")

    def _read_after_refusal(
        self, ref: ObjectRef, outdated: ObjectMetadata | None, refusal: KubernetesRefusal, end: Instant
    ) -> ObjectMetadata | None:
        """Reads the object again. Raises StoreUnreachable if it is still the `outdated` one that the server has refused."""
        current = self.read(ref, end)
        if current is not None and current == outdated:
            raise StoreUnreachable(
                "the Kubernetes API server is out of date", detail=f"it gave an old version of {ref.name}"
            ) from refusal
        return current

    def _record_answer(self, document: Document, resource: str) -> ObjectMetadata:
        metadata = metadata_of(document, resource)
        self.observed.note(metadata, self._clock.now())
        return metadata

    def _path(self, ref: ObjectRef) -> str:
        return _path_of(self._client.namespace, ref)


def removal(layout: Layout, key: str) -> ObjectChange:
    """Returns the change that deletes a key. For the leader key it also empties the Endpoints."""
    is_service_endpoints = layout.endpoints and key == keys.LEADER
    return ObjectChange(layouts.annotations_for(key, value=None, stamp=""), subsets=[] if is_service_endpoints else None)


class WriteStamps:
    """Makes the values that tell one write from all others: strictly increasing times, and unique tokens made of them.

    Readers only check whether such a value has changed, and never compare it with a clock.

    Each `Store` object has one. `name` tells processes on different hosts apart.
    """

    def __init__(self, name: str, clock: Clock) -> None:
        self._clock = clock
        self._name = f"{name or 'ctl'}.{os.getpid()}.{next(_store_numbers)}"
        self._lock = threading.Lock()
        self._last_microseconds = 0

    def token(self) -> str:
        return f"{self._name}.{self._next_microseconds()}"

    def time(self) -> str:
        """Returns a time in ISO 8601 and UTC. Each is later than the last, even if the clock stops or goes back."""
        return (_EPOCH + timedelta(microseconds=self._next_microseconds())).isoformat(timespec="microseconds")

    def _next_microseconds(self) -> int:
        with self._lock:
            self._last_microseconds = max(int(self._clock.wall() * 1e6), self._last_microseconds + 1)
            return self._last_microseconds


def list_path(namespace: str, resource: str, layout: Layout) -> str:
    """Returns the path of all of the cluster's objects of a resource."""
    return f"{_path_of(namespace, ObjectRef(resource, ''))}?labelSelector={quote(layout.selector)}"


def _path_of(namespace: str, ref: ObjectRef) -> str:
    """Returns the API path of an object, or of its collection if it has no name."""
    api = "/apis/coordination.k8s.io/v1" if ref.resource == "leases" else "/api/v1"
    name_part = f"/{quote(ref.name, safe='')}" if ref.name else ""
    return f"{api}/namespaces/{namespace}/{ref.resource}{name_part}"


def _split_off_spec(
    ref: ObjectRef, annotations: Mapping[str, str | None]
) -> tuple[dict[str, str | None], dict[str, object]]:
    """Splits a change into real annotations and, for a Lease, its `spec`."""
    if ref.resource != "leases":
        return dict(annotations), {}
    plain_annotations, spec = layouts.lease_parts(annotations)
    return plain_annotations, {"spec": spec}


def metadata_of(document: Document, resource: str) -> ObjectMetadata:
    """Extracts an object's metadata. The fields of a Lease become annotations, and a pod's whole document is kept too."""
    metadata = fields(document.get("metadata"))
    annotations = _string_map(metadata.get("annotations"))
    if resource == "leases":
        annotations = {**annotations, **layouts.lease_annotations(fields(document.get("spec")))}
    return ObjectMetadata(
        ref=ObjectRef(resource, str(metadata.get("name"))),
        version=number(metadata.get("resourceVersion")),
        annotations=annotations,
        labels=_string_map(metadata.get("labels")),
        uid=str(metadata.get("uid") or ""),
        pod=document if resource == "pods" else {},
    )


def _string_map(value: object) -> Mapping[str, str]:
    return {name: str(text) for name, text in fields(value).items()}
