"""Invariants of the data: branches of history, what is acknowledged, what may be removed."""

from collections.abc import Iterable, Set

from pgctl.model.settings.settings_table import Settings
from tests.sim import modes
from tests.sim.checks import standby, unknowable
from tests.sim.checks.invariant import HELD, ON_ITS_WAY, PRIMARIES, SYNCHRONOUS, Invariant, Seen, Stint, stints
from tests.sim.modes import Mode
from tests.sim.postgres_model import RECORD
from tests.sim.record import (
    ActBegan,
    DataRemoved,
    DivergedFollowed,
    HandedOver,
    JobStarted,
    KeySet,
    LastCopyRemoved,
    Record,
    WritesBegan,
    WritesEnded,
)
from tests.sim.record_agents import DataGivenUp, ForeignData, JobEnded, LogDiscarded, Rewound, StatusWritten

EXCUSED_FOR = 60.0
"""Seconds before a handover and after its successor's promotion in which a fault excuses what was lost."""
_CHOOSE_DATA = ("failover", "snapshot", "restore backup", modes.REVERT, modes.PROMOTE_BY_HAND)
REMOVERS = {"follow.20", "follow.50", "down.22", "down.60", "resting.80", "restored.40", "upgrade.70"}
"""Rules that replace a data directory: by an order, or because it has diverged and cannot be rewound."""
OF_REMOTE = {"standby_lead.45"}
"""Those of a standby cluster's leader, whose data are a copy of the remote primary's."""


def same_branch(record: Record) -> Seen:
    """Nobody streams from a server whose log does not continue its own."""
    for event in record.events:
        if isinstance(event, DivergedFollowed):
            yield f"at {event.at:.3f} {event.member} follows {event.upstream} on another branch"
        if isinstance(event, WritesBegan) and event.how == "promoted":
            yield HELD  # whoever was ahead, or was left behind, now has to find its way


def rewound_in_order(record: Record) -> Seen:
    """pg_rewind runs with a source that accepts writes and whose pg_control carries its timeline."""
    for event in record.events:
        if isinstance(event, Rewound):
            sound = event.writable and event.checkpointed
            yield HELD if sound else f"at {event.at:.3f} {event.member} is rewound with {event.source}: {event}"


def removed_by_rule(record: Record) -> Seen:
    """A data directory is removed only by an order or a rule that says so, and never while its member leads a cluster that
    accepts writes.
    """
    for event in record.events:
        if isinstance(event, DataRemoved) and event.rule in (OF_REMOTE if event.leads else REMOVERS):
            yield HELD
        elif isinstance(event, DataRemoved):
            yield f"at {event.at:.3f} {event.member} removes its data by {event.rule}"


def removed_with_reason(record: Record) -> Seen:
    """A data directory is removed by an order, or because it has diverged; not because its server does not start."""
    for event in record.events:
        if isinstance(event, DataRemoved):
            in_vain = f"at {event.at:.3f} {event.member} removes data by {event.rule} that is the source's"
            yield HELD if event.ordered or event.diverged or unknowable.was_reverted_under_job(record, event) else in_vain


def unique_kept(record: Record) -> Seen:
    """What nobody else has is still somewhere after a data directory was replaced."""
    for event in record.events:
        if isinstance(event, DataRemoved):
            yield (
                f"at {event.at:.3f} {event.member} removes {event.lost} records that nobody else has" if event.lost else HELD
            )


def last_copy_kept(record: Record) -> Seen:
    """No data are removed or rewound that hold the only copy of an acknowledged commit, unless a person overrode that."""
    for event in record.events:
        if isinstance(event, LogDiscarded) and not event.overridden:
            wrong = f"at {event.at:.3f} {event.member} discards the only copy of {event.last_copies} commits"
            yield wrong if event.last_copies else HELD


def listed_keep_data(record: Record) -> Seen:
    """A member that `/sync` lists does not give up its data, unless a person overrode that.

    A strict leader never releases its last standby. That one may be cloned from the leader itself, while commits wait.
    """
    for event in record.events:
        if isinstance(event, DataGivenUp) and not event.overridden:
            wrong = f"at {event.at:.3f} {event.member} gives up its data, and /sync lists it"
            yield wrong if event.listed and not event.awaited else HELD


