"""Backups in a directory that all members mount. The rehearsal has a bucket, and fetches a table back."""

import re
import time

from tests.hosts.application import Application
from tests.hosts.machines import at_once
from tests.hosts.shell import PATIENCE, log, wait_for

_REPOSITORY = "/srv/backups"


def test_a_backup_survives_the_loss_of_the_primary_and_rebuilds_a_lost_cluster(hosts):
    db1, db2, db3 = hosts.start_cluster()
    db1.run(f"install -d -o postgres {_REPOSITORY}")
    assert "shop has no backups" in db1.attempt("pgctl doctor").stdout
    hosts.install_packages("pgbackrest", on=(db1, db2))
    db1.refuses(f"pgctl backup enable {_REPOSITORY}", "db3 cannot use .* pgBackRest is not installed")
    hosts.install_packages("pgbackrest", on=(db3,))
    application = Application(hosts)
    db1.run("pgctl edit-config --force -q -p statement_timeout=1h -s restore_test_interval=0")
    (passphrase,) = re.findall(r"^    (\S+)$", db1.run(f"pgctl backup enable {_REPOSITORY}"), re.MULTILINE)

    db1.sql("create table kept as select generate_series(1, 1000) n", "shop")
    lose_primary_during_backup(hosts, application)
    moment = db2.sql("select now()")
    db2.with_role("Leader").sql("drop table kept", "shop")

    rebuild_after_loss_of_all_hosts(hosts, application, passphrase)
    assert db3.sql("show cluster_name") == "shop"
    assert db3.sql("show statement_timeout") == "1h"
    assert "pgBackRest" in db3.run("cat /var/lib/postgresql/data/backup_label.old")
    db3.run("pgctl backup now && pgctl backup verify && pgctl backup list")
    db3.assert_serves()
    db3.run(f"pgctl recover --to '{moment}' --member db3 --only --force")
    assert db3.sql("select count(*) from kept", "shop") == "1000"
    db3.run("pgctl reinit db3 --force --wait && pgctl backup disable --force")
    db3.assert_serves()


def lose_primary_during_backup(hosts, application):
    db1, db2, _ = hosts
    log.info("the primary is lost during a backup")
    checkpointer = db1.sql("select pid from pg_stat_activity where backend_type = 'checkpointer'")
    db1.run(f"kill -STOP {checkpointer}")  # a backup waits for it
    output = hosts.directory / "backup-now"
    with output.open("w") as file:
        backup = hosts.spawn("pgctl backup now --full", db2, stdout=file)
    wait_for("the backup to begin", lambda: "db1: full backup" in output.read_text())
    db1.crash()
    assert backup.wait(PATIENCE) == 0, output.read_text()
    log.info("%s", output.read_text())
    application.await_writes()
    db1.power()
    db2.await_healthy()
    db2.run("pgctl backup verify && pgctl backup list")


def rebuild_after_loss_of_all_hosts(hosts, application, passphrase):
    db1 = hosts[1]
    log.info("all hosts are lost")
    application.await_writes()
    acknowledged = application.check_rows()
    time.sleep(70)  # The promise is that rows of this age are safe: archive_timeout, and the time that archiving takes.
    for host in hosts:
        host.crash()
    application.stop()
    at_once(lambda host: host.wipe(), hosts)
    at_once(lambda host: host.install(), hosts)
    hosts.install_packages("pgbackrest")

    db1.refuses(f"echo wrong | pgctl setup --yes --from-backup {_REPOSITORY} --passphrase-file -", "the passphrase is wrong")
    db1.run("cat >passphrase", stdin=f"{passphrase}\n".encode())
    hosts.set_up(f"--from-backup {_REPOSITORY} --passphrase-file passphrase")
    stored = application.stored()
    assert acknowledged - stored == set()
    log.info("%d of %d rows are back", len(stored), len(application.acknowledged()))
