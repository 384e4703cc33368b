"""The interface of every DCS, and the meaning of its results.

A write returns `Applied`, or `Rejected` if its comparison failed and nothing was changed. It raises `StoreUnreachable` if it
was certainly not applied, and `OutcomeUnknown` if it may have been. Callers must not treat an unknown outcome as success or
as failure. Reads raise only `StoreUnreachable`.

Every method takes a budget in seconds and ends within it. A `Store` is thread-safe. Keys are relative to the cluster's path
(`leader`, `members/a`).

A lease belongs to one `Store` object, and so to one process. It carries all keys written with a `ttl`, and the leader key
that `hold` acquires. They vanish together when it ends. Its deadline counts from before the request was sent, on this host's
boot-time clock, so a late answer shortens it.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.config.sections import StoreSection
from pgctl.model.reports.dcs_servers import NOT_REPLICATED, DcsServers, FailoverDelay
from pgctl.model.stored.cluster import Alarm, Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds


class Item(NamedTuple):
    """One key's value. `mine`: it is on the lease of the `Store` object that read it."""

    value: str
    revision: Revision
    mine: bool = False


class Snapshot(NamedTuple):
    """All keys under the cluster's path at one instant; `revision` is where a watch may continue."""

    items: Mapping[str, Item]
    revision: Revision
    denied: frozenset[str] = frozenset()
    """In the snapshot of a whole namespace: the clusters of which the DCS has refused to show a key."""
    is_filtered: bool = False
    """The DCS says that it has left out keys which this login may not read, but not which."""


class Applied(NamedTuple):
    """The write happened. `revision` is the key's new revision. `deadline` is the lease's, if the write involved it."""

    revision: Revision
    deadline: Instant | None = None


class Rejected(NamedTuple):
    """The comparison failed or, for `renew`, the lease is gone. Nothing was changed. `reason` is for people."""

    reason: str


WriteResult = Applied | Rejected

Listener = Callable[[frozenset[str]], None]
"""Called with the names of the changed keys, or with the empty set if any key may have changed."""

ABSENT = Revision(0)
"""Expect the key not to exist."""

IMPOSSIBLE_REVISION = Revision(2**62)
"""No key is at this revision."""

NO_GUARD: Mapping[str, Revision] = MappingProxyType({})

COMPARISON_FAILED = Rejected("what was read has changed since")
"""A key is not at the revision that was expected."""


_LEAST_PATIENCE = 0.5
_MOST_PATIENCE = 1.5


def held_by(name: str) -> Rejected:
    """Why the leader key could not be acquired."""
    return Rejected(f"leader is held by {name}")


def health_check_timeout(end: Instant, clock: Clock) -> Seconds:
    """Returns how long a server may take to show its health, which is what a lost host costs.

    Raises StoreUnreachable if so little time is left that a sound server might seem lost.
    """
    left = end - clock.now()
    if left < _LEAST_PATIENCE:
        raise StoreUnreachable("no time was left to ask the servers of the DCS")
    return Seconds(min(left, _MOST_PATIENCE))


class ChangeReporter:
    """Reports the keys that differ between readings, for a DCS whose watches do not name them.

    `last` is the last snapshot. If its revision is `since`, comparing starts there. Otherwise anything may have
    changed.
    """

    def __init__(self, last: Snapshot | None, since: Revision, changed: Listener) -> None:
        self._changed = changed
        self._before: Mapping[str, Revision] | None = None
        if last is not None and last.revision == since:
            self._before = {key: item.revision for key, item in last.items.items()}

    def report(self, now: Mapping[str, Revision]) -> None:
        """Compares the current revisions with the last."""
        before, self._before = self._before, now
        if before is None:
            self._changed(frozenset())
        elif before != now:
            self._changed(frozenset(key for key, _ in before.items() ^ now.items()))


