"""ZooKeeper 3.5 or later as the DCS, through kazoo.

There are two sessions. The *general* session reads, watches, and writes keys without a lease. The other session is the lease
(see `lease`), which only its holder's renewals keep alive. A key on the lease is an ephemeral node that this session owns.
The nodes are the same as Patroni's, so both can share a cluster.

A key's revision is the transaction that last changed it (mzxid). But ZooKeeper can compare only a node's *version*, which
counts its changes. So a compare-and-set first reads the nodes and compares their revisions. It then writes in a transaction
that requires the versions just read.

A version restarts when its node is created again, so each new leader key has the same one. The transaction therefore also
requires that nothing has been created in the key's directory since the read. ZooKeeper counts that itself, so it holds
whichever program creates the key, and however late the transaction arrives.

Limitation: that check needs the rights to create and to delete. Every agent has them. For a login that may only overwrite
keys, the versions alone are compared.
"""

import posixpath
import threading
from collections.abc import Mapping

from pgctl.config.sections import StoreSection
from pgctl.dcs import keys, store
from pgctl.dcs.client_errors import LeaseGone
from pgctl.dcs.leases import Grant, LeasedStore
from pgctl.dcs.store import Applied, Item, Listener, Snapshot, WriteResult
from pgctl.dcs.zookeeper import health, tree
from pgctl.dcs.zookeeper import options as zookeeper_options
from pgctl.dcs.zookeeper.lease import ZookeeperLease
from pgctl.dcs.zookeeper.session import ZookeeperSession
from pgctl.model.reports.dcs_servers import DcsServers
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

_GENERAL_SESSION_TIMEOUT = Seconds(20.0)
_WATCH_READ_WITHIN = Seconds(5.0)
_TRIAL_NODE = ".trial"
_WRITE_ATTEMPTS = 20


