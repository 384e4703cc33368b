"""How the record of a pair changes: by a planned switch, by an emergency promotion, and by what the partner reports. Pure.

Each cluster stores a *term* in its own DCS, and every write of it is compared. Odd terms name the first cluster and even
terms the second. A term never changes, and of two different terms one is the higher (`Term.rank`). A member opens its server
for writes only while the stored term names its cluster, and stops it once it hears of a higher term (`ha.superseded`). A
cluster adopts any higher term that it hears of. So once two clusters have been in contact, one term remains.

Invariant: without an emergency promotion, at most one cluster accepts writes, and a switch loses no commit.

Proof. Only the cluster that term N names begins term N + 1, in one of two ways.

1. It hands over. The request is stored first, and no server is opened for writes while it stands. The member that it names
   has run as the primary, has held the leader lock ever since, and has shut its server down cleanly. So its shutdown
   checkpoint follows every commit of the cluster. It replaces the request by term N + 1, with that position. Any other
   leader has to withdraw the request before it is promoted, and the DCS accepts only one of these two writes.
2. It declines. It has heard of term N but never stored it, so it has opened no server in it. Term N + 1 has the same
   position, and cannot be declined in turn.

Either way the cluster has stopped writing before the next term exists. The cluster that the new term names promotes only a
member that has replayed the checkpoint. Until it has one, it keeps following its partner.

An emergency promotion begins a term without the partner. It skips N + 1, which a handover that it has not heard of may have
taken, and which would promise that no commit is missing. The partner accepts writes until it hears of the new term. The
promotion waits for it to stop if any of its agents answers. If the partner was out of service, it asks before it accepts
writes again. If it was only cut off, both clusters accept writes until they are in contact: two sites cannot rule that out.

A promotion is withdrawn by the next term, because the partner may have heard of it. A partner that still is the primary
cluster stores that term and continues. One that has stepped down takes over as in an emergency promotion.

What an interruption leaves:

    the request alone               the next cycle of any member withdraws it, and the cluster continues
    term N + 1 in the old cluster   no cluster accepts writes until the two are in contact, or an operator promotes one
    term N + 1 in both              the new cluster promotes its leader, whichever member that is by then
"""

from typing import NamedTuple

from pgctl.ha import superseded
from pgctl.ha.facts import server as server_facts
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import ReadView, View
from pgctl.model.reports.partner import Report
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.pair_setting import Pair, Step, Term
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import lsns
from pgctl.pair.rules import last_wal
from pgctl.primitives.units import Instant, show_duration

IN_CONTACT_FOR = 5.0
"""Seconds for which the partner counts as reachable after it was heard."""
ACCEPT_WITHIN = 15.0
"""Seconds that the standby cluster has to replay the shutdown checkpoint, before it gives the term back."""
ANSWER_WITHIN = 2.0
"""Seconds for which an emergency promotion waits for any agent of the partner to answer."""


class Progress(NamedTuple):
    """What this agent has seen of the present step."""

    step: tuple[int, Step] = (0, Step.SETTLED)
    """The number of the term, and the step in it."""
    since: Instant | None = None
    ran_as_primary: bool = False
    """The server here has run as the primary during this step, and this member has held the leader lock ever since."""


def observe(view: View) -> Progress:
    pair = view.settings.pair
    if pair is None:
        return Progress()
    last = view.recall(Progress)
    if last.step != (pair.term.number, pair.step):
        last = Progress((pair.term.number, pair.step), view.now)
    keeps_lock = server_facts.may_lead(view) and view.lease.left(view.now) > 0
    return last._replace(ran_as_primary=keeps_lock and (last.ran_as_primary or view.server.phase is Phase.PRIMARY))


def fresh_report(view: View) -> Report | None:
    """Returns the partner's report if it has just been heard."""
    contact = superseded.contact(view)
    return contact.report if view.since(contact.heard_at) <= IN_CONTACT_FOR else None


def next_record(view: ReadView, pair: Pair) -> Pair:
    """Returns the record as this member would store it now."""
    term = superseded.latest_term(view, pair)
    if term != pair.term:
        changed = _after_higher_term(view, pair, term)
    elif pair.step is Step.STOPPING:
        changed = _while_stopping(view, pair)
    elif view.leads:
        changed = pair._replace(step=_next_step(view, pair))
    else:
        changed = pair
    report = fresh_report(view)
    if report is not None and report.term == changed.term:
        changed = changed._replace(partner_lost=False, revocable=False)
    return _with_addresses(changed, report) if report is not None and (view.leads or changed != pair) else changed


def _entering(pair: Pair, term: Term, step: Step) -> Pair:
    return pair._replace(term=term, step=step, stopping="", failure="", partner_lost=False, revocable=False)


def _stepping_down(cluster: Cluster, pair: Pair, term: Term) -> Pair:
    """Enters a term that names the partner. What it leaves behind is noted, for members that return in a later term."""
    opened = (cluster.history.timeline, cluster.timeline_claim.timeline, term.timeline) if term.forced else ()
    return _entering(pair, term, Step.SETTLED)._replace(abandoned_timeline=max((pair.abandoned_timeline, *opened)))


