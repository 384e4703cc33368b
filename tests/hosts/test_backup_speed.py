"""Prints the times of a full backup and of a restore test, beside those of plain pgBackRest's backup and restore.

MB=5000 sets the size of the data.
"""

import os
import time

from tests.hosts.shell import log

_PATIENCE = 7200
_PLAIN = (
    "cd / && runuser -u postgres -- pgbackrest --config=/var/lib/postgresql/data.pgbackrest/pgbackrest.conf --stanza=pgctl"
)
_COMMANDS = {
    "pgctl backup now --full": "pgctl backup now --full",
    "pgbackrest backup": f"{_PLAIN} --repo1-retention-full=9 --type=full backup",
    "pgctl backup verify, with recovery and checks": "pgctl backup verify",
    "pgbackrest restore, the files alone": f"{_PLAIN} --pg1-path=/var/lib/postgresql/plain restore",
}


def test_backups_and_restores_succeed_and_are_timed(hosts):
    (db1,) = hosts.boot(1)
    hosts.install_packages("pgbackrest")
    db1.run(f"pgctl setup --yes --address {db1.address} && pgctl edit-config --force -q -s restore_test_interval=0")
    rows = int(os.environ.get("MB") or 50) * 1024
    kilobyte = "select string_agg(md5(n || '-' || m), '') from generate_series(1, 30) m"
    db1.sql(
        f"create table filler as select n, ({kilobyte}) from generate_series(1, {rows}) n; checkpoint", patience=_PATIENCE
    )
    db1.run("install -d -o postgres /backups && pgctl backup enable /backups", patience=_PATIENCE)

    times = []
    for title, command in _COMMANDS.items():
        begun = time.monotonic()
        db1.run(command, patience=_PATIENCE)
        times.append(f"{title}: {(time.monotonic() - begun) * 1000:.0f} ms")
    for line in times:
        log.info("%s", line)
