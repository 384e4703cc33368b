"""Tries the logins that this member would need after a change of primary: for replication, and for pg_rewind.

Each attempt is a *trial*. A failure has a `sqlstate` if the other server has refused the login, and none if that server was
not reached.

It also verifies this server's copy of each page that another member reports as damaged, to show where a sound copy exists.
"""

from collections.abc import Callable, Iterable, Mapping

from pgctl.agent.collectors import database_trials
from pgctl.agent.collectors.collector import SOON, Collector, Trigger
from pgctl.agent.collectors.databases import Databases
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.failover import superseded
from pgctl.ha.replication import upstreams
from pgctl.ha.types.view import View
from pgctl.model.members.member import Member, State
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import FailedTrial, Page, Trial
from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Cluster
from pgctl.postgresql import data_check
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import trials
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds

_REFUSED_EVERY = 60.0
"""Seconds between two rounds while a login is refused, which the other server logs each time."""
_UNREACHED_EVERY = 15.0
"""Seconds between two rounds while a server cannot be reached."""
_MEMBERS_WITHIN = Seconds(1.0)
_MOST_PAGES = 20

_Failures = Mapping[tuple[str, str], FailedTrial]
"""The key is the kind of trial and the name of the member."""


class Logins(Collector):
    """Tries the logins to each possible upstream, and publishes the failures."""

    name = "logins"
    every = 300.0
    """The interval is long, because each login costs both sides a TLS handshake and a password's hash."""
    needs_server = True

    def __init__(self, services: SharedServices) -> None:
        super().__init__(services)
        self._failures: _Failures = {}
        """The trials that fail at present. A trial whose outcome is unknown keeps its last failure."""

    def condition(self, view: View) -> object:
        """Returns a value that changes with this server and with the running upstreams, so that each change causes a run."""
        running_upstreams = [
            (member.name, member.conn_url) for member in _possible_upstreams(view) if member.state == State.RUNNING
        ]
        server_condition = super().condition(view)
        return (server_condition, running_upstreams) if server_condition else None

    def collect(self, view: View, _trigger: Trigger) -> float | None:
        """Runs the trials. While one fails, this returns a shorter interval until the next run."""
        instance = self._services.server.configured()
        members = _possible_upstreams(view)
        statuses = self._services.client.waiting_once().status(members, budget=_MEMBERS_WITHIN) if members else ()
        running = (member for member, status in zip(members, statuses, strict=True) if _is_server_running(member, status))
        targets = [target for member in running if (target := upstreams.member_as_upstream(view, member, slot=False))]
        previous_failures = self._failures
        self._try_logins(instance, targets, rewind=view.server.can_rewind)
        sound_pages = _find_sound_copies(instance, statuses)
        fields = MemberReport(failed_trials=tuple(self._failures.values()), sound_pages=sound_pages)
        self._publish(view, fields, adds_to=Databases.name)
        has_new_failure = bool(self._failures.keys() - previous_failures.keys())
        if has_new_failure:
            return SOON  # a new failure may be that of a server that was just being restarted
        intervals = (_REFUSED_EVERY if failure.sqlstate else _UNREACHED_EVERY for failure in self._failures.values())
        return min(intervals, default=None)

    def _try_logins(self, instance: Instance, targets: list[Upstream], *, rewind: bool) -> None:
        """Connects to each of these members, as a standby would, and with `rewind` also as pg_rewind would.

        The failures replace those in `self._failures`.
        """
        attempts: dict[str, Callable[[Instance, Upstream], FailedTrial | None]] = {Trial.REPLICATION: trials.try_replication}
        if rewind:
            attempts[Trial.REWIND] = trials.try_rewind
        failures = {}
        for upstream in targets:
            for trial, attempt in attempts.items():
                key = trial, upstream.name
                try:
                    failure = attempt(instance, upstream)
                except ServerError:  # the outcome is unknown, so the last one stays
                    failure = self._failures.get(key)
                if failure is not None:
                    failures[key] = database_trials.without_secrets(instance, failure)
                    if trial == Trial.REPLICATION and not failure.sqlstate:  # the server was not reached at all
                        break
        self._failures = _with_expired_passwords(instance, failures)


def _with_expired_passwords(instance: Instance, failures: _Failures) -> _Failures:
    """Marks the failures of roles whose VALID UNTIL has passed. A server refuses such a password as if it were wrong."""
    refused_roles = [failure.role for failure in failures.values() if failure.sqlstate]
    if not refused_roles:
        return failures
    try:
        expired_roles = trials.expired_roles(instance, refused_roles)
    except ServerError:
        return failures
    return {key: failure._replace(expired=failure.role in expired_roles) for key, failure in failures.items()}


def _is_server_running(member: Member, status: PeerStatus) -> bool:
    """Returns whether a member's server is running. The DCS lags behind, so it counts only if the agent did not answer."""
    return status.reachable if status.answered else member.state == State.RUNNING


def _find_sound_copies(instance: Instance, statuses: Iterable[PeerStatus]) -> tuple[Page, ...]:
    """Returns the pages that other members report as damaged, and that are sound in this member's data directory."""
    damaged: list[Page] = []
    for status in statuses:
        damaged.extend(status.report.damaged_pages or ())
    to_verify = list(dict.fromkeys(damaged))[:_MOST_PAGES]
    return tuple(page for page in to_verify if data_check.is_sound(instance.data_dir, page))


def _possible_upstreams(view: View) -> list[Member]:
    """Returns the members that this one may have to stream from: the leader, and those that could replace it.

    There are none while this member is the subscriber of a major upgrade, or has its data at a recovery target.
    """
    cluster = view.last_read
    if cluster is None or cluster.upgrade.is_upgrade_subscriber(view.me) or view.server.restored_to:
        return []
    others = (member for member in cluster.members if member.name != view.me)
    members = [member for member in others if member.name == cluster.leader_name or not member.tags.nofailover]
    return members + _leader_of_standby_cluster(view, cluster)


def _leader_of_standby_cluster(view: View, cluster: Cluster) -> list[Member]:
    """Returns the leader of the partner cluster, which this primary would follow after a switchover between the sites.

    The list is empty unless this server is the primary, and the partner answers and is streaming.
    """
    contact = superseded.partner_contact(view)
    if view.server.phase is not Phase.PRIMARY or contact.report is None or contact.failure or not contact.report.streams:
        return []
    leader = cluster.member_of_pair(contact.report.leader)
    return [] if leader is None else [leader._replace(state=State.RUNNING)]
