"""Defines how much WAL the members are known to have had. A member that has less now has lost WAL."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple


class ConfirmedWal(NamedTuple):
    """These are the highest WAL positions that members have had on one timeline, by the names of their slots."""

    timeline: int = 0
    positions: Mapping[str, int] = MappingProxyType({})

    def on(self, timeline: int) -> Mapping[str, int]:
        """Returns the positions if they are of that timeline. They say nothing of another one."""
        return self.positions if self.timeline == timeline else {}


def highest(*sources: Mapping[str, int]) -> dict[str, int]:
    """Returns for each name the highest position that any of the sources has."""
    names = sorted({name for source in sources for name in source})
    return {name: max(source.get(name, 0) for source in sources) for name in names}
