"""The planner's worked sequences: quorum mode, states that nothing here would make, and priority mode.

A row reads: published voters and quorum, names in force and how many of them, who is wanted, node count → the writes.
`sync k S` puts names into force, `quorum q V` publishes. Between two writes the names in force are proven.
"""

import pytest

from pgctl.ha.sync import planner
from pgctl.ha.sync.planner import CurrentSync, PublishedVoters, RequiredStandbys

QUORUM = {
    "a first set": "- 0  - 0  xyz 1 -> sync 1 xyz; quorum 2 xyz",
    "names in force, nothing published": "- 0  xyz 1  xyz 1 -> quorum 2 xyz",
    "more must confirm": "xyz 2  xyz 1  xyz 2 -> sync 2 xyz; quorum 1 xyz",
    "fewer must confirm": "xyz 1  xyz 2  xyz 1 -> quorum 2 xyz; sync 1 xyz",
    "z is gone": "xyz 2  xyz 1  xy 1 -> sync 1 xy; quorum 1 xy",
    "y and z are gone": "xyz 2  xyz 1  x 1 -> sync 1 x; quorum 0 x",
    "all are gone": "xyz 2  xyz 1  - 1 -> quorum 0 -; sync 0 -",
    "y is gone and no vote can be spared": "xy 0  xy 2  x 2 -> quorum 0 x; sync 1 x",
    "z joins": "xy 1  xy 1  xyz 1 -> quorum 2 xyz; sync 1 xyz",
    "z joins two of two": "xy 0  xy 2  xyz 2 -> quorum 1 xyz; sync 2 xyz",
    "cut short, z alive": "xyz 2  xy 1  xyz 1 -> sync 1 xyz",
    "cut short, z gone": "xyz 2  xy 1  xy 1 -> quorum 1 xy",
    "the invariant is broken": "xyz 0  xyz 1  xyz 1 -> quorum 2 xyz",
    "only x of three": "xy 1  xyz 3  x 3 -> quorum 0 x; sync 1 x",
    "x is gone": "xy 0  xyz 3  yz 3 -> quorum 0 yz; sync 2 yz",
    "y is gone": "xy 1  xyz 3  xz 3 -> quorum 0 xz; sync 2 xz",
    "z joins and three must confirm": "xy 1  xy 1  xyz 3 -> sync 3 xyz; quorum 0 xyz",
    "one goes, another comes": "xy 1  xy 1  xz 1 -> quorum 2 xyz; sync 1 xz; quorum 1 xz",
    "one is exchanged, and the sets stay nested": "x 0  xyz 3  wyz 1 +x -> sync 4 wxyz; quorum 2 wyz; sync 1 wyz",
    "all are exchanged": "xy 1  xy 1  z 1 +xy -> quorum 2 xyz; sync 1 z; quorum 0 z",
    "the lost one goes first": "wxy 1  wxy 2  z 1 +wx -> sync 2 wx; quorum 0 wx; sync 3 wxz; quorum 0 z; sync 1 z",
    "from priority mode": "x 0  x 1  xyz 1 -> quorum 2 xyz; sync 1 xyz",
}
PRIORITY = {
    "a first standby": "- 0  - 0  x 1 -> sync 1 x; quorum 0 x",
    "a second one: names, then catch up, then /sync": "x 0  x 1  xy 2 -> sync 2 xy; quorum 0 xy",
    "one less: /sync, then names": "xy 0  xy 2  x 1 -> quorum 0 x; sync 1 x",
    "a lagging one is replaced by way of both": "x 0  x 1  y 1 +x -> sync 2 xy; quorum 0 y; sync 1 y",
    "a dead one is replaced by way of both, too": "x 0  x 1  y 1 -> sync 2 xy; quorum 0 y; sync 1 y",
    "one of two is replaced: the other stays published": "xz 0  xz 2  yz 2 -> quorum 0 z; sync 2 yz; quorum 0 yz",
    "all are gone": "xy 0  xy 2  - 1 -> quorum 0 -; sync 0 -",
    "from quorum mode": "xyz 2  xyz 1  x 1 -> sync 1 x; quorum 0 x",
}
ROWS = [*((name, row, True) for name, row in QUORUM.items()), *((name, row, False) for name, row in PRIORITY.items())]


def names(word: str) -> frozenset[str]:
    return frozenset(word.strip("-"))


def describe(step: PublishedVoters | RequiredStandbys) -> str:
    word, number, who = (
        ("quorum", step.quorum, step.voters) if isinstance(step, PublishedVoters) else ("sync", step.needed, step.names)
    )
    return f"{word} {number} {''.join(sorted(who)) or '-'}"


@pytest.mark.parametrize(("name", "row", "quorum"), ROWS, ids=[name for name, _, _ in ROWS])
def test_worked_sequences(name: str, row: str, quorum: bool) -> None:
    state, expected = row.split(" -> ")
    voters, q, listed, k, chosen, count, *others = state.split()
    alive = names(chosen) | names("".join(others).replace("+", ""))
    now = CurrentSync(PublishedVoters(names(voters), int(q)), RequiredStandbys(names(listed), int(k)), names(listed), alive)
    goal = planner.goal_for(names(chosen), int(count), quorum=quorum)
    steps: list[str] = []
    while (now.published, now.required) != goal:
        step = planner.next_step(now, goal)
        if step is None:
            now = now._replace(proven=now.required.names & alive)
            step = planner.next_step(now, goal)
        assert step is not None, f"stuck after {steps}"
        steps.append(describe(step))
        if isinstance(step, PublishedVoters):
            now = now._replace(published=step)
        else:
            now = now._replace(required=step, proven=frozenset())
    assert "; ".join(steps) == expected
    assert planner.next_step(now, goal) is None


def test_nothing_is_published_before_the_names_in_force_are_proven() -> None:
    """Y is listed and streams, and what was acknowledged before may not have reached it yet."""
    goal = planner.goal_for(frozenset("xy"), 2, quorum=False)
    now = CurrentSync(PublishedVoters(frozenset("x")), RequiredStandbys(frozenset("xy"), 2), frozenset("x"), frozenset("xy"))
    assert planner.next_step(now, goal) is None
    assert planner.next_step(now._replace(proven=frozenset("xy")), goal) == PublishedVoters(frozenset("xy"))


def test_those_who_have_caught_up_are_published_before_the_slow_one() -> None:
    goal = planner.goal_for(frozenset("xyz"), 3, quorum=False)
    now = CurrentSync(PublishedVoters(), RequiredStandbys(frozenset("xyz"), 3), frozenset("xz"), frozenset("xyz"))
    assert planner.next_step(now, goal) == PublishedVoters(frozenset("xz"))


def test_a_quorum_is_lowered_once_enough_have_caught_up() -> None:
    goal = planner.goal_for(frozenset("xyz"), 2, quorum=True)
    now = CurrentSync(
        PublishedVoters(frozenset("xyz"), 2), RequiredStandbys(frozenset("xyz"), 2), frozenset("x"), frozenset("xyz")
    )
    assert planner.next_step(now, goal) is None
    assert planner.next_step(now._replace(proven=frozenset("xz")), goal) == PublishedVoters(frozenset("xyz"), 1)


def test_commits_do_not_wait_for_a_proof_that_cannot_come():
    goal = planner.goal_for(frozenset("y"), 1, quorum=False)
    now = CurrentSync(PublishedVoters(frozenset("x")), RequiredStandbys(frozenset("xy"), 2), streaming=frozenset("y"))
    assert planner.next_step(now, goal) is None
    assert planner.next_step(now._replace(provable=False), goal) == PublishedVoters()
