"""pgBackRest and Barman, as the command of a replica method calls them, here or over ssh.

Source: pgBackRest's user guide and command reference, 2.45; barman(1), 3.4 and 3.19.
"""

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePath
from typing import ClassVar

from pgctl.backup import contents, repository
from pgctl.backup.postgresql.archives.source import AskProgram, RunProgram, Source
from pgctl.backup.rules.catalog import Backup
from pgctl.model.values import json_values
from pgctl.model.wal import lsns
from pgctl.postgresql import run
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError

_KEYS_OF_AGENT = frozenset({"command", "no_params", "keep_data", "no_leader"})


@dataclass(frozen=True, slots=True)
class Command:
    """A replica method's command, split into words. `program` includes a sudo or ssh before the program's name.

    Each of `options` has the form `--name=value`. The first of `arguments` is the subcommand.
    """

    program: tuple[str, ...]
    options: tuple[str, ...]
    arguments: tuple[str, ...]

    def options_in(self, names: Collection[str], *, others: bool = False) -> list[str]:
        """The options with these names; with `others`, all the other options."""
        return [option for option in self.options if (option.lstrip("-").partition("=")[0] in names) is not others]


def _split(section: Mapping[str, object], program: str, verbs: Collection[str], flags: Collection[str]) -> Command | None:
    """Splits the section's command. Returns None unless it calls `program` with one of `verbs`.

    The name alone is not enough, as a user or a host may have the same one. `flags` are the options that take no value.
    """
    words = run.split(str(section.get("command") or ""))
    for after_program in (position for position, word in enumerate(words, 1) if PurePath(word).name == program):
        options, arguments = _options(words[after_program:], verbs, flags)
        if arguments and arguments[0] in verbs:
            options += [f"--{key}={value}" for key, value in section.items() if key not in _KEYS_OF_AGENT]
            return Command(tuple(words[:after_program]), tuple(options), tuple(arguments))
    return None


def _options(words: list[str], verbs: Collection[str], flags: Collection[str]) -> tuple[list[str], list[str]]:
    """Separates the options from the arguments."""
    options: list[str] = []
    arguments: list[str] = []
    while words:
        word, *words = words
        if not word.startswith("-"):
            arguments.append(word)
        elif "=" in word or word.lstrip("-") in flags or not words or (words[0] in verbs and not arguments):
            options.append(word)
        else:
            options.append(f"{word}={words.pop(0)}")
    return options, arguments


# --- pgBackRest -------------------------------------------------------------------------------------------------------

_PGBACKREST_FLAGS = frozenset({"delta", "no-delta", "force", "link-all", "no-link-all", "archive-async", "no-online"})
_PGBACKREST_GENERAL = ("stanza", "config", "repo", "log-path", "lock-path", "log-level")
"""Prefixes of the options that every pgBackRest command accepts."""
_PGBACKREST_BAD_OPTION = 31
_PGBACKREST_UNREADABLE = 99
_PGBACKREST_CHOSEN_HERE = frozenset({
    "set", "type", "target", "target-action", "target-exclusive", "target-timeline", "delta", "force", "pg1-path",
    "archive-mode", "link-all", "no-link-all", "link-map",
})  # fmt: skip
"""Options that the agent drops or sets itself. Links are among them, as they would lead to the current data's files."""


@dataclass(frozen=True, slots=True)
class PgBackRest(Source):
    words: Command
    restore_verifies: ClassVar[bool] = True

    def __str__(self) -> str:
        return "pgBackRest"

    @property
    def _program(self) -> list[str]:
        general = (option for option in self.words.options if option.lstrip("-").startswith(_PGBACKREST_GENERAL))
        return [*self.words.program, *general]

    @property
    def fetch_command(self) -> str:
        """Not asynchronous, as the running standby uses the queue."""
        return f'{shlex.join(self._program).replace("%", "%%")} --pg1-path="$PWD" --no-archive-async archive-get %f %p'

    def backups(self, ask: AskProgram) -> tuple[Backup, ...]:
        lines = ask([*self._program, "--output=json", "info"])
        found = next((value for line in lines if isinstance(value := json_values.load(line), list)), None)
        if found is None:
            raise ServerError("pgBackRest did not list its backups", detail=quoting.failure_summary(lines))
        backups = tuple(backup for stanza in json_values.rows(found) for backup in _backups_of_stanza(stanza))
        if not backups and (errors := [error for stanza in json_values.rows(found) for error in _repository_errors(stanza)]):
            raise ServerError("pgBackRest cannot read its repository", detail=errors[0])
        return backups

    def verify(self, backup: Backup, run: RunProgram) -> str:
        """Before version 2.55 it reads all backups. Its exit status says nothing about them."""
        words = [*self._program, "--output=text", "--verbose", "verify"]
        done = run([*words, f"--set={backup.label}"])
        done = run(words) if done.status == _PGBACKREST_BAD_OPTION else done
        said = next((line.strip() for line in done.lines if f"backup: {backup.label}, status:" in line), None)
        if said is None:
            raise ServerError(f"pgBackRest did not verify the backup {backup.label}", detail=done.quote)
        return "" if "status: valid" in said else said

    def restore(self, backup: Backup, place: Path) -> tuple[Sequence[str], ...]:
        """With --type=standby pgBackRest writes the restore_command that goes with this backup."""
        words = [*self.words.program, *self.words.options_in(_PGBACKREST_CHOSEN_HERE, others=True)]
        return ([*words, f"--set={backup.label}", *repository.RESTORE_OPTIONS, f"--pg1-path={place}", "restore"],)

    def explain(self, lines: Sequence[str]) -> str:
        """Only pgBackRest's own error is quoted, and nothing of a sudo or ssh before it."""
        return str(contents.error_from_output(lines)) if any("ERROR: [" in line for line in lines) else ""


