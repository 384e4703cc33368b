"""What the agent asks of the local server between two jobs: its state, and small changes."""

import signal
from collections.abc import Mapping
from copy import copy
from dataclasses import replace
from functools import partial
from typing import Self

from pgctl.backup.rules.catalog import BackupList
from pgctl.config.sections import PostgresSection
from pgctl.model import timeline as timelines
from pgctl.model.events import LostWal
from pgctl.model.lsn import Lsn
from pgctl.model.member import RejectedParameter
from pgctl.model.server import LastBackup, Phase, Positions, ServerState
from pgctl.model.server_config import LogicalPlan, LogicalResult, ServerConfig, SlotPlan, Upstream
from pgctl.model.timeline import TimelineHistory
from pgctl.postgresql import programs
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import recovery_backup
from pgctl.postgresql.process import controldata, missing_wal, probe, rewinding, server_log
from pgctl.postgresql.process import postmaster as postmasters
from pgctl.postgresql.process.callbacks import Callbacks
from pgctl.postgresql.run import Cancelled, Progress
from pgctl.postgresql.server import transitions
from pgctl.postgresql.server.configuration import Configuration
from pgctl.postgresql.server.state import StateReader
from pgctl.postgresql.server.transitions import Operation
from pgctl.postgresql.slots import logical as logical_slots
from pgctl.postgresql.slots import physical as physical_slots
from pgctl.postgresql.sql import connection, queries
from pgctl.postgresql.wal import cluster_timelines, same_log, waldump
from pgctl.postgresql.wal import timeline_history as timeline_histories
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds
from pgctl.upgrade.host_report import HostReport

_ANSWER = 5.0
"""Seconds for a query on the cycle's session. A timeout closes that session, and a new one may not be available."""


