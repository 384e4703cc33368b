"""Whether a standby's data has left the cluster's line of timelines, by what the DCS shows. Pure.

A standby that was promoted by hand, or that once followed a history in the archive, has rows that the cluster never had.
While there is a leader, its own history decides (`replication.divergence`). Without a leader, such a member counts as no
part of the cluster: it does not take over, and no other member waits for it. A member that streamed its present timeline
from the last leader has that leader's data, whatever `/history` says by then. A server that accepts writes already is
another matter: if no other member is the leader, the person who promoted it meant it to be the primary, and then `/history`
follows it.

Limits: a foreign timeline with the very number of an unfinished promotion's claim cannot be told from that promotion's.
An agent that starts while a standby cluster awaits its promotion takes a remote's timeline that the DCS lacks for foreign.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.replication import remote_primary, upstreams
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.ha.vacancy import Vacancy
from pgctl.model.members.member import Role
from pgctl.model.server.server_state import Phase
from pgctl.model.wal import lsns, timelines


class Foreign(NamedTuple):
    """The timeline here, if it was beyond the cluster's newest. A later claim skips its number, and does not adopt it."""

    timeline: int | None = None


def observe(view: View) -> Foreign:
    if not was_read(view) or view.server.timeline is None:
        return view.recall(Foreign)
    standby = view.server.phase is Phase.STANDBY and not _remote_opens_timelines(view)
    return Foreign(view.server.timeline if standby and not view.follows and _no_leader_opened_timeline(view) else None)


def ineligible_if_foreign(view: View) -> View:
    """The view of a member whose data is not the cluster's: with tags that make it ineligible."""
    problem = evidence(view)
    if problem is None:
        return view
    hint = "if the cluster is to continue with it all the same, promote the server by hand (pg_ctl promote)"
    said = view.memory._replace(needs_operator=f"its data {problem}; {hint}")
    return replace(view, host=view.host.with_recovery_tags(problem), memory=said)


def evidence(view: View) -> str | None:
    """What is wrong with its timelines, as the end of a sentence; None if nothing is known to be."""
    server = view.server
    if not was_read(view) or view.cluster.leader is not None:
        return None
    own = (
        each
        for each in view.recall(Vacancy).known_members
        if each.name == view.me and each.timeline in (None, server.timeline)
    )
    streamed = any(each.replication_state == "streaming" for each in own)
    if streamed or server.phase is not Phase.STANDBY or _remote_opens_timelines(view):
        return None
    if _no_leader_opened_timeline(view):
        return f"is on timeline {server.timeline}, which this cluster never had"
    known = upstreams.known_timelines(view)
    if known is None or server.history is None or timelines.agree(server.history, known.line):
        return None
    left = {switch.timeline: switch.lsn for switch in known.line.switches}
    other = next(switch for switch in server.history.switches if left.get(switch.timeline, switch.lsn) != switch.lsn)
    places = f"at {lsns.show(other.lsn)}, and the cluster at {lsns.show(left[other.timeline])}"
    return f"left timeline {other.timeline} {places}"


def _remote_opens_timelines(view: View) -> bool:
    """Then the DCS does not bound them. That ends with the first promotion, and not with the setting that asks for it."""
    last = view.recall(Vacancy)
    roles = (member.role for member in last.known_members if member.name == last.former_leader)
    return remote_primary.standby_cluster(view) is not None or Role.STANDBY_LEADER in roles


def _no_leader_opened_timeline(view: ReadView) -> bool:
    """Whether no leader can have opened the timeline here."""
    timeline, known = view.server.timeline or 0, upstreams.known_timelines(view)
    newest = known.newest if known else upstreams.newest_timeline_by_claim(view)
    if newest is None or is_from_own_promotion(view, timeline):
        return False
    skipped = view.recall(Foreign).timeline == timeline and view.cluster.history.timeline < timeline < newest
    return timeline > newest or skipped


def is_from_own_promotion(view: ReadView, timeline: int | None) -> bool:
    """Whether the timeline here is from this member's promotion, which `/history` does not show yet.

    A claim is only the lowest number that a promotion may get: PostgreSQL skips those that the archive has.
    """
    claim, history = view.cluster.timeline_claim, view.server.history
    unrecorded = claim.member == view.me and view.cluster.history.timeline < claim.timeline <= (timeline or 0)
    return unrecorded and (history is None or all(switch.timeline < claim.timeline for switch in history.switches))