def pgbackrest(section: Mapping[str, object]) -> PgBackRest | None:
    words = _split(section, "pgbackrest", ("restore",), _PGBACKREST_FLAGS)
    return PgBackRest(words) if words is not None else None


def _repository_errors(stanza: Mapping[str, object]) -> Iterator[str]:
    """Yields why repositories cannot be read. `info` exits with status 0 even with a wrong key or passphrase."""
    for status in (json_values.fields(repo.get("status")) for repo in json_values.rows(stanza.get("repo"))):
        if status.get("code") == _PGBACKREST_UNREADABLE:
            yield str(status.get("message")).partition("\n")[0]


def _backups_of_stanza(stanza: Mapping[str, object]) -> Iterator[Backup]:
    identifiers = {row.get("id"): json_values.integer(row.get("system-id")) for row in json_values.rows(stanza.get("db"))}
    for row in json_values.rows(stanza.get("backup")):
        part = {key: json_values.fields(row.get(key)) for key in ("archive", "database", "info", "lsn", "timestamp")}
        label = json_values.text(row.get("label"))
        segment = json_values.text(part["archive"].get("stop"))
        end = json_values.text(part["lsn"].get("stop"))
        ended = json_values.integer(part["timestamp"].get("stop"))
        if label and segment and end and ended and not json_values.flag(row.get("error")):
            identifier = identifiers.get(part["database"].get("id"))
            size = json_values.number(part["info"].get("size"))
            start = lsns.parse(json_values.text(part["lsn"].get("start")) or "0/0")
            # pgBackRest reports whole seconds.
            yield Backup(label, ended + 1, int(segment[:8], 16), lsns.parse(end), size, str(identifier or ""), start)


# --- Barman -----------------------------------------------------------------------------------------------------------

_BARMAN_FLAGS = frozenset({
    "q", "quiet", "d", "debug", "exclusive", "target-immediate", "standby-mode", "no-retry", "get-wal", "no-get-wal",
    "network-compression", "no-network-compression",
})  # fmt: skip
_BARMAN_GENERAL = frozenset({"c", "config"})
_BARMAN_CHOSEN_HERE = frozenset({
    "target-tli", "target-time", "target-xid", "target-lsn", "target-name", "target-immediate", "target-action", "exclusive",
    "standby-mode", "get-wal", "no-get-wal",
})  # fmt: skip


@dataclass(frozen=True, slots=True)
class Barman(Source):
    """`server` is the name under which Barman knows the cluster."""

    words: Command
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
        """Barman has checksums only of some kinds of backups."""
        return ""

    def backups(self, ask: AskProgram) -> tuple[Backup, ...]:
        done = [row for row in json_values.rows(self._ask(ask, "list-backup", self.server)) if row.get("status") == "DONE"]
        labels = [str(row.get("backup_id")) for row in done]
        return tuple(
            backup
            for label in labels
            for backup in _read_barman_backup(label, self._ask(ask, "show-backup", self.server, label))
        )

    def restore(self, backup: Backup, place: Path) -> tuple[Sequence[str], ...]:
        options = self.words.options_in(_BARMAN_CHOSEN_HERE | _BARMAN_GENERAL, others=True)
        return ([*self._program, "recover", *options, "--get-wal", self.server, backup.label, str(place)],)

    @property
    def _program(self) -> list[str]:
        return [*self.words.program, *self.words.options_in(_BARMAN_GENERAL)]

    def _ask(self, ask: AskProgram, *words: str) -> object:
        """Barman's answer about this server. Raises ServerError."""
        lines = ask([*self._program, "--format=json", *words])
        for found in map(json_values.fields, map(json_values.load, lines)):
            if self.server in found:
                return found[self.server]
        raise ServerError("Barman did not list its backups", detail=quoting.failure_summary(lines))


def barman(section: Mapping[str, object]) -> Barman | None:
    """Reads a Barman command. It ends with a server name, a backup and a directory; only the server name is used."""
    words = _split(section, "barman", ("recover", "restore"), _BARMAN_FLAGS)
    return Barman(words, words.arguments[1]) if words is not None and len(words.arguments) > 1 else None


def _read_barman_backup(label: str, shown: object) -> Iterator[Backup]:
    about = json_values.fields(shown)
    base = json_values.fields(about.get("base_backup_information"))
    end = json_values.text(base.get("end_lsn"))
    ended = json_values.integer(base.get("end_time_timestamp"))
    if end and ended:
        sizes = (about.get("cluster_size_bytes"), base.get("disk_usage_bytes"), base.get("backup_size_bytes"))
        size = next(filter(None, map(json_values.integer, sizes)), 0)  # the first is there from 3.11 on, the second before
        timeline = json_values.number(base.get("timeline"))
        identifier = str(about.get("system_id") or "")
        start = lsns.parse(json_values.text(base.get("begin_lsn")) or "0/0")
        yield Backup(label, ended + 1, timeline, lsns.parse(end), size, identifier, start)  # Barman reports whole seconds
