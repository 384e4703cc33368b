"""Reads the systemd units that run Patroni or the agent on this host. Changes nothing.

It reads the units' files, because systemd answers other users than root only through D-Bus, which a host may lack. The
parameter `root` is put before every path, so that another directory can stand for `/`.

A *drop-in* is a file that overrides some settings of a unit. pgctl's drop-in makes a unit of Patroni run the agent instead.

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
"""The name of the drop-in that makes a unit of Patroni run the agent instead."""
_ADMIN_DIRECTORY = "/etc/systemd/system"
_UNIT_DIRECTORIES = (
    _ADMIN_DIRECTORY,
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
)
"""The directories of unit files. A file hides those of the same name in the later directories."""
_ACTIVE_LINK_PREFIX = "/run/systemd/units/invocation:"
"""systemd keeps a link with this prefix for each unit that is active."""
_VARIABLE = r"\$\{?(\w+)\}?"
"""`$NAME` or `${NAME}` in a command."""
_UNREADABLE_HINT = (
    "Let the unit's user read it, and keep secrets in an EnvironmentFile. "
    f"Or use a copy of the drop-in {DROP_IN}, with the configuration's path in place of `{INSTEAD_OF} %n`."
)


class Need(NamedTuple):
    """A setting of a unit that the agent depends on."""

    setting: str
    value: str
    """pgctl's drop-in sets this value."""
    also_fit: tuple[str, ...]
    """These values do no harm either. An empty one stands for systemd's default."""
    otherwise: str
    """What happens with any other value."""


