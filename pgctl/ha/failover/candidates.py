"""The election as this member sees it: whom to ask, whether it may take over, and who goes first. Pure.

`model.failover.failover_outcome` holds the election, and has its proof. This adds what only a member knows, and how long it
waits.

With synchronous replication the winner has every acknowledged commit, so a member with still more WAL gets only a moment to
go first. But the data directory of the leader that `/sync` names may have been replaced, so that one lets a voter with more
WAL go first for two TTLs: a new agent may not acquire the lock in the first one.
"""

from dataclasses import replace

from pgctl.ha import early_loss, emptied_dcs, vacancy
from pgctl.ha.derived import derived
from pgctl.ha.failover import crash_recovery, failover_requests, failsafe, serving
from pgctl.ha.replication import foreign_timeline, own_data, remote_primary
from pgctl.ha.replication.progress import Progress
from pgctl.ha.slots import logical_slots
from pgctl.ha.types.view import ReadView, View
from pgctl.ha.vacancy import Vacancy
from pgctl.model.failover import election, failover_outcome
from pgctl.model.failover.election import Assume, Blocker, Election, Reason
from pgctl.model.failover.failover_outcome import Standing
from pgctl.model.members.member import Member
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.units import show_duration

RIVAL_GRACE = 3.0
"""Seconds that a member with more WAL has to acquire the leader lock, if this one is as good by `/sync`."""
NOTICE_GRACE = 1.0
"""Seconds that a reachable member has to notice that the leader is gone. After them its last known position counts."""
BACKOFF_FIRST_PROBE = 0.6
"""Seconds after which the server has been probed a second time."""
BACKOFF_WITHOUT_WAL = 1.5
"""Seconds without any WAL after which the old primary counts as gone."""


# --- whom to ask ------------------------------------------------------------------------------------------------------


def electorate(view: ReadView) -> tuple[tuple[str, str], ...]:
    """(name, api_url) of the other members to ask: of the last view with a leader, of this one, and of `/failsafe`."""
    known = {member.name: member for member in view.recall(Vacancy).known_members}
    known.update({member.name: member for member in view.cluster.members})
    topology = view.cluster.failsafe_members
    urls = dict(topology)
    urls |= {name: member.api_url for name, member in known.items() if member.api_url}
    passed: set[str] = {name for name, member in known.items() if not _must_be_asked(view, member)}
    if view.me not in topology:
        passed -= set(topology)  # all of them must answer before this member may take over
    return tuple((name, url) for name, url in sorted(urls.items()) if name != view.me and name not in passed)


def _must_be_asked(view: ReadView, member: Member) -> bool:
    """Whether to ask this member. An election with voters asks only them, unless the data here is in doubt."""
    request = view.cluster.failover_request
    named = request is not None and request.candidate == member.name
    if (named and request is not None and request.restored_to) or member.name == early_loss.doubted(view):
        return True
    if failsafe.leader_to_ask(view) is not None:  # this member judges the candidates for that leader
        return True
    if not view.cluster.synchronous:
        return not member.tags.nofailover or _may_donate_wal(view, member) or member.name in emptied_dcs.voters(view)
    in_doubt = bool(view.server.to_recover) or own_data.lost_own_wal(view) or own_data.may_have_lost_wal(view)
    possible = not member.tags.nofailover and (view.cluster.leader is not None or named or in_doubt)
    return view.cluster.sync.lists(member.name) or possible


def _may_donate_wal(view: ReadView, member: Member) -> bool:
    """Whether the WAL of a member that may not be promoted is of use (`catch_up`). A request does not wait for it.

    A server of another major version has none of the cluster's WAL, and would be taken for a primary.
    """
    if view.cluster.upgrade.is_upgrade_subscriber(member.name):
        return False
    requested = failover_requests.due(view) and vacancy.duration(view) <= failover_requests.GRACE
    return bool(view.settings.failover_catchup_timeout) and not requested and remote_primary.standby_cluster(view) is None


def unaware_members(view: View) -> tuple[str, ...]:
    """Members that answered, but have not probed their server since the leader vanished; none after the grace."""
    if vacancy.duration(view) > NOTICE_GRACE:
        return ()
    return tuple(peer.name for peer in view.peers or () if peer.outdated)


# --- this member ------------------------------------------------------------------------------------------------------


def election_for(view: ReadView, request: FailoverRequest | None = None) -> Election:
    """The election on that request, or the automatic one."""
    return _automatic_election(view)._replace(request=request)


@derived
def _automatic_election(view: ReadView) -> Election:
    stored, former = view.cluster.failover_request, view.recall(Vacancy).former_leader
    switchover = stored is not None and stored.switchover and failover_requests.seconds_until_due(view) == 0
    fresh = view.cluster.leader is None and vacancy.duration(view) < 2 * failover_requests.GRACE
    return Election(
        view.cluster,
        leader=own_data.status(view) if view.leads else None,
        planned=switchover and fresh and remote_primary.standby_cluster(view) is None,
        failsafe_void=failsafe.topology_void(view),
        former_leader=former if former != view.me and view.cluster.leader is None else None,
        seen_leader=former,
        kept_voters=emptied_dcs.voters(view),
    )


