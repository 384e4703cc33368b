"""Consul as the DCS: keys are locked by a session.

Claim: no other member is the leader before the deadline that the holder was given. Soon after it, the holder's keys are
free.

Below, `ttl` is the cluster's setting. A session's *lock delay* is a time after its end in which nobody can lock its keys.

A session ends when it is not renewed, and at once when its node leaves Consul's catalog. A node leaves when its agent shuts
down cleanly, and when autopilot or an operator removes a failed one. So the Consul agent beside a healthy primary could end
its leadership without the primary noticing. Therefore sessions are *free*: they belong to a node of their own
(`lease.NODE`). That node has no agent and no `serfHealth` check, so Consul leaves it alone. Points 1 to 3 are about free
sessions. A session must be on the agent's node if it depends on health checks (`consul.checks`), or if the token may not use
our node. Such a session is *tied*; see point 4.

A free session has a ttl of s = `ttl / 2`, the behavior `delete`, and practically no lock delay.

1. *What others see.* Consul's leader ends a session 2 × s after its last renewal. The documentation says "not before s, and
   perhaps later"; the code doubles s on purpose, to be lenient with slow clients. So the keys vanish after `ttl`. If the
   agent does not allow so short a session, s is its minimum. The keys then stay longer, which costs time but not safety.
2. *What the holder relies on.* It relies on `ttl`, counted from before it sent anything. That is more than the documented s,
   and rests on the doubling in every version of Consul so far. Relying on s alone would make our lease differ from a Patroni
   member's, and a session of `ttl` would make all members wait twice as long. Creating a session goes through Consul's Raft
   log and starts the timer afterwards. Every election restarts all timers with their full time. Both only lengthen a
   session.
3. *Renewals.* A renewal skips Consul's log: a server that considers itself the leader resets a timer in memory. A suspended
   server that is no longer the leader may answer a renewal that has no effect. Therefore a consistent read precedes each
   renewal; it is answered only after a majority has confirmed the leader. Suppose that read is sent at the time p.
   If the leader that answers it also serves the renewal, it resets the timer after p. If that leader is deposed first, the
   next one restarts every timer, also after p. So `p + ttl` is safe in both cases.
   The answer must also come in time. When a timer runs out, Consul forgets it first and logs the session's end afterwards. A
   renewal in between succeeds and gets a new timer, but the session still ends. No timer can run out before the last
   deadline, so only an answer before it counts. After a later answer the session counts as ended, and is destroyed to free
   its keys.
4. *Tied sessions* may end at any moment. The lock delay then protects the holder: for that long after a session's end,
   Consul refuses every lock on its keys, from any program. A renewal sent at p proves that the session had not ended at p.
   So the holder relies on the delay, which is `ttl` but at most Consul's limit of 60 s.
   The delay also applies when the host is lost. To shorten that wait, the session ends 2/3 `ttl` after the last renewal,
   when a holder that cannot renew starts to stop its server. With a `ttl` of 30 s the leader lock is free after 50 s. A
   member key needs no protection and must come back at once, so it is on a second session without a delay.
   Consul's leader checks the delay before it logs the lock. A lock requested while the session's end is being logged would
   pass. So a member first reads that the key is gone: once it is, Consul's leader knows of the delay.
   Limitation: the delay is kept in memory. A server that restarts from a snapshot made during the delay does not know it.
5. *Deletion.* A member releases a key by deleting it, which starts no delay. An operator who destroys a free session or
   deregisters its node frees the leader lock at once, as by deleting the leader key.
6. *Clocks.* Consul's timers are monotonic, like ours. The wall clocks of its servers do not matter.

The premises are those in `dcs.store`, and the doubling of point 2.

pgctl and other programs respect each other's locks: a key is taken by `lock`, which fails while a session holds it. A leader
key without a session protects nothing, so `hold` also requires that the key is absent. It checks absence and guards in the
transaction that locks. Reads are always `consistent`. The setting `consistency` applies to watches, which only wake the
reader.
"""

import threading
from collections.abc import Mapping, Sequence

from pgctl.config.sections import StoreSection
from pgctl.dcs import keys, store
from pgctl.dcs.consul import health, lease, messages, rights
from pgctl.dcs.consul import options as consul_options
from pgctl.dcs.consul.client import ConsulClient
from pgctl.dcs.consul.lease import ConsulLease, Sessions
from pgctl.dcs.consul.messages import Operation, RollbackReasons
from pgctl.dcs.consul.service import ConsulService
from pgctl.dcs.leases import Grant, LeasedStore
from pgctl.dcs.store import Applied, Listener, Rejected, Snapshot, WriteResult
from pgctl.model.reports.dcs_servers import DcsServers, FailoverDelay
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds

_LONGEST_QUERY_S = 15.0
_SHORTEST_QUERY_S = 0.6
"""With less time left, a watch sleeps instead of sending another query. The next watch misses nothing."""


