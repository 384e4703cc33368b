"""Invariants of the event history: each thing that happened is told once, and all that is told is true.

Every version of the history is judged, because an alert may quote any of them. The sentences are those of the real commands.
An event has the time of its member's clock, so a history in which a clock jumps is judged only by `each_event_once`.
"""

import re
from collections import Counter
from collections.abc import Iterator
from itertools import pairwise
from math import inf
from typing import NamedTuple

from pgctl.cli.commands.inspect import history as history_command
from pgctl.ha.replication.remote_primary import NAME as REMOTE
from pgctl.model.event_history import event_text, leader_change
from pgctl.model.event_history.events import LEADER_CHANGES, Event
from tests.sim.checks.invariant import HELD, PRIMARIES, Invariant, Seen
from tests.sim.faults import RESUMES
from tests.sim.modes import EMPTIED, SCHEDULED_RESTART, Mode
from tests.sim.record import ActBegan, JobStarted, KeySet, MachineFrozen, Record, WritesBegan, WritesEnded
from tests.sim.record_agents import ActWithoutEffect, HostLost, JobEnded, OpenedByHand, ServerKilled, TimelineTaken

EPOCH = 1_700_000_000.0
"""The calendar time at the world's instant 0."""
CLOSE = 0.5
"""Seconds by which a time or a downtime may be off."""
SLOWEST_START = 15.0
"""Seconds that a simulated server may take to start. With a shorter `primary_start_timeout` that is a fault of its own."""
PROMOTIONS = ("switchover", "failover", "promotion")
ROUTINE = frozenset({"switchover", "scheduled switchover", "restart", SCHEDULED_RESTART, "reboot", "reinitialize", "ttl"})
PLAIN_FAULTS = {
    "lose host": "host|crashed",
    "cut store": "DCS",
    "kill agent": "agent|was down|crashed",
    "crash server": "crashed",
}
"""A fault of the leader → what the history must name in the end, if nothing else has happened."""
STANDSTILLS = frozenset({"freeze agent", "freeze guards", "freeze machine"})
JOBS = {
    "start": ("StartPrimary", "StartStandby"),
    "restart": ("Restart",),
    "clone": ("Clone",),
    "rewind": ("Rewind",),
}


class Told(NamedTuple):
    """An event, its time in the world, and its sentences as `history --events` or the alert has them."""

    event: Event
    at: float
    text: str

    def __str__(self) -> str:
        return f'"{self.text}" ({self.event.what} at {self.at:.3f})'


def _of(record: Record, kind: type, member: str | None = None) -> list:
    return [each for each in record.events if isinstance(each, kind) and (member is None or each.member == member)]


def _clocks_agree(record: Record) -> bool:
    return all(act.kind != "jump clock" for act in _of(record, ActBegan))


def told(record: Record, *, in_the_end: bool = False) -> list[Told]:
    """Returns each different statement of the event history."""
    statements = {}
    for _, journal, _ in record.journals[-1 if in_the_end else 0 :] if _clocks_agree(record) else ():
        for event in journal.events:
            if event.what == "failover" or event not in statements:
                word = event_text.of_failover if event.what == "failover" else event_text.describe
                statements.setdefault(event, {})[word(journal, event)] = None
    return [
        Told(event, leader_change.time_of(event).timestamp() - EPOCH, text)
        for event, texts in statements.items()
        for text in texts
    ]


def summary(record: Record) -> list[dict]:
    """Returns the rows of `history --summary` in the end."""
    if not record.journals or not _clocks_agree(record):
        return []
    _, journal, history = record.journals[-1]
    return history_command._render_leader_changes(history, journal, None, None, summary=True).value


def _opening(record: Record, each: Told) -> WritesBegan | None:
    """Returns the beginning of writes that an event is about."""
    openings = [began for began in _of(record, WritesBegan, each.event.member) if began.at <= each.at + CLOSE]
    if each.event.what in PROMOTIONS and each.event.timeline:
        return next((began for began in openings if began.timeline == each.event.timeline), None)
    return min(openings, key=lambda began: abs(began.at - each.at), default=None)


def _promotions(record: Record) -> Iterator[tuple[Told, WritesBegan]]:
    for each in told(record):
        if each.event.what in PROMOTIONS and not each.event.failed and (opening := _opening(record, each)):
            yield each, opening


def _margin(record: Record, each: Told) -> float:
    """An agent that stands still during a job cannot know when in that time the job ended."""
    acts = (act for act in _of(record, ActBegan, each.event.member) if act.kind in STANDSTILLS)
    return CLOSE + sum(act.until - act.at for act in acts if act.at <= each.at <= act.until + 1 + CLOSE)


