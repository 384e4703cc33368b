"""The invariant of a restart that is scheduled for several members."""

from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.modes import SCHEDULED_RESTART
from tests.sim.record import ActBegan, JobStarted, Record
from tests.sim.record_agents import AgentBegan, JobEnded


def one_at_a_time(record: Record) -> Seen:
    """No member has its turn while another one restarts, or after another one's restart has failed."""
    restarting: set[str] = set()
    failed: set[str] = set()
    for event in record.events:
        match event:
            case ActBegan(kind=kind) if kind == SCHEDULED_RESTART:
                failed.clear()
            case JobStarted(at=at, member=member, job="Restart", scheduled=True):
                down = ", ".join(sorted(restarting | failed))
                yield f"at {at:.3f} {member} restarts, although the restart of {down} has not succeeded" if down else HELD
                restarting.add(member)
            case JobEnded(member=member, ok=True):
                restarting.discard(member)
            case JobEnded(member=member) | AgentBegan(member=member) if member in restarting:
                restarting.remove(member)
                failed.add(member)
            case _:
                pass


INVARIANTS = (Invariant("scheduled restarts take turns", one_at_a_time),)
