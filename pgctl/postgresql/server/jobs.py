"""The long operations on the local server. A job thread runs one at a time; `transitions` says which is possible when."""

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from pgctl.config.sections import BootstrapSection
from pgctl.model.member import State
from pgctl.model.server import ControlData
from pgctl.model.server_config import ServerConfig, StopMode, Upstream
from pgctl.model.values.poolers import Pooler
from pgctl.postgresql import files, run
from pgctl.postgresql.config import files as config_files
from pgctl.postgresql.config import recovery_target
from pgctl.postgresql.operations import bootstrap, clone, recover, restored, rewind, set_aside
from pgctl.postgresql.operations import promote as promotion
from pgctl.postgresql.process import controldata, parameter_check, start, start_errors
from pgctl.postgresql.process import postmaster as postmasters
from pgctl.postgresql.server import poolers
from pgctl.postgresql.server.replacement import DataReplacement
from pgctl.postgresql.server.transitions import Operation
from pgctl.postgresql.slots import copy as slot_copy
from pgctl.postgresql.slots import physical as physical_slots
from pgctl.postgresql.sql import queries
from pgctl.postgresql.wal import archive
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

if TYPE_CHECKING:
    from pgctl.postgresql.upgrade.in_place import DataUpgrade
    from pgctl.postgresql.upgrade.live import LiveUpgrade

log = logging.getLogger(__name__)


