"""Checks a repository periodically, publishes what can be restored from it, and gets its keys for a member without them.

The primary reads the backups and the WAL. A standby checks only that it could use the repository. A *symptom* is a sign that
the last check may no longer hold, such as a failing archiver, and makes the next check come sooner. Between two checks the
primary lists the old WAL directories one by one, to notice lost files. That slow listing is the *survey*.

The *keys* are the repository's options and secrets. The DCS has their digest in `RepositoryState.configuration`. To *claim*
the repository is to make sure that this cluster owns it, and to record the primary's timeline there.
"""

import logging
import threading
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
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
from pgctl.ha.failover import superseded
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.features.backups import Ordinal, RepositoryState
from pgctl.model.server.server_state import LastBackup
from pgctl.model.stored.cluster import Cluster
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, ServerError, StoreUnreachable
from pgctl.primitives.units import Seconds, is_in_future
from pgctl.rest.calls import ApiCall

log = logging.getLogger(__name__)

_CHECK_EVERY = 300.0
"""Seconds between two checks of the repository, as a rule."""
CHECK_SOON = 30.0
"""Seconds between two checks while something is wrong, or the primary is new."""
_MIN_CHECK_INTERVAL = 2.0
"""The least seconds between two checks, however often the symptoms change."""
_NEW_FOR = 120.0
"""Seconds for which a primary counts as new."""
_ARCHIVED_WITHIN = 5.0
"""Seconds after which a waiting segment is a symptom. An archive_command that hangs reports no failure."""
_RELOAD_WITHIN = 5.0
"""Seconds to wait for a reload that puts pgctl's archive_command into effect."""
_UPGRADING: defaultdict[Path, threading.Lock] = defaultdict(threading.Lock)
"""Has a lock for each repository's stanza-upgrade. A check and a backup may both run it, and the second would fail."""
BUSY_EVERY = 1.0
"""Seconds between two ticks of a task that has work waiting."""


@dataclass
class _Findings:
    """This is what one check has found so far. It is published even if a later step fails."""

    contents: Contents | None = None
    key_digest: str = ""
    key_expiry: datetime | None = None
    repository_error: str = ""
    archiving_error: str | None = None
    """None leaves the published error as it is. For the second repository the forwarder publishes it."""
    pending_files: Collection[str] = ()
    """The WAL files that are about to be archived, and so are no hole."""


def check(handle: RepositoryHandle, view: ReadView) -> tuple[RepositoryState, Archive | None]:
    """On the primary: reads the repository, and publishes what it finds. Raises StoreUnreachable, OutcomeUnknown.

    Returns the new state, and the current archive if it could be read.
    """
    services = handle.services
    instance = handle.instance()
    began_at = services.clock.wall()
    findings = _Findings()
    try:
        _read_repository(handle, view, instance, findings)
    except ServerError as failure:
        if services.tasks.stopped() or not is_primary(handle.view()):
            return handle.state(view), None
        findings.repository_error = f"the repository cannot be used: {failure}"

    def change(state: RepositoryState) -> RepositoryState:
        if began_at < state.checked_at <= services.clock.wall():  # another thread has read it since
            return state
        if findings.repository_error and findings.repository_error != state.repository_error:
            log.error("%s", handle.ordinal.about(findings.repository_error))
        member_errors = {name: text for name, text in state.member_errors.items() if view.cluster.member(name) is not None}
        state = state._replace(
            repository=handle.location(view),
            configuration=state.configuration or findings.key_digest,  # it is empty after a loss of the DCS
            checked_at=round(began_at, 3),
            repository_error=findings.repository_error,
            key_expires_at=findings.key_expiry.timestamp() if findings.key_expiry else 0,
            archiving_error=state.archiving_error if findings.archiving_error is None else findings.archiving_error,
            member_errors=member_errors,
        )
        state = schedule.with_member_error(state, view.me, "")
        if findings.contents is not None:
            state = schedule.with_contents(state, findings.contents, findings.pending_files)
        return state._replace(overdue=schedule.describe_overdue(state, view.settings, began_at))

    state = handle.update(change)
    if handle.ordinal is Ordinal.FIRST:
        services.server.note_last_backup(LastBackup(state.last_backup.ended if state.last_backup else None))
    return state, findings.contents.archive if findings.contents else None


