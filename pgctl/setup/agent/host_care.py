"""The agent's periodic tasks on a host that `pgctl setup` or `pgctl join` made.

They update the files of earlier releases, renew the host's certificate, keep the proxies' service informed, poll the
members of the cluster's own etcd, and move etcd's leader.
"""

import logging
from collections.abc import Iterator, Mapping
from contextlib import suppress

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.agent.system import memory
from pgctl.dcs import keys
from pgctl.ha.types.view import View
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Backoff, Seconds
from pgctl.setup import repair
from pgctl.setup.agent import proxies
from pgctl.setup.agent.unfinished_commands import UnfinishedCommands
from pgctl.setup.certificates import admission, renewal
from pgctl.setup.etcd import etcd_leader
from pgctl.setup.etcd.etcd_members import EtcdMembers
from pgctl.setup.proxy import standing

log = logging.getLogger(__name__)

_CHECK_INTERVAL = 60.0
"""Seconds between two checks of this host."""
_REPAIR_INTERVAL = 120.0
_DEGRADED_ETCD_INTERVAL = 5.0
"""Seconds between two polls of etcd while a member has a problem, or while there are only two.

A member that has returned or joined counts as missing until the next poll, and this is too short to cause an alert.
"""
_PROXIES_INTERVAL = 5.0
_RENEWAL_BACKOFF = Backoff(5.0, 5.0)
_ETCD_CHECKS = ("store", "store-alarm", "vote")
"""The health checks that report problems of etcd. Their findings already explain why a task that needs etcd fails."""
_ETCD_POLL_TIMEOUT = Seconds(2.0)
_ETCD_POLL_MAX_AGE = 1.0
"""Seconds for which the last poll of etcd is recent enough to answer a request to the REST API."""


def tasks(services: SharedServices) -> Iterator[Task]:
    """Yields the tasks for this host; none if it was set up by hand.

    A task is repeated at its interval while its `condition` is true, and also runs whenever that value changes. If its work
    returns a number, that is the seconds until the next run. It also registers the poll of etcd for the REST API.
    """
    config = services.own.read()
    if not renewal.has_ca(config):
        return
    care = HostCare(services)
    # These two also run now, before the agent's first cycle, which may write the server's files.
    for work in (care.repair, care.renew):
        with suppress(PgctlError):  # the task runs the same work again later, and reports the error
            work()
    yield Task("host files", care.repair, _REPAIR_INTERVAL, delay=_CHECK_INTERVAL)
    yield Task("memory", memory.release_unused, _CHECK_INTERVAL, delay=_CHECK_INTERVAL)
    yield Task(
        "certificate",
        care.renew,
        _CHECK_INTERVAL,
        condition=_clock_offset,
        backoff=_RENEWAL_BACKOFF,
        covered_by=("certificate",),
    )
    yield Task("proxies", care.wake_proxies, _PROXIES_INTERVAL, condition=_version_of_settings)
    yield UnfinishedCommands(services).task
    # The etcd that `pgctl setup` makes has the same CA as the REST API; another DCS does not.
    has_own_etcd = config.store.options.get("cacert") == config.rest.cafile
    if has_own_etcd:
        services.published_state.has_own_etcd = True
        # The REST API and the alerts call this function when they need a fresh state of etcd's members.
        services.published_state.renew_dcs_poll = care.renew_dcs_poll
        yield Task(
            "etcd members",
            care.read_etcd_members,
            _DEGRADED_ETCD_INTERVAL,
            condition=_member_names,
            delay=_DEGRADED_ETCD_INTERVAL,
            covered_by=_ETCD_CHECKS,
        )
        yield Task(
            "etcd leader",
            care.place_etcd_leader,
            etcd_leader.CHECK_INTERVAL,
            condition=_is_leader,
            delay=etcd_leader.CHECK_INTERVAL,
            covered_by=_ETCD_CHECKS,
        )


def _is_leader(view: View) -> bool:
    return view.cluster is not None and view.cluster.leader_name == view.me


def _member_names(view: View) -> object:
    """Returns a value that changes when a host is lost or returns, and with it that host's member of etcd.

    The value is wrapped in a tuple, because a task runs only while its condition is true.
    """
    return ([member.name for member in view.cluster.members] if view.cluster else None,)


