"""What a person's acts (`by_hand`) excuse: only what data-safety.md names, or what no agent could have known."""

from tests.sim import modes
from tests.sim.checks.invariant import ON_ITS_WAY
from tests.sim.record import ActBegan, DataRemoved, JobStarted, NamesSet, Record, WritesBegan, WritesEnded
from tests.sim.record_agents import AlteredByHand, DataReverted, OpenedByHand


def lost_commits(record: Record) -> set[int]:
    """Returns the acknowledged commits that synchronous replication may lose."""
    found = set[int]()
    for event in record.events:
        match event:
            case OpenedByHand(names=""):
                # The server waits for no standby, and no agent could have stopped it sooner.
                found |= _acknowledged(record, event.member, event.at, event.noticed_at)
            case AlteredByHand() if _is_lost_unnoticed(record, event):
                found |= _acknowledged(record, event.member, event.at, event.noticed_at)
            case DataReverted():
                found |= _forgotten_unnoticed(record, event)
            case _:
                pass
    return found


def is_altered_briefly(record: Record, change: NamesSet) -> bool:
    """Returns whether ALTER SYSTEM has made this change, and it was undone as soon as an agent could know of it."""
    altered = (each for each in record.events if isinstance(each, AlteredByHand))
    cause = next((each for each in altered if (each.at, each.member) == (change.at, change.member)), None)
    return cause is not None and any(
        isinstance(each, NamesSet | WritesEnded) and each.member == cause.member and cause.at < each.at <= cause.noticed_at
        for each in record.events
    )


def was_reverted_under_job(record: Record, removal: DataRemoved) -> bool:
    """Returns whether the member's volume was reverted only after its agent had decided on the job that removes the data."""
    starts = (each for each in record.events if isinstance(each, JobStarted) and each.member == removal.member)
    decided_at = max((each.at for each in starts if each.at <= removal.at), default=removal.at) - ON_ITS_WAY
    reversions = (each for each in record.events if isinstance(each, DataReverted) and each.member == removal.member)
    return any(decided_at <= each.at <= removal.at for each in reversions)


def _acknowledged(record: Record, member: str, since: float, until: float) -> set[int]:
    return {number for at, number, by in record.acknowledged if by == member and since <= at <= until}


def _is_lost_unnoticed(record: Record, altered: AlteredByHand) -> bool:
    """Returns whether the member's host was lost, or isolated until it was replaced, before its agent could tell anybody."""
    ends = (each for each in record.events if isinstance(each, WritesEnded) and each.member == altered.member)
    if any(each.how == "lost" and altered.at <= each.at <= altered.noticed_at for each in ends):
        return True
    successor = next((each for each in record.events if isinstance(each, WritesBegan) and each.at > altered.at), None)
    acts = (each for each in record.events if isinstance(each, ActBegan) and each.member == altered.member)
    isolations = (each for each in acts if each.kind == modes.ISOLATE and each.at <= altered.noticed_at)
    return successor is not None and any(each.until >= successor.at for each in isolations)


def _forgotten_unnoticed(record: Record, reverted: DataReverted) -> frozenset[int]:
    """The manual names the loss that neither the DCS nor a member that answers shows. Nobody can keep what nobody has."""
    successor = next((each for each in record.events if isinstance(each, WritesBegan) and each.at > reverted.at), None)
    witnesses = set(reverted.copies)
    if successor is not None and not reverted.is_shown_by_dcs:
        witnesses &= {successor.member, *successor.answering}
    return reverted.records.difference(*(reverted.copies[name] for name in witnesses))
