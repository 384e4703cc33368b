"""etcd's v2 API as the DCS, for existing clusters. New clusters should use `etcd3`.

Claim: no other process holds a key of this one before the deadline that it was given. This needs two conditions that only an
operator can keep (1 and 5). v2 has neither leases nor transactions over several keys; each key has its own ttl. A *refresh*
restarts a key's ttl. An *index* is the serial number that etcd gives to each change.

1. *Time.* A ttl is rounded up to whole seconds. The server that gets the request converts it to a time on its wall clock.
   etcd's leader checks its own wall clock twice a second, and removes the key then. So a key may expire half a second late.
   Counted from before the request was sent it never expires early, if the servers' clocks agree and do not jump. The first
   condition is that their skew stays below the fence's margin (`ttl / 6`, 1 to 5 s): the time by which a primary is
   stopped before its deadline. v3 uses monotonic clocks.
2. *One lease for several keys.* `Etcd2Lease` refreshes all keys in order, and relies on the one that expires first.
3. *Comparing.* v2 compares the index of the last change, which every refresh moves. So the revision of an expiring key is
   the index of its creation. When a comparison fails, the key is read and compared again: a refresh is not a change.
4. *Guards* are other keys that must be unchanged when the leader key is created. `hold` checks them, creates the leader key,
   and checks them again. It deletes the leader key if a guard has changed. Until then others may see a leader that never
   acted as one, and only wait. If the second check gets no answer, the outcome is unknown and only the first check was made.
5. *Names.* Processes differ only in what they write. The second condition is that no two members have the same name at the
   same time. So the agent's check for a duplicate name matters more here than with any other DCS.
"""

import json
import math
import threading
from collections.abc import Mapping
from dataclasses import dataclass, replace

from pgctl.config.sections import StoreSection
from pgctl.dcs import etcd_options, keys, store
from pgctl.dcs.endpoints import Finder
from pgctl.dcs.etcd2.client import ComparedWrite, Etcd2Client, Etcd2Node
from pgctl.dcs.leases import LEASE_ENDED, LeaseMutex
from pgctl.dcs.store import Applied, ChangedKeys, Item, Listener, Rejected, Snapshot, Store, WriteResult
from pgctl.dcs.streams import START_OVER, OpenedStream, Streams
from pgctl.model.reports.dcs_servers import DcsServers
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

_UNKNOWN_INDEX = Revision(0)
"""Stands for an index that etcd has not reported. Real indexes begin at 1."""


@dataclass(frozen=True, slots=True)
class LeasedKey:
    """A key on the lease, with etcd's indexes of its creation and its last change.

    If its write got no answer, both are _UNKNOWN_INDEX. `sent_after` is then the highest index that was known when the write
    was sent.
    """

    value: str
    created: Revision
    modified: Revision
    sent_after: Revision = _UNKNOWN_INDEX

    @property
    def is_confirmed(self) -> bool:
        """Whether etcd is known to have created the key."""
        return self.created != _UNKNOWN_INDEX

    def matches(self, node: Etcd2Node) -> bool:
        """Returns whether `node`, as read from etcd, is the key that this process created."""
        if self.is_confirmed:
            return node.created == self.created
        return node.value == self.value and node.created > self.sent_after


