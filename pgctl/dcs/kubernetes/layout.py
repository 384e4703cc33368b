"""Maps keys to Kubernetes objects and annotations. Pure.

As with Patroni, keys are annotations. The cluster's keys are on ConfigMaps or on Endpoints, and members' keys are on their
pods. The keys `status`, `sync` and `failover` are *spread*: Patroni gives each of their fields an annotation of its own, and
they are joined for reading. Any other field of these keys goes into `pgctl/<key>.more`, so that it hides nothing from
Patroni. A key that Patroni does not know has its own object. The leader lock may be on a Lease instead, whose fields are
treated as annotations.

Each write of pgctl leaves a *stamp*: a unique text in the annotation `pgctl/<key>`. So every write changes the object's
version, a recreated key differs from the old one, and an empty document differs from none. Writes without a stamp are read
too, and are told apart by their text.

For example, the cluster `shop` has these ConfigMaps:

    shop-leader    leader, status (spread into optime, slots and others), failsafe
    shop-config    config, initialize, history
    shop-sync      sync (spread into leader, sync_standby, quorum)
    shop-failover  failover (spread into leader, member, scheduled_at)
    shop-events    events, a key of pgctl's own, in the annotation `value`
"""

import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from pgctl.dcs import keys
from pgctl.model.stored.cluster import Revision
from pgctl.model.values import json_values

Texts = Mapping[str, str]
"""Annotations of one object, by name."""

_SPREAD_KEYS: Mapping[str, tuple[str, ...]] = {
    keys.STATUS: ("optime", "slots", "retain_slots", "lost_slots", "local_commits"),
    keys.SYNC: ("leader", "sync_standby", "quorum"),
    keys.FAILOVER: ("leader", "member", "scheduled_at"),
}
"""Keys whose fields are annotations of their own."""
_BY_FIELD = "by"
"""The field of a switchover request that names the requester. Patroni has no annotation for it."""
_REQUESTER_ANNOTATION = "pgctl/failover.by"
"""Holds the name of the requester, after a digest (see `_digest`). The last release keeps it here too."""
_JSON_ANNOTATIONS = frozenset({"optime", "quorum", "slots", "retain_slots", "lost_slots"})
"""Annotations that hold JSON instead of a plain string."""
_KEYS_BY_SUFFIX: Mapping[str, tuple[str, ...]] = {
    "leader": (keys.LEADER, keys.STATUS, keys.FAILSAFE),
    "config": (keys.CONFIG, keys.INITIALIZE, keys.HISTORY),
    "sync": (keys.SYNC,),
    "failover": (keys.FAILOVER,),
}
"""Suffix of an object's name → the keys on it."""
_SUFFIX_BY_KEY = {key: suffix for suffix, object_keys in _KEYS_BY_SUFFIX.items() for key in object_keys}
"""The same table in reverse. It has exactly the keys that Patroni knows, except those of members."""
_INVALID_IN_OBJECT_NAME = re.compile("[^a-z0-9.]+")
_PREFIX = "pgctl/"
_KEY_ANNOTATION = f"{_PREFIX}key"
"""On the object of a key that Patroni does not know, this names the key. The annotation `value` holds its value."""
_LEASE_RECORD = ("ttl", "acquireTime", "renewTime", "transitions")
"""The annotations that describe the leader's lease. The annotation `leader` names its holder."""
_LEASE_FIELDS: Mapping[str, str] = {
    keys.LEADER: "holderIdentity",
    "ttl": "leaseDurationSeconds",
    "acquireTime": "acquireTime",
    "renewTime": "renewTime",
    "transitions": "leaseTransitions",
}
"""Annotation → field of a Lease."""
_INTEGER_ANNOTATIONS = ("ttl", "transitions")
_ON_CONFIGMAP = " on a ConfigMap"
LEADER_ON_CONFIGMAP = f"{keys.LEADER}{_ON_CONFIGMAP}"
"""The leader key on the ConfigMap, while this cluster has the leader lock on a Lease."""
KEPT_ON = f"{_PREFIX}kept-on"
"""Annotation of a member's pod: the resource on which that member keeps the cluster's documents."""
TRIAL = f"{_PREFIX}trial"
"""Members change this annotation to find out whether their writes are accepted."""
ENDLESS = 10 * 365 * 86400
"""The ttl of a leader lock on a ConfigMap that no member may take over."""


class ObjectRef(NamedTuple):
    """One object: its resource (`pods`, `configmaps`, `endpoints`) and its name."""

    resource: str
    name: str


