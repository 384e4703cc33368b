"""A server that is down, for tests that start nothing."""

from pathlib import Path

import pytest

from pgctl.config.sections import Credentials, PostgresSection
from pgctl.postgresql.instance import Instance
from pgctl.primitives.clock import SystemClock


@pytest.fixture
def instance(tmp_path: Path) -> Instance:
    (tmp_path / "PG_VERSION").write_text("15\n")
    section = PostgresSection(
        str(tmp_path),
        bin_dir="/pg/bin",
        bin_names={"postgres": "postgres-wrapped"},
        superuser=Credentials("postgres", "secret1"),
        replication=Credentials("rep", "secret2"),
    )
    return Instance(section, "main", "alpha", SystemClock(), {})
