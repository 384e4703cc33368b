"""This module is a member's side of the election: whom it asks, whether it may take over, and who goes first.

`model.failover.failover_outcome` holds the election, and has its proof. This module adds what only the member itself knows,
and how long it waits. It does no I/O.

A *blocker* is a reason why a member may not take over. A *rival* is a member that should take over before this one. The
*vacancy* is the time for which there has been no leader.

With synchronous replication the winner has every acknowledged commit, so a rival with still more WAL gets only a moment to
go first. The leader that `/sync` names gives it two TTLs, since an agent that has just started may have to wait one TTL
before it acquires the lock. With asynchronous replication a rival has until a TTL after the deadline for doubts.
"""

from dataclasses import replace

from pgctl.ha.failover import crash_recovery, failover_requests, serving
from pgctl.ha.lease import failsafe
from pgctl.ha.remembered import emptied_dcs, vacancy
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import foreign_timeline, own_data, remote_primary
from pgctl.ha.replication.progress import Progress
from pgctl.ha.slots import logical_slots
from pgctl.ha.types.derived import derived
from pgctl.ha.types.view import ReadView, View
from pgctl.model.failover import data_assessment, election, failover_outcome
from pgctl.model.failover.election import Assume, Blocker, Election, Reason
from pgctl.model.failover.failover_outcome import Standing
from pgctl.model.members.member import Member
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.wal.confirmed import ConfirmedWal
from pgctl.primitives.units import show_duration

RIVAL_GRACE = 3.0
"""Seconds that a member with more WAL has to acquire the leader lock, if this one has every synchronous commit too."""
NOTICE_GRACE = 1.0
"""Seconds that a reachable member has to notice that the leader is gone. After them its last known position counts."""
BACKOFF_FIRST_PROBE = 0.6
"""`primary_race_backoff` waits at least this many seconds, because it takes a second probe to see whether WAL arrives."""
BACKOFF_WITHOUT_WAL = 1.5
"""Seconds without any WAL after which the old primary counts as gone."""


# --- whom to ask ------------------------------------------------------------------------------------------------------


def electorate(view: ReadView) -> tuple[tuple[str, str], ...]:
    """Returns the name and API URL of each other member to ask in an election.

    The members come from the last view that had a leader, from this view, and from `/failsafe`.
    """
    members_by_name = {member.name: member for member in view.recall(Vacancy).known_members}
    members_by_name.update({member.name: member for member in view.cluster.members})
    # A leader that lacks the DCS has not noticed if failsafe mode was turned off, so the list counts then too.
    failsafe_members = view.cluster.failsafe or {}
    is_unlisted = view.me not in failsafe_members
    urls = dict(failsafe_members if is_unlisted else view.cluster.failsafe_members)
    urls |= {name: member.api_url for name, member in members_by_name.items() if member.api_url}
    not_asked: set[str] = {name for name, member in members_by_name.items() if not _must_be_asked(view, member)}
    not_asked -= bystanders(view)
    if is_unlisted:  # such a leader does not ask this member for a promise
        not_asked -= set(failsafe_members)
    return tuple((name, url) for name, url in sorted(urls.items()) if name != view.me and name not in not_asked)


def bystanders(view: ReadView) -> frozenset[str]:
    """Returns the members that an election asks only for WAL which it could do without. It does not wait for them."""
    members = {member.name: member for member in (*view.recall(Vacancy).known_members, *view.cluster.members)}.values()
    may_donate = (member for member in members if view.cluster.leader is None and _may_donate_wal(view, member))
    return frozenset(member.name for member in may_donate if not _must_be_asked(view, member))


def _must_be_asked(view: ReadView, member: Member) -> bool:
    """Returns whether the election needs that member's answer.

    With synchronous replication it needs only the members in `/sync`, unless there is still a leader, a request names the
    member, or the data here is in doubt. Any member may then have more WAL, or know that some is missing here.
    """
    request = view.cluster.failover_request
    is_requested = request is not None and request.candidate == member.name
    is_requested_after_pitr = is_requested and request is not None and request.restored_to
    if is_requested_after_pitr:  # after a point-in-time recovery the candidate is asked despite its tag nofailover
        return True
    if member.name == view.recall(Vacancy).former_leader and view.cluster.leader is None:  # for `succession`
        return True
    # A leader in failsafe mode cannot read a request to hand over, so this member judges all candidates on its behalf.
    if failsafe.leader_to_ask(view) is not None:
        return True
    if not view.cluster.synchronous:
        # Any possible candidate is asked. A member tagged nofailover matters only for its WAL, or for its vote after the DCS
        # has lost `/sync`.
        return not member.tags.nofailover or _may_donate_wal(view, member) or bool(emptied_dcs.remembered_voters(view))
    may_be_candidate = not member.tags.nofailover and (view.cluster.leader is not None or is_requested)
    own_data_in_doubt = bool(view.server.to_recover) or own_data.has_lost_own_wal(view) or own_data.is_unverified(view)
    may_know_more = own_data_in_doubt and not view.cluster.upgrade.is_upgrade_subscriber(member.name)
    return view.cluster.sync.lists(member.name) or may_be_candidate or may_know_more


