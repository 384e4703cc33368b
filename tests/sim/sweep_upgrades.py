"""The protocols of major upgrades that `sweep` plays, and their shapes. Pure.

Member a leads at first. The live upgrade makes c the primary, and keeps the rollback on a.
"""

from collections.abc import Mapping
from dataclasses import replace

from tests.sim import modes, sweep_tables
from tests.sim.generators import Act, Plan
from tests.sim.modes import Mode
from tests.sim.sweep_tables import Protocol

_ON = sweep_tables.SHAPES["on"]
SHAPES: Mapping[str, Plan] = {
    "major": replace(_ON, beside=(*_ON.beside, Mode.UPGRADE)),
    "major-async": replace(_ON, mode=Mode.UPGRADE, beside=(), count=0),
}
"""These add the invariants of upgrades. The second has neither synchronous replication nor failsafe mode."""

_KEEPS_ROLLBACK = 6
_UPGRADE_LASTS = 30


def _live_upgrade(at: float) -> Act:
    return Act(at, modes.UPGRADE_LIVE, "a", number=_KEEPS_ROLLBACK)


PROTOCOLS: Mapping[str, Protocol] = {
    "live-upgrade": Protocol((*SHAPES,), _UPGRADE_LASTS, (_live_upgrade(0),)),
    "rollback": Protocol((*SHAPES,), 25, (_live_upgrade(-_UPGRADE_LASTS), Act(0, modes.GO_BACK, "a"))),
    "upgrade-in-place": Protocol((*SHAPES,), 25, (Act(0, modes.UPGRADE, "a"),)),
}
