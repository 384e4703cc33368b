"""Reads and restores the backups that the user takes with pgBackRest or Barman.

pgctl learns how to call these programs, here or over ssh, from the `command` of a replica method in the configuration.
Source: pgBackRest's user guide and command reference, 2.45; barman(1), 3.4 and 3.19.
"""

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePath
from typing import ClassVar

from pgctl.backup import contents, repository
from pgctl.backup.postgresql.archives.source import AskProgram, RunProgram, Source
from pgctl.backup.rules.catalog import Backup, BackupEnd
from pgctl.model.values import json_values
from pgctl.model.wal import lsns
from pgctl.postgresql import run
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError

_KEYS_OF_AGENT = frozenset({"command", "no_params", "keep_data", "no_leader"})
"""The keys of a replica method's section that the agent reads itself. All others are passed on as options."""


@dataclass(frozen=True, slots=True)
class Command:
    """A replica method's command, split into words. `program` includes a sudo or ssh before the program's name.

    Each of `options` has the form `--name=value`. The first of `arguments` is the subcommand.
    """

    program: tuple[str, ...]
    options: tuple[str, ...]
    arguments: tuple[str, ...]

    def options_in(self, names: Collection[str]) -> list[str]:
        return [option for option in self.options if _option_name(option) in names]

    def options_except(self, names: Collection[str]) -> list[str]:
        return [option for option in self.options if _option_name(option) not in names]


def _option_name(option: str) -> str:
    return option.lstrip("-").partition("=")[0]


def _parse_command(
    section: Mapping[str, object], program: str, subcommands: Collection[str], flags: Collection[str]
) -> Command | None:
    """Splits the section's command. Returns None unless it calls `program` with one of `subcommands`.

    The name alone is not enough, as a user or a host may have the same one. `flags` are the options that take no value.
    """
    words = run.split(str(section.get("command") or ""))
    for after_program, word in enumerate(words, 1):
        if PurePath(word).name != program:
            continue
        options, arguments = _split_options(words[after_program:], subcommands, flags)
        if arguments and arguments[0] in subcommands:
            options += [f"--{key}={value}" for key, value in section.items() if key not in _KEYS_OF_AGENT]
            return Command(tuple(words[:after_program]), tuple(options), tuple(arguments))
    return None


def _split_options(words: list[str], subcommands: Collection[str], flags: Collection[str]) -> tuple[list[str], list[str]]:
    """Returns the options and the arguments among these words. `--name value` becomes `--name=value`."""
    options: list[str] = []
    arguments: list[str] = []
    while words:
        word, *words = words
        if not word.startswith("-"):
            arguments.append(word)
            continue
        # An option takes the next word as its value, unless it has one, is a flag, is last, or the subcommand follows.
        precedes_subcommand = bool(words) and words[0] in subcommands and not arguments
        if "=" in word or word.lstrip("-") in flags or not words or precedes_subcommand:
            options.append(word)
        else:
            options.append(f"{word}={words.pop(0)}")
    return options, arguments


# --- pgBackRest -------------------------------------------------------------------------------------------------------

_PGBACKREST_FLAGS = frozenset({"delta", "no-delta", "force", "link-all", "no-link-all", "archive-async", "no-online"})
_PGBACKREST_GENERAL_OPTIONS = ("stanza", "config", "repo", "log-path", "lock-path", "log-level")
"""Prefixes of the options that every pgBackRest command accepts."""
_PGBACKREST_BAD_OPTION = 31
_PGBACKREST_UNREADABLE = 99
_PGBACKREST_OVERRIDDEN = frozenset({
    "set", "type", "target", "target-action", "target-exclusive", "target-timeline", "delta", "force", "pg1-path",
    "archive-mode", "link-all", "no-link-all", "link-map",
})  # fmt: skip
"""Options that the agent drops or sets itself. Links are among them, as they would lead to the current data's files."""


