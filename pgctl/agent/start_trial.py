"""Tries, for `--validate-config`, each step at which the agent's start can fail. It leaves the host and the DCS as they are.

`config.check` judges the document alone. The steps here ask the same code as the start does, as far as that changes nothing.
"""

import os
import pwd
import shutil
from collections.abc import Callable, Collection, Generator, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial

from pgctl.agent import name_check
from pgctl.agent.api import listener
from pgctl.agent.system import run_directory
from pgctl.config import privileges, table, units
from pgctl.config.reader import Problem
from pgctl.config.sections import Configuration, RestSection, StoreSection
from pgctl.config.units import Unit
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.failover import data_assessment
from pgctl.model.settings.postgresql_section import replica_methods
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.postgresql import data_check, files, pg_options, programs, run, version
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata
from pgctl.postgresql.server import Server
from pgctl.primitives import quoting
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ConfigError, PgctlError, ServerError, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.rest.client import MemberClient

_STEP_WITHIN = Seconds(5.0)


def of_unit(unit: Unit) -> Iterator[Problem]:
    """Yields what the other drop-ins of Patroni's unit would undo of pgctl's. Raises ConfigError."""
    moved = units.with_drop_in(unit)
    name = f"{unit.name}.service"
    hint = f"`systemctl cat {unit.name}` shows the drop-ins, of which the last one counts."
    if not moved.runs_agent:
        yield Problem(name, f"would not run the agent, because a drop-in after {units.DROP_IN} sets ExecStart", hint)
    for need in units.unmet_needs(moved):
        yield Problem(name, f"needs {need.setting}={need.value}, or else {need.otherwise}", hint, error=False)


def problems(
    configuration: Configuration, environment: Mapping[str, str], clone_methods: Collection[str], *, is_host_ready: bool
) -> Iterator[Problem]:
    """Yields the problems. Without `is_host_ready`, a file that may still be provided is only a warning.

    `clone_methods` are those that the features provide.
    """
    server = Server(configuration.postgres, "", SystemClock(), name="", environment=environment)
    steps: Mapping[str, Callable[[], object]] = {
        "ctl": partial(MemberClient.of_member, configuration.ctl),
        "restapi.certfile": partial(_load_certificates, configuration.rest),
        "restapi.listen": partial(_listen_on_any_port, configuration.rest),
        "pgctl.run_dir": partial(
            run_directory.check, configuration.agent.run_dir, in_pod="KUBERNETES_SERVICE_HOST" in environment
        ),
        "postgresql.data_dir": partial(_check_data, server.instance),
        "postgresql.bin_dir": partial(_check_version_of_binaries, server.instance),
    }
    for key_path, step in steps.items():
        yield from failure_of(key_path, step)
    yield from _unreadable_source(configuration.source, is_error=is_host_ready)
    cluster = yield from _try_dcs(configuration, server.instance, is_host_ready)
    yield from _try_parameters(configuration, server)
    yield from _missing_scripts(configuration, cluster, clone_methods, environment.get("PATH"))


def failure_of(key_path: str, step: Callable[[], object]) -> Iterator[Problem]:
    """Runs the step, and yields its error as a problem of that key."""
    try:
        step()
    except PgctlError as error:
        yield Problem(key_path, str(error), privileges.hint(error))


def _load_certificates(section: RestSection) -> None:
    if section.certfile:
        listener.tls_context(section)


def _listen_on_any_port(section: RestSection) -> None:
    """Raises ConfigError if this host lacks the address. The configured port may be in use by the running member."""
    try:
        listener.close(listener.open_sockets(replace(section, listen_port=0)))
    except ConfigError as error:
        raise ConfigError(f'cannot listen on "{section.listen_host}"', detail=error.detail, hint=error.hint) from error


def _check_data(instance: Instance) -> None:
    data_check.require_access(instance.data_dir)
    if (text := files.major_version(instance.data_dir)) is not None:
        version.parse_major(text)


def _check_version_of_binaries(instance: Instance) -> None:
    """Raises ConfigError unless the binaries fit the data, or are supported if there are no data yet."""
    binaries_major = version.major_of(programs.version_of(instance, instance.after(_STEP_WITHIN)))
    data_major = 0
    with suppress(ServerError):  # the step for the data reports that
        data_major = files.known_major(instance.data_dir)
    if not binaries_major:  # `config.check` reports missing binaries, and a wrapper may print no version
        return
    if data_major >= version.OLDEST and data_major != binaries_major:
        raise ConfigError(
            f"has PostgreSQL {binaries_major}, and the data are of version {data_major}",
            hint=f"Install PostgreSQL {data_major}, or name its directory.",
        )
    if not data_major and binaries_major < version.OLDEST:
        raise ConfigError(f"has PostgreSQL {binaries_major}, and the oldest version supported is {version.OLDEST}")


