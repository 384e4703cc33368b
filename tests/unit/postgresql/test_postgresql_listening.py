"""Where the running server listens, by its own files."""

from pathlib import Path

import pytest

from pgctl.config.sections import PostgresSection
from pgctl.postgresql import listening
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.listening import Listening
from pgctl.primitives.clock import SystemClock

PID_FILE = "77\n/data\n1700000000\n5432\n/tmp\n10.0.0.1\n  123 4\nready   \n"
OPTIONS = '/bin/postgres "-D" "/data" "--listen_addresses=10.0.0.1,127.0.0.1" "--port=5432"\n'


@pytest.mark.parametrize(
    ("pid_file", "options", "found"),
    [
        ("", "", Listening(("10.0.0.9",), 6000)),
        ("77\n/data\n", OPTIONS, Listening(("10.0.0.9",), 6000)),
        (PID_FILE, OPTIONS, Listening(("10.0.0.1", "127.0.0.1"), 5432, "/tmp")),
        (PID_FILE, "/bin/postgres", Listening(("10.0.0.9",), 5432, "/tmp")),
        (PID_FILE, '"', Listening(("10.0.0.9",), 5432, "/tmp")),
    ],
    ids=["stopped", "half written", "running", "started by others", "broken"],
)
def test_the_configuration_counts_only_where_the_server_says_nothing(
    tmp_path: Path, pid_file: str, options: str, found: Listening
) -> None:
    (tmp_path / "postmaster.pid").write_text(pid_file)
    (tmp_path / "postmaster.opts").write_text(options)
    section = PostgresSection(str(tmp_path), ("10.0.0.9",), 6000)
    assert listening.read(Instance(section, "prod", "a", SystemClock(), {})) == found
