"""WAL reaches the repository in parallel, late, or with credentials that are about to expire."""

import base64
import fcntl
import hmac
import os
import shutil
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from urllib.parse import urlencode

import pytest

from pgctl.backup import repository
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.config import build as build_config
from pgctl.config import load
from pgctl.config.reader import Reader
from pgctl.config.sections import PostgresSection
from pgctl.postgresql import pg_options
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata
from pgctl.postgresql.wal import archive
from tests.e2e import storage
from tests.e2e.backups import LONG, archive_all, backup, data_dir, listing, own_directory, settings

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not shutil.which("pgbackrest"), reason="pgBackRest is not installed")]


def fill_segments(cluster, count):
    for _ in range(count):
        cluster.query("pg1", "SELECT pg_logical_emit_message(false, 'test', 'x'), pg_switch_wal()")


def upgrade_stanza_while_archiving(cluster):
    """It must not need the archiver's lock: to take that at the wrong moment stops archiving for a minute."""
    path = data_dir(cluster, "pg1").with_name("agent.yaml")
    section = build_config.postgres(Reader(load.ctl_document(str(path))[0]), "")
    tool = PgBackRest.of(Instance(section, "demo", "pg1", cluster.clock, os.environ))
    with ExitStack() as held:
        for name in ("pgctl-archive.lock", "pgctl-archive-1.lock"):  # later versions number them
            fcntl.flock(held.enter_context(open(tool.directory / "lock" / name, "a")), fcntl.LOCK_EX)
        tool.change_stanza("stanza-upgrade")


def test_a_bucket_gets_wal_asynchronously_and_also_the_segment_of_a_shutdown(build, tmp_path):
    with storage.s3(tmp_path / "s3") as server:
        cluster = build(nodes=1, settings=settings()).start()
        backup(cluster, "enable", *server.words)
        fill_segments(cluster, 6)
        last = archive_all(cluster)
        assert list(own_directory(cluster, "pg1").glob(f"spool/**/{last}.ok")) and not listing(cluster)["problems"]

        upgrade_stanza_while_archiving(cluster)

        cluster.agents["pg1"].terminate()
        cluster.agents["pg1"].wait(LONG)
        section = PostgresSection(str(data_dir(cluster, "pg1")), bin_dir=cluster.plan.bin_dir)
        archiving = pg_options.merge(repository.patch_to_enable(server.location, {}), {})
        instance = Instance(section, "demo", "pg1", cluster.clock, os.environ, options=archiving)
        control = controldata.read(instance)
        archive.archive_last_segment(instance, control)
        assert list((tmp_path / "s3").rglob(f"{control.redo_wal_file}-*"))


@pytest.mark.slow
@pytest.mark.timeout(600)  # it waits for the archive for more than two minutes, besides three backups
def test_a_backup_has_low_priority_and_waits_for_an_archive_that_lags(build, tmp_path, monkeypatch):
    (tmp_path / "pgbackrest").write_text(f"""#!/bin/sh
case "$*" in
*archive-push*) [ ! -e {tmp_path}/broken ] || exit 1; [ ! -e {tmp_path}/slow ] || sleep 5;;
*" backup") echo $(nice) $(ionice) >{tmp_path}/priority;;
esac
exec {shutil.which("pgbackrest")} "$@"
""")
    (tmp_path / "pgbackrest").chmod(0o755)
    (tmp_path / "repository").mkdir()
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    cluster = build(nodes=1, settings=settings()).start()
    backup(cluster, "enable", tmp_path / "repository")
    assert (tmp_path / "priority").read_text() == f"{min(19, os.nice(0) + 10)} best-effort: prio 7\n"

    (tmp_path / "slow").touch()
    fill_segments(cluster, 15)  # more than the minute that pgBackRest waits by default
    assert "incremental backup" in backup(cluster, "now")
    (tmp_path / "broken").touch()
    assert "the archive makes no progress" in backup(cluster, "now", code=1)


@pytest.mark.slow
def test_a_sas_url_works_and_status_warns_of_its_end(build, tmp_path):
    end = f"{datetime.now(UTC) + timedelta(hours=50):%Y-%m-%dT%H:%M:%SZ}"
    signed = f"acme\nrwdlac\nb\nsco\n\n{end}\n\n\n2019-12-12\n"
    signature = base64.b64encode(hmac.digest(storage.SECRET.encode(), signed.encode(), "sha256"))
    token = urlencode({"sv": "2019-12-12", "ss": "b", "srt": "sco", "sp": "rwdlac", "se": end, "sig": signature})
    with storage.azure(tmp_path / "azure") as server:
        endpoint = server.options[server.options.index("--endpoint") + 1]
        (tmp_path / "azure/secret").write_text(f"https://{endpoint}/acme/backups?{token}\n")
        cluster = build(nodes=1, settings=settings()).start()
        assert "The full backup" in backup(cluster, "enable", *server.words)
        assert "signature for azure://backups/prod expires in 2 days" in cluster.pgctl("status").stdout
