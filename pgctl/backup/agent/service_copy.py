"""Keeps the repository's copy of the settings, the CA and the passwords current. See `backup.service`."""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress

from pgctl.backup import contents, origin, repository, service
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.backup.service import Service
from pgctl.config.sections import Configuration
from pgctl.model.features.backups import Ordinal
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError, ServerError
from pgctl.setup import admission, host, renewal

log = logging.getLogger(__name__)

_AGAIN = 10.0
"""Seconds after a failure."""


class ServiceCopy:
    """Used on the primary, by the thread that takes backups: pgBackRest has one lock for those and for annotations."""

    def __init__(self, own: Callable[[], Configuration], tool: Callable[[], PgBackRest], clock: Clock) -> None:
        self._own = own
        self._tool = tool
        self._clock = clock
        self._stored: object = None
        self._failed_at: float | None = None
        self.error = ""
        """Why the copy is out of date. One failure does not count: somebody's own pgBackRest may have had the lock."""

    def forget(self) -> None:
        """Has the next `keep` read the repository, which a backup or another primary has changed."""
        self._stored = None
        self._failed_at = None
        self.error = ""

    def keep(self, cluster: Cluster, ordinal: Ordinal) -> None:
        own = self._own()
        state = cluster.backup.of(ordinal)
        if cluster.config is None:
            return
        if self._failed_at is not None and self._clock.now() < self._failed_at + _AGAIN:
            return
        try:
            current = service.with_members(_read(_settings_for(cluster, ordinal), own), cluster)
            subject = (current, state.configuration, state.last_backup)
            if subject != self._stored:
                store(self._tool(), current, cluster.known_identifier or "")
            self._stored = subject
            self._failed_at = None
            self.error = ""
        except PgctlError as failure:
            error = f"the repository lacks the last settings: {failure}"
            if self._failed_at is not None and error != self.error:
                log.error("%s", ordinal.about(error))
                self.error = error
            self._failed_at = self._clock.now()


def _settings_for(cluster: Cluster, ordinal: Ordinal) -> Mapping[str, object]:
    """A cluster that is rebuilt from the second repository has it as its first, and must keep that one's retention."""
    settings = dict(cluster.config or {})
    if ordinal is Ordinal.SECOND:
        settings[repository.RETENTIONS[Ordinal.FIRST]] = round(repository.retention(cluster.settings, ordinal))
    return settings


def _read(settings: Mapping[str, object], own: Configuration) -> Service:
    """Raises PgctlError."""
    if not renewal.has_ca(own):
        return service.from_configuration(settings, own)
    if (
        own.bootstrap is not None and own.bootstrap.method == origin.BOOTSTRAP_METHOD
    ):  # it still needs what the repository has
        raise PgctlError("`pgctl setup --from-backup` has not ended; run it again")
    layout = admission.layout_of(own)
    return service.from_configuration(
        settings, own, host.required_text(layout.ca_certificate), host.required_text(layout.ca_key)
    )


def store(tool: PgBackRest, current: Service, identifier: str) -> None:
    """Annotates the newest backup, if it is of the cluster with this identifier, and no other. Raises ServerError."""
    archives = contents.read_archives(tool.ask)
    passphrase = tool.repository.passphrase
    if not archives or archives[-1].identifier != identifier or not archives[-1].stored_backups:
        return  # the checks report it, or a backup is due
    label = archives[-1].stored_backups[-1].backup.label
    others = service.sealed_by_label(archives)
    if not _holds(others.pop(label, ""), current, passphrase):
        tool.annotate(label, service.ANNOTATION, service.seal(current, passphrase))
        log.info("stored the settings, with CA and passwords, in the repository  backup=%s", label)
    for other in others:
        with suppress(ServerError):  # the newest one counts, and the next change tries again
            tool.annotate(other, service.ANNOTATION, "")


def _holds(value: str, current: Service, passphrase: str) -> bool:
    with suppress(PgctlError):
        return value != "" and service.dump(service.unseal(value, passphrase)) == service.dump(current)
    return False
