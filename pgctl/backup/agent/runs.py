"""Takes the backups of one repository and tests its restores, when `schedule` says that they are due."""

import logging
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from pgctl.backup import repository, schedule
from pgctl.backup.agent import history_record, repository_checks
from pgctl.backup.agent.forwarder import Forwarder
from pgctl.backup.agent.repository_handle import STORE_WITHIN, RepositoryHandle, is_primary
from pgctl.backup.agent.service_copy import ServiceCopy
from pgctl.backup.postgresql import pgbackrest, replay
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.features.backups import INCREMENTAL, RESTORE_TEST, Ordinal, RepositoryState, Run
from pgctl.model.server.server_state import Phase
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import OutcomeUnknown, ServerError, StoreUnreachable
from pgctl.primitives.units import show_duration

log = logging.getLogger(__name__)


class Runner:
    """Runs what is due, one at a time. So a run that the document names as this member's at a tick was cut short.

    The repositories take turns: a server takes one backup at a time, and a disk has space for one restore test.
    """

    def __init__(self, handle: RepositoryHandle, turn: threading.Lock, forwarder: Forwarder | None) -> None:
        self._handle = handle
        self._services = handle.services
        self._turn = turn
        self._forwarder = forwarder
        self.has_cleaned_up = False
        self._not_before = 0.0
        self._refusals = 0
        self._copy = ServiceCopy(handle.services.own.read, self._claimed_tool, handle.services.clock)

    def tick(self) -> float | None:
        """Does what is due. Returns the seconds until the next tick, if a backup is due."""
        handle = self._handle
        if not self.has_cleaned_up:
            self._clear()
        view = handle.view()
        if was_read(view):
            with suppress(ServerError):  # the checks report files that cannot be written
                history_record.guard_standby(handle, view)
        if not was_read(view) or not handle.location(view):
            return None
        state = handle.state(view)
        now = self._wall()
        with suppress(StoreUnreachable, OutcomeUnknown):  # the next tick tries again
            if schedule.release_test(state, view.me) != state:
                state = handle.update(lambda stored: schedule.release_test(stored, view.me))
            self._keep_service(view)
            if is_primary(view) and schedule.due_backup_kind(state, view.settings, now):
                if self._has_keys(state) and self._gets_wal(view):
                    self._in_turn(self._back_up, view)
                return repository_checks.BUSY_EVERY
            if schedule.begin_test(state, view.cluster, view.me, now) != state and self._has_keys(state):
                self._in_turn(self._test, view)
        return None

    def _claimed_tool(self) -> PgBackRest:
        """Raises PgctlError if another cluster with the same data owns the repository, or if that is not known."""
        tool = self._handle.tool()
        archive = tool.read_current()
        if archive.identifier == self._handle.view().server.system_identifier:
            history_record.claim(self._handle, tool, archive)
        return tool

    def _in_turn(self, work: Callable[[ReadView], None], view: ReadView) -> None:
        if self._turn.acquire(blocking=False):
            try:
                work(view)
            finally:
                self._turn.release()

    def _keep_service(self, view: View) -> None:
        """Raises StoreUnreachable, OutcomeUnknown."""
        copy = self._copy
        if not is_primary(view) or self._handle.state(view).displaced_by:
            copy.forget()
        elif self._has_keys(self._handle.state(view)):
            copy.keep(view.cluster, self._handle.ordinal)
            if copy.error != self._handle.state(view).settings_error:
                if copy.error:  # so that it never stands beside a restorable period that the same cause has ended
                    repository_checks.check(self._handle, view)
                self._handle.update(lambda state: state._replace(settings_error=copy.error))

    def _clear(self) -> None:
        self.has_cleaned_up = True
        instance = self._handle.instance()
        try:
            if pgbackrest.read_keys(instance, self._handle.ordinal) is not None:
                replay.clean_up(self._handle.tool(instance))
        except ServerError as error:
            log.warning("could not clean up after a backup or a restore test: %s", error)

    def _has_keys(self, state: RepositoryState) -> bool:
        own = self._handle.key_digest()
        return own != "" and own == state.configuration

    def _gets_wal(self, view: View) -> bool:
        """Whether the server's WAL reaches the repository, as a backup waits for that. The checks report it if not."""
        now = self._services.clock.now()
        if now < self._not_before or any(each.name == "archive_mode" for each in view.server.pending_restart):
            return False
        if self._forwarder is not None and not self._forwarder.is_current():
            return False
        with suppress(ServerError):
            if not pgbackrest.read_archiver(self._handle.instance()).error:
                self._refusals = 0
                return True
        self._refusals += 1
        self._not_before = now + min(self._refusals - 1, repository_checks.CHECK_SOON)
        return False

    def _back_up(self, view: ReadView) -> None:
        handle = self._handle
        run = handle.update(lambda state: schedule.begin_backup(state, view.settings, view.me, self._wall())).running
        if run is None:
            return
        watch = _Watch(handle, run, lambda now: now.server.phase in (Phase.PRIMARY, Phase.HUNG))
        log.info("%s  kind=%s", handle.ordinal.about("a backup begins"), run.kind)
        try:
            tool = handle.tool(watch.instance)
            major = view.server.version // 10000
            archive = repository_checks.ensure_current_archive(
                tool, view.cluster, view.server.system_identifier or "", major
            )
            history_record.claim(handle, tool, archive)
            tool.make_scratch()
            tool.back_up(run.kind, repository.retention(view.settings, handle.ordinal))
        except ServerError as error:
            run = run._replace(error=watch.given_up or str(error))
        run = run._replace(ended=self._wall())
        self._clear()
        if run.error and not watch.given_up and self._was_cut_short(watch.instance):
            log.info("%s", handle.ordinal.about("the backup was cut short, and the next primary repeats it"))
            return
        self._log_end(run, "backup")
        self._copy.forget()
        self._insist(lambda: self._keep_service(handle.view()))  # before a command says that the backup is done
        self._insist(lambda: repository_checks.check(handle, view))
        self._insist(lambda: handle.update(lambda state: schedule.end_backup(state, run)))

    def _was_cut_short(self, instance: Instance) -> bool:
        """pgBackRest may notice before the loop does that the server stops."""
        with suppress(ServerError):
            pgbackrest.read_archiver(instance)
            return instance.cancelled()
        return True

    def _test(self, view: ReadView) -> None:
        handle = self._handle
        cluster = view.cluster
        line = view.server.history
        if line is None:
            return
        run = handle.update(lambda state: schedule.begin_test(state, cluster, view.me, self._wall())).testing
        if run is None or run.member != view.me:
            return
        # A standby that is promoted, or reinitialized, needs its disk.
        watch = _Watch(handle, run, lambda now: now.leads <= view.leads and now.server.phase is not Phase.EMPTY)
        log.info("%s  backup=%s", handle.ordinal.about("a restore test begins"), run.label)
        failure: Exception | None = None
        try:
            backup = replay.run_restore_test(handle.tool(watch.instance), lambda: handle.view().server.history or line)
            run = run._replace(label=backup.label, size=backup.size)
        except (ServerError, OSError) as error:
            failure = error
            run = run._replace(error=watch.given_up or str(error))
        run = run._replace(ended=self._wall())
        cut_short = failure is not None and not watch.given_up and watch.instance.cancelled()
        self._clear()

        def change(state: RepositoryState) -> RepositoryState:
            if cut_short or isinstance(failure, replay.NewTablespace):
                return schedule.postpone_test(state, run, backup="" if cut_short else INCREMENTAL)
            if failure is not None and (isinstance(failure, replay.RestoreTestDeclined) or view.me in state.member_errors):
                return schedule.decline_test(state, run, schedule.restore_testers(cluster))
            return schedule.end_test(state, run)

        self._log_end(run, "restore test")
        self._insist(lambda: handle.update(change))

    def _wall(self) -> float:
        return round(self._services.clock.wall(), 3)

    def _insist(self, write: Callable[[], object]) -> None:
        """Writes the result of a run once the DCS is back: hours of work would be repeated without it."""
        while True:
            with suppress(StoreUnreachable, OutcomeUnknown):
                write()
                return
            if self._services.tasks.stopped():
                return
            self._services.clock.sleep(STORE_WITHIN)

    def _log_end(self, run: Run, what: str) -> None:
        about = self._handle.ordinal.about
        if run.error:
            log.error("%s: %s", about(f"the {what} did not succeed"), run.error)
        else:
            log.info("%s  took=%s", about(f"the {what} is done"), show_duration(run.duration, compact=True))


