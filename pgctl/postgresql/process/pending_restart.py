"""Finds the parameters marked pending_restart that a restart would really change.

PostgreSQL compares the running value only with the files. A managed parameter comes from the command line. If ALTER SYSTEM
sets one, it would stay pending forever, and cause a restart every night. A standby's lowered limit is pending, but `waits`
while pg_control has a higher one.
"""

import functools
import logging
from collections.abc import Mapping, Sequence

from pgctl.model.member import PendingParameter
from pgctl.model.server_config import ServerConfig
from pgctl.postgresql.config import own_file
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, start

log = logging.getLogger(__name__)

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
    control, managed = controldata.read(instance), start.managed_parameters(instance, ServerConfig(standby=standby))
    configured = start.managed_parameters(instance, ServerConfig(standby=False))
    found = {}
    for name, shown, written, running in rows:
        if configured.get(str(name)) == running:
            if name in own_file.values(instance.data_dir / "postgresql.auto.conf"):
                _warn_no_effect(str(name))
        elif standby or not str(name).startswith("recovery_target"):  # a primary has finished recovery
            waits = managed.get(str(name)) != configured.get(str(name))
            found[str(name)] = PendingParameter(str(name), str(shown), written or "?", waits)
    for name, needed in control.settings if control else ():
        if name in limits and int(needed) > int(limits[name]):
            found[name] = PendingParameter(name, limits[name], managed[name])
    return tuple(each.without_secrets() for each in found.values())


@functools.cache
def _warn_no_effect(name: str) -> None:
    """Logs the warning once for each parameter."""
    log.warning(
        "a restart would not change %s, so none is pending for it: postgresql.auto.conf does not count there  "
        "hint: Use `pgctl edit-config` for it, and ALTER SYSTEM RESET.",
        name,
    )
