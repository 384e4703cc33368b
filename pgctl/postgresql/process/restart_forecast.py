"""Finds out what a change of the cluster's settings would do to this server, before it is stored.

It needs a restart if a parameter's context is `postmaster`, and the server runs with another value than it would then have.
The server is asked, so that the answer is right for its version and for the extensions that it has loaded.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from pgctl.model.server.server_config import ChangeForecast, ServerConfig
from pgctl.model.values import merge
from pgctl.postgresql import pg_options
from pgctl.postgresql.config import config_files, own_file, paths, spellings
from pgctl.postgresql.config.spellings import Definition
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import overridden, postmasters
from pgctl.postgresql.sql import connection
from pgctl.primitives.units import Seconds

_WITHIN = Seconds(2.0)
_PARAMETERS = """
SELECT lower(name), vartype, coalesce(unit, ''), coalesce(setting, ''), coalesce(boot_val, ''),
       context = 'postmaster', source IN ('default', 'override')
FROM pg_settings ORDER BY 1"""


class _Running(NamedTuple):
    """A parameter of the running server."""

    definition: Definition
    value: str
    default: str
    is_set_at_start: bool
    has_default: bool
    """Its value may differ from `default` all the same: the server makes a size of `wal_buffers = -1`."""

    def has(self, text: str) -> bool:
        values = (self.value, self.default) if self.has_default else (self.value,)
        return any(spellings.is_same(self.definition, text, value) for value in values)


def of_patch(
    instance: Instance, conf: ServerConfig, dynamic: Mapping[str, object], patch: Mapping[str, object]
) -> ChangeForecast:
    """Returns what follows if `patch` is applied to the section `dynamic`. Raises ServerError."""
    section = merge.merge_patch(dynamic, patch)[0]
    before = _configured(instance, conf, dynamic)
    after = _configured(instance, conf, section)
    running = _ask(instance) if postmasters.find(instance) else {}  # the next start of a stopped one reads the new values
    needs_restart = (
        name
        for name, parameter in running.items()
        if parameter.is_set_at_start
        and before.get(name) != after.get(name)
        and not parameter.has(after.get(name, parameter.default))
    )
    definitions = {name: parameter.definition for name, parameter in running.items()}
    return ChangeForecast(tuple(needs_restart), tuple(overridden.find(instance, conf, section, patch, definitions)))


def _ask(instance: Instance) -> dict[str, _Running]:
    deadline = instance.after(_WITHIN)
    with connection.local(instance, "settings", deadline, timeout=_WITHIN) as session:
        rows = session.rows(_PARAMETERS, None, deadline)
    return {name: _Running(Definition(name, kind, unit), *rest) for name, kind, unit, *rest in rows}


def _configured(instance: Instance, conf: ServerConfig, dynamic: Mapping[str, object]) -> dict[str, str]:
    """Returns what the server's files would set with this section. The host's own section and ALTER SYSTEM override it."""
    changed = replace(instance, options=pg_options.merge(instance.section.local, dynamic))
    base = own_file.values(paths.main(changed).parent / paths.included(changed))
    return base | config_files.settings(changed, conf) | overridden.altered(instance, conf)