class Store(ABC):
    """One cluster's part of a DCS. All methods raise StoreUnreachable or OutcomeUnknown, as said above."""

    largest_value = 1000 * 1024
    """The most bytes in one value. ZooKeeper allows one MB for the whole request."""
    renews_cheaply_after_read = False
    """Whether a renewal takes one request right after a reading, and two at any other time."""
    pod_namespace = ""
    """The Kubernetes namespace, if the members are pods."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock

    @property
    def clock(self) -> Clock:
        return self._clock

    @abstractmethod
    def snapshot(self, *, budget: Seconds) -> Snapshot:
        """All keys and values; the reading is linearizable: it sees every write acknowledged before it began."""

    def put(
        self,
        key: str,
        value: str,
        *,
        expect: Revision | None = None,
        ttl: Seconds | None = None,
        budget: Seconds,
    ) -> WriteResult:
        """Writes a value. With `expect` it does so only if the key is at that revision; ABSENT means that it does not exist.

        With `ttl` the key is put on the lease, which is granted for that time if there is none, and `deadline` is set. With
        both, an existing key moves to our lease. That is how a restarted agent takes over its leader key.
        """
        return self._write(key, value, expect, ttl, budget)

    def delete(self, key: str, *, expect: Revision | None = None, budget: Seconds) -> WriteResult:
        """Deletes a key. If it is absent, the result is Applied without `expect` and Rejected with it."""
        if expect == ABSENT:
            return COMPARISON_FAILED
        return self._write(key, None, expect, None, budget)

    @abstractmethod
    def hold(self, name: str, *, ttl: Seconds, guard: Mapping[str, Revision] = NO_GUARD, budget: Seconds) -> WriteResult:
        """Atomically creates the leader key on the lease, if it is absent and every key of `guard` is at its revision.

        If the key exists with this name on this lease, the result is Applied, so the call may be repeated. A DCS
        without transactions over several keys checks the guards separately, and its docstring says so.
        """

    @abstractmethod
    def renew(self, *, ttl: Seconds, budget: Seconds) -> WriteResult:
        """Extends the lease and its keys to `ttl` from now; `ttl` may differ from before. Rejected if there is no lease.

        The result's deadline may be earlier, where a DCS cannot promise all of that time. This is the only write that may
        be repeated within a budget.
        """

    @abstractmethod
    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        """Calls `changed` with the names of keys that changed after `since`, until the budget ends or `close` is called.

        The expiry of a lease changes its keys. A watch may call too often, but never misses a lasting change. If it does not
        know which keys changed, or has lost its place, it passes the empty set. A slow or unresponsive server may delay the
        end by some seconds. Raises StoreUnreachable.
        """

    @abstractmethod
    def close(self) -> None:
        """Ends watches and connections. The lease is left to expire; to release it, delete its keys first."""

    @property
    def may_have_alarms(self) -> bool:
        """Whether an earlier answer is a reason to ask for `alarms`."""
        return False

    def alarms(self, *, budget: Seconds) -> tuple[Alarm, ...]:
        """Why the DCS refuses all writes although it can be read, if it says so. Raises StoreUnreachable."""
        return ()

    def servers(self, *, budget: Seconds) -> DcsServers:
        """The servers that count for the quorum, and their health as far as this login may ask. Raises StoreUnreachable."""
        return NOT_REPLICATED

    def failover_delay(self, *, has_members_login: bool, budget: Seconds) -> FailoverDelay | None:
        """Why a lost leader's lock would outlast its `ttl` by mistake, if it would. Raises StoreUnreachable."""
        return None

    def leader_lease_until(self, *, budget: Seconds) -> Instant | None:
        """Until when the lease of the leader key in the last snapshot lasts at least, if the DCS can say that.

        Raises StoreUnreachable.
        """
        return None

    def services(self, *, budget: Seconds) -> Mapping[str, tuple[str, int]]:
        """`primary` and `replica` → the host and port that the platform keeps pointed at that role, if it does."""
        return {}

    def removed_members(self, names: Collection[str], *, budget: Seconds) -> frozenset[str]:
        """Those of these members that the platform has removed on purpose."""
        return frozenset()

    def check_members_rights(self, member: str, *, budget: Seconds) -> None:
        """Raises StoreUnreachable if the DCS says that this login could not do that member's writes. Changes nothing."""
        return

    def log_in_with(self, section: StoreSection) -> bool:
        """Uses the credentials and certificates of `section`, for the same DCS, from the next request on.

        The lease is kept. Returns False if this kind of DCS cannot do that. Raises ConfigError.
        """
        return False

    @abstractmethod
    def _write(
        self, key: str, value: str | None, expect: Revision | None, ttl: Seconds | None, budget: Seconds
    ) -> WriteResult:
        """As `put`; None removes the key."""

    def _end_of_budget(self, budget: Seconds) -> Instant:
        return Instant(self._clock.now() + budget)
