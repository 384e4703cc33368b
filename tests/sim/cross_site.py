"""Draws `synchronous_cross_site` for the swarm's clusters that have sites. Pure."""

import random
from dataclasses import replace

from pgctl.model.settings.settings_table import CrossSite
from tests.sim.generators import Plan
from tests.sim.modes import Mode
from tests.sim.record import Record

FIRST_SEED = 2_000_000
"""Tests rely on what earlier seeds play."""


def with_mode(seed: int, plan: Plan) -> Plan:
    """Three of four such clusters have the setting."""
    rng = random.Random(f"cross site {seed}")
    if seed < FIRST_SEED or not plan.sites or rng.random() < 1 / 4:
        return plan
    modes = [mode.value for mode in CrossSite if Mode.STRICT not in plan.beside or _all_can_commit(plan, mode)]
    return replace(plan, cross_site=rng.choice(modes)) if modes else plan


def _all_can_commit(plan: Plan, mode: CrossSite) -> bool:
    """In strict mode a primary without an allowed standby commits nothing, and the history would show nothing."""
    nosync = frozenset(name for name, tag, _ in plan.tags if tag == "nosync")
    record = Record(nosync=nosync, sites=dict(plan.sites), cross_site=mode)
    return all(record.may_confirm(name, plan.members) for name in plan.members)
