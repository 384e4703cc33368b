"""Runs backups and restore tests, and checks the repository, in two threads beside the agent's loop.

They are no jobs: they own nothing, and no cycle, switchover or failover waits for them. They read the view of the last
cycle, and end their programs when it says that the server has changed its role.
"""

import logging
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import TypeGuard

from pgctl.agent.workers.long_commands import LongCommands
from pgctl.backup import contents, repository, schedule
from pgctl.backup.agent.service_copy import ServiceCopy
from pgctl.backup.contents import Archive
from pgctl.backup.postgresql import archive_holes, pgbackrest, replay
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.dcs.store import Applied
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.backup import INCREMENTAL, BackupState, Run
from pgctl.model.cluster import Cluster
from pgctl.model.server import LastBackup, Phase
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, ServerError, StoreUnreachable
from pgctl.primitives.units import Seconds, show_seconds
from pgctl.rest import schema
from pgctl.rest.client import ApiCall

log = logging.getLogger(__name__)

Change = Callable[[BackupState], BackupState]

STORE_WITHIN = Seconds(5.0)
_TICK = 1.0
_CHECK_EVERY, _CHECK_SOON = 300.0, 30.0
"""Seconds between two checks of the repository: as a rule, and while something is wrong or the primary is new."""
_NEW_FOR = 120.0
_TRIES = 10


def start(runner: LongCommands, _is_leader: Callable[[], bool]) -> None:
    runner.repeat(_TICK, Runs(runner).tick)
    runner.repeat(_TICK, Checks(runner).tick)


def update(runner: LongCommands, change: Change) -> BackupState:
    """Changes the document in the DCS, and returns it. Raises StoreUnreachable, OutcomeUnknown."""
    store = runner.services.store
    for _ in range(_TRIES):
        state, revision = store.read_backup(budget=STORE_WITHIN)
        changed = change(state)
        if changed == state or isinstance(store.write_backup(changed, expect=revision, budget=STORE_WITHIN), Applied):
            return changed
    raise OutcomeUnknown("other members keep changing the state of the backups")


def view_of(runner: LongCommands) -> View:
    return runner.services.published_state.last_view


def instance_of(runner: LongCommands) -> Instance:
    return replace(runner.server.configured(), cancelled=runner.stopped)


def is_primary(view: View) -> TypeGuard[ReadView]:
    """Whether this member leads with the cluster's data. A server in the midst of an upgrade does not."""
    server, cluster = view.server, view.cluster
    known = cluster is not None and server.system_identifier == cluster.known_identifier
    return known and view.leads and server.phase is Phase.PRIMARY and server.history is not None


