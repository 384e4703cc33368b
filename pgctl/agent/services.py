"""References to the objects that `wiring` constructs and the agent's parts use."""

from dataclasses import dataclass

from pgctl.agent.fencing.fence import Fence
from pgctl.agent.fencing.watchdog import Watchdog
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.workers.host_watch import HostWatch
from pgctl.agent.workers.jobs import Jobs
from pgctl.agent.workers.logical_slots import LogicalSlotWorker
from pgctl.agent.workers.poolers import PoolerWorker
from pgctl.agent.workers.prober import Prober


@dataclass(frozen=True, slots=True)
class Services(SharedServices):
    """The services of the loop's thread."""

    fence: Fence
    watchdog: Watchdog
    jobs: Jobs
    logical_slots: LogicalSlotWorker
    poolers: PoolerWorker
    prober: Prober
    hosts: HostWatch
