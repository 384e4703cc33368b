"""Looks after a host that `pgctl setup` made: its etcd, its certificate, and what earlier releases left."""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress

from pgctl.agent.shared.published_state import PublishedState
from pgctl.agent.workers.long_commands import LongCommands
from pgctl.config.sections import Configuration
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.setup import admission, etcd_leader, renewal, repair
from pgctl.setup.etcd_members import EtcdMembers

log = logging.getLogger(__name__)

_EVERY = 30.0
"""Seconds between two checks of this host."""
_CERTIFICATE_EVERY = 5.0
"""Seconds for which a host stays shut out after its clock was far ahead."""
_TROUBLE_EVERY = 5.0
"""Seconds for which a member of etcd that is back, or has joined, still counts as missing: too few for an alert."""
_VOTES_WITHIN = Seconds(2.0)


def start(runner: LongCommands, _leads: Callable[[], bool]) -> None:
    if renewal.has_ca(runner.own.read()):
        HostCare(runner.own.read, runner.services.published_state, runner.clock, runner.own.ask_reload).start(runner)


class HostCare:
    """`own` returns the agent's present configuration."""

    def __init__(
        self, own: Callable[[], Configuration], state: PublishedState, clock: Clock, ask_reload: Callable[[], None]
    ) -> None:
        self._own, self._state, self._clock, self._ask_reload = own, state, clock, ask_reload
        self._errors: dict[str, str] = {}
        self._kept_etcd: tuple[Mapping[str, object], EtcdMembers] | None = None

    def start(self, runner: LongCommands) -> None:
        """Call it before the first cycle, which may write the server's files."""
        self._repair()
        self._renew()
        runner.repeat(_EVERY, self._check)
        runner.repeat(_CERTIFICATE_EVERY, self._renew)
        if self._has_etcd():
            runner.repeat(etcd_leader.EVERY, self._place_etcd_leader)
            runner.repeat(_TROUBLE_EVERY, self._recheck_votes)

    def _has_etcd(self) -> bool:
        return self._own().store.options.get("cacert") == self._own().rest.cafile

    def _check(self) -> None:
        if self._has_etcd():
            with suppress(StoreUnreachable, OutcomeUnknown):  # the last list stays published
                self._read_votes()
                admission.name_etcd_hosts(self._own(), self._state.votes)
        self._repair()

    def _recheck_votes(self) -> None:
        if len(self._state.votes) == 2 or any(vote.problem for vote in self._state.votes):
            with suppress(StoreUnreachable, OutcomeUnknown):
                self._read_votes()

    def _read_votes(self) -> None:
        self._state.votes = self._etcd(self._own().store.options).poll(_VOTES_WITHIN)

    def _renew(self) -> None:
        def renew() -> None:
            if renewal.renew(self._own(), self._clock.wall()):  # the server reads its files with a reload
                log.info("renewed the certificate of this host  file=%s", self._own().rest.certfile)
                self._ask_reload()

        self._try(renew, "the certificate of this host expires soon or is not valid, and cannot be renewed")

    def _repair(self) -> None:
        own = self._own()
        failure = "the files of this host cannot be brought up to date; purge no package of PostgreSQL"
        self._try(lambda: repair.repair(admission.layout_of(own), own.postgres.data_dir, own.postgres.config_dir), failure)

    def _place_etcd_leader(self) -> None:
        view = self._state.last_view
        if view.cluster is not None and view.cluster.leader_name == view.me:
            options = self._own().store.options
            etcd_leader.place(view.cluster, self._etcd(options), options, self._clock)

    def _etcd(self, options: Mapping[str, object]) -> EtcdMembers:
        """Returns a client that is kept while its options hold, because a TLS handshake costs more than its requests."""
        if self._kept_etcd is None or self._kept_etcd[0] != options:
            if self._kept_etcd is not None:
                self._kept_etcd[1].close()
            self._kept_etcd = options, EtcdMembers(options, self._clock)
        return self._kept_etcd[1]

    def _try(self, work: Callable[[], None], failure: str) -> None:
        """Logs each error once."""
        try:
            work()
        except PgctlError as error:
            if self._errors.get(failure) != str(error):
                log.error("%s  why=%s", failure, error)
            self._errors[failure] = str(error)
