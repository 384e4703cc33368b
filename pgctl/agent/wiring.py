"""Constructs the agent's parts, starts them in order, runs the loop, and stops them.

The order of the start: the run directory and the fence, which guards a server that the previous agent left; that agent's
promise; the lease renewal, which tells the fence that this agent is alive; the name check; the REST server; the
tasks; the loop. They stop in reverse order.
"""

import logging
import os
import stat
from collections.abc import Callable, Mapping
from contextlib import closing
from functools import partial
from pathlib import Path

from pgctl import features
from pgctl.agent import exit_switchover, extension, handlers, leadership, reload, shutdown, this_host
from pgctl.agent import refusal as start_refusal
from pgctl.agent.collectors import table as collectors
from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.driver import CONFIGURATION, Driver
from pgctl.agent.fencing import other_fences
from pgctl.agent.loop import Loop
from pgctl.agent.notifier import Notifier
from pgctl.agent.services import Platform, Services
from pgctl.agent.shared.command_queue import CommandQueue
from pgctl.agent.shared.failsafe_promise import SharedPromise
from pgctl.agent.shared.lease import SharedLease
from pgctl.agent.shared.published_state import PublishedState
from pgctl.agent.shared.services import OwnConfiguration
from pgctl.agent.shared.tasks import Task, Tasks
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.agent.system import data_dir_lock, systemd
from pgctl.agent.workers import analyzer, dcs_servers, prewarm, reconnect, removed_members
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
from pgctl.ha.types.view import MemberConfig
from pgctl.model.members.member import MemberName
from pgctl.model.overview import agent_advice
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.error_messages import NOT_REPEATED, Subject
from pgctl.model.settings import settings_document
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import membership, sync
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives.errors import (
    ConfigError,
    OutcomeUnknown,
    PeerError,
    PgctlError,
    ServerError,
    StoreUnreachable,
    explained,
)
from pgctl.primitives.threads import Pool
from pgctl.primitives.units import Seconds, parse_bool
from pgctl.rest import schema
from pgctl.rest.client import MemberClient

log = logging.getLogger(__name__)

FEATURES = extension.combine(features.load("agent.extension", "EXTENSION"))

_SPARE_THREADS = 4
"""The loop keeps so many, which is enough to call two members at once."""
_NAME_CHECK_WITHIN = Seconds(3.0)
_DCS_TRIAL_WITHIN = 2.0
"""Seconds that the DCS has to accept new credentials."""


