"""Invariants of synchronous replication: `/sync`, synchronous_standby_names, and who may be promoted."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import takewhile

from pgctl.model.stored.sync import SyncState
from tests.sim import sync_names_model
from tests.sim.checks import quiet, unknowable
from tests.sim.checks.invariant import HELD, PRIORITY, SYNCHRONOUS, Invariant, Seen, Watch, watched
from tests.sim.modes import FREEZE, OPEN, STALL, Mode
from tests.sim.record import ActBegan, Event, FailsafeSet, KeySet, NamesSet, Record, SyncSet, WritesBegan, WritesEnded
from tests.sim.record_agents import AgentBegan, ConfigSet, JobEnded
from tests.sim.sync_names_model import SyncNames


@dataclass
class State:
    """`/sync` and the names in force on each server, after an event."""

    sync: SyncState = SyncState()
    names: dict[str, SyncNames] = field(default_factory=dict)

    def of(self, member: str) -> SyncNames:
        return self.names.get(member, SyncNames())


def states(record: Record) -> Iterator[tuple[Event, Watch, State]]:
    state = State()
    for event, now in watched(record):
        if isinstance(event, SyncSet):
            state.sync = event.sync
        if isinstance(event, NamesSet) and not unknowable.is_altered_briefly(record, event):
            state.names[event.member] = sync_names_model.parse(event.text)
        if isinstance(event, SyncSet | NamesSet | WritesBegan | WritesEnded | KeySet):
            yield event, now, state


def promoted_from_sync(record: Record) -> Seen:
    """Who takes the key as a standby was leader or standby in `/sync` then; but by a manual failover that names it,
    or with all WAL of a member in `/sync` that may not be promoted. In the fallback from a major upgrade `/sync` is
    the lost version's, and the former leader has every commit of its own.
    """
    fallen_back = set[str]()
    for event in record.events:
        if isinstance(event, JobEnded) and event.job == "FallBack" and event.ok:
            fallen_back.add(event.member)
        if isinstance(event, KeySet) and event.holder in fallen_back:
            fallen_back.remove(event.holder)
            continue
        if not isinstance(event, KeySet) or event.holder is None or event.phase != "standby" or not event.sync.active:
            continue
        sources = event.contains & (_ineligible(record, event.at) | _missing_from_failsafe(record, event))
        if event.sync.lists(event.holder) or any(map(event.sync.lists, sources)):
            yield HELD
        elif event.named != event.holder:
            yield f"at {event.at:.3f} {event.holder} takes the key, and is not in {event.sync}"


def _missing_from_failsafe(record: Record, key: KeySet) -> set[str]:
    """Returns the synchronous standbys that may not be promoted because `/failsafe` does not name them."""
    lists = [each.named for each in record.events if isinstance(each, FailsafeSet) and each.at < key.at]
    return set(key.sync.standbys) - lists[-1] if lists and lists[-1] else set()


def _ineligible(record: Record, at: float) -> frozenset[str]:
    """The members that may not be promoted at that time, although their WAL is sound: by a tag, or by a fault."""
    faults = (act for act in record.events if isinstance(act, ActBegan) and act.kind in KEEP_FROM_PROMOTION)
    return record.nofailover | {act.member for act in faults if act.at < at < act.until + NOTICED_WITHIN}


def listed_confirm(record: Record) -> Seen:
    """Priority mode: who accepts writes and maintains `/sync` waits for every standby listed there; also without the key."""
    for event, now, state in states(record):
        leader = state.sync.leader
        if leader is None or leader not in now.guarded or now.holder not in (leader, None):
            continue
        names = state.of(leader)
        missing = [each for each in state.sync.standbys if not names.priority(each)]
        if missing or (state.sync.standbys and names.count < len(names.names)):
            yield f"at {event.at:.3f} {leader} waits for {names}, and /sync lists {', '.join(state.sync.standbys)}"
        elif state.sync.standbys:
            yield HELD


def claimed_before_promotion(record: Record) -> Seen:
    """`/sync`.leader is the member's own before its server leaves recovery."""
    for event in record.events:
        if not isinstance(event, WritesBegan) or event.how != "promoted" or not event.sync.active:
            continue
        if event.sync.leader == event.member:
            yield HELD
        else:
            yield f"at {event.at:.3f} {event.member} is promoted while /sync is {event.sync.leader}'s"


