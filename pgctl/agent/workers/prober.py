"""Probes whether a new client could connect and commit, in a task, because a write may never end.

It has no timer: the loop's readings of the server start it. This module decides nothing (`ha.failover.serving`).
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path

from pgctl.agent.shared.tasks import Tasks
from pgctl.ha.types.jobs import Owns, Stop
from pgctl.ha.types.view import JobState
from pgctl.model.server.server_state import Phase, Postmaster, ServerState
from pgctl.model.server.serving import Cause, FailedProbe, ProbeResult
from pgctl.model.settings.settings_table import Settings
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import postmasters, serving
from pgctl.postgresql.process.serving import LoginProbe
from pgctl.primitives.clock import Clock
from pgctl.primitives.units import Instant

_AGAIN = 1.0
"""Seconds between two probes at least, while something is wrong."""


class Prober:
    """Used by the loop's thread. `wake` is called when logins begin or cease to fail."""

    def __init__(self, instance: Callable[[], Instance], clock: Clock, wake: Callable[[], None], tasks: Tasks) -> None:
        self._instance = instance
        self._clock = clock
        self._wake = wake
        self._tasks = tasks
        self._began = Instant(0)
        self._lsn: Lsn | None = None
        self._logins: tuple[tuple[int, float] | None, LoginProbe, FailedProbe | None] = None, LoginProbe(), None
        """The postmaster of the last login, its outcome, and the failure that it continues."""
        self._write_error: FailedProbe | None = None
        self._blocked: FailedProbe | None = None
        """What it means if the probe under way does not end."""

    def attend(self, server: ServerState, settings: Settings, job: JobState | None) -> ProbeResult:
        """Returns what is known of this server so far, and begins the next probe if that is due.

        A job that owns the server may run one of its own, or replace its files. But a stop can hang on the disk.
        """
        postmaster, (probed, login, failure) = server.postmaster, self._logins
        wal_moves = None not in (self._lsn, server.lsn) and server.lsn != self._lsn
        self._lsn = server.lsn
        owned = job is not None and job.owns is not Owns.NOTHING and not isinstance(job.job, Stop)
        if postmaster is None or owned or not settings.primary_probe_timeout:
            self._logins, self._write_error = (None, LoginProbe(), None), None
            return ProbeResult(write=self._blocked)
        if probed != (postmaster.pid, postmaster.started):
            login = LoginProbe()
            failure = None
        found = ProbeResult(failure, self._write_error or self._blocked, "" if failure else login.detail)
        wrong = found.login or found.write or server.phase is Phase.HUNG
        now = self._clock.now()
        due = now - self._began >= (_AGAIN if wrong else 0.9 * settings.probe_interval)  # cycles are not that punctual
        if due and self._tasks.run_now("probe", partial(self._probe, postmaster, login, failure, wal_moves=wal_moves)):
            self._began = now
        return found

    def _probe(self, postmaster: Postmaster, last: LoginProbe, failure: FailedProbe | None, *, wal_moves: bool) -> None:
        """WAL that was flushed a moment ago has tested the disk already, so a busy server gets no further write."""
        try:
            instance = self._instance()
            error = None if wal_moves else self._write(postmaster, instance.wal_dir)
            if self._log_in(instance, postmaster, last, failure).slow and not wal_moves:
                error = error or self._write(postmaster, instance.data_dir)  # which may be on another disk
            self._write_error = error and (self._write_error or error)
        finally:
            self._blocked = None

    def _write(self, postmaster: Postmaster, directory: Path) -> FailedProbe | None:
        if not postmasters.is_alive(postmaster):  # the directory may be a job's by now
            return None
        self._blocked = begun = FailedProbe(Cause.DISK, self._clock.now())
        error = serving.write_block(directory)
        return None if error is None else begun._replace(detail=error)

    def _log_in(
        self, instance: Instance, postmaster: Postmaster, last: LoginProbe, failure: FailedProbe | None
    ) -> LoginProbe:
        since = self._clock.now() if failure is None else failure.since
        # A login has a deadline, but reading the server's address from its files has none.
        self._blocked = FailedProbe(Cause.DISK, instance.after(serving.LOGIN_WITHIN))
        login = serving.log_in(instance, postmaster, since, last)
        found = None if login.cause is None else FailedProbe(login.cause, since, login.detail)
        self._logins = (postmaster.pid, postmaster.started), login, found
        if (found is None) != (failure is None):
            self._wake()
        return login
