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

_TIMEOUT = Seconds(2.0)
_PARAMETERS = """
SELECT lower(name), vartype, coalesce(unit, ''), coalesce(setting, ''), coalesce(boot_val, ''),
       context = 'postmaster', source IN ('default', 'override')
FROM pg_settings ORDER BY 1"""


class _RunningParameter(NamedTuple):
    """This is a row of the running server's pg_settings."""

    definition: Definition
    value: str
    default: str
    is_set_at_start: bool
    """Its context is `postmaster`, so only a start changes it."""
    has_default: bool
    """It is left at its default: no file sets it.

    Its value may still differ from `default`: the server turns `wal_buffers = -1` into a size.
    """

    def has_value(self, text: str) -> bool:
        values = (self.value, self.default) if self.has_default else (self.value,)
        return any(spellings.is_same(self.definition, text, value) for value in values)


def of_patch(
    instance: Instance, conf: ServerConfig, dynamic: Mapping[str, object], patch: Mapping[str, object]
) -> ChangeForecast:
    """Returns which parameters would need a restart, and which settings would be overridden, after `patch`.

    `dynamic` is the cluster's present `postgresql` section. Raises ServerError.
    """
    section = merge.merge_patch(dynamic, patch)[0]
    before = _values_in_files(instance, conf, dynamic)
    after = _values_in_files(instance, conf, section)
    # A stopped server needs no restart, as its next start reads the new values.
    running = _read_running_parameters(instance) if postmasters.find(instance) else {}
    needs_restart = (
        name
        for name, parameter in running.items()
        if parameter.is_set_at_start
        and before.get(name) != after.get(name)
        and not parameter.has_value(after.get(name, parameter.default))
    )
    definitions = {name: parameter.definition for name, parameter in running.items()}
    return ChangeForecast(tuple(needs_restart), tuple(overridden.find(instance, conf, section, patch, definitions)))


def _read_running_parameters(instance: Instance) -> dict[str, _RunningParameter]:
    deadline = instance.after(_TIMEOUT)
    with connection.local(instance, "settings", deadline, timeout=_TIMEOUT) as session:
        rows = session.rows(_PARAMETERS, None, deadline)
    return {
        name: _RunningParameter(Definition(name, kind, unit), *other_columns) for name, kind, unit, *other_columns in rows
    }


def _values_in_files(instance: Instance, conf: ServerConfig, dynamic: Mapping[str, object]) -> dict[str, str]:
    """Returns what the server's files would set with this section. The host's own section and ALTER SYSTEM override it."""
    patched_instance = replace(instance, options=pg_options.merge(instance.section.local, dynamic))
    own_file_values = own_file.values(paths.own_file_path(patched_instance))
    return (
        own_file_values | config_files.settings(patched_instance, conf) | overridden.effective_alter_system(instance, conf)
    )
