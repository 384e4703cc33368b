"""What the ending says of a change that the command carries out itself, step by step."""

import math
from contextlib import suppress

import pytest

from pgctl.cli.changes import ending
from pgctl.cli.changes.outbox import Outbox
from pgctl.cli.changes.record import Change
from pgctl.model.overview.announcement import Announcement
from pgctl.primitives.errors import ExitCode, Interrupted, PgctlError, StoreUnreachable, TimeIsUp

SETUP = Announcement("setup", changes=("the files", "the proxies"), if_unfinished="Run it again.")


def step(outbox):
    with outbox.sending("this host"):
        pass


@pytest.mark.parametrize("error", [Interrupted("stop"), TimeIsUp("late"), PgctlError("failed"), StoreUnreachable("away")])
def test_a_change_that_ends_between_its_steps_is_neither_done_nor_unknown(error):
    outbox = Outbox(lambda: math.inf)
    outbox.announcement = SETUP
    with outbox.carrying_out("the files"):
        pass  # an earlier run has written them
    with suppress(PgctlError), outbox.carrying_out("the proxies"):
        step(outbox)
        raise error
    decision = ending.decide(outbox, error, None)
    assert (decision.code, decision.error) == (error.exit_code, error)
    assert decision.lines() == ["begun, and not finished: the proxies", "hint: Run it again."]


def test_the_steps_after_an_inner_change_belong_to_the_outer_one():
    outbox = Outbox(lambda: math.inf)
    outbox.announcement = SETUP
    with outbox.carrying_out("the proxies"):
        with outbox.requesting(Change("the setting")):
            step(outbox)
        step(outbox)
    assert [(entry.change.title, len(entry.requests)) for entry in outbox.entries] == [
        ("the proxies", 1),
        ("the setting", 1),
    ]
    assert ending.decide(outbox, None, None).code is ExitCode.DONE
