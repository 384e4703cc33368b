"""Which archive is configured: the cluster's repository, `backup_directory`, or a replica method's program."""

import shlex
from collections.abc import Callable, Mapping
from pathlib import Path

from pgctl.backup import repository
from pgctl.backup.postgresql.archives import programs
from pgctl.backup.postgresql.archives.directory import Directory
from pgctl.backup.postgresql.archives.source import Source
from pgctl.postgresql import files
from pgctl.postgresql.options import Options

_PROGRAMS: tuple[Callable[[Mapping[str, object]], Source | None], ...] = (programs.pgbackrest, programs.barman)


def configured(options: Options, program: Callable[[str], str] = str, data_dir: Path = Path()) -> Source | None:
    """The first configured archive, or None. A method counts even if `create_replica_methods` does not list it.

    `program` returns the path of a PostgreSQL program. Raises ServerError.
    """
    if options.section.get(repository.SETTING):
        words = repository.program(files.beside(data_dir, repository.SUFFIX))
        return programs.pgbackrest({"command": shlex.join([*words, "restore"])})
    if directory := options.section.get("backup_directory"):
        return Directory(Path(str(directory)), program)
    methods = [section for section in options.section.values() if isinstance(section, Mapping) and "command" in section]
    return next((found for section in methods for read in _PROGRAMS if (found := read(section)) is not None), None)