def _read_repository(handle: RepositoryHandle, view: ReadView, instance: Instance, findings: _Findings) -> None:
    """Reads the archiver and the repository into `findings`, and claims the repository if need be. Raises ServerError."""
    history = view.server.history
    assert history is not None
    archiver = None
    last_archived = ""
    if handle.ordinal is Ordinal.FIRST:  # the archiver fills only the first repository; the forwarder fills the second
        archiver = _read_archiver(instance, findings)
        last_archived = "" if archiver.error else archiver.last_archived
    else:
        findings.pending_files = forwarding.local_files(instance, history)

    tool = handle.tool(instance)
    findings.key_expiry = kinds.expiry(tool.repository.options)
    findings.key_digest = tool.repository.digest
    tool.write_files()
    archive = ensure_current_archive(tool, view.cluster, view.server.system_identifier or "", view.server.version // 10000)
    archive = contents.without_deleted(tool.ask, archive)
    inventory = handle.survey.read(tool.ask, findings.key_digest, archive)
    if not history_record.is_claim_current(handle, view, tool, archive, inventory.top_level_names):
        history_record.claim(handle, tool, archive)
        inventory = handle.survey.read(tool.ask, findings.key_digest, archive)  # the claim may have added files
    if Histories(tool.ask, archive, inventory).needs_first_segment(history):
        # Until the new timeline has a segment in the archive, a restore would replay abandoned WAL.
        pgbackrest.switch_wal(instance)

    findings.contents = contents.read_restorable(inventory, archive, history, last_archived)
    if last_archived.startswith(f"{history.timeline:08X}"):  # the server keeps all later segments until they are archived
        restorable = findings.contents.restorable.ignoring_hole_after(last_archived)
        findings.contents = findings.contents._replace(restorable=restorable)
    has_new_archiver_error = archiver is not None and archiver.error not in ("", handle.state(view).archiving_error)
    if has_new_archiver_error:  # it may only mean that a reload is under way
        findings.archiving_error = _await_reload(instance).error
    archiving_error = handle.state(view).archiving_error if findings.archiving_error is None else findings.archiving_error
    findings.contents = handle.period_end.correct(instance, findings.contents, is_archiving=not archiving_error)


def _read_archiver(instance: Instance, findings: _Findings) -> Archiver:
    """Returns the state of the server's archiver, and notes its pending files and its error in `findings`."""
    unarchived = pgbackrest.read_unarchived_files(instance)
    findings.pending_files = {*unarchived, *archive_holes.pending_segments(instance)}
    findings.archiving_error = pgbackrest.backlog_error(instance, unarchived)
    archiver = pgbackrest.read_archiver(instance)
    findings.archiving_error = archiver.error or findings.archiving_error
    return archiver


def _await_reload(instance: Instance) -> Archiver:
    """Returns the archiver once its command is pgctl's, or after a short time. Raises ServerError.

    `backup enable` and the end of a major upgrade both start a check in the very cycle that sets archive_command.
    """
    deadline = instance.after(_RELOAD_WITHIN)
    while True:
        archiver = pgbackrest.read_archiver(instance)
        # Waiting does not help if archive_mode is not on, because only a restart changes that.
        if not archiver.error or archiver.mode != "on" or instance.clock.now() >= deadline or instance.cancelled():
            return archiver
        instance.clock.sleep(Seconds(0.25))


def ensure_current_archive(tool: PgBackRest, cluster: Cluster, identifier: str, major: int) -> Archive:
    """Returns the archive for the data with this system identifier. Raises ServerError.

    After a major upgrade or its rollback there is none yet, and stanza-upgrade creates it.
    """
    archive = tool.read_current()
    if archive.identifier == identifier:
        return archive
    if not schedule.is_repository_of_cluster(cluster, archive.identifier, identifier):
        raise contents.foreign_repository_error(f"its system identifier is {archive.identifier}, and {identifier} here")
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
        self._check_inputs: object = None
        """The keys, the role and the timeline that the last check was made with. A change makes the next one due."""
        self._inputs_changed_at = 0.0
        """When `_check_inputs` last changed."""
        self._checked_at = 0.0
        self._asked_for_keys_at = 0.0
        self._survey_found_change = False
        """Whether the survey has found a changed directory since the last check."""
        self._symptoms: tuple[object, ...] = ()
        """The symptoms at the beginning of the last check."""

    def tick(self) -> float | None:
        """Does what is due. Returns the seconds until the next tick, if more work is waiting.

        There are three steps. The leader clears the state of a repository that was turned off. A member that lacks the
        current keys asks the others for them. Then the repository is checked, if that is due.
        """
        handle = self._handle
        view = handle.view()
        now = handle.services.clock.now()
        was_turned_off = was_read(view) and not handle.location(view) and view.leads and handle.state(view).repository
        if was_turned_off:
            with suppress(StoreUnreachable, OutcomeUnknown):
                handle.update(schedule.without_repository)
        if not was_read(view) or not self._needs_keys(view):
            self._check_inputs = None
            return None
        state = handle.state(view)
        as_primary = is_primary(view) and bool(handle.location(view))
        key_digest = handle.key_digest()
        self._start_afresh_if_changed(view, key_digest, now, as_primary=as_primary)
        has_current_keys = key_digest != "" and state.configuration in ("", key_digest)
        if not has_current_keys:
            waited_s = now - self._inputs_changed_at
            self._ask_for_keys_if_due(view, now, waited_s)
            if waited_s < CHECK_SOON:  # the keys are on their way, so their absence is not reported yet
                return BUSY_EVERY
        return self._check_if_due(view, now, as_primary=as_primary)

    def _needs_keys(self, view: ReadView) -> bool:
        """Returns whether the cluster uses the repository, or is a paired standby cluster that may have to at any time."""
        handle = self._handle
        return bool(handle.location(view) or repository.location_after_promotion(view.settings, handle.ordinal))

    def _start_afresh_if_changed(self, view: ReadView, key_digest: str, now: float, *, as_primary: bool) -> None:
        """Makes a check due at once if the keys have changed, or the role, or what the primary records in the repository."""
        state = self._handle.state(view)
        draft = ownership.draft_record(view.cluster, view.server.timeline or 0, highest=0)
        to_record = (view.server.system_identifier, draft, state.take_over) if as_primary else None
        check_inputs = (key_digest, state.configuration, to_record)
        if check_inputs != self._check_inputs:
            self._check_inputs = check_inputs
            self._inputs_changed_at = now
            self._checked_at = -_CHECK_EVERY  # so long ago that a check is due
            self._handle.survey.forget()

    def _check_if_due(self, view: ReadView, now: float, *, as_primary: bool) -> float | None:
        """Checks the repository if that is due, and else continues the survey. Returns what `tick` returns."""
        handle = self._handle
        state = handle.state(view)
        # Only the repository shows whether an unreachable partner was promoted.
        is_partner_unreachable = view.leads and bool(superseded.partner_contact(view).failure)
        symptoms = (is_partner_unreachable, *(self._read_symptoms(view) if as_primary else ()))
        if now - self._checked_at >= self._check_interval(view, now, symptoms, as_primary=as_primary):
            self._symptoms = symptoms
            self._survey_found_change = False
            self._checked_at = now
            with suppress(StoreUnreachable, OutcomeUnknown):  # the loop reports it
                if as_primary:
                    check(handle, view)
                else:
                    self._check_as_standby(view)
            self._checked_at = handle.services.clock.now()  # so that slow checks leave time for the survey
        elif as_primary and not state.repository_error:
            self._survey_found_change |= handle.survey.step(now)
        has_work_waiting = symptoms != self._symptoms or (as_primary and handle.survey.is_due(now))
        return BUSY_EVERY if has_work_waiting else None

    def _check_interval(self, view: ReadView, now: float, symptoms: tuple[object, ...], *, as_primary: bool) -> float:
        """Returns the seconds from the last check to the next, which are fewer while something is wrong or has changed."""
        if symptoms != self._symptoms:
            return _MIN_CHECK_INTERVAL
        state = self._handle.state(view)
        if as_primary:
            needs_attention = bool(state.problems) or now - self._inputs_changed_at < _NEW_FOR
        else:
            needs_attention = view.me in state.member_errors
        return CHECK_SOON if needs_attention or self._survey_found_change or any(symptoms) else _CHECK_EVERY

    def _read_symptoms(self, view: ReadView) -> tuple[object, ...]:
        """Returns the signs that the last check may no longer hold. When one begins or ends, the next check is due."""
        state = self._handle.state(view)
        was_clock_set_back = is_in_future(state.checked_at, view.wall)
        return self._lacks_wal(view), sorted(state.member_errors), state.failed_test, was_clock_set_back

    def _lacks_wal(self, view: ReadView) -> bool:
        """Returns whether segments reach the repository late or not at all, by the forwarder or by the archiver."""
        if self._forwarder is not None:
            return not self._forwarder.is_current()
        instance = self._handle.instance()
        overdue_before = instance.clock.wall() - _ARCHIVED_WITHIN
        return bool(view.server.archive_failure) or any(
            waiting_since < overdue_before for waiting_since in pgbackrest.read_unarchived_files(instance).values()
        )

    def _ask_for_keys_if_due(self, view: ReadView, now: float, waited_s: float) -> None:
        """Asks for the keys, but less often the longer this member has waited for them."""
        pause_s = min(CHECK_SOON, waited_s / 10)
        if now - self._asked_for_keys_at > pause_s:
            self._asked_for_keys_at = now
            self._ask_for_keys(view)

    def _ask_for_keys(self, view: ReadView) -> None:
        """Asks the other members for the repository's keys, the leader first, until one has sent them.

        No answer holds a secret: a member that has the keys sends them to the address that the DCS has for this member.
        """
        others = (peer for peer in view.cluster.members if peer.name != view.me and peer.api_url)
        partner_members = [peer for peer in view.cluster.partner_members if peer.api_url]
        leader_first = sorted(others, key=lambda peer: peer.name != view.cluster.leader_name)
        for member in leader_first + partner_members:
            call = ApiCall.for_operation(member, operations.SHARE_KEYS, RepositoryRequest(self._handle.ordinal, view.me))
            with suppress(PgctlError):
                if self._handle.services.client.call(call, budget=Seconds(2 * STORE_WITHIN)).status == 200:
                    return

    def _check_as_standby(self, view: View) -> None:
        """Checks that this member can read the repository, and publishes its error if not.

        The leader of a standby cluster also notes the highest timeline there, because its partner may be lost before it
        reports one.
        """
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
