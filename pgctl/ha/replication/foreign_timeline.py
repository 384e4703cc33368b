"""This module detects, from the DCS alone, that a standby is on a timeline which is not part of the cluster's history.

Such a timeline is called *foreign*. A standby gets onto one if it was promoted by hand, or once followed a history file in
the archive. It then has rows that the cluster never had.

While there is a leader, the leader's timeline history decides (`replication.divergence`). Without a leader, a member on a
foreign timeline does not take over, and no other member waits for it. These are the exceptions:

- A member that streamed its present timeline from the last leader has that leader's data, whatever `/history` says by then.
- A server that accepts writes already is not judged here. If no other member is the leader, the person who promoted it
  meant it to be the primary, and its timeline is added to `/history`.
- The agent stops a server that is promoted by hand while the leader lock or `/sync` names another member. If it was a
  synchronous standby, it has every acknowledged commit all the same, and may take over once the leader is gone.
- An operator has requested a failover to this member, and so accepts its data.

A *timeline claim* is the record in the DCS by which a member reserves the number of the next timeline before its promotion.

There are two known limits:

- If a foreign timeline has the number that an unfinished promotion has claimed, it is mistaken for that promotion's.
- If an agent starts while a standby cluster awaits its promotion, and the DCS lacks the remote primary's timeline, that
  timeline is mistaken for a foreign one.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import remote_primary, upstreams
from pgctl.ha.replication.progress import Progress
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.failover import data_assessment, ways_out
from pgctl.model.members.member import Role, Tags
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.timelines import TimelineHistory


class ForeignTimeline(NamedTuple):
    """Remembers the local timeline if it was higher than the cluster's newest.

    The next promotion claims a number above that timeline. A comparison with the cluster's newest timeline then no longer
    shows that the local one is foreign, so the agent must remember it.
    """

    timeline: int | None = None
    opened_here: int | None = None
    """The last timeline on which the agent has seen its server as a primary. No archive has led the server onto that one."""
    own_tags: Tags = Tags()
    """The member has these tags by its file or by a drain, without those that a foreign timeline forces."""


def observe(view: View) -> ForeignTimeline:
    """Remembers the local timeline if no leader has opened it. A standby that streams from a leader forgets it."""
    last = view.recall(ForeignTimeline)._replace(own_tags=view.host.tags)
    if not was_read(view) or view.server.timeline is None:
        return last
    can_be_judged = view.server.phase is Phase.STANDBY and not _timelines_come_from_remote(view)
    is_foreign = can_be_judged and not view.follows and _no_leader_opened_timeline(view)
    opened_here = view.server.timeline if view.server.phase is Phase.PRIMARY else last.opened_here
    return last._replace(timeline=view.server.timeline if is_foreign else None, opened_here=opened_here)


def ineligible_if_foreign(view: View) -> View:
    """If the local timeline is foreign, returns the view with this member ineligible and asking for an operator."""
    problem = evidence(view)
    if problem is None or not was_read(view):
        return view
    memory = view.memory._replace(needs_operator=f"its data {problem}; {way_out(view)}")
    return replace(view, host=view.host.with_recovery_tags(problem), memory=memory)


def way_out(view: ReadView) -> str:
    """Returns how an operator makes this member the primary despite its foreign timeline, and what that costs."""
    steps = f"run `{ways_out.command(view.scope, 'failover', '--candidate', view.me)}`"
    if view.recall(ForeignTimeline).own_tags.nofailover:
        steps = f"{ways_out.allow_promotion(view.cluster, view.me)}, and then {steps}"
    cost = "That loses all commits since its timeline left the cluster's"
    return f"if the cluster is to continue with the data of {view.me}, {steps}. {cost}"


def evidence(view: View) -> str | None:
    """Returns what shows that the local timeline is foreign, as words that follow "its data", or None if nothing does."""
    server = view.server
    if not was_read(view) or view.cluster.leader is not None:
        return None
    if _streamed_from_last_leader(view) or server.phase is not Phase.STANDBY or _timelines_come_from_remote(view):
        return None
    if _is_chosen_by_operator(view) or _was_promoted_with_every_commit(view):
        return None
    if _no_leader_opened_timeline(view):
        return f"is on timeline {server.timeline}, which this cluster never had"
    cluster_timelines = upstreams.known_timelines(view)
    if cluster_timelines is None or server.history is None or timelines.agree(server.history, cluster_timelines.history):
        return None
    return _describe_first_difference(server.history, cluster_timelines.history)


def _streamed_from_last_leader(view: View) -> bool:
    """Returns whether this member's key showed it streaming on its present timeline while there last was a leader."""
    own_keys = (member for member in view.recall(Vacancy).known_members if member.name == view.me)
    return any(key.timeline in (None, view.server.timeline) and key.replication_state == "streaming" for key in own_keys)


