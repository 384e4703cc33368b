"""Finds PostgreSQL's binaries of a major version on this host, and their exact version.

The data decide which binaries are used (`of_data`). A server is started, rewound, cloned and read with the binaries of its
own version, even if `bin_dir` was not changed after an upgrade.

A request cannot name a directory. The binaries are searched beside the configured directory, and where packages install
them. They and their directory must belong to root or to the agent's user.
"""

import logging
import os
import re
import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Instant

log = logging.getLogger(__name__)

_PACKAGES = ("/usr/lib/postgresql/{}/bin", "/usr/pgsql-{}/bin")
"""Directories of Debian's and Red Hat's packages, also those of the PostgreSQL project."""
_VERSION = re.compile(r"\(PostgreSQL\) (\d+)(?:\.(\d+))?")
_OTHERS_WRITE = 0o022
_LIMIT = 5.0


_found: dict[tuple[str, tuple[int, int], int], str] = {}
"""The directory of the binaries, by the configured directory, the `stamp` of its postgres, and the major version."""


def of_data(instance: Instance) -> str:
    """For `Instance.find_programs`: the directory of the binaries of the data's version, or the configured one."""
    with suppress(ServerError):
        if major := files.known_major(instance.data_dir):
            return _directory_of(instance, major)
    return instance.section.bin_dir


def with_major(instance: Instance, major: int) -> Instance:
    """The instance with binaries of this major version, or with the configured ones while there are none."""
    return instance.with_programs(_directory_of(instance, major))


def _directory_of(instance: Instance, major: int) -> str:
    """Once the binaries are found, they are looked for again only when the configured ones are replaced."""
    place = instance.section.bin_dir
    key = (place, stamp(os.path.join(place, instance.section.bin_names.get("postgres", "postgres"))), major)
    if key not in _found:
        configured = instance.with_programs(place)
        until = instance.after(_LIMIT)
        running = version_of(configured, until) // 10000
        if running == major:
            _found[key] = place
        elif found := find(configured, places(place, running or _major_in(place), major), major, until):
            _found[key] = found[0].section.bin_dir
            log.info(
                'the binaries of PostgreSQL %d are taken from "%s", as those in %s are of %s',
                major, _found[key], f'"{place}"' if place else "the search path", running or "no known version",
            )  # fmt: skip
    return _found.get(key, place)


def of_server(instance: Instance, major: int) -> Instance:
    """The instance with binaries for a clone of a server of this major version. Raises NotBegun if there are none."""
    found = with_major(instance, major)
    version = version_of(found, instance.after(_LIMIT)) // 10000
    if version not in (0, major):  # 0: a script that does not say
        raise NotBegun(
            f"there are no binaries of PostgreSQL {major} on this host, which the server to clone runs",
            detail=f"those in {found.section.bin_dir or 'the search path'} are of {version}",
            hint=f"Install PostgreSQL {major}; the next try finds it.",
        )
    return found


def stamp(program: str) -> tuple[int, int]:
    """Changes when the program is replaced; zeros if it is found through PATH."""
    try:
        status = os.stat(program)
    except OSError:
        return 0, 0
    return status.st_ino, status.st_mtime_ns


def _major_in(place: str) -> int:
    """The version in the name of a directory whose binaries are gone; 0 without one."""
    numbers = re.findall(r"(?<!\d)[12]\d(?!\d)", place)
    return int(numbers[-1]) if numbers else 0


def directory(instance: Instance) -> str:
    """The directory of the binaries for this server; empty if there are none."""
    found = shutil.which(instance.program("postgres"), path=instance.environment.get("PATH"))
    return str(Path(found).parent) if found else ""


def places(bin_dir: str, running: int, wanted: int) -> tuple[str, ...]:
    """Where the binaries of the major version `wanted` may be: `/opt/pg15/bin` has /opt/pg17/bin beside it."""
    number = rf"(?<!\d){running}(?!\d)"
    # A directory further up may have that number by chance, so the second pattern replaces only the last one.
    beside = (re.sub(pattern, str(wanted), bin_dir) for pattern in (number, f"{number}(?!.*{number})"))
    return tuple(dict.fromkeys(filter(None, (*beside, *(place.format(wanted) for place in _PACKAGES)))))


def find(instance: Instance, looked_in: Sequence[str], wanted: int, until: Instant) -> tuple[Instance, int] | None:
    """The instance with the first binaries of that version, and their version as server_version_num."""
    for place in looked_in:
        other = instance.with_programs(place)
        version = version_of(other, until) if _trusted(Path(other.program("postgres"))) else 0
        if version // 10000 == wanted:
            return other, version
    return None


def version_of(instance: Instance, until: Instant, program: str = "postgres") -> int:
    """170005 for 17.5; 0 when the program does not say."""
    try:
        done = instance.run([program, "--version"], until)
    except ServerError:
        return 0
    match = _VERSION.search(" ".join(done.lines))
    return int(match[1]) * 10000 + int(match[2] or 0) if match else 0


def _trusted(program: Path) -> bool:
    """Whether only root and this user can write to it and to its directory."""
    try:
        found = (program.stat(), program.parent.stat())
    except OSError:
        return False
    return all(each.st_uid in (0, os.geteuid()) and not each.st_mode & _OTHERS_WRITE for each in found)


def is_running(program: Path, pid: int) -> bool:
    """Whether the process runs this file, and not one that a package has since replaced.

    Returns True if that is unknown, as for a script, which may start any program.
    """
    try:
        with open(program, "rb") as file:
            if file.read(2) == b"#!":
                return True
        return os.path.samestat(os.stat(f"/proc/{pid}/exe"), os.stat(program))
    except OSError:
        return True
