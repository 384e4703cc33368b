"""Writes the server's configuration files for a `ServerConfig`. `config_text` makes the texts.

The agent owns postgresql.conf. The operator's *own file*, the postgresql.conf that was there before, is renamed to
postgresql.base.conf and included at the top, so that the agent's settings override it.

Files that the server reads only on a reload are written first. The signal file is written last, before any start.
"""

import logging
from collections.abc import Mapping
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import ABSENT_STANDBY
from pgctl.postgresql import conninfo, files, kept_files, pg_options, version
from pgctl.postgresql.config import (
    config_text,
    dcs_copies,
    edits,
    hosts_file,
    own_file,
    parameters,
    paths,
    recovery_target,
    settings_copy,
)
from pgctl.postgresql.config.own_file import Line
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.postgresql.wal import cluster_timelines, reserved_timelines
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_PASSWORD_CHECK_TIMEOUT_S = 0.5
"""Seconds for finding out whether the upstream accepts the replication role's new password, or still the previous one."""
_OVERRIDE_COMMENT = "  # by pgctl, until it can write postgresql.conf again\n"
_OVERRIDE_MARK = "pgctl.temporary_standby_names"
"""This parameter repeats the agent's line in postgresql.auto.conf right after it, because ALTER SYSTEM drops comments."""
_UPSTREAM_PARAMETERS = ("primary_conninfo", "primary_slot_name")


def write(
    instance: Instance, conf: ServerConfig, recovery: Mapping[str, str] | None = None, *, own_text: str | None = None
) -> bool:
    """Writes all files, and returns True if any changed. Raises ServerError.

    `recovery` is for a data directory restored from a backup: its settings replace those made from `conf`, and signal files
    and postgresql.auto.conf stay as the restore made them.

    `own_text` is a text to write in place of the line that includes the operator's own file.
    """
    # The mark comes first, because the names that follow remove every other trace of weaker ones.
    kept_files.write(instance.data_dir, agent_files.SYNC_BYPASSED, "" if conf.sync_bypassed else None)
    move_own_file_to_base(instance)
    _write_password_file(instance, conf)
    changed = [
        _write_auth_file(instance, conf, "hba"),
        _write_auth_file(instance, conf, "ident"),
        _writes_hosts_file(instance) and _write_auth_file(instance, conf, "hosts"),
        _write_main_file(instance, settings(instance, conf, recovery), own_text),
    ]
    # The agent's own notes in the data directory follow. The server does not read them, so they do not count as a change.
    kept_files.write(instance.data_dir, agent_files.HELD_BACK, "" if conf.held_back else None)
    if conf.settings is not None:
        settings_copy.write(instance.data_dir, conf.settings)
    if conf.last_promotion is not None:
        dcs_copies.write_promotion(instance.data_dir, conf.last_promotion)
    if conf.kept_names is not None:
        dcs_copies.write_names(instance.data_dir, instance.scope, conf.kept_names)
    if recovery is None:
        changed += [_clean_auto_conf(instance, conf), write_signal_files(instance, standby=conf.standby)]
    return any(changed)


def read_parameters(instance: Instance) -> Mapping[str, object]:
    """Returns the parameters in the server's files, also those of ALTER SYSTEM. Raises ServerError."""
    return own_file.values(paths.main(instance)) | own_file.values(instance.data_dir / "postgresql.auto.conf")


def altered_sync_names(instance: Instance) -> str | None:
    """Returns synchronous_standby_names as postgresql.auto.conf sets it, or None if it does not, or cannot be read."""
    return own_file.values(instance.data_dir / "postgresql.auto.conf").get("synchronous_standby_names")


def is_of_subscriber(instance: Instance) -> bool:
    """Returns whether the server's files make it the read-only subscriber of a major upgrade."""
    return read_parameters(instance).get("synchronous_standby_names") == ABSENT_STANDBY


def override_sync_names(instance: Instance, conf: ServerConfig) -> bool:
    """Sets synchronous_standby_names in postgresql.auto.conf, for a `conf` that `write` has failed with. Raises ServerError.

    Returns whether that file changed. The next `write` that succeeds removes the line.
    """
    name = "synchronous_standby_names"
    path = instance.data_dir / "postgresql.auto.conf"
    text = files.read_text(path) or ""
    names = conf.sync_names
    if names is None:  # the operator's setting counts again
        names = (own_file.values(paths.own_file_path(instance)) | settings(instance, conf)).get(name, "")
    has_own_line = any(line.name == name for line in _override_lines(text))
    is_operators = conf.sync_names is None and not has_own_line and altered_sync_names(instance) is not None
    if is_operators or names == read_parameters(instance).get(name, ""):
        return False
    line_break = "\n" if text and not text.endswith("\n") else ""
    value = config_text.quoted(names)
    files.append(path, f"{line_break}{name} = {value}{_OVERRIDE_COMMENT}{_OVERRIDE_MARK} = {value}\n")
    return True


