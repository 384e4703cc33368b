"""What the invariants of commands share: what else happened during a run, and what it has said and done."""

from collections.abc import Iterator
from typing import TypeVar

from tests.sim import callers, modes
from tests.sim.checks.journal import SLOWEST_START
from tests.sim.record import ActBegan, HostTakenDown, LastingFault, Record, RequestSent, StartFailed
from tests.sim.record_agents import AgentBegan
from tests.sim.record_procedures import Ran, Sight, StoppedOnRequest, SwitchedOff

E = TypeVar("E")
LINGERS = 40.0
"""For so many seconds after its end a fault or a request may still be felt."""


def events(record: Record, kind: type[E]) -> list[E]:
    return [event for event in record.events if isinstance(event, kind)]


# --- what else happened -------------------------------------------------------------------------------------------------


def faults(record: Record, since: float, until: float, lingers: float = LINGERS) -> list[ActBegan]:
    """Returns the passing faults that may be felt in that time, and the requests that came from no command."""
    own = (RequestSent, HostTakenDown, StartFailed, LastingFault)
    others = (act for act in events(record, ActBegan) if act.kind not in modes.OF_OPERATOR and not isinstance(act, own))
    return [act for act in others if act.at <= until and since < act.until + lingers]


def work(record: Record, since: float, until: float) -> Iterator[Ran | SwitchedOff]:
    """Yields the operators' work that may be felt in that time."""
    for each in (*events(record, Ran), *events(record, SwitchedOff)):
        if each.began < until and since < _felt_until(record, each):
            yield each


def _felt_until(record: Record, done: Ran | SwitchedOff) -> float:
    """What a run has requested outlives it, unless it has seen the end of that."""
    if isinstance(done, SwitchedOff) or not done.requests:
        return done.at
    if done.waits and done.code in (0, 1) and not is_troubled(done):
        return done.at
    due = (each.until for each in events(record, RequestSent) if done.began <= each.at <= done.at)
    return max((done.at, *due)) + LINGERS


def others(record: Record, own: Ran | SwitchedOff) -> list[Ran | SwitchedOff]:
    return [each for each in work(record, own.began, own.at) if each is not own]


def is_undisturbed(record: Record, ran: Ran) -> bool:
    """Returns whether nothing else happened meanwhile. Runs of the same line of cron may overlap, as the manual says."""
    is_for_cron = " ".join(ran.words) in modes.FOR_CRON
    are_alike = all(isinstance(each, Ran) and is_for_cron and each.words == ran.words for each in others(record, ran))
    return are_alike and not faults(record, ran.began, ran.at)


def is_troubled(ran: Ran) -> bool:
    """Returns whether a trouble of the caller may have changed the run's course. Output may fail once a change has begun."""
    has_begun = any(each.sent_at <= ran.troubled_at for each in ran.requests)
    return bool(ran.trouble) and not (ran.trouble in callers.OF_OUTPUT and has_begun)


def follows_boot(record: Record, ran: Ran) -> bool:
    """Returns whether a member has just booted. It may have yet to report, or to wait out a promise."""
    ttl = max(each.before.ttl for each in ran.effects.values())
    if "just booted" in ran.output:
        return any(ran.began - ttl - 1 < each.at <= ran.began for each in events(record, AgentBegan))
    return any(each.procedure == "reboot" and ran.began - ttl < each.at <= ran.began for each in events(record, Ran))


def has_awaited_refused_stream(record: Record, ran: Ran) -> bool:
    """Returns whether `start` has named a standby that can never stream. A stopped cluster does not show that beforehand."""
    refused = (fault.member for fault in events(record, LastingFault) if fault.kind == modes.REFUSE_STREAM)
    return ran.procedure == "start" and any(f"result: {name} does not stream" in ran.output for name in refused)


def has_met_bad_start(record: Record, ran: Ran) -> bool:
    """Returns whether a server may have failed to start, or was too slow at it. Only the attempt shows either."""
    is_too_slow = "still starting" in ran.output and record.primary_start_timeout <= SLOWEST_START
    return is_too_slow or any(each.before.has_unusable_value for each in ran.effects.values())


def has_replayed_remote_wal(ran: Ran, name: str) -> bool:
    """Returns whether the archive has made a standby diverge, because its cluster was promoted against the warning."""
    before, _, cost = ran.effect_on(name)
    return ran.procedure == "promote-cluster" and before.remote_accepts_writes and name in cost.diverged


# --- what a run says and does -------------------------------------------------------------------------------------------


def named(ran: Ran, sight: Sight) -> list[str]:
    """Returns the members of that cluster that the command line is about."""
    return [name for name in ran.named if name in sight.members]


def stops(record: Record, ran: Ran) -> list[StoppedOnRequest]:
    return [each for each in events(record, StoppedOnRequest) if each.sender == ran.label]


def last_words(ran: Ran) -> str:
    return " ".join(ran.output.splitlines()[-3:])
