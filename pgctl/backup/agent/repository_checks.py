"""Reads a repository now and then, publishes what can be restored from it, and gets its keys for a member without them."""

import logging
import threading
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from pgctl.backup import contents, histories, kinds, operations, ownership, repository, schedule
from pgctl.backup.agent import history_record
from pgctl.backup.agent.forwarder import Forwarder
from pgctl.backup.agent.repository_handle import STORE_WITHIN, RepositoryHandle, is_primary
from pgctl.backup.contents import Archive, Contents
from pgctl.backup.histories import Histories
from pgctl.backup.inventory import list_names
from pgctl.backup.operations import RepositoryRequest
from pgctl.backup.postgresql import archive_holes, forwarding, pgbackrest
from pgctl.backup.postgresql.pgbackrest import Archiver, PgBackRest
from pgctl.ha import superseded
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.features.backups import Ordinal, RepositoryState
from pgctl.model.server.server_state import LastBackup
from pgctl.model.stored.cluster import Cluster
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, ServerError, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.rest.client import ApiCall

log = logging.getLogger(__name__)

_CHECK_EVERY = 300.0
"""Seconds between two checks of the repository, as a rule."""
CHECK_SOON = 30.0
"""Seconds between two checks while something is wrong, or the primary is new."""
_CHECKS_APART = 2.0
"""The least seconds between two checks, however often the symptoms change."""
_NEW_FOR = 120.0
_ARCHIVED_WITHIN = 5.0
"""Seconds after which a waiting segment is a symptom. An archive_command that hangs reports no failure."""
_RELOAD_WITHIN = 5.0
_UPGRADING: defaultdict[Path, threading.Lock] = defaultdict(threading.Lock)
"""A check and a backup may both find the stanza outdated, and pgBackRest would fail for the second."""
BUSY_EVERY = 1.0
"""Seconds between two ticks of a task that has work waiting."""


def check(handle: RepositoryHandle, view: ReadView) -> tuple[RepositoryState, Archive | None]:
    """On the primary: reads the repository, and publishes what it finds. Raises StoreUnreachable, OutcomeUnknown."""
    services = handle.services
    instance = handle.instance()
    line = view.server.history
    assert line is not None
    began = services.clock.wall()
    contents_read: Contents | None = None
    digest = ""
    error = ""
    archived = ""
    expiry = None
    archiver = None
    stalled = None  # of the second repository the forwarder reports that
    on_their_way: Collection[str] = ()
    try:
        if handle.ordinal is Ordinal.FIRST:
            waiting = pgbackrest.read_unarchived_files(instance)
            on_their_way = {*waiting, *archive_holes.pending_segments(instance)}
            stalled = pgbackrest.backlog_error(instance, waiting)
            archiver = pgbackrest.read_archiver(instance)
            stalled = archiver.error or stalled
            archived = "" if archiver.error else archiver.last_archived
        else:
            on_their_way = forwarding.local_files(instance, line)
        tool = handle.tool(instance)
        expiry = kinds.expiry(tool.repository.options)
        digest = tool.repository.digest
        tool.write_files()
        archive = ensure_current_archive(
            tool, view.cluster, view.server.system_identifier or "", view.server.version // 10000
        )
        archive = contents.without_deleted(tool.ask, archive)
        inventory = handle.survey.read(tool.ask, digest, archive)
        if not history_record.is_claim_current(handle, view, tool, archive, inventory.top_level_names):
            history_record.claim(handle, tool, archive)
            inventory = handle.survey.read(tool.ask, digest, archive)
        if Histories(tool.ask, archive, inventory).needs_first_segment(line):
            pgbackrest.switch_wal(instance)
        contents_read = contents.read_restorable(inventory, archive, line, archived)
        if archived.startswith(f"{line.timeline:08X}"):  # the server keeps all later segments until they are archived
            contents_read = contents_read._replace(restorable=contents_read.restorable.ignoring_hole_after(archived))
        if archiver is not None and archiver.error not in ("", handle.state(view).archiving_error):
            stalled = _await_reload(instance).error
    except ServerError as failure:
        if services.tasks.stopped() or not is_primary(handle.view()):
            return handle.state(view), None
        error = f"the repository cannot be used: {failure}"

    def change(state: RepositoryState) -> RepositoryState:
        if began < state.checked_at <= services.clock.wall():  # another thread has read it since
            return state
        if error and error != state.repository_error:
            log.error("%s", handle.ordinal.about(error))
        present = {name: why for name, why in state.member_errors.items() if view.cluster.member(name) is not None}
        state = state._replace(
            repository=handle.location(view),
            configuration=state.configuration or digest,  # after a loss of the DCS
            checked_at=round(began, 3),
            repository_error=error,
            key_expires_at=expiry.timestamp() if expiry else 0,
            archiving_error=state.archiving_error if stalled is None else stalled,
            member_errors=present,
        )
        state = schedule.with_member_error(state, view.me, "")
        if contents_read is not None:
            state = schedule.with_contents(state, contents_read, on_their_way)
        return state._replace(overdue=schedule.describe_overdue(state, view.settings, began))

    state = handle.update(change)
    if handle.ordinal is Ordinal.FIRST:
        services.server.note_last_backup(LastBackup(state.last_backup.ended if state.last_backup else None))
    return state, contents_read.archive if contents_read else None


