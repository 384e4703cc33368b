"""All scenarios, cut into blocks, read, and decided on. Says nothing about what should come of them."""

from dataclasses import replace
from functools import cache
from pathlib import Path

from pgctl.agent.rulebook import RULES
from pgctl.ha import decide, update_memory
from pgctl.ha.failover import succession
from pgctl.ha.replication import confirmed_wal, foreign_timeline, outdated_dcs
from pgctl.ha.types.view import Decision, View
from tests.scenarios import reader

FOLDER = Path(__file__).parent
FILES = sorted(FOLDER.rglob("*.txt"))


def blocks(path: Path) -> list[list[str]]:
    """The lines of each scenario in a file."""
    return [block.split("\n") for block in path.read_text().strip("\n").split("\n\n")]


def given(block: list[str]) -> list[str]:
    """The lines above `=>`, with the comment."""
    return [line for line in block if not line.startswith(("=>", "   "))]


def decided(block: list[str]) -> tuple[View, Decision]:
    """The view that a scenario gives, its memory up to date, and what is decided on it."""
    return _decided(tuple(line for line in given(block) if not line.startswith("#")))


@cache
def _decided(lines: tuple[str, ...]) -> tuple[View, Decision]:
    view = reader.read(list(lines))
    view = outdated_dcs.with_lost_promotion(view)
    view = foreign_timeline.ineligible_if_foreign(replace(view, memory=update_memory.update(view, RULES.observers)))
    view = succession.with_answers(confirmed_wal.with_answers(view))
    return view, decide.decide(view, RULES)


@cache
def every() -> tuple[tuple[View, Decision], ...]:
    """As `decided`, for each scenario of each file."""
    return tuple(decided(block) for path in FILES for block in blocks(path))