def _acts(record: Record) -> list[ActBegan]:
    void = {(each.at, each.kind) for each in _of(record, ActWithoutEffect)}
    return [act for act in _of(record, ActBegan) if (act.at, act.kind) not in void]


def _is_routine(record: Record) -> bool:
    """Returns whether there was only routine work, one piece at a time."""
    acts = _acts(record)
    apart = all(first.until + 20 < second.at for first, second in zip(acts, acts[1:], strict=False))
    return bool(acts) and apart and record.primary_start_timeout > SLOWEST_START and all(act.kind in ROUTINE for act in acts)


def _plain_fault(record: Record) -> ActBegan | None:
    """Returns the only act of the history, if that is a plain fault of a primary that was serving."""
    acts = _acts(record)
    if len(acts) != 1 or acts[0].kind not in PLAIN_FAULTS or record.primary_start_timeout <= SLOWEST_START:
        return None
    served = [at for at, _, member in record.acknowledged if member == acts[0].member and at <= acts[0].at]
    return acts[0] if served and served[0] + 5 < acts[0].at < served[-1] + CLOSE else None


def each_event_once(record: Record) -> Seen:
    """The journal tells of the leader there is, of each promotion once, and of nothing twice."""
    assert record.end is not None
    journal = record.end.event_history
    if journal.reported.leader != record.end.holder:
        yield f"the journal tells of {journal.reported.leader or 'nobody'}, the key is held by {record.end.holder}"
    leading = [event for event in journal.events if event.what in LEADER_CHANGES]
    if leading and record.end.holder not in {event.target or event.member for event in leading}:
        yield f"it tells of no change by which {record.end.holder} leads"
    opened = (event for event in leading if event.what in ("switchover", "failover", "promotion") and not event.failed)
    promoted = Counter(event.timeline for event in opened)
    yield HELD
    yield from (f"timeline {timeline} began {times} times" for timeline, times in promoted.items() if times > 1)
    # A server that was promoted, crashed and came back: that the job failed is told, and that there is a new timeline.
    same = Counter((event.member, event.at, event.what, event.timeline, bool(event.failed)) for event in journal.events)
    yield from (f"{name} {what} at {at} is told {times} times" for (name, at, what, *_), times in same.items() if times > 1)


def events_happened(record: Record) -> Seen:
    """What an event or a row of the summary tells has happened, and at that time unless it says otherwise."""
    for each in told(record):
        event = each.event
        if event.failed:
            continue
        if event.what in PROMOTIONS:
            opening = _opening(record, each)
            times = [] if opening is None else [opening.at]
        elif event.what == "demotion":
            times = [ended.at for ended in _of(record, WritesEnded, event.member)]
            times += [
                job.at for job in _of(record, JobStarted, event.member) if job.job == "Stop" and not _wrote(record, job)
            ]
            times += _stops_of_crashed_primary(record, event.member) if event.rule == "shutdown" else []
        elif event.what == "lead" and _is_routine(record):
            times = [key.at for key in _of(record, KeySet) if key.holder == event.member]
        elif event.what in JOBS:
            times = [
                job.at for job in _of(record, JobEnded, event.member) if job.ok and _is_told_as(record, job, event.what)
            ]
        else:
            continue
        if "noticed" in each.text:
            times = [max(at, each.at) for at in times]
        off = min((abs(at - each.at) for at in times), default=inf)
        yield HELD if off <= _margin(record, each) else f"{each} is {off:.1f} s from anything like it"
    if Mode.STANDBY not in record.modes:
        opened = {began.timeline for began in _of(record, WritesBegan)}
        # A recovery to a target begins a timeline too. Only the events say so, and an emptied DCS has lost them.
        has_lost_events = any(act.kind == EMPTIED for act in _of(record, ActBegan))
        # A timeline that another cluster has opened is an ancestor of this one's, if its follower was promoted.
        writers = _of(record, WritesBegan)
        inherited = {
            taken.timeline
            for taken in _of(record, TimelineTaken)
            if any(each.member == taken.follower and each.at > taken.at for each in writers)
        }
        unexplained = inherited.union(record.recovery_timelines if has_lost_events else ())
        for row in summary(record):
            is_true = row.get("timeline") in opened or (row.get("timeline") in unexplained and not row["at"])
            yield HELD if is_true else f"the summary has a timeline that never served: {row}"


def _is_told_as(record: Record, job: JobEnded, what: str) -> bool:
    """In maintenance mode a server that is down is started by a request for a restart."""
    if (what, job.job) == ("start", "Restart"):
        return [each for each in _of(record, JobStarted, job.member) if each.at < job.at][-1].paused
    return job.job in JOBS[what]


