"""Which standbys should be synchronous: which are eligible, in which order, how many. Pure.

Names compare without case here, and are spelt as their members spell them.
"""

from typing import NamedTuple

from pgctl.ha.sync import evidence, host_loss, planner, slow
from pgctl.ha.sync.evidence import SyncEvidence
from pgctl.ha.sync.planner import Goal, Names, PublishedVoters, RequiredStandbys
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model import election, sync_candidate
from pgctl.model.lsn import Lsn, lag
from pgctl.model.member import Member, State
from pgctl.model.server import WalSender
from pgctl.model.settings import SyncMode
from pgctl.model.sync import PLACEHOLDER, parse_sync_names

RETURN = 3.0
"""Seconds that synchronous standbys have to connect again after a start of the primary, before commits continue without
them.

They try every second. Without them only this member could be the leader, and would have the latest commits alone.
"""

_EXPECTED_WITHIN = 5.0
"""Seconds after a promotion within which the other standbys usually connect."""

_RANK = {"sync": 0, "quorum": 0, "potential": 1}
"""pg_stat_replication.sync_state → rank: standbys that are synchronous already come first."""


class AddedCandidate(NamedTuple):
    """Names the standby that is synchronous only for a switchover. If that fails, it does not displace the usual one."""

    name: str | None = None


def observe(view: View) -> AddedCandidate:
    """It is remembered for as long as the request is open, or PostgreSQL or `/sync` has its name."""
    last = view.recall(AddedCandidate)
    if not was_read(view):
        return last
    cluster, request = view.cluster, view.cluster.failover_request
    if view.leads and request is not None and sync_candidate.pending(cluster, request):
        return AddedCandidate(request.candidate)
    named = evidence.member_spellings(view, (*cluster.sync.standbys, *parse_sync_names(view.server.sync_names).names))
    beside_usual = last.name in named and len(named) > view.settings.synchronous_node_count
    return last if view.leads and beside_usual else AddedCandidate()


def quorum_mode(view: View) -> bool:
    return view.settings.synchronous_mode is SyncMode.QUORUM


def goal(view: ReadView, published: PublishedVoters) -> Goal:
    """What `/sync` and PostgreSQL should say.

    In strict mode without a standby it stays as published, and commits wait; but not for a member that is to be forgotten,
    as it will never confirm one.
    """
    if returning(view, published):
        return Goal(published, planner.required_for(published))
    chosen = frozenset(chosen_names(view))
    if chosen or not view.settings.synchronous_mode_strict:
        return planner.goal_for(chosen, view.settings.synchronous_node_count, quorum=quorum_mode(view))
    gone = {name.lower() for name in view.forgotten}
    left = frozenset(name for name in published.voters if name.lower() not in gone)
    if left != published.voters:
        published = planner.goal_for(left, len(published.voters) - published.quorum, quorum=published.quorum > 0).published
    return Goal(published, never_empty(planner.required_for(published)))


def returning(view: ReadView, published: PublishedVoters) -> Names:
    """Published standbys that run, and still have time to connect to a primary that has just started."""
    since = view.recall(SyncEvidence).run_since
    if since is None or view.now - since >= RETURN:
        return planner.NONE
    run = {member.name for member in view.cluster.members if member.state == State.RUNNING and not member.tags.nosync}
    return (published.voters & run) - evidence.streaming(view).keys()


def never_empty(names: RequiredStandbys) -> RequiredStandbys:
    """In strict mode the names are never empty: without a standby commits wait."""
    return names if names.names else RequiredStandbys(frozenset({PLACEHOLDER}), 1)


def chosen_names(view: ReadView) -> tuple[str, ...]:
    """The desired names: the usual ones, stand-ins for those whose hosts are silent, and the candidate of a switchover."""
    usual = _usual(view)
    return tuple(dict.fromkeys((*usual, *_stand_ins(view, usual), *_for_switchover(view))))


def _stand_ins(view: ReadView, usual: tuple[str, ...]) -> tuple[str, ...]:
    """The next standbys in line, one for each usual one that is suspected. They are proven by the time that it is lost."""
    suspected = host_loss.suspected(view)
    if quorum_mode(view) or suspected.isdisjoint(usual):
        return ()
    others = (member.name for member, _ in _near_enough(view, eligible(view)) if member.name not in (*usual, *suspected))
    return tuple(others)[: len(suspected.intersection(usual))]


def expected(view: ReadView) -> bool:
    """Whether a primary that has just begun to commit alone may get its first synchronous standby at any moment."""
    if view.cluster.sync.standbys or view.since(view.recall(SyncEvidence).role_since) >= _EXPECTED_WITHIN:
        return False
    others = (member for member in view.cluster.members if member.name != view.me and not member.tags.nosync)
    return view.recall(SyncEvidence).role_since is not None and any(member.state == State.RUNNING for member in others)