@dataclass(frozen=True, slots=True)
class ObjectMetadata:
    """An object as read. `version` is its resourceVersion, which is a number in every Kubernetes on etcd."""

    ref: ObjectRef
    version: int
    annotations: Texts
    labels: Texts
    uid: str = ""
    """Changes when the object is deleted and made again."""
    pod: Mapping[str, object] = field(default_factory=dict, compare=False, repr=False)
    """The whole document of a pod; empty for other objects."""


class StoredKey(NamedTuple):
    """One key on an object. Two keys with the same `identity` come from the same write.

    Only the leader key has a `lease_record`. It says who is the leader and for how long, and changes with each renewal.
    """

    value: str
    identity: tuple[str, ...]
    stamp: str
    lease_record: tuple[str, ...] = ()

    @property
    def revision(self) -> Revision:
        """A number that no other write has: a hash of `identity`. It is never 0, which stands for an absent key."""
        digest = hashlib.blake2b(json.dumps(self.identity).encode(), digest_size=6).digest()
        return Revision(int.from_bytes(digest) or 1)


@dataclass(frozen=True, slots=True)
class Layout:
    """The objects of one cluster; with an empty `scope`, of all clusters that the labels choose."""

    scope: str
    endpoints: bool
    """Whether the cluster's keys are on Endpoints instead of ConfigMaps."""
    labels: Texts
    scope_label: str
    leases: bool = False
    """Whether the leader lock is on a Lease. All other keys stay where they are."""

    @property
    def resource(self) -> str:
        return "endpoints" if self.endpoints else "configmaps"

    @property
    def resources(self) -> tuple[str, ...]:
        """The resources in reading order. A reader that sees a leader's writes then also sees its leader lock."""
        return (self.resource, "leases") if self.leases else (self.resource,)

    @property
    def selector(self) -> str:
        """The label selector for lists and watches."""
        return ",".join(f"{name}={value}" for name, value in sorted(self.own_labels.items()))

    @property
    def own_labels(self) -> Texts:
        """The labels of every object of this cluster."""
        scope_labels = {self.scope_label: self.scope} if self.scope else {}
        return {**self.labels, **scope_labels}

    def object_of(self, key: str) -> ObjectRef:
        """Returns the object that carries the key."""
        if (member := keys.member_name(key)) is not None:
            return ObjectRef("pods", member)
        if self.leases and key == keys.LEADER:
            return ObjectRef("leases", self._name_prefix)
        key = public_name(key)
        suffix = _SUFFIX_BY_KEY.get(key) or _INVALID_IN_OBJECT_NAME.sub("-", key.lower())
        if suffix == "leader" and self.endpoints:  # these Endpoints have the name of the Service for the primary
            return ObjectRef(self.resource, self._name_prefix)
        return ObjectRef(self.resource, f"{self._name_prefix}-{suffix}")

    @property
    def _name_prefix(self) -> str:
        """The beginning of the names of the cluster's objects. A name cannot have a slash."""
        return self.scope.replace("/", "-")

    def stored_keys(self, metadata: ObjectMetadata) -> Mapping[str, StoredKey]:
        """Returns the keys on an object, named relative to the cluster's path or, without a scope, to the namespace."""
        stored_keys = _member_keys(metadata) if metadata.ref.resource == "pods" else self._cluster_keys(metadata)
        if self.scope:
            return stored_keys
        scope = metadata.labels.get(self.scope_label, "")
        return {f"{scope}/{key}": stored for key, stored in stored_keys.items()}

    def _cluster_keys(self, metadata: ObjectMetadata) -> dict[str, StoredKey]:
        """Returns the keys on an object that is not a pod.

        If this cluster uses a Lease, a leader key on the ConfigMap is returned as LEADER_ON_CONFIGMAP. With an endless ttl
        it is only the claim of a member that uses the Lease (see `configmap_claim`), and is left out.
        """
        stored_keys = {}
        for key in self.possible_keys(metadata):
            if (stored := _read_key(metadata.annotations, key)) is not None:
                stored_keys[key] = stored
        if self.leases and metadata.ref.resource != "leases":
            leader_key = stored_keys.pop(keys.LEADER, None)
            is_claim = metadata.annotations.get("ttl") == str(ENDLESS)
            if leader_key is not None and not is_claim:
                stored_keys[LEADER_ON_CONFIGMAP] = leader_key
        return stored_keys

    def possible_keys(self, metadata: ObjectMetadata) -> tuple[str, ...]:
        """Returns the keys that this object may carry."""
        scope = self._name_prefix or metadata.labels.get(self.scope_label, "").replace("/", "-")
        if metadata.ref.name == scope:  # the leader's Endpoints or Lease, whose name has no suffix
            return _KEYS_BY_SUFFIX["leader"]
        if patroni_keys := _KEYS_BY_SUFFIX.get(metadata.ref.name.removeprefix(f"{scope}-")):
            return patroni_keys
        pgctl_key = metadata.annotations.get(_KEY_ANNOTATION)
        return (pgctl_key,) if pgctl_key else ()


