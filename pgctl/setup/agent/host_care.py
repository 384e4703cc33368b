"""Looks after a host that `pgctl setup` made: its etcd, its certificate, and what earlier releases left."""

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
from pgctl.setup import admission, etcd_leader, renewal, repair
from pgctl.setup.agent import proxies
from pgctl.setup.etcd_members import EtcdMembers
from pgctl.setup.proxy import standing

log = logging.getLogger(__name__)

_CHECK_INTERVAL = 60.0
"""Seconds between two checks of this host."""
_REPAIR_INTERVAL = 120.0
_DEGRADED_ETCD_INTERVAL = 5.0
"""Seconds for which a member of etcd that is back, or has joined, still counts as missing: too few for an alert."""
_PROXIES_INTERVAL = 5.0
_RENEWAL_BACKOFF = Backoff(5.0, 5.0)
_ETCD_CHECKS = ("store", "store-alarm", "vote")
_ETCD_POLL_TIMEOUT = Seconds(2.0)
_ETCD_POLL_MAX_AGE = 1.0


def tasks(services: SharedServices) -> Iterator[Task]:
    own = services.own.read()
    if not renewal.has_ca(own):
        return
    care = HostCare(services)
    for work in (care.repair, care.renew):  # at once, because the first cycle may write the server's files
        with suppress(PgctlError):  # its task reports that
            work()
    yield Task("host files", care.repair, _REPAIR_INTERVAL, delay=_CHECK_INTERVAL)
    yield Task("memory", memory.release_unused, _CHECK_INTERVAL, delay=_CHECK_INTERVAL)
    yield Task(
        "certificate", care.renew, _CHECK_INTERVAL, _clock_offset, backoff=_RENEWAL_BACKOFF, covered_by=("certificate",)
    )
    yield Task("proxies", care.wake_proxies, _PROXIES_INTERVAL, _version_of_settings)
    if own.store.options.get("cacert") == own.rest.cafile:
        services.published_state.has_own_etcd = True
        services.published_state.renew_dcs_poll = care.renew_dcs_poll
        yield Task(
            "etcd members",
            care.read_etcd_members,
            _DEGRADED_ETCD_INTERVAL,
            _member_names,
            delay=_DEGRADED_ETCD_INTERVAL,
            covered_by=_ETCD_CHECKS,
        )
        yield Task(
            "etcd leader",
            care.place_etcd_leader,
            etcd_leader.CHECK_INTERVAL,
            _is_leader,
            delay=etcd_leader.CHECK_INTERVAL,
            covered_by=_ETCD_CHECKS,
        )


def _is_leader(view: View) -> bool:
    return view.cluster is not None and view.cluster.leader_name == view.me


def _member_names(view: View) -> object:
    """Returns a value that changes when a host is lost or returns, as its member of etcd then does too."""
    return ([member.name for member in view.cluster.members] if view.cluster else None,)


def _clock_offset(view: View) -> object:
    """Returns a value that changes when the clock is set. A certificate from a clock far ahead would shut the host out."""
    return ((view.wall - view.now) // 60,)


def _version_of_settings(view: View) -> object:
    return view.last_read and (view.last_read.revision(keys.CONFIG), view.last_read.revision(keys.DRAINS))


class HostCare:
    """Each public method but `renew_dcs_poll` is the work of one task, and raises PgctlError."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._own = services.own.read
        self._state = services.published_state
        self._kept_etcd: tuple[Mapping[str, object], EtcdMembers] | None = None

    def read_etcd_members(self) -> float:
        """Publishes the members of etcd, and returns the seconds until that is due again."""
        etcd_members = self._poll_etcd()
        admission.update_etcd_hosts(self._own(), etcd_members)
        return (
            _DEGRADED_ETCD_INTERVAL
            if len(etcd_members) == 2 or any(etcd_member.problem for etcd_member in etcd_members)
            else _CHECK_INTERVAL
        )

    def renew_dcs_poll(self) -> None:
        """Runs in a thread of the REST API. If it fails, the answer has the last poll, with its age."""
        if self._services.clock.now() - self._state.dcs_polled_at > _ETCD_POLL_MAX_AGE or not self._state.etcd_members:
            with suppress(PgctlError):
                self._poll_etcd()

    def _poll_etcd(self) -> tuple[EtcdStatus, ...]:
        etcd_members = self._etcd().poll(_ETCD_POLL_TIMEOUT)
        self._state.etcd_members = etcd_members
        self._state.dcs_polled_at = self._services.clock.now()
        return etcd_members

    def renew(self) -> None:
        try:
            is_renewed = renewal.renew(self._own(), self._services.clock.wall())
        except PgctlError as error:
            message = "the certificate of this host expires soon or is not valid, and cannot be renewed"
            raise PgctlError(message, detail=str(error), hint=error.hint) from error
        if is_renewed:
            log.info("renewed the certificate of this host  file=%s", self._own().rest.certfile)
            self._services.own.ask_reload()  # the server reads its files with a reload

    def repair(self) -> None:
        own = self._own()
        try:
            repair.repair(admission.layout_of(own), own.postgres.data_dir, own.postgres.config_dir)
        except PgctlError as error:
            message = "the files of this host cannot be brought up to date"
            raise PgctlError(
                message, detail=str(error), hint="Correct that before you purge a package of PostgreSQL."
            ) from error

    def wake_proxies(self) -> float | None:
        """Without proxies nobody reads the heartbeat, and a change of the settings runs this at once."""
        view = self._state.last_view
        proxies.write_heartbeat(view)
        proxies.wake_follower(view.cluster, admission.layout_of(self._own()))
        is_without_proxies = view.cluster is not None and view.cluster.settings.proxy is None
        return _CHECK_INTERVAL if is_without_proxies and not standing.has_follower() else None

    def place_etcd_leader(self) -> None:
        view = self._state.last_view
        if view.cluster is not None and _is_leader(view):
            etcd_leader.move_if_better(view.cluster, self._etcd(), self._own().store.options, self._services.clock)

    def _etcd(self) -> EtcdMembers:
        """Returns a client that is kept while its options hold, because a TLS handshake costs more than its requests."""
        options = self._own().store.options
        if self._kept_etcd is None or self._kept_etcd[0] != options:
            if self._kept_etcd is not None:
                self._kept_etcd[1].close()
            self._kept_etcd = options, EtcdMembers(options, self._services.clock)
        return self._kept_etcd[1]