def check(runner: LongCommands, view: ReadView) -> tuple[BackupState, Archive | None]:
    """On the primary: reads the repository, and publishes what it finds. Raises StoreUnreachable, OutcomeUnknown."""
    instance, began, cluster, own = (
        instance_of(runner),
        runner.clock.wall(),
        view.cluster,
        view.server.system_identifier or "",
    )
    waiting, inherited = pgbackrest.read_waiting(instance), archive_holes.under_way(instance)
    found, tool, error, stalled = None, None, "", pgbackrest.backlog_error(instance, waiting)
    try:
        archiver = pgbackrest.read_archiver(instance)
        stalled = archiver.error or stalled
        tool = PgBackRest.of(instance)
        tool.write_files()
        archive = own_archive(tool, cluster, own, view.server.version // 10000)
        assert view.server.history is not None
        found = tool.read_contents(archive, view.server.history, "" if archiver.error else archiver.archived)
    except ServerError as failure:
        if runner.stopped() or not is_primary(view_of(runner)):
            return cluster.backup, None
        error = f"the repository cannot be used: {failure}"

    def change(state: BackupState) -> BackupState:
        if began < state.checked_at <= runner.clock.wall():  # another thread has read it since
            return state
        if error and error != state.repository_error:
            log.error("%s", error)
        present = tuple(each for each in state.member_errors if cluster.member(each.partition(": ")[0]) is not None)
        state = state._replace(
            repository=repository.in_use(cluster.settings),
            configuration=state.configuration or (tool.repository.digest if tool else ""),  # after a loss of the DCS
            checked_at=round(began, 3),
            repository_error=error,
            archiving_error=stalled,
            member_errors=present,
        )
        state = schedule.with_member_error(state, view.me, "")
        return state if found is None else schedule.with_contents(state, found, {*waiting, *inherited})

    state = update(runner, change)
    runner.server.note_last_backup(LastBackup(state.last_backup.ended if state.last_backup else None))
    return state, found.archive if found else None


def own_archive(tool: PgBackRest, cluster: Cluster, own: str, major: int) -> Archive:
    """The archive of the primary's data, which is begun after a major upgrade or its rollback. Raises ServerError."""
    archive = tool.read_current()
    if archive.identifier == own:
        return archive
    if not schedule.takes_over(cluster, archive.identifier, own):
        raise contents.foreign(f"its system identifier is {archive.identifier}, and {own} here")
    tool.check_program(major)
    tool.change_stanza("stanza-upgrade")
    log.info("upgraded the stanza of the repository, and a full backup follows  version=%d", major)
    return tool.read_current()


class Checks:
    """Gets the repository's keys if this member lacks them, and checks the repository."""

    def __init__(self, runner: LongCommands) -> None:
        self._runner = runner
        self._subject: object = None
        """What the last check was of. A change calls for the next one at once."""
        self._since = self._checked = self._asked = 0.0

    def tick(self) -> None:
        view, now = view_of(self._runner), self._runner.clock.now()
        if not was_read(view) or not repository.in_use(view.settings):
            self._subject = None
            if was_read(view) and view.leads and view.cluster.backup.repository:  # backups were turned off
                with suppress(StoreUnreachable, OutcomeUnknown):
                    update(self._runner, schedule.without_repository)
            return
        instance, state, primary = instance_of(self._runner), view.cluster.backup, is_primary(view)
        own = _own_digest(instance)
        subject = (
            own,
            state.configuration,
            primary and (view.server.system_identifier, view.server.timeline),
        )
        if subject != self._subject:
            self._subject, self._since, self._checked = subject, now, -_CHECK_EVERY
        if not own or state.configuration not in ("", own):
            if now - self._asked > min(_CHECK_SOON, (now - self._since) / 10):
                self._asked = now
                self._ask_for_keys(view)
            if now - self._since < _CHECK_SOON:  # they are on their way
                return
        unsettled = (state.problems or now - self._since < _NEW_FOR) if primary else schedule.has_error(state, view.me)
        if now - self._checked < _CHECK_SOON:
            return
        if unsettled or now - self._checked >= _CHECK_EVERY or (primary and _stalled(instance)):
            self._checked = now
            with suppress(StoreUnreachable, OutcomeUnknown):  # the loop reports it
                check(self._runner, view) if primary else self._check_as_standby(view, instance)

    def _ask_for_keys(self, view: ReadView) -> None:
        """No answer holds a secret: a member that has them sends them to the address that the DCS has for this one."""
        others = (each for each in view.cluster.members if each.name != view.me and each.api_url)
        for member in sorted(others, key=lambda each: each.name != view.cluster.leader_name):
            call = ApiCall(
                member.name, member.api_url or "", "POST", schema.BACKUP_REPOSITORY, {"step": "share", "to": view.me}
            )
            with suppress(PgctlError):
                if self._runner.services.client.call(call, budget=Seconds(2 * STORE_WITHIN)).status == 200:
                    return

    def _check_as_standby(self, view: View, instance: Instance) -> None:
        error = ""
        try:
            tool = PgBackRest.of(instance)
            tool.write_files()
            tool.check_program(view.server.version // 10000)
            tool.read_current()
        except ServerError as failure:
            error = str(failure)
        if not self._runner.stopped():
            update(self._runner, lambda state: schedule.with_member_error(state, view.me, error))


def _own_digest(instance: Instance) -> str:
    """Empty without the keys; the checks report why."""
    with suppress(ServerError):
        return PgBackRest.of(instance).repository.digest
    return ""


def _stalled(instance: Instance) -> bool:
    return bool(pgbackrest.backlog_error(instance, pgbackrest.read_waiting(instance)))


class Runs:
    """Runs what is due, one at a time. So a run that the document names as this member's at a tick was cut short."""

    def __init__(self, runner: LongCommands) -> None:
        self._runner = runner
        self._cleared = False
        self._not_before, self._refusals = 0.0, 0
        self._copy = ServiceCopy(runner.own.read, lambda: PgBackRest.of(instance_of(runner)), runner.clock)

    def tick(self) -> None:
        runner, view = self._runner, view_of(self._runner)
        if not self._cleared:
            self._clear()
        if not was_read(view) or not repository.in_use(view.settings):
            return
        cluster, wall = view.cluster, runner.clock.wall
        state = cluster.backup
        with suppress(StoreUnreachable, OutcomeUnknown):  # the next tick tries again
            self._keep_service(view)
            if is_primary(view) and schedule.backup_due(state, view.settings, wall()):
                if self._has_keys(state) and self._archives(view):
                    self._back_up(view)
            elif schedule.begin_test(state, cluster, view.me, wall()) != state and self._has_keys(state):
                self._test(view)

    def _keep_service(self, view: View) -> None:
        """Raises StoreUnreachable, OutcomeUnknown."""
        copy = self._copy
        if not is_primary(view):
            copy.forget()
        elif self._has_keys(view.cluster.backup):
            copy.keep(view.cluster)
            if copy.error != view.cluster.backup.settings_error:
                update(self._runner, lambda state: state._replace(settings_error=copy.error))

    def _clear(self) -> None:
        self._cleared, instance = True, instance_of(self._runner)
        try:
            if pgbackrest.read_own(instance) is not None:
                replay.clear(PgBackRest.of(instance))
        except ServerError as error:
            log.warning("could not clean up after a backup or a restore test: %s", error)

    def _has_keys(self, state: BackupState) -> bool:
        own = _own_digest(self._runner.server.instance)
        return own != "" and own == state.configuration

    def _archives(self, view: View) -> bool:
        """Whether the server uses the repository yet. The checks report it if not."""
        now = self._runner.clock.now()
        if now < self._not_before or any(each.name == "archive_mode" for each in view.server.pending_restart):
            return False
        with suppress(ServerError):
            if not pgbackrest.read_archiver(instance_of(self._runner)).error:
                self._refusals = 0
                return True
        self._refusals += 1
        self._not_before = now + min(self._refusals - 1, _CHECK_SOON)
        return False

    def _back_up(self, view: ReadView) -> None:
        runner = self._runner
        run = update(runner, lambda state: schedule.begin_backup(state, view.settings, view.me, self._wall())).running
        if run is None:
            return
        instance = self._watched(run, "running", lambda now: now.server.phase in (Phase.PRIMARY, Phase.HUNG))
        log.info("a backup begins  kind=%s", run.kind)
        try:
            tool = PgBackRest.of(instance)
            own_archive(tool, view.cluster, view.server.system_identifier or "", view.server.version // 10000)
            tool.make_scratch()
            tool.back_up(run.kind, view.settings.backup_retention)
        except ServerError as error:
            run = run._replace(error=str(error))
        run = run._replace(ended=self._wall())
        self._clear()
        if run.error and self._was_cut_short(instance):
            log.info("the backup was cut short, and the next primary repeats it")
            return
        _log_end(run, "backup")
        self._copy.forget()
        self._insist(lambda: self._keep_service(view_of(runner)))  # before a command says that the backup is done
        self._insist(lambda: check(runner, view))
        self._insist(lambda: update(runner, lambda state: schedule.end_backup(state, run)))

    def _was_cut_short(self, instance: Instance) -> bool:
        """pgBackRest may notice before the loop does that the server stops."""
        with suppress(ServerError):
            pgbackrest.read_archiver(instance)
            return instance.cancelled()
        return True

    def _test(self, view: ReadView) -> None:
        runner, cluster, line = self._runner, view.cluster, view.server.history
        if line is None:
            return
        run = update(runner, lambda state: schedule.begin_test(state, cluster, view.me, self._wall())).testing
        if run is None or run.member != view.me:
            return
        # A standby that is promoted, or reinitialized, needs its disk.
        instance = self._watched(run, "testing", lambda now: now.leads <= view.leads and now.server.phase is not Phase.EMPTY)
        log.info("a restore test begins  backup=%s", run.label)
        failure: Exception | None = None
        try:
            backup = replay.test(PgBackRest.of(instance), line)
            run = run._replace(label=backup.label, size=backup.size)
        except (ServerError, OSError) as error:
            failure, run = error, run._replace(error=str(error))
        run, cut_short = run._replace(ended=self._wall()), failure is not None and instance.cancelled()
        self._clear()

        def change(state: BackupState) -> BackupState:
            if cut_short or isinstance(failure, replay.NewTablespace):
                return schedule.postpone_test(state, run, backup="" if cut_short else INCREMENTAL)
            if failure is not None and (isinstance(failure, replay.Declined) or schedule.has_error(state, view.me)):
                return schedule.decline_test(state, run, schedule.testers(cluster))
            return schedule.end_test(state, run)

        _log_end(run, "restore test")
        self._insist(lambda: update(runner, change))

    def _wall(self) -> float:
        return round(self._runner.clock.wall(), 3)

    def _watched(self, run: Run, field: str, goes_on: Callable[[View], bool]) -> Instance:
        """The instance for a run: it publishes progress in that field of the document, and ends unless the run `goes_on`."""
        runner, shown, shown_at = self._runner, "", 0.0

        def progress(text: str) -> None:
            nonlocal shown, shown_at
            if text == shown or (text.endswith("%") and runner.clock.now() < shown_at + _TICK):
                return
            shown, shown_at = text, runner.clock.now()

            def change(state: BackupState) -> BackupState:
                now: Run | None = getattr(state, field)
                if now is None or now.number != run.number:
                    return state
                told = now._replace(progress=text)
                return state._replace(running=told) if field == "running" else state._replace(testing=told)

            with suppress(StoreUnreachable, OutcomeUnknown):
                update(runner, change)

        def cancelled() -> bool:
            view = view_of(runner)
            return runner.stopped() or not goes_on(view) or not repository.in_use(view.settings)

        return replace(runner.server.configured(), progress=progress, cancelled=cancelled)

    def _insist(self, write: Callable[[], object]) -> None:
        """Writes the result of a run once the DCS is back: hours of work would be repeated without it."""
        while True:
            with suppress(StoreUnreachable, OutcomeUnknown):
                write()
                return
            if self._runner.stopped():
                return
            self._runner.clock.sleep(STORE_WITHIN)


def _log_end(run: Run, what: str) -> None:
    if run.error:
        log.error("the %s did not succeed: %s", what, run.error)
    else:
        log.info("the %s is done  took=%s", what, show_seconds(run.duration))
