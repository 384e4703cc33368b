"""Answers the requests of `pgctl backup`, and those of members that lack the repository's keys.

Secrets travel only in the body of a request. A member takes them only if the DCS names their hash, so an API without
accounts cannot be told to send the cluster's data elsewhere.
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pgctl.agent.api.validation.request import AcceptedCommand, ChangeRequest, Refused, accepted, body_of, cluster_of
from pgctl.agent.shared.command_queue import Command
from pgctl.agent.workers.long_commands import Document, LongCommands
from pgctl.backup import contents, repository, schedule
from pgctl.backup.agent import scheduler
from pgctl.backup.postgresql import pgbackrest, probe
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.backup.repository import HostCheck, Repository
from pgctl.ha.types.view import ReadView, was_read
from pgctl.model import backup as backups
from pgctl.model.backup import FULL, INCREMENTAL, RESTORE_TEST, BackupState
from pgctl.model.values import json_values
from pgctl.postgresql.config import own_file
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import PeerError, RequestRefused, ServerError
from pgctl.rest import schema
from pgctl.rest.client import ApiCall

_WITHIN = 90.0
_STEPS = ("check", "create", "install", "share")
_ARCHIVING = ("archive_mode", "archive_command", "archive_library")


def _require_enabled(change: ChangeRequest) -> None:
    if not repository.in_use(cluster_of(change).settings):
        raise Refused(409, "the cluster takes no backups: run `pgctl backup enable`")


def validate_run(change: ChangeRequest) -> AcceptedCommand:
    kind = body_of(change, required=False).get("kind", INCREMENTAL)
    if kind not in (FULL, INCREMENTAL, RESTORE_TEST):
        raise Refused(400, f"kind should be {FULL}, {INCREMENTAL} or {RESTORE_TEST}")
    _require_enabled(change)
    if kind == RESTORE_TEST and cluster_of(change).backup.last_backup is None:
        raise Refused(409, "there is no backup yet: run `pgctl backup now`")
    if kind == RESTORE_TEST and not schedule.testers(cluster_of(change)):
        raise Refused(409, "a restore is tested on a standby that streams, and there is none")
    return accepted(change, {"kind": kind}, _WITHIN)


def request_run(runner: LongCommands, command: Command) -> Document:
    """Notes the request in the DCS, where it outlives a failover. The run will have a number after `runs`."""
    kind = str(command.body["kind"])

    def change(state: BackupState) -> BackupState:
        if kind == RESTORE_TEST:
            return state._replace(test_requested=True)
        return state._replace(requested=schedule.stronger(state.requested, kind))

    return {"runs": scheduler.update(runner, change).runs}


def validate_check(change: ChangeRequest) -> AcceptedCommand:
    _require_enabled(change)
    return accepted(change, None, _WITHIN)


def check_now(runner: LongCommands, _command: Command) -> Document:
    """Reads the repository, and answers with the document and the backups."""
    view = scheduler.view_of(runner)
    if not scheduler.is_primary(view):
        raise ServerError("only the primary checks the repository")
    state, archive = scheduler.check(runner, view)
    listed = [backups.to_mapping(each.run) for each in archive.stored] if archive else []
    return {**backups.to_mapping(state), "backups": listed}


def validate_step(change: ChangeRequest) -> AcceptedCommand:
    body = body_of(change, required=True)
    if body.get("step") not in _STEPS:
        raise Refused(400, f"step should be one of {', '.join(_STEPS)}")
    cluster_of(change)
    return accepted(change, body, _WITHIN)


def take_step(runner: LongCommands, command: Command) -> Document:
    """One step of `pgctl backup enable`, or the same for a member that has joined."""
    step, instance, view = command.body["step"], scheduler.instance_of(runner), scheduler.view_of(runner)
    if not was_read(view):
        raise ServerError("this member cannot read the DCS", hint="Try again once `pgctl doctor` finds the DCS healthy.")
    state, _ = runner.services.store.read_backup(budget=scheduler.STORE_WITHIN)
    if step == "share":
        _share(runner, view, state, str(command.body.get("to")))
        return {}
    given = repository.read(command.body.get("repository"))
    if given.digest != (state.configuration if step == "install" else state.proposed):
        raise RequestRefused("the DCS does not name this repository", hint="Another `pgctl backup enable` may be running.")
    if step == "install":
        PgBackRest(instance, given, pgbackrest.directory_of(instance)).write_files()
        return {}
    try:
        with _proposed(instance, given) as tool:
            return (_check(tool, view) if step == "check" else _create(tool, view))._asdict()
    except ServerError as error:
        return HostCheck(str(error), error.hint, isinstance(error, contents.WrongPassphrase))._asdict()


def _share(runner: LongCommands, view: ReadView, state: BackupState, name: str) -> None:
    own, member = pgbackrest.read_own(runner.server.instance), view.cluster.member(name)
    if own is None or own.digest != state.configuration or member is None or not member.api_url:
        raise ServerError("this member does not have the current keys, or does not know that member")
    call = ApiCall(name, member.api_url, "POST", schema.BACKUP_REPOSITORY, {"step": "install", "repository": own._asdict()})
    if (answer := runner.services.client.call(call, budget=scheduler.STORE_WITHIN)).status != 200:
        raise PeerError(f"{name} did not take the keys", detail=answer.text)


@contextmanager
def _proposed(instance: Instance, given: Repository) -> Iterator[PgBackRest]:
    """pgBackRest with files that replace none of those in use."""
    tool = PgBackRest(instance, given, pgbackrest.directory_of(instance) / "proposed")
    try:
        tool.write_files()
        yield tool
    finally:
        shutil.rmtree(tool.directory, ignore_errors=True)


def _check(tool: PgBackRest, view: ReadView) -> HostCheck:
    """Reads and writes the repository. The leader goes first, and leaves a mark by which the others know it for the same."""
    instance, given, own = tool.instance, tool.repository, view.server.system_identifier or ""
    tool.check_program(view.server.version // 10000)
    if not given.is_bucket and not Path(given.location).is_dir():
        hint = "Mount the same directory on every member, for the user who runs PostgreSQL."
        raise ServerError(f"there is no directory {given.location}", hint=hint)
    if not given.is_bucket and Path(given.location).resolve().is_relative_to(instance.data_dir.resolve()):
        raise ServerError(f"{given.location} is inside the data directory")
    _require_unpinned(instance)
    archives = contents.read_archives(tool.ask)
    if view.leads and archives and not schedule.takes_over(view.cluster, archives[-1].identifier, own):
        raise contents.foreign(f"its system identifier is {archives[-1].identifier}, and {own} here")
    mark = probe.PREFIX + given.digest[:12]
    if not view.leads and mark not in probe.read(tool):
        hint = "All members need the same repository: a bucket, or a directory that each of them mounts."
        raise ServerError(f"{given.location} is not the same as on the leader", hint=hint)
    probe.write(tool, mark if view.leads else f"{mark}-{view.me}")
    if not view.server.running:
        return HostCheck()
    archiver = pgbackrest.read_archiver(instance)
    foreign = archiver.mode != "off" and (bool(archiver.library) or repository.is_foreign(archiver.command))
    return HostCheck(foreign_archive=foreign, needs_restart=archiver.mode != "on")


def _require_unpinned(instance: Instance) -> None:
    """Raises ServerError if this member would not use the cluster's parameters for archiving."""
    places = {
        "ALTER SYSTEM": own_file.values(instance.data_dir / "postgresql.auto.conf"),
        "this member's own file": json_values.fields(instance.section.local.get("parameters")),
        **{f"parameters_{role}": values for role, values in instance.options.role_parameters.items()},
    }
    for place, values in places.items():
        for name in _ARCHIVING:
            if name in values and (name != "archive_mode" or str(values[name]).lower() not in ("on", "true")):
                hint = "Remove it there and run `pgctl reload`: it would override the cluster's setting."
                raise ServerError(f"{name} is set by {place}", hint=hint)


def _create(tool: PgBackRest, view: ReadView) -> HostCheck:
    """Creates the stanza, on the primary. Nothing else does, as an empty directory may be a mount point without its disk."""
    for name in probe.read(tool):
        probe.remove(tool, name)
    if not contents.read_archives(tool.ask):
        tool.change_stanza("stanza-create")
    scheduler.own_archive(tool, view.cluster, view.server.system_identifier or "", view.server.version // 10000)
    return HostCheck()
