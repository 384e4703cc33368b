"""The invariant that a yes, or --force, covers only what was announced.

It judges what was done on a run's request, so it holds in every history: what a fault costs by itself is not counted.
`costs.costs_as_announced` measures all costs, and for that needs a history in which nothing else happens.
"""

from collections import Counter
from collections.abc import Iterator

from tests.sim.checks import announcements, runs
from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.record import JobStarted, KeySet, Record, WritesBegan
from tests.sim.record_agents import AgentBegan
from tests.sim.record_procedures import Ran, StoppedOnRequest


def yes_covers_all(record: Record) -> Seen:
    """No server is stopped, and no second primary is made, beyond the announcement on which the run rests."""
    for ran in runs.events(record, Ran):
        stops = [each for each in runs.stops(record, ran) if _could_know(record, ran, each)]
        stops = [each for each in stops if not any(_takes_up(record, each, later) for later in stops)]
        excesses = (*_excess_stops(record, ran, stops), *_second_primary(ran))
        yield from (f"{ran} {excess}. Announced: {announcements.quote(ran.announcement)}" for excess in excesses)
        yield HELD


def _could_know(record: Record, ran: Ran, stop: StoppedOnRequest) -> bool:
    """Patroni checks no premise. So it is not to blame for a change that came after the command had sent its request."""
    members = (each.before.members for each in ran.effects.values())
    if not any(stop.member in each and each[stop.member].runs_patroni for each in members):
        return True
    sent_at = max((each.sent_at for each in ran.requests if each.sent_at <= stop.at), default=ran.began)
    return not any(sent_at - _LAST_READING_AGE < each.at < stop.at for each in runs.events(record, KeySet))


def _takes_up(record: Record, first: StoppedOnRequest, later: StoppedOnRequest) -> bool:
    """Returns whether `later` begins a handover again that the end of the leader's agent has cut short after `first`.

    The request outlives the agent. The next one starts the primary, because only a running primary can check the candidate
    and send it the last WAL. That second stop is a cost of the fault.
    """

    def between(kind: type) -> list:
        return [each for each in runs.events(record, kind) if first.at < each.at <= later.at]

    return (
        first.member == first.primary == later.member
        and any(each.member == first.member for each in between(AgentBegan))
        and any((each.member, each.job) == (first.member, "Stop") for each in between(JobStarted))
        and all(each.holder == first.member for each in between(KeySet))
    )


def _excess_stops(record: Record, ran: Ran, stops: list[StoppedOnRequest]) -> Iterator[str]:
    if ran.procedure == "stop":
        early = (each for each in stops if each.primary not in (None, each.member))
        yield from (f"stops {each.member} at {each.at:.3f}, while {each.primary} accepts writes" for each in early)
        return
    for scope, effect in ran.effects.items():
        of_primary = [each for each in stops if each.primary == each.member and each.member in effect.before.members]
        of_primary = [each for each in of_primary if not _is_promoted_before_restore(record, ran, each)]
        if len(of_primary) > announcements.stops_primary(ran.announcement, scope):
            yield f"stops the primary {of_primary[-1].member} at {of_primary[-1].at:.3f}"
    counts = Counter(each.member for each in stops if not _has_taken_over_during_restore(record, ran, each))
    for name, count in counts.items():
        if count > announcements.stops(ran.announcement, ran, name):
            yield f"stops the server of {name} {count} times"


def _has_taken_over_during_restore(record: Record, ran: Ran, stop: StoppedOnRequest) -> bool:
    """A restore may take hours, and the handover to its data costs the same whoever has become the leader meanwhile."""
    if ran.procedure != "recover" or stop.member != stop.primary:
        return False
    # A run that finds the restore under way only follows it, so its first request is that for the handover.
    agreed_at, last = ran.answered_at or ran.began, ran.requests[-1].sent_at
    return any(each.holder == stop.member and agreed_at < each.at < last for each in runs.events(record, KeySet))


def _is_promoted_before_restore(record: Record, ran: Ran, stop: StoppedOnRequest) -> bool:
    """The stop of the member that is to be restored was announced. A promotion by hand does not make that the primary."""
    began = [each for each in runs.events(record, WritesBegan) if each.member == stop.member and each.at <= stop.at]
    return ran.procedure == "recover" and bool(began) and began[-1].how == "promoted by hand" and began[-1].at > ran.began


def _second_primary(ran: Ran) -> Iterator[str]:
    if ran.requests and announcements.has_step(ran.announcement, "remote primary has stopped"):
        for before, after, _ in ran.effects.values():
            if before.remote_accepts_writes and not after.is_standby_cluster:
                yield "promotes the cluster while the remote primary accepts writes"


_LAST_READING_AGE = 0.2
"""Seconds from a command's last reading to its request."""
COVERED = "a yes covers only what was announced"
INVARIANTS = (Invariant(COVERED, yes_covers_all),)
