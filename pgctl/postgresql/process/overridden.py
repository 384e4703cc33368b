"""Finds the settings of a `pgctl edit-config` patch that would not take effect on this member as they are written.

ALTER SYSTEM overrides the agent's local file, and that overrides the cluster's settings. The agent overrides all three for
the parameters that it manages. Changes nothing.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from pgctl.model.members.member import empty_mapping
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

_MANAGED = {parameter.name: parameter for parameter in (*managed_parameters.COMMAND_LINE, managed_parameters.WAL_KEEP_SIZE)}


def find(
    instance: Instance,
    conf: ServerConfig,
    section: Mapping[str, object],
    patch: Mapping[str, object],
    definitions: Mapping[str, Definition],
) -> Iterator[OverriddenSetting]:
    """Yields the settings of `patch` that would be overridden.

    `section` is the cluster's `postgresql` section after the patch. `definitions` has the type and unit of each parameter.
    """
    locally_overridden_keys = [key for key in pg_options.overrides(instance.section.local, section) if key in patch]
    for key in locally_overridden_keys:
        yield OverriddenSetting(f"postgresql.{key}", "the member's own file replaces it")
    remaining_patch = {key: value for key, value in patch.items() if key not in locally_overridden_keys}
    patched_instance = replace(instance, options=pg_options.merge(instance.section.local, section))
    yield from _overridden_auth_files(patched_instance, conf, remaining_patch)
    yield from _overridden_parameters(instance, conf, section, remaining_patch, definitions)


def _overridden_auth_files(
    patched_instance: Instance, conf: ServerConfig, patch: Mapping[str, object]
) -> Iterator[OverriddenSetting]:
    """Yields the patched `pg_hba`, `pg_ident` or `pg_hosts`, if the server would use other lines instead."""
    for kind in ("hba", "ident", "hosts"):
        key = f"pg_{kind}"
        role_key = f"{key}_{parameters.role_of(conf)}"
        if key in patch and paths.is_operators_auth_file(patched_instance, kind):
            yield OverriddenSetting(f"postgresql.{key}", f"{kind}_file names a file that the agent does not write")
        elif key in patch and patched_instance.options.section.get(role_key):
            yield OverriddenSetting(f"postgresql.{key}", f"postgresql.{role_key} replaces it")


def _overridden_parameters(
    instance: Instance,
    conf: ServerConfig,
    section: Mapping[str, object],
    patch: Mapping[str, object],
    definitions: Mapping[str, Definition],
) -> Iterator[OverriddenSetting]:
    """Yields each patched parameter whose effective value would not be the requested one, with the reason.

    If the values agree, PostgreSQL may still adjust it. If they differ, the cause is looked for from the strongest source
    down: ALTER SYSTEM, the member's own file, and then another key of the cluster's settings or the agent itself.
    `requested` is None for a parameter that the patch removes.
    """
    cluster_values = _parameters_to_write(instance, conf, empty_mapping(), section)
    member_values = _parameters_to_write(instance, conf, instance.section.local, section)
    alter_system_values = effective_alter_system(instance, conf)
    for key in ("parameters", f"parameters_{parameters.role_of(conf)}", "recovery_conf"):
        for name, requested in _patched_parameters(key, json_values.fields(patch.get(key))):
            definition = definitions.get(name, Definition(name))
            effective = alter_system_values.get(name, member_values.get(name))
            if effective is None:
                continue
            sets_it_to_value = f'sets it to "{quoting.shown_value(name, effective)}"'
            if requested is not None and spellings.is_same(definition, requested, effective):
                if reason := _why_adjusted(instance, conf, definition, effective):
                    yield OverriddenSetting(name, reason)
            elif name in alter_system_values:
                yield OverriddenSetting(
                    name, f"ALTER SYSTEM {sets_it_to_value}, until you run ALTER SYSTEM RESET {name} there"
                )
            elif effective != cluster_values.get(name):
                yield OverriddenSetting(name, f"the member's own file {sets_it_to_value}")
            elif requested is not None:
                yield OverriddenSetting(
                    name, f"{_overriding_key(conf, section, key, name) or 'the agent'} {sets_it_to_value}"
                )


def effective_alter_system(instance: Instance, conf: ServerConfig) -> dict[str, str]:
    """Returns the values of ALTER SYSTEM that take effect.

    It leaves out those that the command line overrides, and those that the agent removes from postgresql.auto.conf.
    """
    removed = parameters.RECOVERY if conf.sync_names is None else (*parameters.RECOVERY, "synchronous_standby_names")
    command_line = parameters.managed(instance, files.known_major(instance.data_dir))
    values = own_file.values(instance.data_dir / "postgresql.auto.conf")
    return {name: value for name, value in values.items() if name not in command_line and name not in removed}


def ineffective_alter_system(instance: Instance) -> dict[str, str]:
    """Returns the values of ALTER SYSTEM that have no effect, because the command line sets a different value."""
    command_line = parameters.managed(instance, files.known_major(instance.data_dir))
    values = own_file.values(instance.data_dir / "postgresql.auto.conf")
    normalized = {name: _MANAGED[name].accept(value) if name in _MANAGED else value for name, value in values.items()}
    return {name: values[name] for name in command_line if name in values and normalized[name] != command_line[name]}


def _parameters_to_write(
    instance: Instance, conf: ServerConfig, local: Mapping[str, object], section: Mapping[str, object]
) -> dict[str, str]:
    """Returns the parameters that the agent would write with these two sections."""
    patched_instance = replace(instance, options=pg_options.merge(local, section))
    major = files.known_major(instance.data_dir)
    values = parameters.for_main_file(patched_instance, conf, major)
    return values | config_text.recovery_settings(patched_instance, conf, major)


def _patched_parameters(key: str, values: Mapping[str, object]) -> Iterator[tuple[str, str | None]]:
    """Yields each parameter under its present name, with its text, or with None if it is removed.

    It leaves out what other checks report: the parameters that no member takes from this key, and invalid managed ones.
    """
    for spelling, value in values.items():
        name = spelling.lower()
        if postgresql_section.why_ignored(key, name, value) is not None:
            continue
        if value is None:
            yield name, None
        elif name == "wal_keep_segments":
            with suppress(ValueError):
                yield "wal_keep_size", f"{parse_int(value) * 16}MB"  # a segment counts as 16 MB
        elif name not in _MANAGED:
            yield name, parameters.as_text(value)
        elif (text := _MANAGED[name].accept(value)) is not None:
            yield name, text


def _why_adjusted(instance: Instance, conf: ServerConfig, definition: Definition, value: str) -> str | None:
    """Returns why the server would use another value than the one in its files, or None."""
    if rounded := spellings.rounded(definition, value):
        return f"PostgreSQL rounds it to {rounded}"
    # A standby cluster follows a remote primary, whose limits these settings cannot lower.
    is_standby_cluster = conf.archive_tells_timelines or parameters.role_of(conf) == "standby_leader"
    if not is_standby_cluster or definition.name not in managed_parameters.NOT_BELOW_PRIMARY:
        return None
    minimum = parameters.raised_to_control_data({definition.name: value}, controldata.read(instance))[definition.name]
    return None if minimum == value else f"the remote primary has {minimum}, and a standby cannot have less"


def _overriding_key(conf: ServerConfig, section: Mapping[str, object], key: str, name: str) -> str | None:
    """Returns another key of the cluster's section that sets the parameter too and so overrides `key`, or None."""
    for other_key in ("recovery_conf", f"parameters_{parameters.role_of(conf)}"):
        if other_key != key and name in map(str.lower, json_values.fields(section.get(other_key))):
            return f"postgresql.{other_key}"
    return None
