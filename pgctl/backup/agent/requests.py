"""Answers the requests of `pgctl backup`, and those of members that lack a repository's keys.

The *keys* are the repository's options and secrets. They travel only in the body of a request. A member accepts them only if
the DCS has their digest, so an API without accounts cannot be told to send the cluster's data elsewhere.
"""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from pgctl.agent.api.validation.request import cluster_of
from pgctl.agent.shared.command_queue import Command, Refused
from pgctl.agent.shared.handlers import ChangeRequest
from pgctl.agent.shared.services import SharedServices
from pgctl.backup import contents, kinds, operations, repository, schedule
from pgctl.backup.agent import history_record, repository_checks
from pgctl.backup.agent.repository_handle import STORE_WITHIN, RepositoryHandle, is_primary
from pgctl.backup.operations import Proposal, RepositoryListing, RepositoryRequest, RunRequest, RunRequested
from pgctl.backup.postgresql import pgbackrest, probe
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.backup.repository import HostCheck, Repository
from pgctl.ha.types.view import ReadView, was_read
from pgctl.model.features.backups import RESTORE_TEST, Ordinal, RepositoryState
from pgctl.model.values import json_values
from pgctl.postgresql.config import own_file
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import RequestRefused, ServerError

_ARCHIVING_PARAMETERS = ("archive_mode", "archive_command", "archive_library")


def require_enabled(change: ChangeRequest[RunRequest] | ChangeRequest[RepositoryRequest]) -> None:
    settings = cluster_of(change).settings
    if not repository.location_in_use(settings):
        raise Refused(409, "the cluster takes no backups: run `pgctl backup enable`")
    if not repository.location_in_use(settings, change.body.which):
        raise Refused(409, "the cluster has no second repository: run `pgctl backup enable --second`")


def check_run(change: ChangeRequest[RunRequest]) -> None:
    kind, ordinal = change.body
    require_enabled(change)
    if kind == RESTORE_TEST and cluster_of(change).backup.of(ordinal).last_backup is None:
        raise Refused(409, "there is no backup yet: run `pgctl backup now`")
    if kind == RESTORE_TEST and not schedule.restore_testers(cluster_of(change)):
        raise Refused(409, "a restore is tested on a standby that streams, and there is none")


def request_run(services: SharedServices, command: Command[RunRequest]) -> RunRequested:
    """Notes the request in the DCS, where it outlives a failover."""
    kind, ordinal = command.body

    def change(state: RepositoryState) -> RepositoryState:
        if kind == RESTORE_TEST:
            return state._replace(test_requested=True)
        return state._replace(requested=schedule.strongest_kind(state.requested, kind))

    return RunRequested(RepositoryHandle(services, ordinal).update(change).runs, ordinal)


def read_repository(services: SharedServices, command: Command[RepositoryRequest]) -> RepositoryListing:
    """Checks the repository now, and answers with its state and its backups."""
    handle = RepositoryHandle(services, command.body.which)
    view = handle.view()
    if not is_primary(view):
        raise ServerError("only the primary checks the repository")
    state, archive = repository_checks.check(handle, view)
    return RepositoryListing(
        state, tuple(stored.run for stored in archive.stored_backups) if archive else (), handle.ordinal
    )


def try_proposal(
    step: Callable[[PgBackRest, ReadView, RepositoryState], HostCheck], services: SharedServices, command: Command[Proposal]
) -> HostCheck:
    """Runs one step of `pgctl backup enable` on a repository that is not in use yet. A failure is part of the answer."""
    proposed = command.body.repository
    handle, view, state = _read_state(services, command.body.which)
    _require_digest(proposed, state.proposed)
    try:
        _require_no_overlap(handle, view, proposed)
        with _temporary_tool(handle.instance(), proposed) as tool:
            return step(tool, view, state)
    except ServerError as error:
        return HostCheck(error=str(error), hint=error.hint, locked=isinstance(error, contents.WrongPassphrase))


