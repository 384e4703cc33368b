"""Hides optional programs from the tests of `make test`, so that what passes here also passes on a bare machine.

Such a test gets a PATH with the programs of a minimal Debian, PostgreSQL, the virtual environment, and what it declares by
the marker `needs`. This does not hide a program that is named by its full path; scripts/hosts/bare-test.sh finds those.
"""

import os
import shutil
import sys
from collections.abc import Iterable
from pathlib import Path

_ESSENTIAL = """
    awk basename bash cat chmod cksum cmp cp cut date dd dirname echo env false find flock getconf getent grep gzip head
    hostname id ionice ldd ln locale ls mkdir mktemp mount mv nice nsenter printf readlink realpath rm sed seq setpriv
    setsid sh sleep sort stat sync tail tar tee test timeout touch tr true umount uname unshare wc xargs yes
"""
"""Of the packages that every Debian has."""
_WITH_POSTGRESQL = "openssl pg_basebackup pg_dump pg_isready pgbench psql"
"""What Debian's PostgreSQL brings into PATH."""


def find(name: str) -> str | None:
    """Returns a program's path. It looks in /usr/sbin too, which an ordinary user's PATH lacks."""
    return shutil.which(name) or shutil.which(name, path="/usr/sbin")


def bare_path(place: Path) -> list[str]:
    """Returns the directories of a PATH without optional programs. It makes one of them below `place`."""
    # pgctl finds the server's other programs beside the one in PATH, so that directory stays as it is.
    of_server = [os.path.dirname(server)] if (server := shutil.which("postgres")) else []
    return [*of_server, os.path.dirname(sys.executable), linked(place / "bare", f"{_ESSENTIAL} {_WITH_POSTGRESQL}".split())]


def linked(directory: Path, names: Iterable[str]) -> str:
    """Returns that directory, which it first makes with links to these programs if it is missing."""
    if not directory.exists():
        directory.mkdir()
        for name in names:
            if program := find(name):
                (directory / name).symlink_to(program)
    return str(directory)
