"""Asks the other members for their present state, for the web page of this one.

One round of requests serves all waiting clients.
"""

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.membership import with_silent
from pgctl.primitives.clock import Clock
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import schema
from pgctl.rest.client import MemberClient, listening

_GOOD_FOR = 1.0
"""Seconds for which an answer is reused."""
_PATIENCE = Seconds(1.0)
_WATCHED = 10.0
"""Two rounds of answers are compared only if they are at most so many seconds apart."""


class Heard(NamedTuple):
    """`statuses`: of all members but this one, by name. `silent_since`: when those that are unreachable answered last, or
    were first found unreachable. `listening`: those of them whose servers still accept connections. `refused_since`:
    when one of them was last seen as a primary, if none is now.
    """

    at: Instant = Instant(0)
    statuses: Mapping[str, PeerStatus] = MappingProxyType({})
    silent_since: Mapping[str, Instant] = MappingProxyType({})
    listening: frozenset[str] = frozenset()
    refused_since: Instant | None = None
    primary: bool = False
    """One of them seems to be a primary."""
    seen_lost: frozenset[str] = frozenset()
    """These have been polled since before they became unreachable. The others may have been so before `silent_since`."""


NO_ANSWERS = Heard()


class Members:
    """One thread uses it, for all requests."""

    def __init__(self, client: MemberClient, clock: Clock, path: str = schema.DETAILED) -> None:
        self._path = path
        self._client = client
        self._clock = clock
        self._heard = NO_ANSWERS

    def hear(self, cluster: Cluster, me: str) -> Heard:
        """The members' answers, at most a second old."""
        if self._heard is NO_ANSWERS or self._clock.now() - self._heard.at > _GOOD_FOR:
            self._heard = self._ask(cluster, me)
        return self._heard

    def _ask(self, cluster: Cluster, me: str) -> Heard:
        began, last = self._clock.now(), self._heard
        others = {str(member.name): member for member in with_silent(cluster) if member.name != me}
        asked = [member for member in others.values() if member.api_url]
        answers = self._client.status(asked, budget=_PATIENCE, path=self._path)
        statuses = {status.name: replace(status, live=True) for status in answers}
        silent = [name for name in others if name not in statuses or not answered(statuses[name])]
        known = last if began - last.at < _WATCHED else NO_ANSWERS
        # A member may have come back and gone again while nobody asked.
        answered_last = {name for name in silent if answered(known.statuses.get(name))}
        since = {name: known.silent_since.get(name, known.at if name in answered_last else began) for name in silent}
        seen_lost = frozenset(name for name in silent if name in answered_last or name in known.seen_lost)
        servers = listening(self._client, cluster.members, answers)
        primary = cluster.leader_name in servers or any(status.primary for status in answers)
        heard = Heard(self._clock.now(), statuses, since, servers, primary=primary, seen_lost=seen_lost)
        return heard if heard.primary else heard._replace(refused_since=known.at if known.primary else last.refused_since)


def answered(status: PeerStatus | None) -> bool:
    """Whether the member's agent answered, even if it refused the request."""
    return status is not None and (status.answered or status.refused)
