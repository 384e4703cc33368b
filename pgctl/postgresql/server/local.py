"""`Server` offers all that the agent does with the local PostgreSQL server. The modules that it calls do the work."""

import logging
import os
import signal
from collections.abc import Callable, Collection, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from copy import copy
from dataclasses import replace
from functools import partial
from typing import Self

from pgctl.config.sections import BootstrapSection, PostgresSection
from pgctl.model.event_history.events import LostWal
from pgctl.model.failover.holdups import SlotPatience, briefly
from pgctl.model.members.member import FailedStart, RejectedParameter, State
from pgctl.model.server import agent_files
from pgctl.model.server.clone_plan import ClonePlan
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.observations import Transaction
from pgctl.model.server.permissions import Permission
from pgctl.model.server.server_config import (
    ChangeForecast,
    LogicalPlan,
    LogicalResult,
    Replacement,
    ServerConfig,
    SlotPlan,
    StopMode,
    StreamsToStop,
    Upstream,
)
from pgctl.model.server.server_state import (
    ControlData,
    LastBackup,
    Phase,
    Positions,
    Postmaster,
    PredecessorState,
    ServerState,
)
from pgctl.model.settings.poolers import Pooler
from pgctl.model.stored.drains import Closing, Sessions
from pgctl.model.wal.lsns import Lsn
from pgctl.model.wal.timelines import TimelineHistory
from pgctl.postgresql import files, kept_files, programs, run
from pgctl.postgresql.config import config_files, last_run, recovery_target, yield_mark
from pgctl.postgresql.failures import Failures
from pgctl.postgresql.instance import CloneMethod, Instance
from pgctl.postgresql.messages.tail import Tail
from pgctl.postgresql.operations import (
    bootstrap,
    checkpoint,
    client_sessions,
    clone,
    host_files,
    reclone,
    replaced_data,
    restored,
    restored_by_hand,
    rewind,
    rewind_source,
    rewind_undo,
    set_aside,
)
from pgctl.postgresql.operations import promote as promotion
from pgctl.postgresql.process import (
    controldata,
    fallback,
    holdups,
    leftovers,
    missing_wal,
    parameter_check,
    postmasters,
    probe,
    restart_forecast,
    start,
    start_errors,
)
from pgctl.postgresql.process.callbacks import Callbacks
from pgctl.postgresql.process.progress import CHECKPOINTER, ProgressDeadline
from pgctl.postgresql.run import Cancelled, Progress
from pgctl.postgresql.server import divergence, poolers, predecessor, transitions
from pgctl.postgresql.server.configuration import Configuration
from pgctl.postgresql.server.state import Completion, StateReader
from pgctl.postgresql.server.transitions import Operation
from pgctl.postgresql.slots import copy as slot_copy
from pgctl.postgresql.slots import full_disk, gaps, physical_slots
from pgctl.postgresql.slots import logical as logical_slots
from pgctl.postgresql.sql import connection, queries
from pgctl.postgresql.sql.connection import Connection
from pgctl.postgresql.wal import archive, cluster_timelines, padding, segments, waldump
from pgctl.postgresql.wal import timeline_history as timeline_histories
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_SESSION_QUERY_TIMEOUT_S = 5.0
"""Seconds for a query on the cycle's session. A timeout closes that session, and a new one may not be available."""


