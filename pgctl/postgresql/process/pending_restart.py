"""Finds the parameters marked pending_restart that a restart would really change.

PostgreSQL compares the running value only with the files. A managed parameter comes from the command line. If ALTER SYSTEM
sets one, it would stay pending forever, and cause a restart every night. So would a list with other blanks. A standby's
lowered limit is pending, but `waits` while pg_control has a higher one.
"""

from collections.abc import Mapping, Sequence

from pgctl.model.members.member import PendingParameter
from pgctl.model.server.server_config import ServerConfig
from pgctl.postgresql.config import spellings
from pgctl.postgresql.config.spellings import Definition
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, start

Row = Sequence[str | None]
"""Name, value for people, value in the files, value in the parameter's own unit."""


def parameters(
    instance: Instance, rows: Sequence[Row], limits: Mapping[str, str], *, standby: bool
) -> tuple[PendingParameter, ...]:
    """The parameters that a restart would change; one that was removed from the files has no new value to show.

    `limits` are the running values of a standby whose replay has paused because the primary raised one of them. No
    configuration file shows that; the next start takes the value from pg_control.
    """
    if not rows and not limits:
        return ()
    control = controldata.read(instance)
    managed = start.managed_parameters(instance, ServerConfig(standby=standby))
    configured = start.managed_parameters(instance, ServerConfig(standby=False))
    found = {}
    for name, shown, written, running in rows:
        is_respelt = written is not None and spellings.is_same(Definition(str(name)), written, str(running))
        if configured.get(str(name)) == running or (is_respelt and name not in configured):
            continue
        if standby or not str(name).startswith("recovery_target"):  # a primary has finished recovery
            waits = managed.get(str(name)) != configured.get(str(name))
            found[str(name)] = PendingParameter(str(name), str(shown), written or "?", waits)
    for name, needed in control.settings if control else ():
        if name in limits and int(needed) > int(limits[name]):
            found[name] = PendingParameter(name, limits[name], managed[name])
    return tuple(each.without_secrets() for each in found.values())
