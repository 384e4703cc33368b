"""Faults and refusals at two sites that are 30 ms apart, while two clients write. test_rehearsal_sites.py has the rest.

It logs the longest gap of each client in each procedure. SITE=1 gives each site one host, and leaves out the failovers.
"""

import os
import re
import sys
import time
from contextlib import contextmanager

import pytest

from tests import writing
from tests.hosts.machines import at_once, password_in
from tests.hosts.shell import PATIENCE, log, wait_for

pytestmark = pytest.mark.only_ipv4("the delay between the sites is made for IPv4")

_REPOSITORY = "/srv/backups"
_SIZE = int(os.environ.get("SITE") or 3)


def _rows(host, what="writer || n", where="true"):
    """Returns that value of each row. They come in one line, which keeps the log readable."""
    return set(host.sql(f"select string_agg({what}, ' ') from rows where {where}", "shop").split())


class Writer:
    """A client that keeps its connection string whatever happens."""

    def __init__(self, hosts, name, url):
        self.name = name
        self.url = url
        self._file = hosts.directory / f"written-{name}"
        insert = f"insert into rows values ('{name}', %s)"
        hosts.spawn(f"exec {sys.executable} -m tests.writing '{url}' \"{insert}\" >{self._file} 2>{self._file}.errors")

    def acknowledged(self):
        """Returns the time of each row, by its number."""
        return writing.read_printed(self._file)

    def await_writes(self):
        now = time.time()
        wait_for(f"rows of {self.name}", lambda: sum(at > now for at in self.acknowledged().values()) > 5, within=120)

    def longest_gap(self, since):
        times = [since, *(at for at in self.acknowledged().values() if at > since)]
        return max(later - earlier for earlier, later in zip(times, times[1:], strict=False))

    def missing_on(self, host):
        acknowledged = self.acknowledged().keys()
        return acknowledged - _rows(host, "n::text", f"writer = '{self.name}'")


class Sites:
    def __init__(self, hosts):
        self.hosts = hosts
        self.east = [hosts[number] for number in range(1, 1 + _SIZE)]
        self.west = [hosts[number] for number in range(4, 4 + _SIZE)]
        self.writers = []
        self.passphrase = ""

    @contextmanager
    def procedure(self, name):
        """Logs the gaps of the clients, and waits until both sites are in order."""
        log.info("=== %s", name)
        began = time.time()
        yield
        for writer in self.writers:
            writer.await_writes()
        log.info("GAP %s: %s", name, ", ".join(f"{each.name} {each.longest_gap(began):.2f} s" for each in self.writers))

    def await_ready(self):
        for host in (self.east[0], self.west[0]):
            host.eventually(f"pgctl status >status; grep -C 20 '{_SIZE} of {_SIZE} members.*ready for a switchover' status")

    def assert_no_loss(self, site):
        leader = site[0].with_role("Leader")
        assert [writer.missing_on(leader) for writer in self.writers] == [set(), set()]


def test_the_service_survives_the_loss_of_a_site(hosts):
    hosts.boot(3 + _SIZE)
    sites = Sites(hosts)
    at_once(lambda host: host.crash(), [host for host in hosts if host not in (*sites.east, *sites.west)])
    hosts.spawn(f"exec {sys.executable} tests/hosts/wan.py")
    with_prod_as_primary = (create, switch, switch_over_inside, fail_over_inside, lose_site)
    for step in (*with_prod_as_primary, rotate, fall_far_behind, pair_again, remove, restore):
        step(sites)


