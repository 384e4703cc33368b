"""Finds the parameters marked pending_restart that a restart would really change.

PostgreSQL compares the running value only with the files, but the agent sets its managed parameters on the command line. If
ALTER SYSTEM sets such a parameter, PostgreSQL reports it as pending forever, which would cause a restart every night. So
would a list that differs only in its blanks.

A standby cannot lower a limit such as max_connections while pg_control still has the primary's higher value. Such a change
is pending, but is marked as `waits`.
"""

from collections.abc import Mapping, Sequence

from pgctl.model.members.member import PendingParameter
from pgctl.model.server.server_config import ServerConfig
from pgctl.postgresql.config import spellings
from pgctl.postgresql.config.spellings import Definition
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, start

Row = Sequence[str | None]
"""A row has the name, the running value with its unit, the value in the files, and the running value in the base unit."""


def parameters(
    instance: Instance, rows: Sequence[Row], limits: Mapping[str, str], *, standby: bool
) -> tuple[PendingParameter, ...]:
    """Returns the parameters that a restart would change; one that was removed from the files has no new value to show.

    `limits` has the running values of max_connections and the like while a standby's replay is paused, and is empty
    otherwise. Replay pauses when the primary has raised such a limit. No configuration file shows that change; the next
    start takes the value from pg_control.
    """
    if not rows and not limits:
        return ()
    control = controldata.read(instance)
    next_command_line = start.managed_parameters(instance, ServerConfig(standby=standby))
    pending = _changed_in_files(instance, rows, next_command_line, standby=standby)
    primary_limits = control.settings if control else ()
    for name, primary_value in primary_limits:
        if name in limits and int(primary_value) > int(limits[name]):
            pending[name] = PendingParameter(name, limits[name], next_command_line[name])
    return tuple(parameter.without_secrets() for parameter in pending.values())


def _changed_in_files(
    instance: Instance, rows: Sequence[Row], next_command_line: Mapping[str, str], *, standby: bool
) -> dict[str, PendingParameter]:
    """Returns, by name, those parameters of `rows` that would have another value after a restart."""
    # A primary starts with the configured values. A standby's command line differs where pg_control has a higher limit.
    configured = start.managed_parameters(instance, ServerConfig(standby=False))
    pending = {}
    for name_cell, running_with_unit, file_value, running_value in rows:
        name = str(name_cell)
        is_only_respelt = file_value is not None and spellings.is_same(Definition(name), file_value, str(running_value))
        command_line_keeps_value = configured.get(name) == running_value
        if command_line_keeps_value or (is_only_respelt and name not in configured):
            continue
        if standby or not name.startswith("recovery_target"):  # a primary has finished recovery
            waits_for_primary = next_command_line.get(name) != configured.get(name)
            pending[name] = PendingParameter(name, str(running_with_unit), file_value or "?", waits_for_primary)
    return pending
