"""The backup repository that two simulated sites share. It is at neither site, so it outlives both and their link."""

from collections.abc import Callable
from typing import Any

from pgctl.agent.workers.job_kinds.steps import Steps
from pgctl.backup.postgresql.catch_up import SILENT_AFTER
from pgctl.ha.types.jobs import ReplayRepositories
from pgctl.model.server.server_config import ServerConfig
from pgctl.primitives.errors import ServerError
from tests.sim import replication_model
from tests.sim.postgres_model import Server

ARCHIVES_EVERY = 2.0
RESTORES_EVERY = 0.2


class Repository:
    """Primaries archive to it. A standby with a restore_command reads from it, but only while it does not stream."""

    def __init__(self, world: Any) -> None:
        self._world = world
        self._restoring: set[str] = set()
        self.timelines: dict[int, Server] = {}
        """The archived WAL of each timeline."""
        self.silent_until = 0.0
        for server in world.servers.values():
            self._watch_configuration(server)
        self._archive()
        self._restore()

    @property
    def answers(self) -> bool:
        return self._world.now >= self.silent_until

    def _watch_configuration(self, server: Server) -> None:
        def configure(conf: ServerConfig) -> None:
            Server.configure(server, conf)
            (self._restoring.add if conf.restore_command else self._restoring.discard)(server.name)

        server.configure = configure

    def _archive(self) -> None:
        for server in self._world.servers.values():
            if server.writable and self.answers:
                self.timelines[server.timeline] = server.snapshot()
        self._world.at(ARCHIVES_EVERY, self._archive)

    def _restore(self) -> None:
        for name in sorted(self._restoring):
            server = self._world.servers[name]
            if server.standby and not server.streams and self.answers:
                self.replay(server)
        self._world.at(RESTORES_EVERY, self._restore)

    def catch_up(self, server: Server, steps: Steps, job: ReplayRepositories) -> None:
        """The model of `pgctl.backup.postgresql.catch_up`."""
        steps.server.write_conf(job.conf, reload=True)
        steps.clock.sleep(RESTORES_EVERY if self.answers else SILENT_AFTER)
        if not server.standby:
            raise ServerError("the server does not run")
        if self.answers:
            self.replay(server, job.pair.may_open)

    def replay(self, server: Server, is_own: Callable[[int], bool] = lambda timeline: False) -> None:
        """Gives the standby the WAL of the highest timeline that continues its own."""
        for timeline, archived in sorted(self.timelines.items(), reverse=True):
            if timeline > server.timeline and is_own(timeline):
                continue
            if replication_model.may_follow(server, archived) and replication_model.receive(server, archived):
                server.flushed = len(server.wal)
                server.streams = False
                return
