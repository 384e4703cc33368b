"""Formats the cluster's event history. Unknown values are left out."""

from datetime import UTC, datetime

from pgctl.cli.output.formats import CommandOutput, Narrow, Table
from pgctl.model import events
from pgctl.model.events import LEADER_CHANGES, Event, Journal, Refused
from pgctl.model.history import History
from pgctl.model.values.json_values import timestamp
from pgctl.primitives.units import show_bytes, show_seconds

_COLUMNS = (
    "At",
    "Event",
    "Member",
    "From",
    "To",
    "TL",
    "Refused From",
    "Refused To",
    "Rule",
    "By",
    "Why",
    "Failed",
    "Lost Bytes",
    "Lost Transactions",
    "Poolers",
)
_NO_CAUSE = frozenset({"gone", "joined"})
_INTERRUPTS_WRITES = LEADER_CHANGES - {"recorded", "bootstrap", "lead"}


def _time(event: Event) -> datetime:
    return timestamp(event.at)[0] or datetime.min.replace(tzinfo=UTC)


def render(journal: Journal, since: datetime | None, limit: int | None) -> CommandOutput:
    """Returns the newest `limit` events from `since` on, the newest last."""
    selected = [event for event in sorted(journal.events, key=_time) if since is None or _time(event) >= since]
    selected = selected[-limit:] if limit else selected
    if not journal.known:
        lines = ["no event history: the leader's agent has not written one yet, or is not pgctl's"]
    elif not selected:
        lines = ["no event"]
    else:
        lines = ["times are UTC, by the clock of each member", *(_line(event) for event in selected)]
    table = Table(_COLUMNS, tuple(_row(event) for event in selected))
    return CommandOutput(tuple(lines), table, [events.to_mapping(event) for event in selected])


def timelines(history: History, journal: Journal) -> Table:
    """Returns how each timeline began, as far as the event history still knows."""
    promotions = (event for event in journal.events if event.what in _INTERRUPTS_WRITES and not event.failed)
    by_timeline = {event.timeline: event for event in promotions}
    rows = []
    for line in history.lines:
        event = by_timeline.get(line.timeline + 1) or Event(line.timestamp, "promotion", target=line.leader)
        time, why = _time(event), f"by {event.by}" if event.by else _cause(journal, event)
        story = f"{event.what} {_who(event)}".strip() + (f": {why}" if why else "")
        began = f"{time.astimezone(UTC):%Y-%m-%d %H:%M}" if time.year > 1 else event.at
        downtime = _range(event.refused) if event.refused else "unknown"
        lost = show_bytes(event.lost.size) if event.lost else "nothing" if event.what == "switchover" else "unknown"
        rows.append((str(line.timeline + 1), began, story, downtime, lost))
    return Table(("TL", "Began (UTC)", "How", "Downtime", "Lost"), tuple(rows), frozenset({0}), narrow=Narrow(prose=2))


def _cause(journal: Journal, event: Event) -> str:
    """Why a leader was replaced: by its own last word if it had one. A failover's own `why` is about the election."""
    if event.what != "failover":
        return event.why
    before = [each for each in sorted(journal.events, key=_time) if _time(each) < _time(event)]
    last = next((each for each in reversed(before) if each.member == event.source and each.what not in _NO_CAUSE), None)
    return last.why if last is not None and last.what in ("demotion", "stop") else f"{event.source or 'the leader'} was lost"


def _row(event: Event) -> tuple[str, ...]:
    where = (event.member, event.source, event.target, event.timeline)
    cells = (event.at, event.what, *where, *(event.refused or (None, None)), event.rule, event.by, event.why, event.failed,
             *(event.lost or (None, None)), event.poolers)  # fmt: skip
    return tuple("" if cell is None else str(cell) for cell in cells)


def _line(event: Event) -> str:
    time = _time(event)
    at = f"{time.astimezone(UTC):%Y-%m-%d %H:%M:%S}" if time.year > 1 else event.at
    parts = (
        _who(event),
        f"timeline {event.timeline}" if event.timeline and event.what in (*LEADER_CHANGES, "timeline") else "",
        _interruption(event),
        f"lost {event.lost}" if event.lost else "",
        f"poolers: {event.poolers}" if event.poolers else "",
        f"disconnected {event.disconnected}" if event.disconnected else "",
        f"failed: {event.failed}" if event.failed else "",
        f"by {event.by}" if event.by else "",
        event.why if event.why != f"from {event.source}" else "",
        event.rule,
    )
    return f"{at}  {event.what:<12} {'; '.join(filter(None, parts))}".rstrip()


def _who(event: Event) -> str:
    if event.what == "unfulfilled":
        return f"request for another leader{f', {event.target}' if event.target else ''}"
    if event.target and event.source != event.target:
        return f"{event.source} -> {event.target}" if event.source else event.target
    return f"{event.member} from {event.source}" if event.source not in ("", event.member) else event.member


def _interruption(event: Event) -> str:
    """The write downtime, in words."""
    if event.refused is None:
        unknown = event.what in _INTERRUPTS_WRITES and not event.failed
        return "write downtime unknown" if unknown else ""
    return f"{_range(event.refused)} of write downtime"


def _range(refused: Refused) -> str:
    if refused.most is None:
        return f"{show_seconds(refused.least)} or more"
    least, most = show_seconds(refused.least), show_seconds(refused.most)
    return least if least == most else f"{least} to {most}"
