"""The recorded terminal sessions of the core's commands: see `recorded`."""

from pathlib import Path

import pytest

from tests.unit.cli import recorded
from tests.unit.cli.fake_cluster import FakeCluster

FILES = sorted(Path(__file__).with_name("sessions").glob("*.txt"))


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_session(path: Path, prod: FakeCluster, request: pytest.FixtureRequest) -> None:
    recorded.check(path, prod, request)
