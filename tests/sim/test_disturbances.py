"""The disturbances that only the sweep plays do what they say, whatever the agents make of them."""

import pytest

from tests.sim import modes
from tests.sim.generators import Act, Plan
from tests.sim.history import run
from tests.sim.modes import Mode
from tests.sim.record import KeySet, NamesSet, WritesBegan
from tests.sim.record_agents import AgentBegan, DataReverted

pytestmark = pytest.mark.sim


def play(*acts):
    """Plays the acts on a synchronous cluster that a leads."""
    return run(1, Plan(5.0, "", acts, Mode.SYNCHRONOUS, first="a", after=1.0))


def events(outcome, kind):
    return [event for event in outcome.record.events if isinstance(event, kind)]


def test_a_dcs_that_only_reads_gives_nobody_the_lock():
    outcome = play(Act(1, modes.ONLY_READS, "a", 20), Act(2, "lose host", "a", 25))
    _, expired, taken = events(outcome, KeySet)[:3]
    assert expired.holder is None and taken.at - expired.at > 13


def test_a_reverted_member_lacks_what_was_written_since_its_snapshot():
    outcome = play(Act(1, modes.TAKE_SNAPSHOT, "c"), Act(6, modes.REVERT, "c", 2))
    (reverted,) = events(outcome, DataReverted)
    assert len(reverted.records) == pytest.approx(100, abs=2)
    assert not outcome.violations


def test_a_former_primary_is_started_before_its_agent():
    story = "\n".join(play(Act(1, "lose host", "a", 30), Act(15, modes.START_BY_HAND, "a")).story)
    assert "a: agent starts" in story.partition(modes.START_BY_HAND)[2].partition("everything heals")[0]


def test_a_standby_is_promoted_beside_the_primary():
    opened = events(play(Act(1, modes.PROMOTE_BY_HAND, "c")), WritesBegan)
    assert [(each.member, each.how) for each in opened[:2]] == [("a", "made"), ("c", "promoted by hand")]


def test_alter_system_overrides_the_names_until_the_agent_removes_it():
    names = [each.text for each in events(play(Act(3, modes.ALTER_SYSTEM, "a")), NamesSet) if each.member == "a"]
    assert names[0] and "" in names and names[-1]


def test_an_unwritable_data_directory_fails_a_start():
    story = play(Act(1, modes.UNWRITABLE, "c", 10), Act(2, "crash server", "c")).story
    assert any("Operation not permitted" in line for line in story)


def test_a_hung_data_directory_holds_up_a_start():
    story = "\n".join(play(Act(1, modes.HANG_FILES, "c", 10), Act(2, "crash server", "c")).story)
    began = next(line for line in story.partition("crash server")[2].splitlines() if "c: job" in line)
    hung = next(line for line in story.splitlines() if modes.HANG_FILES in line)
    assert float(began.split()[0]) > float(hung.split()[0]) + 10


def test_an_aborted_start_is_repeated():
    assert [each.member for each in events(play(Act(1, modes.ABORT_START, "c", 2.5)), AgentBegan)].count("c") == 4
