"""Finds the clusters among the keys of a namespace. Pure.

Other programs may use the same namespace, and the same names: Consul's manual recommends `service/NAME/leader` to all.
So a path is a cluster only if one of its keys has a value that only a cluster writes. Its name may have slashes.
"""

import re
from collections.abc import Callable, Iterator, Mapping

from pgctl.config.sections import StoreSection
from pgctl.dcs import keys
from pgctl.dcs.store import Item
from pgctl.model.documents import cluster_documents, member_document
from pgctl.model.event_history import events
from pgctl.model.members.member import Role, State
from pgctl.model.settings import settings_table
from pgctl.model.values import json_values

FILTERED = "clusters may be missing: Consul has left out keys that this token may not read"


def _fields(text: str) -> Mapping[str, object]:
    return json_values.fields(json_values.load(text))


def _is_config(text: str) -> bool:
    """Returns whether most fields are settings. A cluster may have a few others, and another program may have a `ttl`."""
    names = _fields(text).keys()
    return 2 * len(names & settings_table.BY_NAME.keys()) > len(names)


def _is_member(text: str) -> bool:
    member = member_document.read_member("", text)
    has_known_role_and_state = member.role in tuple(Role) and member.state in tuple(State)
    return has_known_role_and_state or (member.conn_url or "").startswith("postgres")


_RECOGNIZERS: Mapping[str, Callable[[str], bool]] = {
    keys.INITIALIZE: lambda text: re.fullmatch(r"\d*", cluster_documents.read_initialize(text)) is not None,
    keys.CONFIG: _is_config,
    keys.STATUS: lambda text: "optime" in _fields(text),
    keys.OPTIME: str.isdigit,
    keys.SYNC: lambda text: "sync_standby" in _fields(text),
    keys.HISTORY: lambda text: bool(cluster_documents.read_history(text).lines),
    keys.FAILSAFE: lambda text: any(str(url).endswith("/patroni") for url in _fields(text).values()),
    keys.EVENTS: lambda text: bool(events.read(text).events),
}
"""For each key, a function says whether a value is one that only a cluster writes there."""


def split(items: Mapping[str, Item]) -> dict[str, dict[str, Item]]:
    """Groups items by cluster, with keys relative to the cluster's path. Items of no cluster are left out."""
    clusters: dict[str, dict[str, Item]] = {}
    initialize_first = sorted(items, key=lambda path: not path.endswith(keys.INITIALIZE))  # the cheapest key to check
    for path in initialize_first:
        for scope, key in _splits_of_path(path):
            if scope not in clusters and _is_written_by_cluster(key, items[path].value):
                clusters[scope] = {}
    for path, item in items.items():
        for scope, key in _splits_of_path(path):
            if scope in clusters:
                clusters[scope][key] = item
                break
    return clusters


def _is_written_by_cluster(key: str, value: str) -> bool:
    recognizes = _is_member if keys.member_name(key) else _RECOGNIZERS.get(key)
    return recognizes is not None and recognizes(value)


def _splits_of_path(path: str) -> Iterator[tuple[str, str]]:
    """Yields each way to read a path as a cluster's name and a key, the longest name first."""
    for slash in reversed(list(re.finditer("/", path))):
        yield path[: slash.start()], path[slash.end() :]


def is_citus_group(scope: str) -> bool:
    """Returns whether the name has the form that Patroni gives to the path of a Citus group, such as `shop/1`."""
    return re.fullmatch(r".+/\d+", scope) is not None


def explain_empty(section: StoreSection | None) -> str:
    """Returns the hint for a namespace in which no cluster was found. Nothing is known of the rest of the DCS."""
    causes = "no agent has started yet, or the agents use another"
    if section is None:  # the agents have relayed the keys
        return "The agents in the access file report no cluster."
    if section.kind == "kubernetes":
        return f"No cluster has this `kubernetes.namespace` and these `kubernetes.labels`: {causes} namespace or labels."
    return f"The namespace {keys.base_path(section.namespace, '')}/ holds no cluster: {causes} `namespace` or DCS."