def _unreadable_source(source: str, *, is_error: bool) -> Iterator[Problem]:
    """Yields a problem if root has read the configuration, and has since become a user who cannot."""
    if os.path.lexists(source) and not os.access(source, os.R_OK):
        user = str(os.getuid())
        with suppress(KeyError):
            user = pwd.getpwuid(os.getuid()).pw_name
        message = f"cannot be read by {user}, so an agent that is started as that user does not run"
        yield Problem(source, message, f"Run `chown {user} {source}`.", error=is_error)


def _try_dcs(
    configuration: Configuration, instance: Instance, is_host_ready: bool
) -> Generator[Problem, None, Cluster | None]:
    """Reads the DCS once, and returns the cluster. Yields why that fails, or why this member does not fit the cluster."""
    section = configuration.store
    if unreadable_file := _first_unreadable_file(section):
        if section.kind != "sqlite":  # the first agent creates SQLite's file
            yield Problem(section.kind, f"was not tried, because {unreadable_file} cannot be read yet", error=is_host_ready)
        return None
    try:
        with closing(factory.open_store(section, SystemClock())) as store:
            cluster = ClusterStore(store, configuration.agent.scope).read(budget=_STEP_WITHIN)
    except StoreUnreachable as error:
        yield Problem(section.kind, f"cannot be read now: {error}", error=False)
    except ConfigError as error:
        yield Problem(section.kind, f"cannot be used: {error}")
    else:
        yield from failure_of("name", partial(name_check.refuse_collision, configuration.agent.name, cluster))
        yield from _foreign_data(instance, cluster)
        return cluster
    return None


def _missing_scripts(
    configuration: Configuration, cluster: Cluster | None, clone_methods: Collection[str], search_path: str | None
) -> Iterator[Problem]:
    """Yields a warning for each command of a bootstrap or a clone that cannot be run. The agent starts without it."""
    bootstrap = configuration.bootstrap
    commands: dict[str, object] = {}
    if bootstrap is not None:
        commands["bootstrap.post_bootstrap or post_init"] = bootstrap.post_bootstrap
        commands[f"bootstrap.{bootstrap.method}.command"] = bootstrap.methods.get(bootstrap.method, {}).get("command")
    initial_settings = bootstrap.dcs if bootstrap else {}
    settings = cluster.config if cluster is not None and cluster.config else initial_settings
    options = pg_options.merge(configuration.postgres.local, json_values.fields(settings.get("postgresql")))
    standby_methods = replica_methods(json_values.fields(settings.get("standby_cluster")).get("create_replica_methods"))
    for method in dict.fromkeys((*options.create_replica_methods, *standby_methods)):
        is_built_in = method == "basebackup" or method in clone_methods
        if method in options.section and method != "basebackup":
            commands[f"postgresql.{method}.command"] = json_values.fields(options.section[method]).get("command") or method
        elif not is_built_in:
            place = "this file or the DCS" if cluster is not None else "this file (the DCS was not read)"
            message = f"names {method}, but there is no section postgresql.{method} in {place}"
            hint = f"Add one with its `command`, or a clone runs a program with the name {method}."
            yield Problem("create_replica_methods", message, hint, error=False)
    for key_path, command in commands.items():
        failures = failure_of(key_path, partial(_require_program, str(command or ""), search_path))
        yield from (problem._replace(error=False) for problem in failures)


def _require_program(command: str, search_path: str | None) -> None:
    if (words := run.split(command)) and shutil.which(words[0], path=search_path) is None:
        raise ConfigError(f"{quoting.without_secrets(words[0])} is missing on this host, or is not executable")


def _first_unreadable_file(section: StoreSection) -> str | None:
    paths = table.named_files(section.options)
    return next((path for path in paths if not os.access(os.path.expanduser(path), os.R_OK)), None)


def _foreign_data(instance: Instance, cluster: Cluster) -> Iterator[Problem]:
    """Yields a problem if the data are another cluster's. An upgrade changes the identifier, so then it is not compared."""
    identifier = controldata.identifier_in_file(instance)
    if data_assessment.is_foreign(cluster, identifier) and not cluster.upgrade.old:
        identifiers = f"its system identifier is {identifier}, the cluster's {cluster.known_identifier}"
        yield Problem("postgresql.data_dir", f"belongs to another cluster: {identifiers}", "Check scope and namespace.")


def _try_parameters(configuration: Configuration, server: Server) -> Iterator[Problem]:
    """Yields a warning for each parameter that PostgreSQL rejects, in the local section or in that for a new cluster."""
    bootstrap_section = configuration.bootstrap.dcs.get("postgresql") if configuration.bootstrap else None
    if not isinstance(bootstrap_section, Mapping):
        bootstrap_section = {}
    try:
        rejected = server.rejected_parameters(bootstrap_section, with_own=True)
    except PgctlError as error:
        yield Problem("postgresql.parameters", f"are not checked: {error.message}", error=False)
        return
    for parameter in rejected:
        yield Problem("postgresql.parameters", f"PostgreSQL cannot take {parameter}", error=False)
