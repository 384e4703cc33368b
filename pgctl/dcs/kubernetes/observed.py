"""Records which objects this process has seen in Kubernetes, and the age of the leader lock. No I/O.

Kubernetes has no keys that expire. A cluster's keys are stored in a few *objects*, such as ConfigMaps (see `layout`), and a
*resource* is a kind of object. Kubernetes gives an object a new *version* with every write.

Another process's leader lock expires when its *record* (holder, ttl, times and transitions) has been seen unchanged for its
whole ttl. That is measured on this host's boot-time clock, from when the answer arrived. The times in the record are never
compared with a clock.

Proof that two processes never hold the leader lock at once. A holder relies on its lease for ttl, counted from before
it sent its last confirmed write (see `lease`). Another process sees that write later, and waits for ttl from then. Its own
write then compares the object's version with the one it has seen. A renewal that it missed, behind a slow server or a broken
watch, has changed the version, so the write is refused. Stale information therefore costs time but not safety. Clocks must
run at the same rate; a primary is stopped about ttl / 6 before its deadline, which far exceeds their drift. A process that
sees a record for the first time waits a whole ttl. The other premises are those in `dcs.store`.

Deleting an object does not free the leader lock. A holder that releases the lock removes only the key, so the deletion must
be another program's, such as a controller's. The holder creates the object again. The others have no version to compare any
more, and may have missed any renewal or acquisition before the deletion. So they wait a whole ttl from when they notice it,
also if the object has come back empty. Only the member that the last record names does not wait: a primary must get its lock
back at once, and if another member was promoted meanwhile, the new timeline keeps it from leading.

Limitation: a process cannot wait for a deletion that it does not notice, because it never saw the object, or missed that it
was created and deleted again. The holder then learns of the new leader only at its next renewal.

An object has one version for all its keys, and a renewal changes it too. So a key's revision is computed from its content,
and is the same for every process (`layout.StoredKey`). For a compare-and-set, a process reads the current object,
compares the key's revision, and writes on condition that the object still has that version.
"""

import math
import threading
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from pgctl.dcs.keys import LEADER
from pgctl.dcs.kubernetes.layout import Layout, ObjectMetadata, ObjectRef, StoredKey, public_name
from pgctl.primitives.units import Instant, Seconds


class ObservedObject(NamedTuple):
    """An object as last seen, with its keys."""

    metadata: ObjectMetadata
    keys: Mapping[str, StoredKey]
    renewed_at: Instant
    """When the current record of the leader lock was first seen, or the deletion of its object."""
    is_deleted: bool = False
    """A deleted object is remembered only for its leader key, which has yet to expire."""

    @property
    def leader_key(self) -> StoredKey | None:
        """The leader key, if this object has it."""
        return next((stored for stored in self.keys.values() if stored.lease_record), None)

    @property
    def lease_record(self) -> tuple[str, ...]:
        """The record of the leader lock; empty if this object has no leader key."""
        return self.leader_key.lease_record if self.leader_key else ()


