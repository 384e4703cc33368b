"""What Kubernetes knows of a cluster besides its keys: the Services for clients, and how many pods there are to be."""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence

from pgctl.dcs import keys
from pgctl.dcs.kubernetes.client import Document
from pgctl.dcs.kubernetes.options import KubernetesOptions
from pgctl.model.values.json_values import fields, number, rows


def services(found: Sequence[Document], options: KubernetesOptions) -> Mapping[str, tuple[str, int]]:
    """`primary` and `replica` → the name and port of the Service that leads to that role, if there is one."""
    return dict(reversed([each for service in found for each in _leads_to(service, options)]))


def _leads_to(service: Document, options: KubernetesOptions) -> Iterator[tuple[str, tuple[str, int]]]:
    metadata, spec, layout, names = fields(service.get("metadata")), fields(service.get("spec")), *options[:2]
    selector = fields(spec.get("selector"))
    ports = rows(spec.get("ports"))
    port = next((each for each in ports if each.get("name") == "postgresql"), ports[0] if ports else None)
    if port is None:
        return
    place = (f"{metadata.get('name')}.{metadata.get('namespace')}.svc", number(port.get("port")))
    pointed = layout.endpoints or layout.leases
    if pointed and not selector and metadata.get("name") == layout.object_of(keys.LEADER).name:
        yield "primary", place
    for role, value in (("primary", names.leader_label_value), ("replica", names.follower_label_value)):
        needed = {layout.scope_label: layout.scope, names.role_label: value}
        if needed.items() <= selector.items() <= {**layout.labels, **needed}.items():
            yield role, place


def stateful_set(pod: Document) -> str:
    """The name of the pod's StatefulSet; empty if it has none."""
    owners = rows(fields(pod.get("metadata")).get("ownerReferences"))
    return next((str(each.get("name")) for each in owners if each.get("kind") == "StatefulSet"), "")


def scaled_away(owner: Document, names: Collection[str]) -> frozenset[str]:
    """Those of `names` that are pods of this StatefulSet, and that it is not going to create again."""
    spec = fields(owner.get("spec"))
    pattern = rf"{re.escape(str(fields(owner.get('metadata')).get('name')))}-([0-9]+)"
    if "replicas" not in spec:
        return frozenset()
    first = number(fields(spec.get("ordinals")).get("start"))
    wanted = range(first, first + number(spec["replicas"]))
    return frozenset(name for name in names if (pod := re.fullmatch(pattern, name)) and int(pod[1]) not in wanted)
