"""Tries the logins that this member needs after a change of primary, and verifies pages that are damaged elsewhere."""

from collections.abc import Callable, Mapping
from contextlib import suppress

from pgctl.agent.collectors import database_trials
from pgctl.agent.collectors.collector import SOON, Collector, Trigger
from pgctl.agent.collectors.databases import Databases
from pgctl.agent.shared.services import SharedServices
from pgctl.ha import superseded
from pgctl.ha.replication import upstreams
from pgctl.ha.types.view import View
from pgctl.model.members.member import Member, State
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server.observations import FailedTrial, Trial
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
_MEMBERS_WITHIN = Seconds(1.0)
_MOST_PAGES = 20


class Logins(Collector):
    name = "logins"
    every = 300.0
    """Each login costs both sides a TLS handshake and a password's hash."""
    needs_server = True

    def __init__(self, services: SharedServices) -> None:
        super().__init__(services)
        self._failed: Mapping[tuple[str, str], FailedTrial] = {}
        """The failures by trial and member. A trial whose outcome is unknown keeps the last one."""

    def condition(self, view: View) -> object:
        running = [(member.name, member.conn_url) for member in _possible_upstreams(view) if member.state == State.RUNNING]
        return (server := super().condition(view)) and (server, running)

    def collect(self, view: View, _trigger: Trigger) -> float | None:
        """The DCS lags behind, so a member's agent says whether its server runs. Only for a silent one does the DCS."""
        instance = self._services.server.configured()
        others = _possible_upstreams(view)
        answers = self._services.client.status(others, budget=_MEMBERS_WITHIN) if others else ()
        running = (
            member
            for member, answer in zip(others, answers, strict=True)
            if (answer.reachable if answer.answered else member.state == State.RUNNING)
        )
        targets = [target for member in running if (target := upstreams.upstream_of(view, member, slot=False))]
        before = self._failed
        self._try_logins(instance, targets, rewind=view.server.can_rewind)
        damaged = list(dict.fromkeys(page for each in answers for page in each.report.damaged_pages or ()))[:_MOST_PAGES]
        sound = tuple(page for page in damaged if data_check.is_sound(instance.data_dir, page))
        self._publish(
            view, MemberReport(failed_trials=tuple(self._failed.values()), sound_pages=sound), adds_to=Databases.name
        )
        if self._failed.keys() - before.keys():  # a new failure may be that of a server that was just being restarted
            return SOON
        return min((_REFUSED_EVERY if each.sqlstate else _UNREACHED_EVERY for each in self._failed.values()), default=None)

    def _try_logins(self, instance: Instance, targets: list[Upstream], *, rewind: bool) -> None:
        """Connects to each of these members, as a standby would, and with `rewind` also as pg_rewind would."""
        kinds: dict[str, Callable[[Instance, Upstream], FailedTrial | None]] = {Trial.REPLICATION: trials.try_replication}
        if rewind:
            kinds[Trial.REWIND] = trials.try_rewind
        failures = {}
        for upstream in targets:
            for trial, attempt in kinds.items():
                key = trial, upstream.name
                try:
                    failure = attempt(instance, upstream)
                except ServerError:
                    failure = self._failed.get(key)
                if failure is not None:
                    failures[key] = database_trials.without_secrets(instance, failure)
                    if trial == Trial.REPLICATION and not failure.sqlstate:  # the server was not reached at all
                        break
        if refused := [failure.role for failure in failures.values() if failure.sqlstate]:
            with suppress(ServerError):
                expired = trials.expired_roles(instance, refused)
                failures = {key: failure._replace(expired=failure.role in expired) for key, failure in failures.items()}
        self._failed = failures


def _possible_upstreams(view: View) -> list[Member]:
    """Returns the leader and the members that could replace it. One that an upgrade or a recovery sets apart has none."""
    cluster = view.last_read
    if cluster is None or cluster.upgrade.is_upgrade_subscriber(view.me) or view.server.restored_to:
        return []
    others = (member for member in cluster.members if member.name != view.me)
    members = [member for member in others if member.name == cluster.leader_name or not member.tags.nofailover]
    return members + _leader_of_standby_cluster(view, cluster)


def _leader_of_standby_cluster(view: View, cluster: Cluster) -> list[Member]:
    """Returns the member of the partner that this primary would follow after a switch, while that answers and streams."""
    contact = superseded.contact(view)
    if view.server.phase is not Phase.PRIMARY or contact.report is None or contact.failure or not contact.report.streams:
        return []
    leader = cluster.member_of_pair(contact.report.leader)
    return [] if leader is None else [leader._replace(state=State.RUNNING)]
