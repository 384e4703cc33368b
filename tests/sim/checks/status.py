"""Invariants of `pgctl status`: what its verdict says is so, and what it predicts comes true."""

from bisect import bisect_right
from collections.abc import Iterator
from itertools import pairwise

from tests.sim.checks import quiet
from tests.sim.checks.invariant import HELD, PRIMARIES, Invariant, Seen
from tests.sim.modes import OPEN, STALL, Mode
from tests.sim.record import ActBegan, Record, WritesBegan
from tests.sim.record_agents import AgentBegan, StatusTaken

NOTICED_WITHIN = 15.0
"""Seconds without a commit, after which the cluster is not healthy."""
NEXT_TRY_WITHIN = 0.1
"""Seconds in which a client tries again. A commit by then shows that a server which has just opened did accept writes."""
PROBED_WITHIN = 20.0
"""Seconds in which, with one `loop_wait`, the manual promises to report what only the probe finds."""
ONLY_PROBED = frozenset({"hang postmaster", "refuse login"})
STALL_SHOWS_WITHIN = 5.0
"""Seconds from the start of a standby until the leader sees that it confirms nothing."""
PROMOTED_WITHIN = 20.0
"""Seconds from the end of a lost leader's lease, and of the promises to it, to a promotion."""
SETTLES_WITHIN = 10.0
"""Seconds after the beginning or the end of a visible act, in which the cluster is still changing."""
VISIBLE = frozenset({"lose host", "kill agent", "restart agent", "crash server", "kill backend", "pause"})
"""Acts whose whole effect shows. No verdict can know that a promotion would hang, or that two standbys are partitioned."""


def healthy_means_commits(record: Record) -> Seen:
    """Once clients have been unable to commit for `NOTICED_WITHIN`, the verdict is not healthy."""
    commits = sorted(at for at, _, _ in record.acknowledged)
    idle = [each for each in record.events if isinstance(each, ActBegan) and each.kind == OPEN]
    for taken in (each for each in record.events if isinstance(each, StatusTaken)):
        before = bisect_right(commits, taken.at + NEXT_TRY_WITHIN)
        tried = not any(act.at < taken.at < act.until + NOTICED_WITHIN for act in idle)
        if (
            before
            and tried
            and not _has_new_standby_that_stalls(record, taken.at)
            and not _awaits_probe(record, taken)
            and (waited := taken.at - commits[before - 1]) > NOTICED_WITHIN
        ):
            yield (
                f"at {taken.at:.3f} it is healthy, after {waited:.0f} s without a commit"
                if taken.level == "healthy"
                else HELD
            )


def _awaits_probe(record: Record, taken: StatusTaken) -> bool:
    """Returns whether the leader's server has a fault that only its probe finds, and the time for that has not passed."""
    acts = (act for act in record.events if isinstance(act, ActBegan) and act.member == taken.leader)
    return any(act.kind in ONLY_PROBED and 0 <= taken.at - act.at <= PROBED_WITHIN + taken.loop_wait for act in acts)


def _has_new_standby_that_stalls(record: Record, at: float) -> bool:
    """Returns whether a standby whose disk stalls has only just connected, because it or the primary has come back."""
    stalls = (act for act in record.events if isinstance(act, ActBegan) and act.kind == STALL and act.at < at < act.until)
    starts = (each for each in record.events if isinstance(each, AgentBegan | WritesBegan))
    recent = [each for each in starts if 0 < at - each.at < STALL_SHOWS_WITHIN]
    return any(isinstance(each, WritesBegan) or each.member == act.member for act in stalls for each in recent)


def _losses(record: Record) -> Iterator[tuple[StatusTaken, WritesBegan | None]]:
    """Each verdict that was taken just before the leader's host was lost, and the promotion that followed.

    A prediction is about that loss alone, so nothing else may happen until the promotion, or the time for it.
    """
    acts = [
        each
        for each in record.events
        if isinstance(each, ActBegan) and each.kind not in quiet.HARMLESS - {"foreign timeline"}
    ]
    for taken, loss in pairwise(record.events):
        if (
            isinstance(taken, StatusTaken)
            and isinstance(loss, ActBegan)
            and (loss.kind, loss.member) == ("lose host", taken.leader)
        ):
            due = loss.at + 2 * taken.ttl + PROMOTED_WITHIN
            began = next((each for each in record.events if isinstance(each, WritesBegan) and loss.at < each.at < due), None)
            until = began.at if began else due
            # The end of a history brings a host back before its act says so.
            is_back = any(
                isinstance(each, AgentBegan) and each.member == loss.member and loss.at < each.at < until
                for each in record.events
            )
            if (
                until < loss.until
                and not is_back
                and not any(_disturbs(act, loss, until) for act in acts if act is not loss)
            ):
                yield taken, began


def _disturbs(act: ActBegan, loss: ActBegan, until: float) -> bool:
    if act.kind in VISIBLE or (act.kind == "cut link" and act.member == loss.member):
        return any(loss.at - SETTLES_WITHIN < moment < until for moment in (act.at, act.until))
    return act.at < until and loss.at < act.until + quiet.LINGERS


def failover_as_predicted(record: Record) -> Seen:
    """After "ready, to b" b is promoted; after "not possible" nobody is."""
    for taken, began in _losses(record):
        as_said = began.member in taken.candidates if began else not taken.candidates
        what = f"{began.member if began else 'nobody'} is promoted"
        yield HELD if as_said else f'at {taken.at:.3f} failover is "{taken.failover}"; {taken.leader} is lost, and {what}'


def nothing_lost_as_predicted(record: Record) -> Seen:
    """After "no data loss" the new primary has every commit that the lost one acknowledged."""
    for taken, began in _losses(record):
        if taken.lossless and began is not None:
            own = (each for each in record.events if isinstance(each, WritesBegan) and each.at <= taken.at)
            since = max((each.at for each in own), default=0.0)
            lost = {number for at, number, _ in record.acknowledged if since <= at < began.at} - set(began.log)
            yield f'at {taken.at:.3f} failover is "{taken.failover}", and {len(lost)} commits are lost' if lost else HELD


_JUDGED = PRIMARIES - {Mode.UPGRADE}
INVARIANTS = (
    Invariant("healthy means that clients commit", healthy_means_commits, modes=PRIMARIES),
    Invariant("failover goes as predicted", failover_as_predicted, modes=_JUDGED),
    Invariant("no data loss comes true", nothing_lost_as_predicted, modes=_JUDGED),
)