def create(sites):
    db1 = sites.east[0]
    sites.hosts.install_packages("haproxy pgbouncer pgbackrest", on=(*sites.east, *sites.west))
    password = password_in(db1.run(f"pgctl setup --yes --address {db1.address} --pooler --database shop"))
    for host in sites.east[1:]:
        host.join(db1.new_token())
    db1.sql("create table rows (writer text, n bigint); grant all on rows to shop", "shop")
    db1.run(f"install -d -o postgres {_REPOSITORY} && pgctl edit-config --force -q -s restore_test_interval=0")
    (sites.passphrase,) = re.findall(r"^    (\S+)$", db1.run(f"pgctl backup enable {_REPOSITORY}"), re.MULTILINE)

    first, *others = sites.west
    setup = f"{db1.run('pgctl token new --standby-cluster')} --yes --address {first.address}"
    first.run(f"{setup} && systemctl stop pgctl-agent pgctl-etcd")  # as after an interrupted run
    output = first.run(setup)
    for host, line in zip(others, re.findall(r"pgctl join .*", output), strict=False):
        host.join(line)
    sites.await_ready()
    assert "pgctl_pair_lag_seconds" in db1.with_role("Leader").run(_METRICS)
    for name, option in (("pooled", "--pooler"), ("direct", "")):
        url = db1.run(f"pgctl dsn --for libpq --database shop --username shop {option}").replace(
            "shop@", f"shop:{password}@"
        )
        assert first.address in url
        sites.writers.append(Writer(sites.hosts, name, url))
        sites.writers[-1].await_writes()


_METRICS = """python3 -c '
import base64, re, ssl, urllib.request
password = re.search(r"username: reader, password: [^\\w-]?([\\w-]+)", open("/etc/pgctl/pgctl.yaml").read())[1]
login = {"Authorization": "Basic " + base64.b64encode(f"reader:{password}".encode()).decode()}
request = urllib.request.Request("https://localhost:8008/metrics", headers=login)
print(urllib.request.urlopen(request, context=ssl.create_default_context(cafile="/etc/pgctl/ca.crt")).read().decode())
' | grep ^pgctl_pair"""


def switch(sites):
    db1 = sites.east[0]
    db1.run("pgctl switchover --to-cluster prod-dr --dry-run")
    for target, site in (("prod-dr", sites.west), ("prod", sites.east)):
        with sites.procedure(f"switch to {target}"):
            db1.run(f"pgctl switchover --to-cluster {target} --yes")
        sites.assert_no_loss(site)
        site[0].run("pgctl backup now")
        sites.await_ready()
        if site is sites.west:
            cut_off_the_poolers(sites)


@contextmanager
def without_an_error(sites):
    """A client of the poolers connects again for each row meanwhile, and must never fail."""
    done = sites.hosts.directory / "done"
    done.unlink(missing_ok=True)
    insert = f"psql -qX '{sites.writers[0].url}' -c \"insert into rows values ('anew', 0)\""
    client = sites.hosts.spawn(f"until [ -e {done} ]; do {insert} || exit; sleep 0.1; done; {insert}")
    yield
    done.touch()
    assert client.wait(PATIENCE) == 0


def cut_off_the_poolers(sites):
    """The clients' strings name the standby site first."""
    with sites.procedure("a broken link between the clients' proxies and the primary"):
        sites.hosts.split()
        for host in sites.east:
            pooler = f"postgresql://shop@{host.endpoint(6432)}/shop?connect_timeout=2"
            sites.hosts.client.eventually(f"psql -wX '{pooler}' 2>&1 | grep 'Connection refused'")
        with without_an_error(sites):
            assert sites.east[0].attempt("pgctl status --nagios").status == 2
        sites.east[0].run("""python3 -c 'import urllib.request as web; web.urlopen("http://127.0.0.1:5003/health")' """)
    sites.hosts.unite()
    for host in sites.east:
        host.eventually("systemctl is-active pgctl-pgbouncer")
    sites.await_ready()


def switch_over_inside(sites):
    if _SIZE >= 3:
        sites.east[0].await_synchronous_standby()
        with sites.procedure("an ordinary switchover"), without_an_error(sites):
            sites.east[0].run("pgctl switchover --yes")
        sites.await_ready()


