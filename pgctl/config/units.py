"""Reads the systemd units that run Patroni or the agent on this host. Changes nothing.

It reads the units' files, because systemd answers other users than root only through D-Bus, which a host may lack.
Source: systemd.unit(5), systemd.service(5), systemd.exec(5).
"""

import os
import pwd
import re
import shlex
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from glob import escape, glob
from typing import NamedTuple

from pgctl.model.overview.agent_advice import AGENT, PATRONI
from pgctl.primitives.errors import ConfigError, explained

INSTEAD_OF = "--instead-of"
"""With this option the agent takes the configuration that a unit gives to Patroni."""
DROP_IN = "pgctl.conf"
_PLACES = (
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
)
"""A file hides those of the same name in the later places."""
_RUNNING = "/run/systemd/units/invocation:"
"""systemd keeps a link with this prefix for each unit that is active."""
_LET_READ = (
    "Let the unit's user read it, and keep secrets in an EnvironmentFile. "
    f"Or use a copy of the drop-in {DROP_IN}, with the configuration's path in place of `{INSTEAD_OF} %n`."
)


class Unit(NamedTuple):
    """A service, such as `patroni@15-main`."""

    name: str
    lines: tuple[tuple[str, str], ...] = ()
    """The settings of its section [Service], followed by those of its drop-ins."""
    is_enabled: bool = False
    is_running: bool = False
    files: tuple[str, ...] = ()

    def values(self, setting: str) -> list[str]:
        """Returns the values of a setting that count. An empty one resets the list."""
        values: list[str] = []
        for name, value in self.lines:
            if name == setting:
                values = [*values, value] if value else []
        return values

    def value(self, setting: str) -> str:
        return next(reversed(self.values(setting)), "")

    @property
    def is_in_use(self) -> bool:
        return self.is_enabled or self.is_running

    @property
    def runs_agent(self) -> bool:
        return _arguments_of(AGENT, self.value("ExecStart")) is not None


def read(name: str, root: str = "") -> Unit:
    """Reads a service. One that is missing or masked has no settings. Raises ConfigError if a file cannot be read."""
    name = name.removesuffix(".service")
    prefix, at, instance = name.partition("@")
    names = dict.fromkeys((f"{name}.service", f"{prefix}{at}.service"))
    candidates = (f"{root}{place}/{each}" for each in names for place in _PLACES)
    main_file = next(filter(os.path.exists, candidates), None)
    if main_file is None or not os.path.isfile(main_file):
        return Unit(name)

    drop_ins: dict[str, str] = {}
    for directory in (f"{root}{place}/{each}.d" for place in _PLACES for each in names):
        for path in filter(os.path.exists, glob(f"{escape(directory)}/*.conf")):
            drop_ins.setdefault(os.path.basename(path), path)
    paths = (main_file, *(path for _, path in sorted(drop_ins.items())))
    specifiers = {"%i": instance, "%I": instance.replace("-", "/"), "%n": f"{name}.service", "%N": name, "%p": prefix}
    specifiers |= {"%H": os.uname().nodename, "%l": os.uname().nodename.partition(".")[0], "%E": "/etc", "%%": "%"}
    lines = tuple(
        (setting, re.sub("%.", lambda found: specifiers.get(found[0], found[0]), value))
        for path in paths
        for setting, value in _service_section(path)
    )
    is_enabled = any(map(os.path.islink, glob(f"{escape(root)}{_PLACES[0]}/*.wants/{escape(name)}.service")))
    return Unit(name, lines, is_enabled, os.path.lexists(f"{root}{_RUNNING}{name}.service"), paths)


def _service_section(path: str) -> Iterator[tuple[str, str]]:
    with (
        explained(f"cannot read {path}", hint=_LET_READ, kind=ConfigError),
        open(path, encoding="utf-8-sig", errors="replace") as file,
    ):
        text = "\n".join(line for line in map(str.strip, file) if not line.startswith(("#", ";")))
    section = ""
    for line in text.replace("\\\n", " ").split("\n"):
        setting, equals, value = line.partition("=")
        if line.startswith("["):
            section = line
        elif equals and section == "[Service]":
            yield setting.strip(), value.strip()


def check_readable(unit: Unit) -> None:
    """Raises ConfigError if the modes of the unit's files keep its own user out, as whom the agent reads them."""
    try:
        user = pwd.getpwnam(unit.value("User") or "root")
    except KeyError:
        return
    groups = os.getgrouplist(user.pw_name, user.pw_gid)
    for path in unit.files:
        status = os.stat(path)
        bit = stat.S_IRGRP if status.st_gid in groups else stat.S_IROTH
        if user.pw_uid not in (0, status.st_uid) and not status.st_mode & bit:
            raise ConfigError(f"the user {user.pw_name} cannot read {path}", hint=_LET_READ)


def variables(unit: Unit, root: str = "") -> dict[str, str]:
    """Returns the environment that the unit sets, as far as this user may read its files."""
    assignments = [word for line in unit.values("Environment") for word in _words(line)]
    for path in environment_files(unit, root):
        with suppress(OSError), open(path, encoding="utf-8", errors="replace") as file:
            assignments += [line for line in map(_without_quotes, file) if not line.startswith(("#", ";"))]
    pairs = (assignment.partition("=") for assignment in assignments)
    return {name: value for name, equals, value in pairs if equals}


