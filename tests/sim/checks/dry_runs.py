"""The invariant that a command does what its --dry-run has said, if the cluster has not changed between the two."""

import re
from collections.abc import Iterator

from pgctl.model.overview.announcement import Announcement
from tests.sim.checks import announcements, runs
from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.record import Record
from tests.sim.record_procedures import Ran


def dry_run_agrees(record: Record) -> Seen:
    """A dry run requests nothing. It names what the command then costs, and fails if and only if the command does."""
    for ran in runs.events(record, Ran):
        if ran.dry_run is None:
            continue
        yield from (f"the --dry-run of {ran} sends {each.what} to {each.recipient}" for each in ran.dry_run.requests)
        if _has_same_premises(record, ran):
            said = f"exits with {ran.dry_run.code} and announces: {announcements.quote(ran.dry_run.announcement)}"
            yield from (f"{ran} {each}, but its --dry-run {said}" for each in _differences(record, ran))
            yield HELD


def _has_same_premises(record: Record, ran: Ran) -> bool:
    sights = {scope: effect.before for scope, effect in ran.effects.items()}
    is_alone = runs.is_undisturbed(record, ran) and not runs.others(record, ran)
    is_noticing = any(each.is_unaware and each.is_well for sight in sights.values() for each in sight.members.values())
    is_changing = is_noticing or runs.follows_boot(record, ran) or not all(each.is_steady for each in sights.values())
    return is_alone and sights == ran.dry_run.sights and not is_changing and not runs.is_troubled(ran)


def _differences(record: Record, ran: Ran) -> Iterator[str]:
    dry_run = ran.dry_run
    if dry_run.code and not ran.code:
        yield "succeeds"
    if ran.code and not dry_run.code and not runs.has_met_bad_start(record, ran) and not _has_failed_as_warned(ran):
        yield f"exits with {ran.code} ({runs.last_words(ran)})"
    if "--any" in ran.words:  # each run draws its own member
        return
    for stop in runs.stops(record, ran):
        if not announcements.stops(dry_run.announcement, ran, stop.member):
            yield f"stops the server of {stop.member}"
        elif dry_run.code and dry_run.announcement.action and not dry_run.announcement.is_partial:
            yield f"stops the server of {stop.member}, which is said to be impossible"
    if ran.requests and dry_run.announcement.action:
        yield from (f"announces {each}" for each in sorted(_terms(ran.announcement) - _terms(dry_run.announcement)))


def _has_failed_as_warned(ran: Ran) -> bool:
    """Returns whether a limit has stayed pending only on standbys of Patroni without WAL, and the dry run warned of each.

    Patroni reports the same for such a standby whether or not a restart would apply its change. Only the attempt shows it.
    """
    still_pending = re.findall(r"The server on (\w+) was restarted, but a restart is still pending\.", ran.output)
    warned = re.findall(r"(\w+) gets no WAL, so its restart may fail", " ".join(ran.dry_run.announcement.warnings))
    members = {name: each for effect in ran.effects.values() for name, each in effect.before.members.items()}
    are_unknowable = all(name in warned and members[name].runs_patroni for name in still_pending)
    return ran.code == 1 and bool(still_pending) and are_unknowable


def _terms(announced: Announcement) -> set[str]:
    """Returns the costs without the amounts of WAL, which move while clients write."""
    pause = {f"a pause of {announced.writes.last} s"} if announced.writes.last else set()
    loss = set() if announced.keeps_commits else {"that commits may be lost"}
    return {cost.what for cost in announced.costs} | pause | loss


AGREES = "a dry run and its command agree"
INVARIANTS = (Invariant(AGREES, dry_run_agrees),)
