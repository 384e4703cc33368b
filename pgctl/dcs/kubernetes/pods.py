"""Reads what Kubernetes knows of a cluster besides its keys: the Services for clients, and the size of its StatefulSet."""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence

from pgctl.dcs import keys
from pgctl.dcs.kubernetes.client import Document
from pgctl.dcs.kubernetes.options import KubernetesOptions
from pgctl.model.values.json_values import fields, number, rows


def services(documents: Sequence[Document], options: KubernetesOptions) -> Mapping[str, tuple[str, int]]:
    """Returns for `primary` and `replica` the DNS name and port of the first Service that routes to that role, if any."""
    routes: list[tuple[str, tuple[str, int]]] = []
    for service in documents:
        routes += _routes_of_service(service, options)
    return dict(reversed(routes))  # reversed, so that the first Service of a role wins


def _routes_of_service(service: Document, options: KubernetesOptions) -> Iterator[tuple[str, tuple[str, int]]]:
    """Yields each role of this cluster that the Service routes to, with the Service's DNS name and port.

    pgctl itself points a Service at the leader if it has the name of the leader's object and no selector. Any other Service
    must select the cluster and the role, and may select nothing else but the cluster's labels.
    """
    metadata = fields(service.get("metadata"))
    spec = fields(service.get("spec"))
    layout = options.layout
    names = options.label_names
    selector = fields(spec.get("selector"))
    ports = rows(spec.get("ports"))
    if not ports:
        return
    port = next((port for port in ports if port.get("name") == "postgresql"), ports[0])
    address = (f"{metadata.get('name')}.{metadata.get('namespace')}.svc", number(port.get("port")))
    leader_writes_endpoints = layout.endpoints or layout.leases
    if leader_writes_endpoints and not selector and metadata.get("name") == layout.object_of(keys.LEADER).name:
        yield "primary", address
    for role, value in (("primary", names.leader_label_value), ("replica", names.follower_label_value)):
        required_labels = {layout.scope_label: layout.scope, names.role_label: value}
        allowed_labels = {**layout.labels, **required_labels}
        # `<=` compares as sets: the selector has all required labels, and only allowed ones.
        if required_labels.items() <= selector.items() <= allowed_labels.items():
            yield role, address


def stateful_set(pod: Document) -> str:
    """Returns the name of the pod's StatefulSet; empty if it has none."""
    owners = rows(fields(pod.get("metadata")).get("ownerReferences"))
    return next((str(owner.get("name")) for owner in owners if owner.get("kind") == "StatefulSet"), "")


def scaled_away(owner: Document, names: Collection[str]) -> frozenset[str]:
    """Returns those of `names` that are pods of the StatefulSet `owner`, with an ordinal that it no longer runs."""
    spec = fields(owner.get("spec"))
    pod_name_pattern = rf"{re.escape(str(fields(owner.get('metadata')).get('name')))}-([0-9]+)"
    if "replicas" not in spec:
        return frozenset()
    first_ordinal = number(fields(spec.get("ordinals")).get("start"))
    ordinals = range(first_ordinal, first_ordinal + number(spec["replicas"]))
    return frozenset(name for name in names if (pod := re.fullmatch(pod_name_pattern, name)) and int(pod[1]) not in ordinals)