class Agent:
    """One member's agent. `run` returns the reason if the agent ended by itself, and "" if it was asked to stop."""

    def __init__(
        self,
        configuration: Configuration,
        path: str | None,
        environment: Mapping[str, str],
        set_up_logs: Callable[[LogSection], None] = lambda section: None,
        platform: Platform | None = None,
        extensions: extension.Extension = FEATURES,
    ) -> None:
        """Constructs all parts, and starts none. The default `platform` is this host. Raises ConfigError."""
        platform = platform or this_host.platform(configuration, environment, extensions)
        self._extensions = extensions
        self._configuration = configuration
        self._set_up_logs = set_up_logs
        self._path = path
        self._environment = environment
        settings = initial_settings(configuration, platform.kept_settings)
        host = host_of(configuration)
        self.services = services = self._make_services(platform, settings, host)
        server = services.server
        store = services.store
        self.driver = Driver(services, settings)
        self._notifier = Notifier(services)
        all_handlers = (*handlers.core_handlers(self._notifier.test), *extensions.handlers)
        self._executor = CommandExecutor(
            services,
            services.jobs,
            self.reload,
            lambda section: self.driver.wait_for(CONFIGURATION, partial(server.rejected_parameters, section), section),
            LongCommands(services).begin,
            all_handlers,
            lambda: self.driver.wait_for(CONFIGURATION, partial(server.check_set_aside, required=True)),
            lambda patch: self.driver.wait_for(CONFIGURATION, partial(server.forecast_change, patch)),
        )
        self._lease_renewer = LeaseRenewer(services, services.fence, services.watchdog, settings)
        self._watcher = StoreWatcher(store, services.wakeup)
        self._rest = platform.rest_server(configuration.rest, services, handlers=all_handlers)
        self.loop = Loop(services, self.driver, self._executor, self._lease_renewer, self._watcher, host, self.reload)

    def _ask_member(self, name: str) -> PeerStatus:
        """Returns another member's status, with its present WAL positions."""
        cluster = self.services.published_state.last_view.last_read
        member = cluster.member_of_pair(name) if cluster is not None else None
        if member is None or not member.api_url:
            return PeerStatus(name, False, problem="it has no key in the DCS")
        return self.services.client.status([member], budget=Seconds(2.0), path=schema.DETAILED)[0]

    def _extend_stop_timeout(self) -> None:
        """Keeps systemd from killing an agent whose last job makes progress."""
        if self.loop.is_stopping:
            systemd.notify(self._environment, systemd.PROGRESS)

    def _make_services(self, platform: Platform, settings: Settings, host: MemberConfig) -> Services:
        """Constructs the services that cycles and threads share."""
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
        published_state = PublishedState(
            section.scope, host, clock.now(), clock.wall(), lease, promise, tasks, platform.serves
        )
        steps = Steps(
            server,
            poolers,
            configuration.bootstrap,
            clock,
            lambda: self.driver.may_write(),
            wakeup.set,
            published_state.note_promotion,
            warm_candidates=lambda *arguments: prewarm.warm_candidates(self.services, *arguments),
            ask_member=self._ask_member,
            call_standbys=lambda: reconnect.call_standbys(self.services),
        )
        return Services(
            section.name,
            clock,
            wakeup,
            CommandQueue(wakeup),
            store,
            server,
            platform.client,
            lease,
            promise,
            published_state,
            tasks,
            OwnConfiguration(lambda: self._configuration, lambda: self.loop.ask_reload()),
            fence,
            platform.watchdog,
            Jobs(steps, {**TABLE, **self._extensions.jobs}, self._extend_stop_timeout, tasks.pool),
            LogicalSlotWorker(server.maintain_logical_slots, tasks),
            poolers,
            Prober(server.configured, clock, wakeup.set, tasks),
            HostWatch(
                clock,
                wakeup.set,
                lambda budget: platform.store.snapshot(budget=budget),
                lambda: leadership.end_isolated(self.services, self.driver.settings),
            ),
        )

    def run(self) -> str:
        """Raises PgctlError when it cannot start."""
        with data_dir_lock.held(self.services.server.instance):
            self._start_fence()
            return self.serve()

    def _start_fence(self) -> None:
        run_dir = self._configuration.agent.run_dir
        make_run_dir(run_dir, in_pod="KUBERNETES_SERVICE_HOST" in self._environment)
        notice = factory.start_warning(self._configuration.store)
        if notice is not None:
            log.info("%s", notice)
        with other_fences.taken_over(run_dir, self._configuration.postgres.data_dir):
            self.services.fence.start()
        if self.services.fence.armed:
            left = self.services.fence.deadline - self.services.clock.now()
            log.info("took over the fence process of the previous agent  armed=yes left=%.1fs", left)

    def serve(self) -> str:
        """All of `run` that follows once the data directory is locked and the fence has started."""
        Pool(_SPARE_THREADS).reserve()
        self.services.promise.load(self.services.clock.now())
        self.services.server.recover_interrupted_clone()
        for clean_up in self._extensions.cleanups:
            clean_up(self.services.server.instance)
        self._lease_renewer.start()
        if (cluster := self._read_at_start()) is not None:
            self._refuse_duplicate_name(cluster)
            exit_switchover.withdraw_stale_request(self.services, cluster)
        self._rest.start()
        self.services.tasks.start(self._tasks(), self._is_cluster_whole)
        systemd.notify(self._environment, systemd.READY)
        reason = self.loop.run()
        systemd.notify(self._environment, systemd.STOPPING)
        self._end(orderly=not reason)
        return reason

    def _is_cluster_whole(self) -> bool:
        """Returns whether the DCS answers, a leader runs, and no member is missing."""
        cluster = self.services.published_state.last_view.cluster
        return cluster is not None and membership.is_leading(cluster.leader_member) and not membership.silent(cluster)

    def _tasks(self) -> list[Task]:
        """Returns the table of tasks: those of the core, then those of each feature."""
        services = self.services
        return [
            self._watcher.task,
            services.hosts.task(services.tasks.stopped),
            *collectors.tasks(services),
            self._notifier.task,
            analyzer.Analyzer(services).task,
            start_refusal.task(services),
            *removed_members.tasks(services),
            *(task for tasks_of in self._extensions.tasks for task in tasks_of(services)),
            *dcs_servers.tasks(services),
        ]

    def reload(self) -> tuple[str, ...]:
        """Reads the configuration again, and applies all that a running agent can apply.

        Returns a sentence for each setting that was not applied, with its fix, and for each that has no effect.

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

    def _reload(self) -> tuple[str, ...]:
        failures = self.services.server.failures
        try:
            fresh, fixed = reload.split_reloadable(local.read(self._path, self._environment), self._configuration)
            client = MemberClient.of_member(fresh.ctl, self.services.clock)
            self._rest.reload(fresh.rest)
        except PgctlError as error:
            failures.note(Subject.FILES, "agent", PgctlError(str(error), hint="Correct that, and run `pgctl reload`."))
            raise
        failures.clear(Subject.FILES, "agent")
        for subject in NOT_REPEATED:
            failures.clear(subject)
        self.services.client.adopt(client)
        if fresh.log != self._configuration.log:
            self._set_up_logs(fresh.log)
        store, refusal = self._log_in_again(fresh)
        self.services.server.reconfigure(fresh.postgres)
        self.driver.forget_configuration()
        faults = self._reload_server()
        self.services.watchdog.reconfigure(fresh.watchdog)
        self.services.jobs.reconfigure(fresh.bootstrap)
        self.loop.host = host_of(fresh)
        self.loop.memory = self.loop.memory._replace(conf=None)
        self._configuration = fresh._replace(store=store)
        log.info("the configuration was read again  source=%s", fresh.source)
        for warning in filter(None, (*fresh.warnings, fresh.rest.warning)):
            log.warning("%s", warning)
        left = (*(f"{name}: {reload.RESTART_AGENT}" for name in fixed), *refusal, *faults)
        for sentence in left:
            log.warning("not applied: %s", sentence)
        return (*left, *fresh.warnings)

    def _reload_server(self) -> tuple[str, ...]:
        """Always reloads the server, for a renewed certificate, say. Returns why it could not start with its files."""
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

    def _log_in_again(self, fresh: Configuration) -> tuple[StoreSection, tuple[str, ...]]:
        """Tries the new credentials, then switches to them. Returns the DCS section in use, and why it is the old one."""
        last = self._configuration.store
        kind = fresh.store.kind
        if not reload.is_same_dcs(fresh.store, last):
            return last, (f"{kind}: {reload.RESTART_AGENT}",)
        try:
            with closing(factory.open_store(fresh.store, self.services.clock)) as trial:
                budget = Seconds(min(_DCS_TRIAL_WITHIN, self.driver.settings.ttl / 6))
                trial.snapshot(budget=budget)
                if fresh.store != last:
                    trial.check_members_rights(fresh.agent.name, budget=budget)
            if self.services.store.log_in_with(this_host.member_section(fresh)) or fresh.store == last:
                return fresh.store, ()
        except (StoreUnreachable, OutcomeUnknown, ConfigError) as error:
            return last, (f"{kind}: the DCS cannot be used with it ({error}); correct that, and reload again",)
        return last, (f"{kind}: {reload.RESTART_AGENT}",)

    def _read_at_start(self) -> Cluster | None:
        """Reads the cluster; None if the DCS does not answer.

        It is not asked while the previous agent's promise stands. The name then belongs to this host, and a leader that
        cannot reach the DCS needs this member's answer before its lease ends.
        """
        promise = self.services.promise.read()
        if promise is not None and promise.ping is not None and self.services.clock.now() < promise.until:
            return None
        try:
            return self.services.store.read(budget=_NAME_CHECK_WITHIN)
        except StoreUnreachable:
            return None

    def _refuse_duplicate_name(self, cluster: Cluster) -> None:
        """Raises ConfigError if an agent of this name runs already, or if PostgreSQL would take it for another member's."""
        name = self._configuration.agent.name
        if other := sync.name_collision(name, [each.name for each in cluster.members]):
            raise ConfigError(
                f'PostgreSQL cannot tell the member "{name}" from "{other}"',
                detail=f"It keeps {sync.LONGEST_NAME} bytes of a name.",
                hint="Give this member another name.",
            )
        member = cluster.member(name)
        if member is None or not member.api_url:
            return
        try:
            self.services.client.get(member, schema.STATUS, budget=_NAME_CHECK_WITHIN)
        except (OutcomeUnknown, PeerError):
            return
        raise ConfigError(
            f'an agent for a member called "{name}" runs already',
            detail=f"it answers at {member.api_url}",
            hint="Give this member another name, or stop the other agent.",
        )

    def _end(self, *, orderly: bool) -> None:
        self._rest.stop()
        if orderly:
            shutdown.shut_down(self.services, self.driver, self._lease_renewer)
        self._lease_renewer.stop(Seconds(3.0))
        self.services.tasks.stop()
        self.services.tasks.wait(Seconds(5.0), but=self._watcher.task.name)
        self.services.store.close()  # which ends the watch
        self.services.tasks.wait(Seconds(3.0))
        self.services.server.close()


