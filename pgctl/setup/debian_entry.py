"""Takes the cluster's data directory out of Debian's list of servers, which is /etc/postgresql/*/*/postgresql.conf.

`apt purge postgresql-15` deletes the data directory of every entry for 15, whichever version the data have by then, and the
entry's configuration files. So an adopted server's configuration moves into its data directory, and the entry is retired. A
running server keeps reading the files that it was started with: until its restart these lead to the new ones, and name an
empty data directory. Each step can be repeated.
"""

import logging
import os
from collections.abc import Iterable
from pathlib import Path

from pgctl.postgresql import files
from pgctl.postgresql.config import config_text, own_file
from pgctl.postgresql.process import postmasters
from pgctl.primitives.errors import ServerError
from pgctl.setup.facts import DEBIAN_CONFIG_DIR, ENTRY_FILES
from pgctl.setup.steps import RETIRED_SUFFIX

log = logging.getLogger(__name__)

_MAIN_CONF, _BASE_CONF = "postgresql.conf", "postgresql.base.conf"
_DEBIAN_PARAMETERS = ("data_directory", "external_pid_file", "stats_temp_directory")
"""Places that only the tools of Debian look after."""
_DATA_LINK, _EMPTY_DIR = "pgdata", "no-data"
_MOVED_NOTICE = (
    "# pgctl runs this server, and its configuration has moved. This file goes after the server's next restart.\n"
)


def release(data_dir: Path, config_dir: Path, debian: Path = Path(DEBIAN_CONFIG_DIR)) -> None:
    """Leaves no entry that names this data directory. `config_dir` is the agent's setting. Raises ServerError."""
    for main in sorted(debian.glob(f"*/*/{_MAIN_CONF}")):
        if not os.access(main, os.R_OK):
            continue  # another user's server
        leads_on = f"{_MOVED_NOTICE}include {config_text.quoted(str(data_dir / _MAIN_CONF))}\n"
        named = own_file.values(main).get("data_directory")
        if files.read_text(main) != leads_on and not (named and Path(named).resolve() == data_dir.resolve()):
            continue
        if config_dir.resolve() == main.parent.resolve():
            raise ServerError(f"{main} names the data directory, and stays while postgresql.config_dir is set")
        with files.writing(main.parent):
            if named and str(main) in (files.read_text(data_dir / "postmaster.opts") or ""):
                _move_configuration(main, data_dir)
                _link_to_empty_directory(main.parent)
                files.write(main, leads_on)
            _redirect_postmaster_opts(main, data_dir)
            if not _runs_with(main, data_dir):
                _retire(main.parent)
                log.info("Debian no longer lists this server, so that no package deletes its data  entry=%s", main.parent)


def _move_configuration(main: Path, data_dir: Path) -> None:
    """Copies the files in effect, with what they include. Those of pg_hba.conf and pg_ident.conf become links."""
    text = files.read_text(main) or ""
    values = own_file.values(main)
    dropped = set(_DEBIAN_PARAMETERS)
    for kind in ("hba", "ident"):
        old = Path(values.get(f"{kind}_file") or main.with_name(f"pg_{kind}.conf"))
        new = data_dir / f"pg_{kind}.conf"
        if old.parent == main.parent:
            dropped.add(f"{kind}_file")
            files.write(new, files.read_text(old) or "")
            link = old.with_name(f"{old.name}.link")
            link.unlink(missing_ok=True)
            link.symlink_to(new)
            link.replace(old)
    if text.startswith(config_text.HEADER):  # an agent has put its own file in front of the operator's
        files.write(data_dir / _BASE_CONF, _comment_out(own_file.lines(main.with_name(_BASE_CONF)), dropped))
        files.write(data_dir / _MAIN_CONF, config_text.without_settings(text, dropped)[0])
    else:
        files.write(data_dir / _BASE_CONF, _comment_out(own_file.lines(main), dropped))
        files.write(main.with_name(_BASE_CONF), text)
        files.write(data_dir / _MAIN_CONF, config_text.main_file(_BASE_CONF, None, {}))


def _comment_out(lines: Iterable[own_file.Line], names: set[str]) -> str:
    return "".join(f"{'# ' if line.name in names else ''}{line.text}\n" for line in lines)


def _link_to_empty_directory(entry: Path) -> None:
    """Debian's psql fails on an entry without a data directory. Its tools follow this link, and the server does not."""
    (entry / _EMPTY_DIR).mkdir(exist_ok=True)
    (entry / _DATA_LINK).unlink(missing_ok=True)
    (entry / _DATA_LINK).symlink_to(entry / _EMPTY_DIR)


def _redirect_postmaster_opts(main: Path, data_dir: Path) -> None:
    """An agent writes the configuration file that postmaster.opts names, and so does one of an earlier release."""
    last = files.read_text(data_dir / "postmaster.opts") or ""
    if str(main) in last:
        files.write(data_dir / "postmaster.opts", last.replace(str(main), str(data_dir / _MAIN_CONF)))


def _runs_with(main: Path, data_dir: Path) -> bool:
    running = postmasters.read_pid_file(data_dir / "postmaster.pid")
    return running is not None and str(main) in postmasters.title(running.pid)


def _retire(entry: Path) -> None:
    for path in (entry / name for name in ENTRY_FILES):
        if os.path.lexists(path):
            path.replace(f"{path}{RETIRED_SUFFIX}")
    (entry / _DATA_LINK).unlink(missing_ok=True)
