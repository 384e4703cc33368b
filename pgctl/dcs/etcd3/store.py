"""etcd 3 as the DCS, over its JSON gateway. This is the default.

A process has one lease. It carries the member key and, for the leader, the leader key. Patroni does the same, so both can
share a cluster. `hold` compares absence and guards in one transaction. It extends the lease just before, so that the
deadline is a whole ttl away.
"""

import contextlib
import math
from collections.abc import Mapping

from pgctl.config.sections import StoreSection
from pgctl.dcs import etcd_options, keys, store
from pgctl.dcs.client_errors import LeaseGone, Refusal
from pgctl.dcs.endpoints import Finder
from pgctl.dcs.etcd3 import messages
from pgctl.dcs.etcd3.client import Etcd3Client
from pgctl.dcs.etcd3.messages import Document
from pgctl.dcs.leases import Grant, GrantedLease, LeasedStore
from pgctl.dcs.store import Applied, ChangedKeys, Listener, Snapshot, WriteResult
from pgctl.dcs.streams import START_OVER, OpenedStream, Streams
from pgctl.model.reports.dcs_servers import DcsServers
from pgctl.model.stored.cluster import Alarm, Revision
from pgctl.model.values.json_values import number
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds, show_duration

_REVOKE_WITHIN = Seconds(1.0)
_LEADER_READ_AGE = 1 / 12
"""The fraction of the ttl for which the leader's renewal may rely on an earlier read, which saves a request."""
_FOLLOWER_READ_AGE = 1 / 2
"""The same for a member that is not the leader."""


class Etcd3Lease(GrantedLease[int]):
    """A lease in etcd, identified by its number. No other process holds its keys before its deadline.

    A grant goes through etcd's log. etcd keeps the lease for at least the granted ttl from when it received the request. The
    holder counts the same time from before it sent the request.

    A renewal skips that log: a server that considers itself etcd's leader resets a timer in memory. If its disk hangs, it
    does not learn that it was replaced, and keeps renewing leases that the next leader lets expire. This happens in etcd 3.4
    before .31 and 3.5 before .13. Later versions check first, but not when a member forwards the renewal. So a renewal
    counts only if the member that answers it has just answered a request that needs a majority.

    Suppose that request was sent at p. When it was answered, the member knew a leader L that a majority had confirmed after
    p, and it never returns to an earlier leader. So L or a later leader resets the timer. If L is still the leader, that was
    after p. If not, the next leader was elected after p, and a new leader gives every lease its whole ttl. In both cases no
    other process can hold the keys before `p + ttl`. A recent read by the agent serves as that request; otherwise one key is
    read. An answer that the lease has ended is trusted on the same condition.

    The premises are those in `dcs.store`.
    """

    def __init__(self, client: Etcd3Client, key: str, clock: Clock) -> None:
        """`key` is any key that this user may read."""
        super().__init__(clock)
        self._client = client
        self._quorum_read = {"key": messages.b64(key), "count_only": True}

    def _grant(self, ttl: Seconds, end: Instant) -> Grant[int]:
        sent = self._clock.now()
        reply = self._client.call("/lease/grant", {"TTL": math.ceil(ttl)}, end=end, repeatable=True)
        return Grant(number(reply.get("ID")), ttl, Instant(sent + min(ttl, number(reply.get("TTL")))))

    def _renew(self, grant: Grant[int], ttl: Seconds, end: Instant) -> Seconds | None:
        """Sends keepalives until one is answered by a member of etcd that has recently confirmed a quorum.

        The lease counts from that confirmation (p in the proof above), so its age is subtracted from the granted time.
        """
        began = self._clock.now()
        max_read_age_s = ttl * (_LEADER_READ_AGE if self._may_hold_leader_lock else _FOLLOWER_READ_AGE)
        oldest_usable_confirmation = began - max_read_age_s
        needs_confirmation_since = oldest_usable_confirmation
        while True:
            if self._client.quorum_confirmed_at() < needs_confirmation_since:
                self._client.call("/kv/range", self._quorum_read, end=end, repeatable=True)
            try:
                reply = self._client.call("/lease/keepalive", {"ID": str(grant.id)}, end=end, repeatable=True)
            except LeaseGone:
                return None
            confirmed_at = self._client.quorum_confirmed_at(messages.member_id(reply))
            if confirmed_at >= oldest_usable_confirmation:
                granted_s = min(ttl, number(reply.get("TTL")))
                if granted_s <= 0:  # etcd answers so for a lease that has ended
                    return None
                confirmation_age_s = max(0.0, began - confirmed_at)
                return Seconds(granted_s - confirmation_age_s)
            # The read and the keepalive went to different members, as behind a load balancer. Both are sent again.
            needs_confirmation_since = self._clock.now()

    def granted_ttl(self, ttl: Seconds, end: Instant) -> int:
        """Returns the length of the lease that etcd grants for `ttl`, and revokes that lease again."""
        reply = self._client.call("/lease/grant", {"TTL": math.ceil(ttl)}, end=end, repeatable=True)
        self._give_up(number(reply.get("ID")), end)
        return number(reply.get("TTL"))

    def _give_up(self, lease: int, end: Instant) -> None:
        with contextlib.suppress(PgctlError):
            revoke_end = Instant(min(end, self._clock.now() + _REVOKE_WITHIN))
            self._client.call("/lease/revoke", {"ID": str(lease)}, end=revoke_end, repeatable=True)


