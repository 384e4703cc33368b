"""Exchanges reports with the partner. It decides nothing.

A request carries this member's report, and the answer that of the other member. What is heard goes into the next view. The
leaders talk every few seconds. Any other member asks only while its cluster has no leader, or while it is not cleared.
"""

import logging
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.ha import superseded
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
from pgctl.rest.client import ApiCall, CallResult

log = logging.getLogger(__name__)

_TASK = "partner"
EVERY = 3.0
"""Seconds between two exchanges."""
_WHILE_CHANGING = 0.25
_HURRIES_FOR = 30.0
"""Seconds after a change for which a step that clients wait for is followed closely."""
_ANSWER_WITHIN = Seconds(3.0)
_POSITIONS_WITHIN = Seconds(0.5)
_LOOK = Seconds(0.02)
_CHANGES = threading.Lock()
"""Held while a contact is replaced. Nothing waits meanwhile."""


def change_contact(services: SharedServices, pair: Pair, change: Callable[[Contact], Contact]) -> None:
    """Changes what the next view has of the partner. What was heard of an earlier partner is dropped."""
    published = services.published_state
    with _CHANGES:
        published.contact = change(published.contact if published.contact.pair_id == pair.id else Contact(pair.id))


def report_now(services: SharedServices, view: View, pair: Pair) -> Report:
    """Returns this member's report with the positions of this moment, if its server gives them."""
    if view.leads and view.server.queried and view.running is None:
        with suppress(ServerError):
            view = replace(view, server=view.server.with_positions(services.server.positions(_POSITIONS_WITHIN)))
    report = reports.own_report(view, pair, services.published_state.read().scope)
    report = report._replace(findings=report_document.write_pgctl_fields(services.published_state.observations))
    last = services.published_state.contact.own
    return report._replace(lag=last.lag if last is not None and report.accepts_writes else None)


def hear(services: SharedServices, pair: Pair, own: Report, report: Report) -> None:
    """Notes the report of a member of either cluster, and wakes the loop if a decision may depend on it."""
    after = reports.after_member if report.cluster == own.cluster else reports.after_partner
    before = services.published_state.contact
    change_contact(services, pair, lambda contact: after(contact, pair, report, services.clock.now()))
    contact = services.published_state.contact
    is_news = before.highest != contact.highest or _essence(before.report) != _essence(contact.report)
    if is_news or (pair.is_primary and own.cleared_ago is None):
        services.wakeup.set()


def _essence(report: Report | None) -> object:
    """Returns the fields whose change the other cluster should learn at once."""
    if report is None:
        return None
    roles = (report.term, report.leader, report.accepts_writes, report.streams, report.is_fenced, report.obstacle)
    return roles, report.members, report.proxy, report.settings, report.repositories, report.highest_timeline


def tasks(services: SharedServices) -> Iterator[Task]:
    yield Task(_TASK, Link(services).talk, EVERY, _news)


def _news(view: View) -> object:
    """Returns what this member reports at once when it changes, or None if the cluster has no partner."""
    pair = view.settings.pair
    return pair and (_essence(reports.own_report(view, pair, "")), pair.step)


