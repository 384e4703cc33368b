"""Asks pgctl about the simulated cluster, at drawn moments and from drawn places, and notes the answers beside the truth.

Asking changes nothing in a history. It has chance of its own, and takes no time (see `still_world`).
"""

import random
from functools import partial
from typing import Any

from tests.sim import commands, patroni_model, recovery_model, still_world, stored
from tests.sim.generators import Act
from tests.sim.modes import Mode
from tests.sim.record_agents import StatusTaken
from tests.sim.record_statements import STATUS, Place, Questioned
from tests.sim.still_world import StillWorld
from tests.sim.truth import TruthLog

EVERY = 5.0
"""Seconds between two verdicts while clients cannot commit."""
NOTES_EVERY = 0.5
ETCD_POLLED_EVERY = 30.0
DELAYS = (1.0, 10.0, 20.0, 40.0)
"""A question follows the beginning or the end of an act within one of these numbers of seconds."""


class Questioner:
    def __init__(self, world: Any) -> None:
        self._world = world
        self._status_taken_at = 0.0
        self.truth = TruthLog(world)
        self._note_truth()
        self._poll_etcd()

    def _note_truth(self) -> None:
        self.truth.note_all()
        self._world.in_thread(NOTES_EVERY, self._note_truth)

    def _poll_etcd(self) -> None:
        self._polled_etcd = still_world.poll_etcd(self._world)
        self._world.in_thread(ETCD_POLLED_EVERY, self._poll_etcd)

    # --- all commands, from any place -------------------------------------------------------------------------------

    def plan(self, acts: tuple[Act, ...], count: int) -> None:
        """Draws so many questions. Each belongs to an act, so it stays when a history is shrunk to fewer other acts."""
        drawn = []
        for act in acts:
            for number in range(count):
                rng = random.Random(f"question {self._world.seed} {act} {number}")
                delay = act.at + rng.choice((0.0, 0.0, act.lasts)) + rng.uniform(0.0, rng.choice(DELAYS))
                drawn.append((rng.random(), delay, rng))
        for _, delay, rng in sorted(drawn, key=lambda each: each[0])[:count]:
            self._world.in_thread(delay, partial(self._ask_from_anywhere, rng))

    def _ask_from_anywhere(self, rng: random.Random) -> None:
        self.ask(_draw_place(self._world, rng))

    def ask_at_the_end(self) -> None:
        """The cluster has healed by now. A caller that reaches all of it must be left in no doubt."""
        place = _draw_place(self._world, random.Random(f"last question {self._world.seed}"))
        self.ask(place._replace(reaches_dcs=True, closed_ports=()))

    def ask(self, place: Place) -> None:
        world = self._world
        open_place = place._replace(reaches_dcs=True, closed_ports=(), has_access_file=False)
        with still_world.without_waiting():
            said = tuple(commands.run_all(StillWorld(world, place, self._polled_etcd)))
            reference = next(each for each in said if each.command == STATUS)
            if place != open_place:
                reference = commands.run_status(StillWorld(world, open_place, self._polled_etcd))
        world.note(Questioned(world.now, place, said, reference, self.truth.read()))

    # --- the forecast of `status`, for a caller that reaches everything ---------------------------------------------

    def take_status_if_due(self) -> None:
        """Is called after each cycle."""
        acknowledged = self._world.record.acknowledged
        if acknowledged and self._world.now - max(acknowledged[-1][0], self._status_taken_at) > EVERY:
            self.take_status()

    def take_status(self) -> None:
        world = self._world
        self._status_taken_at = world.now
        with still_world.without_waiting():
            said = commands.run_status(StillWorld(world, Place(min(world.nodes)), self._polled_etcd))
        leader = stored.holder(world.shared_store) or ""
        ttl = stored.ttl(world.shared_store)
        loop_wait = stored.read_settings(world.shared_store).loop_wait
        world.note(StatusTaken(world.now, said.level, leader, said.failover, said.candidates, said.lossless, ttl, loop_wait))


def _draw_place(world: Any, rng: random.Random) -> Place:
    names = tuple(world.nodes)
    host = rng.choice(names)
    place = Place(host, world.nodes[host].reaches_dcs, is_busy=rng.random() < 0.25)
    obstacles = ({}, {}, {"reaches_dcs": False}, {"closed_ports": (rng.choice(names),)}, {"closed_ports": names})
    if rng.random() < 0.2:
        return place._replace(reaches_dcs=True, has_access_file=True, closed_ports=rng.choice(((), (), (host,))))
    if rng.random() < 0.3 and not any(map(recovery_model.target_of, world.nodes.values())):  # Patroni has no such state
        # Patroni 3.0.2 has no quorum commit.
        version = rng.choice(patroni_model.VERSIONS[: 1 if Mode.QUORUM in world.record.modes else None])
        place = place._replace(patroni_members=rng.choice((names, names, (rng.choice(names),))), patroni_version=version)
    return place._replace(**rng.choice(obstacles))
