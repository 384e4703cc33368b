"""`docs/internals/rules.md`: each situation with its table of rules, as the agents use them."""

import importlib

from pgctl.agent import rulebook
from pgctl.agent.rulebook import RULES
from pgctl.ha.rules.tables import RETIRED
from pgctl.ha.types.rule import Rule

GENERATED = "<!-- made by `make docs`; do not edit -->"
MODULES = {"upgrade": "other_version"}
"""Tables whose module is not named after their situation."""
INTRODUCTION = """
Each agent probes its server, reads the DCS, and decides what to do. The guards come first. Then a member is in the first
*situation* of this page that applies. In each table, the first rule whose conditions all hold decides.

`pgctl explain NAME` names the rule that a member followed, and why each rule before it did not apply. The rule's id is also
in the log and in `GET /patroni`. `pgctl-agent rules` prints the same tables.
"""


def page() -> str:
    """The text of the page."""
    lines = [GENERATED, "", "# The rules", *INTRODUCTION.split("\n")]
    lines += _section("guards", "Apply in every cycle.", RULES.guards)
    for name, rows in RULES.tables.items():
        lines += _section(name, f"Applies when {name.meaning}.", rows)
    lines += ["## Retired ids", "", "| id | its case is now decided by |", "|---|---|"]
    return "\n".join([*lines, *(f"| {old} | {new} |" for old, new in RETIRED.items()), ""])


def _section(name: str, applies: str, rows: tuple[Rule, ...]) -> list[str]:
    module = importlib.import_module(f"pgctl.ha.rules.{MODULES.get(name, name)}")
    _, _, explanation = (module.__doc__ or "").partition("\n\n")
    table = [f"| {'<br>'.join(row.ids)} | {rulebook.conditions(row, '<br>')} | {_action(row)} |" for row in rows]
    head = ["| rule | if all of this holds | then |", "|---|---|---|"]
    return [f"## {name}", "", applies, "", explanation.strip(), "", *head, *table, ""]


def _action(row: Rule) -> str:
    """The part of the sentence that gives no reason, for the conditions say that more exactly."""
    _, colon, action = row.sentence.partition(": ")
    return action if colon and row.when else row.sentence