class Server:
    """This operates one data directory and its postmaster.

    `name` is the member's, and becomes application_name. `environment` is the agent's own: child processes get it without
    the agent's variables (see `Instance`). Features pass `probes`, which add to the server's state, and `clone_methods`.
    """

    def __init__(
        self,
        section: PostgresSection,
        scope: str,
        clock: Clock,
        *,
        name: str,
        environment: Mapping[str, str],
        probes: tuple[Completion, ...] = (),
        clone_methods: Mapping[str, CloneMethod] | None = None,
        after_bootstrap_method: tuple[Callable[[Instance], None], ...] = (),
    ) -> None:
        self.failures = Failures(clock, lambda: self._instance.passwords)
        self._instance: Instance = Instance(
            section,
            scope,
            name,
            clock,
            environment,
            find_programs=programs.bin_dir_of_data,
            clone_methods=clone_methods or {},
            after_bootstrap_method=after_bootstrap_method,
            failures=self.failures,
        )
        self._configuration = Configuration(self._instance)
        self._state_reader = StateReader(self._configuration, probes)
        self._callbacks = Callbacks(self._instance)
        self._pooler_consoles = poolers.Consoles()
        self._stream_stopper = gaps.StreamStopper()
        self._retries_failed_change = False
        """Whether a start tries parameters that an earlier start has failed with. `insist` sets it for one job."""

    def for_job(self, progress: Progress, cancelled: Cancelled) -> Self:
        """Returns a copy of this object for one job, which reports to `progress` and can be ended by `cancelled`."""
        job_server = copy(self)
        job_server._instance = replace(self._instance, progress=progress, cancelled=cancelled)
        return job_server

    # --- reading: cycle thread ----------------------------------------------------------------------------------------

    def probe(self, budget: Seconds) -> ServerState:
        """Returns the state of the server, within `budget`. Never raises for a sick server: `problem` says what is wrong."""
        self._callbacks.reap(self._configuration.options())
        instance = self.configured()
        state = self._state_reader.read(instance, budget)
        self._stream_stopper.catch_up(instance, state)
        return state

    def probe_replication(self, last: ServerState, budget: Seconds) -> ServerState:
        """Returns the state as `probe` does. For an otherwise unchanged primary, it reads only positions and walsenders.

        Raises ServerError if that query fails.
        """
        instance = self.configured()
        deadline = instance.after(budget)
        refreshed = self._state_reader.probe.refresh_replication(instance, last, deadline)
        return refreshed or self.probe(Seconds(deadline - instance.clock.now()))

    def postmaster_fd(self) -> int | None:
        """Returns a descriptor that becomes readable when the server that `probe` found last exits or crashes; or None.

        It also becomes readable when a standby's stream ends. The caller must not close it. This reads no file, as the disk
        may hang. Source: pidfd_open(2).
        """
        return self._state_reader.probe.exit_watch_fd()

    def timeline_history(self, timeline: int) -> TimelineHistory | None:
        """Returns the local history file of `timeline`; None when there is none (timeline 1 never has one)."""
        return timeline_histories.local(self._instance, timeline)

    def timeline_began(self, timeline: int) -> float | None:
        """Returns when this server opened or got `timeline`, in seconds since 1970; None if that is unknown."""
        return timeline_histories.written_at(self._instance, timeline)

    def is_running(self) -> bool:
        """Returns whether a postmaster runs, without connecting to it. Any thread may call this."""
        return postmasters.find(self._instance) is not None

    def has_died(self, postmaster: Postmaster) -> bool:
        """Returns whether that postmaster is gone. If it is just exiting, this waits a moment for its end."""
        return postmasters.has_died(postmaster)

    def kill_at_once(self, postmaster: Postmaster) -> None:
        """Kills that postmaster and its children. Reads no file, and does not wait for them. Raises ServerError."""
        postmasters.kill_at_once(postmaster)

    def end_orphans(self, *, must_end: bool = True) -> None:
        """Kills server processes that have no postmaster, or none that postmaster.pid names. Raises ServerError."""
        leftovers.end_orphans(self._instance, must_end=must_end)

    def upstream_history(self, upstream: Upstream, budget: Seconds, *, replayed: Lsn | None = None) -> TimelineHistory:
        """Returns another server's timeline history, and whether the local WAL has diverged from it. Raises ServerError.

        `replayed` is the replay position of a local standby that receives nothing.
        """
        return divergence.upstream_history(self.configured(), upstream, replayed, self._instance.after(budget))

    def own_wal(self, source: Upstream, budget: Seconds) -> LostWal | None:
        """Returns the local WAL that is not in `source`'s history; None if there is none. Raises ServerError."""
        return divergence.own_wal(self.configured(), source, self._instance.after(budget))

    def missing_wal(self, leader: Upstream, lsn: Lsn, budget: Seconds) -> str:
        """Returns the segment with `lsn`, if this standby waits for it and neither archive nor leader has it.

        Raises ServerError.
        """
        return missing_wal.find(self.configured(), leader, lsn, self._instance.after(budget))

    def state_of(
        self, server: Upstream | None, identifier: str, wal_end: Lsn | None, budget: Seconds
    ) -> PredecessorState | None:
        """Returns the state of the last leader's server, or None if it is unknown. Raises ServerError."""
        return predecessor.read(self.configured(), server, identifier, wal_end, self._instance.after(budget))

    def sync_names_of(self, upstream: Upstream, budget: Seconds) -> str:
        """Returns the value of synchronous_standby_names on another server. Raises ServerError."""
        deadline = self._instance.after(budget)
        with connection.remote_replication(self.configured(), upstream, deadline) as conn:
            return str(conn.row("SHOW synchronous_standby_names", None, deadline)[0])

    # --- small changes: cycle thread, or within a job -------------------------------------------------------------------

    def set_dynamic_section(self, document: Mapping[str, object]) -> None:
        """Sets the cluster-wide `postgresql` section that is in effect. Methods that take a `ServerConfig` set it too.

        Call this after every reading of the DCS: a server that is down has no other source for use_pg_rewind.
        """
        self._configuration.dynamic = document

    def rejected_parameters(
        self, document: Mapping[str, object], *, with_own: bool = False
    ) -> tuple[RejectedParameter, ...]:
        """Returns the parameters of a cluster-wide `postgresql` section that the server would reject.

        `with_own` includes the local section. Changes nothing; any thread may call it. Raises ServerError if the check
        fails.
        """
        return self._configuration.rejected_in_section(document, with_own=with_own)

    def end_client_sessions(self, closing: Closing) -> Sessions:
        """Ends the sessions of a standby's clients that `closing` selects. Any thread may call it. Raises ServerError."""
        return client_sessions.end(self.configured(), closing)

    def long_transactions(self) -> tuple[Transaction, ...]:
        """Returns the clients' transactions that have run for long. Any thread may call it. Raises ServerError."""
        return client_sessions.long_transactions(self.configured())

    def forecast_change(self, patch: Mapping[str, object]) -> ChangeForecast:
        """Returns what a patch of the cluster-wide `postgresql` section would do to this server.

        Changes nothing; any thread may call it. Raises ServerError if the server runs and does not answer.
        """
        conf = self._configuration.last_written
        if conf is None:
            conf = ServerConfig(standby=(self._instance.data_dir / "standby.signal").exists())
        return restart_forecast.of_patch(self.configured(), conf, self._configuration.dynamic, patch)

    def write_conf(self, conf: ServerConfig, *, reload: bool, on_reload: Callable[[], None] = run.ignore) -> bool:
        """Writes the configuration files, and returns whether any changed. With `reload`, the server then reads them.

        `on_reload` is called right after the signal, because the check that follows is slow.
        An empty or unreadable data directory is left alone. Raises ServerError, also for a standby's configuration while a
        server runs that may be a primary.

        Neither commits nor a promotion must wait just because a file cannot be written. So the server then gets only
        its synchronous standbys, in another way, and the error is reported (`ServerState.conf_write_due`).
        """
        self._configuration.dynamic = conf.postgresql
        if probe.phase_from_files(self._instance) in (Phase.EMPTY, Phase.UNREADABLE):
            return False
        if self._would_misconfigure_primary(conf):
            raise ServerError("the server gets no standby's configuration", detail="it runs, and may be a primary")
        previous = self._configuration.last_written
        try:
            changed = self._configuration.write(conf, reload=reload)
        except ServerError as error:
            was_closed = previous is not None and (previous.closed or previous.read_only)
            if was_closed or not (reload and conf.serves_commits):
                raise
            changed = self._configuration.write_only_sync_names(conf, error) or conf != previous
            if changed:  # some files may have been written before the error
                self.reload()
            return changed
        # A streaming standby gets the history files from its upstream. One that is about to start, or that follows only an
        # archive, needs them from the DCS.
        if conf.standby and (conf.archive_timeline or not reload):
            has_target = bool(recovery_target.target_time(self._instance.data_dir))
            control = controldata.read(self._instance)
            cluster_timelines.write_history_files(self._instance, control, conf.timelines, has_recovery_target=has_target)
        if changed and reload:
            if conf.standby:
                physical_slots.try_create_on_upstream(self.configured(conf), conf.upstream)
            self.reload()
        if reload:
            on_reload()
            self._configuration.check_start_after_reload(conf)
        return changed

    def _would_misconfigure_primary(self, conf: ServerConfig) -> bool:
        """Returns whether `conf` is a standby's, although a server runs that is not known to be one.

        Somebody may have started or promoted it since the last probe. Its commits would then wait for no standby.
        """
        if not conf.standby or not self.is_running() or probe.has_signal_file(self._instance):
            return False
        control = controldata.read_if_possible(self._instance)
        return control is None or control.state != "in archive recovery"

    def reload(self) -> None:
        """Makes the postmaster read its files again, and calls on_reload. Does nothing without a postmaster."""
        if (postmaster := postmasters.find(self._instance)) is not None:
            postmasters.send_signal(postmaster, signal.SIGHUP)
            self._callbacks.reloaded(self._configuration.options())

    def change_slots(self, plan: SlotPlan) -> None:
        """Drops, creates and advances slots. A failure does not stop the others. Raises ServerError naming each failure."""
        deadline = self._instance.after(Seconds(5.0))
        instance = self.configured()
        physical_slots.apply(instance, partial(self._state_reader.probe.connection, instance, deadline), plan, deadline)

    def maintain_logical_slots(self, plan: LogicalPlan, stopped: Cancelled) -> tuple[LogicalResult, tuple[str, ...]]:
        """Carries out the plan. Returns the state of the logical slots, and a line for each failed step.

        It opens its own connections; call it in a thread of its own.
        """
        return logical_slots.maintain(self.configured(), plan, stopped)

    def positions(self, budget: Seconds) -> Positions:
        """Returns the server's WAL positions. Any thread may call it: it uses the cycle's session, or else a temporary one.

        An unresponsive server may take longer than `budget`, so that a short budget does not close the cycle's session.
        Raises ServerError.
        """
        session = self._state_reader.probe.session
        if session is not None:
            positions = queries.read_positions(session, self._instance.after(Seconds(max(budget, _SESSION_QUERY_TIMEOUT_S))))
        else:
            deadline = self._instance.after(budget)
            with connection.local(self.configured(), "metrics", deadline, timeout=budget) as conn:
                positions = queries.read_positions(conn, deadline)
        if positions.phase is Phase.STANDBY and positions.lsn:
            return positions._replace(timeline=segments.timeline_at(self._instance, positions.lsn))
        return positions

    def activity(self, budget: Seconds) -> str:
        """Returns what a stop would interrupt, in words: a backup or a long transaction; empty if nothing.

        Raises ServerError.
        """
        return queries.read_activity(self.configured(), self._instance.after(budget))

    def nudge_standbys(self, budget: Seconds) -> None:
        """Makes standbys report their positions, so that PostgreSQL checks waiting commits again. Raises ServerError."""
        queries.nudge_standbys(self.configured(), self._instance.after(budget))

    def wake_recovery(self) -> None:
        """Makes a standby that waits to connect to its upstream again do so now."""
        promotion.wake(promotion.startup_processes(postmasters.find(self._instance)))

    def request_checkpoint(self, budget: Seconds) -> None:
        """Asks for an immediate checkpoint, and does not wait for it. Raises ServerError."""
        with connection.local(self.configured(), "checkpoint", self._instance.after(budget)) as conn:
            conn.send_statement("CHECKPOINT")

    def end_replay_blockers(self) -> tuple[str, ...]:
        """Ends the sessions that this standby's replay waits for, and names them. Raises ServerError."""
        deadline = self._instance.after(_SESSION_QUERY_TIMEOUT_S)
        with self._session("holdups", deadline) as conn:
            return holdups.end_replay_blockers(conn, deadline)

    def end_transactions(self, patience: float) -> holdups.EndedTransactions:
        """Terminates the transactions that are open now and outlast `patience` seconds, before a stop.

        Raises ServerError.
        """
        with self._session("holdups", self._instance.after(_SESSION_QUERY_TIMEOUT_S)) as conn:
            return holdups.end_transactions(self._instance, conn, patience)

    def end_stalled_standbys(self, candidate: str, among: Collection[str] | None) -> tuple[str, ...]:
        """Disconnects the standbys that confirm no WAL, except `candidate`, and names them. Raises ServerError.

        If `among` is given, only the standbys with these names are disconnected.
        """
        with self._session("holdups", self._instance.after(_SESSION_QUERY_TIMEOUT_S)) as conn:
            return holdups.end_stalled_standbys(self._instance, conn, candidate, among)

    def send_padding_ahead(self, standby: str) -> None:
        """Sends a standby the padding of the last WAL segment before a stop, so that the shutdown need not.

        Raises ServerError.
        """
        padding.send_ahead(self.configured(), standby)

    def watch_shutdown(
        self, candidate: str, *, patient: bool = False, slot_patience: SlotPatience = briefly
    ) -> Callable[[], tuple[str, ...]]:
        """Returns a function to call repeatedly during a stop, which ends the walsenders that hold it up.

        Call this before the stop. The standby `candidate`, which is to be promoted, may take longer than the others, and
        with `patient` it has no limit. `slot_patience` gives the time of the logical consumers. Raises ServerError.
        """
        deadline = self._instance.after(_SESSION_QUERY_TIMEOUT_S)
        with self._session("holdups", deadline) as conn:
            receivers = holdups.slow_receivers(conn, candidate, deadline, patient=patient, slot_patience=slot_patience)
        return holdups.ShutdownWatch(self._instance, receivers)

    def watch_last_wal(self, patience: float = 0.0, grace: float = 0.0) -> Callable[[], tuple[str, ...]]:
        """Returns a function to call repeatedly during the stop of a server that is to start again.

        From `grace` seconds after the shutdown checkpoint it ends the archiver, and after `patience` seconds the walsenders.
        """
        return holdups.LastWalWatch(self._instance, patience, grace)

    def _session(self, purpose: str, deadline: Instant) -> AbstractContextManager[Connection]:
        """Returns the cycle's session, as the server may allow no other; else a temporary one. Raises ServerError."""
        session = self._state_reader.probe.session
        return nullcontext(session) if session is not None else connection.local(self.configured(), purpose, deadline)

    def run_callback(self, action: str, role: str) -> None:
        """Starts the configured callback in the background, and ends one that still runs."""
        self._callbacks.run(self._configuration.options(), action, role)

    def has_callback(self, action: str) -> bool:
        """Returns whether a callback is configured for that action. Any thread may ask."""
        return bool(self._configuration.options().callbacks.get(action))

    def callback_ended(self, longest: Seconds) -> bool:
        """Returns whether all callbacks but on_reload end within `longest`. Any thread may ask."""
        return self._callbacks.ended(longest)

    def wait_for_callback(self, longest: Seconds) -> None:
        """Returns once no callback but on_reload runs, or after `longest`."""
        self._callbacks.wait(self._configuration.options(), longest)

    def reconfigure(self, section: PostgresSection) -> None:
        """Uses a section that was read again; a job under way keeps the old one. For the cycle thread."""
        if section == self._instance.section:
            return
        self._instance = replace(self._instance, section=section)
        self._configuration.bare_instance = self._instance
        self._state_reader.probe.close()

    def close(self) -> None:
        """Closes the handles, and leaves the server as it is."""
        self._state_reader.probe.close()
        self._callbacks.reap(self._configuration.options())

    # --- long operations: a job thread runs one at a time; `transitions` says which is possible when ----------------------

    def start(self, conf: ServerConfig, *, deadline: Instant, archive_first: bool = False) -> None:
        """Writes the configuration and starts the server. Returns when it accepts connections.

        `archive_first` archives the last segment of a primary that becomes a standby of another cluster.

        Raises ServerError: `message` names what is wrong, `detail` quotes the server log, `hint` says what to do. If the
        deadline passes or the job is cancelled, the postmaster is left starting.
        """
        self.require(Operation.START)
        self._state_reader.problem = ""
        full_disk.free_wal(self._instance, conf.member_slots)
        try:
            host_files.restore(self._instance)
            if conf.standby:
                restored.remove_unfinished_mark(self._instance)  # a standby has no bootstrap to finish
            else:  # the mark of `keep_data` ends when the server is the primary again
                kept_files.remove(self._instance.data_dir, agent_files.KEEP_DIVERGED)
            self.write_conf(conf, reload=False)
            physical_slots.try_create_on_upstream(self.configured(), conf.upstream)
            if archive_first:
                archive.archive_last_segment(self.configured(conf), controldata.read(self._instance))
            slot_copy.copy_missing(self.configured(conf), conf)
            self._start_with_usable_hba(conf, deadline)
        except ServerError as error:
            parameter_check.clear_cache()
            self._state_reader.problem = str(error)
            raise

    def insist(self) -> None:
        """Makes this job's start try the configured parameters, even if the server has failed to start with them."""
        self._retries_failed_change = True

    def failed_start(self) -> FailedStart | None:
        """Returns the configured change with which the server did not start, or None.

        The server has its former values instead.
        """
        return last_run.read(self._instance).failure(last_run.configured(self.configured()))

    def await_start(self, *, deadline: Instant) -> None:
        """Waits until a server that `start` has left starting accepts connections. Raises ServerError."""
        self._state_reader.problem = ""
        instance = self._instance
        postmaster = postmasters.find(self._instance)
        if postmaster is None:
            raise start.explain_failure(instance, Tail(), 0)
        if not start.wait_until_ready(instance, postmaster.pid, stale=None, deadline=deadline, recovering=None):
            raise start.explain_failure(instance, Tail(), postmaster.pid)

    def _start_with_usable_hba(self, conf: ServerConfig, deadline: Instant) -> None:
        """Starts the server. If it rejects pg_hba.conf, tries again with the last accepted one. Raises ServerError."""
        instance = self.configured(conf)
        try:
            fallback.start_or_fall_back(instance, conf, deadline, insist=self._retries_failed_change)
            self._configuration.note_started(conf)
        except start_errors.HbaError as error:
            if not config_files.restore_hba(instance):
                raise
            log.error("%s; the server starts with the last pg_hba.conf that it took", error)
            fallback.start_or_fall_back(instance, conf, deadline, insist=self._retries_failed_change)
            reason = f"the last pg_hba.conf is in effect, as the current one has an error: {error.detail}"
            self._configuration.note_started(conf, reason)

    def checkpoint(self, *, deadline: Instant) -> bool:
        """Runs a checkpoint while writes continue, so that the shutdown checkpoint is short.

        The deadline starts over whenever the checkpoint makes progress. Returns False if it passes. Another failure is
        only logged.
        """
        return not self.is_running() or checkpoint.before_stop(self.configured(), deadline)

    def stop(
        self,
        mode: StopMode,
        *,
        deadline: Instant | None,
        before_signal: Callable[[], None] = run.ignore,
        on_safe: Callable[[ControlData], None] | None = None,
        on_closed: Callable[[], None] = run.ignore,
        meanwhile: Callable[[], None] = run.ignore,
        drain: bool = False,
        patient: bool = False,
    ) -> ControlData | None:
        """Stops the server, if it runs, and returns the content of pg_control. Raises ServerError.

        When the deadline passes an immediate stop follows, and five seconds later SIGKILL for all its processes. Without a
        deadline it waits until the server is gone or the job is cancelled. With `patient` the deadline starts over
        whenever the shutdown checkpoint makes progress.

        `before_signal` is called after the operator's before_stop script, and may raise to leave the server running.
        `on_closed` is called when the server begins to disconnect its clients. `on_safe` is called once the shutdown
        checkpoint is written, even if the archiver and walsenders still run. `meanwhile` is called again and again.
        Before a standby stops, clients that are just logging in get a second to leave (`postmasters.drain`). With `drain`,
        those of a primary get that too.

        A primary that `probe` has found gets its signal before the data directory is touched, because the disk may hang.
        """
        readings = self._state_reader.probe

        def find_postmaster() -> Postmaster | None:
            return readings.known_postmaster() or postmasters.find(self._instance)

        if mode is not StopMode.IMMEDIATE and find_postmaster() is not None:
            self._callbacks.run_and_wait(self._configuration.options(), "before_stop", deadline)
        before_signal()
        if (postmaster := find_postmaster()) is None:
            return controldata.read(self._instance)
        if drain or (not readings.may_be_primary(postmaster) and probe.phase_from_files(self._instance) is Phase.STANDBY):
            on_closed()
            postmasters.drain(self._instance)
            on_closed = run.ignore  # it must be called only once
        has_stalled: Cancelled = run.never
        if patient and deadline is not None:
            has_stalled = ProgressDeadline(
                self._instance, CHECKPOINTER, deadline, "waiting for the server to stop"
            ).has_passed
            deadline = None  # `has_stalled` takes its place

        def has_lost_data() -> bool:
            return readings.postmaster_without_data(self._instance) is not None

        postmasters.stop(
            self._instance, mode, deadline, on_safe, postmaster, meanwhile, on_closed, has_stalled, has_lost_data
        )
        self._state_reader.problem = ""
        return controldata.read(self._instance)

    @property
    def poolers(self) -> tuple[Pooler, ...]:
        """Returns the PgBouncers whose clients wait while the primary moves."""
        return self._configuration.options().poolers

    def pause_poolers(self, paused: tuple[Pooler, ...], longest: Seconds) -> str:
        """Pauses the poolers, and waits up to `longest` for their transactions. Returns a summary for the event history."""
        return poolers.pause_and_report(self.configured(), paused, longest)

    def resume_pooler(self, pooler: Pooler) -> str | None:
        """Resumes the pooler. Returns why that failed, or None. Any thread may call it."""
        return self._pooler_consoles.resume(self._instance, pooler)

    def check_slot_copy(self, conf: ServerConfig) -> None:
        """Raises ServerError if a start could copy none of the missing logical slots."""
        slot_copy.check(self.configured(conf), conf)

    def check_restart(self, conf: ServerConfig) -> None:
        """Writes `conf` before a stop. Raises ServerError if the running server could not start again with it."""
        if self.is_running() and not self._would_misconfigure_primary(conf):
            self._configuration.dynamic = conf.postgresql
            self._configuration.check_restart(conf)

    def check_files(self, conf: ServerConfig) -> None:
        """Writes the files, without the operator's rejected lines. Raises ServerError if the server could not restart.

        It does nothing while the server is down.
        """
        if self.is_running() and not self._would_misconfigure_primary(conf):
            self._configuration.check_files(conf)

    def watch_files(self, conf: ServerConfig, *, force: bool = False) -> bool:
        """Checks whether the server could restart, if a file has changed or with `force`. Returns True for a new result."""
        return self._configuration.watch_files(conf, force=force)

    def history_to_restart_with(self, lsn: Lsn | None) -> TimelineHistory | None:
        """Returns this standby's true history if a promotion would now write a false one. Raises ServerError.

        `lsn` is how far its WAL is known to go.
        """
        return promotion.history_to_restart_with(self.configured(), lsn)

    def ends_with_shutdown(self, lsn: Lsn | None) -> bool:
        """Returns whether the WAL, which is known to go as far as `lsn`, ends with a primary's shutdown checkpoint."""
        deadline = self._instance.after(Seconds(10.0))
        return lsn is not None and waldump.ends_with_shutdown(self.configured(), lsn, deadline)

    def promote(
        self,
        *,
        timeline: int = 0,
        lsn: Lsn | None = None,
        stop_streams: StreamsToStop = StreamsToStop(),
        deadline: Instant,
        point_of_no_return: Callable[[], bool],
        held_up: Callable[[], None] = run.ignore,
        on_open: Callable[[], None] = run.ignore,
    ) -> int:
        """Runs pre_promote, asks `point_of_no_return` once, promotes, and returns the new timeline: at least `timeline`.

        `lsn` is how far its WAL is known to go. `held_up` is called now and then while replay takes long. `on_open` is
        called as soon as the server has left recovery, before the work that clients need not wait for. The deadline
        starts over whenever replay makes progress.

        Raises ServerError. Nothing was promoted if the script failed or `point_of_no_return` returned False; otherwise
        `detail` says what happened.
        """
        self.require(Operation.PROMOTE)
        options = self._configuration.options()
        if options.pre_promote:
            self._instance.progress("running the pre_promote script")
        if (failure := self._callbacks.run_and_wait(options, "pre_promote", deadline)) is not None:
            raise failure

        def commit_to_promotion() -> bool:
            if not point_of_no_return():
                return False
            kept_files.remove(self._instance.data_dir, agent_files.KEEP_DIVERGED)
            if kept_files.remove(self._instance.data_dir, agent_files.RECOVERY_TARGET):
                archive.archive_own_timeline(self._instance, controldata.read(self._instance))
            return True

        log_in_to_poolers = partial(self._pooler_consoles.log_in, self._instance, self.poolers)
        with self._stream_stopper.at_promotion(self.configured(), stop_streams):
            return promotion.promote(
                self.configured(),
                timeline,
                lsn,
                deadline,
                may_promote=commit_to_promotion,
                on_slow_replay=held_up,
                on_signal=log_in_to_poolers,
                on_open=on_open,
            )

    def bootstrap(
        self, section: BootstrapSection, conf: ServerConfig, *, on_state: Callable[[State], object] = run.ignore
    ) -> None:
        """Makes a new cluster in an empty data directory, and leaves it running as a primary.

        It also finishes an earlier agent's bootstrap (`ServerState.unfinished`). `on_state` receives the stages of a custom
        method.

        Raises ServerError; the data directory is then stopped and renamed to `<data_dir>.failed`.
        """
        is_resumed = kept_files.exists(self._instance.data_dir, agent_files.UNFINISHED)
        has_custom_method = bootstrap.custom_method(section) is not None
        if not is_resumed:
            self.require(Operation.BOOTSTRAP)
        self._configuration.check_parameters(conf, force=True)
        instance = self.configured(conf)
        try:
            if is_resumed:
                postmasters.stop(instance)  # an earlier agent started it
            else:
                if has_custom_method:
                    on_state(State.RUNNING_CUSTOM_BOOTSTRAP)
                bootstrap.create_data(instance, section)
            if has_custom_method:
                on_state(State.STARTING_AFTER_CUSTOM_BOOTSTRAP)
            bootstrap.open_cluster(instance, section, conf)
        except ServerError:
            bootstrap.set_aside(self._instance)
            raise

    def clone(self, source: Upstream | None, conf: ServerConfig, *, replacing: Replacement | None = None) -> None:
        """Fills the empty data directory from `source`; without one, by the methods that need no leader. Does not start.

        With `replacing` the directory need not be empty: the clone takes the place of the present data. Raises ServerError;
        the files of this clone are then removed.
        """
        replaced_data.recover(self._instance.data_dir)
        self.require(Operation.CLONE if replacing is None else Operation.REMOVE)
        if replacing is None:
            clone.clone(self.configured(conf), source, conf.create_replica_methods)
        else:
            leftovers.end_orphans(self._instance)
            if replacing.requested and os.path.exists(self._instance.data_dir / "PG_VERSION"):
                kept_files.write(self._instance.data_dir, agent_files.TO_REPLACE, self._instance.name)
            reclone.reclone(self.configured(conf), source, conf.create_replica_methods, replacing)
        self._state_reader.problem = ""

    def recover_interrupted_clone(self) -> None:
        """Ends the clone of an earlier agent, and puts back the data that it was to replace. A failure is only logged."""
        with suppress(ServerError, OSError):  # a process that survives SIGKILL writes no more
            clone.end_abandoned(self._instance)
        try:
            replaced_data.recover(self._instance.data_dir)
        except ServerError as error:
            log.error("%s", error.with_hint)
        if kept_files.read(self._instance.data_dir, agent_files.TO_REPLACE) == self._instance.name:
            message = "the clone was not finished, so the member has the data that were to be replaced"
            unfinished = ServerError(message, hint="Run `pgctl reinit` again.")
            log.error("%s", unfinished.with_hint)
            self.failures.note(Subject.REQUEST, "reinitialize", unfinished)

    def plan_clone(self, source: Upstream | None, methods: tuple[str, ...] | None, *, loss_accepted: bool) -> ClonePlan:
        """Returns whether a clone of `source` fits on disk, and the present data can be kept meanwhile.

        Any thread may call it.
        """
        return reclone.plan(self.configured(), source, methods, loss_accepted=loss_accepted)

    def put_back_replaced_data(self) -> None:
        """Removes a clone whose server does not start, if the data that it has replaced are kept. Raises ServerError."""
        self.require(Operation.REMOVE)
        replaced_data.put_back(self._instance.data_dir)
        self._state_reader.problem = ""

    def mark_data(self, yields_to: str) -> None:
        """Marks the data to yield to those with this system identifier, or removes the mark. Raises ServerError."""
        yield_mark.write(self._instance.data_dir, yields_to)
        if yields_to:
            log.info("the data here yield to those of another major version: identifier=%s", yields_to)
        else:
            log.info("the data here no longer yield to those of another major version")

    def remove_replaced_data(self, permission: Permission | None) -> None:
        """Removes the data that a clone has replaced. That may take long; a failure is only logged."""
        try:
            replaced_data.remove(self._instance.data_dir, permission)
        except ServerError as error:
            log.error("%s", error.with_hint)

    def check_source(self, source: Upstream | None, conf: ServerConfig, identifier: str = "") -> None:
        """Checks that `source` can be cloned, before the local data are removed. Raises NotBegun.

        `identifier` is the system identifier that the source must have; the default is that of the local data.
        """
        clone.check_source(self.configured(conf), source, identifier or controldata.identifier(self._instance))

    def rewind(self, source: Upstream, conf: ServerConfig, *, before: Callable[[], None] = run.ignore) -> None:
        """Stops the server if it runs, and brings its data back to the fork point with `source`. Does not start.

        `before` is called once the source has answered, and nothing here is changed yet.
        Raises NotBegun if nothing was done. After another ServerError the data are as pg_rewind left them; see `detail`.
        """
        replaced_data.check_rewind(self._instance.data_dir)
        timeline = rewind_source.check(self.configured(conf), source)
        rewind_undo.undo(self.configured(conf), source)
        before()
        if self.is_running():
            self.stop(StopMode.FAST, deadline=self._instance.after(Seconds(60.0)), patient=True)
        self.require(Operation.REWIND)
        host_files.save(self.configured(conf))
        full_disk.free_wal(self._instance, conf.member_slots)
        self.write_conf(conf, reload=False)  # a server that cannot take its configuration cannot finish its recovery either
        host_files.remove_links(self.configured(conf))
        rewind.rewind(self.configured(conf), source, timeline, conf, controldata.read(self._instance))

    def check_set_aside(self, *, required: bool) -> bool:
        """Returns whether the data directory can be set aside. With `required` raises ServerError if it cannot."""
        try:
            set_aside.check(self._instance.data_dir)
        except ServerError as error:
            if required:
                raise
            log.warning("%s", error)
            return False
        return True

    def keep_data(self) -> None:
        """Marks the data, so that they are set aside and not removed when another member's data replace them.

        The mark is removed if this server becomes the primary again. Raises ServerError.
        """
        kept_files.write(self._instance.data_dir, agent_files.KEEP_DIVERGED)

    def set_data_aside(self, reason: str, *, required: bool, former: bool = False) -> str:
        """Renames the data directory, which may hold data that no other member has. Returns its new path.

        With `former` the data are those of a former major version. The name then has that version, and
        `pgctl upgrade --finish` will remove the directory.

        If renaming is impossible it raises ServerError with `required`, and otherwise returns an empty text.
        """
        self.require(Operation.REMOVE)
        leftovers.end_orphans(self._instance)
        host_files.save(self.configured())
        try:
            major = files.known_major(self._instance.data_dir) if former else 0
            suffix = f"{agent_files.FORMER_VERSION.prefix}{major}" if former else set_aside.DIVERGED
            new_path = set_aside.rename(self._instance.data_dir, reason, self._instance.clock.wall(), suffix)
        except ServerError as error:
            if required:
                raise
            log.warning("%s", error)
            return ""
        self._state_reader.problem = ""
        return str(new_path)

    def recover_backup(self, conf: ServerConfig, timeline: int) -> None:
        """Recovers a backup that an operator restored, and begins `timeline`. Leaves the server stopped.

        It may be repeated after an interruption, or after WAL was missing. Raises ServerError.
        """
        instance = self.configured(conf)
        postmasters.stop(instance)
        restored_by_hand.recover(instance, conf, timeline)

    # --- also for features, which bring operations of their own -----------------------------------------------------------

    @property
    def instance(self) -> Instance:
        """Returns the instance without options: enough for its files and processes."""
        return self._instance

    def configured(self, conf: ServerConfig | None = None) -> Instance:
        """Returns the instance with the options in effect. If `conf` is given, its options take effect."""
        if conf is not None:
            self._configuration.dynamic = conf.postgresql
        if self._instance is self._configuration.bare_instance:  # a job has its own
            return self._configuration.instance(conf)
        return replace(self._instance, options=self._configuration.options(conf))

    def require(self, operation: Operation) -> None:
        """Raises ServerError if the operation is not possible in the server's phase."""
        transitions.require(operation, probe.phase_from_files(self._instance))

    def forget_problem(self) -> None:
        """Forgets why the last start failed, once the data have been replaced."""
        self._state_reader.problem = ""

    def note_last_backup(self, last: LastBackup | None) -> None:
        """Sets what `probe` reports as the last base backup. Any thread may call it."""
        self._state_reader.last_backup = last
