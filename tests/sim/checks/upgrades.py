"""Invariants of upgrades to another major version: one version serves, and the plan comes to an end."""

from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.modes import GO_BACK, UPGRADE, UPGRADE_LIVE, Mode
from tests.sim.record import ActBegan, DataRemoved, JobStarted, Record, WritesBegan
from tests.sim.record_agents import AgentBegan, InitializeSet, JobEnded


def one_version(record: Record) -> Seen:
    """Once a server of the new version has accepted writes, none of a former one does, unless the cluster returned."""
    left, serving = set[str](), ""
    for event in record.events:
        if isinstance(event, InitializeSet):
            left.discard(event.value or "")
        if not isinstance(event, WritesBegan) or event.how == "made":
            continue
        if event.identifier in left:
            yield f"at {event.at:.3f} {event.member} accepts writes with data of a version that the cluster has left"
        if serving and event.identifier != serving:
            left.add(serving)
            yield HELD
        serving = event.identifier


def come_to_an_end(record: Record) -> Seen:
    """When all is well again, no upgrade is under way."""
    assert record.end is not None
    if record.end.upgrade:
        yield f"an upgrade is {record.end.upgrade} still"
    if any(isinstance(event, ActBegan) and event.kind in (UPGRADE, UPGRADE_LIVE) for event in record.events):
        yield HELD


def copied_once(record: Record) -> Seen:
    """Whoever copied the new version before it led changes over to that copy: else it would have no standby meanwhile."""
    having = set[str]()
    for event in record.events:
        match event:
            case JobEnded(member=member, job="CopyUpgrade", ok=True):
                having.add(member)
            case JobStarted(member=member, job="ChangeOver") if member in having:
                having.remove(member)
                yield HELD
            case JobStarted(member=member, job="DropUpgradeCopy" | "UnpublishUpgrade"):
                having.discard(member)
            case JobStarted(at=at, member=member, job="Rebuild", rule="upgrade.70") if member in having:
                yield f"at {at:.3f} {member} copies the new version, of which it has a copy"
            case ActBegan(kind=kind) if kind in (UPGRADE, UPGRADE_LIVE, GO_BACK):
                having.clear()
            case _:
                pass


def equipped(record: Record, at: float) -> set[str]:
    """Who has data that count: not whose server becomes one of a new version; after an upgrade its leader, and whoever has
    copied them since.
    """
    everybody, having, known = set[str](), set[str](), ""
    for event in record.events:
        if event.at > at:
            break
        match event:
            case AgentBegan(member=member):
                everybody.add(member)
            case InitializeSet(value=str(value)) if value and value != known:
                having, known = set(everybody) if not known else set(), value
            case WritesBegan(member=member, identifier=identifier) if identifier == known:
                having.add(member)
            case DataRemoved(member=member) | JobStarted(member=member, job="BuildUpgrade"):
                having.discard(member)
            case JobEnded(member=member, job="Clone" | "Rebuild" | "ChangeOver", ok=True):
                having.add(member)
            case _:
                pass
    return having


INVARIANTS = (
    Invariant("one version serves", one_version, modes=frozenset({Mode.UPGRADE})),
    Invariant("new version copied once", copied_once, modes=frozenset({Mode.UPGRADE})),
    Invariant("upgrades come to an end", come_to_an_end, end=True, modes=frozenset({Mode.UPGRADE})),
)
