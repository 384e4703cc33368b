"""The writing client judges most other tests, so it must itself record exactly the rows that were committed."""

import subprocess
import sys

import pytest

from tests import writing
from tests.checks.source import ROOT
from tests.e2e.writer import TABLE, Writer

pytestmark = pytest.mark.e2e


@pytest.fixture
def refusing(build):
    """A cluster of one, whose table refuses every third row and notes the session of the others."""
    cluster = build(nodes=1).start()
    cluster.query("pg1", f"{TABLE}; ALTER TABLE load ADD CHECK (id % 3 <> 0), ADD pid int DEFAULT pg_backend_pid()")
    return cluster


def test_a_refused_row_is_a_failure_and_a_missing_one_is_lost(refusing):
    with Writer(refusing) as writer:
        writer.wait_more(5)
    assert writer.failed > 0 and writer.lost() == ()
    first = writer.acknowledged[0].id
    refusing.query("pg1", f"DELETE FROM load WHERE id = {first}")
    assert writer.lost() == (first,)


def test_the_program_prints_only_committed_rows(refusing, tmp_path):
    plan = refusing.plan
    dsn = f"host=127.0.0.1 port={plan.node('pg1').port} user=postgres password={plan.passwords['superuser']}"
    command = [sys.executable, "-m", "tests.writing", "--rows-a-session=1", dsn, "INSERT INTO load VALUES (%s)"]
    printed = tmp_path / "printed"
    with printed.open("w") as output, subprocess.Popen(command, cwd=ROOT, stdout=output) as program:
        try:
            refusing.wait("five rows are printed", lambda: len(writing.read_printed(printed)) >= 5)
        finally:
            program.kill()
    sessions = dict(refusing.query("pg1", "SELECT id::text, pid FROM load"))
    assert writing.read_printed(printed).keys() <= sessions.keys()
    assert len(set(sessions.values())) == len(sessions)
