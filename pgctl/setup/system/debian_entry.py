"""Takes the cluster's data directory out of Debian's list of servers.

An *entry* of that list is a directory such as /etc/postgresql/15/main that has a postgresql.conf. `apt purge postgresql-15`
deletes the data directory of every entry for 15, whichever version the data have by then, and the entry's configuration
files. So an adopted server's configuration moves into its data directory, and the entry is *retired*: its files are
renamed.

A running server keeps reading the files that it was started with, so its entry must stay until its next restart. Until then
the entry's files only refer to the moved ones, and show Debian's tools an empty data directory. Each step can be repeated.
"""

import logging
import os
from collections.abc import Iterable
from pathlib import Path

from pgctl.postgresql import files
from pgctl.postgresql.config import config_text, own_file
from pgctl.postgresql.process import os_processes, postmasters
from pgctl.primitives.errors import ServerError
from pgctl.setup.system.facts import DEBIAN_CONFIG_DIR, ENTRY_FILES
from pgctl.setup.system.steps import RETIRED_SUFFIX

log = logging.getLogger(__name__)

_MAIN_CONF = "postgresql.conf"
_BASE_CONF = "postgresql.base.conf"
_DEBIAN_PARAMETERS = ("data_directory", "external_pid_file", "stats_temp_directory")
"""The parameters whose paths only Debian's tools look after. They are commented out in the moved configuration."""
_DATA_LINK = "pgdata"
_EMPTY_DIR = "no-data"
_MOVED_NOTICE = (
    "# pgctl runs this server, and its configuration has moved. This file goes after the server's next restart.\n"
)


def release(data_dir: Path, config_dir: Path, debian: Path = Path(DEBIAN_CONFIG_DIR)) -> None:
    """Retires each entry that names this data directory, or prepares that if the server still runs with the entry's files.

    `config_dir` is the agent's setting postgresql.config_dir. Raises ServerError.
    """
    for entry_conf in sorted(debian.glob(f"*/*/{_MAIN_CONF}")):
        if not os.access(entry_conf, os.R_OK):
            continue  # another user's server
        forwarding_text = f"{_MOVED_NOTICE}include {config_text.quoted(str(data_dir / _MAIN_CONF))}\n"
        configured_data_dir = own_file.values(entry_conf).get("data_directory")
        # An earlier call may have moved the configuration. The entry then names no data directory, and only includes the
        # moved file.
        is_forwarding = files.read_text(entry_conf) == forwarding_text
        if not is_forwarding and not _is_same_directory(configured_data_dir, data_dir):
            continue
        if config_dir.resolve() == entry_conf.parent.resolve():
            raise ServerError(f"{entry_conf} names the data directory, and stays while postgresql.config_dir is set")
        with files.writing(entry_conf.parent):
            has_own_settings = bool(configured_data_dir)
            if has_own_settings and _was_last_started_with(entry_conf, data_dir):
                _move_configuration(entry_conf, data_dir)
                _link_to_empty_directory(entry_conf.parent)
                files.write(entry_conf, forwarding_text)
            _redirect_postmaster_opts(entry_conf, data_dir)
            if not _runs_with(entry_conf, data_dir):
                _retire(entry_conf.parent)
                log.info(
                    "Debian no longer lists this server, so that no package deletes its data  entry=%s", entry_conf.parent
                )


def _is_same_directory(configured_data_dir: str | None, data_dir: Path) -> bool:
    if not configured_data_dir:
        return False
    return Path(configured_data_dir).resolve() == data_dir.resolve()


def _read_last_command_line(data_dir: Path) -> str:
    """Returns the command with which the server was last started."""
    return files.read_text(data_dir / "postmaster.opts") or ""


def _was_last_started_with(entry_conf: Path, data_dir: Path) -> bool:
    return str(entry_conf) in _read_last_command_line(data_dir)


def _move_configuration(entry_conf: Path, data_dir: Path) -> None:
    """Copies the entry's configuration, with the files that it includes, into the data directory.

    The entry's pg_hba.conf and pg_ident.conf become links to their copies.
    """
    text = files.read_text(entry_conf) or ""
    values = own_file.values(entry_conf)
    dropped_parameters = set(_DEBIAN_PARAMETERS)
    for kind in ("hba", "ident"):
        old_file = Path(values.get(f"{kind}_file") or entry_conf.with_name(f"pg_{kind}.conf"))
        new_file = data_dir / f"pg_{kind}.conf"
        if old_file.parent == entry_conf.parent:
            dropped_parameters.add(f"{kind}_file")
            files.write(new_file, files.read_text(old_file) or "")
            _replace_with_link(old_file, target=new_file)
    # Under an agent, postgresql.conf has the agent's settings, and includes the operator's as postgresql.base.conf.
    is_written_by_agent = text.startswith(config_text.HEADER)
    if is_written_by_agent:
        files.write(
            data_dir / _BASE_CONF, _comment_out(own_file.lines(entry_conf.with_name(_BASE_CONF)), dropped_parameters)
        )
        main_text, _ = config_text.without_settings(text, dropped_parameters)
        files.write(data_dir / _MAIN_CONF, main_text)
    else:
        files.write(data_dir / _BASE_CONF, _comment_out(own_file.lines(entry_conf), dropped_parameters))
        # This keeps the original text, since the caller is about to replace the entry's postgresql.conf.
        files.write(entry_conf.with_name(_BASE_CONF), text)
        files.write(data_dir / _MAIN_CONF, config_text.main_file(_BASE_CONF, None, {}))


def _replace_with_link(path: Path, target: Path) -> None:
    """Replaces a file with a symbolic link by a rename, so that a reload never finds the file missing."""
    link = path.with_name(f"{path.name}.link")
    link.unlink(missing_ok=True)
    link.symlink_to(target)
    link.replace(path)


def _comment_out(lines: Iterable[own_file.Line], names: set[str]) -> str:
    return "".join(f"{'# ' if line.name in names else ''}{line.text}\n" for line in lines)


def _link_to_empty_directory(entry: Path) -> None:
    """Gives the entry an empty data directory, because Debian's psql fails on an entry that has none.

    Debian's tools follow the link `pgdata`, and the server does not.
    """
    (entry / _EMPTY_DIR).mkdir(exist_ok=True)
    (entry / _DATA_LINK).unlink(missing_ok=True)
    (entry / _DATA_LINK).symlink_to(entry / _EMPTY_DIR)


def _redirect_postmaster_opts(entry_conf: Path, data_dir: Path) -> None:
    """Makes postmaster.opts name the moved postgresql.conf instead of the entry's.

    An agent writes its settings into the configuration file that postmaster.opts names.
    """
    command_line = _read_last_command_line(data_dir)
    if str(entry_conf) in command_line:
        files.write(data_dir / "postmaster.opts", command_line.replace(str(entry_conf), str(data_dir / _MAIN_CONF)))


def _runs_with(entry_conf: Path, data_dir: Path) -> bool:
    """Returns whether the server runs, and was started with this configuration file."""
    pid_file = postmasters.read_pid_file(data_dir / "postmaster.pid")
    return pid_file is not None and str(entry_conf) in os_processes.title(pid_file.pid)


def _retire(entry: Path) -> None:
    for path in (entry / name for name in ENTRY_FILES):
        if os.path.lexists(path):
            path.replace(f"{path}{RETIRED_SUFFIX}")
    (entry / _DATA_LINK).unlink(missing_ok=True)
