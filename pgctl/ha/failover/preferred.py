"""This module decides on the automatic switchover to the member that is tagged `preferred_leader`. It does no I/O.

A switchover causes a moment of write downtime, and this one is never urgent. So it happens only if the member has been
eligible for long, only if the leader's stop would interrupt nothing, and a few times a day at most. The leader writes a
request as an operator would. From there on it is a switchover like any other, with the same checks.
"""

from typing import NamedTuple

from pgctl.ha.failover import candidates
from pgctl.ha.replication import own_data
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.event_history.events import EventKind
from pgctl.model.failover import election, sync_candidate
from pgctl.model.failover.election import Blocker, Reason
from pgctl.model.members.member import Member
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.wal.lsns import Lsn, lag
from pgctl.primitives.units import Instant, show_bytes, show_duration

REQUESTED_BY = "the tag preferred_leader"
"""The request names this as its author, and so does the event history."""
ELIGIBLE_FOR_TTLS = 10
"""The member must have been eligible without a break for this many TTLs."""
MAX_REPLAY_LAG = 1024 * 1024
"""The member may have at most this many bytes of WAL left to replay."""
MAX_ATTEMPTS_A_DAY = 3
_DAY = 86400.0
_REQUESTED_TAKEOVER_RULE = "race.40"
"""The rule by which a member takes over when a request names it."""


class Preferred(NamedTuple):
    """The member that should be the leader instead of this one, and since when it has been eligible."""

    name: str | None = None
    since: Instant | None = None


def candidate(view: ReadView) -> Member | None:
    """Returns the preferred member that should be the leader instead of this one, or None.

    Of several preferred members, the one with the highest failover_priority wins.
    """
    members = view.cluster.members
    tagged = [
        member
        for member in members
        if member.name != view.me and member.tags.preferred_leader and not member.tags.nofailover
    ]
    best = max(tagged, key=lambda member: (member.tags.failover_priority, member.name), default=None)
    own_tags = view.host.tags
    if best is None:
        return None
    leader_is_as_preferred = own_tags.preferred_leader and own_tags.failover_priority >= best.tags.failover_priority
    return None if leader_is_as_preferred else best


def blocker(view: ReadView, member: Member) -> Blocker | None:
    """Returns why that member could not take over at once, or None if it could.

    This runs in every cycle, so it judges by the member's key in the DCS, and does not ask the member.
    """
    switchover_election = candidates.election_for(view, FailoverRequest(view.me, member.name))
    # A candidate that the leader would first make synchronous is judged as if it were that already.
    switchover_election = switchover_election._replace(
        made_synchronous=sync_candidate.is_pending(switchover_election.cluster, switchover_election.request)
    )
    if election_blocker := election.blocker(switchover_election, election.stored_status(member)):
        return election_blocker
    sender = own_data.status(view).sender_to(member.name)
    replayed_lsn = member.replay_lsn if sender is None else sender.replay_lsn
    replay_lag = lag(view.server.lsn or Lsn(0), replayed_lsn or Lsn(0))
    return Blocker(Reason.LAG, f"has {show_bytes(replay_lag)} to replay") if replay_lag > MAX_REPLAY_LAG else None


def observe(view: View) -> Preferred:
    """Returns the preferred member, and since when it has been eligible without a break."""
    if not was_read(view):
        return Preferred()  # it is not known to be eligible without a break
    member = candidate(view) if view.server.phase is Phase.PRIMARY else None
    last = view.recall(Preferred)
    if member is None or blocker(view, member):
        return Preferred()
    return last if last.name == member.name else Preferred(member.name, view.now)


def why_not_now(view: ReadView) -> str | None:
    """Returns why the leader does not switch over to the preferred member now, or None if the cluster's state allows it."""
    member = candidate(view)
    since = view.recall(Preferred).since
    if member is None:
        return "no other member is preferred"
    if since is None:
        member_blocker = blocker(view, member)
        return f"{member.name} {member_blocker.text if member_blocker else 'has only just become eligible'}"
    waited = view.now - since
    needed = ELIGIBLE_FOR_TTLS * view.settings.ttl
    if waited < needed:
        return f"{member.name} has been eligible for {show_duration(waited)}, of {show_duration(needed)} to wait"
    if view.cluster.failover_request is not None:
        return "another request is open"
    if view.cluster.upgrade.keeper:  # a member still keeps the former major version, for the rollback of an upgrade
        return f"the cluster could not roll back to PostgreSQL {view.cluster.upgrade.former} then"
    if _was_chosen_by_operator(view):
        return f"an operator has chosen {view.me}"
    if _attempts_within_a_day(view) >= MAX_ATTEMPTS_A_DAY:
        return f"it was tried {MAX_ATTEMPTS_A_DAY} times within a day"
    return None


def _was_chosen_by_operator(view: ReadView) -> bool:
    """Returns whether an operator requested the last switchover, to this member. That choice wins over the tag."""
    events = view.cluster.event_history.events
    leader_changes = (EventKind.SWITCHOVER, EventKind.FAILOVER, EventKind.PROMOTION)
    last_change = next((event for event in reversed(events) if event.what in leader_changes), None)
    if last_change is None or last_change.what != EventKind.SWITCHOVER or last_change.by == REQUESTED_BY:
        return False
    was_named_as_candidate = last_change.rule == _REQUESTED_TAKEOVER_RULE
    return last_change.target == view.me and was_named_as_candidate


def _attempts_within_a_day(view: ReadView) -> int:
    """Returns how many switchovers the tag has requested within a day, fulfilled or not."""
    events = view.cluster.event_history.recent(view.wall, _DAY)
    return sum(event.by == REQUESTED_BY and event.what in (EventKind.SWITCHOVER, EventKind.UNFULFILLED) for event in events)
