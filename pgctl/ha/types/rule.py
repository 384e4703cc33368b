"""A table of rules consists of these types: facts about a view, rules that need them, and the plan that a rule gives.

A table is a tuple of rules. The first whose facts all hold decides; the last needs none. Ids are numbered with gaps, so that
a feature's rule can stand between two, and are never reused: they are in logs, in metrics and in the stored event history.

A rule is tried only in a cycle that has read the DCS, unless it is a `local_rule`, whose facts and action do without.
A rule that waits also says how that wait ends (`rules.waits`).
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Generic, TypeVar, cast, overload

from pgctl.ha.types.effects import Answer, Request
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.reports.waits import RuleWait

AnyView = TypeVar("AnyView", bound=View, contravariant=True)

Details = Callable[[AnyView], str | None]
"""Such a function returns the values behind a fact as the end of a sentence, or None if it has nothing to add."""

DescribeWait = Callable[[AnyView], RuleWait | None]
"""Such a function says what a rule waits for in a view, and how that ends. It returns None if the rule does not wait."""


@dataclass(frozen=True, slots=True)
class Fact(Generic[AnyView]):
    """A yes-or-no question about a view, with a sentence for either answer. `~fact` is its contrary."""

    name: str
    holds: Callable[[AnyView], bool]
    sentence: str
    """Describes a view in which the fact holds."""
    contrary: str
    """Describes a view in which it does not."""
    details: Details[AnyView] | None = None
    contrary_details: Details[AnyView] | None = None

    def __call__(self, view: AnyView) -> bool:
        return self.holds(view)

    def __invert__(self) -> "Fact[AnyView]":
        name = self.name.removeprefix("not_") if self.name.startswith("not_") else f"not_{self.name}"
        return Fact(
            name=name,
            holds=lambda view: not self.holds(view),
            sentence=self.contrary,
            contrary=self.sentence,
            details=self.contrary_details,
            contrary_details=self.details,
        )

    def why_not(self, view: AnyView) -> str:
        """Returns why the fact does not hold in `view`, for `pgctl explain`."""
        values = self.contrary_details(view) if self.contrary_details is not None else ""
        return f"{self.contrary}: {values}" if values else self.contrary


@overload
def fact(
    sentence: str, contrary: str, why_not: Details[View] | None = None, *, why: Details[View] | None = None
) -> Callable[[Callable[[AnyView], bool]], Fact[AnyView]]: ...
@overload
def fact(
    sentence: str, contrary: str, why_not: Details[ReadView] | None = None, *, why: Details[ReadView] | None = None
) -> Callable[[Callable[[ReadView], bool]], Fact[ReadView]]: ...
def fact(
    sentence: str, contrary: str, why_not: Details[Any] | None = None, *, why: Details[Any] | None = None
) -> Callable[[Callable[[Any], bool]], Fact[Any]]:
    """Turns a function into a fact with that name.

    `sentence` describes a view in which the fact holds, and `why` adds details to it. `contrary` and `why_not` do the same
    for a view in which it does not hold.
    """
    return lambda holds: Fact(holds.__name__, holds, sentence, contrary, details=why, contrary_details=why_not)


@dataclass(frozen=True, slots=True)
class Plan:
    """An action returns this: its effects in order, the next memory, the seconds until the next cycle, and a reason."""

    effects: tuple[Request[Answer], ...] = ()
    memory: Memory | None = None
    wake_in: float | None = None
    reason: str = ""
    wake_on_members: bool = False
    wake_on_keys_of: frozenset[str] = frozenset()
    alarm: bool = False
    """The reason deserves a warning."""
    watch_server: bool = False
    """The server is probed briefly and more often until the next cycle (`actions.reconcile.is_server_unchanged`)."""


@dataclass(frozen=True, slots=True)
class Rule:
    """One row of a table: its sentence for people, the facts that must all hold, and the action."""

    ids: tuple[str, ...]
    """Only a guard has several ids. It has one for each situation in which its decision has a name of its own."""
    sentence: str
    when: tuple[Fact[View], ...]
    then: Callable[[View], Plan]
    needs_dcs: bool = False
    """The rule's facts and action take a `ReadView`, so they may be called only if the rule `applies`."""
    wait: DescribeWait[View] | None = None

    @property
    def id(self) -> str:
        return self.ids[0]

    def applies(self, view: View) -> bool:
        return was_read(view) or not self.needs_dcs

    def within(self, situation: str) -> "Rule":
        """Returns the rule under its id for that situation, or under its first id if it has none for it."""
        id_in_situation = next((rule_id for rule_id in self.ids if rule_id.startswith(f"{situation}.")), self.id)
        return replace(self, ids=(id_in_situation,))


def rule(
    ids: str,
    sentence: str,
    when: list[Fact[ReadView]],
    then: Callable[[ReadView], Plan],
    wait: DescribeWait[ReadView] | None = None,
) -> Rule:
    """Returns a rule that is tried only if the DCS was read. `ids` has one id, or several with spaces between them."""
    facts = cast("tuple[Fact[View], ...]", tuple(when))
    action = cast("Callable[[View], Plan]", then)
    return Rule(tuple(ids.split()), sentence, facts, action, needs_dcs=True, wait=cast("DescribeWait[View] | None", wait))


def local_rule(
    ids: str, sentence: str, when: list[Fact[View]], then: Callable[[View], Plan], wait: DescribeWait[View] | None = None
) -> Rule:
    """Returns a rule that is also tried while the DCS cannot be read."""
    return Rule(tuple(ids.split()), sentence, tuple(when), then, wait=wait)


def match(table: tuple[Rule, ...], view: View) -> tuple[Rule, tuple[tuple[str, str], ...]]:
    """Returns the first rule whose facts all hold, and for each rule before it the fact that did not hold.

    The last row has no facts, so there always is one.
    """
    passed_over: list[tuple[str, str]] = []
    for row in table:
        if not row.applies(view):
            continue
        failed = next((fact for fact in row.when if not fact(view)), None)
        if failed is None:
            return row, tuple(passed_over)
        passed_over.append((row.id, failed.name))
    raise AssertionError(f"{table[-1].id} must match everything")