def environment_files(unit: Unit, root: str = "") -> list[str]:
    """Returns those of the unit's environment files that exist."""
    patterns = (escape(root) + value.removeprefix("-") for value in unit.values("EnvironmentFile"))
    return [path for pattern in patterns for path in sorted(glob(pattern))]


def _without_quotes(line: str) -> str:
    name, equals, value = (part.strip() for part in line.partition("="))
    is_quoted = value.startswith(("'", '"'))
    return name + equals + (" ".join(_words(value)) if is_quoted else re.sub(r"\\(.)", r"\1", value))


def patroni_config_file(unit: Unit, environment: Mapping[str, str]) -> str | None:
    """Returns the file that the unit gives to Patroni, or did before the drop-in; None if it configures it by variables.

    Raises ConfigError if the unit does not show that.
    """
    commands = (value for setting, value in reversed(unit.lines) if setting == "ExecStart")
    command = next((each for each in commands if each and INSTEAD_OF not in each), "")
    arguments = _arguments_of(PATRONI, command)
    if arguments is None or len(arguments) > 1:
        raise ConfigError(
            f"the unit {unit.name} does not show which configuration it gives to Patroni",
            detail="its ExecStart is not of the form `patroni FILE`" if command else "there is no such unit",
            hint=f"Use a copy of the drop-in {DROP_IN}, with the file's path in place of `{INSTEAD_OF} %n`.",
        )
    return _path_in(arguments, unit, environment)


def _path_in(arguments: list[str], unit: Unit, environment: Mapping[str, str]) -> str | None:
    path = re.sub(r"\$\{?(\w+)\}?", lambda name: environment.get(name[1], ""), "".join(arguments))
    directory = unit.value("WorkingDirectory").removeprefix("-") or "/"
    if directory == "~":
        directory = os.path.expanduser(f"~{unit.value('User') or 'root'}")
    return os.path.join(directory, path) if path else None


def _arguments_of(program: str, command: str) -> list[str] | None:
    """Returns the words that follow the program, which Python or env may run. None means another command."""
    words = _words(command.lstrip("-+!:"))
    place = next((place for place, word in enumerate(words) if os.path.basename(word) == program), None)
    return None if place is None else words[place + 1 :]


def _words(line: str) -> list[str]:
    try:
        return shlex.split(line)
    except ValueError:  # systemd ignores such a line too
        return []


def config_file(unit: Unit, root: str = "") -> str | None:
    """Returns the configuration file of the program that the unit runs, if the unit shows one that exists."""
    environment = variables(unit, root)
    arguments = _arguments_of(AGENT, unit.value("ExecStart"))
    try:
        if arguments is None or INSTEAD_OF in arguments:
            path = patroni_config_file(unit, environment)
        else:
            path = _path_in(arguments, unit, environment)
    except ConfigError:
        return None
    return root + path if path and os.path.exists(root + path) else None


def _read_patroni_units(root: str = "") -> list[Unit]:
    """Returns the readable units that were made for Patroni, whichever program they run now. Those in use come first."""
    top = escape(root)
    paths = [
        *(path for place in _PLACES for path in glob(f"{top}{place}/*{PATRONI}*[!@].service")),
        *glob(f"{top}{_PLACES[0]}/*.wants/*{PATRONI}*.service"),
        *glob(f"{top}{_RUNNING}*{PATRONI}*.service"),
        *(path.removesuffix(f".d/{DROP_IN}") for path in glob(f"{top}{_PLACES[0]}/*[!@].service.d/{DROP_IN}")),
    ]
    names = {os.path.basename(path).removeprefix("invocation:").removesuffix(".service") for path in paths}
    # Debian's template has an instance for each VERSION-CLUSTER.yml.
    names |= {f"{PATRONI}@{os.path.basename(path)[:-4]}" for path in glob(f"{top}/etc/patroni/[0-9]*-*.yml")}
    units = []
    for name in sorted(names - {AGENT}):
        with suppress(ConfigError):
            units.append(read(name, root))
    return sorted((unit for unit in units if unit.lines), key=lambda unit: not unit.is_in_use)


def patroni_units_by_file(root: str = "") -> dict[str, Unit]:
    """Returns Patroni's units by their configuration files. If any of them is in use, the others are left out."""
    configured = [(path, unit) for unit in _read_patroni_units(root) if (path := config_file(unit, root))]
    return dict([(path, unit) for path, unit in configured if unit.is_in_use] or configured)


def service_of_process(pid: int, processes: str = "/proc") -> str:
    """Returns the name of the service that a process belongs to. It is empty if there is none."""
    with suppress(OSError), open(f"{processes}/{pid}/cgroup", encoding="utf-8", errors="replace") as file:
        if found := re.search(r"(?m)/([^/\n]+)\.service$", file.read()):
            return found[1]
    return ""