def annotations_for(key: str, value: str | None, stamp: str) -> dict[str, str | None]:
    """Returns the annotations that set `key` to `value`, or delete it if `value` is None. None removes an annotation.

    Deleting the leader key leaves the annotations about its lease. As with Patroni, the next holder increments
    `transitions`.
    """
    if keys.member_name(key) is not None:
        return {"status": value, f"{_PREFIX}member": None if value is None else stamp}
    stamp_annotation: dict[str, str | None] = {f"{_PREFIX}{_annotation_name(key)}": None if value is None else stamp}
    if key in _SPREAD_KEYS:
        return _spread_key_annotations(key, value, stamp_annotation)
    is_patroni_key = key in _SUFFIX_BY_KEY
    key_annotation: dict[str, str | None] = {} if is_patroni_key else {_KEY_ANNOTATION: key}
    return {**stamp_annotation, **key_annotation, _annotation_name(key): value}


def _spread_key_annotations(
    key: str, value: str | None, stamp_annotation: Mapping[str, str | None]
) -> dict[str, str | None]:
    """Returns the annotations for the fields of the JSON document `value`, and removes the key's other annotations."""
    document = _spreadable_document(key, value)
    whole_text = value if document is None else None  # a value that cannot be spread is stored whole
    other_fields = dict(document or {})
    spread_fields = {name: _annotation_text(other_fields.pop(name, None)) for name in _SPREAD_KEYS[key]}
    annotations = {**stamp_annotation, f"{_PREFIX}{key}.text": whole_text, **spread_fields}
    digest = _digest(key, annotations)
    if key == keys.FAILOVER:
        requester = other_fields.pop(_BY_FIELD, None)
        annotations[_REQUESTER_ANNOTATION] = f"{digest}{requester}" if requester else None
    annotations[f"{_PREFIX}{key}.more"] = f"{digest}{_annotation_text(other_fields)}" if other_fields else None
    return annotations


def _digest(key: str, annotations: Mapping[str, str | None]) -> str:
    """Returns a hash of a spread key's stamp and spread fields, followed by a space.

    It begins each annotation that holds further fields. Patroni leaves those annotations when it replaces the document.
    The digest then no longer matches, so its document does not inherit the fields of the former one.
    """
    texts = [annotations.get(name) for name in (f"{_PREFIX}{key}", *_SPREAD_KEYS[key])]
    return f"{hashlib.blake2b(json.dumps(texts).encode(), digest_size=6).hexdigest()} "


def acquisition_annotations(name: str, stamp: str, ttl: int, now: str, before: Texts | None) -> dict[str, str | None]:
    """Returns the annotations by which `name` acquires the leader lock.

    `before` has the object's present annotations, or is None if the object is new. As with Patroni, a new holder adds a
    transition and resets `acquireTime`. Times are for people, and are never compared with a clock.
    """
    annotations = before or {}
    is_same_holder = annotations.get(keys.LEADER) == name
    transitions_text = annotations.get("transitions", "")
    transitions = int(transitions_text) if transitions_text.isdigit() else 0
    if before is not None and not is_same_holder:
        transitions += 1
    return {
        **annotations_for(keys.LEADER, name, stamp),
        "ttl": str(ttl),
        "acquireTime": annotations.get("acquireTime", now) if is_same_holder else now,
        "renewTime": now,
        "transitions": str(transitions),
    }


def public_name(key: str) -> str:
    """Returns the key's name outside this package, where the leader key has one name wherever it is kept."""
    return key.removesuffix(_ON_CONFIGMAP)


def lease_annotations(spec: Mapping[str, object]) -> Texts:
    """Converts the fields of a Lease to annotations."""
    return {name: str(spec[field]) for name, field in _LEASE_FIELDS.items() if spec.get(field) is not None}


