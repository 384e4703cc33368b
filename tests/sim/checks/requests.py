"""Invariants of switchover and failover requests: each is carried out once at most, and comes to an end."""

from itertools import pairwise

from tests.sim.checks import quiet
from tests.sim.checks.invariant import HELD, PRIMARIES, Invariant, Seen
from tests.sim.modes import EMPTIED, WITHDRAWAL, WRITTEN_REQUEST
from tests.sim.record import ActBegan, HandedOver, JobStarted, KeySet, Record, RequestSet, WritesBegan
from tests.sim.record_procedures import Ran


def carried_out_once(record: Record) -> Seen:
    """No revision of `/failover` makes a leader hand over twice, be it another leader."""
    done = set[int]()
    for event in record.events:
        if isinstance(event, HandedOver) and event.request_revision:
            yield (
                f"at {event.at:.3f} {event.member} hands over again for the same request"
                if event.request_revision in done
                else HELD
            )
            done.add(event.request_revision)


def come_to_an_end(record: Record) -> Seen:
    """When all is well again, no request is left open."""
    assert record.end is not None
    if record.end.request_open:
        yield "a request is still open"
    if any(isinstance(event, RequestSet) for event in record.events):
        yield HELD


def not_stopped_for_nothing(record: Record) -> Seen:
    """If a leader stops its primary for a switchover, and only other such requests interfere, another member takes over."""
    others = [event for event in record.events if isinstance(event, ActBegan) and event.kind not in CHANGES_OF_LEADER]
    for stop in (event for event in record.events if isinstance(event, JobStarted) and event.rule == SWITCHES_OVER):
        began = next((each for each in record.events if isinstance(each, WritesBegan) and each.at > stop.at), None)
        if began is not None and not any(act.at < began.at and stop.at < act.until + quiet.LINGERS for act in others):
            in_vain = f"at {stop.at:.3f} {stop.member} stops its primary for a switchover, and starts it again"
            yield in_vain if began.member == stop.member else HELD


def schedule_kept(record: Record) -> Seen:
    """A scheduled switchover stays until it is due, unless a person replaces or withdraws it, or the leader changes."""
    requests = [event for event in record.events if isinstance(event, RequestSet)]
    jumps = [event for event in record.events if isinstance(event, ActBegan) and event.kind == "jump clock"]
    runs = (event for event in record.events if isinstance(event, Ran))
    flushes = [ran for ran in runs if ran.procedure == "flush" and "switchover" in ran.words]  # also on advice
    for scheduled, following in pairwise(requests):
        if not scheduled.due or following.revision:
            continue
        meanwhile = [event for event in record.events if scheduled.at - quiet.LINGERS < event.at <= following.at]
        leader_changed = any(isinstance(each, KeySet) and each.at > scheduled.at for each in meanwhile)
        kinds = {each.kind for each in meanwhile if isinstance(each, ActBegan)}
        excused = bool(kinds & {EMPTIED, WRITTEN_REQUEST, WITHDRAWAL})
        excused = excused or any(ran.began <= following.at <= ran.at for ran in flushes)
        wrong_clock = any(jump.at <= following.at <= jump.until + quiet.LINGERS for jump in jumps)
        if following.at >= scheduled.due:
            yield HELD
        elif not (leader_changed or excused or wrong_clock):
            yield f"at {following.at:.3f} a switchover is dropped that is scheduled for {scheduled.due:.3f}"


SWITCHES_OVER = "lead.70"
CHANGES_OF_LEADER = ("switchover", "scheduled switchover", "failover")
INVARIANTS = (
    Invariant("no primary stopped for nothing", not_stopped_for_nothing, modes=PRIMARIES),
    Invariant("a scheduled switchover is kept", schedule_kept),
    Invariant("request carried out once", carried_out_once),
    Invariant("requests come to an end", come_to_an_end, end=True),
)
