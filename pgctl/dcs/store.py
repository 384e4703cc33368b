"""The interface of every DCS, and the meaning of its results.

A write returns `Applied`, or `Rejected` if its comparison failed and nothing was changed. It raises `StoreUnreachable` if it
was certainly not applied, and `OutcomeUnknown` if it may have been. Callers must not treat an unknown outcome as success or
as failure. Reads raise only `StoreUnreachable`.

Every method takes a `budget` in seconds and returns within it. Throughout this package, `end` is the instant at which that
budget is spent. A `Store` is thread-safe. Keys are relative to the cluster's path (`leader`, `members/a`).

A lease belongs to one `Store` object, and so to one process. It carries all keys written with a `ttl`, and the leader key
that `hold` acquires. They vanish together when it ends. Its deadline counts from before the request was sent, on this host's
boot-time clock, so a late answer shortens it.

Each kind of DCS has a proof that no other process holds those keys before the deadline. All share these premises, which only
the operator can keep (`docs/reference/data-safety.md`):

* All members use one DCS. A copy that runs beside it, as after a restore or a forced new quorum, grants a second lock.
* Nobody but its holder deletes the leader key or ends its lease, and the DCS loses no write that it has acknowledged. If
  that happens, `ha.failover.succession` delays the election, but only on a member that has seen the lock before.
* The clocks run at the same rate, within the fence's margin, and a member's clock continues while its host is paused.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping
from types import MappingProxyType
from typing import NamedTuple, Protocol, Self

from pgctl.config.sections import StoreSection
from pgctl.dcs import keys
from pgctl.model.reports.dcs_servers import NOT_REPLICATED, DcsServers, FailoverDelay
from pgctl.model.stored.cluster import Alarm, Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds


class Item(NamedTuple):
    """One key's value, and the revision of its last write."""

    value: str
    revision: Revision
    mine: bool = False
    """Whether the key is on the lease of the `Store` object that read it."""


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


class ChangedKeys(frozenset[str]):
    """These are the names of the keys that have changed. The empty set means that any key may have changed."""

    texts: Mapping[str, str]
    """The new values, as far as the watch has brought them. A deleted key has none. No decision may rest on them."""

    def __new__(cls, names: Iterable[str] = (), texts: Mapping[str, str] = MappingProxyType({})) -> Self:
        changed_keys = super().__new__(cls, names)
        changed_keys.texts = {name: texts[name] for name in changed_keys if texts.get(name)}
        return changed_keys


Listener = Callable[[ChangedKeys], None]

ABSENT = Revision(0)
"""As the expected revision of a write, this requires that the key does not exist."""

NO_REVISION = Revision(0)
"""The revision of a result that has none, such as a renewal of the lease that changes no key."""

IMPOSSIBLE_REVISION = Revision(2**62)
"""No key is ever at this revision, so a write that expects it changes nothing."""

NO_GUARD: Mapping[str, Revision] = MappingProxyType({})
"""A guard maps keys to the revisions that they must still have for `Store.hold` to succeed. This one requires nothing."""

COMPARISON_FAILED = Rejected("what was read has changed since")
"""A key is not at the revision that was expected."""


_MIN_HEALTH_TIMEOUT_S = 0.5
_MAX_HEALTH_TIMEOUT_S = 1.5


def held_by(name: str) -> Rejected:
    """Returns the rejection for a leader lock that the member `name` holds."""
    return Rejected(f"leader is held by {name}")


def health_check_timeout(end: Instant, clock: Clock, *, spare_s: float = 0.0) -> Seconds:
    """Returns how long to wait for a DCS server's health report. A lost host delays the caller by that time.

    It leaves `spare_s` for a later request if it can. Raises StoreUnreachable if so little time is left that a healthy
    server might seem lost.
    """
    remaining_s = end - clock.now()
    if remaining_s < _MIN_HEALTH_TIMEOUT_S:
        raise StoreUnreachable("no time was left to ask the servers of the DCS")
    return Seconds(min(max(remaining_s - spare_s, _MIN_HEALTH_TIMEOUT_S), _MAX_HEALTH_TIMEOUT_S))


class StoredValue(Protocol):
    """Each DCS has read at least this of a key."""

    @property
    def value(self) -> str: ...

    @property
    def revision(self) -> Revision: ...


class ChangeReporter:
    """Tells a watch's listener which keys differ between readings, for a DCS whose watches do not name them.

    `last` is the last snapshot, and `since` the revision at which the watch begins. If the snapshot is of that revision, the
    first reading is compared with it. Otherwise the first report says that any key may have changed.
    """

    def __init__(self, last: Snapshot | None, since: Revision, changed: Listener) -> None:
        self._listener = changed
        self._last_revisions: Mapping[str, Revision] | None = None
        if last is not None and last.revision == since:
            self._last_revisions = {key: item.revision for key, item in last.items.items()}

    def report(self, revisions: Mapping[str, Revision], texts: Mapping[str, str] = MappingProxyType({})) -> None:
        """Calls the listener with the keys whose revisions differ from those of the previous call, if there are any.

        `texts` has the values of the keys.
        """
        previous = self._last_revisions
        self._last_revisions = revisions
        if previous is None:
            self._listener(ChangedKeys())
        elif previous != revisions:
            differences = previous.items() ^ revisions.items()
            self._listener(ChangedKeys((key for key, _ in differences), texts))

    def report_items(self, items: Mapping[str, StoredValue]) -> None:
        """Does the same for a reading of all keys."""
        self.report({key: item.revision for key, item in items.items()}, {key: item.value for key, item in items.items()})