def install_keys(services: SharedServices, command: Command[Proposal]) -> HostCheck:
    """Writes the keys in the request to this member's files."""
    handle, _, state = _read_state(services, command.body.which)
    _require_digest(command.body.repository, state.configuration)
    instance = handle.instance()
    PgBackRest(instance, command.body.repository, pgbackrest.directory_of(instance, handle.ordinal)).write_files()
    return HostCheck()


def share_keys(services: SharedServices, command: Command[RepositoryRequest]) -> HostCheck:
    """Sends this member's keys to the member that the request names, which may be in the paired cluster."""
    ordinal, name = command.body
    _, view, state = _read_state(services, ordinal)
    keys = pgbackrest.read_keys(services.server.instance, ordinal)
    member = view.cluster.member_of_pair(name)
    if keys is None or keys.digest != state.configuration or member is None or not member.api_url:
        raise ServerError("this member does not have the current keys, or does not know that member")
    failure_message = f"{name} did not take the keys"
    return services.client.ask(
        member, operations.INSTALL_KEYS, Proposal(keys, ordinal), budget=STORE_WITHIN, otherwise=failure_message
    )


def _read_state(services: SharedServices, ordinal: Ordinal) -> tuple[RepositoryHandle, ReadView, RepositoryState]:
    """Reads the repository's state from the DCS, because the last view may predate a digest that was just written."""
    handle = RepositoryHandle(services, ordinal)
    view = handle.view()
    if not was_read(view):
        raise ServerError("this member cannot read the DCS", hint="Try again once `pgctl doctor` finds the DCS healthy.")
    backup_state, _revision = services.store.read_backup(budget=STORE_WITHIN)
    return handle, view, backup_state.of(ordinal)


def _require_digest(proposed: Repository, digest: str) -> None:
    if proposed.digest != digest:
        raise RequestRefused("the DCS does not name this repository", hint="Another `pgctl backup enable` may be running.")


def _require_no_overlap(handle: RepositoryHandle, view: ReadView, proposed: Repository) -> None:
    """Raises ServerError if the cluster's other repository is at the same place. Each would expire the other's backups."""

    def resolved(candidate: Repository) -> Repository:
        return candidate._replace(location=os.path.realpath(candidate.location)) if candidate.is_directory else candidate

    for ordinal in repository.configured_locations(view.settings.postgresql).keys() - {handle.ordinal}:
        other = pgbackrest.read_keys(handle.services.server.instance, ordinal)
        if other is not None and other.parts.kind is proposed.parts.kind and resolved(proposed).overlaps(resolved(other)):
            raise ServerError(f"the {ordinal} repository is there already", hint="Name a place that does not fail with it.")


@contextmanager
def _temporary_tool(instance: Instance, proposed: Repository) -> Iterator[PgBackRest]:
    """Yields pgBackRest with a temporary configuration, which leaves the one in use alone."""
    tool = PgBackRest(instance, proposed, pgbackrest.directory_of(instance) / "proposed")
    try:
        tool.write_files()
        yield tool
    finally:
        shutil.rmtree(tool.directory, ignore_errors=True)


