"""Constructs the agent's parts, starts them in order, runs the loop, and stops them.

The parts start in this order, and stop in reverse order:

1. The fence starts first, because it guards a server that the previous agent has left running.
2. The failsafe promise and the leader record of that agent are loaded.
3. The lease renewal starts, which also tells the fence that this agent is alive.
4. The member's name is checked against the cluster.
5. The REST server, the tasks and the loop start.
"""

import logging
import os
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, closing, nullcontext
from functools import partial
from pathlib import Path

from pgctl import features
from pgctl.agent import (
    extension,
    first_reading,
    handlers,
    leadership,
    predecessor,
    refusal,
    reload,
    shutdown,
    this_host,
)
from pgctl.agent.collectors import table as collectors
from pgctl.agent.commands import scheduled_restart
from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.driver import Driver
from pgctl.agent.fencing import other_fences
from pgctl.agent.lanes import CONFIGURATION
from pgctl.agent.loop import Loop
from pgctl.agent.notifier import Notifier
from pgctl.agent.reload import Reloaded
from pgctl.agent.services import Platform, Services
from pgctl.agent.shared import premise_check
from pgctl.agent.shared.command_queue import CommandQueue
from pgctl.agent.shared.failsafe_promise import SharedPromise
from pgctl.agent.shared.handlers import Handlers
from pgctl.agent.shared.leader_record import SharedLeaderRecord
from pgctl.agent.shared.lease import SharedLease
from pgctl.agent.shared.published_state import PublishedState
from pgctl.agent.shared.services import OwnConfiguration
from pgctl.agent.shared.tasks import Task, Tasks
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.agent.system import data_dir_lock, run_directory, systemd
from pgctl.agent.workers import analyzer, dcs_servers, prewarm, reconnect, removed_members, unreported_members
from pgctl.agent.workers.host_watch import HostWatch
from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.agent.workers.job_kinds.table import TABLE
from pgctl.agent.workers.jobs import Jobs
from pgctl.agent.workers.lease_renewal import LeaseRenewer
from pgctl.agent.workers.logical_slots import LogicalSlotWorker
from pgctl.agent.workers.long_commands import LongCommands
from pgctl.agent.workers.poolers import BALANCERS_WITHIN, PoolerWorker
from pgctl.agent.workers.prober import Prober
from pgctl.agent.workers.store_watcher import StoreWatcher
from pgctl.config import local, machine
from pgctl.config.sections import Configuration, LogSection, StoreSection
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.requests import premises
from pgctl.ha.types.view import MemberConfig, RestartRequest
from pgctl.model.members.member import MemberName
from pgctl.model.overview import agent_advice
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server import agent_files
from pgctl.model.server.error_messages import NOT_REPEATED, Subject
from pgctl.model.settings import settings_document
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import membership
from pgctl.model.values import addresses
from pgctl.postgresql import files, kept_files
from pgctl.primitives.errors import (
    ConfigError,
    OutcomeUnknown,
    PgctlError,
    ServerError,
    StoreUnreachable,
)
from pgctl.primitives.threads import Pool
from pgctl.primitives.units import Seconds, parse_bool
from pgctl.rest import schema
from pgctl.rest.client import MemberClient

log = logging.getLogger(__name__)

FEATURES = extension.combine(features.load("agent.extension", "EXTENSION"))

_SPARE_THREADS = 4
"""The loop keeps this many idle threads, which is enough to call two members at once."""
_DCS_TRIAL_WITHIN = 2.0
"""Seconds that the DCS has to accept new credentials."""