def lease_parts(annotations: Mapping[str, str | None]) -> tuple[dict[str, str | None], dict[str, object]]:
    """Splits annotations into those that a Lease keeps as annotations, and its fields."""
    fields: dict[str, object] = {
        _LEASE_FIELDS[name]: int(text) if text is not None and name in _INTEGER_ANNOTATIONS else text
        for name, text in annotations.items()
        if name in _LEASE_FIELDS
    }
    return {name: text for name, text in annotations.items() if name not in _LEASE_FIELDS}, fields


def leaders_stamp(annotations: Texts) -> str:
    """Returns the stamp of the last write of the leader key; empty if that was not pgctl's."""
    return annotations.get(f"{_PREFIX}{keys.LEADER}", "")


def _annotation_name(key: str) -> str:
    """Returns the annotation that holds a key's value: the key's own name for Patroni's keys, and `value` for others."""
    return key if key in _SUFFIX_BY_KEY else "value"


def _stored_key(annotations: Texts, name: str, value: str) -> StoredKey:
    """Returns the key with this value, whose stamp is in the annotation `pgctl/<name>`.

    The identity of the leader key leaves out `ttl` and `renewTime`, so that a renewal does not change its revision.
    """
    stamp = annotations.get(f"{_PREFIX}{name}", "")
    if name != keys.LEADER:
        return StoredKey(value, identity=(value, stamp), stamp=stamp)
    record = tuple(annotations.get(annotation, "") for annotation in _LEASE_RECORD)
    _, acquire_time, _, transitions = record
    return StoredKey(value, identity=(value, stamp, acquire_time, transitions), stamp=stamp, lease_record=(value, *record))


def _member_keys(pod: ObjectMetadata) -> dict[str, StoredKey]:
    """Returns the member key that a pod has in its annotation `status`, or nothing."""
    text = pod.annotations.get("status")
    if text is None:
        return {}
    return {keys.member(pod.ref.name): _stored_key(pod.annotations, "member", text)}


def _read_key(annotations: Texts, key: str) -> StoredKey | None:
    if key in _SPREAD_KEYS:
        return _read_spread_key(annotations, key)
    value = annotations.get(_annotation_name(key))
    return None if value is None else _stored_key(annotations, _annotation_name(key), value)


def _read_spread_key(annotations: Texts, key: str) -> StoredKey | None:
    """Joins the annotations of a spread key into a JSON document. The key exists if it has a field or a stamp."""
    fields = {name: annotations[name] for name in _SPREAD_KEYS[key] if name in annotations}
    if not fields and f"{_PREFIX}{key}" not in annotations:
        return None
    whole_text = annotations.get(f"{_PREFIX}{key}.text")
    if not fields and whole_text is not None:
        return _stored_key(annotations, key, whole_text)
    document = {name: _parse_annotation(name, value) for name, value in fields.items()}
    document |= _further_fields(annotations, key)
    return _stored_key(annotations, key, json.dumps(document, separators=(",", ":"), ensure_ascii=False))


def _further_fields(annotations: Texts, key: str) -> dict[str, object]:
    """Returns the fields of a spread key that have no annotation of their own, if they belong to its present document."""
    digest = _digest(key, annotations)
    further_fields: dict[str, object] = {}
    more = annotations.get(f"{_PREFIX}{key}.more", "")
    if more.startswith(digest):
        further_fields |= json_values.fields(json_values.load(more.removeprefix(digest)))
    requester = annotations.get(_REQUESTER_ANNOTATION, "")
    if key == keys.FAILOVER and requester.startswith(digest):
        further_fields[_BY_FIELD] = requester.removeprefix(digest)
    return further_fields


def _spreadable_document(key: str, value: str | None) -> Mapping[str, object] | None:
    """Parses the value of a spread key. Returns None unless it is an object that is empty or has a field to spread."""
    document = None if value is None else json_values.mapping(json_values.load(value))
    has_only_other_fields = document and document.keys().isdisjoint(_SPREAD_KEYS[key])
    return None if has_only_other_fields else document


def _annotation_text(value: object) -> str | None:
    return value if value is None or isinstance(value, str) else json.dumps(value, separators=(",", ":"))


def _parse_annotation(name: str, text: str) -> object:
    """Parses an annotation. Invalid JSON stays a string, which the document's reader judges."""
    try:
        return json.loads(text) if name in _JSON_ANNOTATIONS else text
    except ValueError:
        return text
