"""This module exchanges reports with the partner, which is the other cluster of a pair. It decides nothing.

A request carries this member's `Report`, and the answer carries the other member's. What this agent has learned is kept as
its `Contact`, which goes into the next cycle's view.

The two leaders exchange reports every few seconds. Any other member asks only while its cluster has no leader, or while it
lacks *clearance*: recent evidence that its cluster is still the primary one (see `ha.failover.superseded`).

The *urgent state* is the part of a report whose change the partner should learn at once, such as the term or the leader.
"""

import logging
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.ha.failover import superseded
from pgctl.ha.types.view import View
from pgctl.model.documents import report_document
from pgctl.model.members.member import Member
from pgctl.model.reports import partner
from pgctl.model.reports.partner import Contact, Report
from pgctl.model.settings.pair_setting import Pair, Step
from pgctl.model.wal.lsns import Lsn
from pgctl.pair import operations
from pgctl.pair.rules import lag, reports
from pgctl.primitives.errors import OutcomeUnknown, ServerError, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.rest.calls import ApiCall, CallResult

log = logging.getLogger(__name__)

_TASK = "partner"
EXCHANGE_INTERVAL = 3.0
"""Seconds between two exchanges."""
_FAST_INTERVAL = 0.25
"""Seconds between two exchanges during a change of roles, because clients are waiting."""
_FAST_EXCHANGES_FOR = 30.0
"""Seconds for which `_FAST_INTERVAL` is used, counted from the last change of this member's urgent state."""
_ANSWER_WITHIN = Seconds(3.0)
_POSITIONS_WITHIN = Seconds(0.5)
"""Seconds that the local server has to answer the query for its WAL positions."""
_POLL_INTERVAL = Seconds(0.02)
_CONTACT_LOCK = threading.Lock()
"""This lock is held while the contact is replaced. No I/O is done under it."""


def change_contact(services: SharedServices, pair: Pair, change: Callable[[Contact], Contact]) -> None:
    """Applies `change` to the contact that the next view gets. A contact with an earlier partner is discarded first."""
    published = services.published_state
    with _CONTACT_LOCK:
        contact = published.contact if published.contact.pair_id == pair.id else Contact(pair.id)
        published.contact = change(contact)


def build_current_report(services: SharedServices, view: View, pair: Pair) -> Report:
    """Returns this member's complete report. An idle leader queries its server for the current WAL positions."""
    view = replace(view, contact=services.published_state.contact)
    if view.leads and view.server.queried and view.running is None:
        with suppress(ServerError):
            view = replace(view, server=view.server.with_positions(services.server.positions(_POSITIONS_WITHIN)))
    report = reports.own_report(view, pair, services.published_state.read().scope)
    report = report._replace(findings=report_document.write_pgctl_fields(services.published_state.observations))
    # Only a primary measures the lag, after each exchange. Its last figure is carried over into the new report.
    last_report = services.published_state.contact.own
    return report._replace(lag=last_report.lag if last_report is not None and report.accepts_writes else None)


def record_report(services: SharedServices, pair: Pair, own_report: Report, report: Report) -> None:
    """Adds a received report to the contact, and wakes the loop if a decision may depend on it.

    The report may come from the partner, or from another member of this cluster.
    """
    update = reports.with_member_report if report.cluster == own_report.cluster else reports.with_partner_report
    old_contact = services.published_state.contact
    change_contact(services, pair, lambda contact: update(contact, pair, report, services.clock.now()))
    contact = services.published_state.contact
    has_new_term = old_contact.highest != contact.highest
    has_urgent_change = _urgent_fields(old_contact.report) != _urgent_fields(contact.report)
    awaits_clearance = pair.is_primary and own_report.cleared_ago is None
    if has_new_term or has_urgent_change or awaits_clearance:
        services.wakeup.set()


def _urgent_fields(report: Report | None) -> object:
    """Returns the fields whose change the other cluster should learn at once."""
    if report is None:
        return None
    roles = (report.term, report.leader, report.accepts_writes, report.streams, report.is_fenced, report.obstacle)
    return roles, report.members, report.proxy, report.settings, report.repositories, report.highest_timeline


