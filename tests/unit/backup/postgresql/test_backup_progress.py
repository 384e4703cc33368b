"""How a copy reports its progress. A script plays pgBackRest; the real one is in the end-to-end tests."""

import time

from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.backup.repository import Repository
from pgctl.config.sections import PostgresSection
from pgctl.postgresql.instance import Instance
from pgctl.primitives.clock import SystemClock

STAND_IN = """#!/bin/sh
for percent in $(seq 100); do echo "P01 DETAIL: restore file /data/base/5/$percent (8KB, $percent.00%) checksum 0"; done
"""


def test_a_copy_of_many_files_reports_at_most_once_a_second(tmp_path):
    (tmp_path / "pgbackrest").write_text(STAND_IN)
    (tmp_path / "pgbackrest").chmod(0o755)
    reports = []
    environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    instance = Instance(PostgresSection(str(tmp_path)), "prod", "b", SystemClock(), environment, progress=reports.append)
    tool = PgBackRest(instance, Repository("/srv/backups", "", {}), tmp_path)
    tool.make_scratch()
    begun = time.monotonic()
    tool.restore("monday", tmp_path)
    assert reports[0] == "copying: 1%"
    assert len(reports) <= 1 + time.monotonic() - begun
