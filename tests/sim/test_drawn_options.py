"""Every command that changes something, and each of its options, is typed by the operator, or exempt with a reason."""

from tests.sim import procedure_plans, swarm
from tests.sim.drawn_options import (
    GLOBAL,
    NOT_DRAWN,
    NOT_TYPED,
    READ_ONLY,
    TYPED,
    VALUES,
    all_commands,
    is_exempt,
    options_of,
)
from tests.sim.modes import COMMANDS, Mode

OPTIONS = [(command, name) for command in (GLOBAL, *TYPED) for name in options_of(command)]


def drawn_lines(seeds):
    """Yields the words and the caller of each command line in the plans of these seeds."""
    for act in (act for seed in seeds for act in swarm.plan(seed, Mode.PROCEDURES).acts if act.kind in COMMANDS):
        words = (*act.kind.split(), *act.caller.options)
        yield words, act.caller
        if sequel := procedure_plans.sequel(words):
            yield (*sequel, *act.sequel_caller.options), act.sequel_caller


def test_every_command_is_typed_or_exempt():
    assert sorted((*TYPED, *NOT_TYPED, *READ_ONLY)) == sorted(all_commands())


def test_every_option_is_drawn_or_exempt():
    drawn = set()
    for words, caller in drawn_lines(range(2000)):
        drawn.update((words[1], word) for word in words[2:])
        drawn.update((GLOBAL, word) for word in caller.global_options)
    assert [each for each in OPTIONS if (each in drawn) == is_exempt(*each)] == []


def test_no_row_outlives_its_option():
    assert {*VALUES, *NOT_DRAWN} <= {key for command, name in OPTIONS for key in (name, f"{command} {name}")}
