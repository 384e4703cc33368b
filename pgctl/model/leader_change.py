"""A change of leader in words: its cause, the write downtime and what was lost. Every view and the alerts use them. Pure."""

from datetime import UTC, datetime

from pgctl.model.events import LEADER_CHANGES, Event, Journal, Refused
from pgctl.model.values.json_values import timestamp
from pgctl.primitives.units import show_bytes, show_seconds

INTERRUPTS_WRITES = LEADER_CHANGES - {"recorded", "bootstrap", "lead"}
UNKNOWN = "unknown"
_NO_CAUSE = frozenset({"gone", "joined"})


def time_of(event: Event) -> datetime:
    """An unreadable time is the earliest."""
    return timestamp(event.at)[0] or datetime.min.replace(tzinfo=UTC)


def cause(journal: Journal, event: Event) -> str:
    """Who asked for it, else what happened. A failover's own `why` is about the election, and so no cause.

    The former leader's last word counts first, because it knows best why it stopped.
    """
    if event.restored_to:
        return f"point-in-time recovery to {event.restored_to}{f', requested by {event.by}' if event.by else ''}"
    if event.by:
        return f"requested by {event.by}"
    if event.what != "failover":
        return event.why
    own = (each for each in journal.events if each.member == event.source and each.what not in _NO_CAUSE)
    last = max((each for each in own if time_of(each) < time_of(event)), key=time_of, default=None)
    if last is not None and last.what in ("demotion", "stop") and last.why:
        return f"{event.source} was stopped: {last.why}"
    return event.cause or f"{event.source or 'the leader'} was lost"


def downtime(refused: Refused | None) -> str:
    """`0.4s`, `18s to 19s`, `15s or more`."""
    if refused is None:
        return UNKNOWN
    if refused.most is None:
        return f"{show_seconds(refused.least)} or more"
    least, most = show_seconds(refused.least), show_seconds(refused.most)
    return least if least == most else f"{least} to {most}"


def loss(event: Event) -> str:
    """What was lost.

    A session may commit without waiting for a standby. So WAL that a synchronous failover left behind is named, and "no
    acknowledged commit" holds for it only once it is known to have no commit.
    """
    lost = event.lost
    if lost is not None and not lost.size and lost.commits is None:  # it could not be counted
        return UNKNOWN
    if lost is None or not lost.size:
        nothing = lost is not None or event.what == "switchover"
        return "nothing" if nothing else "no acknowledged commit" if event.synchronous else UNKNOWN
    if lost.commits == 0:
        return f"no acknowledged commit ({show_bytes(lost.size)} of WAL)"
    return f"{lost}, but no synchronous commit" if event.synchronous else str(lost)


def consequences(event: Event) -> tuple[str, ...]:
    """The downtime and the loss of any event, as parts of a line. Only a change of leader says that they are unknown."""
    expected = event.what in INTERRUPTS_WRITES and not event.failed
    waited = f"{downtime(event.refused)} of write downtime" if event.refused else expected and "write downtime unknown"
    known = loss(event) != UNKNOWN
    lost = (event.lost or (expected and event.what == "failover")) and (f"lost {loss(event)}" if known else "loss unknown")
    return tuple(part for part in (waited, lost) if part)


def describe(journal: Journal, event: Event) -> str:
    """The whole story in a line."""
    what = f"{event.what}{f' from {event.source}' if event.source else ''} to {event.target or event.member} at {event.at}"
    return "; ".join(filter(None, (what, cause(journal, event), *consequences(event))))
