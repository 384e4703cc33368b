"""What the steps of a major upgrade do to simulated servers, behind the interfaces of `pgctl.upgrade.postgresql`.

Logical replication is not modelled: the new version gets all records at once, when the old one has stopped in order.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from pgctl.model.server.server_config import Upstream
from pgctl.model.server.server_state import Phase
from pgctl.postgresql.server.transitions import Operation
from pgctl.primitives.errors import ServerError
from tests.sim.local_server import LOOK, LocalServer, nothing
from tests.sim.postgres_model import Server
from tests.sim.scheduler import sleep


class Archiver:
    """The simulated WAL has no segments."""

    def __init__(self, local: LocalServer) -> None:
        pass

    def catch_up(self) -> bool:
        return True

    def waiting_segments(self) -> list[str]:
        return []


class DataUpgrade:
    def __init__(self, local: LocalServer) -> None:
        self._local = local

    def prepare(self, major: int, until: float) -> str:
        local = self._local
        local.need_disk_space()
        local.work(0.5, 3.0)
        while local.node.slow_jobs:
            if local.cancelled():
                raise ServerError("the preparation was cancelled")
            sleep(LOOK)
        local.need_disk_space()
        local.model.prepared = local.new_identifier()
        return local.model.prepared

    def upgrade(self, timeline: int, until: None, last_check=nothing) -> str:
        local = self._local
        local.work(1.0, 8.0)
        local.need_disk_space()
        server = local.model
        if not server.shut_down or server.control != "shut down" or not server.prepared:
            raise ServerError("only the data of a primary that was shut down in order can be upgraded")
        prepared, server.prepared = server.prepared, ""
        last_check()
        server.prepared = prepared
        server.upgrade(timeline)
        return "a directory beside it"

    def begin_timeline(self, timeline: int, until: float) -> None:
        self._local.model.begin_timeline(timeline)


class Handover:
    """From the local server to `first`, the server of the other version."""

    def __init__(self, local: LocalServer, first: Server) -> None:
        self._local = local
        self.first = first
        self._starts = first.starts

    wait_for_low_lag = transfer_last_changes = staticmethod(nothing)

    def compare(self, until: float) -> None:
        self._local.work(0.2, 2.0)
        _require_link(self._local, self.first, self._local.model)
        if not self.first.apart or self.first.phase is not Phase.PRIMARY:
            raise ServerError("the new version does not follow")
        self._starts = self.first.starts

    def drop_subscriptions(self, until: float) -> None:
        server, first = self._local.model, self.first
        _require_link(self._local, first, server)
        if first.starts != self._starts or first.phase is not Phase.PRIMARY or server.control != "shut down":
            raise ServerError("the new version has not got all")
        first.wal = list(server.wal)
        first.flushed = len(first.wal)


class LiveUpgrade:
    def __init__(self, local: LocalServer, report: object = None) -> None:
        self._local = local
        self._servers = local.world.servers

    prepare_rollback = empty_unlogged = staticmethod(nothing)

    def publish(self, until: float) -> None:
        self._local.need_disk_space()
        self._local.work(0.1, 3.0)
        self._local.model.published = True

    def unpublish(self, until: float) -> None:
        self._local.need_disk_space()
        self._local.work(0.1, 1.0)
        self._local.model.published = False

    def build(self, conf: object, source: Upstream, major: int, until: float) -> None:
        local, origin = self._local, self._servers[source.name]
        _require_link(local, origin, origin)
        local.work(1.0, 8.0)
        local.need_disk_space()
        local.require(Operation.START)
        local.model.part(local.new_identifier(), origin)

    def follow(self, source: Upstream, until: float) -> None:
        self._local.model.published = False
        self._local.work(0.1, 2.0)

    follow_for_rollback = follow

    def has_private_port(self) -> bool:
        return bool(self._local.model.conf and self._local.model.conf.private_port)

    def choose_private_port(self) -> int:
        return 50432

    def watch(self, until: float, source: Upstream, report: object, *, is_kept: bool) -> None:
        while not self._local.cancelled() and self._local.is_running():
            sleep(0.2)

    @contextmanager
    def handover(self, first: Upstream, until: float, *, is_rollback: bool) -> Iterator[Handover]:
        self._local.need_disk_space()
        yield Handover(self._local, self._servers[first.name])

    def record_rollback_start(self, handover: Handover, until: float) -> None:
        server = self._local.model
        handover.first.published = True
        server.made_of = (server.identifier, handover.first.identifier or "")

    def detach(self, until: float) -> None:
        self._local.work(0.5, 3.0)
        self._local.model.published = False

    def copy(self, source: Upstream, major: int, until: float) -> str:
        """It ends at once when it is cancelled, and leaves nothing then."""
        local, world, origin = self._local, self._local.world, self._servers[source.name]
        local.need_disk_space()
        done_at = world.now + world.random.uniform(1.0, 8.0)
        local.model.copy = None
        world.replication.reserve(local.model, source)
        while world.now < done_at:
            if local.cancelled():
                raise ServerError("the copy was cancelled")
            if not origin.apart or origin.phase is not Phase.PRIMARY or not world.linked(local.node.name, origin.name):
                raise ServerError("the source does not answer")
            sleep(LOOK)
        local.model.copy = origin.snapshot()
        return origin.identifier

    def drop_copy(self) -> None:
        self._local.work(0.1, 1.0)
        self._local.model.copy = None
        self._local.model.prepared = ""

    def change_over(self) -> str:
        if self._local.model.copy is None:
            raise ServerError("there is no copy")
        self._local.model.change_over()
        return "a directory beside it"


def _require_link(local: LocalServer, other: Server, publisher: Server) -> None:
    if not publisher.published or not local.world.linked(local.node.name, other.name):
        raise ServerError("the other server does not answer")