def _override_lines(text: str) -> list[Line]:
    """Returns the lines of postgresql.auto.conf that `override_sync_names` has written, with their marks.

    If the operator sets the names by ALTER SYSTEM, PostgreSQL puts them at the end of the file, where no mark follows.
    """
    lines = [own_file.read_line(line, Path(), number) for number, line in enumerate(text.split("\n"))]

    def is_own(line: Line, following: Line) -> bool:
        is_repeated = (following.name, following.value) == (_OVERRIDE_MARK, line.value)
        is_marked = is_repeated or f"{line.text}\n".endswith(_OVERRIDE_COMMENT)
        return line.name == _OVERRIDE_MARK or (line.name == "synchronous_standby_names" and is_marked)

    return [line for line, following in pairwise([*lines, Line("")]) if is_own(line, following)]


def text_without_upstream(instance: Instance) -> str:
    """Returns the text of the files that the agent writes for a start, without the upstream and the synchronous standbys.

    Raises ServerError.
    """
    written_files = (
        paths.main(instance),
        paths.auth_file(instance, "hba"),
        paths.auth_file(instance, "ident"),
        paths.auth_file(instance, "hosts"),
        instance.data_dir / "postgresql.auto.conf",
    )
    text = "".join(files.read_text(path) or "" for path in written_files)
    left_out = (*_UPSTREAM_PARAMETERS, "synchronous_standby_names", _OVERRIDE_MARK)
    remaining_text, _ = config_text.without_settings(text, left_out)
    return remaining_text


def write_signal_files(instance: Instance, *, standby: bool) -> bool:
    """Creates standby.signal for a standby, and removes it otherwise. Returns whether a file changed.

    recovery.signal is always removed.
    """
    signal = instance.data_dir / "standby.signal"
    changed = files.remove_if_there(instance.data_dir / "recovery.signal")
    if standby:
        reserved_timelines.remove_unneeded(instance)
        return files.write_if_changed(signal, "") or changed
    return files.remove_if_there(signal) or changed


def settings(instance: Instance, conf: ServerConfig, recovery: Mapping[str, str] | None = None) -> dict[str, str]:
    """Returns the settings that follow the operator's own file in postgresql.conf, and so override it."""
    major = version.parse_major(files.major_version(instance.data_dir) or "")
    values = parameters.for_main_file(instance, conf, major)
    values["hba_file"] = str(paths.auth_file(instance, "hba"))
    values["ident_file"] = str(paths.auth_file(instance, "ident"))
    if _writes_hosts_file(instance):
        values["hosts_file"] = str(paths.auth_file(instance, "hosts"))
    values |= parameters.readable_log_destination(own_file.values(paths.own_file_path(instance)) | values)
    values |= _restrictions(conf, major)
    if recovery is None:
        recovery = _recovery_settings(instance, conf, major)
    return dict(sorted(values.items())) | dict(recovery)


def _restrictions(conf: ServerConfig, major: int) -> dict[str, str]:
    """Returns the settings with which the agent keeps a server from accepting writes, or from archiving its WAL."""
    values = {}
    # A *closed* server admits only the agent's own roles. A *read-only* one makes libpq try its next host, and its commits
    # wait for the synchronous standbys.
    if conf.closed or conf.read_only:
        values["default_transaction_read_only"] = "on"
    if conf.read_only:
        values["synchronous_commit"] = "on"
    if conf.handing_over:
        values["post_auth_delay"] = "60"  # the next reload, or the shutdown, ends the wait
        if major >= 19:  # the shutdown must wait until the subscriber has all changes
            values["wal_sender_shutdown_timeout"] = "-1"
    if conf.discard_log or not conf.archive:
        # The command `true` makes the server discard its WAL unarchived. An empty command makes it keep all WAL for later.
        values["archive_command"] = "true" if conf.discard_log else ""
        if major >= 15:  # since then, an archive_library would be used instead of the command
            values["archive_library"] = ""
    return values


def _recovery_settings(instance: Instance, conf: ServerConfig, major: int) -> dict[str, str]:
    """Returns the settings that say where the server gets its WAL from."""
    recovery = config_text.recovery_settings(instance, conf, major)
    command = _restore_command(instance, recovery)
    if command and not conf.archive_tells_timelines:
        # The archive may hold the history file of a restored copy, whose timeline the standby must not follow. So the
        # command is made to fetch WAL only, unless the timelines are a remote primary's, which only the archive knows.
        recovery["restore_command"] = cluster_timelines.guarded(command)
    if conf.standby and recovery_target.target_time(instance.data_dir):
        # These data come from a point-in-time recovery, and must stay at its target.
        recovery |= recovery_target.WITHOUT_WAL_SOURCE
    return recovery


def restore_command(instance: Instance) -> str:
    """Returns the configured restore_command; empty if there is none. Raises ServerError."""
    major = files.known_major(instance.data_dir)
    return _restore_command(instance, config_text.recovery_settings(instance, ServerConfig(), major))