class Agent:
    """This is one member's agent, with all of its parts."""

    def __init__(
        self,
        configuration: Configuration,
        path: str | None,
        environment: Mapping[str, str],
        set_up_logs_after: Callable[[LogSection], AbstractContextManager[object]] = nullcontext,
        platform: Platform | None = None,
        extensions: extension.Extension = FEATURES,
    ) -> None:
        """Constructs all parts, and starts none. The default `platform` is this host. Raises ConfigError."""
        platform = platform or this_host.platform(configuration, environment, extensions)
        self._extensions = extensions
        self._last_manager = platform.last_manager
        self._configuration = configuration
        self._last_read = configuration
        """The file as the start or the last reload has read it, also with what a running agent cannot apply."""
        self._unchanged_stamp: object = None
        """Such a reading, with the fingerprint of the file and its secrets when they were last found to agree with it."""
        self._set_up_logs_after = set_up_logs_after
        self._path = path
        self._environment = environment
        settings = initial_settings(configuration, platform.kept_settings)
        host = member_config(configuration)
        services = self._make_services(platform, settings, host)
        self.services = services
        if platform.kept_settings is not None:  # the DCS may stay away for long
            services.server.set_dynamic_section(settings.postgresql)
        self.driver = Driver(services, settings)
        self._notifier = Notifier(services)
        all_handlers = (*handlers.core_handlers(self._notifier.test), *extensions.handlers)
        self._executor = self._make_executor(all_handlers)
        self._lease_renewer = LeaseRenewer(services, services.fence, services.watchdog, settings)
        self._watcher = StoreWatcher(services.store, services.wakeup)
        self._rest = platform.rest_server(configuration.rest, services, handlers=all_handlers)
        self.loop = Loop(services, self.driver, self._executor, self._lease_renewer, self._watcher, host, self.reload)

    def _make_executor(self, all_handlers: Handlers) -> CommandExecutor:
        """Constructs the executor of commands. Its questions to the server run in the driver's lane, so they time out."""
        services = self.services
        server = services.server
        return CommandExecutor(
            services,
            services.jobs,
            reload=self.reload,
            rejected_parameters=lambda section: self.driver.wait_for(
                CONFIGURATION, partial(server.rejected_parameters, section), work_key=section
            ),
            begin_long=LongCommands(services).begin,
            handlers=all_handlers,
            check_set_aside=lambda: self.driver.wait_for(CONFIGURATION, partial(server.check_set_aside, required=True)),
            forecast_change=lambda patch: self.driver.wait_for(CONFIGURATION, partial(server.forecast_change, patch)),
            keep_data=lambda: self.driver.wait_for(CONFIGURATION, server.keep_data),
        )

    def _ask_member(self, name: str) -> PeerStatus:
        """Returns another member's status, with its present WAL positions."""
        cluster = self.services.published_state.last_view.last_read
        member = cluster.member_of_pair(name) if cluster is not None else None
        if member is None or not member.api_url:
            return PeerStatus(name, reachable=False, problem="it has no key in the DCS")
        return self.services.client.status([member], budget=Seconds(2.0), path=schema.DETAILED)[0]

    def _contradiction_to_job(self) -> str | None:
        """Returns what has changed since the running job was requested, so that it must not go on; or None."""
        request = self._executor.requests.of_running_job()
        view = self.services.published_state.last_view
        if isinstance(request, RestartRequest) and (why := scheduled_restart.why_clone_would_end(view)) is not None:
            return why
        running = self.services.jobs.running
        for check in self._extensions.last_checks:
            if running is not None and (why := check(self.services, running.job)) is not None:
                return why
        if request is None or request.premises is None:
            return None
        return premises.against_request(request, premise_check.present_view(self.services))

    def _extend_stop_timeout(self) -> None:
        """Keeps systemd from killing an agent whose last job makes progress."""
        if self.loop.is_stopping:
            systemd.notify(self._environment, systemd.PROGRESS)

    def _make_services(self, platform: Platform, settings: Settings, host: MemberConfig) -> Services:
        """Constructs the services that cycles and threads share. The lambdas reach parts that are constructed later."""
        configuration = self._configuration
        section = self._configuration.agent
        clock = platform.clock
        server = platform.server
        fence = platform.fence
        store = ClusterStore(platform.store, section.scope, settings)
        tasks = Tasks(clock, server.failures)
        poolers = PoolerWorker(
            server, lambda leads: self._rest.handler.balancers.wait(BALANCERS_WITHIN, leads=leads), tasks.pool
        )
        wakeup = Wakeup()
        lease = SharedLease()
        promise = SharedPromise(lease, platform.promise_file, lambda: fence.armed)
        leader_record = SharedLeaderRecord(platform.leader_record_file)
        published_state = PublishedState(
            section.scope, host, clock.now(), clock.wall(), lease, promise, tasks, platform.serves, leader_record.read
        )
        steps = Steps(
            server=server,
            poolers=poolers,
            bootstrap=configuration.bootstrap,
            clock=clock,
            may_write=lambda: self.driver.may_write(),
            wake=wakeup.set,
            publish_promotion=published_state.note_promotion,
            warm_candidates=lambda *arguments: prewarm.warm_candidates(self.services, *arguments),
            ask_member=self._ask_member,
            contradiction=self._contradiction_to_job,
            call_standbys=lambda: reconnect.call_standbys(self.services),
        )
        return Services(
            name=section.name,
            clock=clock,
            wakeup=wakeup,
            command_queue=CommandQueue(wakeup),
            store=store,
            server=server,
            client=platform.client,
            lease=lease,
            promise=promise,
            leader_record=leader_record,
            published_state=published_state,
            tasks=tasks,
            own=OwnConfiguration(
                read=lambda: self._configuration, ask_reload=lambda: self.loop.ask_reload(), needs_reload=self._needs_reload
            ),
            fence=fence,
            watchdog=platform.watchdog,
            jobs=Jobs(steps, {**TABLE, **self._extensions.jobs}, self._extend_stop_timeout, tasks.pool),
            logical_slots=LogicalSlotWorker(server.maintain_logical_slots, tasks),
            poolers=poolers,
            prober=Prober(server.configured, clock, wakeup.set, tasks),
            hosts=HostWatch(
                clock,
                wake=wakeup.set,
                read_dcs=lambda budget: platform.store.snapshot(budget=budget),
                isolated=lambda: leadership.fence_isolated_leader(self.services, self.driver.settings),
            ),
        )

    def run(self) -> str:
        """Runs the agent until it ends. Returns the reason if it ended by itself, and "" if it was asked to stop.

        Raises PgctlError if it cannot start.
        """
        with data_dir_lock.held(self.services.server.instance):
            self._start_fence()
            return self.serve()

    def _start_fence(self) -> None:
        run_dir = self._configuration.agent.run_dir
        run_directory.make(run_dir, in_pod="KUBERNETES_SERVICE_HOST" in self._environment)
        notice = factory.start_warning(self._configuration.store)
        if notice is not None:
            log.info("%s", notice)
        with other_fences.taken_over(run_dir, self._configuration.postgres.data_dir):
            self.services.fence.start()
        if self.services.fence.armed:
            time_left = self.services.fence.deadline - self.services.clock.now()
            log.info("took over the fence process of the previous agent  armed=yes left=%.1fs", time_left)

    def serve(self) -> str:
        """Starts the other parts, runs the loop, and stops them. The data directory must be locked and the fence running."""
        Pool(_SPARE_THREADS).reserve()
        self.services.server.recover_interrupted_clone()
        predecessor.take_over(self.services, self._last_manager())
        for clean_up in self._extensions.cleanups:
            clean_up(self.services.server.instance)
        self._lease_renewer.start()
        first_reading.check_or_inherit(self.services, self.driver)
        self._rest.start()
        self.services.tasks.start(self._tasks(), self._is_cluster_whole)
        systemd.notify(self._environment, systemd.READY)
        quit_reason = self.loop.run()
        systemd.notify(self._environment, systemd.STOPPING)
        self._stop_parts(orderly=not quit_reason)
        return quit_reason

    def _is_cluster_whole(self) -> bool:
        """Returns whether the DCS answers, a leader runs, and no member is missing."""
        cluster = self.services.published_state.last_view.cluster
        return (
            cluster is not None and membership.is_leading(cluster.leader_member) and not membership.silent_members(cluster)
        )

    def _tasks(self) -> list[Task]:
        """Returns the table of tasks: those of the core, then those of each feature."""
        services = self.services
        tasks = [
            self._watcher.task,
            services.hosts.task(services.tasks.stopped),
            *collectors.tasks(services),
            self._notifier.task,
            analyzer.Analyzer(services).task,
            refusal.task(services),
            *removed_members.tasks(services),
            *unreported_members.tasks(services),
        ]
        for feature_tasks in self._extensions.tasks:
            tasks.extend(feature_tasks(services))
        return [*tasks, *dcs_servers.tasks(services)]

    def _needs_reload(self) -> bool | None:
        """Returns whether the file's values have changed since it was last read, or None if that cannot be known."""
        if self._path is None or not os.access(self._path, os.R_OK):
            return None
        # Parsing costs an idle agent more than a cycle, so files that were found unchanged are not read again.
        last_read = self._last_read
        secrets = map(os.path.expanduser, last_read.secret_files.values())
        stamp = last_read, files.stamp((self._path, *Path(self._path).glob("*"), *secrets))
        if stamp == self._unchanged_stamp:
            return False
        try:
            has_changed = reload.has_other_values(local.read(self._path, self._environment), last_read)
        except ConfigError:
            return True  # it was valid when it was read
        self._unchanged_stamp = None if has_changed else stamp
        return has_changed

    def reload(self) -> Reloaded:
        """Reads the configuration again, and applies all that a running agent can apply.

        Raises ConfigError; then everything stays as it was.
        """
        systemd.notify(self._environment, systemd.reloading(self.services.clock.now()))
        try:
            return self._reload()
        except ImportError as error:
            raise ConfigError(
                "it needs a part of the agent that cannot be loaded",
                detail=str(error),
                hint="The agent was upgraded while it ran, or a library is missing: restart it to use this configuration.",
            ) from error
        finally:
            systemd.notify(self._environment, systemd.READY)

    def _reload(self) -> Reloaded:
        """Reads the configuration, hands each part of the agent its section, and logs and returns what has no effect."""
        failures = self.services.server.failures
        try:
            as_read = local.read(self._path, self._environment)
            configuration, needs_restart = reload.split_reloadable(as_read, self._configuration)
            self._apply_refusable_sections(configuration)
        except PgctlError as error:
            failures.note(Subject.FILES, "agent", PgctlError(str(error), hint="Correct that, and run `pgctl reload`."))
            raise
        failures.clear(Subject.FILES, "agent")
        for subject in NOT_REPEATED:  # errors of work that may never run again, so that no success would clear them
            failures.clear(subject)
        if self.services.jobs.running is None:
            kept_files.remove(self.services.server.instance.data_dir, agent_files.TO_REPLACE)
        late_changes = reload.too_late(as_read, self._last_read, self.services.published_state.last_view.last_read)
        self._last_read = as_read
        problems = self._apply_other_sections(configuration)

        log.info("the configuration was read again  source=%s", configuration.source)
        for warning in filter(None, (*configuration.warnings, configuration.rest.warning)):
            log.warning("%s", warning)
        not_applied = (*(f"{name}: {reload.RESTART_AGENT}" for name in needs_restart), *late_changes, *problems)
        for sentence in not_applied:
            log.warning("not applied: %s", sentence)
        return Reloaded(not_applied, configuration.warnings)

    def _apply_refusable_sections(self, configuration: Configuration) -> None:
        """Reconfigures the client, the log and the REST API: all of them, or none if this raises ConfigError."""
        client = MemberClient.of_member(configuration.ctl, self.services.clock)
        has_new_log = configuration.log != self._configuration.log
        with self._set_up_logs_after(configuration.log) if has_new_log else nullcontext():
            self._rest.reload(configuration.rest)  # it cannot be undone, so nothing may fail after it
        self.services.client.adopt(client)

    def _apply_other_sections(self, configuration: Configuration) -> tuple[str, ...]:
        """Reconfigures the DCS, the server, the watchdog, the jobs and the loop. Returns what was not applied."""
        dcs_section_in_use, dcs_problems = self._reload_dcs_credentials(configuration)
        self.services.server.reconfigure(configuration.postgres)
        self.driver.forget_configuration()
        server_problems = self._reload_server()
        self.services.watchdog.reconfigure(configuration.watchdog)
        self.services.jobs.reconfigure(configuration.bootstrap)
        self.loop.host = member_config(configuration)
        self.loop.memory = self.loop.memory._replace(conf=None)  # so that the next cycle writes the server's files again
        self._configuration = configuration._replace(store=dcs_section_in_use)
        return (*dcs_problems, *server_problems)

    def _reload_server(self) -> tuple[str, ...]:
        """Makes the server reload even if nothing has changed, as for a renewed certificate.

        Returns a sentence if the server could not start with its present files.
        """
        server = self.services.server
        conf = self.loop.memory.conf
        try:
            if conf is not None:
                self.driver.wait_for(CONFIGURATION, partial(server.check_files, conf))
        except ServerError as error:
            return (f"{error}  hint: {error.hint}",)
        finally:
            server.reload()
        return ()

    def _reload_dcs_credentials(self, configuration: Configuration) -> tuple[StoreSection, tuple[str, ...]]:
        """Tries the new credentials for the DCS, and switches to them if they work.

        Returns the section that is now in use. If the new one was not applied, it also returns a sentence that says why.
        """
        section_in_use = self._configuration.store
        kind = configuration.store.kind
        if not reload.is_same_dcs(configuration.store, section_in_use):
            return section_in_use, (f"{kind}: {reload.RESTART_AGENT}",)
        try:
            with closing(factory.open_store(configuration.store, self.services.clock)) as trial_store:
                budget = Seconds(min(_DCS_TRIAL_WITHIN, self.driver.settings.ttl / 6))
                trial_store.snapshot(budget=budget)
                if configuration.store != section_in_use:
                    trial_store.check_members_rights(configuration.agent.name, budget=budget)
            # Some kinds of DCS cannot change their login while they run. That matters only if the section has changed.
            has_changed_login = self.services.store.log_in_with(this_host.member_section(configuration))
            if has_changed_login or configuration.store == section_in_use:
                return configuration.store, ()
        except (StoreUnreachable, OutcomeUnknown, ConfigError) as error:
            return section_in_use, (f"{kind}: the DCS cannot be used with it ({error}); correct that, and reload again",)
        return section_in_use, (f"{kind}: {reload.RESTART_AGENT}",)

    def _stop_parts(self, *, orderly: bool) -> None:
        """Stops all parts. With `orderly` the server is shut down too, while the lease is still renewed."""
        self._rest.stop()
        # A thread that hangs on the DCS is not worth a leader's lease.
        patience = Seconds(0.2 if shutdown.is_awaited_in_outage(self.services) else 4.0)
        if orderly:
            shutdown.shut_down(self.services, self.driver, self._lease_renewer)
        self._lease_renewer.stop(patience)
        self.services.tasks.stop()
        self.services.tasks.wait(patience, but=self._watcher.task.name)
        self.services.store.close()  # which ends the watch
        self.services.tasks.wait(patience)
        self.services.server.close()


