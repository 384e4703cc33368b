"""This module says whether a view contradicts the premises that came with a request. It does no I/O.

Each `against_` function returns a clause that says what has changed, or None. Its view must have been read after the request
was sent: an older one may lack a change that the sender has seen.

The agent checks the premises when it takes a request up, after each cycle in which the request waits, and at the point of no
return of its job. A failover keeps them in the DCS, where the leader checks them (`FailoverRequest.expected_leader`).
"""

from collections.abc import Callable

from pgctl.ha.facts import jobs as job_facts
from pgctl.ha.types.view import MemberRequest, RestartRequest, View, was_read
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.premises import Premises

Check = Callable[[Premises, View], str | None]


def against_any_request(premises: Premises, view: View) -> str | None:
    """Objects to every change of the leader, and to a leader that is not known."""
    if not was_read(view):
        return f"{view.me} cannot read the DCS, so it does not know whether the leader has changed"
    leader = view.cluster.leader_name or ""
    if leader == premises.leader or (not leader and premises.leader == _failsafe_leader(view)):
        return None
    return _change_of_leader(premises.leader, leader)


def against_restart(premises: Premises, view: View) -> str | None:
    """Objects only to a change that makes the restart another one than was announced.

    A standby may restart under any other leader, so that overlapping runs of a command do not refuse each other.
    """
    if premises.is_down and view.server.phase in (Phase.STARTING, Phase.STANDBY, Phase.PRIMARY):
        return f"the server of {view.me} has been started meanwhile"
    is_for_leader = premises.leader == view.me
    if not was_read(view):  # a standby needs no DCS to restart
        has_become_primary = view.server.phase is Phase.PRIMARY and not is_for_leader
        return f"{view.me} has become the primary" if has_become_primary else None
    change = against_any_request(premises, view)
    if is_for_leader:
        return change if view.another_leads else None  # in a pause, a leader whose server is down releases its lock
    if view.another_leads or job_facts.serves_nobody(view):
        return None
    if view.leads:
        return change
    return None if change is None or view.host.tags.nofailover else f"{change}, and {view.me} may have to take over"


def against_stop(premises: Premises, view: View) -> str | None:
    """Objects only to a new leader. The former one releases its lock once its server is stopped."""
    is_leaderless = was_read(view) and view.cluster.leader is None
    return None if is_leaderless else against_any_request(premises, view)


def against_request(request: MemberRequest, view: View) -> str | None:
    """Checks a request that waits for its job, or whose job is being prepared."""
    if request.premises is None:
        return None
    check = against_restart if isinstance(request, RestartRequest) else against_any_request
    return check(request.premises, view)


def _failsafe_leader(view: View) -> str | None:
    """Returns the leader that this member has promised not to replace. It may serve although its lock has expired."""
    promise = view.promise
    return promise.ping.name if promise is not None and promise.ping is not None and view.now < promise.until else None


def _change_of_leader(former: str, present: str) -> str:
    if not present:
        return f"{former} is no longer the leader"
    return f"the leader has changed from {former} to {present}" if former else f"{present} has become the leader"
