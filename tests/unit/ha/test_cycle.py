"""A rule judges the lease as it is when the readings are done."""

from contextlib import suppress

import pytest

from pgctl.ha import irreversible
from pgctl.ha.cycle import cycle
from pgctl.ha.failover.failsafe import Topology
from pgctl.ha.rules.tables import CORE
from pgctl.ha.types.effects import APPLIED, AskMembers, ReadClock, ReadCluster, ReadLeaseDeadline, ReadServer, Unreadable
from pgctl.ha.types.view import Lease, View
from pgctl.model.settings.settings_table import Settings
from tests.unit.ha.sync_views import READ, seen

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


@pytest.mark.parametrize(("read_took", "renewed", "asks"), [(0, False, False), (3, False, True), (3, True, False)])
def test_the_members_are_asked_by_what_a_read_that_hung_has_left_of_the_lease(read_took, renewed, asks) -> None:
    view = seen(READ, NEARLY_OUT)
    memory = view.memory._replace(settings=Settings(failsafe_mode=True, ttl=30)).put(Topology({"a": "http://a"}))
    answers = {
        ReadCluster: Unreadable("timed out"),
        ReadServer: view.server,
        ReadClock: view.now + read_took,
        ReadLeaseDeadline: view.now + (30 if renewed else 21),
        AskMembers: None,
    }
    steps = cycle(View(view.now, view.wall, view.host, memory=memory, lease=Lease(True, view.now + 21)), CORE)
    requests = [next(steps)]
    with suppress(StopIteration):
        while not isinstance(requests[-1], AskMembers):
            requests.append(steps.send(answers.get(type(requests[-1]), APPLIED)))
    assert isinstance(requests[-1], AskMembers) is asks


@pytest.mark.parametrize(("names", "named"), [('2 ("A","b")', True), ("b", False), ("*", False), ("", False), (None, True)])
def test_a_standby_counts_as_named_by_a_leader_that_does_not_answer(names, named) -> None:
    assert irreversible.may_be_in_sync_names(names, "a") is named
