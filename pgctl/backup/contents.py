"""Reads what the repository holds by asking pgBackRest, and explains its errors. The caller runs the program.

Its exit status proves nothing: `info` exits with 0 without a server, and with a wrong passphrase.
"""

import math
import re
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from pgctl.backup import continuity
from pgctl.backup.continuity import Continuity, RestorablePeriod, Wal
from pgctl.backup.inventory import AskPgBackRest, Inventory, ListingCache, list_names
from pgctl.backup.repository import STANZA
from pgctl.backup.rules.catalog import Backup
from pgctl.backup.wal_files import directory_of
from pgctl.model.features.backups import FULL, INCREMENTAL, Run
from pgctl.model.values import json_values
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError

SHORT_IO_TIMEOUT = "--io-timeout=3"
"""By default pgBackRest takes four minutes to give up on a server."""
ANSWER_WITHIN = 20.0
_CONFIRMED_HOLES = 8
_UNDECRYPTED = "unable to load info file.*(Format|Crypto|Checksum)Error"
_DAMAGED = "unable to flush|cipher header|zst error|actual checksum|unexpected eof|missing file .*/backup/"
_CAUSES = (
    (_UNDECRYPTED, "the passphrase is wrong", ""),
    (r"with 40[13] \(|unable to get authentication token", "the server refuses the key",
     "Check the key, its secret, its rights, and this host's clock."),
    (r"with 404 \(", "there is no such bucket or container", "Create it, or correct its name."),
    (r"with (301|400) \(", "the server refuses the request", "Check --endpoint, and --region or --account."),
    ("No space left|quota exceeded|with 507", "the repository or this host's disk is full", "Free disk space."),
    ("is not valid for option 'repo1-s3-bucket'", "this pgBackRest takes no bucket with a dot in its name",
     "Install pgBackRest 2.58 or later, as from postgresql.org, or use another bucket."),
    (r"find hostname '([\d.]+|[0-9a-f]*:[0-9a-f:]*)'", "the server's address was not found in its certificate",
     "pgBackRest reads addresses in certificates from version 2.53 on. Install that, or name the server by its host name."),
    ("find hostname", "the server's certificate is for another name", "Use that name in --endpoint."),
    ("verify certificate", "the server's certificate is not trusted", "Name its CA with --ca-file."),
    ("known hosts failure", "the SFTP server's host key is not the known one",
     "The file of --known-hosts needs the server's keys of all types. If they have changed, find out why."),
    ("public key authentication failed", "the SFTP server refuses the key",
     "Check the user in the URL, and add the public key to that user's authorized_keys."),
    ("timeout (after|during)|unable to connect|unable to get address|handshake failed", "the repository does not answer",
     "Check its address."),
    (r"info exists but|directory not empty on|missing file '[^']*/archive\.info'", "files of the repository are missing",
     "If they are lost, move the rest aside or name another path, and run `pgctl backup enable`."),
    (_DAMAGED, "the backup is damaged", "Use another one."),
    ("(?i)permission denied", "the repository may not be written",
     "Give it to the user who runs PostgreSQL, on every host, or to the user in its URL."),
)  # fmt: skip


class WrongPassphrase(ServerError):
    """The repository has backups, and they cannot be decrypted."""


def error_from_output(lines: Sequence[str]) -> ServerError:
    """Returns the error in pgBackRest's output. Of a wrong passphrase nothing is quoted: that has undecrypted bytes."""
    first = next((at for at, line in enumerate(lines) if "ERROR: [" in line), max(0, len(lines) - 1))
    text = "\n".join(lines[first:])
    said = re.sub(r"ERROR: \[\d+\]: |\[\w+Error\] ", "", quoting.failure_summary(lines))
    for pattern, message, hint in _CAUSES:
        if re.search(pattern, text, re.DOTALL):
            return ServerError(message, detail=said, hint=hint) if hint else WrongPassphrase(message)
    return ServerError("pgBackRest failed", detail=said or "it was ended, and gave no reason")


