"""A cycle that clients wait for does not wait for a DCS that hangs, and no such hurry lasts."""

from dataclasses import replace

from pgctl.ha import decide, update_memory
from pgctl.ha.lease import failsafe
from pgctl.ha.rules.tables import CORE
from pgctl.ha.types.effects import StartJob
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

    def hurries(job, age, *, ended=False):
        return failsafe.is_in_a_hurry(replace(view, job=JobState(job, view.now - age, ended)))

    without_dcs, with_dcs = _start("cluster unreadable"), _start("leader b")
    assert hurries(without_dcs, 1) and hurries(without_dcs, 60, ended=True)
    assert not hurries(without_dcs, 60) and not hurries(with_dcs, 1)


def _start(cluster):
    effects = decide.decide(reader.read([cluster, "server down"]), CORE).effects
    return next(effect.job for effect in effects if isinstance(effect, StartJob))