def initial_settings(configuration: Configuration, kept: Mapping[str, object] | None) -> Settings:
    """The settings until the DCS is read: those that are `kept` in the data directory, else those of a new cluster."""
    bootstrap = configuration.bootstrap
    return settings_document.read(kept if kept is not None else bootstrap.dcs if bootstrap else None)[0]


def host_of(configuration: Configuration) -> MemberConfig:
    """What the HA logic needs to know of this host."""
    postgres = configuration.postgres
    bootstrap = configuration.bootstrap
    proxy = postgres.proxy_address
    return MemberConfig(
        name=MemberName(configuration.agent.name),
        conn_url=_url(postgres.connect_address, postgres.database),
        api_url=configuration.rest.url,
        version=schema.COMPATIBLE_VERSION,
        tags=configuration.agent.tags,
        site=configuration.agent.site,
        proxy_url=_url(proxy, postgres.database) if proxy else None,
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


def make_run_dir(path: str, *, in_pod: bool = False) -> None:
    """Makes the run directory, private to its owner. Raises ConfigError.

    `in_pod` allows parents that all may write: in a pod no other user sees them, and volumes often have that mode.
    """
    hint = "Set pgctl.run_dir to a directory that this user may write."
    with explained(f"could not make the run directory {path}", hint=hint, kind=ConfigError):
        os.makedirs(path, mode=0o700, exist_ok=True)
        status = os.stat(path)
    if status.st_uid != os.getuid() or stat.S_IMODE(status.st_mode) & 0o022:
        raise ConfigError(
            f"the run directory {path} is open to others",
            hint="It must belong to this user, and no other user may write into it.",
        )
    for parent in Path(os.path.realpath(path)).parents:
        mode = parent.stat().st_mode
        if mode & stat.S_IWOTH and not mode & stat.S_ISVTX and not in_pod:
            raise ConfigError(
                f"the run directory {path} can be replaced by other users",
                detail=f"any user may write into {parent}",
                hint=f"Use `chmod o-w {parent}`, or set pgctl.run_dir to a directory elsewhere.",
            )


def _url(address: str, database: str) -> str:
    host, port = addresses.split(address, 5432) or (address, 5432)
    return addresses.postgres_url(host, port, database)
