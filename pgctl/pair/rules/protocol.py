"""This module decides how the two clusters of a pair change roles. It does no I/O.

Each cluster stores a *record* of the pair in its own DCS (`Pair`), and writes it only by compare-and-set. The record changes
by a planned switch, by an emergency promotion, and by what the partner reports. It has a *step*, which says how far a change
of roles has come, and a *term*, which is a numbered period in which one cluster may accept writes. The term *names* that
cluster: odd terms name the first cluster and even terms the second.

A term never changes, and of two different terms one is the higher (`Term.rank`). A member opens its server for writes only
while the stored term names its cluster. Once it hears of a higher term, it stops a server that is open or on its way there
(`ha.failover.superseded`). A cluster adopts any higher term that it hears of. So once two clusters have been in contact, one
term remains.

These are the steps, and the functions that lead to them:

    SETTLED       no change of roles is under way
    STOPPING      a planned switch is requested, and the primary shuts down (`with_switch_request`)
    HANDED_OVER   this cluster has begun a term that names the partner, which has yet to confirm it: by a handover
                  (`_while_stopping`, way 1 of the proof) or by declining one (`_after_handover`, way 2)
    FENCING       an emergency promotion waits for the partner's primary to stop (`with_emergency_promotion`)
    TAKING_OVER   the term names this cluster, whose leader is not promoted yet (`_after_higher_term`, `_next_step`)

In a planned switch the old primary cluster goes through STOPPING and HANDED_OVER, and the new one through TAKING_OVER. An
emergency promotion goes through FENCING and TAKING_OVER. All end in SETTLED.

Two fields of a term say how it began:

    neither        by a handover
    `declined`     by declining a handover; the field has the reason
    `forced`       by an emergency promotion
    both           by the withdrawal of an emergency promotion (`Term.is_withdrawal`)

Invariant: without an emergency promotion, at most one cluster accepts writes, and a switch loses no commit.

Proof. Only the cluster that term N names begins term N + 1, in one of two ways.

1. It hands over. The request is stored first, and no server is opened for writes while it stands. The member that it names
   has run as the primary, has held the leader lock ever since, and has shut its server down cleanly. So its shutdown
   checkpoint follows every commit of the cluster. It replaces the request by term N + 1, with that position. Any other
   leader has to withdraw the request before it is promoted, and the DCS accepts only one of these two writes. The named
   member alone may open its server while the request stands, if the DCS cannot store the withdrawal: it has then given the
   request up for good, and no write of its own is unanswered (`observe_given_up`).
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

The premises are these. The code enforces the first four:

* Only the agents change the record and `standby_cluster` (`config_owners`).
* A primary stops for a switch only right after both leaders have read their DCS, found no pause, and passed a trial write
  (`agent.last_check`). The partner repeats that during the shutdown. The proof does not need it, but without it both
  clusters could be left without a primary.
* A member that has read a term acts on no earlier one, and puts the record back if its DCS has lost that term
  (`superseded.with_latest_record`).
* A partner counts as stopped by its members' word, and not by a missing leader lock alone (`reports._is_fenced`).

The others are the operator's, and `docs/reference/second-site.md` names them:

* If a DCS is restored from a backup or emptied, a member that has read the last term runs, or starts before the others.
  The backup is not from before the pair was made.
* Nobody opens a server for writes by hand. An agent that runs stops such a server, but it may have accepted commits by then.
* During an emergency promotion, the partner's primary has its agent or its fence. In maintenance mode it has no fence.
  `pgctl promote-cluster` refuses if it sees such a server accept writes, but the agent may end a moment later.
"""

from typing import NamedTuple

from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import superseded
from pgctl.ha.failover.superseded import GivenUpSwitch, UnansweredWrite
from pgctl.ha.outage.unwritable_dcs import Writes
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import ReadView, View
from pgctl.model.reports.partner import Report
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.pair_setting import Pair, Step, Term
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import lsns
from pgctl.pair.rules import last_wal
from pgctl.pair.rules.reports import describe_refused_writes
from pgctl.primitives.units import Instant, show_duration