def overlapping(record: Record) -> Seen:
    """Quorum mode: after every single write, voters and names overlap, and one contains the other."""
    for event, now, state in states(record):
        leader, voters = state.sync.leader, frozenset(state.sync.standbys)
        if leader is None or not voters:
            continue
        for primary in now.guarded & {now.holder or leader}:
            names = state.of(primary or "")
            who, listed = voters | {leader}, frozenset(names.names) | {primary or ""}
            count = names.count if names.names else 0
            whole = len(who | listed) <= state.sync.quorum + count + 1
            if not whole or not (who <= listed or listed <= who):
                yield f"at {event.at:.3f} {primary} waits for {names}, /sync is {state.sync}"
            else:
                yield HELD


def strict_never_alone(record: Record) -> Seen:
    """Strict: a primary that holds the key never runs with no names at all, until an operator turns the mode off."""
    turned_off = (each.at for each in record.events if isinstance(each, ConfigSet) and each.strict is False)
    until = min(turned_off, default=float("inf"))
    for event, now, state in takewhile(lambda each: each[0].at < until, states(record)):
        for primary in now.guarded & {now.holder}:
            alone = not state.of(primary or "").names
            yield f"at {event.at:.3f} {primary} would confirm commits alone" if alone else HELD


def stalled_replaced(record: Record) -> Seen:
    """Commits do not wait long for a standby that flushes nothing, where one is needed and the other is well by now."""
    stalls = [event for event in record.events if isinstance(event, ActBegan) and event.kind == STALL]
    for stall in stalls if record.count == 1 and not record.nosync else ():
        since, until = stall.at + 1, stall.at + REPLACED_WITHIN
        alone = not any(other is not stall and other.at < until and other.until + 1 > stall.at for other in stalls)
        members = {event.member for event in record.events if isinstance(event, AgentBegan)}
        if (
            stall.until > until
            and alone
            and (not record.cross_site or _has_replacement(record, stall, members))
            and all(quiet.of(record, each, since, until, frozenset({STALL})) for each in members)
        ):
            went_on = any(since < at <= until for at, _, _ in record.acknowledged)
            yield HELD if went_on else f"commits wait for {stall.member} from {stall.at:.3f} to {until:.3f}"


def _has_replacement(record: Record, stall: ActBegan, members: set[str]) -> bool:
    """Whether the sites leave the primary another standby than the stalled one."""
    primaries = [event.member for event in record.events if isinstance(event, WritesBegan) and event.at <= stall.at]
    return bool(primaries and record.may_confirm(primaries[-1], members - {stall.member}))


def taken_over(record: Record) -> Seen:
    """A synchronous standby takes over from a leader whose host stays lost, also if it has lost its own power with it."""
    acts = [event for event in record.events if isinstance(event, ActBegan) and event.kind != OPEN]
    for lost in acts if all(act.kind == "lose host" for act in acts) else ():
        since, until = lost.at + 1, lost.at + TAKEN_OVER_WITHIN
        written = [event.sync for event in record.events if isinstance(event, SyncSet) and event.at < since]
        able = written and written[-1].leads(lost.member) and {*written[-1].standbys} - record.nofailover
        if able and lost.until > until and all(act is lost or act.until < lost.at + 5 for act in acts):
            promoted = any(isinstance(event, WritesBegan) and since < event.at <= until for event in record.events)
            yield HELD if promoted else f"{lost.member} is lost at {lost.at:.3f}, and nobody is promoted by {until:.3f}"


KEEP_FROM_PROMOTION = frozenset({STALL, "watchdog fails", "cut store", FREEZE})
"""The member's replay hangs, it lacks the watchdog that it requires, or it has not reached the DCS for long."""
NOTICED_WITHIN = 12.0
"""Seconds after the end of such a fault in which the member may still report it: the longest cycle."""
TAKEN_OVER_WITHIN = 60.0
"""Seconds: the longest lease, a boot, the race, and a slow start and promotion."""
REPLACED_WITHIN = 12.0
"""Seconds: maximum_delay_on_syncnode, and the cycles that notice it and take the steps."""
INVARIANTS = (
    Invariant("a synchronous standby takes over", taken_over, modes=PRIORITY),
    Invariant("a stalled standby is replaced", stalled_replaced, modes=SYNCHRONOUS),
    Invariant("only a synchronous standby promoted", promoted_from_sync, modes=PRIORITY),
    Invariant("standbys in /sync confirm commits", listed_confirm, modes=PRIORITY),
    Invariant("/sync names the primary first", claimed_before_promotion, modes=SYNCHRONOUS),
    Invariant("voters and names overlap", overlapping, modes=frozenset({Mode.QUORUM})),
    Invariant("strict mode never confirms alone", strict_never_alone, modes=frozenset({Mode.STRICT})),
)