def _after_higher_term(view: ReadView, pair: Pair, term: Term) -> Pair:
    """Adopts the term. One that names this cluster is accepted by a leader that has all WAL, or declined in the end."""
    if not pair.is_named_by(term):
        return _stepping_down(view.cluster, pair, term)
    if superseded.stays_primary(pair, term):
        return _entering(pair, term, Step.SETTLED if pair.step is Step.STOPPING else pair.step)
    if term.is_withdrawal:
        return _entering(pair, term, Step.FENCING)
    if term.declined or term.forced:
        return _entering(pair, term, Step.TAKING_OVER)
    if view.leads and not view.settings.pause and superseded.has_handed_over_wal(view, term):
        return _entering(pair, term, Step.TAKING_OVER)
    if view.another_leads or view.since(superseded.contact(view).highest_at) < ACCEPT_WITHIN:
        return pair
    given_back = Term(term.number + 1, term.timeline, term.lsn, declined=_why_declined(view, term), since=view.wall)
    return _entering(pair, given_back, Step.HANDED_OVER)


def _why_declined(view: ReadView, term: Term) -> str:
    scope = view.cluster.scope
    if view.settings.pause:
        return f"{scope} is in maintenance mode"
    if not view.leads:
        return f"{scope} had no leader"
    return f"{view.me} did not replay the WAL up to {lsns.show(term.lsn)} within {show_duration(ACCEPT_WITHIN)}"


def _while_stopping(view: ReadView, pair: Pair) -> Pair:
    """Hands over once the server is shut down, or withdraws the request."""
    if (why := why_withdraw(view, pair)) is not None:
        return pair._replace(step=Step.SETTLED, stopping="", failure=why)
    control = view.server.control
    if view.leads and control is not None and server_facts.nearly_stopped(view):
        term = Term(pair.term.number + 1, control.checkpoint_timeline, control.checkpoint_lsn, since=view.wall)
        return _entering(pair, term, Step.HANDED_OVER)
    return pair


def why_withdraw(view: ReadView, pair: Pair) -> str | None:
    """Returns why the requested switch cannot continue, or None if it can as far as this member knows."""
    if view.cluster.leader_name != pair.stopping:
        return f"{pair.stopping} has lost the leader lock"
    if not view.leads:
        return None
    if view.settings.pause:
        return f"{view.cluster.scope} is in maintenance mode"
    if view.ended is not None and isinstance(view.ended.job, Stop) and not view.ended.ok:
        return view.ended.message
    if view.running is not None and not isinstance(view.running.job, Stop):  # a restart would open the server again
        return f"{view.me} is busy with another operation"
    crashed = view.running is None and view.server.phase is not Phase.PRIMARY and not server_facts.nearly_stopped(view)
    if crashed or not view.recall(Progress).ran_as_primary:
        return f"the server of {view.me} was not shut down cleanly for it"
    return None if fresh_report(view) is not None else f"{pair.partner} has stopped answering"


def _next_step(view: ReadView, pair: Pair) -> Step:
    """Returns the step that follows within the stored term, as the leader sees it."""
    heard = superseded.contact(view).highest
    if pair.step is Step.HANDED_OVER and heard == pair.term:
        return Step.SETTLED
    if pair.step is Step.FENCING and not awaits_fencing(view) and not last_wal.is_pending(view):
        return Step.TAKING_OVER
    if pair.step is Step.TAKING_OVER and view.server.phase is Phase.PRIMARY:
        return Step.SETTLED
    return pair.step


def awaits_fencing(view: View) -> bool:
    """Returns whether an emergency promotion still waits for the partner to stop.

    If its primary's agent is dead, the fence there stops the server within a lease.
    """
    contact = superseded.contact(view)
    began = view.began(view.recall(Progress).since)
    if contact.report is None or contact.heard_at is None or contact.heard_at < began:
        return view.now - began < ANSWER_WITHIN
    return not contact.report.is_fenced and view.now - began < 2 * view.settings.ttl


def _with_addresses(pair: Pair, report: Report) -> Pair:
    """Notes the partner's members. One that is down keeps its last addresses, and the last leader stays until the next."""
    if not report.leads:
        return pair
    members = {
        name: address if all(address) else pair.members.get(name, address) for name, address in report.members.items()
    }
    return pair._replace(leader=report.leader, members=members, proxy=report.proxy)


def requested_switch(pair: Pair, leader: str) -> Pair:
    """Returns the record with the request that this leader stops and hands over."""
    return pair._replace(step=Step.STOPPING, stopping=leader, requests=pair.requests + 1, failure="")


def forced(view: View, pair: Pair) -> Pair:
    """Returns the record after an operator has promoted this cluster, with whatever WAL its leader has.

    A cluster that only lacks the partner's confirmation keeps its term. If the partner was promoted, that promotion wins.
    """
    latest = superseded.latest_term(view, pair)
    if superseded.stays_primary(pair, latest) and (pair.step is not Step.TAKING_OVER or pair.term.forced):
        return pair._replace(partner_lost=True)
    number = latest.number + (2 if pair.is_named_by(latest) else 3)
    term = Term(number, view.server.timeline or 0, view.server.lsn or lsns.Lsn(0), forced=True, since=view.wall)
    return _entering(pair, term, Step.FENCING)._replace(partner_lost=True, revocable=True)


def withdrawn(view: View, cluster: Cluster, pair: Pair) -> Pair | None:
    """Returns the record after an operator has withdrawn this cluster's emergency promotion, or None if it is too late."""
    heard = superseded.contact(view).highest
    if not pair.revocable or (heard is not None and heard.rank >= pair.term.rank):
        return None
    term = pair.term._replace(number=pair.term.number + 1, declined="its promotion was withdrawn", since=view.wall)
    return _stepping_down(cluster, pair, term)
