"""Chooses the synchronous standbys: it finds the eligible ones, ranks them, and takes as many as are wanted. Pure.

Where members have sites, each commit should have a copy outside the primary's site. In priority mode every chosen standby
confirms each commit, so it is enough that standbys in other sites rank first. In quorum mode `ANY k` is satisfied by the
k fastest, which usually are the primary's neighbours. So at most k - 1 neighbours are chosen, and then any k standbys
include one in another site. If the primary's site is lost, n - k + 1 of the n chosen standbys are left, which is just
enough for an election. The setting `synchronous_cross_site` replaces that choice by one of `model.failover.cross_site`.

The result is the *goal*: the standbys to publish in `/sync` (the *voters*), and those for synchronous_standby_names.
`planner` finds safe steps to any goal. A *neighbour* is a standby that is not known to be in another site than the primary.
A standby is *proven* once it has flushed every commit that was acknowledged before it became synchronous.

Only its walsender shows whether a standby confirms commits. One that does not report to the DCS could not take over, so it
is the last choice: it gives way to any other standby, and without one it keeps the second copy.

Names are compared without regard to case here, and are spelt as their members spell them.
"""

from collections.abc import Sequence
from typing import NamedTuple

from pgctl.ha.sync import evidence, host_loss, planner, slow
from pgctl.ha.sync.evidence import SyncEvidence
from pgctl.ha.sync.planner import Goal, Names, PublishedVoters, RequiredStandbys
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.failover import cross_site, election, sites, sync_candidate, sync_eligibility
from pgctl.model.members.member import Member, State
from pgctl.model.server.server_state import WalSender
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored.membership import SILENT
from pgctl.model.stored.sync import PLACEHOLDER, parse_sync_names
from pgctl.model.wal.lsns import Lsn, lag

RECONNECT_WITHIN = 3.0
"""After a start of the primary, its synchronous standbys have so many seconds to connect before commits stop waiting.

They try every second. Without them only this member could be the leader, and would have the latest commits alone.
"""

_EXPECTED_WITHIN = 5.0
"""The other standbys usually connect within so many seconds after a promotion."""

_SYNC_STATE_RANK = {"sync": 0, "quorum": 0, "potential": 1}
"""This ranks pg_stat_replication.sync_state, so that the standbys that are synchronous already come first."""


class AddedCandidate(NamedTuple):
    """This standby is synchronous only for a switchover. If the switchover fails, it does not displace the usual one."""

    name: str | None = None


class UnreachableStandbys(NamedTuple):
    """The request with this revision has lacked the answers of these synchronous standbys."""

    revision: int = 0
    names: frozenset[str] = frozenset()


class Standby(NamedTuple):
    """This member streams from the primary through `sender`, and has confirmed the WAL up to `position`."""

    member: Member
    sender: WalSender
    position: Lsn


def observe(view: View) -> AddedCandidate:
    """Remembers the candidate for as long as its request is open, or PostgreSQL or `/sync` still has its name."""
    remembered = view.recall(AddedCandidate)
    if not was_read(view):
        return remembered
    cluster = view.cluster
    request = cluster.failover_request
    if view.leads and request is not None and sync_candidate.is_pending(cluster, request):
        return AddedCandidate(request.candidate)
    named = evidence.member_spellings(view, (*cluster.sync.standbys, *parse_sync_names(view.server.sync_names).names))
    is_still_extra = remembered.name in named and len(named) > view.settings.synchronous_node_count
    return remembered if view.leads and is_still_extra else AddedCandidate()


def unreachable_standbys(view: ReadView) -> frozenset[str]:
    """Returns the synchronous standbys that the open request has to do without."""
    revision, names = view.recall(UnreachableStandbys)
    return names if revision == view.cluster.revision("failover") else frozenset()


def quorum_mode(view: View) -> bool:
    """Returns whether any `synchronous_node_count` of the chosen standbys may confirm a commit."""
    return view.settings.synchronous_mode is SyncMode.QUORUM


def goal(view: ReadView, published: PublishedVoters) -> Goal:
    """Returns what `/sync` and PostgreSQL should say."""
    if returning(view, published):  # nothing changes while the published standbys reconnect after a start
        return Goal(published, planner.required_for(published))
    chosen = frozenset(chosen_names(view))
    if not chosen and view.settings.synchronous_mode_strict:
        return _goal_without_standby(view, published)
    return planner.goal_for(chosen, _confirmations_needed(view, chosen), quorum=quorum_mode(view))


