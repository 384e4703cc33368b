"""Finds the next safe change of what `/sync` promises, or of what PostgreSQL waits for. Pure; it knows no view or rule.

Invariant. Any member that may be promoted by what `/sync` says has every commit that was ever acknowledged to a client.

Proof. P is the primary and the leader that `/sync` names. V are the published voters, and q is the number of votes that a
candidate needs from others. So a winner and those it hears are q + 1 members of V + P, and it is behind none of them.
PostgreSQL acknowledges a commit once P and k of the standbys S have flushed it. Two things make a published (V, q) safe:

  commits to come    any q + 1 of V + P meet any k of S, or P: |V + S| <= q + k (`overlap`)
  commits of before  any q + 1 of V + P meet R, or P: |V - R| <= q, where R are members proven to have flushed all that
                     was acknowledged before (S, k) came into effect

Priority mode is the same invariant with q = 0: each of V may be promoted alone, so all of S must confirm. Hence the steps:

  any (S, k) that overlaps with what is published may be put into effect, at any time
  (V, q) may be published when it overlaps with the (S, k) in effect, and R enforces it; R need not be asked when the member
  that wins by it could have won before: q' >= q + |V' - V|
  no voters, q = 0: may always be published, for then only P itself may win, and P has everything

The last one makes the planner total: from any state, a broken or interrupted one too, it leads to the goal in three steps,
at the price of a moment without a candidate. So it is taken only where no other way is open. If commits wait for a lost
standby anyway, they wait a moment longer, until its replacement is proven; one write then exchanges the two. Worked
sequences are in tests/unit/ha/test_sync_planner.py.

Every step also leaves one of V and S inside the other (`nested`). The proof does not need that, but Patroni expects it of a
primary that it takes over.

The proof says nothing of where the standbys are. `candidates` chooses S and k so that a commit also survives the loss of the
primary's site.
"""

from typing import NamedTuple

Names = frozenset[str]
NONE: Names = frozenset()


class PublishedVoters(NamedTuple):
    """These are V and q of the proof, as `/sync` has them."""

    voters: Names = NONE
    quorum: int = 0


class RequiredStandbys(NamedTuple):
    """These are S and k of the proof, as `synchronous_standby_names` has them."""

    names: Names = NONE
    needed: int = 0


class CurrentSync(NamedTuple):
    """This is the present state. `proven` is R of the proof, and only the `streaming` standbys can confirm a commit."""

    published: PublishedVoters
    required: RequiredStandbys
    proven: Names = NONE
    streaming: Names = NONE
    provable: bool = True
    """A standby that catches up can be proven without a long wait."""


class Goal(NamedTuple):
    """This is the desired state. Its two halves overlap."""

    published: PublishedVoters
    required: RequiredStandbys


def goal_for(chosen: Names, count: int, *, quorum: bool) -> Goal:
    """Returns the goal for these standbys. In priority mode all of them confirm a commit, and in quorum mode `count` do."""
    needed = min(count, len(chosen)) if quorum else len(chosen)
    return Goal(PublishedVoters(chosen, len(chosen) - needed), RequiredStandbys(chosen, needed))


def required_for(published: PublishedVoters) -> RequiredStandbys:
    """Returns names that overlap with `published`, for a server that is to accept writes before anything was chosen."""
    voters = published.voters
    return RequiredStandbys(voters, max(1, len(voters) - published.quorum)) if voters else RequiredStandbys()


def next_step(current: CurrentSync, goal: Goal) -> PublishedVoters | RequiredStandbys | None:
    """Returns what to publish or to put into effect next.

    It returns None at the goal, and while the names in effect have yet to be proven.
    """
    if (current.published, current.required) == goal:
        return None
    if current.published != goal.published and may_publish(goal.published, current):
        return goal.published
    if not overlap(current.published, current.required):
        return PublishedVoters()
    if current.required == goal.required:
        return _publish_proven(current, goal)
    if overlap(current.published, goal.required) and nested(current.published.voters, goal.required.names):
        return goal.required
    return _with_new_voters(current, goal) or _intermediate(current, goal)


def overlap(published: PublishedVoters, confirming: RequiredStandbys) -> bool:
    """Returns whether the invariant holds for the commits to come.

    The leader is the primary, so neither half names it. Without voters `/sync` promises nothing.
    """
    return not published.voters or len(published.voters | confirming.names) <= published.quorum + confirming.needed