def fail_over_inside(sites):
    for site, role in ((sites.east, "Leader"), (sites.west, "Standby Leader")) if _SIZE >= 3 else ():
        sites.east[0].await_synchronous_standby()
        lost = site[0].with_role(role)
        with sites.procedure(f"loss of the {role.lower()}"):
            lost.crash()
            other = next(host for host in site if host is not lost)
            wait_for("another leader", lambda: other.with_role(role) not in (None, lost))  # noqa: B023
        lost.power()
        sites.await_ready()
        sites.assert_no_loss(sites.east)


def lose_site(sites):
    db1 = sites.east[0]
    db4 = sites.west[0]
    with sites.procedure("a broken link"):
        sites.hosts.split()
        began = time.monotonic()
        for host in (db1, db4):
            host.eventually("pgctl status >status; grep -C 20 'no member of .* has answered' status")
        log.info("GAP both sites report the link after %.0f s", time.monotonic() - began)
    log.info("=== the loss of the primary's site")
    at_once(lambda host: host.crash(), sites.east)
    with sites.procedure("an emergency promotion, from the command"):
        assert "The last commit that reached prod-dr was made at" in db4.run("pgctl promote-cluster --yes")
    with sites.procedure("the return of the lost site"):
        at_once(lambda host: host.power(), sites.east)
        db1.eventually("pgctl status >status; grep -C 20 'was out of service, and cannot ask' status")
        assert not any(host.succeeds("runuser -u postgres -- psql -Xc 'create table wrong ()'") for host in sites.east)
        sites.hosts.unite()
        sites.await_ready()
    status = db1.eventually("pgctl status >status; grep -C 20 'transactions .* never reached prod-dr' status")
    missing = sum(len(writer.missing_on(db4.with_role("Leader"))) for writer in sites.writers)
    assert 0 < missing <= int(re.search(r"(\d+) transactions", status)[1])
    assert db1.run("ls -d /var/lib/postgresql/*.diverged-*")


def rotate(sites):
    sites.east[0].refuses("pgctl rotate passwords --yes", "Run this on a member of prod-dr")
    for secret in ("passwords", "ca"):
        with sites.procedure(f"rotate {secret}"):
            sites.west[0].run(f"pgctl rotate {secret} --yes")
        sites.await_ready()


def fall_far_behind(sites):
    """The primary gives the WAL up, as it does before its disk is full."""
    log.info("=== the standby cluster catches up from the repository")
    primary = sites.west[0].with_role("Leader")
    for host in sites.east:
        host.run("runuser -u postgres touch /var/lib/postgresql/data/not-cloned-again")
    sites.east[0].run("pgctl stop --force")
    primary.run("pgctl edit-config --force -q -p wal_keep_size=16MB -p max_slot_wal_keep_size=16MB")
    for _ in range(6):
        primary.sql("insert into rows values ('filler', 0); select pg_switch_wal(); checkpoint", "shop")
        primary.eventually("! ls /var/lib/postgresql/data/pg_wal/archive_status/*.ready")
    primary.run("pgctl edit-config --force -q -p wal_keep_size=128MB -p max_slot_wal_keep_size=-1")
    sites.east[0].attempt("pgctl start")
    sites.await_ready()
    for host in sites.east:
        host.run("test -e /var/lib/postgresql/data/not-cloned-again")
    standby_leader = sites.east[0].with_role("Standby Leader")  # any member may have won the leader race
    standby_leader.run("grep -h -m 2 'restored log file' /var/log/postgresql/postgresql-prod-*.log")


def pair_again(sites):
    """The standby cluster is given up while it is cut off, so it keeps its record. Its hosts began as the primary site."""
    primary = sites.west[0]
    standby = sites.east[-1]
    sites.hosts.split()
    assert "prod was not told" in primary.run("pgctl unpair --yes 2>&1")
    sites.hosts.unite()
    line = f"{primary.run('pgctl token new --standby-cluster')} --yes"
    primary.refuses(line, "has a cluster already")
    assert "receives its WAL" in standby.run(line)
    sites.await_ready()
    primary.run("pgctl unpair --yes")
    standby.refuses(line, "token")
    standby.run(f"{primary.run('pgctl token new --standby-cluster')} --yes")
    sites.await_ready()


