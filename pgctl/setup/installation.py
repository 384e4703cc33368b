"""Installs the systemd units, and the rules for needrestart and apt, if pgctl came from pip, pipx or uv and not a package.

These installers run nothing after an upgrade. So the unit pgctl-units runs this module as root before each start of the
agent or of etcd, and it writes the files of the release that is installed then. The files are copies and not links,
because systemd reads its units before it mounts a file system such as /opt.
"""

import os
import pwd
import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import pgctl
from pgctl.config import privileges
from pgctl.config.layout import Layout
from pgctl.primitives.errors import ExitCode, PgctlError
from pgctl.setup.system import host
from pgctl.setup.system.steps import Command, File, SaveCopy, Step, systemctl

_SHIPPED_DIR = Path(pgctl.__file__).parent / "setup/systemd"
_UNIT_DIR = "/usr/local/lib/systemd/system"
_PACKAGED_UNIT = "/usr/lib/systemd/system/pgctl-agent.service"
_POLICY_PATHS = {
    "80-pgctl.preset": "/usr/local/lib/systemd/system-preset/80-pgctl.preset",
    "needrestart.conf": "/etc/needrestart/conf.d/pgctl-local.conf",
    "apt.conf": "/etc/apt/apt.conf.d/02autoremove-pgctl-local",
}
"""Where the files of systemd/policy go. A package has other paths, so it can be installed later without a conflict."""
_HEADING_START = "# Written by pgctl "
"""Each file that this module writes begins with these words, by which it recognizes its own files."""
_REFRESH_UNIT = "pgctl-units.service"
_REFRESH_TEXT = """\
[Unit]
Description=pgctl, which brings its units up to date after an upgrade
Before=pgctl-agent.service pgctl-etcd.service
StartLimitIntervalSec=0

[Service]
Type=oneshot
ExecStart={python} -I -m pgctl.setup.installation
# The agent and etcd wait for it, and also start if it fails.
TimeoutStartSec=15
"""
_REINSTALL_ADVICE = (
    "Install pgctl as root for all users, for example in its checkout: (umask 022 && python{}.{} -m venv --clear /opt/pgctl "
    "&& /opt/pgctl/bin/pip install .). Then run /opt/pgctl/bin/pgctl. For pipx and uv, see docs/how-to/install.md."
).format(*sys.version_info)


class Installation(NamedTuple):
    """The system files of the installation that is running. The defaults describe a package, which needs none written."""

    needed_files: Mapping[str, str] = {}
    """The texts of the files that it needs, by their paths."""
    present_files: Mapping[str, str] = {}
    """The texts of the files that exist now, by their paths, including the units of other releases."""
    problems: tuple[str, ...] = ()
    """The reasons why systemd cannot run this installation."""


def read(owner: str) -> Installation:
    """Inspects the running installation, whose agent is to run as `owner`, and changes nothing. Raises PgctlError."""
    with privileges.as_root():
        prefix = _find_prefix()
        installation = read_files(prefix)
        if not installation.needed_files:  # a package provides the units
            return installation
        return installation._replace(problems=tuple(_find_problems(prefix, owner)))


def _find_prefix() -> Path:
    """Returns the directory that has bin/pgctl-agent. Outside a virtual environment it may differ from Python's prefix."""
    is_virtual_environment = sys.prefix != sys.base_prefix
    if not is_virtual_environment:
        for directory in Path(pgctl.__file__).parents:
            if os.path.exists(directory / "bin/pgctl-agent"):
                return directory
    return Path(sys.prefix)


def read_files(prefix: Path, root: str = "") -> Installation:
    """Reads the files that the installation in `prefix` needs, and those that exist. Raises PgctlError.

    `root` is put before each system path, so that tests can use a directory of their own.
    """
    unit_paths = [
        f"{_UNIT_DIR}/{unit.name}" for unit in Path(root + _UNIT_DIR).glob("pgctl-*") if unit.suffix in (".service", ".path")
    ]
    present_files = {
        path: text for path in (*unit_paths, *_POLICY_PATHS.values()) if (text := host.text_of(root + path)) is not None
    }
    if os.path.exists(root + _PACKAGED_UNIT):  # a package serves the host, whichever installation is running
        return Installation(present_files=present_files)
    return Installation(needed_files=_build_needed_files(prefix, root), present_files=present_files)


