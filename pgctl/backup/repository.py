"""Describes a cluster's pgBackRest repository: its options and secrets, a member's files, and its settings. Pure.

The cluster's settings name no path and no secret. Each member keeps both in `<data_dir>.pgbackrest`, which archive_command
finds from its working directory. The files of a second repository are in the subdirectory `second`. If one configuration
had both repositories, archive_command would wait for both. Source: pgBackRest's configuration reference, 2.45.
"""

import hashlib
import json
import os
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path, PurePath
from types import MappingProxyType
from typing import NamedTuple

from pgctl.backup import kinds
from pgctl.backup.kinds import Location
from pgctl.model.features import backups
from pgctl.model.features.backups import Ordinal
from pgctl.model.server import agent_files
from pgctl.model.settings import postgresql_section
from pgctl.model.settings.settings_table import Settings
from pgctl.model.values import json_codec, json_values
from pgctl.primitives import file_versions
from pgctl.primitives.errors import ServerError, UsageError

STANZA = "pgctl"
"""Every repository uses this stanza, so a repository can belong to only one cluster."""
SETTING = "backup_repository"
"""The key of the `postgresql` section that turns backups on."""
SETTINGS = {Ordinal.FIRST: SETTING, Ordinal.SECOND: "backup_second_repository"}
RETENTIONS = {Ordinal.FIRST: "backup_retention", Ordinal.SECOND: "backup_second_retention"}
CLONE_METHOD = "from_backup"
_OLDEST_PGBACKREST = "2.45"
DIRECTORY_SUFFIX = agent_files.BACKUP_KEYS.name
KEYS_FILE = "repository.json"
"""The file in which a member keeps the `Repository`, with its secrets."""
ARCHIVE_COMMAND = f'pgbackrest --config="$(pwd -P).{DIRECTORY_SUFFIX}/pgbackrest.conf" --stanza={STANZA} archive-push %p'
NO_ARCHIVE = "/bin/true"
RESTORE_OPTIONS = ("--type=standby", "--target-timeline=current")
"""Every restore gets these options.

From 2.55 on, pgBackRest refuses a backup that is not on the newest timeline unless it is given a target timeline, and
--type=none accepts none. So it is given the backup's own timeline, which needs no history file. pgctl then replaces the
recovery settings by those for the timeline that it has chosen.
"""
REPO_OPTION = "--repo=1"
"""Each repository is number 1 in a configuration file of its own. `repo-target-time` requires this option."""
_PARALLEL_ARCHIVING = {"archive-async": "y", "process-max": 4}
"""An upload mostly waits for the server, so one at a time does not keep up with a busy primary (`bench/archiving.py`)."""
FORMS_HINT = f"A repository is one of {', '.join(kind.url_form for kind in kinds.KINDS)}."


_NO_OP_COMMANDS = ("", ":", "true", NO_ARCHIVE, "/usr/bin/true", "cd .")
"""The usual values of an archive_command that discards the WAL."""