def _wrote(record: Record, job: JobStarted) -> bool:
    """Returns whether the job's server accepted writes when it began."""
    changes = (each for each in _of(record, WritesBegan | WritesEnded, job.member) if each.at <= job.at)
    return isinstance(max(changes, key=lambda each: each.at, default=None), WritesBegan)


def _stops_of_crashed_primary(record: Record, name: str) -> Iterator[float]:
    """Yields the ends of the stops during a crash recovery. An agent that shuts down records no start of that job."""
    for job in _of(record, JobEnded, name):
        changes = (each for each in _of(record, WritesBegan | WritesEnded, name) if each.at <= job.at)
        last = max(changes, key=lambda each: each.at, default=None)
        if job.job == "Stop" and isinstance(last, WritesEnded) and last.how == "started over":
            yield job.at


def causes_are_true(record: Record) -> Seen:
    """A cause that is not worded as a guess has befallen the former leader since it last acquired the leader lock."""
    for each, opening in _promotions(record):
        former = each.event.source
        led = [key.at for key in _of(record, KeySet) if key.holder == former and key.at < opening.at]
        if not former or former == opening.member:
            continue
        if not led:
            yield f"{each}, but {former} was never the leader"
            continue
        # A server that a person opens begins no time as the leader, so the stop before that stays the cause.
        by_hand = [opened for opened in _of(record, OpenedByHand, former) if opened.at > led[-1]]
        stints = _of(record, WritesBegan, former)
        stints = [began for began in stints if not any(opened.at <= began.at <= opened.noticed_at for opened in by_hand)]
        since = max((began.at for began in stints if began.at < opening.at), default=led[0])
        ends = [end.how for end in _of(record, WritesEnded, former) if since <= end.at <= opening.at + CLOSE]
        stop_jobs = (job for job in _of(record, JobStarted, former) if job.job == "Stop")
        stops = [stop for stop in (*stop_jobs, *_of(record, ServerKilled, former)) if since <= stop.at <= opening.at]
        claims = {
            rf"\b{former}('s host)? was lost": any(since <= lost.at <= opening.at for lost in _of(record, HostLost, former)),
            rf"server on {former} was stopped": bool(stops or set(ends) - {"lost"}),
            "crashed": bool(ends) or not _of(record, WritesBegan, former) or since < led[-1],
            "could not (reach|renew)": not _is_routine(record),
        }
        for claim, is_true in claims.items():
            yield HELD if is_true or not re.search(claim, each.text) else f"{each}, but its writes ended so: {ends}"


def _is_last_moment(record: Record, at: float, opening: WritesBegan) -> bool:
    """Returns whether a machine resumed at that time, after it had lost its lock, and its fence had not yet run.

    Commits in that moment do not end the outage.
    """
    resumes = any(not each.frozen and at <= each.at <= at + 2 * RESUMES for each in _of(record, MachineFrozen))
    holders = [each.holder for each in _of(record, KeySet) if each.at <= at]
    return resumes and holders[-1] in (None, opening.member)


def _first_visible_commit(record: Record, opening: WritesBegan) -> float:
    """Returns when commits began to work, without the times in which a standby came and went between two probes."""
    commits = [at for at, _, member in record.acknowledged if member == opening.member and at >= opening.at]
    # The agent begins to measure when it has seen its job end. The cycle of the first probe may have begun before that.
    probes = [at for at, member in record.probes if member == opening.member and at >= opening.at][1:]
    since = min(commits, default=inf)
    for last, following in pairwise((*commits, inf)):
        if following - last > CLOSE:
            if any(since <= at <= last for at in probes) or not any(at > last for at in probes):
                break
            since = following
    return since


def _left_remote_at(record: Record, opening: WritesBegan) -> float:
    """Returns when the promotion began, if a remote primary that nobody had stopped wrote on meanwhile. Else infinity."""
    jobs = (job.at for job in _of(record, JobStarted, opening.member) if job.job == "Promote" and job.at < opening.at)
    began = max(jobs, default=inf)
    return began if any(member == REMOTE and began < at < opening.at for at, _, member in record.acknowledged) else inf