class Server(DataReplacement):
    """All that the agent does with the local PostgreSQL server."""

    def start(self, conf: ServerConfig, *, deadline: Instant, archive_first: bool = False) -> None:
        """Writes the configuration and starts the server. Returns when it accepts connections.

        `archive_first` archives the last segment of a primary that becomes a standby of another cluster.

        Raises ServerError: `message` names what is wrong, `detail` quotes the server log, `hint` says what to do. If the
        deadline passes or the job is cancelled, the postmaster is left starting.
        """
        self._require(Operation.START)
        self._state.problem = ""
        try:
            if conf.standby:
                restored.give_up(self._instance)  # another member has made the cluster
            else:
                files.remove_if_there(set_aside.mark(self._instance.data_dir))
            self.write_conf(conf, reload=False)
            physical_slots.try_create_on_upstream(self._configured(), conf.upstream)
            if archive_first:
                archive.archive_last_segment(self._configured(conf), controldata.read(self._instance))
            slot_copy.copy_missing(self._configured(conf), conf)
            self._start_with_usable_hba(conf, deadline)
        except ServerError as error:
            parameter_check.forget()
            self._state.problem = str(error)
            raise

    def _start_with_usable_hba(self, conf: ServerConfig, deadline: Instant) -> None:
        """Starts the server. If it rejects pg_hba.conf, tries again with the last accepted one. Raises ServerError."""
        instance = self._configured(conf)
        try:
            start.start(instance, conf, deadline)
            self._configuration.started(conf)
        except ServerError as error:
            if start_errors.HBA_FAULT not in error.message or not config_files.restore_hba(instance):
                raise
            log.error("%s; the server starts with the last pg_hba.conf that it took", error)
            start.start(instance, conf, deadline)
            fault = f"the last pg_hba.conf is in force, as the current one has an error: {error.detail}"
            self._configuration.started(conf, fault)

    def checkpoint(self, *, deadline: Instant) -> None:
        """Runs a checkpoint while writes continue, so that the shutdown checkpoint is short. A failure is only logged."""
        if self.is_running():
            queries.checkpoint_before_stop(self._configured(), deadline)

    def stop(
        self,
        mode: StopMode,
        *,
        deadline: Instant | None,
        on_safe: Callable[[ControlData], None] | None = None,
        on_signal: Callable[[], None] = run.ignore,
    ) -> ControlData | None:
        """Stops the server, if it runs, and returns the content of pg_control. Raises ServerError.

        When the deadline passes an immediate stop follows, and five seconds later SIGKILL for all its processes. Without a
        deadline it waits until the server is gone or the job is cancelled.

        `on_signal` is called just before the server stops accepting connections. `on_safe` is called once the shutdown
        checkpoint is written, even if the archiver and walsenders still run.
        """
        if stranded := self._state.probe.without_data(self._instance):
            on_signal()
            postmasters.stop(self._instance, StopMode.IMMEDIATE, deadline, postmaster=stranded)
            return None
        if not self.is_running():
            return controldata.read(self._instance)
        self._require(Operation.STOP)
        if mode is not StopMode.IMMEDIATE:
            self._callbacks.run_and_wait(self._configuration.options(), "before_stop", deadline)
        on_signal()
        postmasters.stop(self._instance, mode, deadline, on_safe)
        self._state.problem = ""
        return controldata.read(self._instance)

    @property
    def poolers(self) -> tuple[Pooler, ...]:
        """The PgBouncers whose clients wait while the primary moves."""
        return self._configuration.options().poolers

    def pause_poolers(self, paused: tuple[Pooler, ...], longest: Seconds) -> str:
        """Pauses the poolers, and waits up to `longest` for their transactions.

        Returns a line with the result for each pooler, and the transactions that took longer.
        """
        problems, busy = poolers.pause(self._instance, paused, longest)
        lines = [f"{pooler} {f'not paused ({why})' if why else 'paused'}" for pooler, why in problems.items()]
        if busy:
            lines.append(f"not waited for longer than {longest:g} s: {self._describe_transactions()}")
        log.log(logging.WARNING if busy or any(problems.values()) else logging.INFO, "poolers: %s", "; ".join(lines))
        return "; ".join(lines)

    def _describe_transactions(self) -> str:
        try:
            return queries.describe_transactions(self._configured(), self._instance.after(Seconds(1.0)))
        except ServerError as error:
            return f"unknown ({error})"

    def resume_pooler(self, pooler: Pooler) -> str:
        """Resumes the pooler. Returns why that failed, or an empty text. Any thread may call it."""
        return poolers.resume(self._instance, pooler)

    def check_restart(self, conf: ServerConfig, *, copying: bool = False) -> None:
        """Writes `conf` before a stop. Raises ServerError if the running server could not start again with it.

        With `copying` it also raises if the start could copy none of the missing logical slots.
        """
        if copying:
            slot_copy.check(self._configured(conf), conf)
        if self.is_running():
            self._configuration.dynamic = conf.postgresql
            self._configuration.check_restart(conf)

    def check_files(self, conf: ServerConfig) -> None:
        """Raises ServerError if the running server could not start again. Rejected lines of the operator are left out."""
        if self.is_running():
            self._configuration.check_files(conf)

    def promote(self, *, timeline: int = 0, deadline: Instant, point_of_no_return: Callable[[], bool]) -> int:
        """Runs pre_promote, asks `point_of_no_return` once, promotes, and returns the new timeline: at least `timeline`.

        Raises ServerError. Nothing was promoted if the script failed or `point_of_no_return` returned False; otherwise
        `detail` says what happened.
        """
        self._require(Operation.PROMOTE)
        if not self._callbacks.run_and_wait(self._configuration.options(), "pre_promote", deadline):
            hint = "Run the script by hand and check its exit status, or remove postgresql.pre_promote."
            raise ServerError("the pre_promote script failed", detail="the server was not promoted", hint=hint)

        def last_moment() -> bool:
            if not point_of_no_return():
                return False
            files.remove_if_there(set_aside.mark(self._instance.data_dir))
            if recovery_target.forget(self._instance.data_dir):
                recover.archive_own_timeline(self._instance, controldata.read(self._instance))
            return True

        return promotion.promote(self._configured(), timeline, deadline, last_moment)

    def bootstrap(
        self, section: BootstrapSection, conf: ServerConfig, *, on_state: Callable[[State], object] = run.ignore
    ) -> None:
        """Makes a new cluster in an empty data directory, and leaves it running as a primary.

        It also finishes an earlier agent's bootstrap (`ServerState.unfinished`). `on_state` receives the stages of a custom
        method.

        Raises ServerError; the data directory is then stopped and renamed to `<data_dir>.failed`.
        """
        begun, custom = files.unfinished(self._instance.data_dir).exists(), bootstrap.method_of(section) is not None
        if not begun:
            self._require(Operation.BOOTSTRAP)
        self._configuration.check_parameters(conf, again=True)
        instance = self._configured(conf)
        try:
            if begun:
                postmasters.stop(instance)  # an earlier agent started it
            else:
                if custom:
                    on_state(State.RUNNING_CUSTOM_BOOTSTRAP)
                bootstrap.create_data(instance, section)
            if custom:
                on_state(State.STARTING_AFTER_CUSTOM_BOOTSTRAP)
            bootstrap.open_cluster(instance, section, conf)
        except ServerError:
            bootstrap.set_aside(self._instance)
            raise

    def clone(self, source: Upstream | None, conf: ServerConfig, *, replacing: str = "") -> None:
        """Fills the empty data directory from `source`; without one, by the methods that need no leader. Does not start.

        `replacing` is the reason to remove the existing data first; a method with `keep_data` keeps them. Raises
        ServerError; only the files of this clone are then removed.
        """
        self._require(Operation.REMOVE if replacing else Operation.CLONE)
        if replacing:
            postmasters.end_orphans(self._instance)
        clone.clone(self._configured(conf), source, conf.create_replica_methods, replacing)
        self._state.problem = ""

    def check_source(self, source: Upstream | None, conf: ServerConfig, identifier: str = "") -> None:
        """Checks that `source` can be cloned, before the local data are removed. Raises NotBegun.

        `identifier` is the system identifier that the source must have; the default is that of the local data.
        """
        clone.check_source(self._configured(conf), source, identifier or controldata.identifier(self._instance))

    def rewind(self, source: Upstream, conf: ServerConfig, *, before: Callable[[], None] = run.ignore) -> None:
        """Stops the server if it runs, and brings its data back to the fork point with `source`. Does not start.

        `before` is called once the source has answered, and nothing here is changed yet.
        Raises NotBegun if nothing was done. After another ServerError the data are as pg_rewind left them; see `detail`.
        """
        timeline = rewind.prepare_source(self._configured(conf), source)
        before()
        if self.is_running():
            self.stop(StopMode.FAST, deadline=self._instance.after(Seconds(60.0)))
        self._require(Operation.REWIND)
        self.write_conf(conf, reload=False)  # a server that cannot take its configuration cannot finish its recovery either
        rewind.rewind(self._configured(conf), source, timeline, conf, controldata.read(self._instance))

    @property
    def data_upgrade(self) -> "DataUpgrade":
        """Upgrades the data here to another major version."""
        from pgctl.postgresql.upgrade.in_place import DataUpgrade  # noqa: PLC0415 - few agents ever need it

        return DataUpgrade(self._configured())

    @property
    def live_upgrade(self) -> "LiveUpgrade":
        """The steps of a live upgrade to another major version on this server."""
        from pgctl.postgresql.upgrade.live import LiveUpgrade  # noqa: PLC0415 - few agents ever need it

        return LiveUpgrade(self._configured())