def _is_chosen_by_operator(view: ReadView) -> bool:
    request = view.cluster.failover_request
    return request is not None and not request.switchover and request.candidate == view.me


def _was_promoted_with_every_commit(view: ReadView) -> bool:
    """Returns whether the server was promoted by hand from the cluster's timeline, and has every acknowledged commit.

    A promotion keeps all WAL that was received. The leader has acknowledged nothing since, or `/sync` would no longer list
    this member. Votes cannot prove the same, because the later timeline would get them all.
    """
    cluster = view.cluster
    history = view.server.history
    cluster_timelines = upstreams.known_timelines(view)
    if history is None or not history.switches or cluster_timelines is None:
        return False
    promotion = history.switches[-1]
    has_streamed = view.recall(Progress).streamed_at is not None  # otherwise its data may be from a snapshot
    was_promoted_here = has_streamed and view.recall(ForeignTimeline).opened_here == view.server.timeline
    continues_cluster = promotion.timeline == cluster_timelines.newest and timelines.agree(
        history, cluster_timelines.history
    )
    is_sufficient = cluster.synchronous and cluster.sync.is_standby(view.me) and not cluster.sync.quorum
    # What the server has written as a primary must not hide that it lacks WAL which it had confirmed.
    at_promotion = PeerStatus(view.me, reachable=True, lsn=promotion.lsn, timeline=promotion.timeline)
    is_complete = not cluster.local_commits and not data_assessment.lost_wal_bytes(cluster, at_promotion)
    return was_promoted_here and continues_cluster and is_sufficient and is_complete


def _describe_first_difference(local_history: TimelineHistory, cluster_history: TimelineHistory) -> str:
    """Describes the first timeline that the two histories leave at different LSNs. There must be one."""
    cluster_switch_lsns = {switch.timeline: switch.lsn for switch in cluster_history.switches}
    comparable_switches = (switch for switch in local_history.switches if switch.timeline in cluster_switch_lsns)
    local_switch = next(switch for switch in comparable_switches if switch.lsn != cluster_switch_lsns[switch.timeline])
    cluster_lsn = cluster_switch_lsns[local_switch.timeline]
    both_lsns = f"at {lsns.show(local_switch.lsn)}, and the cluster at {lsns.show(cluster_lsn)}"
    return f"left timeline {local_switch.timeline} {both_lsns}"


def _timelines_come_from_remote(view: View) -> bool:
    """Returns whether new timelines come from a remote primary, so that the DCS cannot know all of them.

    That is so in a standby cluster. It is still so after `standby_cluster` has been removed from the settings, until the
    first promotion, so a former standby leader counts too.
    """
    vacancy = view.recall(Vacancy)
    former_leader_roles = (member.role for member in vacancy.known_members if member.name == vacancy.former_leader)
    return remote_primary.standby_cluster(view) is not None or Role.STANDBY_LEADER in former_leader_roles


def _no_leader_opened_timeline(view: ReadView) -> bool:
    """Returns whether it is certain that no leader of this cluster has opened the local timeline.

    That is so if it is higher than the cluster's newest timeline, or if it was higher before a claim skipped its number.
    """
    timeline = view.server.timeline or 0
    cluster_timelines = upstreams.known_timelines(view)
    newest = cluster_timelines.newest if cluster_timelines else upstreams.newest_timeline_by_claim(view)
    if newest is None or is_from_own_promotion(view, timeline):
        return False
    was_foreign_before = view.recall(ForeignTimeline).timeline == timeline
    was_skipped_by_claim = was_foreign_before and view.cluster.history.timeline < timeline < newest
    return timeline > newest or was_skipped_by_claim


def is_from_own_promotion(view: ReadView, timeline: int | None) -> bool:
    """Returns whether `timeline` comes from a promotion of this member that `/history` does not show yet.

    `timeline` may be higher than the claimed one, because PostgreSQL skips the numbers that the archive already has. But
    if the local history has left the claimed timeline or a higher one, `timeline` comes from a later promotion.
    """
    claim = view.cluster.timeline_claim
    history = view.server.history
    has_unrecorded_claim = claim.member == view.me and view.cluster.history.timeline < claim.timeline <= (timeline or 0)
    had_no_later_promotion = history is None or all(switch.timeline < claim.timeline for switch in history.switches)
    return has_unrecorded_claim and had_no_later_promotion