class RunningServer:
    """One data directory and its postmaster. `name` is the member's, and becomes application_name. `environment` is the
    agent's own: child processes get it without the agent's own variables (see `instance`).
    """

    def __init__(
        self, section: PostgresSection, scope: str, clock: Clock, *, name: str, environment: Mapping[str, str]
    ) -> None:
        self._instance = Instance(section, scope, name, clock, environment, programs.of_data)
        self._configuration = Configuration(self._instance)
        self._state = StateReader(self._configuration)
        self._callbacks = Callbacks(self._instance)

    def for_job(self, progress: Progress, cancelled: Cancelled) -> Self:
        """A copy of this object for one job, which reports to `progress` and can be ended by `cancelled`."""
        own = copy(self)
        own._instance = replace(self._instance, progress=progress, cancelled=cancelled)
        return own

    # --- reading: cycle thread ----------------------------------------------------------------------------------------

    def probe(self, budget: Seconds) -> ServerState:
        """The state of the server, within `budget`. Never raises for a sick server: `problem` says what is wrong."""
        self._callbacks.reap()
        server_log.bound(self._instance.start_log)
        return self._state.read(self._configured(), budget)

    def postmaster_fd(self) -> int | None:
        """A pidfd of the postmaster, readable when it exits; the same one until then. None when there is no postmaster.

        It is closed here, not by the caller. Source: pidfd_open(2).
        """
        return self._state.probe.postmaster_fd(self._instance)

    def timeline_history(self, timeline: int) -> TimelineHistory | None:
        """The local history file of `timeline`; None when there is none (timeline 1 never has one)."""
        return timeline_histories.local(self._instance, timeline)

    def is_running(self) -> bool:
        """Whether there is a postmaster. Asks it nothing; any thread may call this."""
        return postmasters.find(self._instance) is not None

    def end_orphans(self) -> None:
        """Kills server processes that have no postmaster, or none that postmaster.pid names. Raises ServerError."""
        postmasters.end_orphans(self._instance)

    def upstream_history(self, upstream: Upstream, budget: Seconds, *, replayed: Lsn | None = None) -> TimelineHistory:
        """Another server's timeline and history, and whether the local WAL has diverged from it. Raises ServerError.

        `replayed` is the replay position of a local standby that receives nothing.
        """
        instance, deadline = self._configured(), self._instance.after(budget)
        found = timeline_histories.remote(instance, upstream, controldata.identifier(self._instance), deadline)
        if rewinding.cut_short(instance.data_dir):
            return found._replace(parted=rewinding.parting(instance.data_dir, found.timeline))
        control = controldata.read(self._instance)
        return found._replace(parted=same_log.parting(instance, upstream, found, control, replayed, deadline))

    def own_wal(self, source: Upstream, budget: Seconds) -> LostWal | None:
        """The local WAL that is not in `source`'s history; None if there is none. Raises ServerError."""
        control, deadline = controldata.read(self._instance), self._instance.after(budget)
        if control is None:
            return None
        history = timeline_histories.remote(self._configured(), source, control.system_identifier, deadline)
        line = control.last_timeline
        own = timeline_histories.local(self._instance, line)
        parted = own is not None and own.switches and not timelines.agree(own, history)
        fork = own.switches[-1].lsn if own is not None and parted else timelines.fork_point(history, line)
        return None if fork is None else waldump.measure_own_branch(self._instance, line, fork, deadline)

    def missing_wal(self, leader: Upstream, lsn: Lsn, budget: Seconds) -> str:
        """The segment with `lsn`, if this standby waits for it and neither archive nor leader has it. Raises ServerError."""
        return missing_wal.find(self._configured(), leader, lsn, self._instance.after(budget))

    def upgrade_report(self, major: int | None, budget: Seconds, cancelled: Cancelled) -> HostReport:
        """Reports whether this host is ready for an upgrade to `major`, or with None for a minor upgrade.

        Takes seconds: call it in a thread of its own. Raises ServerError, also if the server is down.
        """
        postmaster = postmasters.find(self._instance)
        if postmaster is None:
            raise ServerError("the server does not run")
        from pgctl.postgresql.upgrade import host  # noqa: PLC0415 - few agents ever need it

        instance = replace(self._configured(), cancelled=cancelled)
        return host.report(instance, postmaster.pid, major, self._instance.after(budget))

    def backups(self, cancelled: Cancelled) -> BackupList:
        """The base backups in the configured archive, of any cluster.

        May take long: call it in a thread of its own. From then on `probe` reports the last one. Raises ServerError, also
        without an archive.
        """
        instance = replace(self._configured(), cancelled=cancelled)
        try:
            source, found = recovery_backup.read_backups(instance)
        except ServerError as error:
            self._state.last_backup = LastBackup(fault=str(error)) if recovery_backup.has_archive(instance.options) else None
            raise
        own = [backup.ended for backup in found if backup.identifier in ("", controldata.identifier(self._instance))]
        self._state.last_backup = LastBackup(max(own, default=None))
        return BackupList(str(source), found)

    # --- small changes: cycle thread, or within a job -------------------------------------------------------------------

    def set_dynamic_section(self, document: Mapping[str, object]) -> None:
        """Uses the dynamic `postgresql` section now in force; methods with a `ServerConfig` take it from there as well.

        Call this after every reading of the store: a server that is down has no other source for use_pg_rewind.
        """
        self._configuration.dynamic = document

    def rejected_parameters(
        self, document: Mapping[str, object], *, with_own: bool = False
    ) -> tuple[RejectedParameter, ...]:
        """The parameters of a cluster-wide `postgresql` section that the server would reject.

        `with_own` includes the local section. Changes nothing; any thread may call it. Raises ServerError if the check
        fails.
        """
        return self._configuration.rejected_of(document, with_own=with_own)

    def write_conf(self, conf: ServerConfig, *, reload: bool) -> bool:
        """Writes the configuration files; True if any changed, and then reloads if asked. Leaves an empty directory alone.
        Raises ServerError.
        """
        self._configuration.dynamic = conf.postgresql
        if probe.phase_from_files(self._instance) in (Phase.EMPTY, Phase.UNREADABLE):
            return False
        changed = self._configuration.write(conf, reload=reload)
        if conf.standby and conf.timelines is not None and (conf.archive_line or not reload):
            cluster_timelines.bring(self._instance, controldata.read(self._instance), conf.timelines)
        if changed and reload:
            if conf.standby:
                physical_slots.try_create_on_upstream(self._configured(conf), conf.upstream)
            self.reload()
        if reload:
            self._configuration.look_for_start_fault(conf)
        return changed

    def reload(self) -> None:
        """Makes the postmaster read its files again, and calls on_reload. Does nothing without a postmaster."""
        if (postmaster := postmasters.find(self._instance)) is not None:
            postmasters.send(postmaster, signal.SIGHUP)
            self._callbacks.reloaded(self._configuration.options())

    def change_slots(self, plan: SlotPlan) -> None:
        """Drops, creates and advances slots. A failure does not stop the others. Raises ServerError naming each failure."""
        deadline = self._instance.after(Seconds(5.0))
        physical_slots.apply(partial(self._state.probe.connection, self._configured(), deadline), plan, deadline)

    def maintain_logical_slots(self, plan: LogicalPlan, stopped: Cancelled) -> tuple[LogicalResult, tuple[str, ...]]:
        """Carries out the plan. Returns the state of the logical slots, and a line for each failed step.

        It opens its own connections; call it in a thread of its own.
        """
        return logical_slots.maintain(self._configured(), plan, stopped)

    def positions(self, budget: Seconds) -> Positions:
        """The server's WAL positions. Any thread may call it: it uses the cycle's session, or else a temporary one.

        A silent server may take longer than `budget`, so that a short budget does not close the cycle's session. Raises
        ServerError.
        """
        session = self._state.probe.session
        if session is not None:
            return queries.read_positions(session, self._instance.after(Seconds(max(budget, _ANSWER))))
        deadline = self._instance.after(budget)
        with connection.local(self._configured(), "metrics", deadline, timeout=budget) as conn:
            return queries.read_positions(conn, deadline)

    def activity(self, budget: Seconds) -> str:
        """What a stop would interrupt, in words: a backup or a long transaction; empty if nothing. Raises ServerError."""
        return queries.read_activity(self._configured(), self._instance.after(budget))

    def nudge_standbys(self, budget: Seconds) -> None:
        """Makes standbys report their positions, so that PostgreSQL checks waiting commits again. Raises ServerError."""
        queries.nudge_standbys(self._configured(), self._instance.after(budget))

    def run_callback(self, action: str, role: str) -> None:
        """Starts the configured callback in the background, and ends one that still runs. Its result is only logged."""
        self._callbacks.run(self._configuration.options(), action, role)

    def callback_ended(self, longest: Seconds) -> bool:
        """Whether all callbacks but on_reload end within `longest`. Any thread may ask."""
        return self._callbacks.ended(longest)

    def wait_for_callback(self, longest: Seconds) -> None:
        """Returns once no callback but on_reload runs, or after `longest`."""
        self._callbacks.wait(longest)

    def reconfigure(self, section: PostgresSection) -> None:
        """Uses a section that was read again; a job under way keeps the old one. For the cycle thread."""
        if section == self._instance.section:
            return
        self._instance = replace(self._instance, section=section)
        self._configuration.bare = self._instance
        self._state.probe.close()

    def close(self) -> None:
        """Closes the handles, and leaves the server as it is."""
        self._state.probe.close()
        self._callbacks.reap()

    # --- helpers ------------------------------------------------------------------------------------------------------

    def _configured(self, conf: ServerConfig | None = None) -> Instance:
        """The instance with the options in force. If `conf` is given, its options come into force."""
        if conf is not None:
            self._configuration.dynamic = conf.postgresql
        return replace(self._instance, options=self._configuration.options(conf))

    def _require(self, operation: Operation) -> None:
        transitions.require(operation, probe.phase_from_files(self._instance))
