"""The lease of one process in Consul: one or two sessions. The module `store` proves how long they protect their keys.

A *free* session is on the catalog node `NODE`, and ends only if it is not renewed. A *tied* session is on the node of the
local Consul agent, and may end with that agent at any moment. So it protects the leader key by a *lock delay*: a time after
the session's end in which Consul lets nobody lock its keys.

Sessions are free unless they depend on health checks of the local agent, or the token may not use `NODE`.
"""

import contextlib
import logging
from collections.abc import Mapping
from typing import NamedTuple

from pgctl.dcs.client_errors import LeaseGone, Refusal, RequestOutcome
from pgctl.dcs.consul import messages
from pgctl.dcs.consul.client import ConsulClient
from pgctl.dcs.leases import Grant, GrantedLease
from pgctl.model.reports.dcs_servers import FailoverDelay
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds, show_duration

NODE = "pgctl-sessions"
"""The catalog node that holds the sessions. It has no agent, so no agent can remove it."""

_LOG = logging.getLogger(__name__)
_DESTROY_WITHIN = Seconds(1.0)
_TTL_MULTIPLIER = 2
"""Consul ends a session that is not renewed after this many times its ttl."""
_IMPOSSIBLE_TTL = "25h"
"""Consul allows 24 hours at most, and has no setting for that."""
_NO_DELAY = Seconds(0.001)
"""Practically no lock delay. Consul takes 0 for its default of 15 s."""
_LONGEST_DELAY = Seconds(60.0)
"""Consul cuts a longer lock delay to this."""


class Sessions(NamedTuple):
    """The ids of the sessions that hold the leader key and the member key.

    A free lease uses one session for both. A tied lease needs two, because only the leader key may have a lock delay.
    """

    leader: str
    member: str

    @property
    def distinct_ids(self) -> tuple[str, ...]:
        return (self.leader,) if self.leader == self.member else (self.leader, self.member)


