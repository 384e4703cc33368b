"""Ends histories of the swarm with a loss of the leader's host that `status` must have predicted. Pure.

A prediction is judged only if nothing else happens meanwhile, and drawn acts hardly ever leave such a gap.
"""

import random
from dataclasses import replace

from tests.sim.checks.quiet import LINGERS
from tests.sim.checks.status import PROMOTED_WITHIN, SETTLES_WITHIN
from tests.sim.generators import LEADER, OTHER, SPAN, SYNCHRONOUS, Act, Plan

FIRST_SEED = 2_000_000
"""Tests rely on what earlier seeds play."""
TROUBLES = (
    *((kind, member) for kind in ("lose host", "kill agent") for member in (SYNCHRONOUS, OTHER)),
    ("cut link", LEADER),
)
"""These show in the verdict, and may last through the loss."""


def with_loss_of_leader(seed: int, plan: Plan) -> Plan:
    """One history in five loses its leader when the drawn acts have passed. Half of these have a lasting trouble by then."""
    rng = random.Random(f"forecast {seed}")
    if seed < FIRST_SEED or rng.random() > 1 / 5:
        return plan
    calm_at = max((act.at + max(act.lasts, act.due_in) for act in plan.acts), default=0.0) + LINGERS
    loss = Act(calm_at + rng.uniform(1, 5), "lose host", LEADER, 2 * plan.ttl + PROMOTED_WITHIN + 1)
    end = loss.at + loss.lasts
    trouble_at = loss.at - SETTLES_WITHIN - rng.uniform(1, 12)
    kind, member = rng.choice(TROUBLES)
    trouble = Act(trouble_at, kind, member, end - trouble_at, rng.choice(plan.members))
    acts = (*plan.acts, trouble, loss) if rng.random() < 0.5 else (*plan.acts, loss)
    return replace(plan, acts=acts, after=max(plan.after, end - SPAN), asks_status=True)
