"""This module checks the premises of a planned switch right before the primary stops.

The preparation of the stop can take minutes, and the partner's last report says nothing about a write that it has not tried.
So each leader reads its DCS again and tries a write: the partner's first, at the request of this one. Between switches the
leaders try a write now and then, so that `pgctl status` does not call a pair ready whose DCS is full.
"""

from collections.abc import Iterator
from functools import partial

from pgctl.agent import stop_premises
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.ha.types.jobs import Job, Stop
from pgctl.ha.types.view import View
from pgctl.model.members.member import Member
from pgctl.model.settings.pair_setting import Pair
from pgctl.pair import operations
from pgctl.pair.agent import link
from pgctl.pair.rules import reports
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Seconds

_PARTNER_WITHIN = Seconds(5.0)
_TRIAL_EVERY = 10.0
_FAILED_TRIAL_EVERY = 2.0


def why_not_stop(services: SharedServices, job: Job) -> str | None:
    """Returns why the job must not stop the primary for the partner, or None if it may, or is another job."""
    view = services.published_state.last_view
    if not isinstance(job, Stop) or not job.to_partner:
        return None
    if view.settings.pair is None:
        return "the pair has ended"
    return _partners_obstacle(services, view, view.settings.pair) or own_obstacle(services, view.settings.pair)


def _partners_obstacle(services: SharedServices, view: View, pair: Pair) -> str | None:
    """Has the partner's leader check its cluster now."""
    address = pair.members.get(pair.leader)
    leader = Member.from_addresses("", pair.leader, address.api_url if address else None)
    own_report = link.build_current_report(services, view, pair)._replace(asks_for_check=True)
    try:
        report = services.client.ask(leader, operations.REPORT, own_report, budget=_PARTNER_WITHIN, otherwise="no report")
    except PgctlError:
        return f"{pair.partner} has stopped answering"
    link.record_report(services, pair, own_report, report)
    return report.obstacle or None


def own_obstacle(services: SharedServices, pair: Pair) -> str | None:
    """Returns why this member could not store its next step of a switch, as its DCS shows at this moment."""
    if (why := stop_premises.leaders_obstacle(services)) is not None:
        return why
    return None if _try_write(services, pair) else reports.describe_refused_writes(services.published_state.last_view.scope)


def _try_write(services: SharedServices, pair: Pair) -> bool:
    """Returns whether the DCS accepts a write, and notes that for this member's reports."""
    has_failed = not stop_premises.try_write(services)
    link.change_contact(services, pair, lambda contact: contact._replace(has_failed_trial=has_failed))
    return not has_failed


def tasks(services: SharedServices) -> Iterator[Task]:
    yield Task("trial write", partial(_repeat_trial, services), _TRIAL_EVERY, _leads_cluster_of_pair)


def _leads_cluster_of_pair(view: View) -> bool:
    return view.leads and view.settings.pair is not None


def _repeat_trial(services: SharedServices) -> float | None:
    view = services.published_state.last_view
    if view.settings.pair is None or not view.leads or _try_write(services, view.settings.pair):
        return None
    return _FAILED_TRIAL_EVERY