def nested(voters: Names, names: Names) -> bool:
    """Returns whether the published voters contain the names in effect, or the other way round."""
    return voters <= names or names <= voters


def may_publish(wanted: PublishedVoters, current: CurrentSync) -> bool:
    """Returns whether it is safe to publish `wanted`, given what is in effect and what is proven."""
    if not wanted.voters:
        return True
    before = current.published
    winner_could_win_before = wanted.quorum >= before.quorum + len(wanted.voters - before.voters)
    enough_are_proven = len(wanted.voters - current.proven) <= wanted.quorum
    fits_the_names = overlap(wanted, current.required) and nested(wanted.voters, current.required.names)
    return fits_the_names and (winner_could_win_before or enough_are_proven)


def _publish_proven(current: CurrentSync, goal: Goal) -> PublishedVoters | None:
    """Publishes those of the goal's standbys that are proven already, if each of them may win alone."""
    if goal.published.quorum != 0:
        return None
    proven = PublishedVoters(goal.published.voters & current.proven)
    return proven if proven.voters and proven != current.published and may_publish(proven, current) else None


def _drop_unwanted_voters(current: CurrentSync, goal: Goal) -> PublishedVoters | None:
    """Removes unwanted voters, and keeps the number of votes."""
    kept = current.published.voters & goal.published.voters
    fewer = PublishedVoters(kept, min(current.published.quorum, len(kept)))
    return fewer if kept and fewer != current.published and may_publish(fewer, current) else None


def _with_new_voters(current: CurrentSync, goal: Goal) -> PublishedVoters | None:
    """Begins an exchange of standbys in a quorum: the new ones join the voters, and each adds a vote that is needed.

    The goal's names can then be put into effect, and the unwanted voters leave last.
    """
    voters, quorum = current.published
    wanted = goal.published.voters
    if quorum == 0 or nested(voters, wanted):
        return None
    widened = PublishedVoters(voters | wanted, quorum + len(wanted - voters))
    return widened if overlap(widened, goal.required) and may_publish(widened, current) else None


def _intermediate(current: CurrentSync, goal: Goal) -> PublishedVoters | RequiredStandbys | None:
    """Returns a step for the case that neither half of the goal overlaps with the present state.

    Commits wait for more standbys for a while, if enough of them stream. Otherwise fewer voters are published.
    """
    published = current.published
    wanted = goal.published
    for others in (NONE, current.required.names & current.streaming, published.voters & current.streaming, published.voters):
        names = wanted.voters | others
        needed = max(len(published.voters | names) - published.quorum, len(wanted.voters | names) - wanted.quorum, 1)
        if needed <= len(names & current.streaming) and nested(published.voters, names):
            enforcing_both = RequiredStandbys(names, needed)
            return None if enforcing_both == current.required else enforcing_both
    if fewer_voters := _drop_unwanted_voters(current, goal):
        return fewer_voters
    if (without_lost := _without_lost_voters(current)) is not None:
        # They leave first, and the others are exchanged afterwards.
        if may_publish(without_lost.published, current):
            return without_lost.published
        return None if without_lost.required == current.required else without_lost.required
    with_replacements = _with_replacements(current, goal)
    if with_replacements is None:
        return PublishedVoters()
    return None if with_replacements == current.required else with_replacements


def _without_lost_voters(current: CurrentSync) -> Goal | None:
    """Returns the present quorum without the voters that do not stream, or None if it has none or cannot do without them."""
    published = current.published
    survivors = published.voters & current.streaming
    confirming = required_for(published).needed
    can_do_without = confirming <= len(survivors) < len(published.voters)
    return goal_for(survivors, confirming, quorum=True) if can_do_without else None


def _with_replacements(current: CurrentSync, goal: Goal) -> RequiredStandbys | None:
    """Returns names under which the wanted standbys can be proven while the lost ones stay published, or None.

    No commit is confirmed under these names, so they are used only while none is confirmed under the present ones.
    """
    commits_wait = len(current.required.names & current.streaming) < current.required.needed
    if not (commits_wait and current.provable and goal.published.voters):
        return None
    names = current.published.voters | goal.published.voters
    return RequiredStandbys(names, len(names) - min(current.published.quorum, goal.published.quorum))
