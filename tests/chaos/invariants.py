"""The invariants that a cluster has to keep, whatever happens: each says in sentences who broke it."""

import time
from collections.abc import Callable, Collection, Iterable, Sequence, Set
from dataclasses import dataclass
from math import inf

from pgctl.model.event_history.events import Event, WriteDowntime
from tests.chaos.clients import Outage
from tests.chaos.timing import Timer
from tests.e2e.split_brain import Span, SplitBrainDetector, overlaps
from tests.writing import Acknowledged

REACHED = 10.0
"""Seconds that a host must have been there before its rows count: it starts its agent, and is asked."""
HEALED = 120.0
"""Seconds after the last fault, without those that others cost; half as many again in all."""
CLOSE = 1.0
"""Seconds by which a reported downtime may differ from the measured one."""


class Watch(SplitBrainDetector):
    """This detector also notes which rows each standby has shown: a new leader soon has others of higher numbers."""

    look = "SELECT pg_is_in_recovery(), pg_postmaster_start_time()::text, (SELECT coalesce(max(id), 0) FROM load)"

    def __init__(self, cluster) -> None:
        super().__init__(cluster, 0.05)
        self.rows: dict[str, list[tuple[float, int]]] = {name: [] for name in cluster.names}

    def _told(self, name: str, begin: float, recovering: bool, more: Sequence[object]) -> None:
        last = int(str(more[0]))
        if recovering and (not self.rows[name] or self.rows[name][-1][1] != last):
            self.rows[name].append((begin, last))

    def last_row(self, name: str, before: float) -> int:
        """The last row that this member showed, as a standby, before that moment."""
        return next((row for at, row in reversed(self.rows[name]) if at < before), 0)


@dataclass(frozen=True)
class Taken:
    """A host that a fault had taken away for a time."""

    member: str
    begin: float
    end: float


@dataclass(frozen=True)
class Violation:
    """What went wrong, and whose logs tell more; `void` when the machine stood still just then."""

    what: str
    members: Collection[str]
    void: bool = False


def everybody_streams(astray: Callable[[], Collection[str]], timer: Timer) -> Iterable[Violation]:
    """Within two minutes of the last fault, which `timer` counts; waits as long."""
    while names := astray():
        if max(timer.own, timer.real / 1.5) > HEALED:
            yield Violation(f"{' and '.join(names)} do not stream {timer.real:.0f} s after the last fault", tuple(names))
            return
        time.sleep(0.2)


def commits_return(
    rows: Sequence[Acknowledged], ttl: float, timer: Timer, after: str, names: Collection[str]
) -> Iterable[Violation]:
    """Clients commit within two `ttl` and 30 s from now, which `timer` counts; waits as long. `rows` grows meanwhile.

    A commit within the first `ttl` proves nothing, because the primary may still be stopped when its lease ends.
    """
    lease_end = time.monotonic() + ttl
    while rows[-1].sent < lease_end:
        if max(timer.own, timer.real / 1.5) > 2 * ttl + 30:
            yield Violation(f"no client commits {timer.real:.0f} s after {after}", names)
            return
        time.sleep(0.2)


def one_writer(spans: Sequence[Span], stalls: Iterable[tuple[float, float]], ttl: float) -> Iterable[Violation]:
    """Never two writable servers."""
    pauses = tuple(stalls)
    for both in overlaps(spans):
        names = (both.first.member, both.second.member)
        begin, end = max(both.first.begin, both.second.begin), min(both.first.end, both.second.end)
        void = any(since < end and until > begin - ttl for since, until in pauses)
        yield Violation(f"{' and '.join(names)} were writable at once for {both.seconds:.2f} s", names, void)


