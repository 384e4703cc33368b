"""These facts are about a switchover or failover from a leader in failsafe mode (`outage.failsafe_handover`)."""

from pgctl.ha.failover import switchover
from pgctl.ha.outage import failsafe_handover
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import ReadView, View
from pgctl.model.stored.failsafe import HandoverReport


@fact("a member that reaches the DCS offers to take over", "no member makes a new offer to take over")
def takeover_offered(view: View) -> bool:
    return failsafe_handover.new_offer(view) is not None


@fact("the candidate no longer offers to take over", "no handover is being prepared for an offer that has ended")
def offer_withdrawn(view: View) -> bool:
    is_being_prepared = view.recall(HandoverReport).is_under_way and view.running is not None
    return is_being_prepared and failsafe_handover.accepted_offer(view) is None


@fact("the server is stopped, and the member that offers to take over has all WAL", "no member is ready to take over")
def ready_to_resign(view: View) -> bool:
    return failsafe_handover.may_resign(view)


@fact("the candidate has time left to report all WAL", "the candidate's time to report all WAL is over")
def last_wal_awaited(view: View) -> bool:
    return not switchover.is_wait_over(view)


@fact("the leader that has this member's promise has resigned", "no leader has released this member from its promise")
def promise_void(view: ReadView) -> bool:
    return failsafe_handover.promise_is_void(view)


@fact("the leader in failsafe mode cannot hand over as requested", "no request to a leader in failsafe mode has failed")
def handover_impossible(view: ReadView) -> bool:
    return failsafe_handover.refusal(view) is not None


@fact("a switchover from the leader in failsafe mode needs a candidate", "no leader in failsafe mode needs a candidate")
def candidate_wanted(view: ReadView) -> bool:
    return failsafe_handover.request_to_write(view) is not None
