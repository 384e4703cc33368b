"""Invariants of the choice of a leader: what it has, and what others had that could be asked."""

from tests.sim.checks import quiet
from tests.sim.checks.invariant import EVERYWHERE, HELD, PRIMARIES, SYNCHRONOUS, Invariant, Seen
from tests.sim.modes import Mode
from tests.sim.record import ActBegan, KeyRequested, KeySet, Record, WritesBegan
from tests.sim.record_agents import AgentBegan, TimelineTaken

GIVES_WAY_WITHIN = 45.0
"""Seconds after the time that a promotion has: a cycle, a stop, a race, and another promotion."""
DECIDES_WITHIN = 5.0
"""Seconds from an agent's probe of its server to its request for the leader lock: it asks the other members meanwhile."""
BACK = 1.0
"""Seconds after the start of its agent, or the end of a fault, from which on a member can be asked."""


def fittest_leads(record: Record) -> Seen:
    """No standby is elected while a member that can be asked has acknowledged records that it lacks, or as many and far
    less to replay.

    A server that recovers counts, for as long as a crashed primary has to come up.
    """
    for event in record.events:
        if not isinstance(event, KeySet) or event.phase != "standby" or event.paused or event.named == event.holder:
            continue
        for member in sorted(event.fitter - record.nofailover):
            if _can_be_asked(record, member, event.at) and _can_be_asked(record, event.holder or "", event.at):
                yield f"at {event.at:.3f} {event.holder} takes the key, and {member} should lead"
        yield HELD


def _can_be_asked(record: Record, member: str, at: float) -> bool:
    """Whether it has been there for a moment, within the limit for a server that recovers, and nothing befalls it."""
    began = max((event.at for event in record.events
                 if isinstance(event, AgentBegan) and event.member == member and event.at < at), default=at)  # fmt: skip
    touched = any(
        event.at < at < event.until + BACK
        for event in record.events
        if isinstance(event, ActBegan) and not event.order and event.kind not in quiet.HARMLESS | quiet.PAINLESS
    )
    return began + BACK < at < began + record.primary_start_timeout and not touched


def promotions_end(record: Record) -> Seen:
    """A leader whose promotion hangs gives way in time to another that can accept writes."""
    limit = max(10.0, record.primary_start_timeout or 300.0) + GIVES_WAY_WITHIN
    for event in record.events:
        if not isinstance(event, KeySet) or event.phase != "standby" or event.paused:
            continue
        until = event.at + limit
        others = {each.member for each in record.events if isinstance(each, AgentBegan)} - record.nofailover - {event.holder}
        over = record.end is not None and record.end.at > until
        if over and any(quiet.of(record, other, event.at, until) for other in others):
            opened = any(isinstance(each, WritesBegan) and event.at <= each.at <= until for each in record.events)
            yield (
                HELD
                if opened
                else f"{event.holder} takes the key at {event.at:.3f}, and writes are not taken by {until:.3f}"
            )


def own_timelines(record: Record) -> Seen:
    """Nobody opens or follows a timeline that another cluster has put into the archive."""
    assert record.end is not None
    taken = {event.timeline for event in record.events if isinstance(event, TimelineTaken)}
    for server in record.end.servers if taken else ():
        yield f"{server.member} is on the foreign timeline {server.timeline}" if server.timeline in taken else HELD


def foreign_never_leads(record: Record) -> Seen:
    """No standby acquires the leader lock on a foreign timeline, unless an operator has named it, or its request was on its
    way before it followed.
    """
    followed: dict[tuple[str, int], float] = {}
    requested: dict[str, float] = {}
    for event in record.events:
        match event:
            case TimelineTaken(at=at, timeline=timeline, follower=member) if member:
                followed[member, timeline] = at
            case KeyRequested(at=at, member=member):
                requested[member] = at
            case KeySet(at=at, holder=str(member), phase="standby", timeline=timeline) if followed and event.named != member:
                knew = requested.get(member, at) > followed.get((member, timeline), at) + DECIDES_WITHIN
                yield f"at {at:.3f} {member} acquires the leader lock on the foreign timeline {timeline}" if knew else HELD
            case _:
                pass


def stranded_asks(record: Record) -> Seen:
    """Where only members on a foreign timeline could lead, nobody accepts writes, and each of them asks for an operator."""
    assert record.end is not None
    for server in record.end.servers if record.end.stranded else ():
        if server.writable:
            yield f"{server.member} accepts writes in a cluster without a leader"
        if server.member in record.end.stranded:
            yield HELD if server.needs_operator else f"{server.member} follows a foreign timeline, and does not report it"


INVARIANTS = (
    Invariant("the fittest member leads", fittest_leads, modes=PRIMARIES - SYNCHRONOUS),
    Invariant("a hanging promotion ends", promotions_end, modes=PRIMARIES - SYNCHRONOUS),
    Invariant("no foreign timeline", own_timelines, end=True, modes=EVERYWHERE - {Mode.UPGRADE}),  # new data begin with 1
    Invariant("foreign timeline never leads", foreign_never_leads, modes=PRIMARIES - {Mode.UPGRADE}),
    Invariant("stranded cluster asks for help", stranded_asks, end=True, stranded=True),
)
