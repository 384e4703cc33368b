"""Declares the REST operations for backups, repositories and point-in-time recovery, for both the agent and its clients.

The classes are the bodies of requests and answers. In a body, `which` says whether the first or the second repository is
meant. A `Form` is a pair of functions that read a value from JSON and write it.

Each `Operation` lists its method, its path, the access level that it needs, its request and its answer. Several operations
share a path, and `verb` has the fields of the body that tell them apart. `within` is the agent's time limit in seconds.
"""

from datetime import UTC, datetime
from functools import partial
from typing import Annotated, Literal, NamedTuple

from pgctl.backup import repository as repositories
from pgctl.backup.repository import HostCheck, Repository
from pgctl.backup.rules.catalog import Backup, read_backups, write_backup, write_backups
from pgctl.model.features import backups as backup_document
from pgctl.model.features.backups import FULL, INCREMENTAL, RESTORE_TEST, Ordinal, RepositoryState, Run
from pgctl.model.server.outside_links import Links
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.values import json_codec, json_values
from pgctl.model.values.json_codec import Form
from pgctl.rest import bodies
from pgctl.rest.operation import ANY_VALUE, NO_BODY, Document, Level, Operation


def _read_time(value: object) -> datetime:
    moment, error = json_values.timestamp(value)
    if moment is None:
        cause = f": {error}" if error else ""
        raise ValueError(f"should be a timestamp in ISO 8601, with its time zone{cause}")
    return moment.astimezone(UTC)


class Target(NamedTuple):
    """This is a recovery target."""

    to: Annotated[datetime, Form(_read_time, datetime.isoformat)]
    candidate: str = ""
    """In a handover, the member that has recovered to the target and is to become the leader."""
    check: Annotated[str, Form(str)] = ""
    """In a dry run, the name that the client chose for it, and by which it polls."""
    only: bool = False
    """In a recovery, the cluster must keep its data. So the leader refuses it, even if it is the only member."""


class ArchiveCheck(NamedTuple):
    """This is the state of a dry run: its `progress`, or its `error`, or the backup and the WAL that it has read."""

    progress: str | None = None
    error: str | None = None
    detail: str | None = None
    hint: str | None = None
    archive: str | None = None
    backup: Annotated[Backup, Form(partial(json_codec.read_stored, Backup), write_backup)] | None = None
    segments: int | None = None
    backup_verified: bool | None = None


class UsedArchive(NamedTuple):
    """`used` names the archive of the agent's last restore."""

    used: str


class RunRequest(NamedTuple):
    """This requests a backup or a restore test."""

    kind: Annotated[str, Literal[FULL, INCREMENTAL, RESTORE_TEST]] = INCREMENTAL
    which: Ordinal = Ordinal.FIRST


class RunRequested(NamedTuple):
    """`runs` counts the runs so far, so the requested one will have a higher number."""

    runs: int
    which: Ordinal = Ordinal.FIRST
    """The command line of the last release compares this with its request."""


class RepositoryRequest(NamedTuple):
    """This names a repository. In SHARE_KEYS, `to` is the member that lacks its keys."""

    which: Ordinal = Ordinal.FIRST
    to: str = ""


class Proposal(NamedTuple):
    """This has the location, the options and the secrets of a repository that a member is to check or to use."""

    repository: Annotated[Repository, Form(repositories.read, Repository.as_mapping)]
    which: Ordinal = Ordinal.FIRST


class RepositoryListing(NamedTuple):
    """This is a repository's state and its backups. In JSON the fields of `state` are at the top level."""

    state: Annotated[RepositoryState, Form(backup_document.read_repository)]
    backups: tuple[Run, ...] = ()
    which: Ordinal = Ordinal.FIRST
    """The command line of the last release compares this with its request."""


def _read_listing(body: Document) -> RepositoryListing:
    # The fields of `state` are at the top level, so `state` is read from the whole body.
    listing: RepositoryListing = bodies.read(RepositoryListing, {**body, "state": body})
    return listing


def _write_listing(listing: RepositoryListing) -> Document:
    listed = [backup_document.to_mapping(run) for run in listing.backups]
    return {**backup_document.to_mapping(listing.state), "backups": listed, "which": listing.which}


def _read_handover(body: Document) -> FailoverRequest:
    target = bodies.read(Target, body)
    return FailoverRequest(leader=None, candidate=target.candidate, restored_to=target.to.isoformat())


_HANDOVER = Form(_read_handover, lambda request: {"candidate": request.candidate, "to": request.restored_to})
_REPOSITORY_LISTING = Form(_read_listing, _write_listing)
_ARCHIVE_CHECK: Form[ArchiveCheck] = Form(partial(bodies.read, ArchiveCheck), bodies.write_without_defaults)
_BACKUP_LIST = Form(read_backups, write_backups)

# Point-in-time recovery: one member recovers, and then the leader hands the cluster over to it.
CHECK_HANDOVER = Operation(
    "POST", "/recover", Level.ADMINISTER, _HANDOVER, str, verb={"candidate": ANY_VALUE, "dry_run": True}
)
HAND_OVER = Operation("POST", "/recover", Level.ADMINISTER, _HANDOVER, str, verb={"candidate": ANY_VALUE})
RECOVER = Operation("POST", "/recover", Level.ADMINISTER, Target, str, within=150)  # it first reads the archive

# Questions before and after a recovery. *Links* are what connects the data to the outside, such as subscriptions.
CHECK_ARCHIVE = Operation(
    "POST",
    "/backups",
    Level.OPERATE,
    Target,
    _ARCHIVE_CHECK,
    within=65,
    verb={"to": ANY_VALUE, "check": ANY_VALUE},
    is_question=True,
)
LIST_FOR_TARGET = Operation(
    "POST", "/backups", Level.OPERATE, Target, _BACKUP_LIST, within=65, verb={"to": ANY_VALUE}, is_question=True
)
LIST_LINKS = Operation("POST", "/backups", Level.OPERATE, NO_BODY, Links, within=65, verb={"links": True}, is_question=True)
NAME_ARCHIVE = Operation(
    "POST", "/backups", Level.OPERATE, NO_BODY, UsedArchive, within=65, verb={"used": True}, is_question=True
)
LIST_BACKUPS = Operation("POST", "/backups", Level.OPERATE, NO_BODY, _BACKUP_LIST, within=65, is_question=True)

# The cluster's own backups. A *run* is a backup or a restore test.
REQUEST_RUN = Operation("POST", "/backup", Level.OPERATE, RunRequest, RunRequested, within=90)
READ_REPOSITORY = Operation(
    "POST", "/backup-check", Level.OPERATE, RepositoryRequest, _REPOSITORY_LISTING, within=90, is_question=True
)

# The steps of `pgctl backup enable`, and SHARE_KEYS, by which a member gets a repository's keys from another one later.
CHECK_REPOSITORY = Operation(
    "POST", "/backup-repository", Level.ADMINISTER, Proposal, HostCheck, within=90, verb={"step": "check"}, is_question=True
)
CREATE_REPOSITORY = Operation(
    "POST", "/backup-repository", Level.ADMINISTER, Proposal, HostCheck, within=90, verb={"step": "create"}
)
INSTALL_KEYS = Operation(
    "POST", "/backup-repository", Level.ADMINISTER, Proposal, HostCheck, within=90, verb={"step": "install"}
)
SHARE_KEYS = Operation(
    "POST", "/backup-repository", Level.ADMINISTER, RepositoryRequest, HostCheck, within=90, verb={"step": "share"}
)
