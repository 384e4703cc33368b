"""These facts decide who is the next leader: what is requested, who may take over, and who is ahead.

A *blocker* is a reason why a member is not eligible. `view.peers` has the other members' answers, and is None if this cycle
has not asked them. A *substitute* is a member that would be eligible if `/sync` listed it.
"""

from collections.abc import Callable

from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import (
    awaited,
    candidates,
    catch_up,
    crash_recovery,
    failover_requests,
    giving_way,
    preferred,
    serving,
    succession,
    switchover,
    takeover,
    vote,
)
from pgctl.ha.lease import failsafe
from pgctl.ha.remembered import vacancy
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import own_data
from pgctl.ha.sync import host_loss
from pgctl.ha.sync import promotion as sync_promotion
from pgctl.ha.types.jobs import Promote, StartPrimary, Stop
from pgctl.ha.types.rule import Details, fact
from pgctl.ha.types.view import ReadView, View, with_reading
from pgctl.model.failover.election import Blocker
from pgctl.model.wal import lsns, replay
from pgctl.primitives.units import show_duration


def _show_request(view: ReadView) -> str:
    """Describes the request, to explain why it does not concern this member."""
    request = view.cluster.failover_request
    if request is None:
        return "no switchover or failover is requested"
    if request.schedule_error:
        return f"the time of the request cannot be read: {request.schedule_error}"
    due_in_s = failover_requests.seconds_until_due(view)
    if due_in_s > 0:
        return f"the switchover that is requested is due in {show_duration(due_in_s)}"
    description = f"the request is from {request.leader or 'the leader'} to {request.destination or 'any eligible member'}"
    grace_is_over = vacancy.duration(view) > failover_requests.GRACE
    if grace_is_over:  # the requested candidate has had its time to take over
        return f"{description}, which has had its {show_duration(failover_requests.GRACE)}"
    return description


def _show_timelines(view: ReadView) -> str:
    timeline = view.cluster.history.timeline
    return f"the server is on timeline {view.server.timeline or 'unknown'}, the cluster on {timeline or 'an unknown one'}"


def _show_blockers(view: ReadView) -> str:
    if view.peers is None:
        return "no other member was asked"
    return takeover.explain_blockers(view)


def _show_positions(view: View) -> str:
    """Lists the WAL position of each member, as it counts in an election."""
    if view.peers is None:
        return "no other member was asked"
    awaited = (peer for peer in view.peers if not peer.is_cut_short)
    others = (f"{peer.name} at {lsns.show(peer.lsn)}" if peer.lsn else f"{peer.name} is unreachable" for peer in awaited)
    own_lsn = lsns.show(view.server.lsn) if view.server.lsn is not None else "unknown"
    nobody = "no answer was awaited" if view.peers else "there is no other member"
    return f"{', '.join(others) or nobody}; here {own_lsn}"


def _show_blocker_from(find_blocker: Callable[[ReadView], Blocker | None]) -> Details[ReadView]:
    """Turns a function that finds a blocker into one that describes it."""

    def show_blocker(view: ReadView) -> str:
        blocker = find_blocker(view)
        return f"it {blocker.text}" if blocker else ""

    return show_blocker


# --- switchover and failover requests ---------------------------------------------------------------------------------


@fact("the requested switchover or failover is not possible", "no request for a switchover or failover has to be refused")
def request_impossible(view: ReadView) -> bool:
    return not failover_requests.is_fulfilled(view) and takeover.refusal(view) is not None


@fact(
    "a switchover to a site is due, and that site has a standby",
    "no switchover to a site needs a candidate",
    _show_request,
)
def site_needs_candidate(view: ReadView) -> bool:
    return takeover.request_with_candidate(view) is not None


def _show_preferred(view: ReadView) -> str:
    return preferred.why_not_now(view) or view.activity or ""


@fact("a switchover to the preferred leader is due", "no switchover to a preferred leader is due", _show_preferred)
def preferred_leader_due(view: ReadView) -> bool:
    # `activity` describes what a stop would interrupt. It is empty if nothing, and None if that is unknown.
    return view.activity == "" and preferred.why_not_now(view) is None


@fact("this member is asked to hand over", "this member is not asked to hand over", _show_request)
def asked_to_hand_over(view: ReadView) -> bool:
    request = view.cluster.failover_request
    asks_for_another_leader = request is not None and request.leader in (None, "", view.me) and request.candidate != view.me
    return asks_for_another_leader and failover_requests.is_due(view)


@fact(
    "a standby is still catching up to take over",
    "there is no standby to wait for before the handover",
    _show_request,
)
def candidate_catching_up(view: ReadView) -> bool:
    request = view.cluster.failover_request
    return request is not None and asked_to_hand_over(view) and takeover.is_candidate_catching_up(view, request)


