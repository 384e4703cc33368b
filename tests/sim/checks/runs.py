"""What the invariants of commands share: what else happened during a run, and what its words and its announcement say."""

import re
from collections.abc import Iterator
from typing import TypeVar

from tests.sim import callers, modes
from tests.sim.record import ActBegan, HostTakenDown, Record, RequestSent, StartFailed
from tests.sim.record_procedures import Ran, Sight, SwitchedOff

E = TypeVar("E")
LINGERS = 40.0
"""For so many seconds after its end a fault or a request may still be felt."""
_PAUSE = r"Writes (will )?pause|Commits will wait|by a switchover|accepts no writes|Stop all"
_SERVERS_OF_CLUSTER = r"(?m)^sim\d*: ((?:\w+(?: \(the leader\))?(?:, |$))+)$"
"""The question for a fleet has such a line for each cluster."""


def events(record: Record, kind: type[E]) -> list[E]:
    return [event for event in record.events if isinstance(event, kind)]


# --- what else happened -------------------------------------------------------------------------------------------------


def faults(record: Record, since: float, until: float) -> list[ActBegan]:
    """Returns the faults that may be felt in that time, and the requests that came from no command."""
    own = (RequestSent, HostTakenDown, StartFailed)
    others = (act for act in events(record, ActBegan) if act.kind not in modes.OF_OPERATOR and not isinstance(act, own))
    return [act for act in others if act.at <= until and since < act.until + LINGERS]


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


# --- what a run says ----------------------------------------------------------------------------------------------------


def named(ran: Ran, sight: Sight) -> list[str]:
    """Returns the members that the command line is about, also by the address of their host."""
    if "--host" in ran.words and ran.procedure != "demote-cluster":
        number = int(ran.words[ran.words.index("--host") + 1].rpartition(".")[2])
        return list(sight.members)[number - 1 : number]
    words_after_others = zip(ran.words[1:], ran.words[2:], strict=False)
    return [word for before, word in words_after_others if word in sight.members and before != "--leader"]


def last_words(ran: Ran) -> str:
    return " ".join(ran.output.splitlines()[-3:])


def announces_pause(announced: str) -> bool:
    of_fleet = "In each cluster, writes pause" in announced
    return of_fleet or bool(re.search(_PAUSE, announced))


def announces_loss(announced: str) -> bool:
    return bool(re.search(r"WAL[^.]* (will|may) be lost|written after .* will be lost|are (lost|missing) here", announced))


def announces_new_leader(announced: str) -> bool:
    return bool(re.search(r"(will be|is) promoted|will hand over|(by|for) a switchover", announced))


def announced_stops(announced: str, name: str) -> int:
    """Returns how often the announcement says that this member's server stops."""
    stops = r"will be restarted|will be stopped|will hand over|of \w+ .* by a switchover|gets the data|stops and"
    listed = (each for line in re.findall(_SERVERS_OF_CLUSTER, announced) for each in re.findall(r"(?:^|, )(\w+)", line))
    return len(re.findall(rf"\b{name} ({stops})", announced)) + sum(each == name for each in listed)
