"""Finds the next safe change of what `/sync` promises, or of what PostgreSQL waits for. Pure; it knows no view or rule.

Invariant. Any member that may be promoted by what `/sync` says has every commit that was ever acknowledged to a client.

The planner changes two things, one at a time. `/sync` *publishes* the *voters*, which are the standbys that may be promoted.
And synchronous_standby_names, "the names", lists the standbys that PostgreSQL waits for. The proof uses these letters:

  P     the primary, which `/sync` names as the leader
  V, q  the published voters, and the number of votes that a candidate needs from others (the *quorum*)
  S, k  the names in effect, and how many of those standbys must flush a commit before PostgreSQL acknowledges it
  R     the *proven* standbys: they have flushed every commit that was acknowledged before (S, k) came into effect

Proof. The winner of an election and those who vote for it are q + 1 members of V and P, and the winner is behind none of
them. So it has a commit if one of those q + 1 has it. P has every commit. For any q + 1 voters, two conditions ensure it:

1. Future commits. At least one of the q + 1 voters is among the k standbys that have flushed the commit. That is certain if
   V and S together have at most q + k members. We then say that (V, q) and (S, k) *overlap*.
2. Earlier commits. At least one of the q + 1 voters is proven. That is certain if at most q voters are outside R.

Priority mode is the case q = 0: each voter may be promoted alone, so all of S must confirm. These steps are therefore safe:

* Put into effect any (S, k) that overlaps with what is published.
* Publish a (V, q) that overlaps with the (S, k) in effect, and fulfils condition 2. No standby needs to be proven if q grows
  by at least the number of added voters, because whoever wins then has enough votes from the former voters too.
* Publish no voters, with q = 0. This is always safe, because then only P may win.

Condition 1 assumes that each name in S stands for one server, which is that member's. While that is not so (`ambiguous`),
nothing overlaps with S, so no voters are published.

Through the last step, any state leads to the goal in three steps, even a broken or interrupted one. Its price is a moment
without a candidate, so it is taken only where no other way is open. If commits wait for a lost standby anyway, they wait a
moment longer, until its replacement is proven; one write then exchanges the two. Worked sequences are in
tests/unit/ha/test_sync_planner.py.

Every step also leaves one of V and S inside the other (`nested`). The proof does not need that, but Patroni expects it of a
primary that it takes over.

The proof says nothing of where the standbys are. `candidates` chooses S and k so that a commit also survives the loss of the
primary's site.

Premises. Where the agent cannot notice a breach in time, docs/reference/data-safety.md names it.

1. Only the leader's agent changes the names. If somebody else weakens them, it publishes no voters (`next_step`).
2. Every server that may be a primary keeps its names: it gets no standby's configuration (`reconcile.write_conf`).
3. A name stands for one server (`namesakes`).
4. Commits wait for the standbys to flush: synchronous_commit is at least `on`, and no client cancels the wait.
5. No member loses WAL that it has flushed. The election heeds every sign of such a loss (`model.failover`).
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
    ambiguous: bool = False
    """A receiver that is no member can confirm commits under one of the names in effect."""


class Goal(NamedTuple):
    """This is the desired state. Its voters and its names overlap."""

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
    if current.ambiguous:
        return PublishedVoters() if current.published.voters else _unless_in_effect(goal.required, current)
    if (current.published, current.required) == goal:
        return None
    if current.published != goal.published and may_publish(goal.published, current):
        return goal.published
    if not overlap(current.published, current.required):
        return PublishedVoters()  # `/sync` promises more than PostgreSQL ensures, so it is emptied
    if current.required == goal.required:
        return _publish_proven(current, goal)
    if overlap(current.published, goal.required) and nested(current.published.voters, goal.required.names):
        return goal.required
    return _with_new_voters(current, goal) or _intermediate_step(current, goal)


def overlap(published: PublishedVoters, confirming: RequiredStandbys) -> bool:
    """Returns whether the invariant holds for future commits, which is condition 1 of the proof.

    The leader is the primary, so it is in neither set. Without voters `/sync` promises nothing.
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
    """Returns those of the goal's voters that are proven already, if they can be published and each may win alone."""
    if goal.published.quorum != 0:
        return None
    proven = PublishedVoters(goal.published.voters & current.proven)
    return proven if proven.voters and proven != current.published and may_publish(proven, current) else None


def _drop_unwanted_voters(current: CurrentSync, goal: Goal) -> PublishedVoters | None:
    """Returns the published voters without those that the goal lacks, or None if that is no change or is not safe."""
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


def _intermediate_step(current: CurrentSync, goal: Goal) -> PublishedVoters | RequiredStandbys | None:
    """Returns a step for the case that neither the goal's voters nor its names can be applied yet.

    It takes the first of the five ways below that is open. It returns None if the names of that way are in effect already,
    and their standbys have yet to be proven.
    """
    # 1. Commits wait for more standbys for a while, so that both the present voters and the goal's voters are safe.
    if (names_for_both := _names_overlapping_both(current, goal)) is not None:
        return _unless_in_effect(names_for_both, current)
    # 2. The voters that the goal does not have leave.
    if fewer_voters := _drop_unwanted_voters(current, goal):
        return fewer_voters
    # 3. The voters that do not stream leave. The others are exchanged afterwards.
    if (without_lost := _without_lost_voters(current)) is not None:
        if may_publish(without_lost.published, current):
            return without_lost.published
        return _unless_in_effect(without_lost.required, current)
    # 4. Commits are blocked by lost standbys anyway, and stay blocked until the replacements are proven.
    if (with_replacements := _with_replacements(current, goal)) is not None:
        return _unless_in_effect(with_replacements, current)
    # 5. As the last resort, no voters are published.
    return PublishedVoters()


def _unless_in_effect(required: RequiredStandbys, current: CurrentSync) -> RequiredStandbys | None:
    return None if required == current.required else required


def _names_overlapping_both(current: CurrentSync, goal: Goal) -> RequiredStandbys | None:
    """Returns names that overlap with the present voters and with the goal's, or None if too few standbys stream for that.

    The names are the goal's voters and some extra standbys. The first choice of extras that lets commits continue is taken.
    """
    published = current.published
    choices_of_extras = (
        NONE,
        current.required.names & current.streaming,  # the standbys that can confirm commits now
        published.voters & current.streaming,
        published.voters,  # with the lost voters too, the names are sure to contain all voters (`nested`)
    )
    for extras in choices_of_extras:
        names = goal.published.voters | extras
        needed = max(_needed_to_overlap(published, names), _needed_to_overlap(goal.published, names), 1)
        enough_stream = needed <= len(names & current.streaming)
        if enough_stream and nested(published.voters, names):
            return RequiredStandbys(names, needed)
    return None


def _needed_to_overlap(published: PublishedVoters, names: Names) -> int:
    """Returns how many of `names` must confirm a commit to overlap with `published`. This solves condition 1 for k."""
    return len(published.voters | names) - published.quorum


def _without_lost_voters(current: CurrentSync) -> Goal | None:
    """Returns the present state without the voters that do not stream, or None if all stream or too few would remain."""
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