def _confirmations_needed(view: ReadView, chosen: Names) -> int:
    """Returns how many of the chosen standbys must confirm a commit in quorum mode.

    That is usually `synchronous_node_count`. But a neighbour that is added for a switchover could let the neighbours confirm
    a commit alone, without a copy in another site. Commits then wait for one standby more than there are neighbours.
    """
    node_count = view.settings.synchronous_node_count
    remote = {member.name for member in view.cluster.members if member.name in chosen and _is_remote(view, member)}
    if not remote or not quorum_mode(view):
        return node_count
    usual_neighbours = set(_usual_standbys(view)) - remote
    if len(usual_neighbours) >= node_count:  # they can confirm a commit alone anyway, so there is no remote copy to preserve
        return node_count
    chosen_neighbours = chosen - remote
    return max(node_count, len(chosen_neighbours) + 1)


def _is_remote(view: View, member: Member) -> bool:
    """Returns whether the member is known to be in another site than this primary."""
    return sites.differ(view.host.site, member.site)


def _site_allows(view: View, member: Member) -> bool:
    """Returns whether the member's site lets it be synchronous. One without a key was chosen while its site was known."""
    return member.state == SILENT or cross_site.allows(view.settings.synchronous_cross_site, view.host.site, member.site)


def _goal_without_standby(view: ReadView, published: PublishedVoters) -> Goal:
    """Keeps the published standbys, so that commits wait for them in strict mode.

    A member is taken out if an operator has asked the leader to forget it, or if its site rules it out.
    """
    ruled_out = (member.name for member in view.cluster.members if not _site_allows(view, member))
    unwanted = {name.lower() for name in (*view.forgotten, *ruled_out)}
    remaining = frozenset(name for name in published.voters if name.lower() not in unwanted)
    if remaining != published.voters:
        confirmations = len(published.voters) - published.quorum
        published = planner.goal_for(remaining, confirmations, quorum=published.quorum > 0).published
    return Goal(published, never_empty(planner.required_for(published)))


def returning(view: ReadView, published: PublishedVoters) -> Names:
    """Returns the published standbys that may run, and still have time to connect to a primary that has just started."""
    started_at = view.recall(SyncEvidence).run_since
    if started_at is None or view.now - started_at >= RECONNECT_WITHIN:
        return planner.NONE
    members = sync_eligibility.possible_standbys(view.cluster, view.forgotten)
    running = {member.name for member in members if _may_run_as_synchronous(member)}
    # A walsender streams before its standby has sent a position, and without one that standby cannot be chosen.
    senders = evidence.streaming(view)
    connected = {name for name, sender in senders.items() if evidence.position(view, sender) is not None}
    return (published.voters & running) - connected


def _may_run_as_synchronous(member: Member) -> bool:
    return member.state in (State.RUNNING, SILENT) and sync_eligibility.may_be_synchronous(member)


def never_empty(names: RequiredStandbys) -> RequiredStandbys:
    """Returns names for strict mode, in which commits wait even if there is no standby to wait for."""
    return names if names.names else RequiredStandbys(frozenset({PLACEHOLDER}), 1)


def chosen_names(view: ReadView) -> tuple[str, ...]:
    """Returns the usual standbys, stand-ins for those whose hosts are silent, and the candidate of a switchover."""
    usual = _without_unreachable_voters(view, _usual_standbys(view))
    return tuple(dict.fromkeys((*usual, *_stand_ins(view, usual), *_switchover_candidate(view))))


def _without_unreachable_voters(view: ReadView, usual: tuple[str, ...]) -> tuple[str, ...]:
    """Leaves out the quorum standbys whose votes a switchover cannot get, as far as `synchronous_node_count` remain.

    Then either all voters answer, or commits wait for each of them, so that a candidate needs no vote.
    """
    unreachable = [name for name in reversed(usual) if name in unreachable_standbys(view)]
    spare_count = max(0, len(usual) - view.settings.synchronous_node_count)
    return tuple(name for name in usual if name not in unreachable[:spare_count])


