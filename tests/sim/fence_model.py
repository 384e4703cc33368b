"""The fence process of one simulated host: the real one's decisions (`guard`), under virtual time.

It goes on when its agent does not. One that does not look when it should counts as dead, and its agent puts up another.
"""

from contextlib import suppress
from typing import Any

from pgctl.agent.fencing import guard
from pgctl.agent.fencing.guard import ASK, END, KILL, NOTHING
from pgctl.agent.fencing.record import FenceRecord, shown_in_time
from pgctl.agent.shared.disk_record import SECOND


class FenceModel:
    """`node` is the host. `frozen_until` and `late` (seconds by which each look comes too late) are faults."""

    def __init__(self, node: Any, *, broken: bool = False) -> None:
        self.node = node
        self.broken = broken
        self.frozen_until = 0.0
        self.late = 0.0
        self._record = FenceRecord()
        self._number = 0
        self._mark = self._called = 0.0
        self._stage, self._deadline = NOTHING, 0

    # --- the agent's side: as `pgctl.agent.fence` -------------------------------------------------------------------

    def adopt(self) -> None:
        """A new agent takes over the record, but for a lease that ended with its server."""
        record, now = self._record, self._now()
        record.armed = record.armed and (now < record.deadline - record.margin or self.node.server.running)
        self.tick()

    def start(self) -> None:
        """Puts up a fence if none shows itself."""
        if not self.alive():
            self._number += 1
            self.frozen_until = 0.0
            self._look(self._number)

    def alive(self) -> bool:
        now, mark, called = (int(at * SECOND) for at in (self.node.world.now, self._mark, self._called))
        return bool(self._number and mark >= 0 and shown_in_time(now, mark, called, armed=self._record.armed))

    @property
    def armed(self) -> bool:
        return self._record.armed

    def arm(self, deadline: float, margin: float) -> None:
        rested, self._record.armed = not self._record.armed, True
        self.move(deadline, margin)
        self._called = self.node.world.now if rested else self._called
        if rested:
            self.wake()

    def wake(self) -> None:
        if self.alive():
            self._number += 1
            self._look_in(0.0)

    def move(self, deadline: float, margin: float) -> None:
        if self._record.armed:
            self._record.deadline, self._record.margin = int(deadline * SECOND), int(margin * SECOND)
        self.tick()

    def disarm(self) -> None:
        self._record.armed = False
        self.tick()

    def tick(self) -> None:
        self._record.alive = self._now()

    def find_old_record(self) -> None:
        """Another program kept this server meanwhile: the lease in the record ended before it began, and does not count."""
        self._record = FenceRecord()

    # --- the process ------------------------------------------------------------------------------------------------

    def lose(self) -> None:
        """The host is gone; after a boot the record is another boot's, and counts for nothing."""
        self._number += 1
        self._mark = -1.0
        self._record = FenceRecord()

    def die(self) -> None:
        """What it was told stays in its file, for the next one."""
        self._number += 1
        self._mark = -1.0

    def _now(self) -> int:
        return int(self.node.clock.now() * SECOND)

    def _look(self, number: int) -> None:
        if number != self._number:
            return
        world = self.node.world
        if world.now < self.frozen_until:
            world.at(self.frozen_until - world.now, lambda: self._look(number))
            return
        self._mark = world.now
        if not self.broken:
            self._act(guard.due(self._record, self._now()))
        self._look_in(guard.look_in(self._record, self._now()) / SECOND)

    def _look_in(self, seconds: float) -> None:
        world, number = self.node.world, self._number
        late = world.random.uniform(0, self.late) if self.late else 0.0
        world.at(seconds + 1e-6 + late, lambda: self._look(number))

    def _act(self, stage: int) -> None:
        record, server = self._record, self.node.server
        if record.deadline != self._deadline or not record.armed:
            self._deadline, self._stage = record.deadline, NOTHING
        if stage == ASK and self._stage < ASK and server.running:
            self.node.world.tell(f"{self.node.name}: the fence stops the server")
            self.node.stop_server("fence")
        if stage >= KILL and server.running:
            self.node.world.tell(f"{self.node.name}: the fence kills the server")
            self.node.crash_server("fence")
        if stage == END and self._stage < END and guard.frozen(record):
            self.node.end_frozen_agent()
        self._stage = max(self._stage, stage)
        self._close_watchdog(stage)

    def _close_watchdog(self, stage: int) -> None:
        """In a dead agent's place, once nothing can write."""
        node = self.node
        idle = not self._record.armed or (stage > NOTHING and not node.server.running)
        if node.mark.exists() and not node.alive and idle:
            with suppress(OSError):
                node.device.close()
                node.mark.unlink()
