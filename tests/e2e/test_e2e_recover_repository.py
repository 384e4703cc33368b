"""Point-in-time recovery needs nothing but `pgctl backup enable`."""

import shutil

import pytest

from tests.e2e.backups import LONG, archive_all, backup, listing, settings
from tests.e2e.recovery import drop_a_table, rows

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not shutil.which("pgbackrest"), reason="pgBackRest is not installed")]


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [2, 1])
def test_the_cluster_goes_back_and_stays_restorable(build, tmp_path, nodes):
    cluster = build(nodes=nodes, settings=settings()).start()
    (tmp_path / "repository").mkdir()
    backup(cluster, "enable", tmp_path / "repository")
    ended = cluster.read().backup.first.restorable_from
    cluster.wait("the backup's second is over", lambda: cluster.clock.wall() > ended)
    moment = drop_a_table(cluster)
    fetch = [("--member", name, "--only", "--force") for name in cluster.replicas()]
    for options in (("--dry-run",), *fetch, ("--force",)):
        found = cluster.pgctl("recover", "--to", moment, *options, timeout=LONG)
        assert found.returncode == 0, found
    cluster.wait_healthy(LONG)
    assert [rows(cluster, name) for name in cluster.names] == nodes * [100]
    archive_all(cluster)
    found = listing(cluster)
    assert not found["problems"] and not cluster.read().backup.first.gaps
    backup(cluster, "verify")