class Repository(NamedTuple):
    """This is all that a member needs to use the repository. `options` are pgBackRest's, and hold a bucket's keys."""

    location: str
    passphrase: str
    options: Mapping[str, str]
    ca: str = ""
    """The certificates by which the storage server is verified; empty for those of the system."""
    salt: str = ""
    key_files: Mapping[str, str] = MappingProxyType({})
    """Name → text of the credentials that pgBackRest reads from files."""
    command_options: Mapping[str, str] = MappingProxyType({})
    """`COMMAND:NAME` → the value of an option for one of pgBackRest's commands."""

    def __repr__(self) -> str:
        return f"Repository({self.location})"

    @property
    def parts(self) -> Location:
        """The parsed location. Raises ServerError for a kind of repository that only a later release knows."""
        parts = kinds.parse_location(self.location)
        if parts is None:
            raise ServerError(f"this release of pgctl cannot use {self.location}", hint="Update pgctl on this host.")
        return parts

    @property
    def is_directory(self) -> bool:
        return self.parts.kind is kinds.DIRECTORY

    def as_mapping(self) -> dict[str, object]:
        """Returns the JSON value for KEYS_FILE and for requests.

        The later fields are omitted while they are empty, so that the value and its digest equal those of releases without
        them. Otherwise such a release computes another digest, and refuses the keys.
        """
        document = self._asdict()
        later_fields = {name: dict(document.pop(name)) for name in ("key_files", "command_options")}
        return document | {name: value for name, value in later_fields.items() if value}

    def options_only_for(self, command: str) -> dict[str, str]:
        """Returns the options that the user has given to this command of pgBackRest alone."""
        prefix = f"{command}:"
        return {name.removeprefix(prefix): value for name, value in self.command_options.items() if name.startswith(prefix)}

    @property
    def digest(self) -> str:
        """The hash that stands for these options and secrets in the DCS. The salt keeps readers from guessing them."""
        return hashlib.sha256(json.dumps(self.as_mapping(), sort_keys=True).encode()).hexdigest()

    def overlaps(self, other: "Repository") -> bool:
        """Whether both are the same place, or one lies within the other, as far as their addresses show."""
        names = ("s3-endpoint", "azure-account", "gcs-endpoint", "storage-host", "storage-port")
        same_server = all(self.options.get(f"repo1-{name}") == other.options.get(f"repo1-{name}") for name in names)
        shorter, longer = sorted((f"{self.location.rstrip('/')}/", f"{other.location.rstrip('/')}/"), key=len)
        return same_server and longer.startswith(shorter)

    def require_program(self, installed: str, major: int = 0) -> None:
        """Raises ServerError unless this version of pgBackRest can use the repository, for that version of PostgreSQL."""
        requirements = [
            *kinds.requirements({**self.options, **self.command_options}),
            (backups.pgbackrest_needed(installed, major), f"PostgreSQL {major}"),
            (_OLDEST_PGBACKREST, "all that pgctl asks of it"),
        ]
        for version, feature in requirements:
            _require_version(installed, version, feature)

    def redact(self, text: str) -> str:
        """Returns the text without the secrets, in case a program or a server has quoted them."""
        keys = (value for name, value in self.options.items() if re.search("key(-secret)?$|token", name))
        for secret in filter(None, (self.passphrase, *keys)):
            text = re.sub(rf"(?<!\w){re.escape(secret)}(?!\w)", "<redacted>", text)
        return text


def require_block_increments(version_output: Sequence[str]) -> None:
    """Raises ServerError if the output of `pgbackrest version` is that of one which cannot restore block increments."""
    for installed in re.findall(r"pgBackRest (\d\S*)", "\n".join(version_output)):
        _require_version(installed, *kinds.BLOCK_INCREMENTS)


def _require_version(installed: str, needed: str | None, feature: str) -> None:
    if needed and backups.is_older(installed, needed):
        hint = f"Install pgBackRest {needed} or later, as from postgresql.org."
        raise ServerError(f"pgBackRest {installed} does not know {feature}", hint=hint)


def read(value: object) -> Repository:
    """Parses the JSON value of `Repository.as_mapping`, from a member's file or from a request."""

    def texts(field: str) -> dict[str, str]:
        entries = json_values.fields(json_values.fields(value).get(field))
        return {name: str(entry) for name, entry in entries.items()}

    key_files = {name: text for name, text in texts("key_files").items() if name in kinds.FILE_OPTIONS}
    return json_codec.read_stored(
        Repository, value, options=texts("options"), key_files=key_files, command_options=texts("command_options")
    )


def read_location(text: str) -> str:
    """Returns the normal form of a repository's URL, or of its directory. Raises UsageError."""
    parts = kinds.parse_location(text)
    if re.search(r"://.*\?.*=", text):  # a URL with a query, such as a SAS URL of Azure
        hint = (
            f"Leave out the question mark and what follows. A signature belongs into the file of --secret-file. {FORMS_HINT}"
        )
        raise UsageError(f'"{kinds.without_secrets(text)}?..." is not a repository', hint=hint)
    if parts is None or not text.isprintable() or text != text.strip() or ".." in parts.path.split("/"):
        raise UsageError(f'"{kinds.without_secrets(text)}" is not a repository', hint=FORMS_HINT)
    path = os.path.normpath("/" + parts.path.lstrip("/"))
    return f"{parts.kind.scheme}://{parts.authority}{path}".rstrip("/") if parts.kind.scheme else path


# --- a member's files ----------------------------------------------------------------------------------------------------


def directory_for(ordinal: Ordinal, first_directory: Path) -> Path:
    """Returns the directory in which a member keeps the files of this repository."""
    return first_directory if ordinal is Ordinal.FIRST else first_directory / ordinal.value


