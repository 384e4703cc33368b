"""Probes whether a new client could connect and commit, with a test login and a test write to the disk.

The probe runs as a task, because a write may never end. It has no timer: the loop starts it when it reads the server's
state. This module decides nothing; `ha.failover.serving` draws the conclusions.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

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

_INTERVAL_WHILE_FAILING_S = 1.0
"""While something is wrong, probes are at least this far apart, in place of `probe_interval`."""


class _LastLogin(NamedTuple):
    """This is the outcome of the last test login. It is one value, so that the loop never reads half of a change."""

    postmaster: tuple[int, float] | None = None
    """These are the pid and the start time of the postmaster that was probed."""
    login: LoginProbe = LoginProbe()
    failure: FailedProbe | None = None


class Prober:
    """Starts the probes for the loop, and keeps their results. `wake` is called when logins begin or cease to fail."""

    def __init__(self, instance: Callable[[], Instance], clock: Clock, wake: Callable[[], None], tasks: Tasks) -> None:
        self._instance = instance
        self._clock = clock
        self._wake = wake
        self._tasks = tasks
        self._last_began_at = Instant(0)
        self._last_lsn: Lsn | None = None
        self._last_login = _LastLogin()
        self._write_error: FailedProbe | None = None
        self._failure_if_stuck: FailedProbe | None = None
        """A probe that hangs on the disk cannot report that. So before each step it stores here the failure to be reported
        if the step never ends, and it clears this when it is done.
        """

    def attend(self, server: ServerState, settings: Settings, job: JobState | None) -> ProbeResult:
        """Returns what the probes have found about this server so far, and begins the next probe if that is due.

        No probe runs while a job owns the server, because the job may run a postmaster of its own, or replace the files.
        A stop is the exception, because it can hang on the disk.
        """
        postmaster = server.postmaster
        probed_postmaster, login, failure = self._last_login
        is_wal_advancing = None not in (self._last_lsn, server.lsn) and server.lsn != self._last_lsn
        self._last_lsn = server.lsn
        is_owned_by_job = job is not None and job.owns is not Owns.NOTHING and not isinstance(job.job, Stop)
        # There is nothing to probe, or probes are turned off. Only a probe that still hangs is reported.
        if postmaster is None or is_owned_by_job or not settings.primary_probe_timeout:
            self._last_login = _LastLogin()
            self._write_error = None
            return ProbeResult(write=self._failure_if_stuck)
        if probed_postmaster != (postmaster.pid, postmaster.started):  # the last login was to an earlier postmaster
            login = LoginProbe()
            failure = None
        # If the login has not failed, its `detail` says whether, and why, the server is overloaded.
        result = ProbeResult(
            login=failure, write=self._write_error or self._failure_if_stuck, busy="" if failure else login.detail
        )
        is_failing = result.login or result.write or server.phase is Phase.HUNG
        # A tenth is taken off, so that a cycle that comes slightly early does not put the probe off until the next cycle.
        interval = _INTERVAL_WHILE_FAILING_S if is_failing else 0.9 * settings.probe_interval
        self._begin_if_due(partial(self._probe, postmaster, login, failure, is_wal_advancing=is_wal_advancing), interval)
        return result

    def _begin_if_due(self, probe: Callable[[], None], interval: float) -> None:
        """Begins the probe as a task, if the last one began at least `interval` seconds ago and has ended."""
        now = self._clock.now()
        if now - self._last_began_at >= interval and self._tasks.run_now("probe", probe):
            self._last_began_at = now

    def _probe(
        self, postmaster: Postmaster, last_login: LoginProbe, failure: FailedProbe | None, *, is_wal_advancing: bool
    ) -> None:
        """Tries a write and a login. If the login is slow, it also tries a write to the data directory.

        A server whose WAL advances has just tested the disk itself, so it gets no test write.
        """
        try:
            instance = self._instance()
            needs_test_write = not is_wal_advancing
            error = self._test_write(postmaster, instance.wal_dir) if needs_test_write else None
            login = self._test_login(instance, postmaster, last_login, failure)
            if login.slow and needs_test_write and error is None:
                error = self._test_write(postmaster, instance.data_dir)  # which may be on another disk
            if error is None:
                self._write_error = None
            elif self._write_error is None:  # the first error is kept, because it says since when writes have failed
                self._write_error = error
        finally:
            self._failure_if_stuck = None

    def _test_write(self, postmaster: Postmaster, directory: Path) -> FailedProbe | None:
        """Writes a block to the directory, and returns the failure if there is one."""
        if not postmasters.is_alive(postmaster):  # the directory may be a job's by now
            return None
        disk_failure = FailedProbe(Cause.DISK, self._clock.now())
        self._failure_if_stuck = disk_failure
        error = serving.write_block(directory)
        return None if error is None else disk_failure._replace(detail=error)

    def _test_login(
        self, instance: Instance, postmaster: Postmaster, last_login: LoginProbe, failure: FailedProbe | None
    ) -> LoginProbe:
        """Makes a test login, stores its outcome for the loop, and returns it. `failure` is that of the last login."""
        since = self._clock.now() if failure is None else failure.since
        # A login has a deadline, but reading the server's address from its files has none.
        self._failure_if_stuck = FailedProbe(Cause.DISK, instance.after(serving.LOGIN_WITHIN))
        login = serving.log_in(instance, postmaster, since, last_login)
        new_failure = None if login.cause is None else FailedProbe(login.cause, since, login.detail)
        self._last_login = _LastLogin((postmaster.pid, postmaster.started), login, new_failure)
        has_outcome_changed = (new_failure is None) != (failure is None)
        if has_outcome_changed:
            self._wake()
        return login
