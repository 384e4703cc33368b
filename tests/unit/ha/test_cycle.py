"""A rule judges the lease as it is when the readings are done."""

import pytest

from pgctl.ha.cycle import cycle
from pgctl.ha.rules.tables import CORE
from pgctl.ha.types.effects import APPLIED, ReadCluster, ReadLeaseDeadline, ReadServer, Unreadable
from pgctl.ha.types.view import View
from tests.unit.ha.test_sync_next_step import READ, seen

NEARLY_OUT = """
host a
leader a leased
server primary lsn 0/5000060
lease 8
"""


@pytest.mark.parametrize(("left", "rule"), [(30, "cut.30"), (8, "cut.20"), (None, "cut.20")])
def test_a_primary_whose_lease_was_renewed_during_a_slow_read_continues(left: float | None, rule: str) -> None:
    view = seen(READ, NEARLY_OUT)
    deadline = view.now + left if left else 0
    answers = {ReadCluster: Unreadable("timed out"), ReadServer: view.server, ReadLeaseDeadline: deadline}
    steps = cycle(View(view.now, view.wall, view.host, memory=view.memory, lease=view.lease), CORE)
    with pytest.raises(StopIteration) as end:
        request = next(steps)
        while True:
            request = steps.send(answers.get(type(request), APPLIED))
    assert end.value.value.decision.rule == rule