def downtimes_are_true(record: Record) -> Seen:
    """The lower bound is no more than the gap between two acknowledged commits.

    The upper bound covers the time without a primary. Where nothing else held up commits, it covers that whole gap.
    """
    alone = _is_routine(record) or _plain_fault(record) is not None
    for each in told(record):
        if each.event.refused is None or (opening := _opening(record, each)) is None:
            continue
        kept = set(opening.log)
        parties = (each.event.source, opening.member)
        ours = (at for at, one, member in record.acknowledged if member in parties or one in kept)  # a pause fences nobody
        last = max((at for at in ours if at < opening.at and not _is_last_moment(record, at, opening)), default=-inf)
        first = min(
            (at for at, _, member in record.acknowledged if at >= opening.at and member == opening.member), default=inf
        )
        before = [change for change in _of(record, WritesBegan | WritesEnded) if change.at < opening.at]
        closed = opening.at - before[-1].at if before and isinstance(before[-1], WritesEnded) else 0.0
        shortest = first - last if alone else min(closed, first - last)
        least, most = each.event.refused
        margin = _margin(record, each)
        last_seen = min(last, _left_remote_at(record, opening))
        seen_first = first if each.event.waited is None else _first_visible_commit(record, opening)
        is_true = least <= seen_first - last_seen + margin and (most is None or most >= shortest - margin)
        yield (
            HELD
            if is_true
            else f"{each}, but no primary ran for {closed:.1f} s, and none committed for {first - last:.1f} s"
        )


def losses_are_true(record: Record) -> Seen:
    """What a promotion is said to have lost is what its former leader wrote, and the new primary lacks."""
    for each, opening in _promotions(record):
        former = each.event.source
        stints = [began for began in _of(record, WritesBegan) if began.at < opening.at]
        if not stints:
            continue
        kept = set(opening.log)
        own = {one for at, one, member in record.acknowledged if member == former and stints[-1].at <= at <= opening.at}
        acknowledged = len(own - kept)
        until = min((began.at for began in _of(record, WritesBegan, former) if began.at > opening.at), default=inf)
        written = {one for one, (at, member) in record.commits.items() if at < (until if member == former else opening.at)}
        cell = leader_change.show_loss(each.event)
        counted = re.search(r"lost ([\d,]+) transaction", each.text)
        if re.search("^nothing|only uncommitted|synchronous commits kept", cell):
            yield f"{each} lost {cell}, but {acknowledged} acknowledged commits are gone" if acknowledged else HELD
        if counted:
            is_true = acknowledged <= int(counted[1].replace(",", "")) <= len(written - kept)
            yield HELD if is_true else f"{each}, but it lost {acknowledged} to {len(written - kept)}"


def plain_fault_is_explained(record: Record) -> Seen:
    """Vagueness does not pass: after one plain fault, the event that ends the outage has its cause and both bounds."""
    fault = _plain_fault(record)
    opening = next((began for began in reversed(_of(record, WritesBegan)) if fault and began.at > fault.at), None)
    if fault is None or opening is None or not record.journals:
        return
    since = [each for each in told(record, in_the_end=True) if fault.at <= each.at <= opening.at + CLOSE]
    ending = next((each for each in since if each.event.refused and _opening(record, each) == opening), None)
    # A clean stop leaves no sign of the last commit, and no agent has seen this one.
    unwatched = fault.kind == "kill agent" and opening.member == fault.member
    if ending is None or (ending.event.refused.max_s is None and not unwatched):
        yield f"no event has the downtime after {fault.kind}: {ending}"
        return
    text = ending.text if ending.event.what == "failover" else " ".join(each.text for each in since)
    yield HELD if re.search(PLAIN_FAULTS[fault.kind], text) else f'"{text}" does not explain {fault.kind}'


def routine_is_quiet(record: Record) -> Seen:
    """Routine work leaves no failure, no loss and no failover, and each change of leader is a switchover in the summary."""
    if not _is_routine(record) or not record.journals:
        return
    for each in told(record):
        alarming = (
            each.event.failed or each.event.what == "failover" or re.search("crashed|lost|not known (?!who)", each.text)
        )
        yield f"routine work left {each}" if alarming else HELD
    holders = [key.holder for key in _of(record, KeySet) if key.holder]
    moves = [("switchover", old, new, "nothing") for old, new in zip(holders, holders[1:], strict=False) if old != new]
    rows = [(row["what"], row.get("from"), row.get("to"), row["lost"]) for row in summary(record)]
    yield HELD if rows == moves else f"the summary has {rows} for {moves}"


INVARIANTS = (
    Invariant("journal tells each event once", each_event_once, end=True),
    Invariant("events happened as told", events_happened),
    Invariant("told causes are true", causes_are_true),
    Invariant("told downtimes are true", downtimes_are_true),
    Invariant("told losses are true", losses_are_true),
    Invariant("a plain fault is explained", plain_fault_is_explained, modes=PRIMARIES),
    Invariant("routine work is quiet", routine_is_quiet),
)
