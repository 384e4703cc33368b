"""Finds PostgreSQL's binaries of a major version on this host, and their exact version.

The data decide which binaries are used (`bin_dir_of_data`). A server is started, rewound, cloned and read with the binaries
of its own version, even if `bin_dir` was not changed after an upgrade.

So that nobody can make the agent run a program of their choice, a REST request cannot name a directory. The binaries are
searched beside the configured directory, and where packages install them. They and their directory must belong to root or to
the agent's user.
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

_PACKAGE_DIRECTORIES = ("/usr/lib/postgresql/{}/bin", "/usr/pgsql-{}/bin")
"""Directories of Debian's and Red Hat's packages, also those of the PostgreSQL project."""
_VERSION_OUTPUT = re.compile(r"\(PostgreSQL\) (\d+)(?:\.(\d+))?")
"""This matches the output of --version, such as `postgres (PostgreSQL) 17.5`."""
_WRITABLE_BY_OTHERS = 0o022
_TIMEOUT_S = 5.0


_bin_dir_cache: dict[tuple[str, tuple[int, int], int], str] = {}
"""The directory of the binaries, by the configured directory, the `stamp` of its postgres, and the major version."""


def bin_dir_of_data(instance: Instance) -> str:
    """Returns the directory of the binaries for the data's major version, or else the configured directory.

    The agent uses this function as `Instance.find_programs`.
    """
    with suppress(ServerError):
        if major := files.known_major(instance.data_dir):
            return _bin_dir_of_major(instance, major)
    return instance.section.bin_dir


def with_major(instance: Instance, major: int) -> Instance:
    """Returns the instance with binaries of this major version, or with the configured ones while there are none."""
    return instance.with_programs(_bin_dir_of_major(instance, major))


def _bin_dir_of_major(instance: Instance, major: int) -> str:
    """Returns the directory of the binaries of that major version, or the configured directory if there are none.

    Once the binaries are found, they are searched for again only when the configured ones are replaced.
    """
    bin_dir = instance.section.bin_dir
    postgres_path = os.path.join(bin_dir, instance.section.bin_names.get("postgres", "postgres"))
    key = (bin_dir, stamp(postgres_path), major)
    if key not in _bin_dir_cache:
        found_dir = _search_bin_dir(instance, major)
        if found_dir is not None:
            _bin_dir_cache[key] = found_dir
    return _bin_dir_cache.get(key, bin_dir)


def _search_bin_dir(instance: Instance, major: int) -> str | None:
    """Returns the directory with binaries of that major version, or None. The configured directory is tried first."""
    bin_dir = instance.section.bin_dir
    configured = instance.with_programs(bin_dir)
    until = instance.after(_TIMEOUT_S)
    configured_major = version_of(configured, until) // 10000
    if configured_major == major:
        return bin_dir
    candidates = candidate_directories(bin_dir, configured_major or _major_in_path(bin_dir), major)
    match = find(configured, candidates, major, until)
    if not match:
        return None
    matching_instance, _ = match
    log.info(
        'the binaries of PostgreSQL %d are taken from "%s", as those in %s are of %s',
        major,
        matching_instance.section.bin_dir,
        f'"{bin_dir}"' if bin_dir else "the search path",
        configured_major or "no known version",
    )
    return matching_instance.section.bin_dir


def with_binaries_to_clone(instance: Instance, major: int) -> Instance:
    """Returns the instance with binaries for a clone of a server of this major version.

    Raises NotBegun if there are none.
    """
    with_binaries = with_major(instance, major)
    binaries_major = version_of(with_binaries, instance.after(_TIMEOUT_S)) // 10000
    if binaries_major not in (0, major):  # it is 0 for a wrapper script that prints no version
        raise NotBegun(
            f"there are no binaries of PostgreSQL {major} on this host, which the server to clone runs",
            detail=f"those in {with_binaries.section.bin_dir or 'the search path'} are of {binaries_major}",
            hint=f"Install PostgreSQL {major}; the next try finds it.",
        )
    return with_binaries


def stamp(program: str) -> tuple[int, int]:
    """Returns a value that changes when the program is replaced. It is zeros if the program is found through PATH."""
    try:
        status = os.stat(program)
    except OSError:
        return 0, 0
    return status.st_ino, status.st_mtime_ns


def _major_in_path(bin_dir: str) -> int:
    """Guesses the major version from a path such as `/opt/pg15/bin`, for a directory whose binaries are gone.

    Returns the last number from 10 to 29 in the path, or 0.
    """
    numbers = re.findall(r"(?<!\d)[12]\d(?!\d)", bin_dir)
    return int(numbers[-1]) if numbers else 0


def directory(instance: Instance) -> str:
    """Returns the directory of the binaries for this server; empty if there are none."""
    postgres_path = shutil.which(instance.program("postgres"), path=instance.environment.get("PATH"))
    return str(Path(postgres_path).parent) if postgres_path else ""


def candidate_directories(bin_dir: str, current_major: int, major: int) -> tuple[str, ...]:
    """Returns the directories that may hold the binaries of the version `major`.

    `bin_dir` holds those of `current_major`. For `/opt/pg15/bin` and the version 17, the result is `/opt/pg17/bin` and the
    directories of packages.
    """
    every_occurrence = rf"(?<!\d){current_major}(?!\d)"
    # A parent directory may have the number by chance, as in `/srv/host15/pg15/bin`. So a second candidate replaces only the
    # last occurrence.
    last_occurrence = f"{every_occurrence}(?!.*{every_occurrence})"
    candidates = [re.sub(pattern, str(major), bin_dir) for pattern in (every_occurrence, last_occurrence)]
    candidates += [template.format(major) for template in _PACKAGE_DIRECTORIES]
    return tuple(dict.fromkeys(filter(None, candidates)))


def find(instance: Instance, bin_dirs: Sequence[str], major: int, until: Instant) -> tuple[Instance, int] | None:
    """Returns the instance with the first trusted binaries of that major version, and their server_version_num; or None."""
    for bin_dir in bin_dirs:
        candidate = instance.with_programs(bin_dir)
        version = version_of(candidate, until) if _is_trusted(Path(candidate.program("postgres"))) else 0
        if version // 10000 == major:
            return candidate, version
    return None


def version_of(instance: Instance, until: Instant, program: str = "postgres") -> int:
    """Returns the program's version as a server_version_num, such as 170005 for 17.5. Returns 0 if it prints none."""
    try:
        result = instance.run([program, "--version"], until)
    except ServerError:
        return 0
    match = _VERSION_OUTPUT.search(" ".join(result.lines))
    return int(match[1]) * 10000 + int(match[2] or 0) if match else 0


def _is_trusted(program: Path) -> bool:
    """Returns whether only root and this user can write to the program and to its directory."""
    try:
        statuses = (program.stat(), program.parent.stat())
    except OSError:
        return False
    return all(status.st_uid in (0, os.geteuid()) and not status.st_mode & _WRITABLE_BY_OTHERS for status in statuses)


def is_running(program: Path, pid: int) -> bool:
    """Returns whether the process runs this file, and not one that a package has since replaced.

    Returns True if that is unknown, as for a script, which may start any program.
    """
    try:
        with open(program, "rb") as file:
            if file.read(2) == b"#!":
                return True
        return os.path.samestat(os.stat(f"/proc/{pid}/exe"), os.stat(program))
    except OSError:
        return True
