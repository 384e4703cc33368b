"""Finds a server's configuration files, so that the agent writes the ones that the server uses. Changes nothing.

An adopted server, such as Debian's, may have them outside its data directory. They stay there, because a reload reads only
the files of the last start, and the operator may have other files beside them. Source: PostgreSQL 15, 20.2 File Locations.
"""

import os
import re
from pathlib import Path

from pgctl.postgresql import listening
from pgctl.postgresql.config import own_file
from pgctl.postgresql.instance import Instance

_CONFIG_FILE = re.compile(r"(?:--)?config[-_]file=(.*)")


def main(instance: Instance) -> Path:
    """postgresql.conf, which --config-file names to the postmaster."""
    name = f"{instance.options.config_base_name}.conf"
    if instance.config_dir != instance.data_dir:
        return instance.config_dir / name
    used = _used(instance)
    return used if used is not None and used.name == name else instance.data_dir / name


def base(instance: Instance) -> Path:
    """The path to which the operator's own postgresql.conf moves when ours replaces it."""
    return main(instance).with_name(f"{instance.options.config_base_name}.base.conf")


def included(instance: Instance) -> str:
    """What postgresql.conf includes: the base file, unless `custom_conf` names another file than the main one."""
    path = main(instance)
    custom = instance.options.custom_conf
    return custom if custom and path.parent / custom != path else base(instance).name


def lines(instance: Instance, kind: str) -> Path:
    """hba_file or ident_file: from the settings, or else from the operator's own postgresql.conf, or else beside ours."""
    directory = main(instance).parent
    if configured := instance.options.parameters.get(f"{kind}_file"):
        return directory / str(configured)
    named = Path(own_file.values(directory / included(instance)).get(f"{kind}_file", ""))
    return named if named.is_absolute() and named.is_file() else directory / f"pg_{kind}.conf"


def is_operators(instance: Instance, kind: str) -> bool:
    """Whether hba_file or ident_file in the settings names the operator's file instead of ours."""
    configured = instance.options.parameters.get(f"{kind}_file")
    directory = main(instance).parent
    return bool(configured) and os.path.realpath(directory / str(configured)) != os.path.realpath(
        directory / f"pg_{kind}.conf"
    )


def _used(instance: Instance) -> Path | None:
    """The main file of this server's last start, by postmaster.opts, if the agent may replace it.

    postmaster.opts may have come with a clone of another server's data: it then names that one's directory.
    """
    words = listening.last_command(instance)
    directory = next((after for word, after in zip(words, words[1:], strict=False) if word == "-D"), "")
    found = [Path(match[1]) for word in words if (match := _CONFIG_FILE.fullmatch(word))]
    own = found and os.path.realpath(directory) == os.path.realpath(instance.data_dir)
    return found[-1] if own and found[-1].is_file() and os.access(found[-1].parent, os.W_OK) else None