class Link:
    """It remembers what the task has last reported, and the samples from which it measures the lag."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._reported: object = None
        self._changed_at = 0.0
        self._samples: tuple[lag.Sample, ...] = ()

    def talk(self) -> float:
        """Exchanges reports if this member has to, and returns the seconds until the next time."""
        began = self._services.clock.now()
        view = self._services.published_state.last_view
        pair = view.settings.pair
        news = _news(view)
        is_news = news != self._reported
        if is_news:
            self._reported = news
            self._changed_at = began
        hurries = pair is not None and pair.step is not Step.SETTLED and began - self._changed_at < _HURRIES_FOR
        if pair is not None and self._has_to_ask(view, pair, at_once=is_news or hurries):
            self._exchange(view, pair)
        return began + (_WHILE_CHANGING if hurries else EVERY) - self._services.clock.now()

    def _has_to_ask(self, view: View, pair: Pair, *, at_once: bool) -> bool:
        if _lacks_clearance(view, pair):
            return True
        if view.another_leads or (view.cluster is None and not view.lease.held):
            return False
        heard_at = self._services.published_state.contact.heard_at
        # The primary cluster asks regularly, and that serves both.
        return at_once or pair.is_primary or heard_at is None or self._services.clock.now() - heard_at > EVERY + 0.5

    def _exchange(self, view: View, pair: Pair) -> None:
        began = self._services.clock.now()
        own = report_now(self._services, view, pair)
        targets = self._targets(view, pair)
        change_contact(
            self._services, pair, lambda contact: contact._replace(own=own, asked_since=contact.asked_since or began)
        )
        problems = self._ask(targets, pair, own)
        contact = self._services.published_state.contact
        if contact.asked_since is not None and problems:
            if not contact.failure:
                log.warning("no member of %s answers: %s", pair.partner, problems[0])
            change_contact(self._services, pair, lambda contact: contact._replace(failure=problems[0]))
        if not own.accepts_writes:
            self._samples = ()
        elif problems or contact.asked_since is None:  # an exchange that was cut short has only the position of the last
            self._measure(pair, own, lag.Sample(began, own.received), contact.report)
        if contact.report is not None:
            note_repositories(self._services, view, contact.report)

    def _targets(self, view: View, pair: Pair) -> Mapping[str, str]:
        """Returns name → URL of the members to ask: the partner's leader alone while all is well."""
        contact = self._services.published_state.contact
        last = contact.report
        urls = {name: address.api_url for name, address in pair.members.items()}
        if _lacks_clearance(view, pair):
            members = view.last_read.members if view.last_read is not None else ()
            return urls | {member.name: member.api_url or "" for member in members if member.name != view.me}
        all_is_well = contact.asked_since is None and pair.step is not Step.FENCING
        if all_is_well and last is not None and last.leads and last.member in urls:
            return {last.member: urls[last.member]}
        return urls

    def _ask(self, targets: Mapping[str, str], pair: Pair, own: Report) -> list[str]:
        """Notes each answer as it comes, and returns why members of the partner gave none.

        A member that is silent does not delay the news that this one has meanwhile.
        """
        # No cluster is named, which saves a round trip between the sites. Both ends check the id of the pair instead.
        calls = [ApiCall.of(Member.from_addresses("", name, url), operations.REPORT, own) for name, url in targets.items()]
        pending = [self._services.client.begin(call, budget=_ANSWER_WITHIN) for call in calls]
        deadline = self._services.clock.now() + _ANSWER_WITHIN
        hurries = pair.step is not Step.SETTLED
        problems = []
        while pending and self._services.clock.now() < deadline and not self._services.tasks.stopped():
            was_answered = self._services.published_state.contact.asked_since is None
            if self._services.tasks.is_due(_TASK) or (was_answered and hurries):
                return []
            pending[0].answer(_LOOK)
            for call in list(pending):
                if (result := call.answer(Seconds(0))) is not None:
                    pending.remove(call)
                    problem = self._take(result, pair, own)
                    problems += [problem] if problem and result.call.name in pair.members else []
        return problems or ["no answer in time"]

    def _take(self, result: CallResult, pair: Pair, own: Report) -> str | None:
        """Notes the report in an answer, or returns why there is none."""
        report = partner.read_report(result.document)
        if report is not None and report.pair_id == pair.id:
            hear(self._services, pair, own, report)
            return None
        said = result.problem if result.response is None else result.response.text[:200]
        return f"{result.call.name}: {said}"

    def _measure(self, pair: Pair, own: Report, sample: lag.Sample, standby: Report | None) -> None:
        self._samples = lag.with_sample(self._samples, sample, standby.replayed if standby else Lsn(0))
        measured = own._replace(lag=lag.measure(self._samples, standby) if standby else None)
        change_contact(self._services, pair, lambda contact: contact._replace(own=measured))


def note_repositories(services: SharedServices, view: View, primary: Report) -> None:
    """Stores what the primary cluster says of its backup repositories. The members here then ask for their keys."""
    pair = view.settings.pair
    if view.cluster is None or pair is None or pair.is_primary or not view.leads or primary.settings is None:
        return
    if reports.with_repositories(view.cluster.backup, primary) == view.cluster.backup:
        return
    with suppress(StoreUnreachable, OutcomeUnknown):  # the next report brings them again
        stored, revision = services.store.read_backup(budget=_ANSWER_WITHIN)
        services.store.write_backup(reports.with_repositories(stored, primary), expect=revision, budget=_ANSWER_WITHIN)


def _lacks_clearance(view: View, pair: Pair) -> bool:
    return pair.is_primary and not superseded.is_cleared(view)
