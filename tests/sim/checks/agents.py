"""Invariants of an agent's cycles and jobs: what it sees it acts upon, one job at a time, and what it says is so."""

from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.record import JobStarted, Record
from tests.sim.record_agents import AgentBegan, DecidedAgain, JobEnded, RolePublished, UnexpectedError, WritesWithoutKey


def stops_without_key(record: Record) -> Seen:
    """Not paused, a cycle that sees its server accept writes while the key is another's stops it in that cycle."""
    for event in record.events:
        if isinstance(event, WritesWithoutKey):
            yield HELD if event.stops else f"at {event.at:.3f} {event.member} lets its server accept writes by {event.rule}"


def one_job_at_a_time(record: Record) -> Seen:
    """No long job begins while another one of the same life is under way."""
    under_way: dict[str, str] = {}
    for event in record.events:
        match event:
            case JobStarted(at=at, member=member, job=job):
                before = under_way.get(member)
                yield HELD if before is None else f"at {at:.3f} {member} begins {job} in the midst of {before}"
                under_way[member] = job
            case JobEnded(member=member) | AgentBegan(member=member):
                under_way.pop(member, None)
            case _:
                pass


def says_what_is(record: Record) -> Seen:
    """A standby is never published as primary; the checkpoint after a promotion is not told before pg_control has it."""
    for event in record.events:
        if not isinstance(event, RolePublished) or event.role != "primary":
            continue
        if event.phase == "standby":
            yield f"at {event.at:.3f} {event.member} says primary, and its server is a standby"
        if event.phase == "primary" and not event.pending and not event.checkpointed:
            yield f"at {event.at:.3f} {event.member} keeps silent about a checkpoint that is still to come"
        yield HELD


def decides_by_view(record: Record) -> Seen:
    """Same view, same decision."""
    for event in record.events:
        if isinstance(event, DecidedAgain):
            yield HELD if event.same else f"at {event.at:.3f} {event.member} decides otherwise than by {event.rule}"


def nothing_unexpected(record: Record) -> Seen:
    """No thread of an agent meets an exception that its code does not foresee."""
    for event in record.events:
        if isinstance(event, UnexpectedError):
            yield f"{event.member}: {event.traceback}"
        elif isinstance(event, AgentBegan):
            yield HELD


INVARIANTS = (
    Invariant("no unexpected error", nothing_unexpected),
    Invariant("primary without the key stops", stops_without_key),
    Invariant("one job at a time", one_job_at_a_time),
    Invariant("published role is true", says_what_is),
    Invariant("same view, same decision", decides_by_view),
)