def _may_donate_wal(view: ReadView, member: Member) -> bool:
    """Returns whether a candidate might fetch WAL from that member, which may not be promoted itself (`catch_up`).

    A requested failover does not wait for that WAL. The subscriber of a live upgrade is never asked: it runs another major
    version, has none of the cluster's WAL, and would be taken for a primary.
    """
    if view.cluster.upgrade.is_upgrade_subscriber(member.name):
        return False
    request_has_priority = failover_requests.is_due(view) and vacancy.duration(view) <= failover_requests.GRACE
    return (
        bool(view.settings.failover_catchup_timeout)
        and not request_has_priority
        and remote_primary.standby_cluster(view) is None
    )


def were_all_awaited(view: View) -> bool:
    """Returns whether the members were asked, and the question has not ended early (`enough_answers`)."""
    return view.peers is not None and not any(peer.is_cut_short for peer in view.peers)


def unaware_members(view: View) -> tuple[str, ...]:
    """Returns the members that answered, but have not probed their server since the leader vanished.

    After NOTICE_GRACE the election no longer waits for them, and none is returned.
    """
    if vacancy.duration(view) > NOTICE_GRACE:
        return ()
    return tuple(peer.name for peer in view.peers or () if peer.outdated)


# --- this member ------------------------------------------------------------------------------------------------------


def election_for(view: ReadView, request: FailoverRequest | None = None) -> Election:
    """Returns the election on that request, or the automatic election if there is no request."""
    return _automatic_election(view)._replace(request=request)


@derived
def _automatic_election(view: ReadView) -> Election:
    request = view.cluster.failover_request
    former_leader = view.recall(Vacancy).former_leader
    switchover_is_due = request is not None and request.switchover and failover_requests.seconds_until_due(view) == 0
    leader_just_left = view.cluster.leader is None and vacancy.duration(view) < 2 * failover_requests.GRACE
    another_has_left = former_leader != view.me and view.cluster.leader is None
    # A leader's own positions may be later than the members' answers, so they count only once it has no lock.
    known_positions = view.recall(ConfirmedWal).on(data_assessment.timeline_of(view.cluster))
    return Election(
        data_assessment.with_confirmations(view.cluster, {} if view.leads else known_positions),
        leader=own_data.status(view) if view.leads else None,
        follows_switchover=switchover_is_due and leader_just_left,
        former_leader=former_leader if another_has_left else None,
        seen_leader=former_leader,
        remembered_voters=emptied_dcs.remembered_voters(view),
        resumable_leader=election.resumable_leader(view.peers or ()),
        doubts_over=vacancy.doubt_left(view) <= 0,
    )


@derived
def standing(view: ReadView) -> Standing:
    """Returns this member's standing in the automatic election: its blocker, votes, rivals and source of WAL."""
    # Patroni does not rank by logical slots, hazards or sites. Each of two members could wait for the other, so those
    # criteria are dropped after a while. Sites count for a TTL more, because promises may hold up all members for that long.
    status = own_status(view)
    automatic_election = election_for(view)
    if vacancy.duration(view) > RIVAL_GRACE:
        status = replace(status, unready_slots=(), hazard="")
    if vacancy.duration(view) > view.settings.ttl + RIVAL_GRACE and any(peer.patroni for peer in view.peers or ()):
        cluster_status = automatic_election.cluster.status._replace(current_site=None)
        automatic_election = automatic_election._replace(cluster=view.cluster._replace(status=cluster_status))
    return failover_outcome.standing(automatic_election, status, view.peers or ())


