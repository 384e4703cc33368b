"""Asks pgBackRest what a repository holds, and turns its output into values and its errors into plain messages.

A repository has one *archive* for each major version of the cluster's data: base backups, and the WAL that goes with them.
The caller supplies `ask`, the function that runs pgBackRest. The exit status of `pgbackrest info` proves nothing: it is 0
even if the storage server is unreachable, or the passphrase is wrong.
"""

import math
import re
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from pgctl.backup import continuity, kinds
from pgctl.backup.continuity import Continuity, RestorablePeriod, Wal
from pgctl.backup.inventory import AskPgBackRest, Inventory, ListingCache, list_names
from pgctl.backup.repository import STANZA
from pgctl.backup.rules.catalog import Backup
from pgctl.backup.wal_files import directory_of
from pgctl.model.features import backups
from pgctl.model.features.backups import FULL, INCREMENTAL, Run
from pgctl.model.values import json_values
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.primitives import quoting
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import is_in_future

SHORT_IO_TIMEOUT = "--io-timeout=3"
"""By default pgBackRest takes four minutes to give up on a server."""
ANSWER_WITHIN = 20.0
_HOLES_TO_CONFIRM = 8
"""So many of the newest holes are listed again before they are reported."""
_STATUS_UNREADABLE = 99
"""The status code in the output of `info` for a repository that cannot be read."""
_SEGMENT_SIZES = tuple(1 << bits for bits in range(20, 31))
"""The possible sizes of a WAL segment, from 1 MB to 1 GB."""
_ERROR_PREFIX = r"ERROR: \[\d+\]: |\[\w+Error\] "
"""Matches `ERROR: [039]: ` and `[FileMissingError] `."""
_WRONG_PASSPHRASE_PATTERN = "unable to load info file.*(Format|Crypto|Checksum)Error"
"""Matches what pgBackRest prints if the passphrase is wrong."""
_DAMAGED_BACKUP_PATTERN = "unable to flush|cipher header|zst error|actual checksum|unexpected eof|missing file .*/backup/"
"""Matches what pgBackRest prints if a file of a backup is cut short, corrupt or missing."""
_CAUSES = (
    (_WRONG_PASSPHRASE_PATTERN, "the passphrase is wrong", ""),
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
    (_DAMAGED_BACKUP_PATTERN, "the backup is damaged", "Use another one."),
    ("(?i)permission denied", "the repository may not be written",
     "Give it to the user who runs PostgreSQL, on every host, or to the user in its URL."),
)  # fmt: skip
"""Each row has a pattern in pgBackRest's output, our message, and the hint. The first row that matches counts."""


class WrongPassphrase(ServerError):
    """The repository has backups, and they cannot be decrypted."""


def error_from_output(lines: Sequence[str]) -> ServerError:
    """Returns the error that explains the output of a failed pgBackRest.

    For a wrong passphrase the output is not quoted, because it contains undecrypted bytes.
    """
    error_start = next((index for index, line in enumerate(lines) if "ERROR: [" in line), max(0, len(lines) - 1))
    text = "\n".join(lines[error_start:])
    detail = re.sub(_ERROR_PREFIX, "", quoting.failure_summary(lines))
    if later_backup := re.search(r"is not later than latest backup label '(\d{8}-\d{6}F[\w-]*)", text):
        return _later_backup_error(later_backup[1])
    for pattern, message, hint in _CAUSES:
        if re.search(pattern, text, re.DOTALL):
            return (
                WrongPassphrase(message)
                if pattern == _WRONG_PASSPHRASE_PATTERN
                else ServerError(message, detail=detail, hint=hint)
            )
    return ServerError("pgBackRest failed", detail=detail or "it was ended, and gave no reason")


def _later_backup_error(label: str) -> ServerError:
    """Returns the error for a backup from the future. The advice is in the detail, because a run stores no hint."""
    full_label = label.partition("_")[0]
    return ServerError(
        f"pgBackRest takes no backup before the date of the backup {label}",
        detail="if this host's clock or time zone is wrong, set it. Otherwise wait for that date, or name another path "
        f"with `pgctl backup enable`, or give that backup up: delete backup/{STANZA}/{full_label}* and "
        f"backup/{STANZA}/backup.history/{label[:4]}/{full_label}* in the repository",
    )


