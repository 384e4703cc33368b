"""What a server last ran with, of the parameters that need a restart, and which change it has failed to start with.

A server that does not start after such a change gets its former values on the command line. That overrides every file, also
ALTER SYSTEM's, and changes none: the change stays pending, and can be taken back where it was made.

Clones and rewinds copy the record. Its values are then those of the source, which are still the best known.
"""

import logging
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from pgctl.model.members.member import FailedStart, PendingParameter
from pgctl.model.settings import managed_parameters
from pgctl.model.values import json_values
from pgctl.postgresql import files
from pgctl.postgresql.config import own_file, parameters, paths
from pgctl.postgresql.instance import Instance
from pgctl.primitives import file_versions, quoting
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

NAME = "pgctl.parameters.json"
_NEVER = frozenset({
    "hba_file", "ident_file", "config_file", "data_directory", "external_pid_file", "listen_addresses", "port",
    "cluster_name", "hot_standby", "wal_level", "wal_log_hints", "archive_mode", *parameters.RECOVERY,
})  # fmt: skip
"""What access, replication and recovery depend on: the other members count on the configured values."""

Texts = Mapping[str, str | None]
"""Parameters as they are configured; None for one that no file sets."""


class LastRun(NamedTuple):
    """`values` are in each parameter's base unit, and `written` is how they were configured."""

    values: Mapping[str, str]
    written: Texts
    failed: Texts
    """The change in place of which the server was started last with `values`, and `reason` why."""
    reason: str = ""

    def changes(self, now: Texts) -> dict[str, str | None]:
        return {name: now.get(name) for name in self.values if now.get(name) != self.written.get(name)}

    def still_fails(self, now: Texts) -> bool:
        """Whether the change that failed is still configured."""
        return bool(self.failed) and all(now.get(name) == text for name, text in self.failed.items())

    def failure(self, now: Texts) -> FailedStart | None:
        if not self.still_fails(now):
            return None
        changes = [PendingParameter(name, self.written.get(name) or "", new or "") for name, new in self.failed.items()]
        secrets = (each.new for each in changes if quoting.may_hold_secret(each.name))
        return FailedStart(tuple(each.without_secrets() for each in changes), quoting.without_secrets(self.reason, secrets))

    def pending(self, now: Texts) -> tuple[PendingParameter, ...]:
        """The overridden parameters that were removed from the files. PostgreSQL reports only the others."""
        removed = (name for name, text in self.changes(now).items() if text is None and name in self.failed)
        return tuple(PendingParameter(name, self.written.get(name) or "", "?").without_secrets() for name in removed)

    def after_start(self, rows: Iterable[Sequence[str | None]], now: Texts) -> "LastRun":
        """The record of a running server. A row has name, value, source, and a mark if the files have another value."""
        values = {}
        written = {}
        overridden = False
        for name, value, source, differs in ([cell or "" for cell in row] for row in rows if row[0] not in _NEVER):
            values[name] = value
            if name in self.failed and source == "command line" and value == self.values.get(name):
                written[name], overridden = self.written.get(name), True
            else:
                written[name] = value if differs else now.get(name)
        return LastRun(values, written, self.failed, self.reason) if overridden else LastRun(values, written, {})


def configured(instance: Instance) -> dict[str, str]:
    """The parameters in the server's files. ALTER SYSTEM does not count for the managed ones."""
    altered = own_file.values(instance.data_dir / "postgresql.auto.conf")
    counts = {name: value for name, value in altered.items() if name not in managed_parameters.NAMES}
    return own_file.values(paths.main(instance)) | counts


def read(instance: Instance) -> LastRun:
    """Empty without a usable file of this major version. Another member's failure is left out."""
    try:
        found = json_values.fields(json_values.load(files.read_own(_path(instance)) or "{}"))
        usable = bool(found) and found.get("major") == files.major_version(instance.data_dir)
    except ServerError as error:
        log.debug("%s", error)
        found, usable = {}, False
    if not usable:
        return LastRun({}, {}, {})
    values = {name: text for name, text in _texts(found.get("values")).items() if text is not None and name not in _NEVER}
    failed = _texts(found.get("failed")) if found.get("member") == instance.name else {}
    known = {name: text for name, text in failed.items() if name in values}
    return LastRun(values, _texts(found.get("written")), known, json_values.text(found.get("reason")) or "")


def write(instance: Instance, record: LastRun) -> None:
    """Replaces the file if it differs. A failure is only logged."""
    try:
        files.read_own(_path(instance))  # which refuses a later format
        document = {"member": instance.name, "major": files.major_version(instance.data_dir), **record._asdict()}
        files.write_if_changed(_path(instance), file_versions.dumps(document))
    except ServerError as error:
        log.warning("could not record the parameters that the server runs with: %s", error)


def _texts(value: object) -> dict[str, str | None]:
    return {name: text if isinstance(text, str) else None for name, text in json_values.fields(value).items()}


def _path(instance: Instance) -> Path:
    return instance.data_dir / NAME
