"""Finds a server's configuration files, so that the agent writes the ones that the server uses. Changes nothing.

An adopted server, such as Debian's, may have them outside its data directory. They stay there, because a reload reads only
the files of the last start, and the operator may have other files beside them. Source: PostgreSQL 15, 20.2 File Locations.
"""

import os
import re
from itertools import pairwise
from pathlib import Path

from pgctl.postgresql import listening
from pgctl.postgresql.config import own_file
from pgctl.postgresql.instance import Instance

_CONFIG_FILE_ARGUMENT = re.compile(r"(?:--)?config[-_]file=(.*)")


def main(instance: Instance) -> Path:
    """Returns the path of postgresql.conf, which the postmaster is given as --config-file.

    A configured config_dir decides. Without one, the file of the last start is kept if it has the right name, as for an
    adopted server. Otherwise the file lies in the data directory.
    """
    name = f"{instance.options.config_base_name}.conf"
    if instance.config_dir != instance.data_dir:
        return instance.config_dir / name
    last_used = _main_file_of_last_start(instance)
    return last_used if last_used is not None and last_used.name == name else instance.data_dir / name


def base(instance: Instance) -> Path:
    """Returns the path to which the operator's own postgresql.conf moves when the agent's replaces it."""
    return main(instance).with_name(f"{instance.options.config_base_name}.base.conf")


def included(instance: Instance) -> str:
    """Returns the name of the file that postgresql.conf includes.

    That is the base file, unless `custom_conf` names another file than postgresql.conf itself.
    """
    path = main(instance)
    custom = instance.options.custom_conf
    return custom if custom and path.parent / custom != path else base(instance).name


def own_file_path(instance: Instance) -> Path:
    """Returns the path of the operator's own file, which postgresql.conf includes."""
    return main(instance).parent / included(instance)


def auth_file(instance: Instance, kind: str) -> Path:
    """Returns the path of pg_<kind>.conf, for the `kind` "hba", "ident" or "hosts".

    It is <kind>_file in the settings, or else in the operator's own file, or else it lies beside postgresql.conf.
    """
    directory = main(instance).parent
    if configured := instance.options.parameters.get(f"{kind}_file"):
        return directory / str(configured)
    from_own_file = Path(own_file.values(directory / included(instance)).get(f"{kind}_file", ""))
    return from_own_file if from_own_file.is_absolute() and from_own_file.is_file() else directory / f"pg_{kind}.conf"


def is_operators_auth_file(instance: Instance, kind: str) -> bool:
    """Returns whether <kind>_file in the settings names a file of the operator's, and not the agent's."""
    configured = instance.options.parameters.get(f"{kind}_file")
    directory = main(instance).parent
    if not configured:
        return False
    return os.path.realpath(directory / str(configured)) != os.path.realpath(directory / f"pg_{kind}.conf")


def _main_file_of_last_start(instance: Instance) -> Path | None:
    """Returns the main file of this server's last start, by postmaster.opts, if the agent may replace it.

    postmaster.opts may have come with a clone of another server's data: it then names that one's directory.
    """
    arguments = listening.last_command(instance)
    data_dir = next((value for option, value in pairwise(arguments) if option == "-D"), "")
    config_files = [Path(match[1]) for argument in arguments if (match := _CONFIG_FILE_ARGUMENT.fullmatch(argument))]
    if not config_files or os.path.realpath(data_dir) != os.path.realpath(instance.data_dir):
        return None
    config_file = config_files[-1]
    return config_file if config_file.is_file() and os.access(config_file.parent, os.W_OK) else None