class StoredBackup(NamedTuple):
    """This is one backup in the repository."""

    backup: Backup
    """What a recovery needs to know: the timeline and the LSNs."""
    run: Run
    """What is shown to people: the kind, the times and the size."""
    annotations: Mapping[str, object]
    has_checksum_errors: bool = False
    is_block_incremental: bool = False
    has_unsafe_blocks: bool = False
    """A pgBackRest before `SAFE_BLOCK_INCREMENTS` has written it, or a backup that it needs, with block increments."""


class Archive(NamedTuple):
    """This is the part of a repository for the data of one major version."""

    name: str
    """The name of its directory, such as 15-1."""
    identifier: str
    """The system identifier of the data."""
    stored_backups: tuple[StoredBackup, ...]
    """Oldest first."""
    segment_size: int = continuity.SEGMENT_SIZE

    @property
    def major(self) -> int:
        return json_values.number(self.name.partition("-")[0])

    @property
    def path(self) -> str:
        return f"archive/{STANZA}/{self.name}"

    def stored_backup(self, backup: Backup) -> StoredBackup:
        return next(stored for stored in self.stored_backups if stored.backup == backup)

    def first_segment(self, backup: Backup) -> str:
        """Returns the segment in which the backup began."""
        wal = Wal(TimelineHistory(backup.timeline), self.segment_size)
        return wal.name(wal.needed_by(backup)[0])


def read_archives(ask: AskPgBackRest) -> tuple[Archive, ...]:
    """Returns the repository's archives, the current one last. A new repository has none. Raises ServerError."""
    lines = ask([SHORT_IO_TIMEOUT, "--output=json", "info"], ANSWER_WITHIN)
    if re.search(
        _WRONG_PASSPHRASE_PATTERN, "".join(lines), re.DOTALL
    ):  # it quotes the undecrypted bytes, so this may be no JSON
        raise WrongPassphrase("the passphrase is wrong")
    # The JSON is one line among log lines: a list with an item for each stanza.
    stanzas = next((value for line in lines if isinstance(value := json_values.load(line), list)), None)
    if stanzas is None:
        raise error_from_output(lines)
    archives: list[Archive] = []
    for stanza in json_values.rows(stanzas):
        _require_readable(stanza)
        if stanza.get("name") != STANZA:
            raise foreign_repository_error(f"it has the stanza {stanza.get('name')}")
        archives = [_parse_archive(db, json_values.rows(stanza.get("backup"))) for db in json_values.rows(stanza.get("db"))]
    return tuple(archives)


def _require_readable(stanza: Mapping[str, object]) -> None:
    """Raises ServerError if this stanza in the output of `info` reports a repository that cannot be read."""
    for repo in json_values.rows(stanza.get("repo")):
        status = json_values.fields(repo.get("status"))
        if status.get("code") == _STATUS_UNREADABLE:
            # The message begins with the type of the error, such as `[FileOpenError]`. It is rewritten as a log line.
            without_first_word = re.sub(r"^[^ ]* ", "", str(status.get("message")))
            raise error_from_output([f"ERROR: [099]: {without_first_word}"])


def without_deleted(ask: AskPgBackRest, archive: Archive) -> Archive:
    """Returns the archive without the backups whose directory is gone, or whose full backup is gone. Raises ServerError.

    pgBackRest keeps listing a deleted backup until it takes the next one.
    """
    directories = list_names(ask, f"backup/{STANZA}")

    def exists(label: str) -> bool:
        full_label = label.partition("_")[0]  # the label of an incremental backup begins with that of its full one
        return label in directories and full_label in directories

    existing = tuple(stored for stored in archive.stored_backups if exists(stored.backup.label))
    return archive._replace(stored_backups=existing)


def foreign_repository_error(evidence: str) -> ServerError:
    hint = "Name a path of its own for each cluster. To restore that one on a new host: `pgctl setup --from-backup`."
    return ServerError("the repository belongs to another cluster", detail=evidence, hint=hint)