class Etcd2Lease(LeaseMutex):
    """Emulates the lease of one process: each key has its own ttl, and all are refreshed together. Keys are absolute.

    The deadline is that of the key that expires first, counted from before the first refresh was sent. The lease ends when
    the leader key is gone or another process has created it again, whatever other keys remain.

    A refresh carries its ttl. One that timed out may still arrive after a newer one that gave more time. So the leader key
    is refreshed only if it is as last seen, and the late refresh fails.

    A key is ours if it has the index at which etcd created it for us. That index survives refreshes and swaps, and no later
    key of that name has it. If the creation was never answered, the key is recognized by its value and by having been
    created after the request was sent.
    """

    def __init__(self, client: Etcd2Client, leader_key: str, clock: Clock) -> None:
        super().__init__(clock)
        self._client = client
        self._leader_key = leader_key
        self._state_lock = threading.Lock()
        self._keys: dict[str, LeasedKey] = {}
        self._deadline = Instant(0.0)

    @property
    def deadline(self) -> Instant:
        return self._deadline

    def owns(self, node: Etcd2Node) -> bool:
        """Returns whether this key, as read from etcd, is on the lease. If it is, the lease also records its indexes.

        That is how the lease learns the indexes of a key whose creation was never answered.
        """
        with self._state_lock:
            leased = self._keys.get(node.key)
            if leased is None or not leased.matches(node):
                return False
            self._keys[node.key] = replace(leased, created=node.created, modified=max(leased.modified, node.modified))
            return True

    def ttl_for_key(self, ttl: Seconds) -> int:
        """Returns the ttl, in whole seconds, that makes a new key expire with the lease.

        If the lease has no keys or has ended, this call first starts a new one, which lasts for `ttl` from now.
        """
        now = self._clock.now()
        with self._state_lock:
            if not self._keys or self._deadline <= now:
                self._deadline = Instant(now + ttl)
                self._keys.clear()
            return max(1, math.ceil(self._deadline - now))

    def extend(self, ttl: Seconds, end: Instant) -> None:
        """Extends the existing keys to `ttl` from now, or starts a lease of that length."""
        sent_at = self._clock.now()
        was_refreshed = bool(self._keys) and isinstance(self._refresh(ttl, end), Applied)
        if not was_refreshed:
            with self._state_lock:
                self._keys.clear()
                self._deadline = Instant(sent_at + ttl)

    def write(self, key: str, value: str, ttl: int, index: Revision | None, end: Instant) -> Etcd2Node | None:
        """Writes a key on the lease, if its last change is at `index` (ABSENT: it must not exist; None: no condition).

        Returns the key, or None if the condition failed. After an unknown outcome the key may be ours, so it is recorded.
        """
        sent_after = self._client.index
        try:
            written = self._client.write(key, value, index, ttl=ttl, end=end)
        except OutcomeUnknown:
            with self._state_lock:
                self._keys.setdefault(
                    key, LeasedKey(value, created=_UNKNOWN_INDEX, modified=_UNKNOWN_INDEX, sent_after=sent_after)
                )
            raise
        if written is not None:
            with self._state_lock:
                self._keys[key] = LeasedKey(value, written.created, written.modified)
        return written

    def forget(self, key: str) -> None:
        """Notes that this key was released."""
        with self._state_lock:
            self._keys.pop(key, None)

    def renew(self, ttl: Seconds, budget: Seconds) -> WriteResult:
        """Refreshes every key."""
        if not self._keys:
            return LEASE_ENDED
        return self._refresh(ttl, Instant(self._clock.now() + budget))

    def _refresh(self, ttl: Seconds, end: Instant) -> WriteResult:
        """Refreshes the leader key first: the lease ends with it, so it must not wait behind the others."""
        sent_at = self._clock.now()
        with self._state_lock:
            leader_key_first = sorted(self._keys.items(), key=lambda item: item[0] != self._leader_key)
        last_index = store.NO_REVISION
        for key, leased in leader_key_first:
            refreshed = self._refresh_key(key, leased, math.ceil(ttl), end)
            if refreshed is not None:
                last_index = max(last_index, refreshed.modified)
            elif key == self._leader_key and leased.is_confirmed:  # an unconfirmed one was never created, so is not lost
                with self._state_lock:
                    self._keys.clear()
                return LEASE_ENDED
        with self._state_lock:
            if not self._keys:
                return LEASE_ENDED
            self._deadline = Instant(sent_at + ttl)
        return Applied(last_index, self._deadline)

    def _refresh_key(self, key: str, leased: LeasedKey, ttl: int, end: Instant) -> Etcd2Node | None:
        """Restarts a key's ttl and returns the key, or returns None if it is gone or no longer ours.

        A member key is refreshed without a comparison: only its member writes it, so a recreated one is ours too.
        """

        def refresh_if_at(index: Revision | None) -> Etcd2Node | None:
            if not index:
                # The index is unknown. After a failed comparison `write_compared` reads it, and calls this function again.
                return None
            return self._client.refresh(key, ttl, index, end=end)

        def is_still_ours(node: Etcd2Node) -> bool:
            return leased.matches(node) and node.value == leased.value

        if key == self._leader_key:  # compared, so that a late refresh fails: see the class's docstring
            refreshed = self._client.write_compared(key, leased.modified, refresh_if_at, is_still_ours, end)
        else:
            refreshed = self._client.refresh(key, ttl, index=None, end=end)
        with self._state_lock:  # another thread may have written the key meanwhile, and its newer record must stay
            current = self._keys.get(key)
            if refreshed is None:
                if current == leased:
                    del self._keys[key]
                return None
            if current is not None and current.modified <= refreshed.modified:
                self._keys[key] = replace(current, created=refreshed.created, modified=refreshed.modified)
        return refreshed


