"""Looks at a synchronous leader's server between two cycles: what is worth a cycle, and what is not."""

from dataclasses import replace

import pytest

from pgctl.ha import decide
from pgctl.ha.actions import reconcile
from pgctl.ha.rules.tables import CORE
from pgctl.ha.types.effects import WriteStatus
from pgctl.ha.types.view import View
from pgctl.model.stored.cluster import Status
from tests.scenarios import reader

CALM = """
host a
sync on published a,b
member b lsn 0/5000060
member c lsn 0/5000060
leader a leased
server primary lsn 0/5000060
names '"b"'
walsender b lsn 0/5000060 sync
walsender c lsn 0/5000060
slot b at 0/5000060 active
slot c at 0/5000060 active
lease 27
"""


def seen(*changes: tuple[str, str]) -> View:
    text = CALM
    for old, new in changes:
        assert old in text
        text = text.replace(old, new)
    return reader.read(text.strip().split("\n"))


def test_after_a_cycle_that_did_something_the_next_one_comes_soon() -> None:
    view = seen()
    decision = decide.decide(view, CORE)
    assert not decision.watch_server and decision.wake_at == view.now + reconcile.WATCH_EVERY
    assert not reconcile.writes_only_positions(decision.effects)
    assert reconcile.writes_only_positions((WriteStatus(Status()),))


@pytest.mark.parametrize(
    "change",
    [
        ("walsender b lsn 0/5000060 sync\n", ""),
        ("walsender c lsn 0/5000060\n", ""),
        ("names '\"b\"'", "names ''"),
        ("server primary", "server hung"),
    ],
)
def test_what_calls_for_a_cycle(change: tuple[str, str]) -> None:
    assert not reconcile.is_server_unchanged(seen(), seen(change).server)


def test_positions_alone_do_not() -> None:
    assert reconcile.is_server_unchanged(seen(), seen(("0/5000060", "0/6000000")).server)


def test_a_standby_too_far_behind_does() -> None:
    view = seen()
    assert view.cluster is not None
    strict = view.cluster._replace(settings=view.settings._replace(maximum_lag_on_syncnode=1))
    late = seen(("walsender c lsn 0/5000060", "walsender c lsn 0/6000000"))
    assert reconcile.is_server_unchanged(view, late.server)
    assert not reconcile.is_server_unchanged(replace(view, cluster=strict), late.server)