def _parse_archive(db: Mapping[str, object], backup_rows: Sequence[Mapping[str, object]]) -> Archive:
    """Returns the archive for one `db` entry in the output of `info`. `backup_rows` are the backups of all archives."""
    identifier = str(db.get("system-id"))
    with_blocks = block_incremental_labels(backup_rows)
    unsafe = _unsafe_labels(backup_rows, with_blocks)
    stored_backups = []
    segment_size = continuity.SEGMENT_SIZE
    for row in backup_rows:
        last_segment = json_values.fields(row.get("archive")).get("stop")
        if json_values.fields(row.get("database")).get("id") != db.get("id") or not last_segment:
            continue
        stored = _parse_backup(row, str(last_segment), identifier, with_blocks)
        stored_backups.append(stored._replace(has_unsafe_blocks=stored.backup.label in unsafe))
        segment_size = _infer_segment_size(str(last_segment), stored.backup.end_lsn, segment_size)
    return Archive(f"{db.get('version')}-{db.get('id')}", identifier, tuple(stored_backups), segment_size)


def block_incremental_labels(backup_rows: Sequence[Mapping[str, object]]) -> set[str]:
    """Returns the backups in the output of `info` whose restore reads block increments. It lists the oldest first.

    One that was taken after repo-block was turned off has no `size-map`, and still refers to the files of earlier ones.
    """
    labels: set[str] = set()
    for row in backup_rows:
        sizes = json_values.fields(json_values.fields(row.get("info")).get("repository"))
        if "size-map" in sizes or labels.intersection(json_values.texts(row.get("reference"))):
            labels.add(str(row.get("label")))
    return labels


def _unsafe_labels(backup_rows: Sequence[Mapping[str, object]], with_blocks: Collection[str]) -> set[str]:
    """Returns those of the backups `with_blocks` that too early a pgBackRest has taken, or that refer to such a one."""
    labels: set[str] = set()
    for row in backup_rows:
        version = json_values.text(json_values.fields(row.get("backrest")).get("version"))
        is_too_early = version is not None and backups.is_older(version, kinds.SAFE_BLOCK_INCREMENTS)
        if (is_too_early and row.get("label") in with_blocks) or labels.intersection(
            json_values.texts(row.get("reference"))
        ):
            labels.add(str(row.get("label")))
    return labels


def _parse_backup(
    row: Mapping[str, object], last_segment: str, identifier: str, with_blocks: Collection[str]
) -> StoredBackup:
    label = str(row.get("label"))
    size = json_values.number(json_values.fields(row.get("info")).get("size"))
    lsn = json_values.fields(row.get("lsn"))
    timestamp = json_values.fields(row.get("timestamp"))
    start_lsn = lsns.parse(str(lsn.get("start")))
    end_lsn = lsns.parse(str(lsn.get("stop")))
    started = json_values.number(timestamp.get("start"))
    ended = json_values.number(timestamp.get("stop"))
    backup = Backup(
        label=label,
        ended=ended + 1,  # pgBackRest reports whole seconds
        timeline=int(last_segment[:8], 16),
        end_lsn=end_lsn,
        size=size,
        identifier=identifier,
        start_lsn=start_lsn,
    )
    kind = FULL if row.get("type") == "full" else INCREMENTAL
    return StoredBackup(
        backup=backup,
        run=Run(kind, started=started, ended=ended, label=label, size=size),
        annotations=json_values.fields(row.get("annotation")),
        has_checksum_errors=json_values.flag(row.get("error")),
        is_block_incremental=label in with_blocks,
    )


def _infer_segment_size(last_segment: str, end_lsn: int, assumed_size: int) -> int:
    """Returns the segment size with which a backup's `end_lsn` lies in its `last_segment`. pgBackRest does not report it."""
    for size in (assumed_size, *_SEGMENT_SIZES):
        if Wal(TimelineHistory(1), size).number(last_segment) == (end_lsn - 1) // size:
            return size
    return assumed_size


def read_inventory(ask: AskPgBackRest, archive: Archive, cache: ListingCache | None = None) -> Inventory:
    """Returns a new inventory of the archive's WAL, which reuses the listings in `cache`. Raises ServerError."""
    return Inventory(ask, archive.path, archive.segment_size, {} if cache is None else cache)


