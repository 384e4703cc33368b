"""Maps keys to Kubernetes objects and annotations. Pure.

As with Patroni, keys are annotations. The cluster's keys are on ConfigMaps or on Endpoints, and members' keys are on their
pods. Patroni spreads `status`, `sync` and `failover` over several annotations; they are joined for reading. A key that
Patroni does not know has its own object. The leader lock may be on a Lease instead, whose fields are treated as annotations.

Each write of pgctl leaves a unique stamp, `pgctl/<key>`. So every write changes the object's version, a recreated key
differs from the old one, and an empty document differs from none. Writes without a stamp are read too, and are told apart by
their text.
"""

import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from pgctl.dcs import keys
from pgctl.model.stored.cluster import Revision

Texts = Mapping[str, str]
"""Annotations of one object, by name."""

_SPREAD_KEYS: Mapping[str, tuple[str, ...]] = {
    keys.STATUS: ("optime", "slots", "retain_slots", "lost_slots", "local_commits"),
    keys.SYNC: ("leader", "sync_standby", "quorum"),
    keys.FAILOVER: ("leader", "member", "scheduled_at"),
}
"""Keys whose fields are annotations of their own."""
_BY = "by"
_REQUESTER = "pgctl/failover.by"
"""The requester of a switchover, after a digest of the request. Patroni and earlier releases leave the annotation when they
replace the request, and the digest keeps it from applying to theirs.
"""
_JSON = frozenset({"optime", "quorum", "slots", "retain_slots", "lost_slots"})
"""Annotations that hold JSON instead of a plain string."""
_KEYS_ON: Mapping[str, tuple[str, ...]] = {
    "leader": (keys.LEADER, keys.STATUS, keys.FAILSAFE),
    "config": (keys.CONFIG, keys.INITIALIZE, keys.HISTORY),
    "sync": (keys.SYNC,),
    "failover": (keys.FAILOVER,),
}
"""Suffix of an object's name → the keys on it."""
_OBJECT_OF = {key: suffix for suffix, on_object in _KEYS_ON.items() for key in on_object}
_PREFIX = "pgctl/"
_KEY_ANNOTATION = f"{_PREFIX}key"
_RECORD = ("ttl", "acquireTime", "renewTime", "transitions")
"""The annotations that describe the leader's lease. The holder's name is beside them."""
_FIELD_OF: Mapping[str, str] = {
    keys.LEADER: "holderIdentity",
    "ttl": "leaseDurationSeconds",
    "acquireTime": "acquireTime",
    "renewTime": "renewTime",
    "transitions": "leaseTransitions",
}
"""Annotation → field of a Lease."""
_WHOLE_NUMBERS = ("ttl", "transitions")
_ON_CONFIGMAP = " on a ConfigMap"
LEADER_ON_CONFIGMAP = f"{keys.LEADER}{_ON_CONFIGMAP}"
"""The leader key on the ConfigMap, while this cluster has the leader lock on a Lease."""
KEPT_ON = f"{_PREFIX}kept-on"
"""Annotation of a member's pod: the resource on which that member keeps the cluster's documents."""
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
        """A number that no other write has."""
        digest = hashlib.blake2b(json.dumps(self.identity).encode(), digest_size=6).digest()
        return Revision(int.from_bytes(digest) or 1)


@dataclass(frozen=True, slots=True)
class Layout:
    """The objects of one cluster; with an empty `scope`, of all clusters that the labels choose."""

    scope: str
    endpoints: bool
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
        return {**self.labels, **({self.scope_label: self.scope} if self.scope else {})}

    def object_of(self, key: str) -> ObjectRef:
        if (member := keys.member_name(key)) is not None:
            return ObjectRef("pods", member)
        if self.leases and key == keys.LEADER:
            return ObjectRef("leases", self._base)
        key = public_name(key)
        suffix = _OBJECT_OF.get(key) or re.sub("[^a-z0-9.]+", "-", key.lower())
        return ObjectRef(self.resource, self._base if suffix == "leader" and self.endpoints else f"{self._base}-{suffix}")

    @property
    def _base(self) -> str:
        return self.scope.replace("/", "-")

    def stored_keys(self, metadata: ObjectMetadata) -> Mapping[str, StoredKey]:
        """The keys on an object, named relative to the cluster's path."""
        if metadata.ref.resource == "pods":
            text = metadata.annotations.get("status")
            stored = (
                {} if text is None else {keys.member(metadata.ref.name): _stored_key(metadata.annotations, "member", text)}
            )
        else:
            stored = {
                key: one for key in self.possible_keys(metadata) if (one := _read(metadata.annotations, key)) is not None
            }
            if self.leases and metadata.ref.resource != "leases" and (lead := stored.pop(keys.LEADER, None)) is not None:
                stored |= {} if metadata.annotations.get("ttl") == str(ENDLESS) else {LEADER_ON_CONFIGMAP: lead}
        if self.scope:
            return stored
        return {f"{metadata.labels.get(self.scope_label, '')}/{key}": one for key, one in stored.items()}

    def possible_keys(self, metadata: ObjectMetadata) -> tuple[str, ...]:
        """The keys that this object may carry."""
        scope = self._base or metadata.labels.get(self.scope_label, "").replace("/", "-")
        if metadata.ref.name == scope:
            return _KEYS_ON["leader"]
        known = _KEYS_ON.get(metadata.ref.name.removeprefix(f"{scope}-"))
        other = metadata.annotations.get(_KEY_ANNOTATION)
        return known or ((other,) if other else ())


