"""In failsafe mode a member may not take over for a while after its host has booted."""

import pytest

from pgctl.backup.cli import follow
from pgctl.cli.procedures.procedure import Observation, Wait
from tests.unit.verdict.readings import healthy, read


@pytest.mark.parametrize(("name", "waits"), [("b", True), ("c", False)])
def test_the_handover_of_a_recovery_waits_for_that(name, waits):
    seen = Observation(read(healthy(), own={"b": {"may_lead_in_s": 6.5}}), 0.0)
    assert isinstance(follow._await_end_of_boot_wait(name, seen), Wait) is waits