def initial_settings(configuration: Configuration, settings_copy: Mapping[str, object] | None) -> Settings:
    """Returns the settings to use until the DCS is read: the data directory's copy, or else those for a new cluster."""
    document = settings_copy
    if document is None and configuration.bootstrap:
        document = configuration.bootstrap.dcs
    settings, _problems = settings_document.read(document)
    return settings


def member_config(configuration: Configuration) -> MemberConfig:
    """Returns the part of this host's configuration that the rules need."""
    postgres = configuration.postgres
    bootstrap = configuration.bootstrap
    proxy = postgres.proxy_address
    return MemberConfig(
        name=MemberName(configuration.agent.name),
        conn_url=_connection_url(postgres.connect_address, postgres.database),
        api_url=configuration.rest.url,
        scope=configuration.agent.scope,
        version=schema.COMPATIBLE_VERSION,
        tags=configuration.agent.tags,
        site=configuration.agent.site,
        proxy_url=_connection_url(proxy, postgres.database) if proxy else None,
        bootstrap=bootstrap.dcs if bootstrap else None,
        database=postgres.database,
        port=postgres.port,
        memory=machine.memory(),
        dcs=configuration.store.kind,
        unit="" if configuration.unit == agent_advice.AGENT else configuration.unit,
        registers_service=bool(parse_bool(configuration.store.options.get("register_service"))),
        two_passwords=bool(postgres.replication.previous_password),
        warnings=tuple(filter(None, (configuration.rest.warning,))),
    )


def _connection_url(address: str, database: str) -> str:
    host, port = addresses.split(address, 5432) or (address, 5432)
    return addresses.postgres_url(host, port, database)