def _restore_command(instance: Instance, recovery: Mapping[str, str]) -> str:
    """Returns the restore_command from `recovery`, or else from the operator's own file."""
    values = own_file.values(paths.own_file_path(instance)) | dict(recovery)
    return values.get("restore_command", "")


def _write_main_file(instance: Instance, values: Mapping[str, str], own_text: str | None) -> bool:
    path = paths.main(instance)
    text = config_text.main_file(paths.included(instance), own_text, values)
    return edits.write(path, text)


def move_own_file_to_base(instance: Instance) -> None:
    """Renames the operator's postgresql.conf to the base file, once. A file that the agent wrote is not kept."""
    path = paths.main(instance)
    base = paths.base(instance)
    if paths.included(instance) == base.name and not base.exists():
        text = files.read_text(path) or ""
        files.write(base, "" if text.startswith(config_text.HEADER) else text)


def _writes_hosts_file(instance: Instance) -> bool:
    """Returns whether the settings have lines for pg_hosts.conf, and the server's version has that file."""
    if not hosts_file.configured_lines(instance):
        return False
    return version.parse_major(files.major_version(instance.data_dir) or "") >= hosts_file.FIRST_MAJOR


def _write_auth_file(instance: Instance, conf: ServerConfig, kind: str) -> bool:
    """Writes pg_<kind>.conf, for the `kind` "hba", "ident" or "hosts". Returns whether the server needs a reload.

    The file is written only if lines are configured for it, and the parameter <kind>_file does not name a file of the
    operator's.
    """
    path = paths.auth_file(instance, kind)
    lines = pg_options.auth_lines_for_role(instance.options, f"pg_{kind}", parameters.role_of(conf))
    if paths.is_operators_auth_file(instance, kind):
        edits.forget(path)
        return False
    if lines and kind == "hba" and conf.closed:  # a closed server admits only the agent's own roles
        section = instance.section
        roles = (section.superuser.username, section.replication.username, section.rewind.username)
        distinct_roles = tuple(dict.fromkeys(role for role in roles if role))
        lines = config_text.hba_for_roles(lines, distinct_roles)
    if lines:
        return edits.write(path, config_text.auth_file(lines))
    edits.forget(path)
    if kind == "ident" and not path.exists():
        files.write(path, "")
    return False


def save_accepted_hba(instance: Instance) -> None:
    """Saves a copy of the pg_hba.conf that the server has just accepted, as a fallback for a later start. Never raises."""
    path = paths.auth_file(instance, "hba")
    with kept_files.writing(agent_files.LAST_HBA):
        if (text := files.read_text(path)) is not None and text.startswith(config_text.HEADER):
            kept_files.write(path.parent, agent_files.LAST_HBA, text)


def restore_hba(instance: Instance) -> bool:
    """Replaces the agent's pg_hba.conf with the last one that the server accepted.

    Returns False if there is no saved copy, if the file is the operator's, or if it equals the copy already.
    """
    path = paths.auth_file(instance, "hba")
    accepted_text = kept_files.read(path.parent, agent_files.LAST_HBA)
    text = files.read_text(path) or ""
    if accepted_text is None or not text.startswith(config_text.HEADER):
        return False
    return edits.write(path, accepted_text)


def _clean_auto_conf(instance: Instance, conf: ServerConfig) -> bool:
    """Removes ALTER SYSTEM's lines for the parameters that the agent manages. Returns whether the file changed."""
    path = instance.data_dir / "postgresql.auto.conf"
    managed = parameters.RECOVERY if conf.sync_names is None else {*parameters.RECOVERY, "synchronous_standby_names"}
    text = files.read_text(path) or ""
    own_numbers = {line.number for line in _override_lines(text)}
    operators_text = "\n".join(line for number, line in enumerate(text.split("\n")) if number not in own_numbers)
    remaining_text, removed_names = config_text.without_settings(operators_text, managed)
    if removed_names:
        log.warning("removed from postgresql.auto.conf, because the agent sets them: %s", ", ".join(removed_names))
    return remaining_text != text and files.write_if_changed(path, remaining_text)


def _write_password_file(instance: Instance, conf: ServerConfig) -> None:
    """Writes the walreceiver's password file. A change needs no reload, because each connection reads the file."""
    if conf.upstream is None or not conf.standby:
        return
    role = instance.section.replication
    with suppress(ServerError):
        until = instance.after(_PASSWORD_CHECK_TIMEOUT_S)
        role = connection.with_accepted_password(instance, conf.upstream, role, until)
    text = conninfo.passfile_text([(conf.upstream.host, conf.upstream.port)], role)
    if text:
        with files.writing(instance.pgpass):
            instance.pgpass.parent.mkdir(parents=True, exist_ok=True)
        files.write_if_changed(instance.pgpass, text, 0o600)