class ObservedCluster:
    """The objects of one cluster as last seen. Thread-safe. `ttl` applies to a record that has no ttl of its own."""

    def __init__(self, layout: Layout, member: str = "") -> None:
        self.layout = layout
        self._member = member
        self._lock_deleted_at = -math.inf
        """When the leader's object was found deleted, if no record is left to time."""
        self._lock = threading.Lock()
        self._objects: dict[ObjectRef, ObservedObject] = {}
        self._newest_versions: dict[str, int] = {}
        self.ttl = Seconds(30)

    def newest_version(self, resource: str) -> int:
        """Returns the highest version seen so far, in a list of the resource or in one of its objects; 0 if none."""
        return self._newest_versions.get(resource, 0)

    def metadata(self, ref: ObjectRef) -> ObjectMetadata | None:
        observed = self._objects.get(ref)
        return None if observed is None or observed.is_deleted else observed.metadata

    def objects(self, resource: str) -> Sequence[ObjectMetadata]:
        """Returns the existing objects of this resource."""
        with self._lock:
            return [
                observed.metadata
                for ref, observed in self._objects.items()
                if ref.resource == resource and not observed.is_deleted
            ]

    def note(self, metadata: ObjectMetadata, now: Instant) -> None:
        """Notes an object as it was read, or as it came back from a write. Answers may come in any order."""
        with self._lock:
            previous = self._objects.get(metadata.ref)
            if previous is not None and previous.metadata.version >= metadata.version:
                return
            observed = ObservedObject(metadata, self.layout.stored_keys(metadata), now)
            if previous is not None and observed.lease_record and observed.lease_record == previous.lease_record:
                observed = observed._replace(renewed_at=previous.renewed_at)  # this write did not renew the leader lock
            if metadata.ref == self.layout.object_of(LEADER):
                if observed.leader_key is not None:
                    self._lock_deleted_at = -math.inf
                elif previous is not None and previous.metadata.uid != metadata.uid and not self._names_us(previous):
                    self._lock_deleted_at = previous.renewed_at if previous.is_deleted else now
            self._objects[metadata.ref] = observed
            self._note_version(metadata.ref.resource, metadata.version)

    def note_removed(self, ref: ObjectRef, version: int, now: Instant) -> None:
        """Notes that at this version an object was deleted, or had lost the cluster's labels."""
        with self._lock:
            observed = self._objects.get(ref)
            if observed is None or observed.is_deleted or observed.metadata.version > version:
                return
            if leader_keys := {key: stored for key, stored in observed.keys.items() if stored.lease_record}:
                renewed_at = observed.renewed_at if self._names_us(observed) else now
                self._objects[ref] = observed._replace(keys=leader_keys, renewed_at=renewed_at, is_deleted=True)
                return
            del self._objects[ref]
            if ref == self.layout.object_of(LEADER):
                self._lock_deleted_at = now

    def may_have_missed_lock(self, now: Instant) -> bool:
        """Returns whether a leader lock that this process does not know may have been deleted within the last ttl."""
        return now < self._lock_deleted_at + self.ttl

    def _names_us(self, observed: ObservedObject) -> bool:
        return observed.leader_key is not None and observed.leader_key.value == self._member

    def note_list(self, resource: str, objects: Iterable[ObjectMetadata], version: int, now: Instant) -> None:
        """Notes a complete list of one resource, read at `version`. A known object that it lacks counts as deleted."""
        listed = {metadata.ref: metadata for metadata in objects}
        for metadata in listed.values():
            self.note(metadata, now)
        with self._lock:
            missing = [ref for ref in self._objects if ref.resource == resource and ref not in listed]
            self._note_version(resource, version)
        for ref in missing:
            self.note_removed(ref, version, now)

    def clear(self) -> None:
        """Forgets everything, because the DCS was replaced and its versions restarted. Leader locks are timed from now."""
        with self._lock:
            self._objects.clear()
            self._newest_versions.clear()

    def key(self, key: str, now: Instant) -> StoredKey | None:
        """Returns the key; None if it is absent or an expired leader lock."""
        observed = self._objects.get(self.layout.object_of(key))
        return self._unexpired_keys(observed, now).get(key) if observed else None

    def keys(self, now: Instant) -> Mapping[str, StoredKey]:
        """Returns all unexpired keys, by the names that callers of the `Store` use.

        There may be two leader keys, one on a Lease and one on the ConfigMap. Then only the Lease's is returned.
        """
        stored_keys: dict[str, StoredKey] = {}
        with self._lock:
            for observed in self._objects.values():
                stored_keys.update(self._unexpired_keys(observed, now))
        # Both leader keys have the public name `leader`. In reverse order the Lease's comes last, and so replaces the other.
        return {public_name(key): stored_keys[key] for key in sorted(stored_keys, reverse=True)}

    def next_lock_expiry(self, now: Instant) -> Instant:
        """Returns when the next leader lock expires, unless it is renewed."""
        with self._lock:
            ends = [self._lock_expiry(observed) for observed in self._objects.values()]
        return Instant(min((end for end in ends if end > now), default=math.inf))

    def _unexpired_keys(self, observed: ObservedObject, now: Instant) -> Mapping[str, StoredKey]:
        if now < self._lock_expiry(observed):
            return observed.keys
        return {key: stored for key, stored in observed.keys.items() if not stored.lease_record}

    def _lock_expiry(self, observed: ObservedObject) -> float:
        """Returns when the object's leader lock expires; infinity if it has none."""
        if observed.leader_key is None:
            return math.inf
        _holder, ttl_text, *_ = observed.lease_record
        ttl = float(ttl_text) if ttl_text.isdigit() else self.ttl
        return observed.renewed_at + ttl

    def _note_version(self, resource: str, version: int) -> None:
        self._newest_versions[resource] = max(self.newest_version(resource), version)
