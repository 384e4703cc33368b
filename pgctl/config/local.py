"""Loads an agent's configuration into typed sections.

It is separate from `load` because the command line needs little of it.
"""

import hashlib
import os
from collections.abc import Mapping

from pgctl.config import build, load, secret_files, units, unused_values
from pgctl.config.reader import Reader
from pgctl.config.sections import Configuration
from pgctl.model.server import agent_files
from pgctl.primitives.errors import ConfigError


def read(path: str | None, environment: Mapping[str, str], *, only_for_dcs: bool = False) -> Configuration:
    """Reads this host's configuration. Raises ConfigError, whose detail lists every error with its key path.

    `environment` is what `load.take_environment` returned at start. With `only_for_dcs`, errors are ignored in the sections
    that are not needed to find the cluster in the DCS.
    """
    document, source, problems = load.document(path, environment)
    if not document:
        raise ConfigError(
            "there is no configuration", hint="Name a file, or set PGCTL_SCOPE, PGCTL_NAME and the other variables."
        )
    # The agent ignores such values, so even one that `check` calls an error does not keep it from starting.
    unused = [problem._replace(error=False) for problem in unused_values.problems(document)]
    unused += load.overridden_values(path, environment)
    document = load.with_platform_settings(document, environment, agent=True)
    load.act_for_files(document, agent=True)
    with_secrets, secret_problems = secret_files.read(document)
    reader = Reader(with_secrets, [*problems, *secret_problems, *unused])
    home = os.path.expanduser("~")
    configuration = build.configuration(
        reader, source=source, run_dir=lambda configured, data_dir: run_dir(configured, data_dir, environment), home=home
    )._replace(secret_files=secret_files.named(document))
    ignored_sections = (
        ("postgresql", "restapi", "ctl", "bootstrap", "watchdog", "log", "tags", "pgctl") if only_for_dcs else ()
    )
    load.raise_errors([problem for problem in reader.problems if not problem.key_path.startswith(ignored_sections)], source)
    # systemd sets this variable to the pid of a service's main process. The pid is compared because a program that a service
    # starts, such as a job of cron, inherits the variable.
    is_service = environment.get("SYSTEMD_EXEC_PID") == str(os.getpid())
    return configuration._replace(unit=units.service_of_process(os.getpid())) if is_service else configuration


def run_dir(configured: str, data_dir: str, environment: Mapping[str, str]) -> str:
    """Returns the run directory that belongs to a data directory. Creates nothing.

    The first possible place is used:

    1. Below the `configured` directory.
    2. Below systemd's RuntimeDirectory.
    3. Below /run/pgctl, if this user may write there.
    4. Next to the data directory, if this user may write there.
    5. Below /tmp. That is the last resort, because other programs delete old files there.

    The path does not depend on the names of cluster and member, because the fence's records in it guard the server even if
    those names change.
    """
    real_data_dir = os.path.realpath(data_dir)
    unit_directories = environment.get("RUNTIME_DIRECTORY", "").split(":")  # a unit of Patroni may have its own too
    unit_directory = "/run/pgctl" if "/run/pgctl" in unit_directories else unit_directories[0]
    parent = configured or unit_directory
    if not parent and os.access("/run/pgctl", os.W_OK):
        parent = "/run/pgctl"
    if not parent and _can_create(os.path.dirname(real_data_dir)):
        return agent_files.RUN_DIRECTORY.path(real_data_dir)
    parent = parent or f"/tmp/pgctl-{os.getuid()}"  # private: its creator makes it 0700 and checks its owner
    # Several servers may share the parent, and their data directories may have the same base name.
    digest = hashlib.sha256(os.fsencode(real_data_dir)).hexdigest()[:8]
    return f"{parent.rstrip('/')}/{os.path.basename(real_data_dir)}-{digest}"


def _can_create(directory: str) -> bool:
    """Returns whether this user can write the directory, or create it with any missing parents."""
    while not os.path.exists(directory):
        directory = os.path.dirname(directory)
    return os.access(directory, os.W_OK)
