"""Finds out, before a change of parameters is stored, whether the running server would need a restart for it.

That is so if the parameter's context is `postmaster`, and the server runs with another value than it would then have. The
server is asked, so that the answer is right for its version and for the extensions that it has loaded.
"""

from collections.abc import Mapping
from dataclasses import replace

from pgctl.model.server_config import ServerConfig
from pgctl.model.values import managed_parameters, merge
from pgctl.postgresql import files
from pgctl.postgresql import options as pg_options
from pgctl.postgresql.config import own_file, parameters, paths
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.primitives.units import Seconds, parse_bool, parse_bytes, parse_int, parse_seconds

_WITHIN = Seconds(2.0)
_SET_AT_START = """
SELECT lower(name), setting, boot_val, vartype, unit FROM pg_settings WHERE context = 'postmaster' ORDER BY 1"""


def changed_by(instance: Instance, dynamic: Mapping[str, object], patch: Mapping[str, object]) -> tuple[str, ...]:
    """Returns the parameters that need a restart if `patch` is applied to the section `dynamic`. Raises ServerError."""
    before = _configured(instance, dynamic)
    after = _configured(instance, merge.merge_patch(dynamic, patch)[0])
    if before == after:
        return ()
    deadline = instance.after(_WITHIN)
    with connection.local(instance, "settings", deadline, timeout=_WITHIN) as session:
        rows = [[cell or "" for cell in row] for row in session.rows(_SET_AT_START, None, deadline)]
    return tuple(
        name
        for name, running, default, kind, unit in rows
        if before.get(name) != after.get(name) and not _is_same(after.get(name, default), running, kind, unit)
    )


def _configured(instance: Instance, dynamic: Mapping[str, object]) -> dict[str, str]:
    """Returns what the server's files would set with this section. The host's own section and ALTER SYSTEM override it."""
    changed = replace(instance, options=pg_options.merge(instance.section.local, dynamic))
    role = ServerConfig(standby=(instance.data_dir / "standby.signal").exists())
    base = own_file.values(paths.main(instance).parent / paths.included(instance))
    written = parameters.wanted(changed, role, files.known_major(instance.data_dir))
    altered = own_file.values(instance.data_dir / "postgresql.auto.conf")
    return base | written | {name: value for name, value in altered.items() if name not in managed_parameters.NAMES}


def _is_same(text: str, running: str, kind: str, unit: str) -> bool:
    """Whether a configured text means the value that pg_settings shows, as `128MB` means 16384 in the unit `8kB`."""
    if kind in ("bool", "enum"):
        is_same_boolean = parse_bool(text) is not None and parse_bool(text) == parse_bool(running)
        return is_same_boolean or text.lower() == running.lower()
    if kind != "integer" or text == running:
        return text == running
    try:
        if not unit or not text.strip()[-1:].isalpha():
            return parse_int(text) == parse_int(running)
        parse = parse_bytes if unit.endswith("B") else parse_seconds
        return round(parse(text) / parse(unit if unit[0].isdigit() else f"1{unit}")) == int(running)
    except ValueError:
        return False
