"""Properties of the synchronous planner, against a second, dumb account of which commits are where.

The account: every (S, k) that was ever in force may have acknowledged a commit that only some k of S hold, the primary
apart; a member proven under the one in force holds all that came before. A promotion by what is published must never
be won without such a holder, or the primary, among those heard.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from pgctl.ha.sync import planner
from pgctl.ha.sync.planner import CurrentSync, Goal, PublishedVoters, RequiredStandbys

PRIMARY = "p"
MEMBERS = frozenset("wxyz")
MOST_STEPS = 8

some = st.frozensets(st.sampled_from(sorted(MEMBERS)))


@st.composite
def published(draw: st.DrawFn) -> PublishedVoters:
    voters = draw(some)
    return PublishedVoters(voters, draw(st.integers(0, len(voters))) if voters else 0)


@st.composite
def confirming(draw: st.DrawFn) -> RequiredStandbys:
    names = draw(some)
    return RequiredStandbys(names, draw(st.integers(1, len(names)))) if names else RequiredStandbys()


standings = st.builds(CurrentSync, published(), confirming(), st.just(frozenset()), some, ambiguous=st.just(False))


@st.composite
def goals(draw: st.DrawFn, alive: frozenset[str]) -> Goal:
    """Some of those alive, in either mode."""
    chosen = frozenset(name for name in sorted(alive) if draw(st.booleans()))
    return planner.goal_for(chosen, draw(st.integers(1, 3)), quorum=draw(st.booleans()))


def holders_of(names: RequiredStandbys) -> Iterator[frozenset[str]]:
    return (frozenset(chosen) for chosen in combinations(sorted(names.names), names.needed))


def promises_too_much(said: PublishedVoters, commits: set[frozenset[str]]) -> bool:
    """Whether somebody may win and hear nobody who has one of the commits."""
    if not said.voters:
        return False
    electorate = sorted(said.voters | {PRIMARY})
    heard = [frozenset(some_of_them) for some_of_them in combinations(electorate, said.quorum + 1)]
    return any(not (winner & (held | {PRIMARY})) for winner in heard for held in commits)


@dataclass
class World:
    now: CurrentSync
    commits: set[frozenset[str]] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.commits |= set(holders_of(self.now.required))

    def do(self, step: PublishedVoters | RequiredStandbys) -> None:
        if isinstance(step, PublishedVoters):
            self.now = self.now._replace(published=step)
        else:
            self.commits |= set(holders_of(step))
            self.now = self.now._replace(required=step, proven=frozenset(), ambiguous=False)
        assert not promises_too_much(self.now.published, self.commits), (step, self)
        voters, names = self.now.published.voters, self.now.required.names
        assert voters <= names or names <= voters, (step, self)

    def catch_up(self, who: frozenset[str]) -> None:
        """These of the names in force have flushed all that was acknowledged before."""
        proven = self.now.proven | (who & self.now.streaming & self.now.required.names)
        self.now = self.now._replace(proven=proven)
        self.commits = {held | proven for held in self.commits} | set(holders_of(self.now.required))


def settle(world: World, goal: Goal) -> None:
    """Nothing changes any more: the goal is reached within a few steps."""
    for _ in range(MOST_STEPS):
        step = planner.next_step(world.now, goal)
        if step is not None:
            world.do(step)
        elif (world.now.published, world.now.required) == tuple(goal):
            return
        else:
            assert not goal.required.names <= world.now.proven, f"waits for nothing: {world.now} {goal}"
            world.catch_up(MEMBERS)
    raise AssertionError(f"not at the goal after {MOST_STEPS} steps: {world.now} {goal}")


@given(standings, st.data())
def test_the_goal_is_reached_from_any_state_in_a_few_steps(now: CurrentSync, data: st.DataObject) -> None:
    """Also from states that nothing here would make."""
    goal = data.draw(goals(now.streaming))
    world = World(now)
    if promises_too_much(now.published, world.commits):
        step = planner.next_step(now, goal)
        assert step is None or isinstance(step, PublishedVoters), "first of all it promises less"
        now = now._replace(published=PublishedVoters())
    settle(World(now), goal)


@given(standings.filter(lambda now: now.required.names), st.data())
def test_an_ambiguous_name_withdraws_every_promise_until_it_is_replaced(now: CurrentSync, data: st.DataObject) -> None:
    """The other receiver has confirmed a commit that no standby has."""
    doubled = data.draw(st.sampled_from(sorted(now.required.names)))
    goal = data.draw(goals(now.streaming - {doubled}))
    settle(World(now._replace(ambiguous=True), {frozenset()}), goal)


@given(st.data())
def test_no_prefix_of_any_life_promises_too_much(data: st.DataObject) -> None:
    """Members come, go and lag, goals change, the planner forgets and is cut short, at any step."""
    world = World(CurrentSync(PublishedVoters(), RequiredStandbys(), frozenset(), MEMBERS))
    goal = data.draw(goals(world.now.streaming))
    for _ in range(data.draw(st.integers(1, 25))):
        match data.draw(st.sampled_from(("step", "step", "step", "catch up", "alive", "goal", "forget"))):
            case "step":
                step = planner.next_step(world.now, goal)
                if step is not None:
                    world.do(step)
            case "catch up":
                world.catch_up(data.draw(some))
            case "forget":
                world.now = world.now._replace(proven=frozenset())
            case "alive":
                world.now = world.now._replace(streaming=data.draw(some))
                goal = data.draw(goals(world.now.streaming))
            case _:
                goal = data.draw(goals(world.now.streaming))
    settle(world, goal)


@given(published())
def test_what_covers_the_published_overlaps_with_it(said: PublishedVoters) -> None:
    """A promoted server, and one that starts as a primary, takes no write that a successor might miss."""
    names = planner.required_for(said)
    assert planner.overlap(said, names)
    assert not promises_too_much(said, set(holders_of(names)))


@given(standings, st.data())
def test_no_step_makes_commits_wait_for_more_than_are_alive(now: CurrentSync, data: st.DataObject) -> None:
    """Commits that wait for a lost standby already may go on waiting, but only until its replacement is proven."""
    goal = data.draw(goals(now.streaming))
    step = planner.next_step(now, goal)
    if isinstance(step, RequiredStandbys) and step.needed > len(step.names & now.streaming):
        assert now.required.needed > len(now.required.names & now.streaming)
        assert planner.next_step(now._replace(required=step, proven=goal.required.names), goal) == goal.published


@given(st.data())
def test_a_lost_standby_is_replaced_without_an_empty_sync(data: st.DataObject) -> None:
    quorum, count = data.draw(st.booleans()), data.draw(st.integers(1, 3))
    before, alive = data.draw(some.filter(bool)), data.draw(some.filter(bool))
    goal = planner.goal_for(alive if quorum else frozenset(sorted(alive)[:count]), count, quorum=quorum)
    world = World(CurrentSync(*planner.goal_for(before, count, quorum=quorum), frozenset(), alive))
    for _ in range(MOST_STEPS):
        step = planner.next_step(world.now, goal)
        world.catch_up(MEMBERS) if step is None else world.do(step)
        assert world.now.published.voters
    assert (world.now.published, world.now.required) == goal