def render_files(
    repository: Repository,
    directory: PurePath,
    server: Mapping[str, object],
    *,
    read_only: bool = False,
    read_version: Callable[[], str | None] = lambda: None,
) -> dict[str, str]:
    """Returns name → text of the files in `directory`, in the order of writing. `server` has the options of the stanza.

    `read_version` returns pgBackRest's version, if it is known. It is called only if an option depends on that.
    """
    global_options = _global_options(repository, directory)
    sections: dict[str, Mapping[str, object]] = {"global": global_options}
    for command, defaults in _command_defaults(repository, global_options).items():
        remaining_defaults = {key: value for key, value in defaults.items() if key not in global_options}
        sections[f"global:{command}"] = {**remaining_defaults, **repository.options_only_for(command)}
    fetching = sections["global:archive-get"]
    is_asynchronous = {**global_options, **fetching}.get("archive-async") == "y"
    if is_asynchronous and backups.is_older(read_version() or "0", kinds.SAFE_ASYNCHRONOUS_FETCH):
        sections["global:archive-get"] = {**fetching, "archive-async": "n"}
    sections[STANZA] = server
    # The read-only mark is a stop file of pgBackRest, which refuses to run while its lock-path has one.
    if read_only:  # a stop file in the usual lock-path would also keep WAL from being fetched
        sections[f"{STANZA}:archive-push"] = {"lock-path": (directory / backups.READ_ONLY_MARK).parent}
    text = "# Written by pgctl-agent, which replaces it. Change it with `pgctl backup enable`.\n"
    for name, section in sections.items():
        text += f"\n[{name}]\n" + "".join(f"{key}={value}\n" for key, value in section.items())
    keys_text = file_versions.dumps(repository.as_mapping())
    return {"ca.crt": repository.ca, **repository.key_files, "pgbackrest.conf": text, KEYS_FILE: keys_text}


def _global_options(repository: Repository, directory: PurePath) -> dict[str, object]:
    parts = repository.parts
    return {
        **({} if repository.is_directory else {"repo1-type": parts.kind.type}),
        **parts.options,
        "repo1-path": parts.path,
        **{kinds.FILE_OPTIONS[name]: directory / name for name in repository.key_files},
        "repo1-cipher-type": "aes-256-cbc",
        "repo1-cipher-pass": repository.passphrase,
        "repo1-bundle": "y",
        **({"repo1-storage-ca-file": directory / "ca.crt"} if repository.ca else {}),
        "compress-type": "zst",
        "start-fast": "y",
        "lock-path": directory / "lock",
        "spool-path": directory / "spool",
        "log-level-file": "off",
        "log-timestamp": "n",
        **repository.options,
    }


