"""This module detects, from the DCS alone, that a standby is on a timeline which is not part of the cluster's history.

A standby that was promoted by hand, or that once followed a history in the archive, has rows that the cluster never had.
While there is a leader, its own history decides (`replication.divergence`). Without a leader, such a member counts as no
part of the cluster: it does not take over, and no other member waits for it. A member that streamed its present timeline
from the last leader has that leader's data, whatever `/history` says by then. A server that accepts writes already is
another matter: if no other member is the leader, the person who promoted it meant it to be the primary, and then `/history`
follows it.

There are two known limits:

- If a foreign timeline has the number that an unfinished promotion has claimed, it is mistaken for that promotion's.
- If an agent starts while a standby cluster awaits its promotion, and the DCS lacks the remote primary's timeline, that
  timeline is mistaken for a foreign one.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.replication import remote_primary, upstreams
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.ha.vacancy import Vacancy
from pgctl.model.members.member import Role
from pgctl.model.server.server_state import Phase
from pgctl.model.wal import lsns, timelines


class ForeignTimeline(NamedTuple):
    """Remembers the local timeline if it was higher than the cluster's newest.

    A later claim skips that number. The timeline is then no longer the highest, but it is still foreign.
    """

    timeline: int | None = None


def observe(view: View) -> ForeignTimeline:
    if not was_read(view) or view.server.timeline is None:
        return view.recall(ForeignTimeline)
    can_be_judged = view.server.phase is Phase.STANDBY and not _timelines_come_from_remote(view)
    is_foreign = can_be_judged and not view.follows and _no_leader_opened_timeline(view)
    return ForeignTimeline(view.server.timeline if is_foreign else None)


def ineligible_if_foreign(view: View) -> View:
    """If the local timeline is foreign, returns the view with this member ineligible and asking for an operator."""
    problem = evidence(view)
    if problem is None:
        return view
    hint = "if the cluster is to continue with it all the same, promote the server by hand (pg_ctl promote)"
    memory = view.memory._replace(needs_operator=f"its data {problem}; {hint}")
    return replace(view, host=view.host.with_recovery_tags(problem), memory=memory)


def evidence(view: View) -> str | None:
    """Returns what shows that the local timeline is foreign, as words that follow "its data", or None if nothing does."""
    server = view.server
    if not was_read(view) or view.cluster.leader is not None:
        return None
    own_keys = (
        each
        for each in view.recall(Vacancy).known_members
        if each.name == view.me and each.timeline in (None, server.timeline)
    )
    streamed_from_last_leader = any(each.replication_state == "streaming" for each in own_keys)
    if streamed_from_last_leader or server.phase is not Phase.STANDBY or _timelines_come_from_remote(view):
        return None
    if _no_leader_opened_timeline(view):
        return f"is on timeline {server.timeline}, which this cluster never had"
    known = upstreams.known_timelines(view)
    if known is None or server.history is None or timelines.agree(server.history, known.history):
        return None
    cluster_switch_points = {switch.timeline: switch.lsn for switch in known.history.switches}
    differing = next(
        switch for switch in server.history.switches if cluster_switch_points.get(switch.timeline, switch.lsn) != switch.lsn
    )
    places = f"at {lsns.show(differing.lsn)}, and the cluster at {lsns.show(cluster_switch_points[differing.timeline])}"
    return f"left timeline {differing.timeline} {places}"


def _timelines_come_from_remote(view: View) -> bool:
    """Returns whether new timelines come from a remote primary, so that the DCS cannot know all of them.

    That lasts until the standby cluster's first promotion, and does not end with the change of settings that asks for it.
    """
    vacancy = view.recall(Vacancy)
    former_leader_roles = (member.role for member in vacancy.known_members if member.name == vacancy.former_leader)
    return remote_primary.standby_cluster(view) is not None or Role.STANDBY_LEADER in former_leader_roles


def _no_leader_opened_timeline(view: ReadView) -> bool:
    """Returns whether it is certain that no leader of this cluster has opened the local timeline."""
    timeline = view.server.timeline or 0
    known = upstreams.known_timelines(view)
    newest = known.newest if known else upstreams.newest_timeline_by_claim(view)
    if newest is None or is_from_own_promotion(view, timeline):
        return False
    was_skipped_by_claim = (
        view.recall(ForeignTimeline).timeline == timeline and view.cluster.history.timeline < timeline < newest
    )
    return timeline > newest or was_skipped_by_claim


def is_from_own_promotion(view: ReadView, timeline: int | None) -> bool:
    """Returns whether `timeline` comes from a promotion of this member that `/history` does not show yet.

    A claim is only the lowest number that a promotion may get: PostgreSQL skips those that the archive has.
    """
    claim = view.cluster.timeline_claim
    history = view.server.history
    has_unrecorded_claim = claim.member == view.me and view.cluster.history.timeline < claim.timeline <= (timeline or 0)
    return has_unrecorded_claim and (history is None or all(switch.timeline < claim.timeline for switch in history.switches))