IN_CONTACT_FOR = 5.0
"""Seconds for which the partner counts as reachable after it was heard."""
ACCEPT_WITHIN = 15.0
"""Seconds that the standby cluster has to replay the shutdown checkpoint, before it gives the term back."""
ANSWER_WITHIN = 2.0
"""Seconds for which an emergency promotion waits for any agent of the partner to answer."""


class StepProgress(NamedTuple):
    """This is what the agent remembers about the record's current step."""

    step: tuple[int, Step, int] = (0, Step.SETTLED, 0)
    """The number of the term, the step in it, and the number of the last request for a switch."""
    since: Instant | None = None
    """When this agent first saw that step."""
    ran_as_primary: bool = False
    """The server here has run as the primary during this step, and this member has held the leader lock ever since."""


def step_of(pair: Pair) -> tuple[int, Step, int]:
    return pair.term.number, pair.step, pair.requests


def observe(view: View) -> StepProgress:
    """Returns the memory of the current step, which starts afresh whenever the term or the step changes."""
    pair = view.settings.pair
    if pair is None:
        return StepProgress()
    progress = view.recall(StepProgress)
    if progress.step != step_of(pair):
        progress = StepProgress(step_of(pair), view.now)
    keeps_lock = server_facts.is_leader_by_dcs_or_lease(view) and view.lease.seconds_left(view.now) > 0
    has_been_primary = progress.ran_as_primary or view.server.phase is Phase.PRIMARY
    return progress._replace(ran_as_primary=keeps_lock and has_been_primary)


def observe_given_up(view: View) -> GivenUpSwitch:
    """Returns whether this member has given up the requested switch, which is final even if the DCS cannot store it."""
    pair = view.settings.pair
    if pair is None or pair.step is not Step.STOPPING or pair.stopping != view.me or view.last_read is None:
        return GivenUpSwitch()
    is_same_request = view.recall(StepProgress).step == step_of(pair)
    why = view.recall(GivenUpSwitch).why if is_same_request else ""
    # A trial write follows a reading. So `last_read` shows whatever a write before the failed trial has changed.
    are_writes_refused = view.recall(Writes).problem is not None
    if are_writes_refused:
        why = why or describe_refused_writes(view.last_read.scope)
    elif view.ended is not None and isinstance(view.ended.job, Stop) and not view.ended.ok:
        why = why or view.ended.message
    may_still_arrive = view.recall(UnansweredWrite).revision == view.last_read.revision("config")
    return GivenUpSwitch(why, may_reopen=are_writes_refused and observe(view).ran_as_primary and not may_still_arrive)


def fresh_report(view: View) -> Report | None:
    """Returns the partner's last report, or None if that is older than `IN_CONTACT_FOR`."""
    contact = superseded.partner_contact(view)
    return contact.report if view.since(contact.heard_at) <= IN_CONTACT_FOR else None


def next_record(view: ReadView, pair: Pair) -> Pair:
    """Returns the record as this member would store it now."""
    term = superseded.latest_term(view, pair)
    if term != pair.term:
        next_pair = _after_higher_term(view, pair, term)
    elif pair.step is Step.STOPPING:
        next_pair = _while_stopping(view, pair)
    elif view.leads:
        next_pair = pair._replace(step=_next_step(view, pair))
    else:
        next_pair = pair
    report = fresh_report(view)
    if report is not None and report.term == next_pair.term:  # the partner has confirmed the term
        next_pair = next_pair._replace(partner_lost=False, revocable=False)
    # Only the leader writes the record merely to update addresses.
    if report is not None and (view.leads or next_pair != pair):
        return _with_partner_addresses(next_pair, report)
    return next_pair


def _enter_term(pair: Pair, term: Term, step: Step) -> Pair:
    """Returns the record with the given term and step, and without the fields that belong to the previous term."""
    return pair._replace(term=term, step=step, stopping="", failure="", partner_lost=False, revocable=False)


def _step_down(cluster: Cluster, pair: Pair, term: Term) -> Pair:
    """Returns the record with a term that names the partner.

    After an emergency promotion, this cluster's timelines may have commits that the partner lacks. The highest of them is
    recorded, so that a member that returns only in a later term still sets its data aside.
    """
    abandoned_timeline = pair.abandoned_timeline
    if term.forced:
        abandoned_timeline = max(
            abandoned_timeline, cluster.history.timeline, cluster.timeline_claim.timeline, term.timeline
        )
    return _enter_term(pair, term, Step.SETTLED)._replace(abandoned_timeline=abandoned_timeline)


