"""The invariant that a yes covers only what was announced.

It judges what was done on a run's request, so it holds in every history: what a fault costs by itself is not counted.
`procedures.costs_as_announced` measures all costs, and for that needs a history in which nothing else happens.
"""

from collections.abc import Iterator

from tests.sim.checks import runs
from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.record import KeySet, Record
from tests.sim.record_procedures import Ran, StoppedOnRequest


def yes_covers_all(record: Record) -> Seen:
    """No server is stopped, and no second primary is made, beyond the announcement to which the operator said yes."""
    for ran in runs.events(record, Ran):
        if not ran.announcement.strip() and ran.procedure != "start":  # which asks nothing, because it stops nothing
            continue
        stops = [each for each in runs.events(record, StoppedOnRequest) if each.sender == ran.label]
        excesses = (*_excess_stops(ran, [each for each in stops if _could_know(record, ran, each)]), *_second_primary(ran))
        yield from (f"{ran} {excess}, after a yes to: {ran.announcement}" for excess in excesses)
        yield HELD


def _could_know(record: Record, ran: Ran, stop: StoppedOnRequest) -> bool:
    """Patroni checks no premise. So it is not to blame for a change that came after the command had sent its request."""
    members = (each.before.members for each in ran.effects.values())
    if not any(stop.member in each and each[stop.member].runs_patroni for each in members):
        return True
    sent_at = max((each.sent_at for each in ran.requests if each.sent_at <= stop.at), default=ran.began)
    return not any(sent_at - _LAST_READING_AGE < each.at < stop.at for each in runs.events(record, KeySet))


def _excess_stops(ran: Ran, stops: list[StoppedOnRequest]) -> Iterator[str]:
    if ran.procedure == "stop":
        early = (each for each in stops if each.primary not in (None, each.member))
        yield from (f"stops {each.member} at {each.at:.3f}, while {each.primary} accepts writes" for each in early)
        return
    of_primary = [each for each in stops if each.primary == each.member]
    is_for_any_leader = ran.procedure in ("drain", "recover")  # their cost is the same, whoever leads by then
    if len(of_primary) > runs.announces_pause(ran.announcement) * len(ran.effects):
        yield f"stops the primary {of_primary[-1].member} at {of_primary[-1].at:.3f}"
    for name in sorted({each.member for each in stops if not (is_for_any_leader and each in of_primary)}):
        if (count := sum(each.member == name for each in stops)) > runs.announced_stops(ran.announcement, name):
            yield f"stops the server of {name} {count} times"


def _second_primary(ran: Ran) -> Iterator[str]:
    if ran.procedure == "promote-cluster" and "remote primary has stopped" in ran.announcement:
        for before, after, _, _ in ran.effects.values():
            if before.remote_accepts_writes and not after.is_standby_cluster:
                yield "promotes the cluster while the remote primary accepts writes"


_LAST_READING_AGE = 0.2
"""Seconds from a command's last reading to its request."""
COVERED = "a yes covers only what was announced"
INVARIANTS = (Invariant(COVERED, yes_covers_all),)
