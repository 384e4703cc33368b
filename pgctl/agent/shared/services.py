"""The services that all threads of the agent use. Jobs, fence and watchdog are not among them."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from pgctl.agent.shared.command_queue import CommandQueue
from pgctl.agent.shared.failsafe_promise import SharedPromise
from pgctl.agent.shared.lease import SharedLease
from pgctl.agent.shared.published_state import PublishedState
from pgctl.agent.shared.role_checks import RoleChecks
from pgctl.agent.shared.tasks import Tasks
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.config.sections import Configuration
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.server import Server
from pgctl.primitives.clock import Clock
from pgctl.rest.client import MemberClient


class OwnConfiguration(NamedTuple):
    """`read` returns the configuration that the agent runs with. `ask_reload` has the loop read its file again."""

    read: Callable[[], Configuration]
    ask_reload: Callable[[], None]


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
    tasks: Tasks
    own: OwnConfiguration
    role_checks: RoleChecks = field(default_factory=RoleChecks, kw_only=True)

    def instance(self) -> Instance:
        """Returns the server with its present settings, for work whose programs end when the agent stops."""
        return replace(self.server.configured(), cancelled=self.tasks.stopped)