@dataclass(frozen=True, slots=True)
class PgBackRest(Source):
    """This is a repository of pgBackRest, reached by the program and the options of `command`."""

    command: Command
    restore_verifies: ClassVar[bool] = True

    def __str__(self) -> str:
        return "pgBackRest"

    @property
    def _program(self) -> list[str]:
        general = (option for option in self.command.options if option.lstrip("-").startswith(_PGBACKREST_GENERAL_OPTIONS))
        return [*self.command.program, *general]

    @property
    def fetch_command(self) -> str:
        """The restore_command that fetches WAL. It is not asynchronous, as the running standby uses the queue."""
        return f'{shlex.join(self._program).replace("%", "%%")} --pg1-path="$PWD" --no-archive-async archive-get %f %p'

    def _read_stanzas(self, ask: AskProgram) -> Sequence[Mapping[str, object]]:
        lines = ask([*self._program, "--output=json", "info"])
        stanzas = next((value for line in lines if isinstance(value := json_values.load(line), list)), None)
        if stanzas is None:
            raise ServerError("pgBackRest did not list its backups", detail=quoting.failure_summary(lines))
        return json_values.rows(stanzas)

    def backups(self, ask: AskProgram) -> tuple[Backup, ...]:
        stanzas = self._read_stanzas(ask)
        backups = tuple(backup for stanza in stanzas for backup in _backups_of_stanza(stanza))
        if not backups:
            errors = [error for stanza in stanzas for error in _repository_errors(stanza)]
            if errors:
                raise ServerError("pgBackRest cannot read its repository", detail=errors[0])
        return backups

    def check_program(self, backup: Backup, ask: AskProgram) -> None:
        rows = [row for stanza in self._read_stanzas(ask) for row in json_values.rows(stanza.get("backup"))]
        if backup.label in contents.block_incremental_labels(rows):
            repository.require_block_increments(ask([*self.command.program, "version"]))

    def verify(self, backup: Backup, run: RunProgram) -> str:
        """Runs `pgbackrest verify`, and reads the backup's status from its output, as the exit status does not tell it."""
        words = [*self._program, "--output=text", "--verbose", "verify"]
        result = run([*words, f"--set={backup.label}"])
        if result.status == _PGBACKREST_BAD_OPTION:  # before version 2.55 it can only verify all backups
            result = run(words)
        status_line = next((line.strip() for line in result.lines if f"backup: {backup.label}, status:" in line), None)
        if status_line is None:
            raise ServerError(f"pgBackRest did not verify the backup {backup.label}", detail=result.quote)
        return "" if "status: valid" in status_line else status_line

    def commands_to_restore(self, backup: Backup, data_dir: Path) -> tuple[Sequence[str], ...]:
        """Returns the restore's command. With --type=standby it also writes the restore_command for this backup."""
        words = [*self.command.program, *self.command.options_except(_PGBACKREST_OVERRIDDEN)]
        return ([*words, f"--set={backup.label}", *repository.RESTORE_OPTIONS, f"--pg1-path={data_dir}", "restore"],)

    def explain(self, lines: Sequence[str]) -> str:
        """Returns pgBackRest's own error, but nothing that a sudo or ssh before it has printed."""
        return str(contents.error_from_output(lines)) if any("ERROR: [" in line for line in lines) else ""


def pgbackrest(section: Mapping[str, object]) -> PgBackRest | None:
    """Returns the archive of a replica method whose command is `pgbackrest restore`; None for any other method."""
    command = _parse_command(section, "pgbackrest", ("restore",), _PGBACKREST_FLAGS)
    return PgBackRest(command) if command is not None else None


def _repository_errors(stanza: Mapping[str, object]) -> Iterator[str]:
    """Yields why repositories cannot be read. `info` exits with status 0 even with a wrong key or passphrase."""
    for status in (json_values.fields(repo.get("status")) for repo in json_values.rows(stanza.get("repo"))):
        if status.get("code") == _PGBACKREST_UNREADABLE:
            yield str(status.get("message")).partition("\n")[0]


def _backups_of_stanza(stanza: Mapping[str, object]) -> Iterator[Backup]:
    """Yields the backups of one stanza in the output of `pgbackrest info`, except incomplete and damaged ones."""
    identifiers = {row.get("id"): json_values.integer(row.get("system-id")) for row in json_values.rows(stanza.get("db"))}
    for row in json_values.rows(stanza.get("backup")):
        sections = {key: json_values.fields(row.get(key)) for key in ("archive", "database", "info", "lsn", "timestamp")}
        label = json_values.text(row.get("label"))
        segment = json_values.text(sections["archive"].get("stop"))
        end = json_values.text(sections["lsn"].get("stop"))
        ended = json_values.integer(sections["timestamp"].get("stop"))
        if label and segment and end and ended and not json_values.flag(row.get("error")):
            identifier = identifiers.get(sections["database"].get("id"))
            size = json_values.number(sections["info"].get("size"))
            start = lsns.parse(json_values.text(sections["lsn"].get("start")) or "0/0")
            yield Backup(
                label=label,
                ended=ended + 1,  # pgBackRest reports whole seconds
                timeline=int(segment[:8], 16),
                end_lsn=lsns.parse(end),
                size=size,
                identifier=str(identifier or ""),
                start_lsn=start,
            )


# --- Barman -----------------------------------------------------------------------------------------------------------

