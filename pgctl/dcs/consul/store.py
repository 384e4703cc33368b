"""Consul as the store: keys are locked by a session.

No other member leads before the deadline that the holder was given, and its keys are gone, or another's, soon after.

A session ends when it is not renewed, and at once when its node leaves Consul's catalogue. A node leaves when its agent is
stopped in order, and when autopilot or an operator removes one that failed: so the agent beside a healthy primary can end
its lead, while the primary does not hear of it. Therefore sessions are *free*: on a node of their own (`lease.NODE`) that is
in the catalogue by name only. No agent speaks for it, and Consul leaves it alone, for it has no `serfHealth` check. Points 1
to 3 are about those. A session that depends on health checks (`consul.checks`), or whose token may not use that node, has to
be on the agent's: it is *tied*, and point 4 is about it.

A free session has a ttl of `ttl / 2`, behaviour `delete` and practically no lock delay. Let s be the session's ttl.

1. *What others see.* Consul ends a session 2 s after its last renewal, as counted by the server that
   leads: its contract says "not before s, and perhaps later", and its code doubles s on purpose, to be lenient with slow
   clients. With s = ttl / 2 the keys vanish at `ttl`. Where the agent does not allow so short a session, s is the shortest
   it allows: the keys stay longer, which costs time, and no safety.
2. *What the holder relies on.* `ttl`, counted from before it sent anything. That is more than the contract's s, and rests
   on the doubling of every Consul so far. With s alone the lease of a Patroni member and ours would differ, and a session
   of `ttl` would make all members wait for twice that. A session's creation goes through Consul's log and starts the timer
   afterwards; so does every election, with the whole time for each session. Both only add.
3. *The weak place of a renewal.* It goes to no log: the server that takes itself for the leader resets a timer in memory.
   One that was suspended, and is leader no more, may answer a renewal that moves nothing. Therefore before each renewal
   the leader must prove itself: a consistent read is answered only after a majority has confirmed it. Let it be answered by
   L, sent at p. If L then serves the renewal, the timer was reset after p. If L is deposed before it does, its successor
   starts every timer again, after p too. So `p + ttl` is safe in both cases.
   And it must come in time. When a timer runs out, Consul forgets it first and only then writes the session's end into its
   log; a renewal in between is answered as if all were well, with a new timer, and the session ends all the same. Before
   the last deadline no timer can have run out; an answer that is later proves nothing. The session is then destroyed, so
   that its keys are free, and counts as ended.
4. *Tied sessions* may end at any moment. What protects the holder then is the lock delay: for that long after a session was
   ended Consul refuses every lock on its keys, whatever program asks. A renewal that was sent at p proves that the session
   had not ended at p. So the delay is what the holder relies on: `ttl`, and no more than Consul's longest, 60 s.
   The delay also follows when the host is lost. To win some of that back, the session ends earlier, 2/3 `ttl` after the last
   renewal: then a holder that cannot renew it begins to stop its server. At a `ttl` of 30 s the lead is free after 50 s.
   A member key needs no protection, and must be back at once: it is on a second session, without a delay.
   The leading server checks the delay before it writes the lock into its log. A lock that is asked for while the session's
   end is on its way there would pass. So a member that wants to lock reads first that the key is gone: then that
   server knows of the delay. It knows it in memory; one that starts again, from a snapshot made meanwhile, does not.
5. *By hand.* A member that gives up a key deletes it, and no delay begins. An operator who destroys a free session, or
   deregisters its node, frees the lead at once, as if he deleted the leader key.
6. *Clocks.* Consul's timers are monotonic, as ours are. Its servers' wall clocks do not matter.

Other programs' locks are respected, and ours by them: a key is taken by `lock`, which fails while a session holds it. A
leader key that was written without a session protects nothing, so `hold` also requires that there is none. `hold` checks
absence and guards in the one transaction that locks. Reads are `consistent` whatever is configured: the setting
`consistency` is that of watches, which only wake the reader.
"""

import threading
from collections.abc import Mapping

from pgctl.clock import Clock
from pgctl.config.sections import StoreSection
from pgctl.dcs import keys, store
from pgctl.dcs.consul import messages
from pgctl.dcs.consul import options as consul_options
from pgctl.dcs.consul.client import ConsulClient
from pgctl.dcs.consul.lease import ConsulLease, Sessions
from pgctl.dcs.consul.service import ConsulService
from pgctl.dcs.lease_turn import Grant, LeasedStore
from pgctl.dcs.store import Applied, Listener, Rejected, Snapshot, WriteResult
from pgctl.errors import StoreUnreachable
from pgctl.model.cluster import Revision
from pgctl.units import Instant, Seconds

