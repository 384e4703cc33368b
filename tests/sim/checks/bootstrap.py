"""Invariants of bootstrap: what it writes, and when."""

from tests.sim.checks.invariant import HELD, PRIMARIES, Invariant, Seen
from tests.sim.record import JobStarted, KeySet, Record
from tests.sim.record_agents import AgentBegan, ConfigSet, InitializeSet, JobEnded


def written_after_bootstrap(record: Record) -> Seen:
    """Neither `config` nor the leader key is written before a bootstrap, with the operator's script, has worked.

    One that was frozen over its claim may begin another bootstrap for nothing.
    """
    making, made = set[str](), set[str]()
    for event in record.events:
        match event:
            case JobStarted(member=member, job="Bootstrap"):
                making.add(member)
                made.discard(member)
            case JobEnded(member=member, job="Bootstrap", ok=True):
                making.discard(member)
                made.add(member)
            case AgentBegan(member=member):
                making.discard(member)
            case InitializeSet(value=None):
                making.clear()  # a claim that is dropped, and whoever made it, count no more
                made.clear()
            case ConfigSet(at=at) if making and not made:
                yield f"at {at:.3f} the settings are written, and {' and '.join(sorted(making))} has not made the cluster"
            case KeySet(at=at, holder=str(member)):
                yield f"at {at:.3f} {member} leads a cluster that it has not made" if member in making else HELD
                if member not in making:
                    return
            case _:
                pass


def failure_removes_initialize(record: Record) -> Seen:
    """Once a bootstrap failed, `initialize` is removed before anybody claims it again or makes it true."""
    maker = failed = ""
    for event in record.events:
        match event:
            case JobStarted(member=member, job="Bootstrap"):
                maker = member
            case JobEnded(member=member, job="Bootstrap", ok=False) if member == maker:
                failed = member
            case InitializeSet(value=None):
                maker = ""  # what a frozen agent fails at afterwards is no longer behind a claim
                if failed:
                    yield HELD
                failed = ""
            case InitializeSet(at=at) if failed:
                yield f"at {at:.3f} initialize is written over the claim of {failed}, whose bootstrap failed"
            case _:
                pass


INVARIANTS = (
    Invariant("settings written after bootstrap", written_after_bootstrap, modes=PRIMARIES),
    Invariant("failed bootstrap frees initialize", failure_removes_initialize),
)
