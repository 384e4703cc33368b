"""The life of a cluster in EL's layout, behind firewalld, from the RPM."""

import re

import pytest

from tests.hosts import red_hat
from tests.hosts.application import Application
from tests.hosts.machines import PROXIES
from tests.hosts.shell import log, wait_for

_PROCESSES = "systemctl show -P MainPID pgctl-agent pgctl-etcd; pgrep -xo postgres"
_CLIENTS = "host all all samenet scram-sha-256"


@pytest.mark.only_ipv4("once is enough")
def test_a_server_becomes_a_cluster_and_a_server_again(hosts):
    db1, db2, db3 = red_hat.boot(hosts, packages=f"pgbackrest {PROXIES}")
    unit, data_dir = red_hat.create_server(db1)
    db1.run(f"echo '{_CLIENTS}' >>{data_dir}/pg_hba.conf")
    db1.sql("create table kept as select 42 n")
    started = db1.sql("select pg_postmaster_start_time()")

    log.info("adoption and joins")
    run_behind_firewall(f"pgctl setup --yes --adopt --address {db1.address}", db1)
    assert db1.sql("select pg_postmaster_start_time()") == started
    db1.run("pgctl restart --pending --force")
    for host in (db2, db3):
        run_behind_firewall(db1.join_command(db1.new_token()), host)
    db1.await_healthy()

    log.info("one address, and backups")
    run_behind_firewall(f"pgctl setup --yes --pooler --virtual-address {hosts.address(100)}", db1, db2, db3)
    application = Application(hosts)
    db1.run("install -d -o postgres /srv/backups && pgctl backup enable --yes --restart /srv/backups && pgctl backup verify")

    log.info("the package is installed again, and restarts nothing")
    before = db1.run(f"{_PROCESSES}; stat -c %U /etc/pgctl")
    db1.run(f"{red_hat.INSTALL} --replacepkgs /srv/pgctl.rpm && rpm --verify --nodeps pgctl")
    assert db1.run(f"{_PROCESSES}; stat -c %U /etc/pgctl") == before

    fail_over(db1, db2, application)
    assert not db1.succeeds(f"systemctl is-active {unit}")

    log.info("the primary reboots")
    reboot(db2.with_role("Leader"))
    db1.await_healthy()
    application.await_writes()
    application.check_rows()
    db1.run("pgctl backup now")

    log.info("all hosts leave, and the last one has its server without pgctl")
    make_leader(db1)
    application.stop()
    for host in (db3, db2, db1):
        host.run("pgctl leave --yes")
        host.run("rpm --erase pgctl && ! ls /opt/pgctl /usr/bin/pgctl 2>/dev/null | grep .")
    reboot(db1)
    db1.run(f"systemctl is-active {unit}")
    assert db1.sql("update kept set n = n + 1 returning n") == "43"
    assert application.acknowledged() <= set(db1.sql("select n from rows", "shop").split())


def run_behind_firewall(command, host, *others):
    """The command must first be refused. The line that it prints, run on these hosts, must be all that it needs."""
    rules = host.run("firewall-cmd --list-all")
    refusal = host.attempt(command)
    assert refusal.status != 0 and host.run("firewall-cmd --list-all") == rules
    (line,) = re.findall(r"firewall-cmd .*", refusal.output)
    for each in (host, *others):
        each.run(line)
    host.run(command)


def make_leader(host):
    if host.with_role("Leader") is not host:
        host.run(f"pgctl switchover --force --candidate {host.name}")
    host.await_healthy()
    host.await_synchronous_standby()


def fail_over(primary, other, application):
    log.info("the primary loses its power, and keeps its log when it returns as a standby")
    make_leader(primary)
    application.await_writes()
    primary.sql("do $$ begin raise log 'last words'; end $$")
    primary.eventually("grep -r 'last words' /var/log/postgresql")
    primary.crash()
    application.await_writes()
    primary.power()
    other.await_healthy()
    other.await_synchronous_standby()
    application.check_rows()
    primary.run("grep -r 'last words' /var/log/postgresql")


def reboot(host):
    host.run("systemctl --no-block poweroff")
    wait_for("the shutdown", lambda: not host.succeeds("true"))
    host.crash()
    host.power()
