"""Fixtures of the command line's tests: see `fake_cluster`."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from pgctl.cli.context import CommandContext
from pgctl.dcs import retry
from tests.unit.cli.fake_cluster import FakeCluster


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[FakeCluster]:
    """An empty store."""
    made = FakeCluster(tmp_path)
    yield made
    made.close()


@pytest.fixture
def prod(cluster: FakeCluster) -> FakeCluster:
    """A healthy cluster of three."""
    cluster.create()
    return cluster


@pytest.fixture
def budgets(monkeypatch):
    """The seconds that each request to the DCS was given."""
    given, attempts = [], retry.attempts
    monkeypatch.setattr(retry, "attempts", lambda budget, *more: given.append(budget) or attempts(budget, *more))
    return given


@pytest.fixture
def while_waiting(monkeypatch):
    """Takes actions, and runs the next one each time the command begins to wait for a change in the DCS."""
    actions, wait = [], CommandContext.wait_for_change

    def act_and_wait(*arguments):
        if actions:
            actions.pop(0)()
        return wait(*arguments)

    monkeypatch.setattr(CommandContext, "wait_for_change", act_and_wait)
    return lambda *more: actions.extend(more)
