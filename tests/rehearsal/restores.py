"""Restores the repository by pgctl and by plain pgBackRest, beside the cluster, and compares the rows with the primary's."""

import json
import shlex

from tests.hosts.shell import Failed, wait_for
from tests.rehearsal import hosts

_PLACE = "/var/tmp/restored"
_ROWS = "SELECT id FROM rows UNION ALL SELECT 'order-' || id FROM orders"
_HISTORY = "SELECT system_identifier, left(pg_walfile_name(pg_current_wal_lsn()), 8) FROM pg_control_system()"
_RECOVER = f"""
trap '$bin/pg_ctl -s -D {_PLACE}/data -m immediate stop || tail {_PLACE}/log' EXIT
$bin/pg_ctl -s -D {_PLACE}/data -l {_PLACE}/log -t 300 start -o "-p 5499 -k {_PLACE} --listen_addresses= --archive_mode=off \
  --ssl=off --logging_collector=off --shared_buffers=32MB --max_logical_replication_workers=0 --hot_standby=off \
  --hba_file={_PLACE}/hba"
until grep -q ^ready {_PLACE}/data/postmaster.pid; do test -e {_PLACE}/data/postmaster.pid; sleep 0.2; done
psql -qXAt -h {_PLACE} -p 5499 -o {_PLACE}/rows -c "{_ROWS}" shop
"""


def read_history(stage):
    return hosts.sql(stage.with_role("Leader"), _HISTORY)


def check(stage):
    """Returns the number of archived rows. Raises Failed if a restore lacks one, or has one that the cluster has not."""
    host = stage.with_role("Leader")
    data_dir = hosts.sql(host, "SHOW data_directory")
    archived = set(hosts.sql(host, _ROWS).split())
    segment = hosts.sql(host, "SELECT pg_walfile_name(pg_switch_wal())")
    is_archived = f"SELECT 1 FROM pg_stat_archiver WHERE last_archived_wal >= '{segment}'"
    wait_for("the archiver", lambda: hosts.sql(host, is_archived))
    location = wait_for("a backup that needs no option", lambda: _settled_repository(host))
    keys = f"AWS_ACCESS_KEY_ID=KEY AWS_SECRET_ACCESS_KEY=SECRET PGCTL_PASSPHRASE={stage.noted('passphrase')}"
    commands = {
        "pgctl": f"{keys} pgctl backup bootstrap {location} --endpoint s3.example.org --datadir {_PLACE}/data",
        "pgBackRest": f"pgbackrest --config={data_dir}.pgbackrest/pgbackrest.conf --stanza=pgctl "
        f"--pg1-path={_PLACE}/data restore",
    }
    for program, command in commands.items():
        restored = _restore(host, command)
        abandoned = restored - set(hosts.sql(host, _ROWS).split())
        if (missing := archived - restored) or abandoned:
            raise Failed(f"the restore by {program} lacks {len(missing)} rows, and has {len(abandoned)} abandoned ones")
    return len(archived)


def _settled_repository(host):
    """After a recovery or a major upgrade the cluster first takes a backup."""
    state = json.loads(hosts.run(host, "pgctl backup list -f json 2>/dev/null"))
    return state["restorable_from"] and not state["restore_options"] and state["repository"]


def _restore(host, command):
    binaries = hosts.sql(host, "SELECT setting FROM pg_config WHERE name = 'BINDIR'")
    script = f"export TMPDIR={_PLACE}; bin={binaries}; echo local all all trust >hba\n{command}{_RECOVER}"
    try:
        hosts.run(
            host, f"install -d -o postgres {_PLACE} && cd {_PLACE} && runuser -u postgres -- sh -ec {shlex.quote(script)}"
        )
        return set(hosts.run(host, f"cat {_PLACE}/rows").split())
    finally:
        hosts.run(host, f"rm -rf {_PLACE}")
