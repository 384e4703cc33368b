"""Makes a new cluster: runs initdb or the operator's method, creates the roles, runs post_bootstrap, and starts the server.

The caller cleans up after a failure. Source: PostgreSQL 15, initdb.
"""

import logging
from collections.abc import Mapping
from pathlib import Path

from pgctl.config.sections import BootstrapSection
from pgctl.model.server import agent_files, outside_links, own_sessions
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.values import json_values
from pgctl.postgresql import conninfo, files, kept_files, pg_options, run
from pgctl.postgresql.config import parameters, paths
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import copy_isolation, login, outside, remove_data, restored, script, staging
from pgctl.postgresql.process import parameter_check, postmasters, start
from pgctl.postgresql.sql import connection, roles
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_RESERVED_INITDB_OPTIONS = frozenset({"pgdata", "nosync", "no-sync", "pwfile", "sync-only", "version"})
_KEYS_NOT_PASSED = frozenset({"command", "no_params", "keep_existing_recovery_conf", "recovery_conf", "scope", "datadir"})
"""All other keys of a bootstrap method's section are passed to its command, as `--key=value`."""
_DEFAULT_HBA = ("local all all md5", "host all all samehost md5")
"""The default pg_hba.conf for a restored cluster, as a server does not start with an empty one."""
_CREATE_ROLES_TIMEOUT_S = 60.0


def custom_method(section: BootstrapSection) -> Mapping[str, object] | None:
    """Returns the settings of the operator's bootstrap method, or None for initdb. An unknown method means initdb too."""
    method = section.methods.get(section.method)
    if section.method == "initdb" or method is None or not method.get("command"):
        return None
    return method


def create_data(instance: Instance, section: BootstrapSection) -> None:
    """Fills the empty data directory, and marks it as unfinished. Raises ServerError."""
    method = custom_method(section)
    data_dir = instance.data_dir
    outside.move_orphans_away(data_dir, instance.clock.wall())
    if method is not None:
        with staging.emptied(data_dir):
            _run_custom_method(instance, section.method, method)
        kept_files.write(data_dir, agent_files.UNFINISHED)
        return
    with files.writing(data_dir):
        # `major` only serves to check the tablespaces, and initdb creates none.
        staged = staging.prepare(data_dir, tablespaces=[], major=0)
        _run_initdb(instance, section, staged)
        kept_files.write(staged, agent_files.UNFINISHED)
        staging.put_in_place(staged)


def _run_custom_method(instance: Instance, name: str, method: Mapping[str, object]) -> None:
    """Runs the operator's command, which usually restores a backup, and prepares the data for their first start."""
    description = f"the command of the bootstrap method {name}"
    instance_with_progress = script.measuring(instance, instance.data_dir)
    script.run_command(instance_with_progress, description, custom_command(instance, method), {})
    kept_files.remove_copied(instance.data_dir, is_new_cluster=True)
    if _recovery_settings(method):
        files.write(instance.data_dir / "recovery.signal", "")  # only once: the server removes it after recovery


def _recovery_settings(method: Mapping[str, object]) -> dict[str, str] | None:
    """Returns the method's recovery settings, or None if it has none, so that those of the cluster apply."""
    configured = json_values.fields(method.get("recovery_conf"))
    settings = {name: parameters.as_text(value) for name, value in configured.items()}
    if settings or pg_options.is_on(method, "keep_existing_recovery_conf"):
        return settings
    return None


def _run_initdb(instance: Instance, section: BootstrapSection, data_dir: Path) -> None:
    accepted, forbidden = pg_options.arguments(section.initdb, _RESERVED_INITDB_OPTIONS)
    if forbidden:
        raise ServerError(
            "bootstrap.initdb has options that the agent sets itself", detail=", ".join(forbidden), hint="Remove them."
        )
    role = instance.section.superuser
    with files.memory_file(f"{role.password}\n") as pwfile:
        command = [instance.program("initdb"), f"--pgdata={data_dir}"]
        if role.username:
            command.append(f"--username={role.username}")
        if role.password:
            command.append(f"--pwfile={pwfile}")
        result = instance.run(
            command + accepted,
            until=None,
            variables={"LC_MESSAGES": "C"},
            on_line=instance.progress,
            cancelled=instance.cancelled,
            own_locale=True,
        )
    if not result.ok:
        is_disk_full = any("No space left on device" in line for line in result.lines)
        hint = "Check bootstrap.initdb and the data directory."
        if is_disk_full:
            hint = "Free space on the disk of the data directory."
        raise ServerError("initdb failed", detail=result.quote, hint=hint)


def custom_command(instance: Instance, method: Mapping[str, object]) -> list[str]:
    """Returns the command line of the operator's bootstrap method. Raises ServerError."""
    command = run.split(str(method["command"]))
    if not pg_options.is_on(method, "no_params"):
        command += [f"--scope={instance.scope}", f"--datadir={Path(instance.section.data_dir)}"]
    return command + [f"--{key}={value}" for key, value in method.items() if key not in _KEYS_NOT_PASSED]


