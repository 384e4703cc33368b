"""Loads an agent's configuration into typed sections.

It is separate from `load` because the command line needs little of it.
"""

import hashlib
import os
from collections.abc import Mapping

from pgctl.config import build, load, units
from pgctl.config.reader import Reader
from pgctl.config.sections import Configuration
from pgctl.primitives.errors import ConfigError


def read(path: str | None, environment: Mapping[str, str], *, only_for_dcs: bool = False) -> Configuration:
    """Reads this host's configuration. Raises ConfigError, whose detail lists every problem with its place.

    `environment` is what `load.take_environment` returned at start. With `only_for_dcs`, errors in the sections that
    do not lead to the cluster are ignored.
    """
    document, source, problems = load.document(path, environment)
    if not document:
        raise ConfigError(
            "there is no configuration", hint="Name a file, or set PGCTL_SCOPE, PGCTL_NAME and the other variables."
        )
    document = load.with_platform_settings(document, environment, agent=True)
    load.act_for_files(document, agent=True)
    reader = Reader(document, list(problems))
    home = os.path.expanduser("~")
    configuration = build.configuration(
        reader, source=source, run_dir=lambda named, data_dir: run_dir(named, data_dir, environment), home=home
    )
    ignored = ("postgresql", "restapi", "ctl", "bootstrap", "watchdog", "log", "tags", "pgctl") if only_for_dcs else ()
    load.raise_errors([problem for problem in reader.problems if not problem.key_path.startswith(ignored)], source)
    # What is merely started from within a service, such as cron, inherits that variable.
    is_service = environment.get("SYSTEMD_EXEC_PID") == str(os.getpid())
    return configuration._replace(unit=units.service_of_process(os.getpid())) if is_service else configuration


def run_dir(named: str, data_dir: str, environment: Mapping[str, str]) -> str:
    """Returns the run directory of a data directory. Creates nothing.

    It does not depend on the names of cluster and member, because the fence's records guard the server. It is below `named`,
    systemd's directory or /run/pgctl. Otherwise it is beside the data directory, which no program cleans up as it does /tmp.
    """
    real = os.path.realpath(data_dir)
    of_unit = environment.get("RUNTIME_DIRECTORY", "").split(":")  # a unit of Patroni may have one of its own too
    base = named or ("/run/pgctl" if "/run/pgctl" in of_unit else of_unit[0])
    if not base and os.access("/run/pgctl", os.W_OK):
        base = "/run/pgctl"
    if not base and _may_create(os.path.dirname(real)):
        return f"{real}.run"
    base = base or f"/tmp/pgctl-{os.getuid()}"  # private: its creator makes it 0700 and checks its owner
    return f"{base.rstrip('/')}/{os.path.basename(real)}-{hashlib.sha256(os.fsencode(real)).hexdigest()[:8]}"


def _may_create(directory: str) -> bool:
    """Whether the directory can be created, with any missing parents."""
    while not os.path.exists(directory):
        directory = os.path.dirname(directory)
    return os.access(directory, os.W_OK)
