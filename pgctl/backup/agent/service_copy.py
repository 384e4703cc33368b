"""Keeps the repository's copy of the *service* current: the cluster's settings, its CA and its passwords.

The repository stores it encrypted (*sealed*), as a pgBackRest annotation of the newest backup. See `backup.service`.
"""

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

_RETRY_AFTER = 10.0
"""Seconds between a failure and the next attempt."""


class ServiceCopy:
    """Stores the service in the repository whenever it has changed, or there is a new backup.

    Only the primary's thread that takes backups uses it, because pgBackRest has one lock for backups and annotations.
    """

    def __init__(
        self, read_configuration: Callable[[], Configuration], claimed_tool: Callable[[], PgBackRest], clock: Clock
    ) -> None:
        self._read_configuration = read_configuration
        self._claimed_tool = claimed_tool
        self._clock = clock
        self._stored_for: object = None
        """The service, the keys and the last backup as of the last successful `refresh`."""
        self._failed_at: float | None = None
        self.error = ""
        """Why the copy is out of date. One failure does not count: somebody's own pgBackRest may have had the lock."""

    def forget(self) -> None:
        """Has the next `refresh` read the repository, which a backup or another primary has changed."""
        self._stored_for = None
        self._failed_at = None
        self.error = ""

    def refresh(self, cluster: Cluster, ordinal: Ordinal) -> None:
        """Stores the service if it has changed. A failure is retried later, and the second in a row sets `error`."""
        configuration = self._read_configuration()
        state = cluster.backup.of(ordinal)
        if cluster.config is None:
            return
        if self._failed_at is not None and self._clock.now() < self._failed_at + _RETRY_AFTER:
            return
        try:
            current = service.with_members(_read_service(_settings_for(cluster, ordinal), configuration), cluster)
            stored_for = (current, state.configuration, state.last_backup)
            if stored_for != self._stored_for:
                store(self._claimed_tool(), current, cluster.known_identifier or "")
            self._stored_for = stored_for
            self._failed_at = None
            self.error = ""
        except PgctlError as failure:
            error = f"the repository lacks the last settings: {failure}"
            if self._failed_at is not None and error != self.error:
                log.error("%s", ordinal.about(error))
                self.error = error
            self._failed_at = self._clock.now()


def _settings_for(cluster: Cluster, ordinal: Ordinal) -> Mapping[str, object]:
    """Returns the settings to store in this repository.

    A cluster that is rebuilt from the second repository has it as its first, and must keep its retention.
    """
    settings = dict(cluster.config or {})
    if ordinal is Ordinal.SECOND:
        settings[repository.RETENTIONS[Ordinal.FIRST]] = round(repository.retention(cluster.settings, ordinal))
    return settings


def _read_service(settings: Mapping[str, object], configuration: Configuration) -> Service:
    """Returns the service, with the CA if `pgctl setup` made one. Raises PgctlError."""
    if not renewal.has_ca(configuration):
        return service.from_configuration(settings, configuration)
    # An unfinished restore still needs the copy that the repository has.
    if configuration.bootstrap is not None and configuration.bootstrap.method == origin.BOOTSTRAP_METHOD:
        raise PgctlError("`pgctl setup --from-backup` has not ended; run it again")
    layout = admission.layout_of(configuration)
    return service.from_configuration(
        settings, configuration, host.required_text(layout.ca_certificate), host.required_text(layout.ca_key)
    )


def store(tool: PgBackRest, current: Service, identifier: str) -> None:
    """Annotates the newest backup with the service, and removes the annotation from all others. Raises ServerError.

    It does nothing unless the newest archive has a backup, and is of the data with this system identifier.
    """
    archives = contents.read_archives(tool.ask)
    passphrase = tool.repository.passphrase
    if not archives or archives[-1].identifier != identifier or not archives[-1].stored_backups:
        return  # the checks report it, or a backup is due
    label = archives[-1].stored_backups[-1].backup.label
    older_copies = service.sealed_by_label(archives)
    if not _is_sealed_copy_of(older_copies.pop(label, ""), current, passphrase):
        tool.annotate(label, service.ANNOTATION, service.seal(current, passphrase))
        log.info("stored the settings, with CA and passwords, in the repository  backup=%s", label)
    for older_label in older_copies:
        with suppress(ServerError):  # the newest one counts, and the next change tries again
            tool.annotate(older_label, service.ANNOTATION, "")


def _is_sealed_copy_of(value: str, current: Service, passphrase: str) -> bool:
    with suppress(PgctlError):
        return value != "" and service.dump(service.unseal(value, passphrase)) == service.dump(current)
    return False
