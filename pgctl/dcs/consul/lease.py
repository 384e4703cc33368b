"""The lease of one process in Consul: one or two sessions. `store` proves how long they protect their keys."""

import contextlib
import logging
from typing import NamedTuple

from pgctl.dcs.client_errors import LeaseGone, Refusal, RequestOutcome
from pgctl.dcs.consul import messages
from pgctl.dcs.consul.client import ConsulClient
from pgctl.dcs.leases import Grant, GrantedLease
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds, show_duration

NODE = "pgctl-sessions"
"""The catalog node that holds the sessions. It has no agent, so no agent can remove it."""

_LOG = logging.getLogger(__name__)
_DESTROY_WITHIN = Seconds(1.0)
_WAITS = 2
"""Consul ends a session that is not renewed after this many times its ttl."""
_NO_DELAY, _LONGEST_DELAY = Seconds(0.001), Seconds(60.0)
"""Bounds of a lock delay. Consul takes 0 for its default of 15 s, and cuts more than a minute to a minute."""


class Sessions(NamedTuple):
    """The sessions of one lease. They differ only if the leader key has a lock delay, which a member key must not have."""

    leader: str
    member: str


class ConsulLease(GrantedLease[Sessions]):
    """`checks` are health checks of the local Consul agent. If one fails, the sessions end."""

    def __init__(self, client: ConsulClient, clock: Clock, name: str, checks: tuple[str, ...]) -> None:
        super().__init__(clock)
        self._client = client
        self._name = name
        self._checks = checks
        self._bounds = messages.TtlBounds(Seconds(0.0), Seconds(86400.0))
        self._tied = bool(checks)
        """Whether sessions end with the local Consul agent. Never reset, so `_lasting` holds for older sessions too."""

    def session_ids(self) -> frozenset[str]:
        """All sessions of this process."""
        return frozenset(session for sessions in self.ids() for session in sessions)

    def _lasting(self, ttl: Seconds, *, tied: bool) -> Seconds:
        """The time for which no other member can hold the leader key, whatever happens to its session."""
        return Seconds(min(ttl, _LONGEST_DELAY if tied else _WAITS * self._bounds.longest))

    def _session_ttl(self, ttl: Seconds, *, tied: bool) -> Seconds:
        """The session's ttl. A tied session ends earlier: when a holder that cannot renew starts to stop its server."""
        wanted = (ttl * 2 / 3 if tied else ttl) / _WAITS
        return Seconds(min(max(wanted, self._bounds.shortest), self._bounds.longest))

    def _replaced_after(self, ttl: Seconds, *, tied: bool) -> str:
        """The longest time until a lost leader's key is free."""
        return show_duration(_WAITS * self._session_ttl(ttl, tied=tied) + (self._lasting(ttl, tied=True) if tied else 0.0))

    def _grant(self, ttl: Seconds, end: Instant) -> Grant[Sessions]:
        """Creates a free session if Consul allows it, or else a tied one. A denial is logged once, and is final."""
        denied: Refusal | None = None
        if not self._tied:
            try:
                self._client.register_node(NODE, end=end)
            except Refusal as error:  # harmless if an agent with more rights has registered the node
                denied = error
            try:
                return self._create(ttl, end, tied=False)
            except Refusal as error:
                if not messages.is_denial(error.detail):
                    raise
                denied = denied or error
        grant = self._create(ttl, end, tied=True)
        if denied:
            self._tied = True
            _LOG.warning(
                "Consul refused a session on the node %s (%s), so a lost leader is replaced after up to %s  hint: %s",
                NODE,
                denied.detail,
                self._replaced_after(ttl, tied=True),
                f'Let the policy of consul.token write node "{NODE}" and session "{NODE}", and restart this agent.',
            )
        return grant

    def _create(self, ttl: Seconds, end: Instant, *, tied: bool) -> Grant[Sessions]:
        """Creates the sessions. If Consul refuses the ttl, tries again within its bounds. Raises Refusal otherwise."""
        lasting = self._lasting(ttl, tied=tied)
        for _ in range(2):
            sent = self._clock.now()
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
                    return Grant(Sessions(session, session), ttl, Instant(sent + lasting))
                leader = self._client.create_session({**body, "lockdelay": f"{lasting}s"}, end=end)
                return Grant(Sessions(leader, self._client.create_session(body, end=end)), ttl, Instant(sent + lasting))
            except Refusal as error:
                self._learn(error, ttl, tied=tied)
        raise StoreUnreachable("Consul refused a session within the bounds it gave")

    def _learn(self, refusal: Refusal, ttl: Seconds, *, tied: bool) -> None:
        """Takes the bounds of the ttl from the refusal, and logs them. Raises the refusal if it has none."""
        bounds = messages.read_ttl_bounds(refusal.detail) if refusal.outcome is RequestOutcome.TTL_REFUSED else None
        if bounds is None:
            raise refusal
        wanted, self._bounds = self._session_ttl(ttl, tied=tied), bounds
        _LOG.warning(
            "Consul allows no session of %s: %s is used, so a lost leader is replaced after up to %s",
            show_duration(wanted),
            show_duration(self._session_ttl(ttl, tied=tied)),
            self._replaced_after(ttl, tied=tied),
        )

    def _renew(self, grant: Grant[Sessions], ttl: Seconds, end: Instant) -> Seconds | None:
        """Confirms Consul's leader first, because a replaced one may answer a renewal that has no effect."""
        try:
            self._client.prove_leader(grant.id.leader, end=end)
            for session in dict.fromkeys(grant.id):
                self._client.renew_session(session, end=end)
        except LeaseGone:
            self._give_up(grant.id, end)
            return None
        return self._lasting(ttl, tied=self._tied)

    def _in_time(self, grant: Grant[Sessions]) -> bool:
        """After the deadline Consul may be ending the session, and still answers as if it were not."""
        return self._clock.now() < grant.deadline

    def _give_up(self, lease: Sessions, end: Instant) -> None:
        with contextlib.suppress(PgctlError):
            for session in dict.fromkeys(lease):
                self._client.destroy_session(session, end=Instant(min(end, self._clock.now() + _DESTROY_WITHIN)))