def _build_needed_files(prefix: Path, root: str) -> dict[str, str]:
    """Returns the texts of the units and policy files for the installation in `prefix`, by their paths."""
    texts = {f"{_UNIT_DIR}/{unit.name}": _unit_text(prefix, unit) for unit in sorted(_SHIPPED_DIR.glob("pgctl-*"))}
    # A virtual environment has several names for its Python, and the text must not depend on which one was called.
    python = f"{prefix}/bin/python" if os.path.exists(prefix / "pyvenv.cfg") else sys.executable
    texts[f"{_UNIT_DIR}/{_REFRESH_UNIT}"] = _REFRESH_TEXT.format(python=_quoted(python))
    for name, path in _POLICY_PATHS.items():
        if name != "apt.conf" or os.path.isdir(f"{root}/etc/apt"):
            texts[path] = host.required_text(f"{_SHIPPED_DIR}/policy/{name}")
    heading = f"{_HEADING_START}{pgctl.__version__}, which replaces this file. Put your own settings into another one.\n"
    return {path: heading + text for path, text in texts.items()}


def _unit_text(prefix: Path, unit: Path) -> str:
    """Returns the text of a shipped unit, changed to run the programs in `prefix`."""
    text = host.required_text(str(unit))
    # These two units start pgctl-units first, which brings the files up to date.
    if unit.stem in ("pgctl-agent", "pgctl-etcd"):
        text = text.replace("[Unit]\n", f"[Unit]\nWants={_REFRESH_UNIT}\n")
    # The shipped units name programs such as /usr/local/bin/pgctl-agent.
    return re.sub(r"/usr/local/(bin/pgctl\S*)", lambda program: _quoted(f"{prefix}/{program[1]}"), text)


def _quoted(program: str) -> str:
    """Quotes a path for a unit file, in which % would begin a specifier."""
    return '"' + program.replace("%", "%%") + '"'


def _find_problems(prefix: Path, owner: str) -> Iterator[str]:
    """Yields each reason why systemd could not run the installation in `prefix`, or could not do so safely."""
    agent = f"{prefix}/bin/pgctl-agent"
    if re.search(r"""["'\\\x00-\x1f]""", agent):
        yield f"systemd runs no program with a quote, a backslash or a control character in its path, such as {agent}"
    for path in (agent, sys.executable, pgctl.__file__):
        if privileges.controllers(path):
            yield f"a user other than root can change {path}, which pgctl's units would run as root"
            break
    try:
        pwd.getpwnam(owner)
    except KeyError:
        owner = "nobody"  # who has the same rights as the user that PostgreSQL's package will create
    if os.geteuid() == 0:
        try:
            host.run(("runuser", "-u", owner, "--", "env", "--ignore-environment", "--chdir=/", agent, "--version"))
        except PgctlError as error:
            last_output_line = error.detail.rpartition("; ")[2]
            yield f"the user {owner} cannot run {agent} ({last_output_line or error})"


def obstacles(installation: Installation) -> Iterator[tuple[str, str]]:
    """Yields what keeps systemd from running this installation, with its fix."""
    if installation.problems:
        yield ", and ".join(installation.problems), _REINSTALL_ADVICE


def steps(installation: Installation) -> tuple[Step, ...]:
    """Returns the steps that bring the files up to date; none if they are. They restart no agent, etcd or proxy."""
    written_by_pgctl = {path for path, text in installation.present_files.items() if text.startswith(_HEADING_START)}
    changes: list[Step] = [
        Command(("rm", "-f", path), root=True) for path in sorted(written_by_pgctl - set(installation.needed_files))
    ]
    for path, text in installation.needed_files.items():
        if path in installation.present_files and path not in written_by_pgctl:
            changes.append(SaveCopy(path, root=True))
        if installation.present_files.get(path) != text:
            changes.append(File(path, text, 0o644, root=True))
    if not changes:
        return ()
    # pgctl-proxy only configures the proxies, which keep their connections.
    return (*changes, systemctl("daemon-reload"), systemctl("try-restart", "--no-block", "pgctl-proxy"))


def main() -> int:
    """Writes the files, and returns the exit status. If they are up to date it is quick, because the agent waits for it."""
    layout = Layout()
    try:
        if os.geteuid() != 0:
            raise PgctlError("only root can write the units", hint="Run it by sudo.")
        installation = read_files(_find_prefix())
        # The check for obstacles starts the agent's program once, so it is made only if there is something to write.
        if steps(installation):
            if obstacle := next(obstacles(read(layout.owner)), None):
                problem, fix = obstacle
                raise PgctlError(problem, hint=fix)
            host.Worker(layout).run(steps(installation))
            sys.stderr.write(f"pgctl: the units are those of {pgctl.__version__} now\n")
    except PgctlError as error:
        sys.stderr.write(f"pgctl: {error.with_hint}\n")
        return ExitCode.FAILED
    return ExitCode.DONE


if __name__ == "__main__":
    sys.exit(main())
