"""Defines the record of what a command has requested, and of what became of it. Pure.

A *change* is what a user would name, such as the restart of db2. It takes one request or several.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from pgctl.model.stored.premises import Premises


class Outcome(Enum):
    """What is known of a request."""

    NOT_SENT = auto()
    REFUSED = auto()
    """It has ended without the effect that was asked for, and nothing more comes of it."""
    DONE = auto()
    UNFINISHED = auto()
    """It is done, but its change has further steps, which nobody takes once the command has ended."""
    UNDER_WAY = auto()
    """It was accepted, and its end was not seen."""
    UNKNOWN = auto()
    """It may have arrived, and may still take effect."""


OPEN = frozenset({Outcome.UNDER_WAY, Outcome.UNKNOWN})
"""After these, something may happen although the command has ended."""


class Change(NamedTuple):
    """What the next requests are for."""

    title: str
    """A phrase such as "the restart of db2"."""
    is_followed: bool = False
    """An agent works on it after it has answered. So it stays under way until the command has seen its end."""
    advice: str = ""
    """Whole sentences on how to follow or withdraw it while it is open. They must be safe whether it happens or not."""
    premises: Premises | None = None
    """What an agent checks before it acts."""
    has_steps: bool = False
    """The command itself carries it out, step by step. So it stays unfinished until the command has settled it."""


@dataclass
class Request:
    """One request. The thread that sends it fills in the outcome."""

    recipient: str
    outcome: Outcome = Outcome.NOT_SENT


@dataclass
class Entry:
    """One change, with its requests."""

    change: Change
    requests: list[Request] = field(default_factory=list)
    seen_outcome: Outcome | None = None
    """What the command has seen of the change in the cluster. That outweighs the answers, even one that comes later."""

    @property
    def has_failed_somewhere(self) -> bool:
        """Whether a recipient has refused the change, or was not reached."""
        outcomes = {self.seen_outcome or request.outcome for request in self.requests}
        return bool(outcomes & {Outcome.REFUSED, Outcome.NOT_SENT})

    def recipients_by_outcome(self) -> dict[Outcome, list[str]]:
        """Returns who got the requests that were sent, by their outcome."""
        recipients: dict[Outcome, list[str]] = {}
        for request in self.requests:
            if request.outcome is not Outcome.NOT_SENT:
                recipients.setdefault(self.seen_outcome or request.outcome, []).append(request.recipient)
        return recipients


def titles(entries: Sequence[Entry], *outcomes: Outcome) -> list[str]:
    """Returns the titles of the changes with one of these outcomes. If recipients differ in that, it names them."""
    phrases = []
    for entry in entries:
        recipients = entry.recipients_by_outcome()
        matching = [name for outcome in outcomes for name in recipients.get(outcome, ())]
        others = {name for names in recipients.values() for name in names} - set(matching)
        if matching:
            phrases.append(entry.change.title + (f" ({', '.join(dict.fromkeys(matching))})" if others else ""))
    return list(dict.fromkeys(phrases))
