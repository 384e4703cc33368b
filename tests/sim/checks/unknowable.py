"""What a person's acts (`by_hand`) excuse: only what data-safety.md names, or what no agent could have known."""

from tests.sim import modes
from tests.sim.checks.invariant import ON_ITS_WAY, SYNCHRONOUS, Stint
from tests.sim.record import (
    ActBegan,
    DataRemoved,
    GuardsReleased,
    JobStarted,
    KeySet,
    MachineFrozen,
    NamesSet,
    Record,
    WritesBegan,
    WritesEnded,
)
from tests.sim.record_agents import AgentBegan, AlteredByHand, DataReverted, OpenedByHand

_RESUMES_WITHIN = 1.0
"""Seconds for which the server of a frozen machine may run again before its fence does."""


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


def is_late_commit_excused(record: Record, earlier: Stint, later: Stint, at: float) -> bool:
    """Returns whether no agent could have kept the earlier primary from acknowledging a commit beside the later one.

    A person has opened the later one, or the earlier one a moment ago. With asynchronous replication there are two more
    cases: a frozen machine resumes, or a primary without a fence is out of reach.
    """
    openings = [event for event in record.events if isinstance(event, OpenedByHand)]
    if any(each.member == later.member and each.at <= later.since <= each.noticed_at for each in openings):
        return True
    if any(each.member == earlier.member and each.at <= at <= each.noticed_at for each in openings):
        return True
    if record.modes & SYNCHRONOUS:
        return False
    thaws = (event for event in record.events if isinstance(event, MachineFrozen) and not event.frozen)
    resumes = any(each.member == earlier.member and each.at - _RESUMES_WITHIN <= at <= each.at for each in thaws)
    return resumes or _was_unfenced_and_out_of_reach(record, earlier.member, later)


def _was_unfenced_and_out_of_reach(record: Record, member: str, later: Stint) -> bool:
    """A pause has disarmed its fence, and its server did not answer the successor.

    That one was named in a manual failover, has waited until the deadline for doubts, or has a new agent, which cannot know.
    """
    before = [event for event in record.events if event.at <= later.since]
    keys = [event for event in before if isinstance(event, KeySet)]
    is_free = [event.free for event in before if isinstance(event, GuardsReleased) and event.member == member]
    if is_free[-1:] != [True] or len(keys) < 2 or member in keys[-1].reaches:
        return False
    vacant, taken = keys[-2:]
    has_waited = taken.at - vacant.at >= record.primary_start_timeout
    starts = (each.at for each in before if isinstance(each, AgentBegan) and each.member == later.member)
    return taken.named == later.member or has_waited or max(starts, default=0) > vacant.at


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