def annotations_for(key: str, value: str | None, stamp: str) -> dict[str, str | None]:
    """The annotations that set `key` to `value`, or delete it if `value` is None. None removes an annotation.

    As with Patroni, the record of a released leader lock stays, and the next holder continues its count.
    """
    if keys.member_name(key) is not None:
        return {"status": value, f"{_PREFIX}member": None if value is None else stamp}
    stamped: dict[str, str | None] = {f"{_PREFIX}{_annotation_name(key)}": None if value is None else stamp}
    if key not in _SPREAD_KEYS:
        named: dict[str, str | None] = {} if key in _OBJECT_OF else {_KEY_ANNOTATION: key}
        return {**stamped, **named, _annotation_name(key): value}
    fields: dict[str, str | None] = dict.fromkeys(_SPREAD_KEYS[key])
    document = _spread(value, _SPREAD_KEYS[key])
    text = value if document is None else None  # any other text is stored whole
    annotations = {**stamped, f"{_PREFIX}{key}.text": text, **fields, **(document or {})}
    if key == keys.FAILOVER:
        by = json.loads(value).get(_BY) if value and document else None
        annotations[_REQUESTER] = f"{_request_digest(annotations)}{by}" if by else None
    return annotations


def _request_digest(annotations: Mapping[str, str | None]) -> str:
    request = [annotations.get(name) for name in (f"{_PREFIX}{keys.FAILOVER}", *_SPREAD_KEYS[keys.FAILOVER])]
    return f"{hashlib.blake2b(json.dumps(request).encode(), digest_size=6).hexdigest()} "


def acquisition_annotations(name: str, stamp: str, ttl: int, now: str, before: Texts | None) -> dict[str, str | None]:
    """The annotations by which `name` acquires the leader lock. `before` has the object's, or is None if it is new.

    As with Patroni, a new holder adds a transition and resets `acquireTime`. Times are for people, and are never compared
    with a clock.
    """
    found = before or {}
    again = found.get(keys.LEADER) == name
    text = found.get("transitions", "")
    acquired = found.get("acquireTime", now) if again else now
    transitions = (int(text) if text.isdigit() else 0) + (before is not None and not again)
    return {
        **annotations_for(keys.LEADER, name, stamp),
        **dict(zip(_RECORD, (str(ttl), acquired, now, str(transitions)), strict=True)),
    }


def public_name(key: str) -> str:
    """The key's name outside this package, where the leader key has one name wherever it is kept."""
    return key.removesuffix(_ON_CONFIGMAP)


def lease_annotations(spec: Mapping[str, object]) -> Texts:
    """Converts the fields of a Lease to annotations."""
    return {name: str(spec[field]) for name, field in _FIELD_OF.items() if spec.get(field) is not None}


def lease_parts(annotations: Mapping[str, str | None]) -> tuple[dict[str, str | None], dict[str, object]]:
    """Splits annotations into those that a Lease keeps as annotations, and its fields."""
    fields: dict[str, object] = {
        _FIELD_OF[name]: int(text) if text is not None and name in _WHOLE_NUMBERS else text
        for name, text in annotations.items()
        if name in _FIELD_OF
    }
    return {name: text for name, text in annotations.items() if name not in _FIELD_OF}, fields


def leaders_stamp(annotations: Texts) -> str:
    """The stamp of the last write of the leader key; empty if that was not pgctl's."""
    return annotations.get(f"{_PREFIX}{keys.LEADER}", "")


def _annotation_name(key: str) -> str:
    return key if key in _OBJECT_OF else "value"


def _stored_key(annotations: Texts, name: str, value: str) -> StoredKey:
    stamp = annotations.get(f"{_PREFIX}{name}", "")
    if name != keys.LEADER:
        return StoredKey(value, (value, stamp), stamp)
    record = tuple(annotations.get(each, "") for each in _RECORD)
    _, acquired, _, transitions = record
    return StoredKey(value, (value, stamp, acquired, transitions), stamp, (value, *record))


def _read(annotations: Texts, key: str) -> StoredKey | None:
    if key in _SPREAD_KEYS:
        fields = {name: annotations[name] for name in _SPREAD_KEYS[key] if name in annotations}
        text = annotations.get(f"{_PREFIX}{key}.text")
        if fields or text is None:
            document = {name: _field(name, value) for name, value in fields.items()}
            if key == keys.FAILOVER and (by := annotations.get(_REQUESTER, "")).startswith(_request_digest(annotations)):
                document[_BY] = by.partition(" ")[2]
            text = json.dumps(document, separators=(",", ":"), ensure_ascii=False)
        return _stored_key(annotations, key, text) if fields or f"{_PREFIX}{key}" in annotations else None
    value = annotations.get(_annotation_name(key))
    return None if value is None else _stored_key(annotations, _annotation_name(key), value)


def _spread(value: str | None, names: tuple[str, ...]) -> dict[str, str | None] | None:
    """Converts a document to annotations; None if there is no value, or it is not an object with only these fields."""
    try:
        document = json.loads(value) if value is not None else None
    except ValueError:
        return None
    if not isinstance(document, dict) or not set(document) <= {*names, _BY}:
        return None
    return {name: _text(inner) for name, inner in document.items() if name != _BY}


def _text(value: object) -> str | None:
    return value if value is None or isinstance(value, str) else json.dumps(value, separators=(",", ":"))


def _field(name: str, text: str) -> object:
    """Parses an annotation. Invalid JSON stays a string, which the document's reader judges."""
    try:
        return json.loads(text) if name in _JSON else text
    except ValueError:
        return text
