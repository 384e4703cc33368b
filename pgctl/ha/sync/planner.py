"""The next safe step between what `/sync` promises and what PostgreSQL waits for. Pure; knows no view and no rule.

Invariant. Any member that may be promoted by what `/sync` says has every commit that was ever acknowledged to a client.

Proof. P is the primary and the leader that `/sync` names. V: published voters, q: votes that a racing member needs from
others; so a winner and those it hears are q + 1 members of V + P, and it is behind none of them. S and k: PostgreSQL
acknowledges a commit once P and k of S have flushed it. Two things make a published (V, q) safe:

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
"""

from typing import NamedTuple

Names = frozenset[str]
NONE: Names = frozenset()


class PublishedVoters(NamedTuple):
    """V and q, as in `/sync`."""

    voters: Names = NONE
    quorum: int = 0


class RequiredStandbys(NamedTuple):
    """S and k, as in `synchronous_standby_names`."""

    names: Names = NONE
    needed: int = 0


class CurrentSync(NamedTuple):
    """The present state: what is published, what is in effect, R, and the streaming standbys, which can confirm."""

    published: PublishedVoters
    required: RequiredStandbys
    proven: Names = NONE
    streaming: Names = NONE
    provable: bool = True
    """Whether a standby that catches up can be proven without a long wait."""


class Goal(NamedTuple):
    """The desired state; its two halves overlap."""

    published: PublishedVoters
    required: RequiredStandbys


def goal_for(chosen: Names, count: int, *, quorum: bool) -> Goal:
    """The goal for these standbys. Priority mode: all of them confirm; quorum mode: `count` of them do."""
    k = min(count, len(chosen)) if quorum else len(chosen)
    return Goal(PublishedVoters(chosen, len(chosen) - k), RequiredStandbys(chosen, k))


def required_for(published: PublishedVoters) -> RequiredStandbys:
    """Names that overlap with `published`, for a server that is about to accept writes before anything was chosen."""
    voters = published.voters
    return RequiredStandbys(voters, max(1, len(voters) - published.quorum)) if voters else RequiredStandbys()


def next_step(now: CurrentSync, goal: Goal) -> PublishedVoters | RequiredStandbys | None:
    """What to publish or to put into effect next; None at the goal, or while what is in effect must be proven first."""
    if (now.published, now.required) == goal:
        return None
    if now.published != goal.published and may_publish(goal.published, now):
        return goal.published
    if not overlap(now.published, now.required):
        return PublishedVoters()
    if now.required == goal.required:
        return _publish_proven(now, goal)
    if overlap(now.published, goal.required):
        return goal.required
    return _intermediate(now, goal)


def overlap(published: PublishedVoters, confirming: RequiredStandbys) -> bool:
    """The invariant for commits to come. The leader is the primary, so neither half names it. No voters promise nothing."""
    voters, quorum = published
    return not voters or len(voters | confirming.names) <= quorum + confirming.needed


def may_publish(wanted: PublishedVoters, now: CurrentSync) -> bool:
    """Whether `wanted` is safe, given what is in effect and what is proven."""
    if not wanted.voters:
        return True
    before = now.published
    stricter = wanted.quorum >= before.quorum + len(wanted.voters - before.voters)
    proven = len(wanted.voters - now.proven) <= wanted.quorum
    return overlap(wanted, now.required) and (stricter or proven)


def _publish_proven(now: CurrentSync, goal: Goal) -> PublishedVoters | None:
    """The goal's names are in effect and not all proven: publishes the proven ones, if each may win alone."""
    if goal.published.quorum == 0:
        some = PublishedVoters(goal.published.voters & now.proven)
        if some.voters and some != now.published and may_publish(some, now):
            return some
    return None


def _drop_unwanted_voters(now: CurrentSync, goal: Goal) -> PublishedVoters | None:
    """Removes unwanted voters, and keeps the number of votes."""
    kept = now.published.voters & goal.published.voters
    fewer = PublishedVoters(kept, min(now.published.quorum, len(kept)))
    return fewer if kept and fewer != now.published and may_publish(fewer, now) else None


def _intermediate(now: CurrentSync, goal: Goal) -> PublishedVoters | RequiredStandbys | None:
    """If neither half of the goal overlaps with the present state: more confirmations for a while, or fewer voters."""
    published, wanted = now.published, goal.published
    for others in (NONE, now.required.names & now.streaming, published.voters & now.streaming):
        names = wanted.voters | others
        count = max(len(published.voters | names) - published.quorum, len(wanted.voters | names) - wanted.quorum, 1)
        if count <= len(names & now.streaming):
            more = RequiredStandbys(names, count)
            return None if more == now.required else more
    if fewer := _drop_unwanted_voters(now, goal):
        return fewer
    both = _with_replacements(now, goal)
    if both is None:
        return PublishedVoters()
    return None if both == now.required else both


def _with_replacements(now: CurrentSync, goal: Goal) -> RequiredStandbys | None:
    """Returns names under which the wanted standbys can be proven while the lost ones stay published, or None.

    No commit is confirmed under these names, so they are used only while none is confirmed under the present ones.
    """
    commits_wait = len(now.required.names & now.streaming) < now.required.needed
    if not (commits_wait and now.provable and goal.published.voters):
        return None
    names = now.published.voters | goal.published.voters
    return RequiredStandbys(names, len(names) - min(now.published.quorum, goal.published.quorum))
