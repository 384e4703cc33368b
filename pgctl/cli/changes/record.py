"""Defines the record of what a command has announced and requested, and of what became of it. Pure.

A *change* is what a user would name, such as the restart of db2. It takes one request or several.
"""

from collections.abc import Iterator, Set
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING, NamedTuple

from pgctl.model.overview.announcement import Announcement

if TYPE_CHECKING:
    from pgctl.rest.calls import CallResult


class Outcome(StrEnum):
    """What is known of a request, or of a change. The values appear in the output."""

    DONE = "done"
    ALREADY = "already so"
    STARTED = "started"
    """It has begun, and its end is not waited for."""
    SCHEDULED = "scheduled"
    REFUSED = "refused"
    FAILED = "failed"
    UNREACHABLE = "unreachable"
    UNFINISHED = "unfinished"
    """It has further steps, which nobody takes once the command has ended."""
    UNDER_WAY = "under way"
    """It was accepted, and its end was not seen."""
    UNKNOWN = "outcome unknown"
    SKIPPED = "not tried"


SUCCESSFUL = frozenset({Outcome.DONE, Outcome.ALREADY, Outcome.STARTED, Outcome.SCHEDULED})
FAILURES = frozenset({Outcome.REFUSED, Outcome.FAILED, Outcome.UNREACHABLE})
OPEN = frozenset({Outcome.UNDER_WAY, Outcome.UNKNOWN})
"""After these, something may happen although the command has ended."""
WITH_EFFECT = frozenset({Outcome.DONE, Outcome.STARTED, Outcome.SCHEDULED, Outcome.UNFINISHED, *OPEN})
"""These have changed something, or still may."""
_NOT_SENT = frozenset({Outcome.SKIPPED, Outcome.UNREACHABLE})


def has_changed(outcomes: Set[Outcome]) -> bool | None:
    """Returns whether changes with these outcomes have changed anything, or None if that is unknown.

    A request that has failed may have left traces, such as a stopped server.
    """
    if outcomes & (WITH_EFFECT - {Outcome.UNKNOWN}):
        return True
    return None if outcomes & {Outcome.UNKNOWN, Outcome.FAILED} else False


def outcome_of(answer: "CallResult") -> Outcome:
    """Returns what an agent's answer, or the lack of one, says about the request."""
    if answer.leaves_outcome_open:  # a question has then simply failed, because nothing comes of it
        return Outcome.UNKNOWN if answer.call.may_change_something else Outcome.FAILED
    if answer.response is None:
        return Outcome.REFUSED if answer.certificate_refused else Outcome.UNREACHABLE
    if answer.response.status < 300:
        return Outcome.SCHEDULED if answer.response.status == 202 else Outcome.DONE
    return Outcome.FAILED if answer.response.status >= 500 else Outcome.REFUSED


class Change(NamedTuple):
    """What some requests are for. The `title` is a phrase such as "the restart of db2"."""

    title: str
    once_accepted: Outcome = Outcome.DONE
    """How far it is when a request has succeeded. It is UNDER_WAY, for example, if an agent answers before it acts."""
    advice: str = ""
    """Whole sentences on how to follow or withdraw it while it is open. They must be safe whether it happens or not."""


class Result(NamedTuple):
    """What became of the change with this title, and why, if it has not succeeded."""

    title: str
    outcome: Outcome
    reason: str = ""


@dataclass
class Request:
    """One request. The thread that sends it fills in the outcome."""

    recipient: str
    outcome: Outcome = Outcome.SKIPPED


@dataclass
class Entry:
    """One change, with its requests."""

    change: Change
    requests: list[Request] = field(default_factory=list)
    seen: dict[str | None, Result] = field(default_factory=dict)
    """How the change was seen to end on a recipient, or under None on all. That outweighs an answer, even a later one."""

    @property
    def sent_requests(self) -> list[Request]:
        return [request for request in self.requests if request.outcome not in _NOT_SENT]

    def results(self) -> Iterator[Result]:
        """Yields one result, or several that name their recipients if these have fared differently."""
        title = self.change.title
        if (result := self.seen.get(None)) is not None:
            has_effect = any(request.outcome is not Outcome.ALREADY for request in self.sent_requests)
            was_not_needed = result.outcome is Outcome.DONE and not has_effect
            yield Result(title, Outcome.ALREADY) if was_not_needed else result
            return
        recipients: dict[Result, set[str]] = {}
        last_requests = {request.recipient: request for request in self.sent_requests}
        for request in self.sent_requests:
            if request.outcome in FAILURES and request is not last_requests[request.recipient]:
                continue
            result = self.seen.get(request.recipient) or Result(title, request.outcome)
            recipients.setdefault(result, set()).add(request.recipient)
        for result, names in recipients.items():
            is_for_all = all(request.recipient in names for request in self.requests)
            yield result if is_for_all else result._replace(title=f"{title} ({', '.join(sorted(names))})")


@dataclass
class Record:
    """All that the ending of a command follows from."""

    announcement: Announcement | None = None
    """What the user has consented to."""
    entries: list[Entry] = field(default_factory=list)
    conclusions: set[Outcome] = field(default_factory=set)
    """The outcomes that the command reports to the user. A request that failed and was made up for is not among them."""

    @property
    def has_sent(self) -> bool:
        return any(entry.sent_requests for entry in self.entries)

    @property
    def has_changed(self) -> bool | None:
        """Whether the command has changed anything so far. It is None if that is unknown."""
        return has_changed({result.outcome for entry in self.entries for result in entry.results()})

    def results(self) -> list[Result]:
        """Returns what became of each change, including those that were announced and not begun."""
        results: list[Result] = []
        begun = set()
        for entry in self.entries:
            if entry.seen or entry.sent_requests:  # a further attempt replaces one that has fallen short
                results = [each for each in results if each.title != entry.change.title or each.outcome in SUCCESSFUL | OPEN]
                begun.add(entry.change.title)
                results += entry.results()
        announced = self.announcement.changes if self.announcement else ()
        return [*dict.fromkeys(results), *(Result(title, Outcome.SKIPPED) for title in announced if title not in begun)]
