"""The cluster's pgBackRest repository: its options and secrets, a member's files, and the settings that use it. Pure.

The cluster's settings name no path and no secret. Each member keeps both in `<data_dir>.pgbackrest`, which archive_command
finds from its working directory. Source: pgBackRest's configuration reference, 2.45.
"""

import hashlib
import json
import os
import re
import shlex
from collections.abc import Mapping
from pathlib import PurePath
from typing import NamedTuple

from pgctl.model.settings import Settings
from pgctl.model.values import json_values, postgresql_section
from pgctl.primitives import file_versions
from pgctl.primitives.errors import UsageError

STANZA = "pgctl"
"""The same in every repository, which so belongs to one cluster."""
SETTING = "backup_repository"
"""The key of the `postgresql` section that turns backups on."""
CLONE_METHOD = "from_backup"
SUFFIX = "pgbackrest"
OWN_FILE = "repository.json"
ARCHIVE_COMMAND = f'pgbackrest --config="$(pwd -P).{SUFFIX}/pgbackrest.conf" --stanza={STANZA} archive-push %p'
NO_ARCHIVE = "/bin/true"
AS_BACKED_UP = ("--type=standby", "--target-timeline=current")
"""Options of each restore. From 2.55 on pgBackRest refuses a backup off the newest timeline unless it is told another, and
with --type=none it cannot be told. It gets the backup's own, which needs no history file; pgctl then replaces the recovery
settings by those for the timeline that it has chosen."""
_S3 = r"s3://([A-Za-z0-9][A-Za-z0-9._-]*)(/.*)?"


class Repository(NamedTuple):
    """All that a member needs to use the repository. `options` are pgBackRest's, and hold the keys of a bucket."""

    location: str
    passphrase: str
    options: Mapping[str, str]
    ca: str = ""
    """The certificates by which the S3 server is verified; empty for those of the system."""
    salt: str = ""

    def __repr__(self) -> str:
        return f"Repository({self.location})"

    @property
    def is_bucket(self) -> bool:
        return self.location.startswith("s3://")

    @property
    def path(self) -> str:
        """The directory, or the path within the bucket."""
        bucket = re.fullmatch(_S3, self.location)
        return (bucket[2] or "/") if bucket else self.location

    @property
    def digest(self) -> str:
        """Names these very options and secrets in the DCS. The salt keeps its readers from guessing them."""
        return hashlib.sha256(json.dumps(self._asdict(), sort_keys=True).encode()).hexdigest()

    def scrubbed(self, text: str) -> str:
        """The text without the secrets, in case a program or a server has quoted them."""
        keys = (value for name, value in self.options.items() if re.search("key(-secret)?$|token", name))
        for secret in filter(None, (self.passphrase, *keys)):
            text = re.sub(rf"(?<!\w){re.escape(secret)}(?!\w)", "<redacted>", text)
        return text


def read(value: object) -> Repository:
    """Reads a member's file or the body of a request."""
    options = json_values.fields(json_values.fields(value).get("options"))
    return json_values.record(Repository, value, options={name: str(each) for name, each in options.items()})


def read_location(text: str) -> str:
    """The normal form of `s3://bucket/path` or of a directory. Raises UsageError."""
    bucket = re.fullmatch(_S3, text)
    path = (bucket[2] or "/") if bucket else text
    if not path.startswith("/") or not text.isprintable() or text != text.strip() or ".." in path.split("/"):
        raise UsageError(
            f'"{text}" is not a repository', hint="Name a bucket as s3://BUCKET/PATH, or a directory by its absolute path."
        )
    path = os.path.normpath("/" + path.lstrip("/"))
    return f"s3://{bucket[1]}{path}".rstrip("/") if bucket else path


# --- a member's files ----------------------------------------------------------------------------------------------------