def tasks(services: SharedServices) -> Iterator[Task]:
    yield Task(_TASK, ReportExchanger(services).run_once, EXCHANGE_INTERVAL, _own_urgent_state)


def _own_urgent_state(view: View) -> object:
    """Returns a value whose change makes this member report at once, or None if the cluster has no partner."""
    pair = view.settings.pair
    if pair is None:
        return None
    return _urgent_fields(reports.own_report(view, pair, scope="")), pair.step


class ReportExchanger:
    """This task sends reports. It remembers the last urgent state, and the samples from which it measures the lag."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._last_urgent_state: object = None
        self._changed_at = 0.0
        self._samples: tuple[lag.Sample, ...] = ()

    def run_once(self) -> float:
        """Exchanges reports if this member has to, and returns the seconds until the next time."""
        began = self._services.clock.now()
        view = self._services.published_state.last_view
        pair = view.settings.pair
        urgent_state = _own_urgent_state(view)
        has_changed = urgent_state != self._last_urgent_state
        if has_changed:
            self._last_urgent_state = urgent_state
            self._changed_at = began
        roles_are_changing = pair is not None and pair.step is not Step.SETTLED
        uses_fast_interval = roles_are_changing and began - self._changed_at < _FAST_EXCHANGES_FOR
        if pair is not None and self._has_to_ask(view, pair, has_urgent_news=has_changed or uses_fast_interval):
            self._exchange(view, pair)
        elif pair is not None and view.another_leads and view.cluster and (leader := view.cluster.leader_member):
            change_contact(self._services, pair, lambda old: reports.with_leaders_contact(old, leader, view.now, view.wall))
        interval = _FAST_INTERVAL if uses_fast_interval else EXCHANGE_INTERVAL
        return began + interval - self._services.clock.now()

    def _has_to_ask(self, view: View, pair: Pair, *, has_urgent_news: bool) -> bool:
        """Returns whether this member sends its report now."""
        if _lacks_clearance(view, pair):
            return True
        # Leave the exchange to the leader. Without the DCS, only a member that still holds its lease goes on with it.
        if view.another_leads or (view.cluster is None and not view.lease.held):
            return False
        heard_at = self._services.published_state.contact.heard_at
        if has_urgent_news or pair.is_primary:
            return True
        # The primary cluster's regular request informs both sides, so the standby cluster asks only if that is overdue.
        return heard_at is None or self._services.clock.now() - heard_at > EXCHANGE_INTERVAL + 0.5

    def _exchange(self, view: View, pair: Pair) -> None:
        """Sends this member's report, records the answers or their absence, and measures the lag."""
        began = self._services.clock.now()
        own_report = build_current_report(self._services, view, pair)
        targets = self._members_to_ask(view, pair)
        change_contact(
            self._services, pair, lambda contact: contact._replace(own=own_report, asked_since=contact.asked_since or began)
        )
        # A shutdown may take long, and the switch can be given up until it ends. So the partner repeats its last check.
        is_shutting_down = pair.stopping == view.me and not own_report.accepts_writes
        problems = self._send_report(targets, pair, own_report._replace(asks_for_check=is_shutting_down))
        contact = self._services.published_state.contact
        has_partner_answered = _has_partner_answered(contact)
        if problems and not has_partner_answered:
            if not contact.failure:
                log.warning("no member of %s answers: %s", pair.partner, problems[0])
            change_contact(self._services, pair, lambda contact: contact._replace(failure=problems[0]))
        # Only a primary measures the lag. An exchange that was cut short, with neither an answer nor a problem, measures
        # nothing, because the partner's position is an old one.
        if not own_report.accepts_writes:
            self._samples = ()
        elif problems or has_partner_answered:
            self._measure_lag(pair, own_report, lag.Sample(began, own_report.received), contact.report)
        if contact.report is not None:
            store_repositories(self._services, view, contact.report)

    def _members_to_ask(self, view: View, pair: Pair) -> Mapping[str, str]:
        """Returns the URLs of the members to ask, by name.

        Normally that is the partner's leader alone. After an unanswered request, and in an emergency promotion, it is all
        the partner's members. A member that lacks clearance also asks its own cluster's members, which may have evidence.
        """
        contact = self._services.published_state.contact
        last_report = contact.report
        urls = {name: address.api_url for name, address in pair.members.items()}
        if _lacks_clearance(view, pair):
            members = view.last_read.members if view.last_read is not None else ()
            return urls | {member.name: member.api_url or "" for member in members if member.name != view.me}
        is_leader_enough = _has_partner_answered(contact) and pair.step is not Step.FENCING
        if is_leader_enough and last_report is not None and last_report.leads and last_report.member in urls:
            return {last_report.member: urls[last_report.member]}
        return urls

    def _send_report(self, targets: Mapping[str, str], pair: Pair, own_report: Report) -> list[str]:
        """Sends the report to all targets at once, and records each answer as it arrives.

        Returns why members of the partner gave no report, or ["no answer in time"] if no reason is known. It stops early,
        and returns an empty list, if the next exchange is due or the partner has answered during a change of roles. So an
        unreachable member does not delay this member's next report.
        """
        # No cluster is named, which saves a round trip between the sites. Both ends check the id of the pair instead.
        calls = [
            ApiCall.for_operation(Member.from_addresses("", name, url), operations.REPORT, own_report)
            for name, url in targets.items()
        ]
        pending = [self._services.client.begin(call, budget=_ANSWER_WITHIN) for call in calls]
        deadline = self._services.clock.now() + _ANSWER_WITHIN
        roles_are_changing = pair.step is not Step.SETTLED
        problems = []
        while pending and self._services.clock.now() < deadline and not self._services.tasks.stopped():
            has_partner_answered = _has_partner_answered(self._services.published_state.contact)
            if self._services.tasks.is_due(_TASK) or (has_partner_answered and roles_are_changing):
                return []
            # This only waits a moment. The loop below collects whichever answers have arrived.
            pending[0].answer(_POLL_INTERVAL)
            for call in list(pending):
                if (result := call.answer(Seconds(0))) is not None:
                    pending.remove(call)
                    problem = self._record_answer(result, pair, own_report)
                    if problem and result.call.name in pair.members:
                        problems.append(problem)
        return problems or ["no answer in time"]

    def _record_answer(self, result: CallResult, pair: Pair, own_report: Report) -> str | None:
        """Records the report in an answer and returns None, or returns why the answer has no report."""
        report = partner.read_report(result.document)
        if report is not None and report.pair_id == pair.id:
            record_report(self._services, pair, own_report, report)
            return None
        problem = result.problem if result.response is None else result.response.text[:200]
        return f"{result.call.name}: {problem}"

    def _measure_lag(self, pair: Pair, own_report: Report, sample: lag.Sample, standby: Report | None) -> None:
        """Adds a sample of this primary's WAL position, and puts the standby cluster's lag into the own report."""
        self._samples = lag.with_sample(self._samples, sample, standby.replayed if standby else Lsn(0))
        report_with_lag = own_report._replace(lag=lag.measure(self._samples, standby) if standby else None)
        change_contact(self._services, pair, lambda contact: contact._replace(own=report_with_lag))


def store_repositories(services: SharedServices, view: View, primary: Report) -> None:
    """Has the standby cluster's leader store what the primary cluster reports about its backup repositories.

    The report has only hashes of the repositories' keys. Once these are in the DCS, the members ask for the keys.
    """
    pair = view.settings.pair
    if view.cluster is None or pair is None or pair.is_primary or not view.leads or primary.settings is None:
        return
    if reports.with_repositories(view.cluster.backup, primary) == view.cluster.backup:
        return
    with suppress(StoreUnreachable, OutcomeUnknown):  # the next report brings them again
        stored, revision = services.store.read_backup(budget=_ANSWER_WITHIN)
        services.store.write_backup(reports.with_repositories(stored, primary), expect=revision, budget=_ANSWER_WITHIN)


def _has_partner_answered(contact: Contact) -> bool:
    """Returns whether no request to the partner is unanswered. Any report from the partner resets `asked_since`."""
    return contact.asked_since is None


def _lacks_clearance(view: View, pair: Pair) -> bool:
    return pair.is_primary and not superseded.is_cleared(view)