class ConsulLease(GrantedLease[Sessions]):
    """A lease made of Consul sessions. `checks` are health checks of the local agent; if one fails, the sessions end."""

    def __init__(self, client: ConsulClient, clock: Clock, name: str, checks: tuple[str, ...]) -> None:
        super().__init__(clock)
        self._client = client
        self._name = name
        self._checks = checks
        self._ttl_bounds = messages.TtlBounds(Seconds(0.0), Seconds(86400.0))
        """The ttls that Consul allows for a session. They are assumed until a refusal names the real ones."""
        self._is_tied = bool(checks)
        """Whether new sessions are tied. Never reset, because `_renew` would then take a tied session for a free one."""

    def session_ids(self) -> frozenset[str]:
        """Returns all sessions of this process."""
        return frozenset(session for sessions in self.ids() for session in sessions)

    def granted_ttl(self, ttl: Seconds) -> Seconds:
        """Returns for how long this process's kind of session protects the leader key."""
        return self._protected_time(ttl, tied=self._is_tied)

    def why_ttl_differs(self, ttl: Seconds, end: Instant) -> str | None:
        """Returns a sentence if Consul's shortest session outlasts `ttl`. Raises StoreUnreachable.

        Consul names its bounds only when it refuses a session, so this asks for one that is longer than it ever allows.
        """
        body = {"name": self._name, "checks": (), "ttl": _IMPOSSIBLE_TTL}
        try:
            bounds = self._bounds_in_refusal({**body, "node": NODE}, end)
        except Refusal:  # the token may have a right to the sessions of the agent's node only
            bounds = self._bounds_in_refusal(body, end)
        lifetime_s = _TTL_MULTIPLIER * bounds.shortest
        if lifetime_s <= ttl:
            return None
        return (
            f"Consul keeps a lost leader's lock for up to {show_duration(lifetime_s)}, which is twice its session_ttl_min. "
            f"Lower that to {ttl / _TTL_MULTIPLIER:g}s on Consul's servers, and restart the agents"
        )

    def _bounds_in_refusal(self, body: Mapping[str, object], end: Instant) -> messages.TtlBounds:
        """Asks for a session that Consul must refuse, and returns the bounds that it names. Raises StoreUnreachable."""
        try:
            session = self._client.create_session(body, end=end)
        except Refusal as refusal:
            if (bounds := messages.read_ttl_bounds(refusal.detail)) is None:
                raise
            return bounds
        self._give_up(Sessions(session, session), end)
        raise StoreUnreachable("Consul does not say which sessions it allows")

    def _protected_time(self, ttl: Seconds, *, tied: bool) -> Seconds:
        """Returns for how long after a renewal no other member can hold the leader key, whatever happens to its session.

        That is `ttl`, unless Consul limits it: by its longest lock delay if tied, and by its longest session if free.
        """
        consul_limit_s = _LONGEST_DELAY if tied else _TTL_MULTIPLIER * self._ttl_bounds.longest
        return Seconds(min(ttl, consul_limit_s))

    def _session_ttl(self, ttl: Seconds, *, tied: bool) -> Seconds:
        """Returns the ttl to request for a session, so that Consul ends it `ttl` after its last renewal.

        A tied session ends after two thirds of that time, when a holder that cannot renew starts to stop its server. That
        shortens a failover, which must also wait for the lock delay.
        """
        lifetime_s = ttl * 2 / 3 if tied else ttl
        session_ttl = lifetime_s / _TTL_MULTIPLIER
        return Seconds(min(max(session_ttl, self._ttl_bounds.shortest), self._ttl_bounds.longest))

    def _describe_failover_time(self, ttl: Seconds, *, tied: bool) -> str:
        """Returns the longest time until a lost leader's key is free, as text for the log."""
        session_lifetime = _TTL_MULTIPLIER * self._session_ttl(ttl, tied=tied)
        lock_delay = self._protected_time(ttl, tied=True) if tied else 0.0
        return show_duration(session_lifetime + lock_delay)

    def _grant(self, ttl: Seconds, end: Instant) -> Grant[Sessions]:
        """Creates a free session if Consul allows it, or else tied ones.

        If the token may not use `NODE`, that is logged once, and all later sessions of this process are tied too.
        """
        if self._is_tied:
            return self._create_sessions(ttl, end, tied=True)
        registration_refusal = self._register_node(end)  # harmless if an agent with more rights has registered the node
        try:
            return self._create_sessions(ttl, end, tied=False)
        except Refusal as session_refusal:
            if not messages.is_node_denied(session_refusal.detail):
                raise
            first_refusal = registration_refusal or session_refusal
        return self._fall_back_to_tied_sessions(first_refusal, ttl, end)

    def _register_node(self, end: Instant) -> Refusal | None:
        """Adds `NODE` to Consul's catalog. Returns Consul's refusal, or None after success."""
        try:
            self._client.register_node(NODE, end=end)
        except Refusal as refusal:
            return refusal
        return None

    def _fall_back_to_tied_sessions(self, refusal: Refusal, ttl: Seconds, end: Instant) -> Grant[Sessions]:
        """Creates tied sessions after Consul has refused a free one, and warns that failovers take longer."""
        grant = self._create_sessions(ttl, end, tied=True)
        self._is_tied = True
        _LOG.warning(
            "Consul refused a session on the node %s (%s), so a lost leader is replaced after up to %s  hint: %s",
            NODE,
            refusal.detail,
            self._describe_failover_time(ttl, tied=True),
            f'Let the policy of consul.token write node "{NODE}" and session "{NODE}", and restart this agent.',
        )
        return grant

    def _create_sessions(self, ttl: Seconds, end: Instant, *, tied: bool) -> Grant[Sessions]:
        """Creates the sessions. If Consul refuses the ttl, tries again within its bounds. Raises Refusal otherwise."""
        protected_s = self._protected_time(ttl, tied=tied)
        for _ in range(2):  # the second attempt uses the bounds that the first refusal named
            sent_at = self._clock.now()
            deadline = Instant(sent_at + protected_s)
            body = {
                "name": self._name,
                "checks": self._checks,
                "lockdelay": f"{_NO_DELAY}s",
                "behavior": "delete",
                "ttl": f"{self._session_ttl(ttl, tied=tied)}s",
            }
            try:
                if not tied:
                    session = self._client.create_session({**body, "node": NODE}, end=end)
                    return Grant(Sessions(leader=session, member=session), ttl, deadline)
                leader = self._client.create_session({**body, "lockdelay": f"{protected_s}s"}, end=end)
                member = self._client.create_session(body, end=end)
                return Grant(Sessions(leader, member), ttl, deadline)
            except Refusal as error:
                self._learn_ttl_bounds_or_raise(error, ttl, tied=tied)
        raise StoreUnreachable("Consul refused a session within the bounds it gave")

    def _learn_ttl_bounds_or_raise(self, refusal: Refusal, ttl: Seconds, *, tied: bool) -> None:
        """Takes the bounds of the ttl from the refusal, and logs them. Raises the refusal if it has none."""
        bounds = messages.read_ttl_bounds(refusal.detail) if refusal.outcome is RequestOutcome.TTL_REFUSED else None
        if bounds is None:
            raise refusal
        refused_ttl = self._session_ttl(ttl, tied=tied)
        self._ttl_bounds = bounds
        _LOG.warning(
            "Consul allows no session of %s: %s is used, so a lost leader is replaced after up to %s",
            show_duration(refused_ttl),
            show_duration(self._session_ttl(ttl, tied=tied)),
            self._describe_failover_time(ttl, tied=tied),
        )

    def _renew(self, grant: Grant[Sessions], ttl: Seconds, end: Instant) -> Seconds | None:
        """Renews the sessions, and returns for how long they protect the leader key; None if one has ended.

        A consistent read comes first, because a deposed leader of Consul may answer a renewal that has no effect.
        """
        try:
            self._client.prove_leader(grant.id.leader, end=end)
            for session in grant.id.distinct_ids:
                self._client.renew_session(session, end=end)
        except LeaseGone:
            self._give_up(grant.id, end)
            return None
        return self.granted_ttl(ttl)

    def _is_renewal_in_time(self, grant: Grant[Sessions]) -> bool:
        """Returns whether the deadline is still ahead. After it, Consul may confirm a session that it is already ending."""
        return self._clock.now() < grant.deadline

    def _give_up(self, lease: Sessions, end: Instant) -> None:
        with contextlib.suppress(PgctlError):
            for session in lease.distinct_ids:
                self._client.destroy_session(session, end=Instant(min(end, self._clock.now() + _DESTROY_WITHIN)))


def overlong_session(session: Mapping[str, object], ttl: Seconds) -> FailoverDelay | None:
    """Returns the delay if Consul keeps this session, which is the leader's, for longer than `ttl`."""
    session_ttl = messages.parse_duration(str(session.get("TTL")))
    if session_ttl is None or _TTL_MULTIPLIER * session_ttl <= ttl:
        return None
    lifetime_s = _TTL_MULTIPLIER * session_ttl
    return FailoverDelay(
        f"ttl is {show_duration(ttl)}, but Consul keeps a lost leader's lock for up to {show_duration(lifetime_s)}",
        f"the leader's session has a TTL of {show_duration(session_ttl)}, which Consul doubles",
        f"set session_ttl_min to {ttl / _TTL_MULTIPLIER:g}s on Consul's servers and restart the agents, or raise ttl",
        risk="A failover takes longer than the ttl suggests.",
    )
