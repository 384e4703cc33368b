"""Data go first only for a clone that does not fit beside them, and is known to fit in their place."""

import pytest

from pgctl.model.server import clone_plan
from pgctl.model.server.clone_plan import Volume

GB = 1024**3


def volume(free, present, least, most=None):
    return Volume("/pg", free * GB, 4000 * GB, present * GB, least * GB, (most or least) * GB)


@pytest.mark.parametrize(("volumes", "options", "outcome"), [
    ([volume(200, 100, 100)], {}, "beside"),
    ([volume(20, 1000, 10)], {}, "beside"),
    ([volume(105, 100, 100)], {}, "first"),
    ([volume(200, 100, 300)], {}, "refused"),  # it would take the reserve
    ([volume(200, 100, 300)], {"loss_accepted": True}, "refused"),
    ([volume(200, 100, 100, 900)], {}, "beside"),
    ([volume(50, 100, 100, 900)], {}, "refused"),
    ([volume(50, 100, 100, 900)], {"loss_accepted": True}, "first"),
    ([volume(50, 100, 100), volume(5, 0, 10)], {}, "refused"),  # a tablespace that only the source has
    ([volume(200, 100, 0)], {"unmeasured": "no login"}, "beside"),
    ([volume(50, 100, 0)], {"unmeasured": "no login"}, "refused"),
    ([volume(50, 100, 0)], {"unmeasured": "no login", "loss_accepted": True}, "first"),
])  # fmt: skip
def test_plan(volumes, options, outcome):
    plan = clone_plan.plan(volumes, None, **options)
    assert ("refused" if plan.refusal else "first" if plan.data_go_first else "beside") == outcome
