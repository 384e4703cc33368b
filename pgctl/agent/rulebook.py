"""The rules by which an agent decides: those of the core, and of every feature."""

from collections.abc import Callable

from pgctl import features
from pgctl.ha.rules.tables import CORE
from pgctl.ha.types.rule import Rule

RULES = CORE.extended(features.load("rules.table", "EXTENSION"))


def show_rules(write: Callable[[str], object]) -> None:
    """Prints every rule of every table, with its ids, its sentence, the facts that must hold, and its action."""
    tables = {"guards: in every cycle, before all else": RULES.guards}
    tables |= {f"{situation}: {situation.meaning}": table for situation, table in RULES.tables.items()}
    for title, table in tables.items():
        write(title)
        for rule in table:
            write(f"  {', '.join(rule.ids):<10} {rule.sentence}")
            write(f"             when {conditions(rule)} -> {rule.then.__name__.replace('_', ' ')}")


def conditions(rule: Rule, separator: str = "; ") -> str:
    """Returns, in words, the facts that must hold for a rule."""
    return separator.join(fact.sentence for fact in rule.when) or "always"