def _after_higher_term(view: ReadView, pair: Pair, term: Term) -> Pair:
    """Returns the record after the partner has reported a higher term.

    Most terms are adopted at once. A handover to this cluster is adopted only by a leader that has replayed all WAL. If
    that has not happened within `ACCEPT_WITHIN`, the cluster declines, by a further term that names the partner again.
    """
    if not pair.is_named_by(term):
        return _step_down(view.cluster, pair, term)  # the term names the partner; in all cases below it names this cluster
    if superseded.stays_primary(pair, term):
        # The partner has withdrawn a promotion for which this cluster never stepped down. So this cluster continues, and
        # only drops a request for a switch.
        return _enter_term(pair, term, Step.SETTLED if pair.step is Step.STOPPING else pair.step)
    if term.is_withdrawal:
        # This cluster has stepped down for the withdrawn promotion, so the partner's primary may still run.
        return _enter_term(pair, term, Step.FENCING)
    if term.declined or term.forced:
        # Only a handover can be declined. Any other term, such as one that gives a handover back, is adopted at once.
        return _enter_term(pair, term, Step.TAKING_OVER)
    return _after_handover(view, pair, term)


def _after_handover(view: ReadView, pair: Pair, term: Term) -> Pair:
    """Returns the record after the partner has handed over by this term: accepted, declined, or unchanged for now.

    The leader accepts once it has replayed the partner's shutdown checkpoint.
    """
    if view.leads and not view.settings.pause and superseded.has_handed_over_wal(view, term):
        return _enter_term(pair, term, Step.TAKING_OVER)
    # Until then the record stays. When the time is up the leader declines, or any member if there is no leader. In
    # maintenance mode there is nothing to wait for.
    has_time_left = view.since(superseded.partner_contact(view).highest_at) < ACCEPT_WITHIN and not view.settings.pause
    if view.another_leads or has_time_left:
        return pair
    declining_term = Term(term.number + 1, term.timeline, term.lsn, declined=_why_declined(view, term), since=view.wall)
    return _enter_term(pair, declining_term, Step.HANDED_OVER)


def _why_declined(view: ReadView, term: Term) -> str:
    scope = view.cluster.scope
    if view.settings.pause:
        return f"{scope} is in maintenance mode"
    if not view.leads:
        return f"{scope} had no leader"
    return f"{view.me} did not replay the WAL up to {lsns.show(term.lsn)} within {show_duration(ACCEPT_WITHIN)}"


def _while_stopping(view: ReadView, pair: Pair) -> Pair:
    """Returns the record during a planned switch: handed over once the server is shut down, or withdrawn, or unchanged."""
    if (why := why_withdraw(view, pair)) is not None:
        return pair._replace(step=Step.SETTLED, stopping="", failure=why)
    control = view.server.control
    if view.leads and control is not None and server_facts.nearly_stopped(view):
        term = Term(pair.term.number + 1, control.checkpoint_timeline, control.checkpoint_lsn, since=view.wall)
        return _enter_term(pair, term, Step.HANDED_OVER)
    return pair


def why_withdraw(view: ReadView, pair: Pair) -> str | None:
    """Returns why the requested switch cannot continue, or None if it can as far as this member knows.

    The reasons uphold way 1 of the proof: the member in `pair.stopping` must have run as the primary, kept the leader lock,
    and shut its server down cleanly. A switch is also given up if the partner does not answer, or could not store the term.

    Maintenance mode ends a switch only while the primary runs, because nothing would start it again. Once the job that
    stops it has begun, that job checks this at its point of no return.
    """
    if view.cluster.leader_name != pair.stopping:
        return f"{pair.stopping} has lost the leader lock"
    if not view.leads:
        return None  # only the leader can judge the rest
    if why := view.recall(GivenUpSwitch).why:
        return why
    if view.settings.pause and view.running is None and view.server.phase is Phase.PRIMARY:
        return f"{view.cluster.scope} is in maintenance mode"
    if view.running is not None and not isinstance(view.running.job, Stop):  # a restart would open the server again
        return f"{view.me} is busy with another operation"
    crashed = view.running is None and view.server.phase is not Phase.PRIMARY and not server_facts.nearly_stopped(view)
    if crashed or not view.recall(StepProgress).ran_as_primary:
        return f"the server of {view.me} was not shut down cleanly for it"
    report = fresh_report(view)
    if report is None:
        return f"{pair.partner} has stopped answering"
    return describe_refused_writes(pair.partner) if report.dcs_refuses_writes else None


