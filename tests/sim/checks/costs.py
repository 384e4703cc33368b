"""The invariant that a command costs no more than its announcement says, whether or not anybody was asked.

It measures all that a steady cluster suffers until a run's work is done, so no fault may come or go meanwhile. A lasting
fault is no such thing: the command has met it before it announced anything. Runs that overlap are judged together.
"""

from collections.abc import Iterator
from dataclasses import replace

from pgctl.model.server.server_state import Phase
from tests.sim import changes_model, modes
from tests.sim.checks import announcements, runs
from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.postgres_model import RECORD
from tests.sim.record import HostTakenDown, JobStarted, Record
from tests.sim.record_agents import JobEnded
from tests.sim.record_procedures import Aftermath, ChangeTried, Effect, Ran, StoppedOnRequest

UNNOTICED_GAP = 2.0
"""Commits may wait for so many seconds while another standby becomes synchronous."""
PAUSE_MARGIN = 5.0
"""A pause may be so many seconds longer than announced. For more, pgctl itself would ask a second time."""
NEEDLESS_DOWNTIME = 4.0
"""The agents may take so many seconds between a planned stop of the primary and the promotion or start that ends it."""


def _with_aftermaths(record: Record) -> list[Ran]:
    """Returns the runs, each of which lasts from its last yes until its work is done."""
    aftermaths = {each.sender: each for each in runs.events(record, Aftermath)}
    ends = ((ran, aftermaths.get(ran.label, ran)) for ran in runs.events(record, Ran))
    return [replace(ran, began=max(ran.began, ran.answered_at), at=end.at, effects=end.effects) for ran, end in ends]


def _measurements(record: Record) -> Iterator[tuple[str, list[Ran]]]:
    """Yields each cluster that has suffered only from commands during a run, with that run and then the others."""
    all_runs = _with_aftermaths(record)
    for ran in all_runs:
        absences = [each for each in runs.events(record, HostTakenDown) if ran.began <= each.at < ran.at]
        senders = {each.sender for each in runs.events(record, StoppedOnRequest) if ran.began < each.at < ran.at}
        others = [each for each in all_runs if each is not ran and (each.label in senders or _is_at_work(each, ran))]
        for scope, (before, _, _) in ran.effects.items():
            has_fault = runs.faults(record, ran.began, ran.at, before.ttl) or len(absences) > (ran.procedure == "reboot")
            if before.is_steady and not has_fault and not _has_met_announced_limit(record, ran, before.leader):
                yield scope, [ran, *(each for each in others if scope in each.effects)]


def _has_met_announced_limit(record: Record, ran: Ran, leader: str | None) -> bool:
    """Returns whether the primary was not up in time, and the announcement had named that condition."""
    ends = ((each.member, each.job, each.ok) for each in runs.events(record, JobEnded) if ran.began < each.at <= ran.at)
    return (leader, "Restart", False) in ends and announcements.has_step(ran.announcement, "if it is up in time")


def _is_at_work(other: Ran, during: Ran) -> bool:
    return bool(other.requests) and other.requests[0].sent_at < during.at and during.began < other.at


def judged_runs(record: Record) -> set[str]:
    """Returns the labels of the runs that a measurement covers from their beginning to their end."""
    covered = (each for _, (first, *others) in _measurements(record) for each in (first, *others) if _spans(first, each))
    return {each.label for each in covered}


def _spans(one: Ran, other: Ran) -> bool:
    return one.began <= other.began and other.at <= one.at


def costs_as_announced(record: Record) -> Seen:
    """A procedure stops no server, pauses writes no longer and loses no more commits than it has announced."""
    for scope, together in _measurements(record):
        ran = together[0]
        excesses = list(_needless_downtime(together, scope))
        if ran.procedure != "reboot":  # which is no command of ours
            excesses += (*_losses(together, scope), *_pauses(record, together, scope), *_starts(record, together, scope))
        yield from (f"{ran} in {scope}: {each}. Announced: {announcements.quote(ran.announcement)}" for each in excesses)
        yield HELD


def _total(record: Record, together: list[Ran], amounts: list[float]) -> float:
    """Returns what the runs may cost in all. Those of one line of cron may overlap at no cost, as the manual says.

    That does not hold if somebody has changed a parameter again, so that a server's second start had a new value.
    """
    lines = {" ".join(each.words) for each in together}
    tries = (each for each in runs.events(record, ChangeTried) if together[0].began < each.at < together[0].at)
    starts = {(each.member, each.at) for each in tries if each.works}
    was_changed_again = len(starts) > len({member for member, _ in starts})
    return max(amounts) if len(lines) == 1 and lines <= {*modes.FOR_CRON} and not was_changed_again else sum(amounts)