_BARMAN_FLAGS = frozenset({
    "q", "quiet", "d", "debug", "exclusive", "target-immediate", "standby-mode", "no-retry", "get-wal", "no-get-wal",
    "network-compression", "no-network-compression",
})  # fmt: skip
_BARMAN_GENERAL_OPTIONS = frozenset({"c", "config"})
_BARMAN_OVERRIDDEN = frozenset({
    "target-tli", "target-time", "target-xid", "target-lsn", "target-name", "target-immediate", "target-action", "exclusive",
    "standby-mode", "get-wal", "no-get-wal",
})  # fmt: skip


@dataclass(frozen=True, slots=True)
class Barman(Source):
    """`server` is the name under which Barman knows the cluster."""

    command: Command
    server: str
    can_verify: ClassVar[bool] = False

    def __str__(self) -> str:
        return "Barman"

    @property
    def restore_command(self) -> str:
        """Replaces the command that Barman writes, which needs sudo and Barman's configuration in the default place."""
        return f"{shlex.join([*self._program, 'get-wal', self.server])} %f > %p"

    @property
    def wal_import_commands(self) -> tuple[Sequence[str], ...]:
        return ([*self._program, "archive-wal", self.server],)

    def verify(self, backup: Backup, run: RunProgram) -> str:
        """Reports no damage, because Barman has checksums only of some kinds of backups."""
        return ""

    def backups(self, ask: AskProgram) -> tuple[Backup, ...]:
        complete_rows = [
            row for row in json_values.rows(self._ask(ask, "list-backup", self.server)) if row.get("status") == "DONE"
        ]
        labels = [str(row.get("backup_id")) for row in complete_rows]
        backups: dict[str, Backup] = {}
        for label in sorted(labels):  # a label is a time, so an incremental backup comes after its parent
            answer = self._ask(ask, "show-backup", self.server, label)
            backups |= {backup.label: backup for backup in _read_barman_backup(label, answer, backups)}
        return tuple(backups.values())

    def commands_to_restore(self, backup: Backup, data_dir: Path) -> tuple[Sequence[str], ...]:
        options = self.command.options_except(_BARMAN_OVERRIDDEN | _BARMAN_GENERAL_OPTIONS)
        return ([*self._program, "recover", *options, "--get-wal", self.server, backup.label, str(data_dir)],)

    @property
    def _program(self) -> list[str]:
        return [*self.command.program, *self.command.options_in(_BARMAN_GENERAL_OPTIONS)]

    def _ask(self, ask: AskProgram, *words: str) -> object:
        """Runs a command of Barman, and returns the part of its JSON output about this server. Raises ServerError."""
        lines = ask([*self._program, "--format=json", *words])
        for document in map(json_values.fields, map(json_values.load, lines)):
            if self.server in document:
                return document[self.server]
        raise ServerError("Barman did not list its backups", detail=quoting.failure_summary(lines))


def barman(section: Mapping[str, object]) -> Barman | None:
    """Returns the archive of a replica method whose command is `barman recover`; None for any other method.

    The command ends with a server name, a backup and a directory, of which only the server name is used.
    """
    command = _parse_command(section, "barman", ("recover", "restore"), _BARMAN_FLAGS)
    return Barman(command, command.arguments[1]) if command is not None and len(command.arguments) > 1 else None


def _read_barman_backup(label: str, answer: object, earlier: Mapping[str, Backup]) -> Iterator[Backup]:
    """Yields the backup that the output of `barman show-backup` describes, unless its end or its parent is unknown."""
    attributes = json_values.fields(answer)
    builds_on: tuple[BackupEnd, ...] = ()
    if parent_label := json_values.text(json_values.fields(attributes.get("catalog_information")).get("parent_backup_id")):
        if (parent := earlier.get(parent_label)) is None:
            return
        builds_on = (*parent.builds_on, BackupEnd(parent.timeline, parent.end_lsn))
    base = json_values.fields(attributes.get("base_backup_information"))
    end = json_values.text(base.get("end_lsn"))
    ended = json_values.integer(base.get("end_time_timestamp"))
    if end and ended:
        # Barman reports cluster_size_bytes from 3.11 on, and disk_usage_bytes before. The first that is known counts.
        sizes = (attributes.get("cluster_size_bytes"), base.get("disk_usage_bytes"), base.get("backup_size_bytes"))
        size = next(filter(None, map(json_values.integer, sizes)), 0)
        timeline = json_values.number(base.get("timeline"))
        identifier = str(attributes.get("system_id") or "")
        start = lsns.parse(json_values.text(base.get("begin_lsn")) or "0/0")
        yield Backup(
            label=label,
            ended=ended + 1,  # Barman reports whole seconds
            timeline=timeline,
            end_lsn=lsns.parse(end),
            size=size,
            identifier=identifier,
            start_lsn=start,
            builds_on=builds_on,
        )
