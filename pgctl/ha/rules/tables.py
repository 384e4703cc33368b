"""The rulebook: the guards, and a table for each situation."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from pgctl.ha.rules.alien import ALIEN
from pgctl.ha.rules.backup import BACKUP
from pgctl.ha.rules.cut import CUT
from pgctl.ha.rules.down import DOWN
from pgctl.ha.rules.empty import EMPTY
from pgctl.ha.rules.follow import FOLLOW
from pgctl.ha.rules.guards import GUARDS
from pgctl.ha.rules.job import INTERRUPTION, JOB, KEEPING_CLOSED, WITHHOLDING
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

RETIRED = {"job.85": "job.80"}
"""Ids that no rule has any more, and that none may get, with the rule that decides their case now."""


class Extension(NamedTuple):
    """A feature's rules, each of which joins a table at the place of its number, and what updates its part of the memory."""

    rules: Table
    observers: tuple[Observer, ...] = ()
    guards: Table = ()
    """They come before the core's."""


@dataclass(frozen=True)
class Rulebook:
    """The rulebook has the guards, and a table for each situation, in the order in which the situations are tried."""

    guards: Table
    tables: Mapping[Situation, Table]
    observers: tuple[Observer, ...]

    def extended(self, extensions: Collection[Extension]) -> "Rulebook":
        """Returns the rulebook with the features' rules, guards and observers."""
        added = [row for extension in extensions for row in extension.rules]
        tables = {
            where: tuple(sorted((*table, *(row for row in added if _situation_of(row) is where)), key=lambda row: row.id))
            for where, table in self.tables.items()
        }
        observers = (observer for extension in extensions for observer in extension.observers)
        guards = (guard for extension in extensions for guard in extension.guards)
        return Rulebook((*guards, *self.guards), tables, (*self.observers, *observers))

    def rows_for(self, view: View) -> Table:
        """Returns the rules to try for this view, in order. The last one always holds."""
        where: Situation = situation(view)
        return self._rows[where, view.running is not None]

    @cached_property
    def _rows(self) -> dict[tuple[Situation, bool], Table]:
        """Returns the rules to try, by situation and by whether a job runs.

        A job that owns nothing adds the rules about jobs, except the last, so that the situation's rules still apply.
        """
        job_rules = self.tables[Situation.JOB][:-1]
        return {
            (where, job_runs): (
                *(guard.within(where) for guard in self.guards),
                *(job_rules if job_runs and where is not Situation.JOB else ()),
                *table,
            )
            for where, table in self.tables.items()
            for job_runs in (False, True)
        }

    @cached_property
    def by_id(self) -> Mapping[str, Rule]:
        rows = (
            *self.guards,
            INTERRUPTION,
            WITHHOLDING,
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
    return Situation[row.id.partition(".")[0].upper()]


_IN_ORDER = (
    JOB, RESTORED, RESIGNING, CUT, PAUSED, RESTING, UPGRADE, ALIEN, BACKUP, EMPTY,
    LAME, DOWN, UNRECORDED, RACE, LEAD, STANDBY_LEAD, FOLLOW,
)  # fmt: skip
CORE = Rulebook(GUARDS, {_situation_of(rows[0]): rows for rows in _IN_ORDER}, OBSERVERS)
"""Without any feature."""
