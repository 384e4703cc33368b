"""The services that all threads of the agent use. Jobs, fence and watchdog are not among them."""

from dataclasses import dataclass

from pgctl.agent.shared.command_queue import CommandQueue
from pgctl.agent.shared.failsafe_promise import SharedPromise
from pgctl.agent.shared.lease import SharedLease
from pgctl.agent.shared.published_state import PublishedState
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.postgresql.server import Server
from pgctl.primitives.clock import Clock
from pgctl.rest.client import MemberClient


@dataclass(frozen=True, slots=True)
class SharedServices:
    """`name` is this member's name. `wakeup` makes the loop run a cycle."""

    name: str
    clock: Clock
    wakeup: Wakeup
    command_queue: CommandQueue
    store: ClusterStore
    server: Server
    client: MemberClient
    lease: SharedLease
    promise: SharedPromise
    published_state: PublishedState
