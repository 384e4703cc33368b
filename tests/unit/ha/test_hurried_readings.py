"""A cycle that clients wait for does not wait for a DCS that hangs, and no such hurry lasts."""

from dataclasses import replace

from pgctl.ha import update_memory
from pgctl.ha.lease import failsafe
from pgctl.ha.types.jobs import StartStandby
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import JobState
from tests.scenarios import reader


def test_only_the_first_cycle_of_an_agent_that_is_bound_hurries():
    view = replace(reader.read(["cluster unreadable", "promise a 5"]), memory=Memory())
    assert failsafe.is_in_a_hurry(view)
    assert not failsafe.is_in_a_hurry(replace(view, promise=None))
    assert not failsafe.is_in_a_hurry(replace(view, memory=update_memory.update(view)))


def test_cycles_hurry_at_both_ends_of_a_job_that_was_begun_without_the_dcs():
    view = reader.read(["cluster unreadable", "record a,b"])
    view = replace(view, memory=update_memory.update(view))

    def hurries(rule, age, *, ended=False):
        return failsafe.is_in_a_hurry(replace(view, job=JobState(StartStandby(rule=rule), view.now - age, ended)))

    assert hurries("cut.50", 1) and hurries("cut.50", 60, ended=True)
    assert not hurries("cut.50", 60) and not hurries("down.70", 1)
