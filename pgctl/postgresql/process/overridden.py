"""Finds the values of a change of the cluster's settings that would not take effect on this member as they are written.

ALTER SYSTEM overrides the member's own file, and that overrides the cluster's settings. The agent overrides all three for
the parameters that it manages. Changes nothing.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from pgctl.model.members.member import nothing
from pgctl.model.server.server_config import OverriddenSetting, ServerConfig
from pgctl.model.settings import managed_parameters, postgresql_section
from pgctl.model.values import json_values
from pgctl.postgresql import files, pg_options
from pgctl.postgresql.config import config_text, own_file, parameters, paths, spellings
from pgctl.postgresql.config.spellings import Definition
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata
from pgctl.primitives import quoting
from pgctl.primitives.units import parse_int

_MANAGED = {each.name: each for each in (*managed_parameters.COMMAND_LINE, managed_parameters.WAL_KEEP_SIZE)}


def find(
    instance: Instance,
    conf: ServerConfig,
    section: Mapping[str, object],
    patch: Mapping[str, object],
    definitions: Mapping[str, Definition],
) -> Iterator[OverriddenSetting]:
    """Yields what is overridden of `patch`. `section` is the cluster's section `postgresql` with that patch."""
    own_keys = [key for key in pg_options.overrides(instance.section.local, section) if key in patch]
    for key in own_keys:
        yield OverriddenSetting(f"postgresql.{key}", "the member's own file replaces it")
    rest = {key: value for key, value in patch.items() if key not in own_keys}
    yield from _of_lines(replace(instance, options=pg_options.merge(instance.section.local, section)), conf, rest)
    yield from _of_parameters(instance, conf, section, rest, definitions)


def _of_lines(changed: Instance, conf: ServerConfig, patch: Mapping[str, object]) -> Iterator[OverriddenSetting]:
    for kind in ("hba", "ident"):
        key = f"pg_{kind}"
        of_role = f"{key}_{parameters.role_of(conf)}"
        if key in patch and paths.is_operators(changed, kind):
            yield OverriddenSetting(f"postgresql.{key}", f"{kind}_file names a file that the agent does not write")
        elif key in patch and changed.options.section.get(of_role):
            yield OverriddenSetting(f"postgresql.{key}", f"postgresql.{of_role} replaces it")


def _of_parameters(
    instance: Instance,
    conf: ServerConfig,
    section: Mapping[str, object],
    patch: Mapping[str, object],
    definitions: Mapping[str, Definition],
) -> Iterator[OverriddenSetting]:
    by_cluster = _written(instance, conf, nothing(), section)
    by_member = _written(instance, conf, instance.section.local, section)
    by_sql = altered(instance, conf)
    for key in ("parameters", f"parameters_{parameters.role_of(conf)}", "recovery_conf"):
        for name, wanted in _wanted(key, json_values.fields(patch.get(key))):
            parameter = definitions.get(name, Definition(name))
            value = by_sql.get(name, by_member.get(name))
            if value is None:
                continue
            sets_it = f'sets it to "{quoting.of_setting(name, value)}"'
            if wanted is not None and spellings.is_same(parameter, wanted, value):
                if reason := _limited(instance, conf, parameter, value):
                    yield OverriddenSetting(name, reason)
            elif name in by_sql:
                yield OverriddenSetting(name, f"ALTER SYSTEM {sets_it}, until you run ALTER SYSTEM RESET {name} there")
            elif value != by_cluster.get(name):
                yield OverriddenSetting(name, f"the member's own file {sets_it}")
            elif wanted is not None:
                yield OverriddenSetting(name, f"{_other_key(conf, section, key, name) or 'the agent'} {sets_it}")


def altered(instance: Instance, conf: ServerConfig) -> dict[str, str]:
    """Returns the values of ALTER SYSTEM that count. The command line beats the others, or the agent removes them."""
    removed = (*parameters.RECOVERY, *(() if conf.sync_names is None else ("synchronous_standby_names",)))
    beaten = parameters.managed(instance, files.known_major(instance.data_dir))
    values = own_file.values(instance.data_dir / "postgresql.auto.conf")
    return {name: value for name, value in values.items() if name not in beaten and name not in removed}


def altered_in_vain(instance: Instance) -> dict[str, str]:
    """Returns the values of ALTER SYSTEM that the command line replaces by others."""
    managed = parameters.managed(instance, files.known_major(instance.data_dir))
    values = own_file.values(instance.data_dir / "postgresql.auto.conf")
    accepted = {name: _MANAGED[name].accept(value) if name in _MANAGED else value for name, value in values.items()}
    return {name: values[name] for name in managed if name in values and accepted[name] != managed[name]}


def _written(
    instance: Instance, conf: ServerConfig, local: Mapping[str, object], section: Mapping[str, object]
) -> dict[str, str]:
    """Returns the parameters that the agent would write with these two sections."""
    changed = replace(instance, options=pg_options.merge(local, section))
    major = files.known_major(instance.data_dir)
    return parameters.wanted(changed, conf, major) | config_text.recovery_settings(changed, conf, major)


def _wanted(key: str, values: Mapping[str, object]) -> Iterator[tuple[str, str | None]]:
    """Yields each parameter under its present name, with its text, or with None if it is removed.

    It leaves out what other checks report: the parameters that no member takes from this key, and invalid managed ones.
    """
    for written, value in values.items():
        name = written.lower()
        if postgresql_section.why_ignored(key, name, value) is not None:
            continue
        if value is None:
            yield name, None
        elif name == "wal_keep_segments":
            with suppress(ValueError):
                yield "wal_keep_size", f"{parse_int(value) * 16}MB"
        elif name not in _MANAGED:
            yield name, parameters.as_text(value)
        elif (text := _MANAGED[name].accept(value)) is not None:
            yield name, text


def _limited(instance: Instance, conf: ServerConfig, parameter: Definition, value: str) -> str | None:
    """Returns why the server would use another value than the one in its files, or None."""
    if rounded := spellings.rounded(parameter, value):
        return f"PostgreSQL rounds it to {rounded}"
    is_standby_cluster = conf.archive_tells_timelines or parameters.role_of(conf) == "standby_leader"
    if not is_standby_cluster or parameter.name not in managed_parameters.NOT_BELOW_PRIMARY:
        return None
    least = parameters.raised_to_control_data({parameter.name: value}, controldata.read(instance))[parameter.name]
    return None if least == value else f"the remote primary has {least}, and a standby cannot have less"


def _other_key(conf: ServerConfig, section: Mapping[str, object], key: str, name: str) -> str | None:
    """Returns the key of the cluster's settings that has the parameter too, and comes before `key`."""
    for other in ("recovery_conf", f"parameters_{parameters.role_of(conf)}"):
        if other != key and name in map(str.lower, json_values.fields(section.get(other))):
            return f"postgresql.{other}"
    return None
