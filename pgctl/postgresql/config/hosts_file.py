"""Knows pg_hosts.conf, by which PostgreSQL 19 chooses a certificate for the host name that a client asks for (SNI).

The agent writes it from `pg_hosts`, as it writes pg_ident.conf from `pg_ident`. A line has a host name, a certificate, its
key, and optionally a CA and a passphrase command. Source: PostgreSQL 19, pg_hosts.conf.sample.
"""

import os
import shlex
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.model.settings.postgresql_section import ROLES
from pgctl.postgresql import files, pg_options
from pgctl.postgresql.config import own_file, paths
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError

FIRST_MAJOR = 19


def configured_lines(instance: Instance) -> list[str]:
    """Returns the lines that the settings have for any role."""
    return [line for role in ROLES for line in pg_options.auth_lines_for_role(instance.options, "pg_hosts", role)]


def host_paths(instance: Instance) -> list[Path]:
    """Returns the file, those that it includes, and the certificates and keys that they or the settings name."""
    values = {**own_file.values(paths.main(instance)), **own_file.values(instance.data_dir / "postgresql.auto.conf")}
    path = instance.data_dir / values.get("hosts_file", agent_files.HOSTS.name)
    seen: set[str] = set()
    return [*_with_named_paths(instance, path, seen), *_named_paths(instance, configured_lines(instance), path, seen)]


def _with_named_paths(instance: Instance, path: Path, seen: set[str]) -> Iterator[Path]:
    """Yields a file and what it names. `seen` has the files that were read already, because includes may form a circle."""
    if os.path.realpath(path) in seen:
        return
    seen.add(os.path.realpath(path))
    yield path
    with suppress(ServerError):  # the server cannot use an unreadable file either
        lines = (files.read_text(path) or "").replace("\\\n", "").splitlines()
        yield from _named_paths(instance, lines, path, seen)


def _named_paths(instance: Instance, lines: Iterable[str], path: Path, seen: set[str]) -> Iterator[Path]:
    """Yields the paths in these lines. An include is relative to their file, and a certificate to the data directory."""
    for line in lines:
        match _fields(line):
            case ["include" | "include_if_exists", name]:
                yield from _with_named_paths(instance, path.parent / name, seen)
            case ["include_dir", name]:
                for included in sorted((path.parent / name).glob("*.conf")):
                    yield from _with_named_paths(instance, included, seen)
            case [_, *others]:
                yield from (instance.data_dir / name for name in others[:3] if name)


def _fields(line: str) -> list[str]:
    """Splits a line as the server does. It has no fields if a quote is not closed."""
    lexer = shlex.shlex(line.replace(", ", ","), posix=True)  # a list of host names is one field
    lexer.whitespace_split = True
    lexer.quotes = '"'
    lexer.escape = ""
    try:
        return list(lexer)
    except ValueError:
        return []
