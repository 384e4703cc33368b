"""Every rule broken in every small way. Pure, but for the scenarios' files, which `play` reads.

A mutant is one table with one row changed: the row is gone, or one of its facts is left out, or its contrary is asked for.
Whether a scenario notices is seen without deciding again: a view for which another row holds gives another decision, since
rows differ in id.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from unittest.mock import patch

from pgctl.agent import loop, rulebook
from pgctl.ha.rules.tables import Rulebook, Table
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types import rule as rules
from pgctl.ha.types.view import View
from tests.scenarios import play


@dataclass(frozen=True)
class Mutant:
    """`book` has the table for `place` changed, or the guards. `name` says how, as `lead.80 without restart_requested`."""

    name: str
    place: Situation | None
    book: Rulebook


def every() -> Iterator[Mutant]:
    """All mutants of the guards and of all tables. The last row of a table matches all, and stays."""
    book = rulebook.RULES
    yield from (Mutant(name, None, replace(book, guards=rows)) for name, rows in _changed(book.guards))
    for place, table in book.tables.items():
        for name, rows in _changed(table[:-1]):
            yield Mutant(name, place, replace(book, tables={**book.tables, place: (*rows, table[-1])}))


def _changed(rows: Table) -> Iterator[tuple[str, Table]]:
    for number, row in enumerate(rows):
        before, after = rows[:number], rows[number + 1 :]
        yield f"{row.id} gone", (*before, *after)
        for index, fact in enumerate(row.when):
            others = row.when[:index], row.when[index + 1 :]
            without = replace(row, when=(*others[0], *others[1]))
            unless = replace(row, when=(*others[0], ~fact, *others[1]))
            yield f"{row.id} without {fact.name}", (*before, without, *after)
            yield f"{row.id} unless {fact.name}", (*before, unless, *after)


Views = Mapping[Situation | None, Sequence[tuple[View, str]]]


def views() -> Views:
    """The scenarios that reach each table, each with the row that holds."""
    reaching: dict[Situation | None, list[tuple[View, str]]] = defaultdict(list)
    for view, _ in play.every():
        for place in {None, situation(view), Situation.JOB if view.running else None}:
            reaching[place].append((view, _holds(rulebook.RULES, view)))
    return reaching


def noticed(mutant: Mutant, given: Views) -> bool:
    """Whether a scenario gives another rule with this table."""
    return any(_holds(mutant.book, view) != rule for view, rule in given[mutant.place])


def _holds(book: Rulebook, view: View) -> str:
    return rules.match(book.rows_for(view), view)[0].id


@contextmanager
def planted(mutant: Mutant) -> Iterator[None]:
    """While it lasts, the simulator decides by the changed table."""
    with patch.object(rulebook, "RULES", mutant.book), patch.object(loop, "RULES", mutant.book):
        yield
