"""A cluster of two members that run Patroni, simulated or real, as the command line can see and ask it."""

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

from pgctl.dcs import keys
from pgctl.model.members.member import Tags
from pgctl.primitives.units import Seconds
from tests.e2e.cluster import PATIENCE
from tests.e2e.editing import edit, section
from tests.e2e.patroni_peer import PATRONI, PatroniCluster
from tests.inproc import InprocStore
from tests.sim import network, patroni_member, substitutes
from tests.sim.node import SOUND, Node
from tests.sim.patroni_member import Patroni
from tests.sim.scheduler import Process
from tests.sim.world import World

SETTINGS = {"ttl": 1200, "loop_wait": 1, "retry_timeout": 30}
Answers = list[tuple[int, str]]
"""It is empty until the status and the text of the answer have come."""


class _Lab:
    leader = "pg1"
    standby = "pg2"

    def ask(self, member: str, method: str, path: str, body: object = None) -> tuple[int, str]:
        return self.answer(self.begin(member, method, path, body))

    def answer(self, answers: Answers) -> tuple[int, str]:
        self.until("the answer has come", lambda: bool(answers))
        return answers[0]

    def status(self, member: str) -> dict:
        code, text = self.ask(member, "GET", "/patroni")
        assert code == 200
        return json.loads(text)


class RealLab(_Lab):
    def __init__(self, directory: Path, stack: ExitStack) -> None:
        cluster = PatroniCluster(str(directory / "cluster"), (PATRONI, PATRONI), SETTINGS)
        cluster.gate_starts()
        for name in cluster.names:
            edit(cluster.plan, name, lambda document: section(document, "restapi").pop("authentication", None))
        self._threads = stack.enter_context(ThreadPoolExecutor())
        self._cluster = stack.enter_context(cluster.running())

    def begin(self, member: str, method: str, path: str, body: object = None) -> Answers:
        answers: Answers = []
        url = f"http://127.0.0.1:{self._cluster.plan.node(member).rest_port}{path}"

        def send() -> None:
            response = self._cluster.http.request(method, url, json=body, timeout=2 * PATIENCE, retries=False)
            answers.append((response.status, response.data.decode()))

        self._threads.submit(send)
        return answers

    def key(self, member: str) -> dict:
        return self._cluster.document(keys.member(member))

    def until(self, what: str, holds: Callable[[], bool]) -> None:
        self._cluster.wait(what, holds)

    def has_no_cycle(self, member: str, seconds: float) -> bool:
        return self._cluster.has_no_cycle(member, seconds)

    def held_before_stop(self, member: str):
        return self._cluster.slow_checkpoint(member)

    def held_in_start(self, member: str):
        return self._cluster.held_in_start(member)

    def unable_to_start(self, member: str):
        return self._cluster.unable_to_start(member)


class ModelLab(_Lab):
    def __init__(self, version: str, stack: ExitStack) -> None:
        self._world = world = World(1)
        stack.enter_context(substitutes.in_place(world))
        self._process = Process(world, network.OPERATOR)
        self._store = InprocStore(world.shared_store, network.OPERATOR, world.clock)
        world.shared_store.listeners.append(self._tell_watches)
        world.replication.begin(world.now)
        for name in (self.leader, self.standby):
            node = Node(world, name, bootstrap=SETTINGS | {"host_silence_timeout": 0}, tags=Tags(), mutation=SOUND)
            node.patroni = Patroni(node, version)
            node.start_agent()
            world.run(world.now + 20)

    def _tell_watches(self, changed: frozenset[str]) -> None:
        for node in self._world.nodes.values():
            node.agent.store.changed(changed)

    def begin(self, member: str, method: str, path: str, body: object = None) -> Answers:
        answers: Answers = []
        http = network.Http(self._world, network.OPERATOR)
        sent = None if body is None else json.dumps(body).encode()

        def send() -> None:
            response = http.request(method, f"http://{member}{path}", timeout=PATIENCE, body=sent, headers={}, limit=0)
            answers.append((response.status, response.text))

        self._process.spawn(path, send)
        return answers

    def key(self, member: str) -> dict:
        snapshot = patroni_member.as_seen(self._world, self._store.snapshot(budget=Seconds(1)))
        return json.loads(snapshot.items[keys.member(member)].value)

    def until(self, what: str, holds: Callable[[], bool]) -> None:
        deadline = self._world.now + PATIENCE
        while not holds():
            assert self._world.now < deadline, "\n".join((f"still not so: {what}", *self._world.story[-30:]))
            self._world.run(self._world.now + 0.05)

    def has_no_cycle(self, member: str, seconds: float) -> bool:
        patroni = self._world.nodes[member].patroni
        due = patroni.next_cycle
        self._world.run(self._world.now + seconds)
        return patroni.next_cycle == due

    def held_before_stop(self, member: str):
        return patch.object(self._world.nodes[member], "slow_checkpoints", True)

    def held_in_start(self, member: str):
        return patch.object(self._world.servers[member], "recovers_for", 10.0)

    def unable_to_start(self, member: str):
        return patch.object(self._world.nodes[member], "fail_jobs", True)