def _clock_offset(view: View) -> object:
    """Returns a value that changes when the system clock is set: its offset from the monotonic clock, in minutes.

    The certificate is checked again then. One that was signed while the clock was far ahead is not valid yet, and would shut
    the host out. The value is wrapped in a tuple, so that an offset of 0 is true too.
    """
    return ((view.wall - view.now) // 60,)


def _version_of_settings(view: View) -> object:
    """Returns a value that changes with the cluster's settings and drains; None before the first reading of the DCS."""
    if view.last_read is None:
        return None
    return view.last_read.revision(keys.CONFIG), view.last_read.revision(keys.DRAINS)


class HostCare:
    """Does the work of the tasks. Each public method but `renew_dcs_poll` is one task, and raises PgctlError."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._read_config = services.own.read
        self._state = services.published_state
        self._options_and_client: tuple[Mapping[str, object], EtcdMembers] | None = None
        self._heartbeat = proxies.HeartbeatWriter()

    def read_etcd_members(self) -> float:
        """Polls the members of etcd, updates `etcd3.hosts` in pgctl.yaml, and returns the seconds until the next poll."""
        etcd_members = self._poll_etcd()
        admission.update_etcd_hosts(self._read_config(), etcd_members)
        # An etcd of two members loses its quorum if either fails, and usually a third member is about to join.
        is_degraded = len(etcd_members) == 2 or any(etcd_member.problem for etcd_member in etcd_members)
        return _DEGRADED_ETCD_INTERVAL if is_degraded else _CHECK_INTERVAL

    def renew_dcs_poll(self) -> None:
        """Polls etcd for a request to the REST API, in that request's thread, unless the last poll is recent.

        If this fails, the request is answered with the last poll and its age.
        """
        poll_age = self._services.clock.now() - self._state.dcs_polled_at
        if poll_age > _ETCD_POLL_MAX_AGE or not self._state.etcd_members:
            with suppress(PgctlError):
                self._poll_etcd()

    def _poll_etcd(self) -> tuple[EtcdStatus, ...]:
        """Asks etcd's members for their status, and publishes the answers to the agent's other threads."""
        etcd_members = self._etcd_client().poll(_ETCD_POLL_TIMEOUT)
        self._state.etcd_members = etcd_members
        self._state.dcs_polled_at = self._services.clock.now()
        return etcd_members

    def renew(self) -> None:
        """Renews this host's certificate if that is due."""
        try:
            is_renewed = renewal.renew(self._read_config(), self._services.clock.wall())
        except PgctlError as error:
            message = "the certificate of this host expires soon or is not valid, and cannot be renewed"
            raise PgctlError(message, detail=str(error), hint=error.hint) from error
        if is_renewed:
            log.info("renewed the certificate of this host  file=%s", self._read_config().rest.certfile)
            self._services.own.ask_reload()  # the server reads its files with a reload

    def repair(self) -> None:
        """Brings the files that an earlier release has written on this host up to date."""
        config = self._read_config()
        try:
            repair.repair(admission.layout_of(config), config.postgres.data_dir, config.postgres.config_dir)
        except PgctlError as error:
            message = "the files of this host cannot be brought up to date"
            raise PgctlError(
                message, detail=str(error), hint="Correct that before you purge a package of PostgreSQL."
            ) from error

    def wake_proxies(self) -> float | None:
        """Writes the heartbeat for pgctl-proxy.service, and has that service started if the cluster has proxies.

        The heartbeat is a file that tells the service when the settings have changed. Returns None for the task's usual
        interval. If the cluster has no proxies and the service is disabled, it returns a longer one: nobody reads the
        heartbeat then, and a change of the settings runs this task at once.
        """
        view = self._state.last_view
        self._heartbeat.write(view)
        proxies.wake_follower(view.cluster, admission.layout_of(self._read_config()))
        is_without_proxies = view.cluster is not None and view.cluster.settings.proxy is None
        return _CHECK_INTERVAL if is_without_proxies and not standing.has_follower() else None

    def place_etcd_leader(self) -> None:
        """Moves etcd's leader off the hosts whose loss stops commits. Only the agent with the leader lock does that."""
        view = self._state.last_view
        if view.cluster is not None and _is_leader(view):
            etcd_leader.move_if_better(
                view.cluster, self._etcd_client(), self._read_config().store.options, self._services.clock
            )

    def _etcd_client(self) -> EtcdMembers:
        """Returns a client that is reused until its options change, because a TLS handshake costs more than its requests."""
        options = self._read_config().store.options
        if self._options_and_client is not None:
            old_options, old_client = self._options_and_client
            if old_options == options:
                return old_client
            old_client.close()
        client = EtcdMembers(options, self._services.clock)
        self._options_and_client = options, client
        return client
