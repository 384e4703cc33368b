"""The server contract's model world: the agent's jobs on the simulator's servers, under virtual time."""

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass

from pgctl.ha.types.jobs import Job
from pgctl.ha.types.view import JobState
from pgctl.model.members.member import Tags
from pgctl.model.server.server_config import ServerConfig, SlotPlan, Upstream
from pgctl.model.server.server_state import ServerState
from pgctl.model.wal.timelines import TimelineHistory
from tests.contract.lab import Commit, Fate
from tests.sim import modes, substitutes
from tests.sim.agent import Agent
from tests.sim.modes import Mode
from tests.sim.node import SOUND, Node
from tests.sim.world import World

STEP = 0.05


@dataclass(frozen=True)
class ModelCommit:
    lab: "ModelLab"
    member: str
    row: int

    @property
    def fate(self) -> Fate:
        server = self.lab.world.servers[self.member]
        if any(self.row == row for _, row, _ in self.lab.world.record.acknowledged):
            return Fate.ACKNOWLEDGED
        if any(self.row == row for _, row, _ in server.waiting):
            return Fate.SENT if server.hung else Fate.WAITING
        return Fate.UNHEARD


class ModelLab:
    """Each member has an agent whose loop never runs. The test makes the requests in its place."""

    def __init__(self) -> None:
        self.world = World(1)
        self._stack = ExitStack()
        self._stack.enter_context(substitutes.in_place(self.world))
        self._agents: dict[str, Agent] = {}
        for name in "abc":
            document = modes.document(Mode.ASYNCHRONOUS, 30.0)
            node = Node(self.world, name, bootstrap=document, tags=Tags(), mutation=SOUND)
            node.agent = self._agents[name] = Agent(node)
            self.lease(name, good=True)
        self.world.replication.clients = False
        self.world.replication.begin(self.world.now)

    def conf(self, member: str, *, follows: str = "", names: str | None = None) -> ServerConfig:
        upstream = Upstream(follows, follows, 5432, member) if follows else None
        return ServerConfig(standby=bool(follows), upstream=upstream, sync_names=names)

    def begin(self, member: str, job: Job) -> JobState | None:
        jobs = self._agents[member].services.jobs
        refusal, state = self._in_thread(member, lambda: (jobs.start(job), jobs.latest()))
        assert not refusal, refusal
        return state

    def job_state(self, member: str) -> JobState | None:
        return self._agents[member].services.jobs.latest()

    def call_off(self, member: str) -> None:
        self._in_thread(member, lambda: self._agents[member].services.jobs.cancel("the test says so"))

    def lease(self, member: str, *, good: bool) -> None:
        self._agents[member].real.driver.may_write = lambda: good

    def configure(self, member: str, conf: ServerConfig) -> None:
        self._in_thread(member, lambda: self._agents[member].services.server.write_conf(conf, reload=True))

    def slots(self, member: str, plan: SlotPlan) -> None:
        self._in_thread(member, lambda: self._agents[member].services.server.change_slots(plan))

    def _in_thread(self, member, work):
        """Returns the result of `work`, which runs in a thread of that member's agent."""
        results = []
        self._agents[member].process.spawn("test", lambda: results.append(work()))
        assert self.until(lambda: bool(results))
        return results[0]

    def look(self, member: str) -> ServerState:
        server = self.world.servers[member]
        return server.look(self.world.replication.senders(server))

    def history(self, member: str) -> TimelineHistory:
        return self.world.servers[member].history()

    def rows(self, member: str) -> frozenset[int]:
        server = self.world.servers[member]
        return frozenset(server.wal[: server.flushed]) - {row for _, row, _ in server.waiting}

    def commit(self, member: str) -> Commit:
        row = self.world.replication.commit(self.world.servers[member], self.world.now, 1)
        return ModelCommit(self, member, row)

    def cancel(self, commit: Commit) -> None:
        assert isinstance(commit, ModelCommit)
        self.world.servers[commit.member].cancel(commit.row)

    def crash(self, member: str) -> None:
        self.world.nodes[member].crash_server()

    def kill_backend(self, member: str) -> None:
        self.world.nodes[member].kill_backend()

    def hang(self, member: str) -> None:
        self.world.servers[member].hung = True

    def resume(self, member: str) -> None:
        self.world.servers[member].hung = False

    def fill_disk(self, member: str) -> None:
        self.world.nodes[member].fail_jobs = True
        self.world.nodes[member].crash_server("a full disk")

    def empty_disk(self, member: str) -> None:
        self.world.nodes[member].fail_jobs = False

    def until(self, holds: Callable[[], bool], seconds: float = 20.0) -> bool:
        until = self.world.now + seconds
        while not holds() and self.world.now < until:
            self.world.run(self.world.now + STEP)
        return holds()

    def close(self) -> None:
        self._stack.close()