@derived
def standing(view: ReadView) -> Standing:
    """This member's place in the automatic election."""
    own = own_status(view)
    if vacancy.duration(view) > RIVAL_GRACE:
        # Patroni does not rank by logical slots or hazards, and may wait for this member: they hold it back only briefly.
        own = replace(own, unready_slots=(), hazard="")
    automatic = election_for(view)
    if vacancy.duration(view) > view.settings.ttl + RIVAL_GRACE:
        # Nor does an earlier agent rank by sites. The promises of failsafe mode may hold up all members for a ttl.
        status = view.cluster.status._replace(current_site=None)
        automatic = automatic._replace(cluster=view.cluster._replace(status=status))
    return failover_outcome.standing(automatic, own, view.peers or ())


def own_status(view: View) -> PeerStatus:
    """This member as a candidate. A promise binds it too if it has only heard of it from another member."""
    return replace(
        own_data.status(view),
        withdrawn=why_withdrawn(view) or "",
        failsafe=failsafe.promised(view),
        knows_failsafe_handover=True,
        unready_slots=logical_slots.unready(view),
        hazard=view.hazard,
    )


def why_withdrawn(view: View) -> str | None:
    """Why this member keeps itself out of the election, which only it can know. It publishes that."""
    if failure := serving.reported_failure(view):
        return f"does not serve: {failure}"
    if crash_recovery.lets_others_lead(view):
        return "released the leader lock a moment ago, as its server did not come up"
    return foreign_timeline.evidence(view)


def own_blocker(view: ReadView) -> Blocker | None:
    """Why this member may not take over in an automatic failover."""
    found = standing(view).blocker
    if found is None and (wait := race_backoff_left(view)) > 0:
        return Blocker(Reason.WITHDRAWN, f"still gets WAL, and waits {show_duration(wait)} more for primary_race_backoff")
    return found


def own_blocker_on_request(view: ReadView) -> Blocker | None:
    """Why this member may not take over on the open request.

    The leader may have died before it handed over. So a switchover needs the same votes as an automatic failover, and does
    not pass over a member with more WAL.
    """
    request = view.cluster.failover_request or FailoverRequest()
    found = election.blocker(election_for(view, request), own_status(view), Assume.ANSWERS)
    if found is not None or not request.switchover:
        return found
    if not standing(view).elected:
        return Blocker(Reason.NOT_SYNCHRONOUS, "lacks the votes that confirm that it has every commit")
    if view.cluster.synchronous or request.restored_to or remote_primary.standby_cluster(view) is not None:
        return None  # what others have beyond was never acknowledged, is given up, or is on the remote primary
    further = (peer for peer in view.peers or () if peer.position > (view.server.lsn or 0))
    ahead = ", ".join(peer.name for peer in further if election.worth_waiting_for(election_for(view), peer))
    return Blocker(Reason.LAG, f"is behind {ahead}, and no WAL may be lost") if ahead else None


def own_blocker_for_any_data(view: ReadView) -> Blocker | None:
    """Why this member may not become the leader even if its data is accepted as it is, running or not."""
    return election.blocker(election_for(view, FailoverRequest(candidate=view.me)), own_status(view), Assume.ANY_DATA)


def race_backoff_left(view: ReadView) -> float:
    """Seconds that an old primary that still sends WAL has left to get its lease back (`primary_race_backoff`).

    Only arriving WAL counts, as the connection to a lost host stays open. So a dead primary costs only two probes. A request
    never waits.
    """
    since, grew = view.recall(Vacancy).since, view.recall(Progress).wal_grew_at
    patience = view.settings.primary_race_backoff
    streams = view.server.replication_state == "streaming"
    requested = failover_requests.due(view)
    if patience <= 0 or since is None or not streams or requested or remote_primary.standby_cluster(view) is not None:
        return 0.0
    waited = view.now - since
    arrives = grew is not None and grew > since and view.now - grew < BACKOFF_WITHOUT_WAL
    return max(0.0, patience - waited) if arrives or waited < BACKOFF_FIRST_PROBE else 0.0


# --- the others -------------------------------------------------------------------------------------------------------


def rivals(view: ReadView) -> tuple[str, ...]:
    """Members that go before this one, while they have time left."""
    grace = 2 * view.settings.ttl if view.cluster.sync.leads(view.me) else RIVAL_GRACE
    if own_data.lost_own_wal(view):
        grace = max(grace, view.settings.primary_start_timeout)
    return () if view.cluster.synchronous and vacancy.duration(view) > grace else standing(view).rivals