def one_cluster(record: Record) -> Seen:
    """Of clusters that were made only one was ever led; every server is of that one."""
    assert record.end is not None
    made = [stint.member for stint in stints(record) if stint.made and stint.ours]
    if len(made) > 1:
        yield f"{' and '.join(made)} made a cluster, and led it"
    for server in record.end.servers:
        if server.identifier not in (None, record.end.identifier):
            yield f"{server.member} is of cluster {server.identifier}, the store's is {record.end.identifier}"
    yield HELD


MAY_TOUCH = frozenset({"cut.50", "resting.80"})
"""Rules whose job may be done with another cluster's data."""


def foreign_data_untouched(record: Record) -> Seen:
    """A data directory of another cluster is neither started nor promoted, and its member never leads.

    But an agent that has not yet read the store cannot know, and may start a standby to be read from (cut.50); and a request
    for the key may be on its way from the life that had the cluster's own data. In pause, where it is left in its place, an
    operator may order that it be built again.
    """
    foreign: dict[str, float] = {}
    for event in record.events:
        match event:
            case ForeignData(at=at, member=member, foreign=True):
                foreign[member] = at
                yield HELD
            case ForeignData(member=member):
                foreign.pop(member, None)
                yield HELD
            case JobEnded(member=member, job="Clone" | "Rebuild" | "ChangeOver", ok=True):
                foreign.pop(member, None)  # built again, from the cluster's own
            case JobStarted(at=at, member=member, job=job, rule=rule) if member in foreign and rule not in MAY_TOUCH:
                yield f"at {at:.3f} {member} does {job} with another cluster's data"
            case WritesBegan(at=at, member=member) if member in foreign:
                yield f"at {at:.3f} {member} accepts writes with another cluster's data"
            case KeySet(at=at, holder=str(member)) if at > foreign.get(member, at) + ON_ITS_WAY:
                yield f"at {at:.3f} {member} takes the key with another cluster's data"
            case _:
                pass


def timelines_unique(record: Record) -> Seen:
    """No timeline is opened twice."""
    opened: dict[int, str] = {}
    for event in record.events:
        if isinstance(event, WritesBegan) and event.how == "promoted":
            if event.timeline in opened:
                yield f"at {event.at:.3f} {event.member} opens timeline {event.timeline}, as {opened[event.timeline]} did"
            elif opened:
                yield HELD
            opened[event.timeline] = event.member


def histories_true(record: Record) -> Seen:
    """A promotion writes a history in which the new timeline follows the one that the server's log was on."""
    for event in record.events:
        if isinstance(event, WritesBegan) and event.how == "promoted":
            wrong = f"at {event.at:.3f} {event.member} leaves timeline {event.promoted_from}, and names {event.parent}"
            yield HELD if event.parent == event.promoted_from else wrong


def acknowledged_kept(record: Record) -> Seen:
    """What was acknowledged is lost only with a primary that a fault has ended, and no more than the manual says.

    That is maximum_lag_on_failover, and what came after the last position that the primary has put into the DCS. There is no
    such limit if a person has chosen the successor, or has put back older data.
    """
    acts = [event for event in record.events if isinstance(event, ActBegan)]
    yield from _changes(record)
    until = standby.renounced(record)
    for stint, lost in _losses(record):
        excuses = [act for act in acts if _excuses(act) and _near(stint, act)]
        is_chosen = any(act.kind in _CHOOSE_DATA for act in excuses)
        reports = (each for each in record.events if isinstance(each, StatusWritten) and stint.covers(each.at, each.member))
        reported_at = max((each.at for each in reports), default=stint.since)
        is_too_much = sum(at < reported_at for at in lost) * RECORD > Settings().maximum_lag_on_failover
        if stint.since >= until and (not excuses or (is_too_much and not is_chosen)):
            yield f"{len(lost)} records of {stint.member}, which ended at {stint.until:.3f} ({stint.how})"


def acknowledged_never_lost(record: Record) -> Seen:
    """In synchronous mode nothing that was acknowledged is lost, but what a request announced and its sender accepted."""
    yield from _changes(record)
    for stint, lost in _losses(record, _accepted(record) | unknowable.lost_commits(record)):
        yield f"{len(lost)} records of {stint.member}, which ended at {stint.until:.3f} ({stint.how})"


