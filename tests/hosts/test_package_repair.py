"""A cluster that an earlier release has made gets this package while an application writes. It is repaired."""

from pathlib import Path

import pytest

from tests.hosts.application import Application
from tests.hosts.machines import PURGE, script
from tests.hosts.shell import log, wait_for

_PROCESSES = "systemctl show -P MainPID pgctl-agent pgctl-etcd; head -n 1 /var/lib/postgresql/15/main/postmaster.pid"
_NEEDRESTART_SPARES_AGENT = (
    """perl -e 'do "/etc/needrestart/conf.d/pgctl.conf"; """
    """exit !grep { "pgctl-agent.service" =~ $_ } keys %{$nrconf{override_rc}}'"""
)


@pytest.mark.only_ipv4("no host could join that release over IPv6")
def test_the_package_repairs_an_earlier_cluster_and_keeps_its_settings(hosts):
    db1, db2, db3 = make_earlier_cluster(hosts)
    application = Application(hosts)
    settings = db1.run("pgctl show-config")

    log.info("the package restarts nothing, and no entry of Debian names the data any more")
    processes = db1.run(_PROCESSES)
    for host in hosts:
        host.install()
    assert db1.run(_PROCESSES) == processes
    assert " /var/lib/postgresql/15/main" not in db1.run("pg_lsclusters")
    db1.run("grep 'pre-vote: true' /etc/pgctl/etcd.conf")
    db1.run(_NEEDRESTART_SPARES_AGENT)

    log.info("the earlier agent still configures its server")
    db1.run("pgctl edit-config --force -q -p work_mem=7MB")
    wait_for("the new work_mem", lambda: db1.sql("show work_mem") == "7MB")
    db1.run("pgctl edit-config --force -q -p work_mem=null")

    log.info("what apt purge does to that entry leaves the data alone")
    db1.attempt(PURGE)
    assert db1.sql("table kept") == "42"

    for host in (db3, db2, db1):
        host.run("systemctl restart pgctl-agent")
        host.await_healthy()
        application.await_writes()
    db1.run("pgctl upgrade --force")
    for host in hosts:
        host.run("! ls /etc/pgctl/etcd.changed 2>/dev/null")
    db1.run("! ls /etc/postgresql/15/*/postgresql.conf 2>/dev/null")
    db1.await_healthy()
    assert db1.run("pgctl show-config") == settings
    application.await_writes()
    application.check_rows()


def make_earlier_cluster(hosts):
    db1, db2, db3 = hosts.boot(package=Path(script("scripts/hosts-deb.sh fec7ac6")))
    db1.sql("create table kept as select 42 n")
    db1.run("echo 'host all all samenet scram-sha-256' >>/etc/postgresql/15/main/pg_hba.conf")
    db1.run(f"pgctl setup --yes --adopt --address {db1.address}")
    # Its agent starts the server again. After `pgctl restart` this unit might stop the new server too.
    db1.run("systemctl stop postgresql@15-main")
    db1.await_healthy("1 [a-z]*, none")
    for host in (db2, db3):
        host.join(db1.new_token())
    db1.await_healthy()
    return hosts
