"""The request of a leader that cannot reach the DCS, and the promise of a member that accepts it. Pure.

In failsafe mode such a leader stays the primary as long as all members *promise* not to take over. Its request is a `Ping`.

The document is the body of `POST /failsafe`. pgctl adds the key `pgctl` with the leader's TTL in seconds, so that a member
which has read another TTL promises for long enough; Patroni ignores the key.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from pgctl.model.settings.settings_table import Settings
from pgctl.model.values import json_values
from pgctl.primitives.units import Instant

IMPLAUSIBLE_TTL_S = 3600.0
"""Seconds. A leader's TTL of this length or more is implausible, and is ignored."""


@dataclass(frozen=True, slots=True)
class Ping:
    """The request with which the leader `name` asks a member for its promise.

    `slots` has the position of each slot on the leader, and under the leader's own name its WAL position. `ttl` is 0 if it
    was not sent.
    """

    name: str
    conn_url: str
    api_url: str
    slots: Mapping[str, int] = field(default_factory=dict)
    ttl: float = 0.0
    has_all_promises: bool = False
    """The sender's lease already rests on the promises of all members, so no election is under way."""
    successor: str = ""
    """The sender's commits wait, so this member should request a switchover to itself."""


@dataclass(frozen=True, slots=True)
class Promise:
    """This member's promise not to take over. It is either known or forgotten.

    - A known promise has the `ping` that asked for it, and ends at `until`.
    - A forgotten promise has no `ping`: the machine was rebooted, so the member does not know what it has promised. Then
      `until` is the latest time at which it can have made a promise, and `end` says when any such promise ends.
    """

    until: Instant
    ping: Ping | None = None
    to_others_until: Instant = Instant(0)
    """Until then the member may also be bound to another leader than the sender of `ping`."""
    released: bool = False
    """The sender of `ping` has stopped being the leader, so `until` was moved to an earlier time."""

    def end(self, longest_promise: float) -> Instant:
        """Returns when the promise ends, if no leader asks for more than `longest_promise` seconds."""
        return self.until if self.ping is not None else Instant(self.until + longest_promise)


def configured_ttl(settings: Settings) -> float:
    """Returns the seconds that a promise lasts under these settings, which is 0 outside failsafe mode."""
    return settings.ttl if settings.failsafe_mode else 0.0


class Offer(NamedTuple):
    """A member's offer to take over from a leader in failsafe mode, which cannot read the request in `/failover` itself."""

    candidate: str
    request: int
    """This is the revision of `/failover`."""
    accepts_losses: bool = False
    """The request is a manual failover, not a switchover, so the candidate need not have all WAL."""


class HandoverReport(NamedTuple):
    """What has become of the last `Offer` that a leader in failsafe mode acted on, as that leader reports it."""

    request: int = 0
    """The revision of `/failover` in that offer, or 0 if there has been no offer."""
    resigned: bool = False
    """The leader has given up its role, so that the candidate can take over."""
    failure: str = ""

    @property
    def is_under_way(self) -> bool:
        return bool(self.request) and not self.resigned and not self.failure


def write_offer(offer: Offer) -> str:
    """Returns the value of the header that carries an offer."""
    return f"{'failover' if offer.accepts_losses else 'switchover'} {offer.request}"


def read_offer(candidate: str, header: str | None) -> Offer | None:
    """Returns the offer in that member's header, or None if there is none."""
    kind, _, revision = (header or "").partition(" ")
    if kind not in ("switchover", "failover") or not revision.isdecimal():
        return None
    return Offer(candidate, int(revision), accepts_losses=kind == "failover")


def write(ping: Ping) -> dict[str, object]:
    """Returns the body of the request."""
    document = {"name": ping.name, "conn_url": ping.conn_url, "api_url": ping.api_url, "slots": dict(ping.slots)}
    own_fields = {"ttl": ping.ttl, "has_all_promises": ping.has_all_promises, "successor": ping.successor}
    return {**document, "pgctl": {name: value for name, value in own_fields.items() if value}}


def read(body: Mapping[str, object]) -> Ping | None:
    """Returns the ping in a body; None if it does not name its sender. Unusable slots and numbers are dropped."""
    name, conn_url, api_url = (json_values.name(body.get(key)) for key in ("name", "conn_url", "api_url"))
    if not name or not conn_url or not api_url:
        return None
    slots = json_values.fields(body.get("slots"))
    positions = {slot: lsn for slot, value in slots.items() if (lsn := json_values.position(value)) is not None}
    own_fields = json_values.fields(body.get("pgctl"))
    ttl = json_values.seconds(own_fields.get("ttl")) or 0.0
    return Ping(
        name,
        conn_url,
        api_url,
        slots=positions,
        ttl=ttl if ttl < IMPLAUSIBLE_TTL_S else 0.0,
        has_all_promises=json_values.flag(own_fields.get("has_all_promises")),
        successor=json_values.text(own_fields.get("successor")) or "",
    )