def no_row_lost(
    lost: Iterable[Acknowledged],
    watch: Watch,
    taken: Sequence[Taken],
    data_lost: Sequence[tuple[str, float]],
    *,
    synchronous: bool,
) -> Iterable[Violation]:
    """With synchronous replication no acknowledged row is lost; without it none that a host still had which could be asked

    when the next leader was promoted. A primary that has no standby goes on alone: what it alone had goes with its data.
    """

    def has(name: str, row: Acknowledged, before: float) -> bool:
        shown = name == row.member or watch.last_row(name, before) >= row.id
        return shown and not any(one == name and row.at < at < before for one, at in data_lost)

    found: dict[tuple[str, str], list[int]] = {}
    for row in lost:
        without = [span for span in watch.spans if span.begin > row.at and not has(span.member, row, span.begin)]
        promoted = min(without, key=lambda span: span.begin, default=None)
        kept = [name for name in watch.rows if has(name, row, inf if promoted is None else promoted.begin)]
        if synchronous and kept:
            found.setdefault((row.member, "replication is synchronous"), []).append(row.id)
        elif promoted is None and kept:
            found.setdefault((row.member, "and no other server has led since"), []).append(row.id)
        elif promoted is not None:
            for name in kept:
                if not any(one.member == name and one.begin < promoted.begin < one.end + REACHED for one in taken):
                    found.setdefault((name, f"{name} had them when {promoted.member} was promoted"), []).append(row.id)
    for (name, why), rows in found.items():
        yield Violation(f"{len(rows)} acknowledged rows are lost, {rows[0]} to {rows[-1]}: {why}", (name,))


def no_gap(owed: Set[int], received: Set[int], leader: str) -> Iterable[Violation]:
    """A logical consumer gets every change or an error. This one has caught up, so no error stands in its way."""
    if missed := sorted(owed - received):
        yield Violation(
            f"the logical consumer got no error, and missed {len(missed)} rows, {missed[0]} to {missed[-1]}", (leader,)
        )


def no_phantom(received: Set[int], present: Set[int], leader: str) -> Iterable[Violation]:
    """A logical consumer that has got a row which a failover has lost gets an error. This one has caught up without any."""
    if lost := sorted(received - present):
        yield Violation(
            f"the logical consumer got no error, and has {len(lost)} rows that are lost, {lost[0]} to {lost[-1]}", (leader,)
        )


def true_downtime(
    events: Sequence[tuple[float, Event]],
    outages: Sequence[Outage],
    taken: Sequence[Taken],
    stalls: Sequence[tuple[float, float]],
    rows: Sequence[Acknowledged] = (),
) -> Iterable[Violation]:
    """A reported downtime is within a second of what a client measured, or is a range that contains that.

    Each event comes with its time by the client's clock, and is compared with the longest outage in the time that it names.
    It answers for its own part only: not for an outage that another event shares, or that ended at another time because of a
    fault on its member, such as a frozen agent or a hanging disk.

    The `outages` are of commits that wait for no standby. So the time for which commits waited after the event is compared
    with the acknowledged `rows` instead. A promoted synchronous standby may also count the time before, in which it
    confirmed nothing. That began with the last of those rows.
    """
    reports = [(at, event, _without_standby_wait(event)) for at, event in events if event.refused is not None]
    for at, event, (least, most) in reports:
        if event.waited and any(at < row.sent and row.at < at + event.waited.min_s - CLOSE for row in rows):
            what = f"the {event.what} at {event.at} reports that commits waited {event.waited.min_s} s, and one did not"
            yield Violation(what, (event.member,))
        near = (each for each in outages if each.begin < at and at - max(least, CLOSE) < each.end)
        if (outage := max(near, key=lambda each: each.end - each.begin, default=None)) is None:
            continue
        shortest, longest = outage.earliest_end - outage.begin, outage.end - outage.begin
        if event.synchronous:
            last_confirmed = next((row.at for row in reversed(rows) if row.at < outage.earliest_end), outage.begin)
            longest = max(longest, outage.end - last_confirmed)
        if least <= longest + CLOSE and (most is None or shortest - CLOSE <= most):
            continue
        shared = any(outage.begin < other < at for other, _, _ in reports)
        elsewhen = outage.earliest_end > at + CLOSE or outage.end < at - CLOSE or longest < CLOSE
        until = max(at, outage.end)
        hindered = any(one.member == event.member and one.begin < until and at - CLOSE < one.end for one in taken)
        if not (shared or (elsewhen and hindered)):
            void = any(since < outage.end and end > at - max(least, longest) for since, end in stalls)
            said = f"{least} s" if least == most else f"{least} to {most} s"
            what = f"the {event.what} at {event.at} reports {said} of write downtime, and a client measured {longest:.1f} s"
            yield Violation(what, (event.member,), void)


def _without_standby_wait(event: Event) -> WriteDowntime:
    """Returns the part of the event's downtime in which no server was writable."""
    (least, most), waited = event.refused, event.waited or WriteDowntime(0.0, 0.0)
    is_bounded = most is not None and waited.max_s is not None
    return WriteDowntime(round(least - waited.min_s, 3), round(most - waited.max_s, 3) if is_bounded else None)