class StoredBackup(NamedTuple):
    """A backup as recovery sees it, and as people do. `annotations` are its annotations."""

    backup: Backup
    run: Run
    annotations: Mapping[str, object]
    has_checksum_errors: bool = False


class Archive(NamedTuple):
    """The backups of one major version's data, oldest first. `name` is its directory, such as 15-1."""

    name: str
    identifier: str
    stored_backups: tuple[StoredBackup, ...]
    segment_size: int = continuity.SEGMENT_SIZE

    @property
    def major(self) -> int:
        return json_values.number(self.name.partition("-")[0])

    @property
    def path(self) -> str:
        return f"archive/{STANZA}/{self.name}"

    def stored_backup(self, backup: Backup) -> StoredBackup:
        return next(each for each in self.stored_backups if each.backup == backup)

    def first_segment(self, backup: Backup) -> str:
        """Returns the segment in which the backup began."""
        wal = Wal(TimelineHistory(backup.timeline), self.segment_size)
        return wal.name(wal.needed_by(backup)[0])


def read_archives(ask: AskPgBackRest) -> tuple[Archive, ...]:
    """The archives, the current one last; none in a new repository. Raises ServerError."""
    lines = ask([SHORT_IO_TIMEOUT, "--output=json", "info"], ANSWER_WITHIN)
    if re.search(_UNDECRYPTED, "".join(lines), re.DOTALL):  # it quotes the undecrypted bytes, so this may be no JSON
        raise WrongPassphrase("the passphrase is wrong")
    found = next((value for line in lines if isinstance(value := json_values.load(line), list)), None)
    if found is None:
        raise error_from_output(lines)
    archives: list[Archive] = []
    for stanza in json_values.rows(found):
        for status in (json_values.fields(repo.get("status")) for repo in json_values.rows(stanza.get("repo"))):
            if status.get("code") == 99:
                raise error_from_output([f"ERROR: [099]: {re.sub(r'^[^ ]* ', '', str(status.get('message')))}"])
        if stanza.get("name") != STANZA:
            raise foreign_repository_error(f"it has the stanza {stanza.get('name')}")
        archives = [_archive(db, json_values.rows(stanza.get("backup"))) for db in json_values.rows(stanza.get("db"))]
    return tuple(archives)


def without_deleted(ask: AskPgBackRest, archive: Archive) -> Archive:
    """Leaves out each backup whose directory is gone, or that of its full backup. Raises ServerError.

    pgBackRest lists those until it takes the next backup. The label of a later backup begins with that of its full one.
    """
    present = list_names(ask, f"backup/{STANZA}")
    kept = (each for each in archive.stored_backups if {each.backup.label, each.backup.label.partition("_")[0]} <= present)
    return archive._replace(stored_backups=tuple(kept))


def foreign_repository_error(evidence: str) -> ServerError:
    hint = "Name a path of its own for each cluster. To restore that one on a new host: `pgctl setup --from-backup`."
    return ServerError("the repository belongs to another cluster", detail=evidence, hint=hint)