def _for_switchover(view: ReadView) -> tuple[str, ...]:
    """The candidate of a switchover that is due, or will be before the leader has had a cycle and the time to prove it.

    It is added, and replaces none: the cluster keeps its failover candidates whatever becomes of the request. Commits will
    wait for it, so it must be prompt, and have caught up.
    """
    request = view.cluster.failover_request
    named, at = sync_candidate.named(view.cluster, request), request.scheduled_at if request else None
    if named is None or (at is not None and at.timestamp() - view.wall > view.settings.loop_wait + election.CATCH_UP_WITHIN):
        return ()
    sender = next((sender for member, sender in eligible(view) if member.name == named.name), None)
    if sender is None or named.tags.nofailover or named.name in slow.overdue(view):
        return ()
    behind = lag(view.server.lsn or Lsn(0), evidence.position(view, sender) or Lsn(0))
    return (named.name,) if sender.sync_priority > 0 or behind <= view.settings.maximum_lag_on_failover else ()


def _usual(view: ReadView) -> tuple[str, ...]:
    """Priority mode: the best `synchronous_node_count`. Quorum mode: all, and those that cannot or should not be promoted
    only to fill up, or to stand in for slow ones.
    """
    wanted = view.settings.synchronous_node_count
    found = _near_enough(view, eligible(view))
    if not quorum_mode(view):
        return tuple(member.name for member, _ in found[:wanted])
    first = [member for member, _ in found if not (member.tags.nofailover or member.replay_hangs or member.hazard)]
    more = [member for member, _ in found if member not in first]
    slower = slow.standbys(view)
    prompt = sum(member.name not in slower for member in first)
    enough = max(wanted - len(first), min(wanted - prompt, sum(member.name not in slower for member in more)))
    return tuple(member.name for member in (*first, *more[: max(0, enough)]))


def eligible(view: ReadView) -> list[tuple[Member, WalSender]]:
    """Members that may be synchronous with their walsender, the best first."""
    listed, stalled = view.cluster.sync, slow.stalled(view)
    found = [
        (member, sender)
        for member in view.cluster.members
        if (sender := evidence.streaming(view).get(member.name)) is not None
        and member.name != view.me
        and member.state == State.RUNNING
        and not member.tags.nosync
        and (not view.server.problem or member.replication_state == "streaming")  # else the walsender may be long gone
        and (position := evidence.position(view, sender)) is not None
        and not _hangs(view, member, position)
        and member.name not in stalled
        and not _cascades(view, member)
    ]
    overdue, slower = slow.overdue(view), slow.standbys(view)
    found.sort(
        key=lambda one: (
            one[0].name in overdue,  # present evidence ranks above remembered evidence
            one[0].replay_hangs,
            one[0].name in slower,
            one[0].tags.nofailover,
            bool(one[0].hazard),
            -one[0].tags.sync_priority,
            one[0].name == view.recall(AddedCandidate).name,
            _RANK.get(one[1].sync_state, 2),
            not listed.is_standby(one[0].name),
            -(evidence.position(view, one[1]) or 0),
            one[0].name,
        )
    )
    return found


def _hangs(view: View, member: Member, position: Lsn) -> bool:
    """Whether commits would wait for a standby that does not answer its own agent, or for a replay that hangs.

    The key of the former says `running`, without a position. A standby that has all WAL delays no commit, and may only
    be slow to answer.
    """
    never_applies = member.replay_hangs and view.server.synchronous_commit == "remote_apply"
    return (member.xlog_location is None or never_applies) and position < (view.server.lsn or 0)


def _near_enough(view: View, found: list[tuple[Member, WalSender]]) -> list[tuple[Member, WalSender]]:
    """The standbys that are not too far behind the best of them, or behind the primary if there is only one."""
    most = view.settings.maximum_lag_on_syncnode
    if most <= 0 or not found:
        return found
    best = max(evidence.position(view, sender) or 0 for _, sender in found)
    best = (view.server.lsn or best) if len(found) == 1 else best
    return [
        (member, sender) for member, sender in found if lag(Lsn(best), evidence.position(view, sender) or Lsn(0)) <= most
    ]


def _cascades(view: ReadView, member: Member) -> bool:
    """Whether the member should stream from another one, which streams from here directly or through others."""
    seen: set[str] = set()
    source = member.tags.replicatefrom
    while source and source != view.me and source not in seen:
        if source in evidence.streaming(view):
            return True
        seen.add(source)
        upstream = view.cluster.member(source)
        source = upstream.tags.replicatefrom if upstream else None
    return False