class Etcd3Store(LeasedStore[int]):
    """One cluster in etcd."""

    renews_cheaply_after_read = True
    """`Etcd3Lease` has the proof."""

    def __init__(self, section: StoreSection, clock: Clock, find: Finder | None = None) -> None:
        """`find` locates etcd by DNS. Raises ConfigError for wrong options. Sends no request."""
        self._client = Etcd3Client(
            etcd_options.read_options("etcd3", section.options, is_agent=bool(section.member)), clock, find
        )
        base = keys.base_path(section.namespace, section.scope)
        self._etcd_lease = Etcd3Lease(self._client, f"{base}/{keys.LEADER}", clock)
        super().__init__(base, self._etcd_lease, clock)
        self._streams = Streams("etcd", clock)
        self._leader_lease = 0
        """The id of the leader key's lease in the last snapshot; 0 if there was none."""

    def log_in_with(self, section: StoreSection) -> bool:
        self._client.log_in_with(etcd_options.read_options("etcd3", section.options, is_agent=bool(section.member)))
        return True

    def check_members_rights(self, member: str, *, budget: Seconds) -> None:
        """Tries a deletion whose comparison must fail. etcd checks the permission first, so nothing changes."""
        self.delete(keys.member(member), expect=store.IMPOSSIBLE_REVISION, budget=budget)

    def snapshot(self, *, budget: Seconds) -> Snapshot:
        reply = self._client.call(
            "/kv/range", messages.prefix_range(self._base), end=self._end_of_budget(budget), repeatable=True
        )
        self._leader_lease = messages.lease_of(reply, self._base + keys.LEADER)
        return messages.read_snapshot(reply, self._base, self._lease.ids())

    def leader_lease_until(self, *, budget: Seconds) -> Instant | None:
        """Asks etcd for the lease's remaining time, which is a lower bound: etcd rounds down, and an election adds time."""
        if not (lease := self._leader_lease):
            return None
        sent = self._clock.now()
        try:
            reply = self._client.call(
                "/lease/timetolive", {"ID": str(lease)}, end=self._end_of_budget(budget), repeatable=True
            )
        except LeaseGone:
            return None
        return Instant(sent + number(reply.get("TTL")))

    @property
    def may_have_alarms(self) -> bool:
        return self._client.may_have_alarms

    def alarms(self, *, budget: Seconds) -> tuple[Alarm, ...]:
        self._client.may_have_alarms = False  # reset first: if this call is denied, it is not repeated until a write fails
        reply = self._client.call(messages.ALARM, {"action": "GET"}, end=self._end_of_budget(budget), repeatable=True)
        alarms = messages.read_alarms(reply)
        self._client.may_have_alarms = bool(alarms)
        return alarms

    def servers(self, *, budget: Seconds) -> DcsServers:
        return self._client.poll_members(self._end_of_budget(budget))

    def why_ttl_differs(self, ttl: Seconds, *, budget: Seconds) -> str | None:
        granted_s = self._etcd_lease.granted_ttl(ttl, self._end_of_budget(budget))
        if granted_s <= math.ceil(ttl):
            return None
        return f"etcd keeps a lost leader's lock for at least {show_duration(granted_s)}, because of its election-timeout"

    def _write_key(
        self, grant: Grant[int] | None, key: str, value: str | None, expected: Mapping[str, Revision], end: Instant
    ) -> WriteResult:
        path = self._base + key
        if value is None:
            change: Document = {"request_delete_range": {"key": messages.b64(path)}}
        else:
            change = {"request_put": messages.put_body(path, value, grant.id if grant else 0)}
        compare = [messages.revision_check(self._base + name, revision) for name, revision in expected.items()]
        try:
            reply = self._client.call("/kv/txn", {"compare": compare, "success": [change]}, end=end, repeatable=False)
        except Refusal as error:
            if messages.NO_SPACE in error.detail and self._may_have_written(key, value, expected.get(key), end):
                message = "etcd reported an error for a write that it may have applied"
                raise OutcomeUnknown(message, detail=error.detail, hint=error.hint) from error
            raise
        return Applied(messages.header_revision(reply)) if reply.get("succeeded") else store.COMPARISON_FAILED

    def _may_have_written(self, key: str, value: str | None, expect: Revision | None, end: Instant) -> bool:
        """Returns False if a reading proves that a write, which etcd has answered, was not applied."""
        try:
            reply = self._client.call("/kv/range", {"key": messages.b64(self._base + key)}, end=end, repeatable=True)
        except StoreUnreachable:
            return True
        item = messages.read_snapshot(reply, self._base, leases=()).items.get(key)
        if item is None:
            return value is None
        return item.value == value and item.revision != expect

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        """Follows etcd's watch streams. The first message of each is marked `created`, and has etcd's current revision."""

        def open_stream(revision: Revision, timeout: Seconds) -> OpenedStream:
            start = {"start_revision": str(revision + 1)} if revision else {}  # for START_OVER the watch begins now
            body = {"create_request": {**messages.prefix_range(self._base), **start}}
            url, stream = self._client.stream("/watch", body, budget=timeout)
            return OpenedStream(url, stream, since=revision)

        def handle_line(line: bytes, revision: Revision) -> Revision:
            message = messages.read_watch_message(messages.read_answer(200, line))
            was_etcd_replaced = message.created and message.revision < revision  # only a new etcd counts from 1 again
            if message.compacted or was_etcd_replaced:
                return START_OVER
            if message.ended:
                raise NoReply("etcd ended the watch", detail=message.ended)
            if message.created and revision == START_OVER:
                changed(ChangedKeys())  # any key may have changed
            if new_changes := {key: key_revision for key, key_revision in message.keys if key_revision > revision}:
                texts = {key.removeprefix(self._base): message.texts[key] for key in new_changes}
                changed(ChangedKeys(texts.keys(), texts))
            reached_revision = message.revision if revision == START_OVER else revision
            return max([reached_revision, *new_changes.values()])

        self._streams.follow(since, open_stream, handle_line, budget=budget, ask_last=self._client.ask_last)

    def close(self) -> None:
        self._streams.close()
        self._client.close()