def _needless_downtime(together: list[Ran], scope: str) -> Iterator[str]:
    before, _, cost = together[0].effects[scope]
    ends_writes = any(each.procedure in ("stop", "demote-cluster") for each in together) or before.is_standby_cluster
    is_second_fault = together[0].procedure == "reboot" and not before.is_sound
    could_serve = before.serves and before.candidates and not before.has_unusable_value and not is_second_fault
    if cost.needless_downtime > NEEDLESS_DOWNTIME and could_serve and not ends_writes:
        yield f"no server accepted writes for {cost.needless_downtime:.1f} s in which none was stopped, started or promoted"


def _losses(together: list[Ran], scope: str) -> Iterator[str]:
    cost = together[0].effects[scope].cost
    if cost.lost_commits * RECORD > sum(announcements.lost_bytes(each.announcement) for each in together):
        yield f"{cost.lost_commits} commits of {RECORD} bytes were lost"
    if cost.destroyed_commits and all(announcements.has_step(each.announcement, "data is kept") for each in together):
        yield f"{cost.destroyed_commits} commits are kept nowhere"


def _pauses(record: Record, together: list[Ran], scope: str) -> Iterator[str]:
    before, after, cost = together[0].effects[scope]
    announced = [each.announcement for each in together]
    if cost.interruptions > _total(record, together, [announcements.stops_primary(each, scope) for each in announced]):
        yield f"writes were interrupted {cost.interruptions} times"
    pause = _total(record, together, [announcements.longest_pause(each, scope) for each in announced])
    allowed = pause + PAUSE_MARGIN + cost.slow_by_chance if pause else UNNOTICED_GAP
    tries = (each for each in runs.events(record, ChangeTried) if together[0].began < each.at < together[0].at)
    has_failed_to_start = any(each.is_leader and not each.works for each in tries)  # `primary_is_not_first` judges that
    if cost.longest_gap > allowed and before.serves and not before.is_standby_cluster and not has_failed_to_start:
        yield f"commits waited for {cost.longest_gap:.1f} s"
    has_moved = before.leader and after.leader not in (before.leader, None)
    if has_moved and not any(announcements.may_lead(each, scope, after.leader) for each in announced):
        yield f"the leader lock went from {before.leader} to {after.leader}"


def _starts(record: Record, together: list[Ran], scope: str) -> Iterator[str]:
    if any(each.procedure == "demote-cluster" for each in together):  # "servers are rewound where they must be"
        return
    effect = together[0].effects[scope]
    for name, member in effect.before.members.items():
        announced = [announcements.stops(each.announcement, each, name) + _must_follow(each, name) for each in together]
        allowed = sum(announced) if _restarts_for_each_request(effect, name) else _total(record, together, announced)
        starts = effect.after.members[name].starts - member.starts
        if starts > allowed + (member.phase is Phase.DOWN) + _was_repair_put_off(record, together[0], scope, name):
            yield f"the server of {name} was started {starts} times"


def _was_repair_put_off(record: Record, ran: Ran, scope: str, name: str) -> bool:
    """Returns whether the member was rewound after the election that only maintenance mode had kept from happening."""
    before = ran.effects[scope].before
    jobs = (each.job for each in runs.events(record, JobStarted) if each.member == name and ran.began < each.at < ran.at)
    return ran.procedure in ("resume", "start") and before.is_paused and before.leader is None and "Rewind" in jobs


def _must_follow(ran: Ran, name: str) -> bool:
    """Returns whether the member has to be rewound, as the operator was told."""
    is_announced = announcements.has_step(ran.announcement, f"All others follow it|WAL that (?!{name} )\\w+ lacks must")
    return is_announced or runs.has_replayed_remote_wal(ran, name)


def _restarts_for_each_request(effect: Effect, name: str) -> bool:
    """Returns whether that is a standby of Patroni, whose restart stays pending until its primary has a lowered limit.

    If it does not name the limit, each run restarts it before the primary too, even one that then applies the limit.
    """
    member = effect.after.members[name]
    pending = (*(effect.before.members[name].pending if member.hides_what_is_pending else ()), *member.pending)
    awaits_limit = any(each.startswith(changes_model.LIMIT) for each in pending)
    return member.runs_patroni and name != effect.before.leader and awaits_limit


COSTS = "a procedure costs what it announced"
INVARIANTS = (Invariant(COSTS, costs_as_announced),)
