"""What an agent can be asked about backups, repositories and point-in-time recovery."""

from datetime import UTC, datetime
from functools import partial
from typing import Annotated, Literal, NamedTuple

from pgctl.backup import repository as repositories
from pgctl.backup.repository import HostCheck, Repository
from pgctl.backup.rules.catalog import Backup, read_backups, write_backups
from pgctl.model.features import backups as backup_document
from pgctl.model.features.backups import FULL, INCREMENTAL, RESTORE_TEST, Ordinal, RepositoryState, Run
from pgctl.model.server.outside_links import Links
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.values import json_values
from pgctl.model.values.json_codec import Form
from pgctl.rest import bodies
from pgctl.rest.operation import ANY_VALUE, NO_BODY, Document, Level, Operation


def _read_time(value: object) -> datetime:
    moment, error = json_values.timestamp(value)
    if moment is None:
        raise ValueError(f"should be a timestamp in ISO 8601, with its time zone{f': {error}' if error else ''}")
    return moment.astimezone(UTC)


class Target(NamedTuple):
    """A recovery target. `candidate` is the member that has reached it, and `check` the client's name for a dry run."""

    to: Annotated[datetime, Form(_read_time, datetime.isoformat)]
    candidate: str = ""
    check: Annotated[str, Form(str)] = ""


class ArchiveCheck(NamedTuple):
    """A dry run's `progress`, its `error`, or what it has read. An agent that is too old lists its `backups` instead."""

    progress: str | None = None
    error: str | None = None
    detail: str | None = None
    hint: str | None = None
    archive: str | None = None
    backup: Backup | None = None
    segments: int | None = None
    backup_verified: bool | None = None
    backups: object = None


class UsedArchive(NamedTuple):
    used: str


class RunRequest(NamedTuple):
    kind: Annotated[str, Literal[FULL, INCREMENTAL, RESTORE_TEST]] = INCREMENTAL
    which: Ordinal = Ordinal.FIRST


class RunRequested(NamedTuple):
    """The run will have a number after `runs`."""

    runs: int
    which: Ordinal = Ordinal.FIRST


class RepositoryRequest(NamedTuple):
    """`to` is the member that lacks the keys."""

    which: Ordinal = Ordinal.FIRST
    to: str = ""


class Proposal(NamedTuple):
    repository: Annotated[Repository, Form(repositories.read, Repository.as_mapping)]
    which: Ordinal = Ordinal.FIRST


class RepositoryListing(NamedTuple):
    """In JSON the fields of `state` stand beside the others."""

    state: Annotated[RepositoryState, Form(backup_document.read_repository)]
    backups: tuple[Run, ...] = ()
    which: Ordinal = Ordinal.FIRST


def _write_contents(contents: RepositoryListing) -> Document:
    listed = [backup_document.to_mapping(run) for run in contents.backups]
    return {**backup_document.to_mapping(contents.state), "backups": listed, "which": contents.which}


def _read_handover(body: Document) -> FailoverRequest:
    target = bodies.read(Target, body)
    return FailoverRequest(None, target.candidate, restored_to=target.to.isoformat())


_HANDOVER = Form(_read_handover, lambda request: {"candidate": request.candidate, "to": request.restored_to})
_CONTENTS = Form(lambda body: bodies.read(RepositoryListing, {**body, "state": body}), _write_contents)
_CHECKED: Form[ArchiveCheck] = Form(partial(bodies.read, ArchiveCheck), bodies.write_without_defaults)
_LIST = Form(read_backups, write_backups)

CHECK_HANDOVER = Operation(
    "POST", "/recover", Level.ADMINISTER, _HANDOVER, str, verb={"candidate": ANY_VALUE, "dry_run": True}
)
HAND_OVER = Operation("POST", "/recover", Level.ADMINISTER, _HANDOVER, str, verb={"candidate": ANY_VALUE})
RECOVER = Operation("POST", "/recover", Level.ADMINISTER, Target, str, 150)  # the archive is asked for backups and WAL
CHECK_ARCHIVE = Operation("POST", "/backups", Level.OPERATE, Target, _CHECKED, 65, {"to": ANY_VALUE, "check": ANY_VALUE})
LIST_FOR_TARGET = Operation("POST", "/backups", Level.OPERATE, Target, _LIST, 65, {"to": ANY_VALUE})
LIST_LINKS = Operation(
    "POST", "/backups", Level.OPERATE, NO_BODY, bodies.form_requiring("active", Links), 65, {"links": True}
)
NAME_ARCHIVE = Operation("POST", "/backups", Level.OPERATE, NO_BODY, UsedArchive, 65, {"used": True})
LIST_BACKUPS = Operation("POST", "/backups", Level.OPERATE, NO_BODY, _LIST, 65)
REQUEST_RUN = Operation("POST", "/backup", Level.OPERATE, RunRequest, RunRequested, 90)
READ_REPOSITORY = Operation("POST", "/backup-check", Level.OPERATE, RepositoryRequest, _CONTENTS, 90)
CHECK_REPOSITORY = Operation("POST", "/backup-repository", Level.ADMINISTER, Proposal, HostCheck, 90, {"step": "check"})
CREATE_REPOSITORY = Operation("POST", "/backup-repository", Level.ADMINISTER, Proposal, HostCheck, 90, {"step": "create"})
INSTALL_KEYS = Operation("POST", "/backup-repository", Level.ADMINISTER, Proposal, HostCheck, 90, {"step": "install"})
SHARE_KEYS = Operation("POST", "/backup-repository", Level.ADMINISTER, RepositoryRequest, HostCheck, 90, {"step": "share"})