def remove(sites):
    """As the manual prints it. The first site is the standby cluster by now."""
    with sites.procedure("the removal of the standby cluster"):
        sites.west[0].run("pgctl unpair --yes")
        for host in sites.east:
            assert "Its data move to" in host.run("pgctl leave --yes")
            host.run("! pg_isready")


def restore(sites):
    """A recovery across the promotions has the rows of the history that went on, and none of those left behind."""
    log.info("=== a restore")
    primary = sites.west[0].with_role("Leader")
    rows = _rows(primary)
    primary.sql("select pg_switch_wal()")
    primary.eventually("! ls /var/lib/postgresql/data/pg_wal/archive_status/*.ready")
    primary.run("pgctl backup list")
    last = sites.hosts[3]
    at_once(lambda host: host.crash(), [host for host in (*sites.east, *sites.west) if host is not last])
    last.wipe()
    last.install()
    sites.hosts.install_packages("haproxy pgbouncer pgbackrest", on=(last,))
    last.run(f"echo {sites.passphrase} >/srv/passphrase")
    last.run(f"pgctl setup --yes --from-backup {_REPOSITORY} --passphrase-file /srv/passphrase --no-proxy")
    assert rows <= _rows(last)
    assert "pair:" not in last.run("pgctl show-config")


def test_a_plain_server_moves_onto_pgctl(hosts):
    old, db2, db3 = hosts.boot()
    old.sql("create role shop login password 'secret'; create role mover login replication password 'moves'")
    old.sql(
        "create database shop owner shop; alter system set listen_addresses = '*'; alter system set max_connections = 130"
    )
    old.sql("create table rows (writer text, n bigint); grant all on rows to shop", "shop")
    old.run("echo 'host all,replication all samenet md5' >>$(ls /etc/postgresql/*/main/pg_hba.conf)")
    old.run("pg_ctlcluster $(ls /etc/postgresql) main restart")

    db2.run("echo wrong >password")
    setup = f"pgctl setup --yes --standby-of {old.address} --replication-user mover --replication-password-file password"
    refused = db2.attempt(setup)
    assert refused.status == 1 and refused.output.count("password authentication failed") == 1
    db3.join(re.search(r"pgctl join .*", db2.run(f"echo moves >password && {setup}"))[0])
    db2.refuses(setup.replace(old.address, db3.address), "does not follow")
    everywhere = ",".join(host.address for host in hosts)
    writer = Writer(hosts, "shop", f"postgresql://shop:secret@{everywhere}/shop?target_session_attrs=read-write")
    writer.await_writes()
    db2.attempt("pgctl status")
    db2.refuses("pgctl promote-cluster --yes", "still accepts writes")

    old.run("pg_ctlcluster --skip-systemctl-redirect -m immediate $(ls /etc/postgresql) main stop")
    db2.refuses("pgctl promote-cluster --yes", "has not replayed its shutdown checkpoint")
    db2.eventually("pgctl status >status; grep -C 20 'receives no WAL' status || pgctl doctor | grep 'receives no WAL'")
    old.run("systemctl restart postgresql@$(ls /etc/postgresql)-main")
    wait_for("the stream", lambda: old.sql("select state from pg_stat_replication") == "streaming")
    writer.await_writes()

    began = time.time()
    old.run("pg_ctlcluster $(ls /etc/postgresql) main stop")
    assert "has replayed all its WAL" in db2.run("pgctl promote-cluster --yes")
    writer.await_writes()
    log.info("GAP the move: %.2f s", writer.longest_gap(began))
    assert writer.missing_on(db2) == set()
    db2.await_synchronous_standby()
    db2.run("pgctl rotate passwords --yes && pgctl switchover --yes")
    writer.await_writes()
    assert writer.missing_on(db3) == set()