def open_cluster(instance: Instance, section: BootstrapSection, conf: ServerConfig) -> None:
    """Creates the roles, runs the operator's script, and leaves the new server running as configured. Raises ServerError.

    After initdb the agent can log in, so the roles are created after the start. Data from the operator's method may not
    admit the agent, so their roles are created first, on a server that is closed to clients (`restored`).
    """
    method = custom_method(section)
    if method is not None:
        _prepare_restored_data(instance, section, method, conf)
    _append_hba(instance, section)
    parameter_check.write_files(instance, conf)
    deadline = instance.after(instance.options.pg_ctl_timeout)
    start.start(instance, conf, deadline)
    if method is None:
        host = connection.local_host(instance, socket=instance.options.use_unix_socket)
        _create_roles(instance, section, host)


def _prepare_restored_data(
    instance: Instance, section: BootstrapSection, method: Mapping[str, object], conf: ServerConfig
) -> None:
    """Recovers the data of the operator's method on a server that is closed to clients, and creates the roles there."""
    for complete in instance.after_bootstrap_method:
        complete(instance)
    needs_tcp = bool(section.post_bootstrap)
    # A copy of a cluster that still runs must start no subscriptions or scheduled jobs (`copy_isolation`).
    is_copy = kept_files.exists(instance.data_dir, agent_files.COPY_MARK)
    server_arguments = outside_links.NO_WORKERS if is_copy else ()
    recovery = _recovery_settings(method)
    with restored.running_privately(instance, recovery, conf, extra=server_arguments, tcp=needs_tcp) as host:
        if invalid := ", ".join(sorted(restored.invalid_databases(instance, host))):
            # This fails nothing: the DROP may have been interrupted long ago, and then no target would do.
            log.error("DROP DATABASE had begun, so only an earlier recovery target has these databases  names=%s", invalid)
        if is_copy:
            copy_isolation.switch_off(instance, host)
        _create_roles(instance, section, host)


def _append_hba(instance: Instance, section: BootstrapSection) -> None:
    """Adds the lines of bootstrap.pg_hba to the pg_hba.conf that the server will use.

    If that file does not exist yet, it begins as a copy of the one in the data directory. Nothing is done if the operator
    has set postgresql.pg_hba or hba_file.
    """
    if instance.options.pg_hba or paths.is_operators_auth_file(instance, "hba"):
        return
    path = paths.auth_file(instance, "hba")
    text = files.read_text(path)
    if text is None:
        text = files.read_text(instance.data_dir / "pg_hba.conf") or ""
    lines = text.splitlines() or list(_DEFAULT_HBA)
    lines += [line for line in section.pg_hba if line not in lines]
    files.write_if_changed(path, "".join(f"{line}\n" for line in lines))


def _create_roles(instance: Instance, section: BootstrapSection, host: str) -> None:
    """Creates the superuser, runs post_bootstrap, then creates the other roles. Raises ServerError.

    initdb has created its superuser already. The script runs in between because it may create the replication role. At the
    end the mark of an unfinished bootstrap is removed.
    """
    deadline = instance.after(_CREATE_ROLES_TIMEOUT_S)
    with connection.local(instance, "bootstrap", deadline, host=host) as conn:
        conn.keep_unlogged(deadline)
        if custom_method(section) is not None:
            roles.create_superuser(conn, instance.section.superuser, deadline)
        _run_post_bootstrap(instance, section, host)
        roles.create_replication_and_rewind(conn, instance.section, instance.after(_CREATE_ROLES_TIMEOUT_S))
    kept_files.remove(instance.data_dir, agent_files.UNFINISHED)


def _run_post_bootstrap(instance: Instance, section: BootstrapSection, host: str) -> None:
    if not section.post_bootstrap:
        return
    role = instance.section.superuser
    connection_string = conninfo.text(
        {"dbname": instance.section.database, "user": role.username, "host": host, "port": instance.section.port}
    )
    hosts = (host or "localhost", connection.local_host(instance, socket=False))
    with login.files_for([(name, instance.section.port) for name in hosts], role) as environment:
        environment["PGOPTIONS"] = (
            f"-c synchronous_commit=local {own_sessions.options(files.known_major(instance.data_dir))}"
        )
        command = [*run.split(section.post_bootstrap), connection_string]
        script.run_command(instance, "the post_bootstrap script", command, environment)


def set_aside(instance: Instance) -> None:
    """Kills the server of a failed bootstrap, and renames its data.

    An error here is only logged, so that the caller can report why the bootstrap has failed.
    """
    try:
        postmasters.kill_tree(instance, postmasters.find(instance))
        remove_data.set_aside(instance.data_dir)
    except ServerError as error:
        log.error("%s", error)