def _stand_ins(view: ReadView, usual: tuple[str, ...]) -> tuple[str, ...]:
    """Returns one more standby for each usual one whose host is suspected, so that it is proven when that host is lost.

    The same gives a candidate to a leader that must hand over, and does not reach the agent of its synchronous standby.
    """
    suspected = host_loss.suspected(view) | unreachable_standbys(view)
    if quorum_mode(view) or suspected.isdisjoint(usual):
        return ()
    others = [member.name for member in _ranked_members(view) if member.name not in (*usual, *suspected)]
    return tuple(others[: len(suspected.intersection(usual))])


def expected(view: ReadView) -> bool:
    """Returns whether a primary that has just begun to commit alone may get a synchronous standby at any moment."""
    promoted_at = view.recall(SyncEvidence).role_since
    if view.cluster.sync.standbys or promoted_at is None or view.since(promoted_at) >= _EXPECTED_WITHIN:
        return False
    others = (member for member in view.cluster.members if member.name != view.me)
    return any(_may_run_as_synchronous(member) and _site_allows(view, member) for member in others)


def _switchover_candidate(view: ReadView) -> tuple[str, ...]:
    """Returns the candidate of a switchover that is due, or will be before the leader has had the time to prove it.

    The candidate is added and replaces no standby, so the cluster can fail over whatever becomes of the request. Commits
    will wait for it, so it must be prompt and must have caught up.
    """
    request = view.cluster.failover_request
    candidate = sync_candidate.requested_standby(view.cluster, request)
    if request is None or candidate is None:
        return ()
    due_in = request.scheduled_at.timestamp() - view.wall if request.scheduled_at else 0.0
    if due_in > view.settings.loop_wait + election.CATCH_UP_WITHIN:
        return ()
    standby = next((standby for standby in eligible(view) if standby.member.name == candidate.name), None)
    if standby is None or candidate.tags.nofailover or candidate.name in slow.overdue(view):
        return ()
    is_synchronous_already = standby.sender.sync_priority > 0
    has_caught_up = lag(view.server.lsn or Lsn(0), standby.position) <= view.settings.maximum_lag_on_failover
    return (candidate.name,) if is_synchronous_already or has_caught_up else ()


def _usual_standbys(view: ReadView) -> tuple[str, ...]:
    """Returns the standbys that are synchronous while no host is suspected and no switchover is requested."""
    ranked = _ranked_members(view)
    chosen = _choose_for_quorum(view, ranked) if quorum_mode(view) else ranked[: view.settings.synchronous_node_count]
    return tuple(member.name for member in chosen)


def _ranked_members(view: ReadView) -> list[Member]:
    """Returns the eligible standbys that their sites and their lag allow, the best first."""
    standbys = [standby for standby in eligible(view) if _site_allows(view, standby.member)]
    if (mode := view.settings.synchronous_cross_site) is not None:
        site_ranks = cross_site.sort_keys(mode, view.host.site, [standby.member.site for standby in standbys])
        site_rank_by_name = {standby.member.name: rank for standby, rank in zip(standbys, site_ranks, strict=True)}
        standbys.sort(key=lambda standby: (_health_rank(view, standby.member), site_rank_by_name[standby.member.name]))
    return _within_allowed_lag(view, standbys)


def _choose_for_quorum(view: ReadView, ranked: Sequence[Member]) -> list[Member]:
    """Returns the standbys that would make a good primary, and are in the right sites.

    The others are a reserve. They are taken only to reach `synchronous_node_count`, or to stand in for slow standbys.
    """
    node_count = view.settings.synchronous_node_count
    reporting = (member for member in ranked if _reports(view, member))
    promotable = [member for member in reporting if not (member.tags.nofailover or member.replay_hangs or member.hazard)]
    preferred = _in_right_sites(view, promotable)
    reserve = [member for member in ranked if member not in preferred]
    slow_names = slow.standbys(view)
    prompt_preferred_count = sum(member.name not in slow_names for member in preferred)
    prompt_reserve_count = sum(member.name not in slow_names for member in reserve)
    needed_for_node_count = node_count - len(preferred)
    needed_for_slow_standbys = min(node_count - prompt_preferred_count, prompt_reserve_count)
    return preferred + reserve[: max(0, needed_for_node_count, needed_for_slow_standbys)]


