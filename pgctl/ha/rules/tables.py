"""The rulebook has the guards, which are tried in every cycle, and a table of rules for each situation.

`CORE` is the rulebook without features. Each feature adds its own rules to it as an `Extension`.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import cached_property
from types import MappingProxyType
from typing import NamedTuple

from pgctl.ha import irreversible
from pgctl.ha.irreversible import Cases
from pgctl.ha.rules.alien import ALIEN
from pgctl.ha.rules.backup import BACKUP
from pgctl.ha.rules.cut import CUT
from pgctl.ha.rules.down import DOWN
from pgctl.ha.rules.empty import EMPTY
from pgctl.ha.rules.follow import FOLLOW
from pgctl.ha.rules.guards import GUARDS
from pgctl.ha.rules.job import AWAITING_PREDECESSOR, INTERRUPTION, JOB, KEEPING_CLOSED, WITHHOLDING
from pgctl.ha.rules.lame import LAME
from pgctl.ha.rules.lead import LEAD
from pgctl.ha.rules.other_version import UPGRADE
from pgctl.ha.rules.paused import PAUSED
from pgctl.ha.rules.race import RACE
from pgctl.ha.rules.resigning import RESIGNING
from pgctl.ha.rules.resting import RESTING
from pgctl.ha.rules.restored import RESTORED
from pgctl.ha.rules.standby_lead import STANDBY_LEAD
from pgctl.ha.rules.unrecorded import UNRECORDED
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types.rule import Fact, Rule
from pgctl.ha.types.view import View
from pgctl.ha.update_memory import OBSERVERS, Observer

Table = tuple[Rule, ...]

RETIRED = {"job.85": "job.80", "resting.05": "race.05", "resting.77": "resting.88"}
"""This maps each id that must not be used again to the rule that decides its case now."""


class Extension(NamedTuple):
    """A feature adds this to the rulebook."""

    rules: Table
    """Each rule joins the table that its id names, in the order of the ids."""
    observers: tuple[Observer, ...] = ()
    """These functions update the feature's parts of the memory."""
    guards: Table = ()
    """These guards are tried before those of the core."""
    cases: Cases = MappingProxyType({})
    """The gate's case for each of the feature's jobs."""


@dataclass(frozen=True)
class Rulebook:
    """The rulebook has the guards, and a table for each situation, in the order in which the situations are tried."""

    guards: Table
    tables: Mapping[Situation, Table]
    observers: tuple[Observer, ...]
    cases: Cases
    """The gate `ha.irreversible` lets a job begin only by its case here."""

    def extended(self, extensions: Collection[Extension]) -> "Rulebook":
        """Returns the rulebook with the features' rules, guards and observers."""
        added_rules = [rule for extension in extensions for rule in extension.rules]
        tables = {}
        for table_situation, table in self.tables.items():
            added_to_table = [rule for rule in added_rules if _situation_of(rule) is table_situation]
            tables[table_situation] = tuple(sorted((*table, *added_to_table), key=lambda rule: rule.id))
        observers = (observer for extension in extensions for observer in extension.observers)
        guards = (guard for extension in extensions for guard in extension.guards)
        cases = {kind: case for extension in extensions for kind, case in extension.cases.items()}
        return Rulebook((*guards, *self.guards), tables, (*self.observers, *observers), {**cases, **self.cases})

    def rows_for(self, view: View) -> Table:
        """Returns the rules to try for this view, in order. The last one always holds."""
        job_runs = view.running is not None
        return self._rules_to_try[situation(view), job_runs]

    @cached_property
    def _rules_to_try(self) -> dict[tuple[Situation, bool], Table]:
        """Returns the rules to try, by situation and by whether a job runs.

        A job that runs beside the server, without owning it, does not put the member into the situation `job`. The rules
        about jobs are then tried before the table of the member's situation. The last of them is left out, because it always
        holds, so that the table would never be reached.
        """
        job_rules = self.tables[Situation.JOB][:-1]
        rows: dict[tuple[Situation, bool], Table] = {}
        for table_situation, table in self.tables.items():
            guards = tuple(guard.within(table_situation) for guard in self.guards)
            rules_for_running_job = () if table_situation is Situation.JOB else job_rules
            rows[table_situation, False] = (*guards, *table)
            rows[table_situation, True] = (*guards, *rules_for_running_job, *table)
        return rows

    @cached_property
    def by_id(self) -> Mapping[str, Rule]:
        """Returns all rules by their ids, including those that `decide` puts in the place of another."""
        rows = (
            *self.guards,
            INTERRUPTION,
            WITHHOLDING,
            AWAITING_PREDECESSOR,
            KEEPING_CLOSED,
            *(row for table in self.tables.values() for row in table),
        )
        return {id: row for row in rows for id in row.ids}

    @cached_property
    def facts(self) -> Mapping[str, Fact[View]]:
        """Returns all facts by their names, as a decision lists them."""
        return {fact.name: fact for row in self.by_id.values() for fact in row.when}


def _situation_of(row: Rule) -> Situation:
    """Returns the situation whose name the rule's id begins with."""
    situation_name, _, _ = row.id.partition(".")
    return Situation[situation_name.upper()]


_IN_ORDER = (
    JOB, RESTORED, RESIGNING, CUT, PAUSED, RESTING, UPGRADE, ALIEN, BACKUP, EMPTY,
    LAME, DOWN, UNRECORDED, RACE, LEAD, STANDBY_LEAD, FOLLOW,
)  # fmt: skip
CORE = Rulebook(GUARDS, {_situation_of(rows[0]): rows for rows in _IN_ORDER}, OBSERVERS, irreversible.CASES)
"""This is the rulebook without any feature."""
