"""The invariants of how a command ends, whatever befalls its caller. That of status 0 is `procedures.success_is_true`."""

import re
from collections.abc import Iterator

from tests.sim import callers
from tests.sim.checks import announcements, runs
from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.record import Record
from tests.sim.record_procedures import Ran, RequestAccepted, Sight, StoppedOnRequest

ENDS_WITHIN = 2.0
"""Seconds from a deadline or a signal to the end of the command. Its last reading may take one."""
_OPEN_CHANGES = r"(?m)^requested, and (?:may still happen|may still be under way): (.*)"
_SCHEDULED = r'(?m)^scheduled: |(is |"|: |\t)scheduled'
LOSS_NOTICED_WITHIN = 120.0
"""For so many seconds a command may wait for an answer while no agent has a job."""
_NOTHING_CHANGED = r"(?m)^error: .*nothing was changed"


def _consequences(record: Record, ran: Ran) -> Iterator[tuple[float, str, str]]:
    """Yields when a request of the run took effect, on which member, and how."""
    for accepted in runs.events(record, RequestAccepted):
        if accepted.sender == ran.label:
            request = accepted.request
            yield accepted.arrived_at, request.recipient, f"{request.recipient} accepts {request.what}"
    for stop in runs.events(record, StoppedOnRequest):
        if stop.sender == ran.label:
            yield stop.at, stop.member, f"{stop.member} stops its server"


def failure_names_the_rest(record: Record) -> Seen:
    """After status 1, 2 or 4 nothing happens that the command has not named. "Nothing was changed" is true after any."""
    for ran in runs.events(record, Ran):
        if not ran.code:
            continue
        denies_all = re.search(_NOTHING_CHANGED, ran.output)
        for at, member, what in _consequences(record, ran):
            if denies_all or (ran.code != 3 and at > ran.at and not _names(ran, member)):
                yield f"{ran} exits with {ran.code}, and at {at:.3f} {what}: {runs.last_words(ran)}"
        yield HELD


def _names(ran: Ran, member: str) -> bool:
    """Returns whether the command has said that something may still happen to that member, or to the whole cluster."""
    if "--scheduled" in ran.words and re.search(f"{_SCHEDULED}|^The server on {member} will restart at", ran.output):
        return True
    open_changes = " ".join(re.findall(_OPEN_CHANGES, ran.output))
    if ran.procedure in ("restart", "reinit") and "switchover" not in open_changes:
        return bool(re.search(rf"\b{member}\b", open_changes))
    return bool(open_changes)


def ends_in_time(record: Record) -> Seen:
    """No request that can change something leaves after the deadline or a signal, and the command ends soon after either."""
    for ran in runs.events(record, Ran):
        if ran.trouble not in (callers.DEADLINE, *callers.SIGNALS):
            continue
        for request in ran.requests:
            if request.sent_at > ran.troubled_at:
                yield f"{ran} sends {request.what} to {request.recipient} at {request.sent_at:.3f}"
        yield f"{ran} ends too late: {runs.last_words(ran)}" if ran.at > ran.troubled_at + ENDS_WITHIN else HELD


def lost_request_is_noticed(record: Record) -> Seen:
    """A run whose request or answer is lost does not wait out the time that the work itself might have taken."""
    for ran in runs.events(record, Ran):
        if ran.trouble in (callers.REQUEST_LOST, callers.ANSWER_LOST) and runs.is_undisturbed(record, ran):
            is_late = ran.idle > LOSS_NOTICED_WITHIN
            yield f"{ran} waits for {ran.idle:.0f} s with nothing done: {runs.last_words(ran)}" if is_late else HELD


def unknown_is_unknown(record: Record) -> Seen:
    """Status 3 needs a request that has left, and something that has kept the command from seeing its result."""
    for ran in runs.events(record, Ran):
        if ran.code != 3:
            continue
        is_plain = runs.is_undisturbed(record, ran) and all(_is_plain(each.before) for each in ran.effects.values())
        if not ran.requests and not _follows_earlier_request(record, ran):
            yield f"{ran} exits with 3, and has requested nothing: {runs.last_words(ran)}"
        elif is_plain and not runs.is_troubled(ran) and not runs.has_awaited_refused_stream(record, ran):
            yield f"{ran} exits with 3, although nothing was in its way: {runs.last_words(ran)}"
        else:
            yield HELD


def _follows_earlier_request(record: Record, ran: Ran) -> bool:
    """Returns whether `recover` has only waited for what an earlier run of the same words has requested."""
    earlier = (each for each in runs.events(record, Ran) if each.words == ran.words and each.began < ran.began)
    return ran.procedure == "recover" and any(each.requests for each in earlier)


def _is_plain(sight: Sight) -> bool:
    return sight.is_steady and not sight.has_unusable_value


def advice_is_safe(record: Record) -> Seen:
    """With the commands that it names after status 3, a run interrupts writes only once, and loses nothing unannounced."""
    for ran in runs.events(record, Ran):
        advised = [each for each in runs.events(record, Ran) if each.advised_by == ran.label and each is not ran]
        if ran.code != 3 or not advised:
            continue
        senders = {each.label for each in (ran, *advised)}
        stops = (each for each in runs.events(record, StoppedOnRequest) if each.sender in senders)
        interruptions = sum(each.primary == each.member for each in stops)
        lost = sum(effect.cost.lost_commits for each in advised for effect in each.effects.values())
        is_alone = not runs.faults(record, ran.began, advised[-1].at)
        if is_alone and interruptions > len(ran.effects):
            yield f"{ran} advises {advised[0]}, and the primary is stopped {interruptions} times"
        elif is_alone and lost and announcements.lost_bytes(ran.announcement) == 0:
            yield f"{ran} advises {advised[0]}, and {lost} commits are lost"
        else:
            yield HELD


NAMED = "a failed command names what may follow"
IN_TIME = "a command heeds its deadline"
LOSS_NOTICED = "a lost request is noticed"
UNKNOWN = "exit code 3 is true"
SAFE_ADVICE = "advice after exit code 3 is safe"
INVARIANTS = (
    Invariant(NAMED, failure_names_the_rest),
    Invariant(IN_TIME, ends_in_time),
    Invariant(LOSS_NOTICED, lost_request_is_noticed),
    Invariant(UNKNOWN, unknown_is_unknown),
    Invariant(SAFE_ADVICE, advice_is_safe),
)