class Store(ABC):
    """One cluster's part of a DCS. All methods raise StoreUnreachable or OutcomeUnknown, as said above."""

    largest_value = 1000 * 1024
    """The most bytes in one value. ZooKeeper allows one MB for the whole request."""
    renews_cheaply_after_read = False
    """Whether a renewal is cheaper right after a reading of the cluster: one request, against two at any other time."""
    pod_namespace = ""
    """The Kubernetes namespace, if the members are pods."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.send_write: Callable[[str, Callable[[], WriteResult]], WriteResult] = lambda _key, write: write()
        """Every `put` and `delete` passes this function. The command line records its requests by it."""

    @property
    def clock(self) -> Clock:
        return self._clock

    @abstractmethod
    def snapshot(self, *, budget: Seconds) -> Snapshot:
        """Reads all keys and values. The reading is linearizable: it sees every write acknowledged before it began."""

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

        With `ttl` the key is put on our lease, and the result has the lease's `deadline`. If there is no lease yet, one is
        granted for `ttl`. With both `expect` and `ttl`, an existing key moves to our lease. That is how a restarted agent
        takes over its leader key.
        """
        return self.send_write(key, lambda: self._write(key, value, expect, ttl, budget))

    def delete(self, key: str, *, expect: Revision | None = None, budget: Seconds) -> WriteResult:
        """Deletes a key. If it is absent, the result is Applied without `expect` and Rejected with it."""
        if expect == ABSENT:
            return COMPARISON_FAILED
        return self.send_write(key, lambda: self._write(key, None, expect, None, budget))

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
        be repeated within a budget. So it may have reached the DCS despite StoreUnreachable, which only prolongs the lease.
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
        """Whether an earlier answer of the DCS suggests that it has raised an alarm, so that `alarms` should be called."""
        return False

    def alarms(self, *, budget: Seconds) -> tuple[Alarm, ...]:
        """Returns the reasons that the DCS gives for refusing all writes while it can be read. Raises StoreUnreachable."""
        return ()

    def servers(self, *, budget: Seconds) -> DcsServers:
        """Returns the DCS's voting servers, with their health as far as this login may read it. Raises StoreUnreachable."""
        return NOT_REPLICATED

    def granted_ttl(self, ttl: Seconds) -> Seconds:
        """Returns for how long a lease of `ttl` can be relied on: less, if the DCS is known to limit it. Does no I/O."""
        return ttl

    def why_ttl_differs(self, ttl: Seconds, *, budget: Seconds) -> str | None:
        """Returns why a lease in this DCS would not last for `ttl`, or None. Changes no key. Raises StoreUnreachable."""
        return None

    def failover_delay(self, ttl: Seconds, *, has_members_login: bool, budget: Seconds) -> FailoverDelay | None:
        """Returns the misconfiguration that would make a lost leader's lock outlast its `ttl`, or None if there is none.

        `has_members_login` says that this process has the same credentials as the members. Raises StoreUnreachable.
        """
        return None

    def leader_lease_until(self, *, budget: Seconds) -> Instant | None:
        """Returns the earliest time at which the leader's lease can expire, or None if the DCS cannot say.

        The leader is that of the last snapshot. Raises StoreUnreachable.
        """
        return None

    def services(self, *, budget: Seconds) -> Mapping[str, tuple[str, int]]:
        """Returns the host and port of the Kubernetes Service for each role (`primary`, `replica`) that has one."""
        return {}

    def removed_members(self, names: Collection[str], *, budget: Seconds) -> frozenset[str]:
        """Returns those of `names` whose pods Kubernetes has removed on purpose, by scaling down."""
        return frozenset()

    def try_write(self, *, budget: Seconds) -> None:
        """Raises StoreUnreachable or OutcomeUnknown unless the DCS accepts this login's writes. Changes no key.

        This sends a write whose comparison must fail. That is enough if the DCS checks its space and the permission first.
        """
        self._write(keys.STATUS, "{}", IMPOSSIBLE_REVISION, None, budget)

    def check_members_rights(self, member: str, *, budget: Seconds) -> None:
        """Raises StoreUnreachable if this login lacks a permission that the agent of `member` needs. Changes nothing."""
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
        """Writes the key as `put` describes, or deletes it if `value` is None."""

    def _end_of_budget(self, budget: Seconds) -> Instant:
        return Instant(self._clock.now() + budget)