def files(repository: Repository, directory: PurePath, server: Mapping[str, object]) -> dict[str, str]:
    """Name → text of the files in `directory`, in the order of writing. `server` has the options of the stanza."""
    bucket = re.fullmatch(_S3, repository.location)
    cores = os.cpu_count() or 1
    place = {"repo1-type": "s3", "repo1-s3-bucket": bucket[1]} if bucket else {}
    general = {
        **place,
        "repo1-path": repository.path,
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
    of_commands: dict[str, dict[str, object]] = {
        "backup": {"process-max": max(1, min(4, cores // 2))},
        "restore": {"process-max": min(8, cores)},
        "archive-push": {"io-timeout": 10},  # a server that stops waits for it
    }
    sections = {
        "global": general,
        **{f"global:{verb}": {k: v for k, v in own.items() if k not in general} for verb, own in of_commands.items()},
        STANZA: server,
    }
    text = "# Written by pgctl-agent, which replaces it. Change it with `pgctl backup enable`.\n" + "".join(
        f"\n[{name}]\n" + "".join(f"{key}={value}\n" for key, value in section.items()) for name, section in sections.items()
    )
    return {"ca.crt": repository.ca, "pgbackrest.conf": text, OWN_FILE: file_versions.dumps(repository._asdict())}


def program(directory: PurePath, *, stanza: bool = True) -> list[str]:
    """pgBackRest with the files in `directory`."""
    return ["pgbackrest", f"--config={directory}/pgbackrest.conf", *([f"--stanza={STANZA}"] if stanza else [])]


def restore_command(directory: PurePath) -> str:
    """A command that ends the recovery if the repository fails. PostgreSQL takes any status below 126 for a missing file."""
    words = shlex.join(program(directory)).replace("%", "%%")
    return f'{words} --pg1-path="$PWD" archive-get %f %p; s=$?; exit $((s > 1 ? 255 : s))'


# --- the cluster's settings ----------------------------------------------------------------------------------------------


def in_use(settings: Settings) -> str:
    """The repository that the cluster writes to; empty if there is none. A standby cluster has no WAL of its own."""
    return "" if settings.standby_cluster else str(settings.postgresql.get(SETTING) or "")


def is_foreign(archive_command: str) -> bool:
    """Whether the command keeps WAL elsewhere."""
    return archive_command.partition("#")[0].strip() not in (
        "",
        ":",
        "true",
        NO_ARCHIVE,
        "/usr/bin/true",
        "cd .",
        ARCHIVE_COMMAND,
    )


def enabling(location: str, section: Mapping[str, object]) -> dict[str, object]:
    """The patch for the cluster's `postgresql` section that turns backups on."""
    parameters: dict[str, object] = {"archive_mode": "on", "archive_command": ARCHIVE_COMMAND}
    before = json_values.fields(section.get("parameters"))
    parameters |= {} if before.get("archive_timeout") else {"archive_timeout": "60s"}
    parameters |= {"archive_library": None} if "archive_library" in before else {}
    return {SETTING: location, "parameters": parameters, **_methods(section, (CLONE_METHOD,))}


def disabling(section: Mapping[str, object]) -> dict[str, object]:
    """The reverse of `enabling`. archive_mode stays on, so that neither needs a restart."""
    ours = json_values.fields(section.get("parameters")).get("archive_command") == ARCHIVE_COMMAND
    return {SETTING: None, **({"parameters": {"archive_command": NO_ARCHIVE}} if ours else {}), **_methods(section, ())}


def _methods(section: Mapping[str, object], first: tuple[str, ...]) -> dict[str, object]:
    written = section.get("create_replica_methods") or section.get("create_replica_method")
    if isinstance(written, Mapping):  # a list in its place would lose the methods' options
        return {}
    others = [name for name in postgresql_section.replica_methods(written) if name != CLONE_METHOD]
    return {"create_replica_methods": [*first, *(others or ["basebackup"])]}


class HostCheck(NamedTuple):
    """A member's answer about a proposed repository."""

    error: str = ""
    hint: str = ""
    locked: bool = False
    """The repository has backups under another passphrase."""
    foreign_archive: bool = False
    """The server archives elsewhere. The command is not quoted, as it may hold a secret."""
    needs_restart: bool = False