_LONGEST_QUERY = 15.0
_SHORTEST_QUERY = 0.6
"""What is left of a budget is too short for another query: it is slept through, and the next watch misses nothing."""


class ConsulStore(LeasedStore[Sessions]):
    """One cluster in Consul."""

    largest_value = 512 * 1024
    """Source: developer.hashicorp.com/consul/docs/reference/agent/configuration-file/general, kv_max_value_size."""

    def __init__(self, section: StoreSection, clock: Clock) -> None:
        """Raises ConfigError for wrong options. Nothing is asked yet."""
        access = consul_options.read_options(section.options)
        self._client = ConsulClient(access, clock)
        self._service = ConsulService(self._client, section, clock)
        base, name = keys.base_path(section.namespace, section.scope).lstrip("/"), f"{section.scope}-{section.member}"
        self._sessions = ConsulLease(self._client, clock, name.strip("-"), access.checks)
        super().__init__(base, self._sessions, clock)
        self._closed = threading.Event()
        self._last: Snapshot | None = None

    def log_in_with(self, section: StoreSection) -> bool:
        self._client.log_in_with(consul_options.read_options(section.options))
        return True

    def snapshot(self, *, budget: Seconds) -> Snapshot:
        end = self._end(budget)
        try:
            current = self._client.read_prefix(self._base, end=end)
        except StoreUnreachable:
            self._service.note_outage()
            raise
        self._service.catch_up(end=end)
        self._last = messages.read_snapshot(current, self._base, self._sessions.session_ids())
        return self._last

    def _change(
        self, grant: Grant[Sessions] | None, key: str, value: str | None, expected: Mapping[str, Revision], end: Instant
    ) -> WriteResult:
        path = self._base + key
        compare = [messages.is_at(self._base + name, revision) for name, revision in expected.items()]
        if grant is None or value is None:
            change = messages.delete(path) if value is None else messages.put(path, value, self._unique_flags())
            answer = self._client.transact([*compare, change], end=end)
        else:
            if expected.get(key) == store.ABSENT and self._client.exists(path, end=end):  # the reading matters: see 4.
                return store.COMPARISON_FAILED
            session = grant.id.leader if key == keys.LEADER else grant.id.member
            lock = messages.lock(path, value, session, self._unique_flags())
            answer = self._client.transact([*compare, lock], end=end)
            if isinstance(answer, tuple) and messages.lock_failed(answer):  # on another lease, or another program's
                answer = self._client.transact([*compare, messages.delete(path), lock], end=end)
        if isinstance(answer, tuple):
            if messages.lock_failed(answer):
                return Rejected(f"{key} cannot be taken yet: Consul's lock delay has not passed")
            if not expected:
                raise StoreUnreachable("Consul refused the request", detail="; ".join(answer))
            return store.COMPARISON_FAILED
        if grant and value and (member := keys.member_name(key)):
            self._service.member_written(member, value, grant.ttl, end=end)
        return Applied(answer)

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        """One blocking query after another: each gives the entries as they are once something has changed.

        A query waits fifteen seconds at most: a frozen agent keeps its connection open and answers nothing, so an old query
        is no proof that nothing changed.
        """
        comparison, end = store.ReadingComparison(self._last, since, changed), self._end(budget)
        while not self._closed.is_set() and (left := end - self._clock.now()) > 0:
            try:
                listing = self._client.wait_for_change(self._base, since, Seconds(min(left, _LONGEST_QUERY)))
            except StoreUnreachable:
                if self._closed.is_set():
                    return
                self._service.note_outage()
                raise
            found = messages.read_snapshot(listing, self._base, ())
            since = max(found.revision, Revision(1))  # it may fall, after a restore: then counting begins again
            if not self._closed.is_set():
                comparison.tell({key: item.revision for key, item in found.items.items()})
            if end - self._clock.now() < _SHORTEST_QUERY:
                self._closed.wait(max(0.0, end - self._clock.now()))

    def close(self) -> None:
        self._closed.set()
        self._client.close()

    def _unique_flags(self) -> int:
        """No two writes alike: see `messages.put`."""
        return int(self._clock.wall() * 1e6)