NEEDS = (
    Need("NotifyAccess", "main", ("", "none", "exec"), "systemd kills the agent after a server of Patroni has stopped"),
    Need("KillMode", "process", (), "a crash of the agent also ends its server and its fence"),
    Need("Restart", "always", (), "the agent may stay down after a crash, or after `pgctl upgrade`"),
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
        """Returns the values of a setting that are in effect. As in systemd, an empty value discards the earlier ones."""
        values: list[str] = []
        for name, value in self.lines:
            if name == setting:
                values = [*values, value] if value else []
        return values

    def value(self, setting: str) -> str:
        """Returns the last value of a setting, or an empty text."""
        return next(reversed(self.values(setting)), "")

    @property
    def is_in_use(self) -> bool:
        return self.is_enabled or self.is_running

    @property
    def runs_agent(self) -> bool:
        return _arguments_after(AGENT, self.value("ExecStart")) is not None


def read(name: str, root: str = "") -> Unit:
    """Reads a service. One that is missing or masked has no settings. Raises ConfigError if a file cannot be read."""
    name = name.removesuffix(".service")
    files = _unit_files(name, root)
    if not files:
        return Unit(name)
    lines = []
    for path in files:
        lines += [(setting, _expand_specifiers(value, name)) for setting, value in _service_section(path)]
    enabling_links = glob(f"{escape(root)}{_ADMIN_DIRECTORY}/*.wants/{escape(name)}.service")
    return Unit(
        name,
        lines=tuple(lines),
        is_enabled=any(map(os.path.islink, enabling_links)),
        is_running=os.path.lexists(f"{root}{_ACTIVE_LINK_PREFIX}{name}.service"),
        files=files,
    )


def _unit_files(name: str, root: str) -> tuple[str, ...]:
    """Returns the service's main file, and then its drop-ins in the order in which they apply. A masked one has none."""
    file_names = [f"{name}.service"]
    template, _, instance = name.partition("@")
    if instance:  # `patroni@15-main` also has the files of its template, `patroni@.service`
        file_names.append(f"{template}@.service")
    candidates = (f"{root}{directory}/{file_name}" for file_name in file_names for directory in _UNIT_DIRECTORIES)
    main_file = next(filter(os.path.exists, candidates), None)
    if main_file is None or not os.path.isfile(main_file):
        return ()

    drop_ins: dict[str, str] = {}
    for directory in _UNIT_DIRECTORIES:
        for file_name in file_names:
            pattern = escape(f"{root}{directory}/{file_name}.d") + "/*.conf"
            for path in filter(os.path.exists, glob(pattern)):
                drop_ins.setdefault(os.path.basename(path), path)
    return (main_file, *(path for _, path in sorted(drop_ins.items())))


def _expand_specifiers(value: str, unit_name: str) -> str:
    """Replaces systemd's common specifiers, such as `%i` for the instance. Others stay as they are."""
    prefix, _, instance = unit_name.partition("@")
    host_name = os.uname().nodename
    specifiers = {
        "%i": instance,
        "%I": instance.replace("-", "/"),
        "%n": f"{unit_name}.service",
        "%N": unit_name,
        "%p": prefix,
        "%H": host_name,
        "%l": host_name.partition(".")[0],
        "%E": "/etc",
        "%%": "%",
    }
    return re.sub("%.", lambda specifier: specifiers.get(specifier[0], specifier[0]), value)


def _service_section(path: str) -> Iterator[tuple[str, str]]:
    """Yields each setting of the file's section [Service] with its value. Raises ConfigError if the file cannot be read."""
    with (
        explained(f"cannot read {path}", hint=_UNREADABLE_HINT, kind=ConfigError),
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


def unmet_needs(unit: Unit) -> list[Need]:
    """Returns the needs of the agent that the unit's settings do not meet."""
    return [need for need in NEEDS if unit.value(need.setting) not in (need.value, *need.also_fit)]


def with_drop_in(unit: Unit) -> Unit:
    """Returns the unit with the command and the `NEEDS` that it has once pgctl's drop-in is there. Raises ConfigError.

    systemd applies drop-ins in the order of their names, so a later one overrides pgctl's.
    """
    if unit.runs_agent:
        return unit
    lines = [("ExecStart", f"{AGENT} {INSTEAD_OF} {unit.name}"), *((need.setting, need.value) for need in NEEDS)]
    _, *drop_ins = unit.files
    for path in drop_ins:
        if os.path.basename(path) > DROP_IN:
            lines += _service_section(path)
    return unit._replace(lines=(*unit.lines, *lines))


def check_readable(unit: Unit) -> None:
    """Raises ConfigError if the unit's user cannot read the unit's files. The agent reads them as that user."""
    try:
        user = pwd.getpwnam(unit.value("User") or "root")
    except KeyError:
        return
    groups = os.getgrouplist(user.pw_name, user.pw_gid)
    for path in unit.files:
        status = os.stat(path)
        read_permission = stat.S_IRGRP if status.st_gid in groups else stat.S_IROTH
        is_root_or_owner = user.pw_uid in (0, status.st_uid)
        if not is_root_or_owner and not status.st_mode & read_permission:
            raise ConfigError(f"the user {user.pw_name} cannot read {path}", hint=_UNREADABLE_HINT)


def variables(unit: Unit, root: str = "") -> dict[str, str]:
    """Returns the environment that the unit sets, as far as this user may read its files."""
    assignments = [word for line in unit.values("Environment") for word in _split_words(line)]
    for path in environment_files(unit, root):
        with suppress(OSError), open(path, encoding="utf-8", errors="replace") as file:
            assignments += [line for line in map(_without_quotes, file) if not line.startswith(("#", ";"))]
    pairs = (assignment.partition("=") for assignment in assignments)
    return {name: value for name, equals, value in pairs if equals}


def environment_files(unit: Unit, root: str = "") -> list[str]:
    """Returns those of the unit's environment files that exist."""
    # A leading `-` only tells systemd that the file may be missing.
    patterns = (escape(root) + value.removeprefix("-") for value in unit.values("EnvironmentFile"))
    return [path for pattern in patterns for path in sorted(glob(pattern))]


def _without_quotes(line: str) -> str:
    """Returns a line `NAME=value` of an environment file without the quotes and escapes of its value."""
    name, equals, value = (part.strip() for part in line.partition("="))
    is_quoted = value.startswith(("'", '"'))
    if is_quoted:
        return name + equals + " ".join(_split_words(value))
    return name + equals + re.sub(r"\\(.)", r"\1", value)  # a backslash escapes the next character


def patroni_config_file(unit: Unit, environment: Mapping[str, str]) -> str | None:
    """Returns the configuration file that the unit gives to Patroni, or gave before pgctl's drop-in replaced the command.

    It returns None if the unit configures Patroni by variables alone. Raises ConfigError if the command is of another form.
    """
    # Take the last command that is not from pgctl's drop-in. `unit.values` would omit it, because the drop-in discards it.
    commands = (value for setting, value in reversed(unit.lines) if setting == "ExecStart")
    command = next((value for value in commands if value and INSTEAD_OF not in value), "")
    arguments = _arguments_after(PATRONI, command)
    if arguments is None or len(arguments) > 1:
        raise ConfigError(
            f"the unit {unit.name} does not show which configuration it gives to Patroni",
            detail="its ExecStart is not of the form `patroni FILE`" if command else "there is no such unit",
            hint=f"Use a copy of the drop-in {DROP_IN}, with the file's path in place of `{INSTEAD_OF} %n`.",
        )
    return _path_from_arguments(arguments, unit, environment)


def _path_from_arguments(arguments: list[str], unit: Unit, environment: Mapping[str, str]) -> str | None:
    """Returns the absolute path that the command's argument names, with its variables expanded, or None if it is empty."""
    path = re.sub(_VARIABLE, lambda variable: environment.get(variable[1], ""), "".join(arguments))
    directory = unit.value("WorkingDirectory").removeprefix("-") or "/"  # `-` says that the directory may be missing
    if directory == "~":
        directory = os.path.expanduser(f"~{unit.value('User') or 'root'}")
    return os.path.join(directory, path) if path else None


def _arguments_after(program: str, command: str) -> list[str] | None:
    """Returns the words that follow `program` in a command, or None if it is not there. Python or env may precede it."""
    words = _split_words(command.lstrip("-+!:"))  # these prefixes are flags for systemd
    index = next((index for index, word in enumerate(words) if os.path.basename(word) == program), None)
    return None if index is None else words[index + 1 :]


def _split_words(line: str) -> list[str]:
    """Splits a line into words as a shell does. A line with an unclosed quote gives no words."""
    try:
        return shlex.split(line)
    except ValueError:  # systemd ignores such a line too
        return []


def config_file(unit: Unit, root: str = "") -> str | None:
    """Returns the configuration file of the program that the unit runs, if the unit shows one that exists."""
    environment = variables(unit, root)
    arguments = _arguments_after(AGENT, unit.value("ExecStart"))
    try:
        if arguments is None or INSTEAD_OF in arguments:  # the unit runs Patroni, or the agent with Patroni's file
            path = patroni_config_file(unit, environment)
        else:
            path = _path_from_arguments(arguments, unit, environment)
    except ConfigError:
        return None
    return root + path if path and os.path.exists(root + path) else None


def _read_patroni_units(root: str = "") -> list[Unit]:
    """Returns the readable units that were made for Patroni, whichever program they run now. Those in use come first."""
    units = []
    for name in sorted(_patroni_unit_names(root)):
        with suppress(ConfigError):
            units.append(read(name, root))
    return sorted((unit for unit in units if unit.lines), key=lambda unit: not unit.is_in_use)


def _patroni_unit_names(root: str) -> set[str]:
    """Returns the names of the services that are named after Patroni, or that have pgctl's drop-in."""
    root = escape(root)
    not_template = "*[!@].service"  # the name of a template ends in `@.service`
    installed = [path for directory in _UNIT_DIRECTORIES for path in glob(f"{root}{directory}/*{PATRONI}{not_template}")]
    enabled = glob(f"{root}{_ADMIN_DIRECTORY}/*.wants/*{PATRONI}*.service")
    active = glob(f"{root}{_ACTIVE_LINK_PREFIX}*{PATRONI}*.service")
    drop_ins = glob(f"{root}{_ADMIN_DIRECTORY}/{not_template}.d/{DROP_IN}")
    paths = [*installed, *enabled, *active, *(path.removesuffix(f".d/{DROP_IN}") for path in drop_ins)]
    names = {os.path.basename(path).removeprefix("invocation:").removesuffix(".service") for path in paths}
    # Debian's template has an instance for each VERSION-CLUSTER.yml.
    for path in glob(f"{root}/etc/patroni/[0-9]*-*.yml"):
        names.add(f"{PATRONI}@{os.path.basename(path).removesuffix('.yml')}")
    return names - {AGENT}  # the agent's own unit was not made for Patroni


def patroni_units_by_file(root: str = "") -> dict[str, Unit]:
    """Returns Patroni's units by their configuration files. If any of them is in use, the others are left out."""
    configured = [(path, unit) for unit in _read_patroni_units(root) if (path := config_file(unit, root))]
    in_use = [(path, unit) for path, unit in configured if unit.is_in_use]
    return dict(in_use or configured)


def service_of_process(pid: int, processes: str = "/proc") -> str:
    """Returns the name of the service that a process belongs to. It is empty if there is none."""
    with suppress(OSError), open(f"{processes}/{pid}/cgroup", encoding="utf-8", errors="replace") as file:
        if service := re.search(r"(?m)/([^/\n]+)\.service$", file.read()):  # as in 0::/system.slice/patroni.service
            return service[1]
    return ""