def _accepted(record: Record) -> set[int]:
    """A failover announces the loss of what its candidate has not received from the primaries before it, and a
    reinitialization that of what is in the member's data alone. A pause and a switchover announce none.
    """
    found, named, earlier = set[int](), None, stints(record)
    restored_and_promoted: WritesBegan | None = None

    def missing_from(began: WritesBegan) -> set[int]:
        before = [stint for stint in earlier if stint.since < began.at and stint.member != began.member]
        theirs = {number for at, number, by in record.acknowledged if any(each.covers(at, by) for each in before)}
        return theirs.difference(began.log)

    for event in record.events:
        match event:
            case LastCopyRemoved(records=records):
                found |= records
            case KeySet(holder=holder):
                named = holder if event.named == holder else None
                # A promotion by hand has only come before the one that the recovery has announced.
                if restored_and_promoted is not None and restored_and_promoted.member == named:
                    found |= missing_from(restored_and_promoted)
            case WritesBegan(member=member) if member == named:
                found |= missing_from(event)
                named = None
            case WritesBegan(how="promoted by hand") if event.promoted_from in record.recovery_timelines:
                restored_and_promoted = event
            case WritesEnded(member=member) if restored_and_promoted is not None and restored_and_promoted.member == member:
                restored_and_promoted = None
            case _:
                pass
    return found


def handed_over_whole(record: Record) -> Seen:
    """A leader gives the key up for another only once somebody has all of its log, or by an order that accepts losses."""
    for event in record.events:
        if isinstance(event, HandedOver) and not event.accepted:
            missing = event.log - max(event.others)
            wrong = f"at {event.at:.3f} {event.member} hands over, and nobody has its last {missing} records"
            yield wrong if missing > 0 else HELD


def told_no_more(record: Record) -> Seen:
    """And tells of no position that a standby with all of its log cannot have."""
    for event in record.events:
        if isinstance(event, HandedOver):
            wrong = f"at {event.at:.3f} {event.member} tells of {event.reported} records and has {event.log}"
            yield wrong if event.reported > event.log else HELD


def told_as_it_is(record: Record) -> Seen:
    """A leader tells of its own log, and not of one that was given up: else all lag by that, and nobody may stand."""
    for event in record.events:
        if isinstance(event, StatusWritten):
            wrong = f"at {event.at:.3f} {event.member} tells of {event.reported} records and has {event.log}"
            yield wrong if event.reported > event.log else HELD


def _losses(record: Record, accepted: Set[int] = frozenset()) -> Iterable[tuple[Stint, list[float]]]:
    """Stints, and when they acknowledged the records that the last primary lacks."""
    assert record.end is not None
    kept = next((set(server.log) for server in record.end.servers if server.writable), None)
    kept = None if kept is None else kept | accepted
    lost = [(at, member) for at, number, member in record.acknowledged if kept is not None and number not in kept]
    for stint in stints(record) if lost else []:
        if stint.ours and (times := [at for at, member in lost if stint.covers(at, member)]):
            yield stint, times


def _changes(record: Record) -> Seen:
    """One occasion for each primary that another one followed: what it acknowledged could have been lost."""
    for stint in stints(record):
        if stint.taken < float("inf"):
            yield HELD


def _excuses(event: ActBegan) -> bool:
    return not event.order or event.kind in ("failover", "pause", "reinitialize", "replace data")


def _near(stint: Stint, event: ActBegan) -> bool:
    return event.at < stint.taken + EXCUSED_FOR and event.until > stint.until - EXCUSED_FOR


INVARIANTS = (
    Invariant("acknowledged commits kept", acknowledged_kept, end=True, modes=frozenset(Mode) - SYNCHRONOUS),
    Invariant("synchronous commits kept", acknowledged_never_lost, end=True, modes=SYNCHRONOUS),
    Invariant("switchover leaves nothing behind", handed_over_whole, modes=PRIMARIES),
    Invariant("status tells the leader's position", told_as_it_is),
    Invariant("final position can be reached", told_no_more, modes=PRIMARIES),
    Invariant("data removed only by rule or order", removed_by_rule),
    Invariant("no data removed in vain", removed_with_reason),
    Invariant("what nobody else has is kept", unique_kept),
    Invariant("the last copy of a commit is kept", last_copy_kept),
    Invariant("a member in /sync keeps its data", listed_keep_data, modes=SYNCHRONOUS),
    Invariant("one system identifier", one_cluster, end=True, stranded=True),
    Invariant("another cluster's data untouched", foreign_data_untouched),
    Invariant("pg_rewind only when it is safe", rewound_in_order),
    Invariant("no diverged timeline followed", same_branch),
    Invariant("no timeline opened twice", timelines_unique),
    Invariant("timeline histories are true", histories_true),
)
