"""Keeps the repository's copy of the *service* current: mainly the cluster's settings.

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
from pgctl.setup.certificates import admission, renewal
from pgctl.setup.system import host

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
        """Returns pgBackRest for the repository, after making sure that this cluster is the repository's owner."""
        self._clock = clock
        self._last_inputs: object = None
        """The service, the hash of the credentials, and the last backup, as of the last successful `refresh`."""
        self._failed_at: float | None = None
        self.error = ""
        """Why the copy is out of date. A single failure is not shown: an operator's pgBackRest may have held the lock."""

    def forget(self) -> None:
        """Makes the next `refresh` read the repository again. Call it when a backup or another primary has changed that."""
        self._last_inputs = None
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
            settings = _settings_to_store(cluster, ordinal)
            current_service = service.with_members(_read_service(settings, configuration), cluster)
            credentials_digest = state.configuration
            inputs = (current_service, credentials_digest, state.last_backup)
            if inputs != self._last_inputs:
                store(self._claimed_tool(), current_service, cluster.known_identifier or "")
            self._last_inputs = inputs
            self._failed_at = None
            self.error = ""
        except PgctlError as failure:
            error = f"the repository lacks the last settings: {failure}"
            has_failed_before = self._failed_at is not None
            if has_failed_before and error != self.error:
                log.error("%s", ordinal.about(error))
                self.error = error
            self._failed_at = self._clock.now()


def _settings_to_store(cluster: Cluster, ordinal: Ordinal) -> Mapping[str, object]:
    """Returns the settings to store in this repository.

    A cluster that is rebuilt from the second repository uses that repository as its first. So the copy in the second
    repository has the second's retention under the setting of the first.
    """
    settings = dict(cluster.config or {})
    if ordinal is Ordinal.SECOND:
        settings[repository.RETENTIONS[Ordinal.FIRST]] = round(repository.retention(cluster.settings, ordinal))
    return settings


def _read_service(settings: Mapping[str, object], configuration: Configuration) -> Service:
    """Returns the service, with the CA's certificate if `pgctl setup` made one. Raises PgctlError."""
    if not renewal.has_ca(configuration):
        return service.from_configuration(settings, configuration)
    # The copy in the repository must not be overwritten while an unfinished restore still needs it.
    if configuration.bootstrap is not None and configuration.bootstrap.method == origin.BOOTSTRAP_METHOD:
        raise PgctlError("`pgctl setup --from-backup` has not ended; run it again")
    layout = admission.layout_of(configuration)
    return service.from_configuration(settings, configuration, host.required_text(layout.ca_certificate))


def store(tool: PgBackRest, current: Service, identifier: str) -> None:
    """Annotates the newest backup with the service, and removes the annotation from all others. Raises ServerError.

    It does nothing unless the newest archive has a backup, and is of the data with this system identifier.
    """
    archives = contents.read_archives(tool.ask)
    passphrase = tool.repository.passphrase
    if not archives or archives[-1].identifier != identifier or not archives[-1].stored_backups:
        return  # the repository's checks report other data, and a missing backup will be taken
    label = archives[-1].stored_backups[-1].backup.label
    copy_by_label = service.sealed_by_label(archives)
    newest_copy = copy_by_label.pop(label, "")  # this leaves the copies on older backups
    if not _is_sealed_copy_of(newest_copy, current, passphrase):
        tool.annotate(label, service.ANNOTATION, service.seal(current, passphrase))
        log.info("stored the settings in the repository  backup=%s", label)
    for older_label in copy_by_label:
        with suppress(ServerError):  # harmless: only the newest copy is read, and the next change tries again
            tool.annotate(older_label, service.ANNOTATION, "")


def _is_sealed_copy_of(value: str, current: Service, passphrase: str) -> bool:
    with suppress(PgctlError):
        return value != "" and service.dump(service.unseal(value, passphrase)) == service.dump(current)
    return False