class ZookeeperStore(LeasedStore[ZookeeperSession]):
    """One cluster in ZooKeeper."""

    def __init__(self, section: StoreSection, clock: Clock) -> None:
        """Raises ConfigError for wrong options. Sends no request."""
        self._options = zookeeper_options.client_arguments(section.options)
        self._sessions = ZookeeperLease(self._options, clock)
        base = zookeeper_options.chroot(section.options) + keys.base_path(section.namespace, section.scope)
        super().__init__(base, self._sessions, clock)
        self._is_namespace = not section.scope
        """Whether this store reads all clusters of the namespace instead of one."""
        self._general_session_lock = threading.Lock()
        self._opened_general_session: ZookeeperSession | None = None
        self._closed = threading.Event()
        self._watch_events: set[threading.Event] = set()
        """Each running watch waits on one of these."""
        self._last_snapshot: Snapshot | None = None

    def log_in_with(self, section: StoreSection) -> bool:
        options = zookeeper_options.client_arguments(section.options)
        if options != self._options:
            with self._general_session_lock:
                self._options = options
                if self._opened_general_session is not None:
                    self._opened_general_session.log_in_with(options)
            self._sessions.log_in_with(options)
        return True

    def snapshot(self, *, budget: Seconds) -> Snapshot:
        base = self._base.rstrip("/")
        denied: frozenset[str] = frozenset()
        if self._is_namespace:
            nodes, revision, denied = tree.read_namespace(self._general_session(), base, self._end_of_budget(budget))
        else:
            nodes, revision = tree.read_tree(self._general_session(), base, self._end_of_budget(budget))
        our_sessions = self._sessions.owners()
        items = {key: Item(node.value, node.revision, node.owner in our_sessions) for key, node in nodes.items()}
        self._last_snapshot = Snapshot(items, revision, denied)
        return self._last_snapshot

    def _write_key(
        self,
        grant: Grant[ZookeeperSession] | None,
        key: str,
        value: str | None,
        expected: Mapping[str, Revision],
        end: Instant,
    ) -> WriteResult:
        if grant is None:
            session = self._general_session()
            # Without comparisons, an existing node is written in one request, with no read before it.
            if value is not None and not expected:
                revision = tree.overwrite_node(session, self._base + key, value, end)
                if revision is not None:
                    return Applied(revision)
            return self._compare_and_write(session, key, value, expected, end, ephemeral=False)
        try:
            return self._compare_and_write(grant.id, key, value, expected, end, ephemeral=True)
        except StoreUnreachable as error:
            if (grant.id.lost or grant.id.abandoned) and not self._closed.is_set():
                raise LeaseGone("ZooKeeper", "the session has ended") from error
            raise

    def _compare_and_write(
        self,
        session: ZookeeperSession,
        key: str,
        value: str | None,
        expected: Mapping[str, Revision],
        end: Instant,
        *,
        ephemeral: bool,
    ) -> WriteResult:
        """Does the compare-and-set that the module's docstring describes. It starts again if a node changes meanwhile."""
        path = self._base + key
        # The directories are read first, so that a creation after the reading of a key cannot be in their counts.
        directory_paths = {posixpath.dirname(self._base + name) for name in expected if expected[name] != store.ABSENT}
        for _ in range(_WRITE_ATTEMPTS):
            nodes = tree.read_some(session, [*directory_paths, path, *(self._base + name for name in expected)], end)
            directories = {name: node for name in directory_paths if (node := nodes.pop(name)) is not None}
            compared_nodes = {name: nodes[self._base + name] for name in expected}
            revisions = {name: node.revision if node else store.ABSENT for name, node in compared_nodes.items()}
            if revisions != dict(expected):
                return store.COMPARISON_FAILED
            if value is None and nodes[path] is None:  # the key to delete is absent already
                return Applied(Revision(session.last_transaction))
            try:
                revision = tree.write_node(session, path, value, nodes, directories, end, ephemeral=ephemeral)
            except StoreUnreachable as error:
                only_overwrites = bool(directories) and value is not None and not ephemeral
                if not (error.is_denial and only_overwrites):
                    raise
                revision = tree.write_node(session, path, value, nodes, {}, end, ephemeral=False)
            if revision is not None:
                return Applied(revision)
        raise StoreUnreachable("ZooKeeper is too busy", detail=f"other clients wrote {key} first each time")

    def try_write(self, *, budget: Seconds) -> None:
        tree.try_creation(self._general_session(), self._base + _TRIAL_NODE, self._end_of_budget(budget))

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        """Reads the tree, and again whenever one of its watches fires.

        ZooKeeper's watches are lost with the connection, so a new connection reads everything again.
        """
        reporter = store.ChangeReporter(self._last_snapshot, since, changed)
        end = self._end_of_budget(budget)
        woken = threading.Event()
        self._watch_events.add(woken)
        try:
            while not self._closed.is_set() and (now := self._clock.now()) < end:
                woken.clear()
                read_end = Instant(now + _WATCH_READ_WITHIN)
                nodes = tree.read_nodes(self._general_session(), self._base.rstrip("/"), read_end, self._wake_watches)
                reporter.report_items(nodes)
                woken.wait(end - self._clock.now())
        except StoreUnreachable:
            if not self._closed.is_set():  # else `close` ended the session during the read
                raise
        finally:
            self._watch_events.discard(woken)

    def servers(self, *, budget: Seconds) -> DcsServers:
        return health.poll(self._general_session(), self._options, self._clock, self._end_of_budget(budget))

    def granted_ttl(self, ttl: Seconds) -> Seconds:
        return Seconds(min(ttl, self._sessions.timeout_limit))

    def why_ttl_differs(self, ttl: Seconds, *, budget: Seconds) -> str | None:
        return self._sessions.why_ttl_differs(ttl, self._end_of_budget(budget))

    def _wake_watches(self, _: object = None) -> None:
        """Makes every watch read again, after a change or after the connection was lost or restored."""
        for woken in tuple(self._watch_events):
            woken.set()

    def close(self) -> None:
        self._closed.set()
        self._wake_watches()
        self._sessions.close()
        with self._general_session_lock:
            if self._opened_general_session is not None:
                self._opened_general_session.abandon()

    def _general_session(self) -> ZookeeperSession:
        """Returns the session for reads, watches and writes without a lease. It is opened at its first use."""
        with self._general_session_lock:
            if self._opened_general_session is None:
                self._opened_general_session = ZookeeperSession(
                    self._options, _GENERAL_SESSION_TIMEOUT, self._clock, reopens=True
                )
                self._opened_general_session.on_change = self._wake_watches
            return self._opened_general_session