@fact(
    "another member has all WAL, or may still report it",
    "no member that may take over reports that it has all WAL",
    _show_positions,
)
def candidate_expected(view: ReadView) -> bool:
    return switchover.is_candidate_expected(view)


@fact(
    "the switchover under way would lose data",
    "no switchover under way would lose data",
    lambda view: server_facts.show_control(view) if server_facts.handing_over(view) else "",
)
def switchover_failed(view: ReadView) -> bool:
    """The server here was stopped for the switchover, and no member is known to have all of its WAL."""
    request = view.cluster.failover_request
    is_switchover = server_facts.handing_over(view) and request is not None and request.switchover
    wal_arrives = server_facts.cleanly_stopped(view) and candidate_expected(view)
    return is_switchover and server_facts.server_down(view) and not wal_arrives


@fact(
    "a requested failover waits for the server here, which is not up",
    "no requested failover waits for the server here, or its candidate is not eligible",
    _show_request,
)
def failover_held_up(view: ReadView) -> bool:
    return takeover.is_failover_held_up_by_server(view) and view.peers is not None and takeover.refusal(view) is None


@fact("a switchover is being prepared that is no longer requested", "no outdated switchover is being prepared")
def preparation_outdated(view: ReadView) -> bool:
    """The job that stops the primary for a switchover first prepares that beside the server, and can then be cancelled."""
    job = view.running.job if view.running is not None else None
    if not isinstance(job, Stop) or not job.optional:  # only the stop for a switchover is `optional`
        return False
    is_still_preparing = not view.busy and view.leads and server_facts.primary(view)
    if not is_still_preparing:
        return False
    if job.to_partner:  # a switch to the cluster at the other site is requested in the settings, and not in `/failover`
        return view.settings.pair is None or not view.settings.pair.stopping
    request = view.cluster.failover_request
    return request is None or not request.switchover


@fact("commits or a switchover wait for the replay here", "neither commits nor a switchover wait for the replay here")
def replay_awaited(view: ReadView) -> bool:
    has_much_to_replay = bool(replay.backlog_steps(view.server.lsn, view.server.replay_lsn))
    return server_facts.commits_need_replay(view) or (asked_to_lead(view) and has_much_to_replay)


@fact("this member is asked to take over", "this member is not asked to take over", _show_request)
def asked_to_lead(view: ReadView) -> bool:
    return failover_requests.is_due_for_this_member(view)


@fact(
    "another member is asked to take over, and has time left",
    "no other member is asked to take over, or its time is over",
    _show_request,
)
def another_asked_to_lead(view: ReadView) -> bool:
    request = view.cluster.failover_request
    leaderless_since = view.recall(Vacancy).since
    within_grace = leaderless_since is not None and view.now - leaderless_since <= failover_requests.GRACE
    if request is None or not failover_requests.is_due(view) or not within_grace:
        return False
    if request.candidate and request.candidate != view.me:
        peer = view.peer(request.candidate)
        # The candidate gets its time, unless it was asked and its server does not answer.
        return peer is None or peer.reachable
    # A request that names this member as the leader to replace is meant for any other member.
    return request.leader == view.me


@fact(
    "this member is eligible on request",
    "this member is not eligible",
    _show_blocker_from(candidates.own_blocker_on_request),
)
def eligible_on_request(view: ReadView) -> bool:
    return candidates.own_blocker_on_request(view) is None


# --- who may take over -------------------------------------------------------------------------------------------------


@fact("this member is eligible", "this member is not eligible", _show_blocker_from(candidates.own_blocker))
def eligible(view: ReadView) -> bool:
    return candidates.own_blocker(view) is None


@fact("the leader's host is lost, and fast failover applies here", "fast failover finds no lost leader from here")
def leader_host_lost(view: ReadView) -> bool:
    return host_loss.may_depose(view)


@fact("this member would be eligible without a leader", "this member would not be eligible without a leader")
def eligible_without_leader(view: ReadView) -> bool:
    return eligible(with_reading(view, view.cluster._replace(leader=None)))


@fact(
    "this member may be the leader with any data",
    "this member must not be the leader",
    _show_blocker_from(candidates.own_blocker_for_any_data),
)
def free_to_lead(view: ReadView) -> bool:
    """Holds if nothing keeps this member from being the leader, leaving aside how recent its data is."""
    return candidates.own_blocker_for_any_data(view) is None


@fact(
    "the DCS has lost the leader lock before its lease ended, and the former leader may still accept writes",
    "the lease of the former leader has ended",
)
def former_leader_may_accept_writes(view: ReadView) -> bool:
    return succession.lease_left(view) > 0


@fact("another primary still runs, or may", "no other primary is known to run, or to lack its fence", _show_positions)
def another_primary_may_run(view: ReadView) -> bool:
    return succession.objection(view) is not None


