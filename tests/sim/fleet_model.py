"""Further clusters in the namespace of a history's own. They share its time, and no fault is drawn for them.

Each cluster has its own servers, clients, keys and record. The n-th members of all clusters are on one host.
"""

from collections.abc import Callable
from typing import Any

from tests.sim.world import World


class Neighbour(World):
    """Its events happen in the world of the first cluster."""

    def __init__(self, first: World, scope: str) -> None:
        self._first = first
        super().__init__(first.seed, first.clock, first.story, scope=scope)
        self.random = first.random
        self.processes = first.processes
        self.fleet = first.fleet
        self.fleet.append(self)

    def at(self, delay: float, call: Callable[[], None]) -> None:
        def catch_up_and_call() -> None:
            self.catch_up()
            call()

        self._first.in_thread(max(0.0, delay), catch_up_and_call)

    def in_thread(self, delay: float, call: Callable[[], None]) -> None:
        self._first.in_thread(delay, call)


def nodes(world: World) -> dict[str, Any]:
    """Returns the members of all clusters, whose names differ."""
    return {name: node for each in world.fleet for name, node in each.nodes.items()}


def address(node: Any) -> str:
    """Returns the address of the member's host. The member's own name resolves to it."""
    return f"192.0.2.{1 + list(node.world.nodes).index(node.name)}"


def on_same_host(node: Any) -> list[Any]:
    return [each for each in nodes(node.world).values() if address(each) == address(node)]
