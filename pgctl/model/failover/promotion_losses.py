"""Lists what the promotion of a standby would lose. Pure.

The verdict, the forecast of a request, and a leader whose server has crashed all read this one list.
"""

from enum import Enum, auto
from typing import NamedTuple

from pgctl.model.reports.member_report import NO_REPORT, MemberReport
from pgctl.model.reports.peer_status import PeerStatus


class Kind(Enum):
    """What a promotion can lose."""

    COMMITS = auto()
    SUBSCRIBED_ROWS = auto()  # rows that a logical subscription applied without waiting for a standby
    UNREADY_SLOTS = auto()  # slots whose consumers could not continue on the candidate
    UNGUARDED_SLOTS = auto()  # logical slots whose consumers may be ahead of the candidate
    UNMANAGED_SLOTS = auto()  # slots that the agents do not copy to the standbys
    UNLOGGED_ROWS = auto()  # unlogged tables are not replicated


class Wal(Enum):
    """This says how much of the primary's WAL the candidate is certain to have."""

    ALL = auto()  # as in a switchover
    ACKNOWLEDGED = auto()  # that of every commit which a client was told of
    SOME = auto()


class Loss(NamedTuple):
    kind: Kind
    what: str
    """What is lost, as a noun phrase."""

    @property
    def survives_crash_recovery(self) -> bool:
        """Whether a crashed primary would keep this by recovering instead. Crash recovery empties unlogged tables."""
        return self.kind is not Kind.UNLOGGED_ROWS


def find(primary: MemberReport | None, candidate: PeerStatus | None, wal: Wal) -> tuple[Loss, ...]:
    """Returns the losses that the two members' reports show. Without a candidate the slots are left out."""
    primary = primary or NO_REPORT
    losses = []
    if wal is Wal.SOME:
        losses.append(Loss(Kind.COMMITS, "the last commits"))
    if wal is not Wal.ALL and primary.async_subscriptions:
        losses.append(Loss(Kind.SUBSCRIBED_ROWS, "rows of a subscription"))
    if candidate is not None:
        unready_slots = candidate.unready_slots or ()
        if unready := ", ".join(unready_slots):
            losses.append(Loss(Kind.UNREADY_SLOTS, f"the slots that are not ready on {candidate.name} ({unready})"))
        if wal is not Wal.ALL and (unguarded := ", ".join(candidate.report.unguarded_slots or ())):
            losses.append(Loss(Kind.UNGUARDED_SLOTS, f"the slots whose consumers wait for no standby ({unguarded})"))
        if wal is not Wal.ALL and (skipping := ", ".join(candidate.report.skipping_slots or ())):
            losses.append(Loss(Kind.UNGUARDED_SLOTS, f"changes for the consumers that allow gaps ({skipping})"))
        on_candidate = (*unready_slots, *(candidate.report.unmanaged_slots or ()))
        if missing := ", ".join(name for name in primary.unmanaged_slots or () if name not in on_candidate):
            losses.append(Loss(Kind.UNMANAGED_SLOTS, f"the slots that are not copied to {candidate.name} ({missing})"))
    if tables := primary.unlogged_tables:
        more = " and others" if len(tables) > 1 else ""
        losses.append(Loss(Kind.UNLOGGED_ROWS, f"the rows of unlogged tables ({tables[0]}{more})"))
    return tuple(losses)


def of_failover(primary: MemberReport | None, candidate: PeerStatus | None, *, keeps_commits: bool) -> tuple[Loss, ...]:
    """Returns the losses if the primary fails without sending its last WAL."""
    return find(primary, candidate, Wal.ACKNOWLEDGED if keeps_commits else Wal.SOME)


def of_any_switchover(primary: MemberReport) -> tuple[str, ...]:
    """Returns in words what every promotion loses, whichever standby is promoted."""
    return tuple(loss.what for loss in find(primary, None, Wal.ALL))
