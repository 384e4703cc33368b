"""Defines the two bundles of objects that the agent's parts work with: the `Platform`, and the `Services` built on it."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from pgctl.agent.api.server import RestServer
from pgctl.agent.fencing.fence import Fence
from pgctl.agent.fencing.watchdog import Watchdog
from pgctl.agent.shared.failsafe_promise import PromiseFile
from pgctl.agent.shared.leader_record import LeaderRecordFile
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.workers.host_watch import HostWatch
from pgctl.agent.workers.jobs import Jobs
from pgctl.agent.workers.logical_slots import LogicalSlotWorker
from pgctl.agent.workers.poolers import PoolerWorker
from pgctl.agent.workers.prober import Prober
from pgctl.dcs.store import Store
from pgctl.model.server.server_state import Postmaster
from pgctl.postgresql.config.last_manager import Manager
from pgctl.postgresql.server import Server
from pgctl.primitives.clock import Clock
from pgctl.rest.client import MemberClient


@dataclass(frozen=True, slots=True)
class Platform:
    """The objects through which an agent reaches the world. The simulator runs the same agent on a platform of its own."""

    clock: Clock
    store: Store
    server: Server
    client: MemberClient
    fence: Fence
    watchdog: Watchdog
    promise_file: PromiseFile
    leader_record_file: LeaderRecordFile
    rest_server: Callable[..., RestServer]
    serves: Callable[[Postmaster], bool]
    """Tells whether that postmaster still accepts clients."""
    kept_settings: Mapping[str, object] | None
    """The copy of the cluster's settings in the data directory, if there is one."""
    last_manager: Callable[[], Manager]
    """Tells which program has managed the server last."""


@dataclass(frozen=True, slots=True)
class Services(SharedServices):
    """These are the services of the loop's thread: those that all threads share, and those that the cycles control."""

    fence: Fence
    watchdog: Watchdog
    jobs: Jobs
    logical_slots: LogicalSlotWorker
    poolers: PoolerWorker
    prober: Prober
    hosts: HostWatch
