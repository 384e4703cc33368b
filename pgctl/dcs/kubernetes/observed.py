"""Records which objects this process has seen in Kubernetes, and the age of the leader lock. No I/O.

Another process's leader lock expires when its record has been seen unchanged for its whole ttl. That is measured on this
host's boot-time clock, from when the answer arrived. The times in the record are never used.

Proof, with `lease`, that two processes never hold the leader lock at once. A holder relies on its lease until s + ttl, where
s is before it sent the last confirmed write. Another process sees that write after s, and waits for ttl from then. Its own
write then compares the object's version with the one it has seen. A renewal that it missed, behind a slow server or a broken
watch, has changed the version, so the write is refused. Stale information therefore costs time but not safety. Clocks must
run at the same rate; the fence's margin of ttl / 6 far exceeds their drift. A process that sees a record for the first time
waits a whole ttl.

A deleted object does not free the leader lock, because a holder that releases it removes only the key. Another program, such
as a controller, deleted the object. The holder creates it again, and all others wait for the ttl as if it existed.
Limitation: a process that never saw the object does not wait, and the holder learns that at its next renewal.

An object has one version for all its keys, and a renewal changes it too. So a key's revision is computed from its content,
and is the same for every process (`layout.StoredKey`). A process that compares reads the current object, and writes on
exactly that version.
"""

import math
import threading
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from pgctl.dcs.kubernetes.layout import Layout, ObjectMetadata, ObjectRef, StoredKey, public_name
from pgctl.primitives.units import Instant, Seconds


class ObservedObject(NamedTuple):
    """An object as last seen, with its keys. `renewed` is when its current record of the leader lock was first seen.

    An object that is `gone` keeps only the leader key.
    """

    metadata: ObjectMetadata
    keys: Mapping[str, StoredKey]
    renewed: Instant
    gone: bool = False

    @property
    def lead(self) -> StoredKey | None:
        """The leader key, if this object has it."""
        return next((stored for stored in self.keys.values() if stored.lease_record), None)


class ObservedCluster:
    """Thread-safe. `ttl` applies to a record that has no ttl of its own."""

    def __init__(self, layout: Layout) -> None:
        self.layout = layout
        self._lock = threading.Lock()
        self._objects: dict[ObjectRef, ObservedObject] = {}
        self._newest: dict[str, int] = {}
        self.ttl = Seconds(30)

    def newest_version(self, resource: str) -> int:
        """The highest version seen so far: a list of the resource, or one of its objects."""
        return self._newest.get(resource, 0)

    def metadata(self, ref: ObjectRef) -> ObjectMetadata | None:
        seen = self._objects.get(ref)
        return None if seen is None or seen.gone else seen.metadata

    def objects(self, resource: str) -> Sequence[ObjectMetadata]:
        """The existing objects of this resource."""
        with self._lock:
            return [seen.metadata for ref, seen in self._objects.items() if ref.resource == resource and not seen.gone]

    def note(self, metadata: ObjectMetadata, now: Instant) -> None:
        """Notes an object as it was read, or as it came back from a write. Answers may come in any order."""
        with self._lock:
            before = self._objects.get(metadata.ref)
            if before is not None and before.metadata.version >= metadata.version:
                return
            seen = ObservedObject(metadata, self.layout.stored_keys(metadata), now)
            same = before and before.lead and seen.lead and before.lead.lease_record == seen.lead.lease_record
            self._objects[metadata.ref] = seen._replace(renewed=before.renewed) if before and same else seen
            self._note_version(metadata.ref.resource, metadata.version)

    def note_removed(self, ref: ObjectRef, version: int) -> None:
        """Notes that at this version an object was deleted, or had lost the cluster's labels."""
        with self._lock:
            seen = self._objects.get(ref)
            if seen is None or seen.metadata.version > version:
                return
            if lead := {key: stored for key, stored in seen.keys.items() if stored.lease_record}:
                self._objects[ref] = seen._replace(keys=lead, gone=True)
            else:
                del self._objects[ref]

    def note_list(self, resource: str, objects: Iterable[ObjectMetadata], version: int, now: Instant) -> None:
        """Notes a whole list of one resource."""
        listed = {metadata.ref: metadata for metadata in objects}
        for metadata in listed.values():
            self.note(metadata, now)
        with self._lock:
            missing = [ref for ref in self._objects if ref.resource == resource and ref not in listed]
            self._note_version(resource, version)
        for ref in missing:
            self.note_removed(ref, version)

    def begin_again(self) -> None:
        """Forgets everything, because the DCS was replaced and its versions restarted. Leader locks are timed from now."""
        with self._lock:
            self._objects.clear()
            self._newest.clear()

    def key(self, key: str, now: Instant) -> StoredKey | None:
        """The key; None if it is absent or an expired leader lock."""
        seen = self._objects.get(self.layout.object_of(key))
        return self._present(seen, now).get(key) if seen else None

    def keys(self, now: Instant) -> Mapping[str, StoredKey]:
        """All existing keys, by their public names."""
        with self._lock:
            found = {key: stored for seen in self._objects.values() for key, stored in self._present(seen, now).items()}
        return {public_name(key): found[key] for key in sorted(found, reverse=True)}  # the leader lock on a Lease wins

    def next_end(self, now: Instant) -> Instant:
        """When the next leader lock expires, unless it is renewed."""
        with self._lock:
            ends = [self._end_of_lead(seen) for seen in self._objects.values()]
        return Instant(min((end for end in ends if end > now), default=math.inf))

    def _present(self, seen: ObservedObject, now: Instant) -> Mapping[str, StoredKey]:
        if now < self._end_of_lead(seen):
            return seen.keys
        return {key: stored for key, stored in seen.keys.items() if not stored.lease_record}

    def _end_of_lead(self, seen: ObservedObject) -> float:
        if seen.lead is None:
            return math.inf
        text = seen.lead.lease_record[1]
        return seen.renewed + (float(text) if text.isdigit() else self.ttl)

    def _note_version(self, resource: str, version: int) -> None:
        self._newest[resource] = max(self.newest_version(resource), version)