def own_status(view: View) -> PeerStatus:
    """Returns this member's status as a candidate. It counts as bound by failsafe mode if any member has promised.

    The holder of the leader lock does not: of a leader, `failsafe` would say that it lacks the DCS.
    """
    return replace(
        own_data.status(view),
        withdrawn=why_no_candidate(view) or "",
        failsafe=not view.leads and failsafe.is_any_member_bound(view),
        knows_failsafe_handover=True,
        unready_slots=logical_slots.unready_names(view),
        hazard=view.hazard,
    )


def why_no_candidate(view: View) -> str | None:
    """Returns why this member keeps itself out of the election, or None. Only it can know that, so it publishes it."""
    if failure := serving.reported_failure(view):
        return f"does not serve: {failure}"
    if crash_recovery.lets_others_lead(view):
        return "released the leader lock a moment ago, as its server did not come up"
    return foreign_timeline.evidence(view)


def own_blocker(view: ReadView) -> Blocker | None:
    """Returns why this member may not take over in an automatic failover, or None if it may."""
    blocker = standing(view).blocker
    if blocker is None and (wait := race_backoff_left(view)) > 0:
        return Blocker(Reason.WITHDRAWN, f"still gets WAL, and waits {show_duration(wait)} more for primary_race_backoff")
    return blocker


def own_blocker_on_request(view: ReadView) -> Blocker | None:
    """Returns why this member may not take over on the open request, or None if it may.

    The leader may have died before it handed over. So a switchover needs the same votes as an automatic failover, and does
    not pass over a member with more WAL.
    """
    request = view.cluster.failover_request or FailoverRequest()
    blocker = election.blocker(election_for(view, request), own_status(view), Assume.ANSWERS)
    if blocker is not None or not request.switchover:
        return blocker
    if not standing(view).elected:
        return Blocker(Reason.NOT_SYNCHRONOUS, "lacks the votes that confirm that it has every commit")
    if view.cluster.synchronous or request.restored_to or remote_primary.standby_cluster(view) is not None:
        # Further WAL on other members was never acknowledged, is given up on purpose, or is also on the remote primary.
        return None
    with_more_wal = (peer for peer in view.peers or () if peer.position > (view.server.lsn or 0))
    members_ahead = ", ".join(peer.name for peer in with_more_wal if election.worth_waiting_for(election_for(view), peer))
    return Blocker(Reason.LAG, f"is behind {members_ahead}, and no WAL may be lost") if members_ahead else None


def own_blocker_for_any_data(view: ReadView) -> Blocker | None:
    """Returns why this member may not become the leader even if its data is accepted as it is, running or not."""
    return election.blocker(election_for(view, FailoverRequest(candidate=view.me)), own_status(view), Assume.ANY_DATA)


def race_backoff_left(view: ReadView) -> float:
    """Returns the seconds left for a former primary that still sends WAL to regain its lease (`primary_race_backoff`).

    Only arriving WAL shows that the primary is alive, because the connection to a lost host stays open. So a dead primary
    delays the failover by only two probes. A requested failover is not delayed at all.
    """
    leaderless_since = view.recall(Vacancy).since
    wal_grew_at = view.recall(Progress).wal_grew_at
    backoff = view.settings.primary_race_backoff
    if backoff <= 0 or leaderless_since is None or view.server.replication_state != "streaming":
        return 0.0
    if failover_requests.is_due(view) or remote_primary.standby_cluster(view) is not None:
        return 0.0
    waited = view.now - leaderless_since
    wal_arrives = wal_grew_at is not None and wal_grew_at > leaderless_since and view.now - wal_grew_at < BACKOFF_WITHOUT_WAL
    return max(0.0, backoff - waited) if wal_arrives or waited < BACKOFF_FIRST_PROBE else 0.0


# --- the others -------------------------------------------------------------------------------------------------------


def rivals(view: ReadView) -> tuple[str, ...]:
    """Returns the members that go before this one, for as long as they have time for that."""
    return standing(view).rivals if time_for_rivals(view) >= 0 else ()


def time_for_rivals(view: ReadView) -> float:
    if not view.cluster.synchronous:  # a rival may itself have had to wait until that deadline
        return vacancy.doubt_left(view) + view.settings.ttl
    grace = 2 * view.settings.ttl if view.cluster.sync.leads(view.me) else RIVAL_GRACE
    return grace - vacancy.duration(view)


def least_loss(view: ReadView) -> str:
    """Returns the member to which a manual failover would lose the least."""
    manual_election = election_for(view, FailoverRequest())._replace(promises_over=True)
    return next(iter(election.eligible(manual_election, (own_status(view), *(view.peers or ())))), view.me)