def check_host(tool: PgBackRest, view: ReadView, state: RepositoryState) -> HostCheck:
    """Checks that this member can read and write the repository, and reports the state of its archiver.

    Raises ServerError if the member cannot use the repository.
    """
    identifier = view.server.system_identifier or ""
    if (why := tool.why_blocks_are_unsafe()) is not None:
        raise ServerError(why, hint=f"Install {kinds.SAFE_BLOCK_INCREMENTS} or later, or leave out --option repo-block=y.")
    tool.check_program(view.server.version // 10000)
    tool.check_options()
    if tool.repository.is_directory:
        _require_usable_directory(tool.repository.location, tool.instance.data_dir)
    _require_no_override(tool.instance)
    archives = contents.read_archives(tool.ask)
    if view.leads and archives and not schedule.is_repository_of_cluster(view.cluster, archives[-1].identifier, identifier):
        raise contents.foreign_repository_error(f"its system identifier is {archives[-1].identifier}, and {identifier} here")
    _prove_shared_and_writable(tool, view)
    # The repository is usable. A stopped server has no archiver to report on.
    if not view.server.running:
        return HostCheck()
    archiver = pgbackrest.read_archiver(tool.instance)
    has_foreign_archive = archiver.mode != "off" and (
        bool(archiver.library) or repository.archives_elsewhere(archiver.command)
    )
    holds_our_data = bool(archives) and archives[-1].identifier == identifier
    other_owner = None
    if view.leads and holds_our_data and view.server.history is not None:
        other_owner = history_record.describe_other_owner(tool, archives[-1], view.cluster, state, view.server.history)
    own_keys = filter(None, (pgbackrest.read_keys(tool.instance, ordinal) for ordinal in Ordinal))
    # Each proposal has a salt of its own.
    has_keys = any(
        keys.digest == state.configuration == tool.repository._replace(salt=keys.salt).digest for keys in own_keys
    )
    return HostCheck(
        foreign_archive=has_foreign_archive,
        needs_restart=archiver.mode != "on",
        other_history=other_owner or "",
        is_in_use=has_keys and holds_our_data,
    )


def _require_usable_directory(location: str, data_dir: Path) -> None:
    """Raises ServerError unless the repository's directory exists, and lies outside the data directory."""
    if not Path(location).is_dir():
        hint = "Mount the same directory on every member, for the user who runs PostgreSQL."
        raise ServerError(f"there is no directory {location}", hint=hint)
    if Path(location).resolve().is_relative_to(data_dir.resolve()):
        raise ServerError(f"{location} is inside the data directory")


def _prove_shared_and_writable(tool: PgBackRest, view: ReadView) -> None:
    """Raises ServerError unless this member reaches the same repository as the leader, and can write to it.

    The leader is checked first, and writes an empty file or stanza there, the *mark*. The other members must see that mark.
    Each then writes a mark of its own.
    """
    leader_mark = probe.PREFIX + tool.repository.digest[:12]
    if not view.leads and leader_mark not in probe.list_marks(tool):
        hint = "All members need the same repository: a bucket, or a directory that each of them mounts."
        raise ServerError(f"{tool.repository.location} is not the same as on the leader", hint=hint)
    probe.write_mark(tool, leader_mark if view.leads else f"{leader_mark}-{view.me}")


def _require_no_override(instance: Instance) -> None:
    """Raises ServerError if this member would not use the cluster's parameters for archiving."""
    parameters_by_origin = {
        "ALTER SYSTEM": own_file.values(instance.data_dir / "postgresql.auto.conf"),
        "this member's own file": json_values.fields(instance.section.local.get("parameters")),
        **{f"parameters_{role}": values for role, values in instance.options.role_parameters.items()},
    }
    for origin, values in parameters_by_origin.items():
        for name in _ARCHIVING_PARAMETERS:
            is_harmless = name == "archive_mode" and str(values.get(name)).lower() in ("on", "true")
            if name in values and not is_harmless:
                hint = "Remove it there and run `pgctl reload`: it would override the cluster's setting."
                raise ServerError(f"{name} is set by {origin}", hint=hint)


def create_stanza(tool: PgBackRest, view: ReadView, _state: RepositoryState) -> HostCheck:
    """Creates the stanza, on the primary. Nothing else does, as an empty directory may be a mount point without its disk."""
    for name in probe.list_marks(tool):
        probe.remove_mark(tool, name)
    if not contents.read_archives(tool.ask):
        tool.change_stanza("stanza-create")
    repository_checks.ensure_current_archive(
        tool, view.cluster, view.server.system_identifier or "", view.server.version // 10000
    )
    return HostCheck()
