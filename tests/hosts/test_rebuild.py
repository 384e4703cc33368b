"""`setup --from-backup` beside a cluster that still runs, on a host that has other data, and from the last release."""

import shlex
from pathlib import Path

from tests.hosts.machines import ALONE, end, script
from tests.hosts.shell import log, wait_for

_REBUILD = "PGCTL_PASSPHRASE=first pgctl setup --from-backup /srv/backups"
_BUSY = """cd /; while sleep 2; do
runuser -u postgres -- psql -qo /dev/null -c "insert into told values ('busy')" -c "select pg_switch_wal()"; done"""


def write_and_archive(host, what):
    host.sql(f"insert into told values ('{what}'); select pg_switch_wal()")
    host.eventually("! ls /var/lib/postgresql/data/pg_wal/archive_status/*.ready")


def on_terminal(command, answer):
    return f"yes {answer} | head -n 5 | script -qec {shlex.quote(f'stty cols 200; {command}')} /dev/null"


def test_a_forgotten_option_does_not_cost_the_rows_of_production(hosts):
    production, staging, spare, drill = hosts.boot(4)
    hosts.install_packages("pgbackrest")
    production.run(f"pgctl setup --yes --address {production.address}")
    production.sql("create table told (what text)")
    production.run("install -d -o postgres /srv/backups && PGCTL_PASSPHRASE=first pgctl backup enable /srv/backups")
    production.assert_serves(but=ALONE)
    rebuild = f"{_REBUILD} --address {drill.address}"

    log.info("production is idle, and answers")
    drill.refuses(f"{rebuild} --yes", "(?s)still runs.*db1 answers.*--copy.*--take-over")
    drill.refuses(f"{rebuild} --copy --take-over", "exclude each other")
    drill.run(f"{rebuild} --take-over --dry-run >/dev/null")
    production.run("pgctl pause --wait && systemctl stop pgctl-agent")
    drill.refuses(f"{rebuild} --yes", "the server of db1 answers")
    production.run("systemctl start pgctl-agent")
    production.eventually("pgctl resume --wait")

    log.info("a copy's target lies within DROP DATABASE")
    production.sql("create database dropped")
    production.sql("update pg_database set datconnlimit = -2 where datname = 'dropped'")  # its first step
    moment = production.sql("select now()")
    production.sql("drop database dropped")
    production.sql("select pg_sleep(1)")  # the repository's times are whole seconds
    write_and_archive(production, "busy")
    copy = f"{_REBUILD} --address {staging.address} --copy --yes"
    staging.refuses(f"{copy} --to '{moment}'", "DROP DATABASE had already begun for dropped")
    staging.crash()

    log.info("it cannot be reached, and writes")
    hosts.split()
    write_and_archive(production, "before")
    writer = hosts.spawn(_BUSY, production)
    drill.refuses(f"{rebuild} --yes", "has just archived")
    end(writer)

    log.info("it cannot be reached, and is idle")
    write_and_archive(production, "busy")
    archiver = production.sql("select pid from pg_stat_activity where backend_type = 'archiver'")
    production.run(f"kill -STOP {archiver}")
    production.run("pgctl pause --wait && systemctl stop pgctl-agent")  # or its next check would end its archiving
    drill.refuses(on_terminal(rebuild, "n"), "(?s)permanently gone.*nothing was changed")
    drill.run("! ls /etc/pgctl/*")
    assert "gets a new CA" in drill.run(f"{rebuild} --yes 2>&1")
    drill.assert_serves(but=ALONE)
    ca_certificate = production.run("cat /etc/pgctl/ca.crt")
    assert drill.run("cat /etc/pgctl/ca.crt") != ca_certificate
    for name in ("ca.crt", "ca.key"):
        spare.run(f"mkdir -p saved && cat >saved/{name}", stdin=f"{production.run(f'cat /etc/pgctl/{name}')}\n".encode())
    write_and_archive(drill, "drill")
    production.run(f"kill -CONT {archiver}")
    write_and_archive(production, "later")
    drill.crash()
    production.crash()
    restore_production(spare)
    assert spare.run("cat /etc/pgctl/ca.crt") == ca_certificate


def restore_production(spare):
    rebuild = f"{_REBUILD} --address {spare.address}"
    spare.refuses(f"{rebuild} --yes", "(?s)more than one history.*--timeline 1 or --timeline 2")

    log.info("the host's own server is not adopted")
    spare.sql("create database leftover")
    spare.refuses(on_terminal(f"{rebuild} --timeline 1 --take-over", "y"), "has databases of its own")

    log.info("a second run does not claim other data than the first one has restored")
    rebuild += " --port 5433 --ca-dir saved --yes"
    spare.run(
        f"env --default-signal=INT {rebuild} --timeline 1 & "
        "until test -e /var/lib/postgresql/data.pgbackrest/restored-with; do kill -0 $! || exit; sleep 0.1; done; "
        "kill -INT $!; wait"
    )
    spare.refuses(f"{rebuild} --timeline 2", "an earlier run has restored them with --timeline 1")
    spare.run(f"{rebuild} --timeline 1")
    assert spare.sql("select what from told where what <> 'busy' order by 1", "-p 5433").split() == ["before", "later"]


def test_a_repository_of_the_last_release_gives_a_copy_and_a_rebuild(hosts):
    hosts.boot_bare()
    lost, staging, rebuilt = hosts
    lost.install(Path(script("scripts/hosts-deb.sh ae2f61ff")))
    staging.install()
    rebuilt.install()
    hosts.install_packages("pgbackrest")
    lost.run(f"pgctl setup --yes --address {lost.address}")
    lost.sql("create table told (what text)")
    lost.run("install -d -o postgres /srv/backups && PGCTL_PASSPHRASE=first pgctl backup enable /srv/backups")
    write_and_archive(lost, "before")
    secrets = r"md5sum /etc/pgctl/ca.key; grep -oP 'password: \W?\K[\w-]+' /etc/pgctl/pgctl.yaml | sort -u"
    former_secrets = lost.run(secrets).splitlines()
    lost.crash()

    staging.run(f"{_REBUILD} --address {staging.address} --copy --yes")
    assert staging.sql("table told") == "before"
    assert len(former_secrets) > 2 and set(former_secrets).isdisjoint(staging.run(secrets).splitlines())
    assert "the CA, all passwords" in rebuilt.run(f"{_REBUILD} --address {rebuilt.address} --take-over --yes 2>&1")
    rebuilt.assert_serves(but=ALONE)
    assert rebuilt.sql("table told") == "before" and rebuilt.run(secrets).splitlines() == former_secrets

    log.info("the rebuilt cluster gets a standby cluster")
    staging.run("pgctl leave --local --yes")
    staging.run(f"{rebuilt.run('pgctl token new --standby-cluster')} --yes --address {staging.address}")
    write_and_archive(rebuilt, "later")
    wait_for("the row", lambda: staging.sql("select count(*) from told") == "2")