def _await_reload(instance: Instance) -> Archiver:
    """Returns the archiver once its command is pgctl's, or after a short time. Raises ServerError.

    `backup enable` and the end of a major upgrade both start a check in the very cycle that sets archive_command.
    """
    deadline = instance.after(_RELOAD_WITHIN)
    while True:
        archiver = pgbackrest.read_archiver(instance)
        if not archiver.error or archiver.mode != "on" or instance.clock.now() >= deadline or instance.cancelled():
            return archiver
        instance.clock.sleep(Seconds(0.25))


def ensure_current_archive(tool: PgBackRest, cluster: Cluster, own: str, major: int) -> Archive:
    """The archive of the primary's data, which is begun after a major upgrade or its rollback. Raises ServerError."""
    archive = tool.read_current()
    if archive.identifier == own:
        return archive
    if not schedule.is_repository_of_cluster(cluster, archive.identifier, own):
        raise contents.foreign_repository_error(f"its system identifier is {archive.identifier}, and {own} here")
    tool.check_program(major)
    with _UPGRADING[tool.directory]:
        tool.change_stanza("stanza-upgrade")
    archive_holes.wake_archiver(tool.instance)  # the former stanza has refused its WAL
    log.info("upgraded the stanza of the repository, and a full backup follows  version=%d", major)
    return tool.read_current()