def _archive(db: Mapping[str, object], backups: Sequence[Mapping[str, object]]) -> Archive:
    identifier = str(db.get("system-id"))
    stored = []
    size = continuity.SEGMENT_SIZE
    for row in backups:
        wal, of, info, lsn, time = (
            json_values.fields(row.get(key)) for key in ("archive", "database", "info", "lsn", "timestamp")
        )
        if of.get("id") != db.get("id") or not wal.get("stop"):
            continue
        label = str(row.get("label"))
        segment = str(wal["stop"])
        bytes_ = json_values.number(info.get("size"))
        start, end = (lsns.parse(str(lsn.get(key))) for key in ("start", "stop"))
        began, ended = (json_values.number(time.get(key)) for key in ("start", "stop"))
        backup = Backup(label, ended + 1, int(segment[:8], 16), end, bytes_, identifier, start)  # whole seconds
        run = Run(FULL if row.get("type") == "full" else INCREMENTAL, "", began, ended, label, bytes_)
        stored.append(
            StoredBackup(backup, run, json_values.fields(row.get("annotation")), json_values.flag(row.get("error")))
        )
        sizes = (size, *(1 << bits for bits in range(20, 31)))  # only the names tell it
        size = next((each for each in sizes if Wal(TimelineHistory(1), each).number(segment) == (end - 1) // each), size)
    return Archive(f"{db.get('version')}-{db.get('id')}", identifier, tuple(stored), size)


def read_inventory(ask: AskPgBackRest, archive: Archive, known: ListingCache | None = None) -> Inventory:
    """Begins a reading of the archive's WAL. Raises ServerError."""
    return Inventory(ask, archive.path, archive.segment_size, {} if known is None else known)


def read_history(ask: AskPgBackRest, archive: Archive, name: str) -> TimelineHistory:
    """Reads a history file, such as 00000002.history. Raises ServerError."""
    lines = ask([SHORT_IO_TIMEOUT, "repo-get", f"{archive.path}/{name}"], ANSWER_WITHIN)
    return timelines.parse(int(name[:8], 16), "\n".join(lines))


class Contents(NamedTuple):
    """An archive with its files, and what can be restored from it on the way to the timeline of `line`."""

    archive: Archive
    names: Collection[str]
    """The history files, and the last segment of each timeline."""
    history: TimelineHistory
    restorable: Continuity
    times: Mapping[str, float]
    """When the last segment of each restorable period was archived."""
    unconfirmed: Collection[Backup] = ()
    """Earlier backups whose WAL was not all listed, so that it may have holes."""

    def latest_target(self, period: RestorablePeriod) -> float:
        return max(period.backups[-1].ended, self.times[period.last])

    def start_lsn_of(self, segment: str) -> int:
        """The LSN at which a segment begins."""
        return Wal(self.history, self.archive.segment_size).number(segment) * self.archive.segment_size


def read_restorable(
    inventory: Inventory,
    archive: Archive,
    line: TimelineHistory,
    archived: str = "",
    *,
    to: float = math.inf,
    label: str | None = None,
) -> Contents:
    """Reads as much of the archive as a restore needs: from the last backup, or that of `label`, until `to`.

    The end of the WAL and the last holes are never taken from earlier listings, as more may have arrived since.
    `archived`: see `continuity.check`. Raises ServerError.
    """
    backups = [each.backup for each in archive.stored_backups]
    while True:
        unread = inventory.unread
        files = inventory.files
        found = continuity.check(backups, line, files, archive.segment_size, archived)
        edges = [name for hole in found.holes[-_CONFIRMED_HOLES:] for name in (hole.first, hole.last)]
        edges += [period.last for period in found.periods[-1:]]
        first, last = map(directory_of, _replayed(archive, found, to, label))
        if not inventory.read([*map(directory_of, edges), *(name for name in unread if first <= name <= last)]):
            break
    times = {period.last: inventory.read_time(period.last) for period in found.periods}
    newest_unread = max((name for name in unread if name < first), default="")
    unconfirmed = [each for each in backups if directory_of(archive.first_segment(each)) <= newest_unread]
    return Contents(archive, files.landmarks, line, found, times, unconfirmed)


def _replayed(archive: Archive, found: Continuity, to: float, label: str | None) -> tuple[str, str]:
    """Returns the first segment of such a restore, and one after which it needs none. They are empty if it has no backup."""
    for period in reversed(found.periods):
        if eligible := [each for each in period.backups if each.ended <= to and label in (None, each.label)]:
            later = (archive.first_segment(each) for each in period.backups if archive.stored_backup(each).run.started > to)
            return archive.first_segment(eligible[-1]), next(later, period.last)
    return "", ""