@fact(
    "a member has promised a leader in failsafe mode not to take over",
    "no member has promised a leader in failsafe mode not to take over",
)
def led_in_failsafe_mode(view: View) -> bool:
    return failsafe.is_any_member_bound(view)


@fact("another member reports an election that needs the vote of this one", "no election is known to need a vote from here")
def vote_needed(view: View) -> bool:
    return vote.must_detach(view)


@fact(
    "a member may not have noticed yet that the leader is gone",
    "every member that answers has noticed that the leader is gone",
)
def members_unaware(view: View) -> bool:
    return not candidates.were_all_awaited(view) or bool(candidates.unaware_members(view))


@fact(
    "the promotion here is overdue, and another member could accept writes at once",
    "no promotion is overdue here, or no other member could accept writes at once",
    _show_blockers,
)
def promotion_overdue(view: ReadView) -> bool:
    no_other_job_runs = view.job is None or view.job.ended or isinstance(view.job.job, Promote)
    members_without_backlog = {peer.name for peer in view.peers or () if not replay.backlog_steps(peer.lsn, peer.replayed)}
    if not no_other_job_runs or not crash_recovery.is_promotion_overdue(view):
        return False
    return bool(members_without_backlog.intersection(_candidates(view)))


@fact(
    "a member that is not up yet may have more WAL, and has time left",
    "no member that may have more WAL is still to come up, or its time is over",
)
def recovering_member_awaited(view: ReadView) -> bool:
    return bool(awaited.members(view))


@fact(
    "a member that does not take over has more WAL than any candidate",
    "no member has WAL to fetch, or the time for that is over",
    _show_positions,
)
def wal_to_fetch(view: ReadView) -> bool:
    return catch_up.wal_source(view) is not None


@fact(
    "the data here is stale, and a member that `/sync` does not name has more WAL",
    "the data here is not stale, or no member that `/sync` leaves out has more WAL",
    _show_positions,
)
def substitute_unlisted(view: ReadView) -> bool:
    sync = view.cluster.sync
    return any(not sync.lists(name) for name in takeover.substitutes(view))


@fact("another member can take over", "no other member can take over", _show_blockers)
def candidate_available(view: ReadView) -> bool:
    return bool(_candidates(view))


@fact(
    "the primary recovers from a crash, and a failover is quicker and loses nothing",
    "no crash recovery runs here that a failover should replace",
    server_facts.show_phase,
)
def recovery_too_slow(view: ReadView) -> bool:
    """Holds only if the recovering server can be killed: its postmaster is known, and no job but its start owns it."""
    another_job_runs = view.busy and view.running is not None and not isinstance(view.running.job, StartPrimary)
    return server_facts.killable(view) and not another_job_runs and giving_way.failover_is_better(view)


def _candidates(view: ReadView) -> tuple[str, ...]:
    """Returns the members that could take over now, or else those that could once this member has named them in `/sync`."""
    return takeover.outcome(view).candidates or takeover.substitutes(view)


@fact(
    "the server is overdue to end, or starts for too long while another member can take over",
    "the server is not overdue to end or to come up",
    lambda view: f"{server_facts.show_ending(view)}, and {server_facts.show_start_failures(view)}",
)
def server_stuck(view: ReadView) -> bool:
    starts_too_long = server_facts.starting_too_long(view) and candidate_available(view)
    does_not_end = server_facts.overdue_to_end(view) and not serving.is_disk_stalled(view)
    return does_not_end or starts_too_long or promotion_overdue(view)


# --- what the others have --------------------------------------------------------------------------------------------


@fact("`/sync` names another leader", "`/sync` names no other leader, or a failover accepts the loss")
def sync_names_another_leader(view: ReadView) -> bool:
    """Only a requested failover to this member overrides `/sync`: the operator accepts the loss of commits that it lacks."""
    request = view.cluster.failover_request
    failover_accepts_loss = request is not None and not request.switchover and asked_to_lead(view)
    return view.cluster.sync.active and not sync_promotion.sync_is_own(view) and not failover_accepts_loss


@fact("another member was promoted meanwhile", "no other member was promoted meanwhile", _show_timelines)
def cluster_moved_on(view: ReadView) -> bool:
    """The history has a later timeline than the server here, or `/sync` names another leader."""
    return own_data.assessment(view).on_old_timeline or sync_names_another_leader(view)


@fact(
    "another member is ahead, or votes are missing",
    "no member that answers is ahead, and no vote is missing",
    _show_positions,
)
def outvoted(view: ReadView) -> bool:
    """A vote is the answer of a member in `/sync` that has no more WAL than this one."""
    return bool(candidates.rivals(view)) or not candidates.standing(view).elected