class _Watch:
    """Gives a run an instance that publishes its progress, and that ends its programs unless the run `goes_on`."""

    def __init__(self, handle: RepositoryHandle, run: Run, goes_on: Callable[[View], bool]) -> None:
        self._handle = handle
        self._run = run
        self._goes_on = goes_on
        self._clock = handle.services.clock
        self._shown = ""
        self._shown_at = self._clock.now()
        self.given_up = ""
        """Why the run was ended as a failure. One that was only cut short is repeated at once instead."""
        self.instance = replace(handle.services.server.configured(), progress=self._publish, cancelled=self._cancelled)

    def _publish(self, text: str) -> None:
        if text == self._shown:
            return
        self._shown = text
        self._shown_at = self._clock.now()
        with suppress(StoreUnreachable, OutcomeUnknown):
            self._handle.update(lambda state: schedule.with_progress(state, self._run, text, round(self._clock.wall())))

    def _cancelled(self) -> bool:
        handle = self._handle
        view = self._handle.view()
        if (silent := self._clock.now() - self._shown_at) > schedule.GIVEN_UP_AFTER:
            self.given_up = f"it made no progress for {show_duration(silent)}"
        elif was_read(view) and is_primary(view) and self._is_in_the_way(view):
            self.given_up = handle.state(view).repository_error
        taken_over = was_read(view) and self._run.kind == RESTORE_TEST and self._has_lost_claim(handle.state(view))
        ends = handle.services.tasks.stopped() or not self._goes_on(view) or not handle.location(view)
        return bool(self.given_up) or taken_over or ends

    def _has_lost_claim(self, state: RepositoryState) -> bool:
        return state.testing is not None and state.testing.number > self._run.number

    def _is_in_the_way(self, view: ReadView) -> bool:
        """Whether this repository has failed meanwhile, and a backup of the other one waits for its turn."""
        state = self._handle.state(view)
        if not state.repository_error or state.checked_at < self._run.started:
            return False
        (other,) = (view.cluster.backup.of(each) for each in Ordinal if each is not self._handle.ordinal)
        return not other.repository_error and bool(schedule.due_backup_kind(other, view.settings, self._clock.wall()))