def read_history(ask: AskPgBackRest, archive: Archive, name: str) -> TimelineHistory:
    """Reads a history file, such as 00000002.history. Raises ServerError."""
    lines = ask([SHORT_IO_TIMEOUT, "repo-get", f"{archive.path}/{name}"], ANSWER_WITHIN)
    return timelines.parse(int(name[:8], 16), "\n".join(lines))


class Contents(NamedTuple):
    """This is an archive, with what can be restored from it along one timeline history."""

    archive: Archive
    landmarks: Collection[str]
    """The names of the history files, and of the last segment of each timeline."""
    history: TimelineHistory
    restorable: Continuity
    archived_at: Mapping[str, float]
    """When the last segment of each restorable period was archived, by its name. `period_end` may put an earlier time."""
    unconfirmed: Collection[Backup] = ()
    """Earlier backups whose WAL was not all listed, so that it may have holes."""

    def latest_target(self, period: RestorablePeriod, now: float = math.inf) -> float:
        """Returns the time at which a restorable period ends. Dates in the future count only if there are no others."""
        dates = [*(backup.ended for backup in period.backups), self.archived_at[period.last]]
        return max(dates, key=lambda date: (not is_in_future(date, now), date))

    def start_lsn_of(self, segment: str) -> int:
        """Returns the LSN at which a segment begins."""
        return Wal(self.history, self.archive.segment_size).number(segment) * self.archive.segment_size


def read_restorable(
    inventory: Inventory,
    archive: Archive,
    history: TimelineHistory,
    last_archived: str = "",
    *,
    to: float = math.inf,
    label: str | None = None,
) -> Contents:
    """Finds out what can be restored, and lists only the WAL directories that one restore needs. Raises ServerError.

    That restore begins with the last backup before the time `to`, or with the backup `label`. The end of the WAL and the
    newest holes are never taken from cached listings, as more segments may have arrived since. Each listing may reveal a
    hole, which changes what must be listed, so this repeats until nothing is left to list.

    `last_archived` is a segment that the server is known to have archived. It reveals a hole at the very end of the WAL.
    """
    backups = [stored.backup for stored in archive.stored_backups]
    while True:
        # A directory that was never listed is unread, and `files` assumes that it is complete.
        unread = inventory.unread
        files = inventory.files
        restorable = continuity.check(backups, history, files, archive.segment_size, last_archived)
        to_confirm = _segments_to_confirm(restorable)
        first_directory, last_directory = map(directory_of, _segments_to_replay(archive, restorable, to, label))
        unread_to_replay = [name for name in unread if first_directory <= name <= last_directory]
        has_listed_more = inventory.read([*map(directory_of, to_confirm), *unread_to_replay])
        if not has_listed_more:
            break
    # A backup that begins in or before this directory is unconfirmed, because some of the WAL after it was never listed.
    newest_unread = max((name for name in unread if name < first_directory), default="")
    return Contents(
        archive=archive,
        landmarks=files.landmarks,
        history=history,
        restorable=restorable,
        archived_at={period.last: inventory.read_time(period.last) for period in restorable.periods},
        unconfirmed=[backup for backup in backups if directory_of(archive.first_segment(backup)) <= newest_unread],
    )


def _segments_to_confirm(restorable: Continuity) -> list[str]:
    """Returns the segments whose directories need a fresh listing: both ends of the newest holes, and the end of the WAL."""
    segments = []
    for hole in restorable.holes[-_HOLES_TO_CONFIRM:]:
        segments += [hole.first, hole.last]
    if restorable.periods:
        segments.append(restorable.periods[-1].last)
    return segments


def _segments_to_replay(archive: Archive, restorable: Continuity, to: float, label: str | None) -> tuple[str, str]:
    """Returns the first segment that a restore until `to` needs, and a segment after which it needs none.

    Both are empty if there is no suitable backup.
    """
    for period in reversed(restorable.periods):
        if eligible := [backup for backup in period.backups if backup.ended <= to and label in (None, backup.label)]:
            starts_of_later_backups = (
                archive.first_segment(backup) for backup in period.backups if archive.stored_backup(backup).run.started > to
            )
            return archive.first_segment(eligible[-1]), next(starts_of_later_backups, period.last)
    return "", ""