def _command_defaults(repository: Repository, global_options: Mapping[str, object]) -> dict[str, dict[str, object]]:
    """Returns our options for single commands of pgBackRest. An option that the user has set takes precedence."""
    cores = os.cpu_count() or 1
    archive_push: dict[str, object] = {"io-timeout": 10}  # a server that stops waits for this command
    if not repository.is_directory:
        archive_push |= _PARALLEL_ARCHIVING
    if repository.options_only_for("archive-push").get("compress-type", global_options["compress-type"]) == "zst":
        archive_push["compress-level"] = 1  # a third less processor time than level 3
    return {
        "backup": {"process-max": max(1, min(4, cores // 2))},
        "restore": {"process-max": min(8, cores)},
        "archive-get": {},
        "archive-push": archive_push,
    }


def base_command(directory: PurePath, *, stanza: bool = True) -> list[str]:
    """Returns the first words of a pgBackRest command that uses the configuration in `directory`."""
    return ["pgbackrest", f"--config={directory}/pgbackrest.conf", *([f"--stanza={STANZA}"] if stanza else [])]


def restore_command(directory: PurePath, fallback_directory: PurePath | None = None) -> str:
    """Returns a restore_command that fetches WAL from the repository, and aborts the recovery if the repository fails.

    PostgreSQL takes any exit status below 126 for a missing file, so a failure is turned into 255. `fallback_directory` has
    the configuration of the cluster's other repository. With it, the command waits only briefly for the first one, and asks
    the other after a failure.
    """

    def fetch(config_directory: PurePath, *options: str) -> str:
        words = shlex.join([*base_command(config_directory), REPO_OPTION, *options]).replace("%", "%%")
        return f'{words} --pg1-path="$PWD" archive-get %f %p; s=$?'

    fetches = fetch(directory)
    if fallback_directory is not None:
        fetches = f"{fetch(directory, '--io-timeout=10')}; if [ $s -gt 1 ]; then {fetch(fallback_directory)}; fi"
    return f"{fetches}; exit $((s > 1 ? 255 : s))"


# --- the cluster's settings ----------------------------------------------------------------------------------------------


def location_in_use(settings: Settings, ordinal: Ordinal = Ordinal.FIRST) -> str:
    """Returns the repository that the cluster writes to; empty if there is none.

    A standby cluster writes to none, because it has no WAL of its own.
    """
    return "" if settings.standby_cluster else configured_locations(settings.postgresql).get(ordinal, "")


def location_after_promotion(settings: Settings, ordinal: Ordinal = Ordinal.FIRST) -> str:
    """Returns the repository that a paired standby cluster writes to once it is promoted; empty if there is none."""
    is_standby = settings.pair is not None and settings.standby_cluster is not None
    return configured_locations(settings.postgresql).get(ordinal, "") if is_standby else ""


def configured_locations(section: Mapping[str, object]) -> dict[Ordinal, str]:
    """Returns the locations that the section `postgresql` names. There is no second repository without a first."""
    locations = {ordinal: str(section[name]) for ordinal, name in SETTINGS.items() if section.get(name)}
    return locations if Ordinal.FIRST in locations else {}


def retention(settings: Settings, ordinal: Ordinal) -> float:
    """Returns for how many seconds back a restore from this repository stays possible."""
    return settings.backup_retention if ordinal is Ordinal.FIRST else settings.backup_second_retention


def archives_elsewhere(archive_command: str) -> bool:
    """Returns whether this archive_command keeps WAL somewhere else than in pgctl's repository."""
    without_comment = archive_command.partition("#")[0].strip()
    return without_comment not in (*_NO_OP_COMMANDS, ARCHIVE_COMMAND)


def patch_to_enable(location: str, section: Mapping[str, object]) -> dict[str, object]:
    """Returns the patch for the cluster's `postgresql` section that turns backups on."""
    parameters: dict[str, object] = {"archive_mode": "on", "archive_command": ARCHIVE_COMMAND}
    current_parameters = json_values.fields(section.get("parameters"))
    if not current_parameters.get("archive_timeout"):
        parameters["archive_timeout"] = "60s"
    if "archive_library" in current_parameters:
        parameters["archive_library"] = None
    return {SETTING: location, "parameters": parameters, **_patch_replica_methods(section, (CLONE_METHOD,))}


def patch_to_disable(section: Mapping[str, object]) -> dict[str, object]:
    """Returns the patch that turns backups off. archive_mode stays on, so that no restart is needed."""
    is_our_command = json_values.fields(section.get("parameters")).get("archive_command") == ARCHIVE_COMMAND
    parameters = {"parameters": {"archive_command": NO_ARCHIVE}} if is_our_command else {}
    removed_locations = dict.fromkeys(SETTINGS.values())  # None in a patch removes the setting
    return {**removed_locations, **parameters, **_patch_replica_methods(section, ())}


def _patch_replica_methods(section: Mapping[str, object], first_methods: tuple[str, ...]) -> dict[str, object]:
    """Returns a patch of create_replica_methods: `first_methods`, and then all others but CLONE_METHOD."""
    configured = section.get("create_replica_methods") or section.get("create_replica_method")
    if isinstance(configured, Mapping):  # a list in its place would lose the methods' options
        return {}
    others = [name for name in postgresql_section.replica_methods(configured) if name != CLONE_METHOD]
    return {"create_replica_methods": [*first_methods, *(others or ["basebackup"])]}


class HostCheck(NamedTuple):
    """This is a member's answer about a proposed repository. An empty `error` means that the member can use it."""

    error: str = ""
    hint: str = ""
    locked: bool = False
    """The repository has backups under another passphrase."""
    foreign_archive: bool = False
    """The server archives elsewhere. The command is not quoted, as it may hold a secret."""
    needs_restart: bool = False
    """archive_mode is not on, and only a restart changes it."""
    other_history: str = ""
    """Describes the timeline of another cluster that owns the repository."""
    is_in_use: bool = False
    """The member uses these very keys and options already, and the repository has this cluster's archive."""