class ConsulStore(LeasedStore[Sessions]):
    """One cluster in Consul."""

    largest_value = 380 * 1024
    """A whole transaction may have 512 kB. Base64 makes a value a third longer, and 5 kB remain for keys and checks.

    Source: developer.hashicorp.com/consul/docs/reference/agent/configuration-file/general, txn_max_req_len.
    """

    def __init__(self, section: StoreSection, clock: Clock) -> None:
        """Raises ConfigError for wrong options. Sends no request."""
        options = consul_options.read_options(section.options)
        self._client = ConsulClient(options, clock)
        self._service = ConsulService(self._client, section, clock)
        base = keys.base_path(section.namespace, section.scope).lstrip("/")
        session_name = f"{section.scope}-{section.member}".strip("-")
        self._sessions = ConsulLease(self._client, clock, session_name, options.checks)
        super().__init__(base, self._sessions, clock)
        self._checks = options.checks
        self._closed = threading.Event()
        self._last_snapshot: Snapshot | None = None

    def log_in_with(self, section: StoreSection) -> bool:
        old_token = self._client.token
        self._client.log_in_with(consul_options.read_options(section.options))
        if self._client.token != old_token:
            self._service.register_again()
        return True

    def check_members_rights(self, member: str, *, budget: Seconds) -> None:
        end = self._end_of_budget(budget)
        rights.check(self._client, self._base + keys.member(member), self._service.name, end=end)

    def snapshot(self, *, budget: Seconds) -> Snapshot:
        end = self._end_of_budget(budget)
        try:
            listing, is_filtered = self._client.read_prefix(self._base, end=end)
        except StoreUnreachable:
            self._service.note_outage()
            raise
        self._service.catch_up(end=end)
        snapshot = messages.read_snapshot(listing, self._base, self._sessions.session_ids())
        self._last_snapshot = snapshot._replace(is_filtered=is_filtered)
        return self._last_snapshot

    def _write_key(
        self, grant: Grant[Sessions] | None, key: str, value: str | None, expected: Mapping[str, Revision], end: Instant
    ) -> WriteResult:
        """Writes or deletes the key in one transaction with the checks of `expected`. A `grant` makes the write a lock."""
        path = self._base + key
        checks = [messages.revision_check(self._base + name, revision) for name, revision in expected.items()]
        if value is None:
            answer = self._client.transact([*checks, messages.delete(path)], end=end)
        elif grant is None:
            answer = self._client.transact([*checks, messages.put(path, value, self._unique_flags())], end=end)
        else:
            # Reading first that the key is gone ensures that Consul already knows of a lock delay (point 4 at the top).
            if expected.get(key) == store.ABSENT and self._client.exists(path, end=end):
                return store.COMPARISON_FAILED
            session = grant.id.leader if key == keys.LEADER else grant.id.member
            answer = self._lock_key(path, value, session, checks, end)
        if isinstance(answer, tuple):  # Consul has rolled the transaction back, and these are its reasons
            return _rejection(key, answer, has_comparisons=bool(expected))
        if grant and value and (member := keys.member_name(key)):
            self._service.member_written(member, value, grant.ttl, end=end)
        return Applied(answer)

    def _lock_key(
        self, path: str, value: str, session: str, checks: Sequence[Operation], end: Instant
    ) -> Revision | RollbackReasons:
        """Writes the key on `session` if `checks` pass, even if another session holds the key."""
        lock = messages.lock(path, value, session, self._unique_flags())
        answer = self._client.transact([*checks, lock], end=end)
        if isinstance(answer, tuple) and messages.lock_failed(answer):
            # The checks have passed, but another session holds the key. Deleting the key frees it for our lock.
            return self._client.transact([*checks, messages.delete(path), lock], end=end)
        return answer

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        """Sends blocking queries in a loop. Each returns all keys once one has changed.

        A query waits at most fifteen seconds. A frozen agent keeps its connection open, so an unanswered query does not
        prove that nothing changed.
        """
        reporter = store.ChangeReporter(self._last_snapshot, since, changed)
        end = self._end_of_budget(budget)
        while not self._closed.is_set() and (remaining_s := end - self._clock.now()) > 0:
            try:
                listing = self._client.wait_for_change(self._base, since, Seconds(min(remaining_s, _LONGEST_QUERY_S)))
            except StoreUnreachable:
                if self._closed.is_set():
                    return
                self._service.note_outage()
                raise
            snapshot = messages.read_snapshot(listing, self._base, sessions=())
            # The revision may be lower than before, after Consul was restored. A query with 0 would not wait.
            since = max(snapshot.revision, Revision(1))
            if not self._closed.is_set():
                reporter.report_items(snapshot.items)
            if end - self._clock.now() < _SHORTEST_QUERY_S:
                self._closed.wait(max(0.0, end - self._clock.now()))

    def servers(self, *, budget: Seconds) -> DcsServers:
        return health.poll(self._client, self._end_of_budget(budget))

    def granted_ttl(self, ttl: Seconds) -> Seconds:
        return self._sessions.granted_ttl(ttl)

    def why_ttl_differs(self, ttl: Seconds, *, budget: Seconds) -> str | None:
        return self._sessions.why_ttl_differs(ttl, self._end_of_budget(budget))

    def failover_delay(self, ttl: Seconds, *, has_members_login: bool, budget: Seconds) -> FailoverDelay | None:
        end = self._end_of_budget(budget)
        session = self._client.read_holder(self._base + keys.LEADER, end=end)
        lock_delay = None
        if not self._checks:  # with health checks the lock delay is intended, whatever the token may do
            lock_delay = rights.failover_delay(self._client, session, has_members_token=has_members_login, end=end)
        return lock_delay or lease.overlong_session(session, ttl)

    def close(self) -> None:
        self._closed.set()
        self._client.close()

    def _unique_flags(self) -> int:
        """Returns flags that differ for each write, so that a key gets a new revision even if its value stays the same."""
        return int(self._clock.wall() * 1e6)


def _rejection(key: str, reasons: RollbackReasons, *, has_comparisons: bool) -> Rejected:
    """Returns the result of a write that Consul rolled back.

    Raises StoreUnreachable if neither a lock delay nor a failed comparison can be the cause.
    """
    if messages.lock_failed(reasons):
        return Rejected(f"{key} cannot be taken yet: Consul's lock delay has not passed")
    if not has_comparisons:
        raise StoreUnreachable("Consul refused the request", detail="; ".join(reasons))
    return store.COMPARISON_FAILED
