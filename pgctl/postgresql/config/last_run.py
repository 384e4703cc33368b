"""Records the values with which the server last ran, for the parameters that need a restart, and a change that has failed.

If a server does not start after a change of such a parameter, it gets its former values on the command line
(`process.fallback`). The command line overrides all configuration files, including postgresql.auto.conf, without changing
them. So the change stays pending, and the operator can revert it where it was made.

Clones and rewinds copy the record. Its values are then those of the source, which are still the best known.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from pgctl.model.members.member import FailedStart, PendingParameter
from pgctl.model.server import agent_files
from pgctl.model.settings import managed_parameters
from pgctl.model.values import json_values
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.config import own_file, parameters, paths
from pgctl.postgresql.instance import Instance
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError

_NEVER_REVERTED = frozenset({
    "hba_file", "ident_file", "hosts_file", "config_file", "data_directory", "external_pid_file", "listen_addresses",
    "port", "cluster_name", "hot_standby", "wal_level", "wal_log_hints", "archive_mode", *parameters.RECOVERY,
})  # fmt: skip
"""Access, replication and recovery depend on these parameters, so the other members count on the configured values."""

Texts = Mapping[str, str | None]
"""This maps parameters to their text in the configuration files, or to None if no file sets them."""


class LastRun(NamedTuple):
    """The stored record of the server's last run.

    The methods compare it with `current`, which holds the parameters that the files set now (see `configured`).
    """

    values: Mapping[str, str]
    """The server last ran with these values, each in its parameter's base unit."""
    written: Texts
    """This is how those values were spelled in the configuration files."""
    failed: Texts
    """The changed parameters with which the server did not start. It was started with their former `values` instead."""
    reason: str = ""
    """This says why that start failed."""

    def changes(self, current: Texts) -> dict[str, str | None]:
        """Returns the parameters whose text has changed since the last run, with their current text."""
        return {name: current.get(name) for name in self.values if current.get(name) != self.written.get(name)}

    def still_fails(self, current: Texts) -> bool:
        """Returns whether the change that failed is still configured."""
        return bool(self.failed) and all(current.get(name) == text for name, text in self.failed.items())

    def failure(self, current: Texts) -> FailedStart | None:
        """Returns the failed change without secrets, for the member's report. Returns None once it has been reverted."""
        if not self.still_fails(current):
            return None
        changes = [PendingParameter(name, self.written.get(name) or "", new or "") for name, new in self.failed.items()]
        secrets = (change.new for change in changes if quoting.may_hold_secret(change.name))
        shown_changes = tuple(change.without_secrets() for change in changes)
        return FailedStart(shown_changes, quoting.without_secrets(self.reason, secrets))

    def pending(self, current: Texts) -> tuple[PendingParameter, ...]:
        """Returns the failed changes that remove a parameter from the files.

        They need a restart too, but PostgreSQL reports only a parameter that the files still set. The new value is the
        default, which is not known here and is shown as "?".
        """
        removed = (name for name, text in self.changes(current).items() if text is None and name in self.failed)
        return tuple(PendingParameter(name, self.written.get(name) or "", "?").without_secrets() for name in removed)

    def after_start(self, rows: Iterable[Sequence[str | None]], current: Texts) -> "LastRun":
        """Returns the record of a running server, from its rows for `queries.POSTMASTER_PARAMETERS`.

        A row has a parameter's name, its running value, its source, and whether the files have another value by now.

        The failure stays in the record only while the server runs with a former value from its command line.
        """
        values = {}
        written = {}
        has_fallen_back = False
        for row in rows:
            if row[0] in _NEVER_REVERTED:
                continue
            name, value, source, differs_from_files = (cell or "" for cell in row)
            values[name] = value
            runs_with_former_value = name in self.failed and source == "command line" and value == self.values.get(name)
            if runs_with_former_value:
                written[name] = self.written.get(name)
                has_fallen_back = True
            else:
                # If the files have changed since the start, the old spelling is lost, and the value stands in for it.
                written[name] = value if differs_from_files else current.get(name)
        if has_fallen_back:
            return LastRun(values, written, self.failed, self.reason)
        return LastRun(values, written, failed={})


def configured(instance: Instance) -> dict[str, str]:
    """Returns the parameters in the server's files.

    ALTER SYSTEM does not count for the managed parameters, such as max_connections, as the command line overrides it.
    """
    auto_conf = own_file.values(instance.data_dir / "postgresql.auto.conf")
    effective_auto_conf = {name: value for name, value in auto_conf.items() if name not in managed_parameters.NAMES}
    return own_file.values(paths.main(instance)) | effective_auto_conf


def read(instance: Instance) -> LastRun:
    """Returns the record. It is empty without a usable file of this major version. Another member's failure is left out."""
    document = kept_files.load(instance.data_dir, agent_files.LAST_RUN)
    is_usable = False
    with suppress(ServerError):
        is_usable = bool(document) and document.get("major") == files.major_version(instance.data_dir)
    if not is_usable:
        return LastRun(values={}, written={}, failed={})
    values = {
        name: text
        for name, text in _parse_texts(document.get("values")).items()
        if text is not None and name not in _NEVER_REVERTED
    }
    failed = _parse_texts(document.get("failed")) if document.get("member") == instance.name else {}
    revertible = {name: text for name, text in failed.items() if name in values}
    return LastRun(
        values=values,
        written=_parse_texts(document.get("written")),
        failed=revertible,
        reason=json_values.text(document.get("reason")) or "",
    )


def write(instance: Instance, record: LastRun) -> None:
    """Replaces the file if it differs. A failure is only logged."""
    with kept_files.writing(agent_files.LAST_RUN):
        document = {"member": instance.name, "major": files.major_version(instance.data_dir), **record._asdict()}
        kept_files.write(instance.data_dir, agent_files.LAST_RUN, document)


def _parse_texts(value: object) -> dict[str, str | None]:
    return {name: text if isinstance(text, str) else None for name, text in json_values.fields(value).items()}