def _next_step(view: ReadView, pair: Pair) -> Step:
    """Returns the step that follows within the stored term, as the leader sees it."""
    partner_term = superseded.partner_contact(view).highest
    if pair.step is Step.HANDED_OVER and partner_term == pair.term:
        return Step.SETTLED
    if pair.step is Step.FENCING and not awaits_fencing(view) and not last_wal.is_pending(view):
        return Step.TAKING_OVER
    if pair.step is Step.TAKING_OVER and view.server.phase is Phase.PRIMARY:
        return Step.SETTLED
    return pair.step


def awaits_fencing(view: View) -> bool:
    """Returns whether an emergency promotion still waits for the partner's primary to stop.

    It waits `ANSWER_WITHIN` for the partner's agents to answer. If any does, it waits until they report the primary as
    stopped, but for at most twice the ttl: if the primary's agent is dead, the fence there stops the server within a lease.
    """
    step_began_at = view.began(view.recall(StepProgress).since)
    reports = superseded.partner_contact(view).reports_since(step_began_at)
    # A member without its DCS may not know that another one has become the leader. So the others' word goes first.
    informed = [report for report in reports if report.reads_dcs]
    is_stopped = any(report.is_fenced for report in informed or reports)
    if reports and (not is_stopped or any(report.accepts_writes for report in reports)):
        return view.now - step_began_at < 2 * view.settings.ttl
    return not informed and view.now - step_began_at < ANSWER_WITHIN


def _with_partner_addresses(pair: Pair, report: Report) -> Pair:
    """Returns the record with the leader, members and proxies from a report of the partner's leader.

    A member that is down keeps its last addresses. Reports of other members are ignored, so the last leader stays recorded.
    """
    if not report.leads:
        return pair
    members = {}
    for name, address in report.members.items():
        is_complete = bool(address.api_url and address.conn_url)
        members[name] = address if is_complete else pair.members.get(name, address)
    return pair._replace(leader=report.leader, members=members, proxy=report.proxy)


def with_switch_request(pair: Pair, leader: str) -> Pair:
    """Returns the record with the request that this leader stops and hands over."""
    return pair._replace(step=Step.STOPPING, stopping=leader, requests=pair.requests + 1, failure="")


def with_emergency_promotion(view: View, pair: Pair) -> Pair:
    """Returns the record after an operator has promoted this cluster, with whatever WAL its leader has.

    A primary cluster that only waits for the partner to answer keeps its term, and declares the partner lost. If the
    partner was promoted meanwhile, that promotion wins.
    """
    latest_term = superseded.latest_term(view, pair)
    is_in_planned_takeover = pair.step is Step.TAKING_OVER and not pair.term.forced
    if superseded.stays_primary(pair, latest_term) and not is_in_planned_takeover:
        return pair._replace(partner_lost=True)
    # With N as the latest term, N + 1 may have been taken by a handover that this cluster has not heard of. The next number
    # that names this cluster is N + 2 if N does, and otherwise N + 3.
    number = latest_term.number + (2 if pair.is_named_by(latest_term) else 3)
    term = Term(number, view.server.timeline or 0, view.server.lsn or lsns.Lsn(0), forced=True, since=view.wall)
    return _enter_term(pair, term, Step.FENCING)._replace(partner_lost=True, revocable=True)


def with_promotion_withdrawn(view: View, cluster: Cluster, pair: Pair) -> Pair | None:
    """Returns the record after an operator has withdrawn this cluster's emergency promotion, or None if it is too late."""
    partner_term = superseded.partner_contact(view).highest
    if not pair.revocable or (partner_term is not None and partner_term.rank >= pair.term.rank):
        return None
    # The term keeps `forced`. Together with `declined`, that marks it as a withdrawal.
    term = pair.term._replace(number=pair.term.number + 1, declined="its promotion was withdrawn", since=view.wall)
    return _step_down(cluster, pair, term)