class RepositoryChecker:
    """Gets the repository's keys if this member lacks them, and checks the repository."""

    def __init__(self, handle: RepositoryHandle, forwarder: Forwarder | None) -> None:
        self._handle = handle
        self._forwarder = forwarder
        self._subject: object = None
        """What the last check was of. A change calls for the next one at once."""
        self._since = 0.0
        self._checked = 0.0
        self._asked = 0.0
        self._has_news = False
        """Whether the slow pass has found something since the last check."""
        self._symptoms: tuple[object, ...] = ()
        """Those at the beginning of the last check."""

    def tick(self) -> float | None:
        """Does what is due. Returns the seconds until the next tick, if more work is waiting."""
        handle = self._handle
        view = handle.view()
        now = handle.services.clock.now()
        if was_read(view) and not handle.location(view) and view.leads and handle.state(view).repository:  # turned off
            with suppress(StoreUnreachable, OutcomeUnknown):
                handle.update(schedule.without_repository)
        # The members of a paired standby cluster get the keys and check them, as they may have to use them at any time.
        if not was_read(view) or not (
            handle.location(view) or repository.location_after_promotion(view.settings, handle.ordinal)
        ):
            self._subject = None
            return None
        state = handle.state(view)
        primary = is_primary(view) and bool(handle.location(view))
        own = handle.key_digest()
        recorded = (view.server.system_identifier, ownership.draft_record(view.cluster, view.server.timeline or 0, 0))
        subject = (own, state.configuration, primary and (recorded, state.take_over))
        if subject != self._subject:
            self._subject = subject
            self._since = now
            self._checked = -_CHECK_EVERY
            handle.survey.forget()
        if not own or state.configuration not in ("", own):
            if now - self._asked > min(CHECK_SOON, (now - self._since) / 10):
                self._asked = now
                self._ask_for_keys(view)
            if now - self._since < CHECK_SOON:  # they are on their way
                return BUSY_EVERY
        unsettled = (state.problems or now - self._since < _NEW_FOR) if primary else view.me in state.member_errors
        partner_is_silent = view.leads and bool(
            superseded.partner_contact(view).failure
        )  # only the repository shows what it does
        symptoms = (partner_is_silent, *(self._read_symptoms(view) if primary else ()))
        interval = CHECK_SOON if unsettled or self._has_news or any(symptoms) else _CHECK_EVERY
        if now - self._checked >= (interval if symptoms == self._symptoms else _CHECKS_APART):
            self._symptoms = symptoms
            self._has_news = False
            self._checked = now
            with suppress(StoreUnreachable, OutcomeUnknown):  # the loop reports it
                check(handle, view) if primary else self._check_as_standby(view)
            self._checked = handle.services.clock.now()  # so that slow checks leave time for the pass
        elif primary and not state.repository_error:
            self._has_news |= handle.survey.step(now)
        return BUSY_EVERY if symptoms != self._symptoms or (primary and handle.survey.is_due(now)) else None

    def _read_symptoms(self, view: ReadView) -> tuple[object, ...]:
        """Returns the signs that the last check may no longer hold. When one begins or ends, the next check is due."""
        state = self._handle.state(view)
        return self._lacks_wal(view), sorted(state.member_errors), state.failed_test

    def _lacks_wal(self, view: ReadView) -> bool:
        if self._forwarder is not None:
            return not self._forwarder.is_current()
        instance = self._handle.instance()
        overdue = instance.clock.wall() - _ARCHIVED_WITHIN
        return bool(view.server.archive_failure) or any(
            at < overdue for at in pgbackrest.read_unarchived_files(instance).values()
        )

    def _ask_for_keys(self, view: ReadView) -> None:
        """No answer holds a secret: a member that has them sends them to the address that the DCS has for this one."""
        others = (each for each in view.cluster.members if each.name != view.me and each.api_url)
        of_partner = [each for each in view.cluster.partner_members if each.api_url]
        for member in sorted(others, key=lambda each: each.name != view.cluster.leader_name) + of_partner:
            call = ApiCall.for_operation(member, operations.SHARE_KEYS, RepositoryRequest(self._handle.ordinal, view.me))
            with suppress(PgctlError):
                if self._handle.services.client.call(call, budget=Seconds(2 * STORE_WITHIN)).status == 200:
                    return

    def _check_as_standby(self, view: View) -> None:
        """The leader of a standby cluster also notes the timelines, because its partner may be lost and tell it of none."""
        error = ""
        highest = 0
        try:
            tool = self._handle.tool()
            tool.write_files()
            tool.check_program(view.server.version // 10000)
            archive = tool.read_current()
            if view.leads and view.settings.standby_cluster is not None:
                highest = histories.highest_timeline(list_names(tool.ask, archive.path))
        except ServerError as failure:
            error = str(failure)

        def change(state: RepositoryState) -> RepositoryState:
            state = state._replace(highest_timeline=max(state.highest_timeline, highest))
            return schedule.with_member_error(state, view.me, error)

        if not self._handle.services.tasks.stopped():
            self._handle.update(change)