_HISTORY_CLEARED = 401
"""etcd's error code for a watch that begins before the oldest change that it remembers."""
_ANY_KEY = ChangedKeys()
"""A watch reports this empty set if any key may have changed."""


class Etcd2Store(Store):
    """One cluster in etcd v2."""

    def __init__(self, section: StoreSection, clock: Clock, find: Finder | None = None) -> None:
        """`find` locates etcd by DNS. Raises ConfigError for wrong options. Sends no request."""
        super().__init__(clock)
        self._client = Etcd2Client(
            etcd_options.read_options("etcd", section.options, is_agent=bool(section.member)), clock, find
        )
        self._base = keys.base_path(section.namespace, section.scope)
        self._lease = Etcd2Lease(self._client, f"{self._base}/{keys.LEADER}", clock)
        self._streams = Streams("etcd", clock)

    def log_in_with(self, section: StoreSection) -> bool:
        self._client.log_in_with(etcd_options.read_options("etcd", section.options, is_agent=bool(section.member)))
        return True

    def check_members_rights(self, member: str, *, budget: Seconds) -> None:
        """Tries a deletion whose comparison must fail. etcd checks the permission first, so nothing changes."""
        self._client.delete(
            f"{self._base}/{keys.member(member)}", store.IMPOSSIBLE_REVISION, end=self._end_of_budget(budget)
        )

    def snapshot(self, *, budget: Seconds) -> Snapshot:
        tree = self._client.read_tree(self._base, end=self._end_of_budget(budget))
        items = {
            node.key.removeprefix(f"{self._base}/"): Item(node.value, node.revision, self._lease.owns(node))
            for node in tree.nodes
        }
        return Snapshot(items, tree.revision)

    def _write(
        self, key: str, value: str | None, expect: Revision | None, ttl: Seconds | None, budget: Seconds
    ) -> WriteResult:
        path = f"{self._base}/{key}"
        if value is None:
            return self._remove(key, expect, self._end_of_budget(budget))
        if ttl is None:
            end = self._end_of_budget(budget)
            return self._write_compared(key, expect, lambda index: self._client.write(path, value, index, end=end), end)
        with self._lease.exclusive_use(budget) as end:
            key_ttl = self._lease.ttl_for_key(ttl)
            result = self._write_compared(
                key, expect, lambda index: self._lease.write(path, value, key_ttl, index, end), end
            )
        return result._replace(deadline=self._lease.deadline) if isinstance(result, Applied) else result

    def _remove(self, key: str, expect: Revision | None, end: Instant) -> WriteResult:
        path = f"{self._base}/{key}"
        result = self._write_compared(key, expect, lambda index: self._client.delete(path, index, end=end), end)
        if expect is None and isinstance(result, Rejected):  # it was not there
            result = Applied(store.NO_REVISION)
        if isinstance(result, Applied):
            self._lease.forget(path)
        return result

    def hold(
        self, name: str, *, ttl: Seconds, guard: Mapping[str, Revision] = store.NO_GUARD, budget: Seconds
    ) -> WriteResult:
        """Checks the guards just before and after the write: see point 4 at the head of this file."""
        path = f"{self._base}/{keys.LEADER}"
        with self._lease.exclusive_use(budget) as end:
            self._lease.extend(ttl, end)
            # Guards matter only for a new leader key. An existing one is judged by `_hold_existing`.
            must_check_guards = bool(guard) and self._client.read_node(path, end=end) is None
            if must_check_guards and not self._are_guards_unchanged(guard, end):
                return store.COMPARISON_FAILED
            created = self._lease.write(path, name, math.ceil(ttl), store.ABSENT, end)
            if created is None:
                return self._hold_existing(path, name, ttl, end)
            if guard and not self._recheck_guards(guard, created, end):
                return store.COMPARISON_FAILED
            return Applied(created.revision, self._lease.deadline)

    def renew(self, *, ttl: Seconds, budget: Seconds) -> WriteResult:
        return self._lease.renew(ttl, budget)

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        """Sends one request for each change, because etcd ends a watch with its first event. A refresh is not an event.

        etcd keeps the last thousand changes. If `since` is older, anything may have changed.
        """

        def open_stream(revision: Revision, timeout: Seconds) -> OpenedStream:
            return self._open_watch(revision, timeout, changed)

        def handle_line(line: bytes, revision: Revision) -> Revision:
            return self._report_event(line, revision, changed)

        self._streams.follow(since, open_stream, handle_line, budget=budget, ask_last=self._client.ask_last, max_lines=1)

    def _open_watch(self, revision: Revision, timeout: Seconds, changed: Listener) -> OpenedStream:
        """Opens a watch for changes after `revision`. For START_OVER it begins now, and reports that any key has changed."""
        url, stream = self._client.open_watch(self._base, revision, timeout)
        header = stream.headers.get("x-etcd-index", "0")
        if not header.isdecimal():
            stream.close()
            raise NoReply(f"{url} gave an answer that is not etcd's", detail=f"x-etcd-index: {header[:200]}")
        current_index = Revision(int(header))
        if revision == START_OVER:
            changed(_ANY_KEY)
            return OpenedStream(url, stream, since=current_index)
        if current_index < revision:  # etcd was replaced, and its index restarted
            stream.close()
            return self._open_watch(START_OVER, timeout, changed)
        return OpenedStream(url, stream, since=revision)

    def _report_event(self, line: bytes, revision: Revision, changed: Listener) -> Revision:
        """Reports the key that this line of a watch names, and returns the revision from which to watch next."""
        try:
            document = json.loads(line)
            if document.get("errorCode") == _HISTORY_CLEARED:
                return START_OVER
            node = document["node"]
            path = str(node["key"])
            modified = Revision(int(node["modifiedIndex"]))
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise NoReply("etcd ended the watch", detail=line.decode("utf-8", "replace")[:200]) from error
        key = path.removeprefix(f"{self._base}/")
        is_whole_directory = key == path  # the change is not below the cluster's path, so it may affect any key
        changed(_ANY_KEY if is_whole_directory else ChangedKeys({key}, {key: str(node.get("value") or "")}))
        return max(modified, revision)

    def servers(self, *, budget: Seconds) -> DcsServers:
        return self._client.poll_members(self._end_of_budget(budget))

    def close(self) -> None:
        self._streams.close()
        self._client.close()

    def _write_compared(self, key: str, expect: Revision | None, write: ComparedWrite, end: Instant) -> WriteResult:
        """Runs `write` if `key` is at the revision `expect`.

        `write` takes the index for etcd to compare. That is `expect` at first. If only refreshes have moved the key's index
        since, `write` is called again with the current index (point 3 at the head of this file).
        """
        result = self._client.write_compared(f"{self._base}/{key}", expect, write, lambda node: node.revision == expect, end)
        return Applied(result.revision) if result else store.COMPARISON_FAILED

    def _hold_existing(self, path: str, name: str, ttl: Seconds, end: Instant) -> WriteResult:
        """Finishes `hold` if the leader key already exists: extends the lease if the key is ours, and rejects otherwise."""
        node = self._client.read_node(path, end=end)
        if node is None:
            return Rejected("leader was held by another, and has just been released")
        if node.value != name or not self._lease.owns(node):
            return store.held_by(node.value)
        self._lease.extend(ttl, end)
        return Applied(node.revision, self._lease.deadline)

    def _are_guards_unchanged(self, guard: Mapping[str, Revision], end: Instant) -> bool:
        revisions = {node.key: node.revision for node in self._client.read_tree(self._base, end=end).nodes}
        return all(revisions.get(f"{self._base}/{name}", store.ABSENT) == revision for name, revision in guard.items())

    def _recheck_guards(self, guard: Mapping[str, Revision], created: Etcd2Node, end: Instant) -> bool:
        """Returns whether the guards are unchanged now that the leader key is ours, and deletes the key if they are not.

        Raises OutcomeUnknown.
        """
        try:
            if self._are_guards_unchanged(guard, end):
                return True
            self._client.delete(created.key, created.modified, end=end)
        except StoreUnreachable as error:
            raise OutcomeUnknown("etcd gave no answer after a write", detail=str(error)) from error
        self._lease.forget(created.key)
        return False
