"""Finds the configured archives: the cluster's repositories, `backup_directory`, or a replica method's program."""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from pgctl.backup import contents, repository
from pgctl.backup.postgresql.archives import programs
from pgctl.backup.postgresql.archives.directory import Directory
from pgctl.backup.postgresql.archives.source import AskProgram, Source
from pgctl.backup.rules.catalog import Backup
from pgctl.model.features.backups import Ordinal
from pgctl.model.server import agent_files
from pgctl.postgresql import kept_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.pg_options import Options
from pgctl.primitives.errors import NotBegun, ServerError

log = logging.getLogger(__name__)

R = TypeVar("R")
S = TypeVar("S")

_METHOD_PARSERS: tuple[Callable[[Mapping[str, object]], Source | None], ...] = (programs.pgbackrest, programs.barman)


@dataclass(frozen=True, slots=True)
class OwnRepository(programs.PgBackRest):
    """This is a repository that `pgctl backup enable` has set up."""

    ordinal: Ordinal
    location: str
    directory: Path
    """The directory with this member's configuration and keys for the repository."""
    fallback_directory: Path | None
    """The same for the cluster's other repository; None if it has only one."""

    def __str__(self) -> str:
        return f"the {self.ordinal} repository ({self.location})" if self.fallback_directory else "pgBackRest"

    @property
    def gets_forwarded_wal(self) -> bool:
        return self.ordinal is Ordinal.SECOND

    @property
    def restore_command(self) -> str:
        """Both repositories have the same WAL, so a recovery continues with the other one if this one fails midway."""
        return repository.restore_command(self.directory, self.fallback_directory) if self.fallback_directory else ""

    def backups(self, ask: AskProgram) -> tuple[Backup, ...]:
        return programs.PgBackRest.backups(self, lambda words: ask([*words, contents.SHORT_IO_TIMEOUT]))


def own_repositories(options: Options, data_dir: Path) -> list[OwnRepository]:
    """Returns the repositories that `pgctl backup enable` has set up, the first one first."""
    locations = repository.configured_locations(options.section)
    directories = {
        ordinal: repository.directory_for(ordinal, kept_files.path(data_dir, agent_files.BACKUP_KEYS))
        for ordinal in locations
    }
    repositories = []
    for ordinal, directory in directories.items():
        program, *words = repository.base_command(directory)
        fallback_directory = next((other for other in directories.values() if other != directory), None)
        command = programs.Command(program=(program,), options=tuple(words), arguments=("restore",))
        repositories.append(
            OwnRepository(
                command=command,
                ordinal=ordinal,
                location=locations[ordinal],
                directory=directory,
                fallback_directory=fallback_directory,
            )
        )
    return repositories


def try_in_order(instance: Instance, archives: Sequence[S], attempt: Callable[[S], R]) -> R:
    """Calls `attempt` with one archive after the other, and returns the first result. `archives` must not be empty.

    If all fail, it raises ServerError with each failure, or NotBegun if every failure was a NotBegun.
    """
    failures: list[ServerError] = []
    for archive in archives:
        try:
            return attempt(archive)
        except ServerError as error:
            if len(archives) == 1 or instance.cancelled():
                raise
            log.warning("%s cannot serve: %s", archive, error)
            failures.append(error)
    error_type = NotBegun if all(isinstance(error, NotBegun) for error in failures) else ServerError
    reasons = "; ".join(f"{archive}: {error}" for archive, error in zip(archives, failures, strict=True))
    raise error_type("neither repository can serve", detail=reasons, hint=failures[0].hint)


def all_configured(instance: Instance) -> Sequence[Source]:
    """Returns the archives in the order in which they are tried. Raises ServerError, also if there is none."""
    first = first_configured(instance.options, instance.program, instance.data_dir)
    if first is None:
        raise ServerError(
            "no archive of base backups is configured on this member",
            hint="Run `pgctl backup enable`. For backups of your own, set postgresql.backup_directory, or give a replica "
            "method a command that calls pgBackRest or Barman.",
        )
    return own_repositories(instance.options, instance.data_dir) or [first]


def first_configured(options: Options, program: Callable[[str], str] = str, data_dir: Path = Path()) -> Source | None:
    """Returns the first configured archive, or None. Raises ServerError.

    A replica method counts even if `create_replica_methods` does not list it. `program` returns the path of a PostgreSQL
    program.
    """
    if repositories := own_repositories(options, data_dir):
        return repositories[0]
    if directory := options.section.get("backup_directory"):
        return Directory(Path(str(directory)), program)
    methods = [section for section in options.section.values() if isinstance(section, Mapping) and "command" in section]
    for section in methods:
        for parse in _METHOD_PARSERS:
            if (source := parse(section)) is not None:
                return source
    return None
