"""This module says when a cycle has enough answers, so that it waits for no other member. It does no I/O.

Each function gets the view with the answers so far, in which the other members count as unreachable. The cycle then decides
on that very view, by the usual rules. So no missing answer is taken for a vote, and every proof holds as it does when an
answer is lost. Beyond that, each function says why the missing answers could not have led to a better decision.

No member wins an automatic election on such a view (race.70), because any other may have more WAL, or may go first for
another reason.
"""

from pgctl.ha.facts import leadership
from pgctl.ha.failover import candidates, crash_recovery, giving_way, switchover, takeover
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.remembered import vacancy
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import own_data
from pgctl.ha.types.view import ReadView
from pgctl.model.failover import election


def to_accept_request(view: ReadView) -> bool:
    """Returns whether the candidate that the request names is eligible, or is about to be.

    That depends on its own answer and on the number of voters, which further answers can only raise.
    """
    request = view.cluster.failover_request
    if request is None or not request.candidate:
        return False
    is_catching_up = takeover.is_candidate_catching_up(view, request) and not takeover.missing_standbys(view)
    return is_catching_up or bool(takeover.eligible_members(view, request))


def to_hand_over(view: ReadView) -> bool:
    """Returns whether the member that the request names has all WAL of this stopped leader, and so can take over."""
    request = view.cluster.failover_request
    return request is not None and request.candidate in switchover.candidates_with_all_wal(view)


def after_handover(view: ReadView) -> bool:
    """Returns whether the former leader has handed over, and this member knows whether it takes over or stands back.

    The former leader was the primary until it shut down cleanly, and has released the leader lock since. That disposes of
    everything that a third member could report:

    * More WAL. None follows the shutdown checkpoint, which the candidate has. Only a requested failover or a point-in-time
      recovery may lack it, and these give up later WAL whichever member has it.
    * A higher rank. The request has chosen the candidate.
    * A vote. The candidate has those that it needs, and no answer takes one away.
    * A promise in failsafe mode. Only the former leader could rest on it, and that one says that it does not.
    * A promotion that the DCS has lost. The cluster continues with a primary that holds the lock (`outdated_dcs`).
    """
    if not _has_former_leader_handed_over(view):
        return False
    request = view.cluster.failover_request
    if request is None or not leadership.asked_to_lead(view):
        return leadership.another_asked_to_lead(view)
    has_all_wal = (view.server.lsn or 0) > view.cluster.status.optime  # which is where the checkpoint's record begins
    if not (has_all_wal or switchover.accepts_losses(view) or request.restored_to):
        return False
    # A member that has yet to notice the free lock is asked again in a moment, and its answer may then be enough. Until
    # the former leader has noticed, it still reports the role of a primary for its stopped server.
    is_leader_unaware = any(peer.primary and peer.report.shutdown_lsn for peer in view.peers or ())
    may_ask_again = candidates.unaware_members(view) or (
        is_leader_unaware and vacancy.duration(view) <= candidates.NOTICE_GRACE
    )
    return leadership.eligible_on_request(view) or bool(may_ask_again)


def _has_former_leader_handed_over(view: ReadView) -> bool:
    """Returns whether the former leader says that it has shut down for a handover, at the position that `/status` has."""
    name = view.recall(Vacancy).former_leader
    wal_end = view.cluster.status.optime
    if name == view.me:
        return view.recall(Handover).shutdown_lsn == wal_end
    retired = (peer for peer in view.peers or () if not (peer.reachable and peer.primary) and peer.failsafe is not True)
    return any(peer.name == name and peer.report.shutdown_lsn == wal_end for peer in retired)


def may_stand_back(view: ReadView) -> bool:
    """Returns whether the synchronous standbys have had no time yet to take over, and this member is none of them."""
    is_unlisted = view.cluster.synchronous and not view.cluster.sync.lists(view.me)
    return is_unlisted and vacancy.duration(view) <= candidates.RIVAL_GRACE


def to_stand_back(view: ReadView) -> bool:
    """Returns whether this member may not take over, and a synchronous standby can.

    So the cycle only waits. That is right for a moment whatever the others would say, and later cycles ask them all.
    """
    listed = (peer for peer in view.peers or () if peer.reachable and view.cluster.sync.lists(peer.name))
    can_take_over = any(election.blocker(candidates.election_for(view), peer) is None for peer in listed)
    is_lock_explained = not leadership.former_leader_may_accept_writes(view)  # or the log would warn of an early loss
    return can_take_over and is_lock_explained and not leadership.eligible(view)


def to_give_way(view: ReadView) -> bool:
    """Returns whether a leader whose server is not up knows of a member that can take over.

    It needs only one, because the election chooses the winner. The members in `/sync` must answer all the same: which of
    them wins decides whether a failover would do harm. Any member matters if it may have WAL that is lost here, and in
    strict mode if the leader would stay for lack of a standby for the next primary.
    """
    if not view.leads or view.server.to_recover or own_data.has_lost_own_wal(view):
        return False
    if crash_recovery.is_promotion_overdue(view):
        return leadership.promotion_overdue(view)
    lacks_listed_member = any(not peer.state and view.cluster.sync.lists(peer.name) for peer in view.peers or ())
    may_lack_standby = view.settings.synchronous_mode_strict and giving_way.why_give_way(view) is None
    return not lacks_listed_member and not may_lack_standby and bool(takeover.outcome(view).candidates)