def _in_right_sites(view: ReadView, members: list[Member]) -> list[Member]:
    """Returns the `members` whose sites make them the first choice in quorum mode.

    By default these are all members in other sites, and one neighbour fewer than could confirm a commit alone.
    """
    if (mode := view.settings.synchronous_cross_site) is not None:
        return [member for member in members if cross_site.is_first_choice(mode, view.host.site, member.site)]
    remote = [member for member in members if _is_remote(view, member)]
    neighbours = [member for member in members if member not in remote]
    if not remote:
        return neighbours
    return remote + neighbours[: view.settings.synchronous_node_count - 1]


def eligible(view: ReadView) -> list[Standby]:
    """Returns the standbys that could be synchronous now, the best first. `synchronous_cross_site` is not yet applied."""
    senders = evidence.streaming(view)
    standbys = []
    for member in sync_eligibility.possible_standbys(view.cluster, view.forgotten):
        sender = senders.get(member.name)
        position = None if sender is None else evidence.position(view, sender)
        if sender is not None and position is not None and _can_confirm(view, member, position):
            standbys.append(Standby(member, sender, position))
    return sorted(standbys, key=lambda standby: _sort_key(view, standby))


def _can_confirm(view: ReadView, member: Member, position: Lsn) -> bool:
    """Returns whether commits may wait for this member, which has a walsender on the primary."""
    if member.name == view.me or not _may_run_as_synchronous(member):
        return False
    # If the primary cannot be asked, the walsender may be long gone. Then the standby must say itself that it streams.
    if view.server.problem and member.replication_state != "streaming":
        return False
    return not (
        _would_hold_up_commits(view, member, position) or member.name in slow.stalled(view) or _should_cascade(view, member)
    )


def _sort_key(view: ReadView, standby: Standby) -> tuple[int | str, ...]:
    """Returns the key by which the best standby sorts first. The first criterion matters most, and False is better."""
    member = standby.member
    is_neighbour_by_default_rule = view.settings.synchronous_cross_site is None and not _is_remote(view, member)
    is_only_for_switchover = member.name == view.recall(AddedCandidate).name
    return (
        *_health_rank(view, member),
        member.tags.nofailover,
        bool(member.hazard),  # something other than its WAL would make it a bad primary
        is_neighbour_by_default_rule,
        -member.tags.sync_priority,
        -member.tags.failover_priority,  # only a synchronous standby is promoted
        is_only_for_switchover,
        _SYNC_STATE_RANK.get(standby.sender.sync_state, 2),  # those that PostgreSQL waits for already stay
        not view.cluster.sync.is_standby(member.name),  # and so do those that `/sync` lists
        -standby.position,
        member.name,
    )


def _health_rank(view: ReadView, member: Member) -> tuple[bool, ...]:
    """Returns a sort key: the standby does not report, it is slow now, its replay hangs, and it was slow lately."""
    name = member.name
    return not _reports(view, member), name in slow.overdue(view), member.replay_hangs, name in slow.standbys(view)


def _reports(view: View, member: Member) -> bool:
    return member.state != SILENT and member.name not in view.unreported


def _would_hold_up_commits(view: View, member: Member, position: Lsn) -> bool:
    """Returns whether commits would wait for a standby that does not answer its own agent, or for a replay that hangs.

    A standby that has all WAL delays no commit, and may only be slow to answer.
    """
    does_not_answer = member.state != SILENT and member.xlog_location is None
    never_applies = member.replay_hangs and view.server.synchronous_commit == "remote_apply"
    return (does_not_answer or never_applies) and position < (view.server.lsn or 0)


def _within_allowed_lag(view: View, standbys: Sequence[Standby]) -> list[Member]:
    """Returns the members that are not too far behind the best standby, or behind the primary if there is only one."""
    allowed_lag = view.settings.maximum_lag_on_syncnode
    if allowed_lag <= 0 or not standbys:
        return [standby.member for standby in standbys]
    reference = max(standby.position for standby in standbys)
    if len(standbys) == 1:
        reference = view.server.lsn or reference
    return [standby.member for standby in standbys if lag(reference, standby.position) <= allowed_lag]


def _should_cascade(view: ReadView, member: Member) -> bool:
    """Returns whether the member should stream from another standby, which is fed by this primary."""
    seen: set[str] = set()
    source = member.tags.replicatefrom
    while source and source != view.me and source not in seen:
        upstream = view.cluster.member(source)
        if upstream is not None and upstream.drained:
            return False  # a drained member relays no WAL, so its followers stream from the leader
        if source in evidence.streaming(view):
            return True
        seen.add(source)
        source = upstream.tags.replicatefrom if upstream else None
    return False
