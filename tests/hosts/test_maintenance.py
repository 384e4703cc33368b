"""A certificate is renewed, the cluster stops and starts, and etcd gets a later version, while an application writes."""

import re
from pathlib import Path

from tests.hosts.application import Application
from tests.hosts.machines import script
from tests.hosts.shell import log

_SHORTEN_CERTIFICATE = """cd /etc/pgctl
openssl x509 -x509toreq -in host.crt -signkey host.key -copy_extensions copy -out /tmp/short.csr 2>/dev/null
openssl x509 -req -in /tmp/short.csr -CA ca.crt -CAkey ca.key -days 1 -copy_extensions copy -out host.crt 2>/dev/null
openssl x509 -in host.crt -noout -checkend 3600"""
_LASTS_100_DAYS = "openssl x509 -noout -checkend 8640000"


def test_a_cluster_is_maintained_while_an_application_writes(hosts):
    newer_etcd = Path(script("need_newer_etcd"))
    application = Application(hosts.start_cluster())
    renew_certificate(hosts[1])
    stop_and_start(hosts)
    application.await_writes()
    application.check_rows()
    upgrade_etcd(hosts, newer_etcd)
    application.await_writes()


def renew_certificate(host):
    log.info("a certificate that ends tomorrow is renewed, for etcd, the REST API and PostgreSQL")
    host.run(_SHORTEN_CERTIFICATE)
    host.eventually(f"{_LASTS_100_DAYS} -in /etc/pgctl/host.crt")
    for server in (host.endpoint(2379), host.endpoint(8008), f"{host.endpoint(5432)} -starttls postgres"):
        host.eventually(f"openssl s_client -connect {server} </dev/null 2>/dev/null | {_LASTS_100_DAYS}")


def stop_and_start(hosts):
    db1, db2, db3 = hosts
    log.info("all servers stop, stay down while their hosts reboot, and start without a failover")
    db3.run("pgctl stop --force")
    for host in hosts:
        host.crash()
    db2.power()
    db3.power()
    db2.eventually("pgctl list | grep -c stopped | grep 2 && ! pgctl list | grep 'db1.*stopped'")
    for host in (db2, db3):
        host.run("! pgrep -x postgres")
    db2.refuses("pgctl start", "stays in maintenance mode")
    db1.power()
    db2.eventually("pgctl list | grep 'db1.*stopped'")
    db2.run("pgctl start")
    db2.await_healthy()
    assert db2.with_role("Leader") is db1
    assert db1.sql("select timeline_id from pg_control_checkpoint()") == "1"


def upgrade_etcd(hosts, program):
    log.info("etcd gets a later minor version")
    for host in hosts:
        host.run("cat >/usr/local/bin/etcd && chmod 755 /usr/local/bin/etcd", stdin=program.read_bytes())
    hosts[1].run("pgctl upgrade --force")
    version = re.search(r"etcd Version: (.*)", script(f"{program} --version"))[1]
    assert f"etcd {version}: 3 members" in hosts[1].run("pgctl list")
