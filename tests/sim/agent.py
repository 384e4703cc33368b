"""One life of an agent on a simulated host: the real `wiring.Agent`, on a platform that the simulator provides."""

from dataclasses import replace
from typing import Any

from pgctl.agent import wiring
from pgctl.agent.services import Platform
from pgctl.agent.workers.job_kinds.table import TABLE
from pgctl.config.sections import (
    AgentSection,
    BootstrapSection,
    Configuration,
    CtlSection,
    PostgresSection,
    RestSection,
    StoreSection,
)
from pgctl.ha.types.jobs import ReplayRepositories
from pgctl.ha.types.view import View
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import leader_record
from pgctl.model.stored.failsafe import Promise
from pgctl.model.stored.leader_record import LeaderRecord
from pgctl.postgresql.config.last_manager import Manager
from pgctl.primitives.errors import ServerError
from tests.sim import network, task_model
from tests.sim.dcs_model import MemberStore
from tests.sim.fence_model import HostFence
from tests.sim.local_server import LocalServer
from tests.sim.observe import Observer
from tests.sim.record import Promised
from tests.sim.recovery_model import RecoverableServer
from tests.sim.scheduler import Process, sleep
from tests.sim.watchdog_model import HostWatchdog

LOOP, RENEWAL = "loop", "lease renewal"
"""The names of two of the agent's threads."""
RESTART_DELAY = 1.0
"""Seconds after which systemd starts an agent that has failed."""


class PromiseFile:
    """The file in the run directory. It counts for nothing after a boot."""

    def __init__(self, node: Any) -> None:
        self._node = node
        self._kept: Promise | None = None

    def load(self) -> Promise | None:
        return self._kept

    def save(self, promise: Promise) -> None:
        node = self._node
        self._kept = promise
        if promise.ping is not None and not promise.released:
            node.world.note(Promised(node.world.now, node.name, node.clock.true(promise.until), promise.ping.name))


class LeaderRecordFile:
    """The file in the data directory. A full disk still lets it be removed."""

    def __init__(self, node: Any) -> None:
        self._node = node

    def load(self) -> LeaderRecord | None:
        self._node.touch_files()
        record = self._node.server.leader_record
        return record and leader_record.read(leader_record.write(record))

    def save(self, record: LeaderRecord) -> None:
        self._flush()
        self._node.touch_files(writes=True)  # a removal needs no new file
        if self._node.fail_jobs:
            raise ServerError("No space left on device")
        self._node.server.leader_record = record

    def remove(self) -> None:
        self._flush()
        self._node.server.leader_record = None

    def _flush(self) -> None:
        server = self._node.server
        self._node.touch_files()
        if server.slow_disk:
            sleep(server.slow_disk)
        while server.disk_hangs or (server.stalled and server.standby):
            sleep(0.5)


def configuration(node: Any) -> Configuration:
    return Configuration(
        AgentSection(node.name, node.scope, tags=node.tags, site=node.world.record.sites.get(node.name)),
        StoreSection("etcd3", options={"register_service": node.world.record.register_service}),
        RestSection("localhost", connect_address=f"{node.name}:8008"),
        CtlSection(),
        PostgresSection("", connect_address=f"{node.name}:5432"),
        BootstrapSection(node.bootstrap),
    )


class Agent:
    """`real` is the agent that users run, and `process` has its threads."""

    def __init__(self, node: Any) -> None:
        self.node = node
        self.process = Process(node.world, node.name)
        self.observer = Observer(self)
        self.store = MemberStore(node, self.observer)
        server = RecoverableServer(node, self.observer)
        platform = Platform(
            node.clock,
            self.store,
            server,
            network.client(node.world, node.name, node.clock),
            HostFence(node),
            HostWatchdog(node),
            node.promise_file,
            LeaderRecordFile(node),
            self._rest_server,
            server.serves,
            node.server.kept_settings,
            lambda: Manager.PGCTL,
        )
        modelled = {ReplayRepositories: lambda steps, job: node.world.repository.catch_up(node.server, steps, job)}
        jobs = {kind: self.observer.watching(run) for kind, run in {**TABLE, **wiring.FEATURES.jobs, **modelled}.items()}
        extensions = replace(
            wiring.FEATURES, jobs=jobs, cleanups=(LocalServer.settle_upgrade,), tasks=task_model.OF_FEATURES
        )
        self.real = wiring.Agent(configuration(node), None, {}, platform=platform, extensions=extensions)
        self.services = self.real.services
        self.observer.attach()

    def _rest_server(self, *arguments: Any, **options: Any) -> network.RestServer:
        self.rest = network.RestServer(*arguments, **options)
        return self.rest

    def start(self) -> None:
        self.process.spawn(LOOP, self._run)

    def _run(self) -> None:
        try:
            self.services.fence.start()
            if self.node.aborts_start:
                self.node.world.at(RESTART_DELAY, self.node.start_agent)
                return
            reason = self.real.serve()
            self.node.world.tell(f"{self.node.name}: the agent ends {reason}")
        finally:
            self.process.alive = False

    @property
    def settings(self) -> Settings:
        return self.real.driver.settings

    @property
    def shown(self) -> View:
        return self.services.published_state.last_view

    @property
    def failing_until(self) -> float:
        """Until when one of its threads stands still."""
        return max(0.0, self.process.frozen_until, *self.process.held_until.values())
