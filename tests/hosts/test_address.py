"""One address for applications: psql, JDBC and node-postgres write through it while the hosts fail.

Each host in turn is switched over, reboots and loses its power. Then one is forgotten, and another one leaves.
ROUNDS="1" tries fewer hosts.
"""

import json
import os
import re
import shlex
import time

import pytest

from tests.hosts.drivers import Drivers
from tests.hosts.machines import PROXIES, password_in, url_in
from tests.hosts.shell import PATIENCE, log, wait_for


@pytest.mark.also_ipv6
def test_applications_keep_writing_through_one_address(hosts, tmp_path):
    stage = Stage(hosts, tmp_path)
    stage.make_cluster()
    stage.check_admission()
    stage.drivers.start()
    stage.drivers.await_commits("the start")
    for number in (os.environ.get("ROUNDS") or "1 2 3").split():
        host = hosts[int(number)]
        stage.switch_over_under_load(host)
        stage.reboot(host)
        stage.cut_power(host)
    stage.freeze_pooler()
    lost = stage.lose_and_forget_holder()

    acknowledged = stage.drivers.stop()
    assert acknowledged - set(hosts.client.probe(stage.psql(5000, "select name from rows")).split()) == set()
    log.info("all %d rows are there", len(acknowledged))

    leader = stage.next_to(lost).with_role("Leader")
    (standby,) = set(hosts) - {leader, lost}
    stage.leave_and_join(leader, standby)
    stage.drop_and_add_pooler(leader, standby)


class Stage:
    """The hosts with their virtual address and the clients, and the steps of the test."""

    def __init__(self, hosts, place):
        self.hosts = hosts
        self.client = hosts.client
        self.place = place
        self.virtual = hosts.address(50)
        self.drivers = Drivers(hosts, place)

    def psql(self, port, statement, options=""):
        """Returns the command that runs the statement through the virtual address."""
        tls = f"sslmode=verify-full sslrootcert={self.place}/ca.crt"
        return f"psql -XAt 'host={self.virtual} port={port} user=shop dbname=shop {tls} {options}' -c '{statement}'"

    def next_to(self, host):
        return self.hosts[host.number % 3 + 1]

    def holders(self):
        return [host for host in self.hosts if host.succeeds(f"ip -o address | grep -q ' {self.virtual}/'")]

    def await_settled(self, host):
        host.await_healthy()
        host.eventually("pgctl doctor | grep 'no errors'")

    def await_forgotten(self, member, gone):
        """Waits until neither the member's proxies nor the cluster's settings name the host that is gone."""
        in_proxies = f"grep -rF -e '{gone.endpoint(5002)}' -e ' {gone.address}/' /etc/pgctl-proxy"
        member.eventually(f"! {in_proxies} && ! pgctl show-config | grep -F '{gone.address}'")

    def make_leader(self, host):
        """Only a synchronous standby may take over, so both standbys become synchronous for the switchover."""
        if host.with_role("Leader") is host:
            return
        host.run("pgctl edit-config --force -q -s synchronous_node_count=2")
        host.eventually(f"pgctl list | grep -q '{host.name} .*Sync Standby'")
        host.run(f"pgctl switchover --force --candidate {host.name}")
        host.run("pgctl edit-config --force -q -s synchronous_node_count=null")
        host.eventually("pgctl list | grep -c 'Sync Standby' | grep -qx 1")

    def make_holder(self, host):
        for other in self.hosts:
            if other is not host:
                other.run("systemctl stop pgctl-proxy pgctl-keepalived")
        wait_for(f"the address to move to {host}", lambda: self.holders() == [host])
        for each in self.hosts:
            each.run("systemctl start pgctl-proxy")  # which starts keepalived

    # --- the steps ----------------------------------------------------------------------------------------

    def make_cluster(self):
        db1, db2, _ = self.hosts.boot()
        proxies = f"--virtual-address {self.virtual} --pooler"
        db1.refuses(f"pgctl setup --yes {proxies}", "apt install haproxy pgbouncer keepalived")
        self.hosts.install_packages(PROXIES)
        db1.refuses(f"pgctl setup --yes --virtual-address {db2.address}", "has the address")
        if self.hosts.ip == 4:
            output = self.hosts.set_up(f"{proxies} --database shop")
        else:
            log.info("this cluster gets its proxies later, by one command on a standby's host")
            self.hosts.set_up()
            output = db2.run(f"pgctl setup {proxies} --database shop")
        self.client.environment["PGPASSWORD"] = password_in(output)
        (self.place / "ca.crt").write_text(db1.probe("cat /etc/pgctl/ca.crt"))
        self.client.eventually(f"psql -qX '{url_in(output)}' -c 'create table rows (name text); create table load (n int)'")
        self.await_settled(db1)

    def check_admission(self):
        log.info("the proxies admit whom pg_hba admits, and nobody else")
        db1 = self.hosts[1]
        outside = self.client.run(f"psql -XAt 'host={db1.address} user=shop' -c 'select inet_client_addr()'")
        question = "select inet_client_addr(), pg_is_in_recovery()"
        assert self.client.run(self.psql(5000, question)) == f"{outside}|f"
        assert self.client.run(self.psql(5001, question)) == f"{outside}|t"

        password = re.search(r'^"postgres" "(.*)"$', db1.probe("cat /etc/pgctl/pgbouncer.users"), re.MULTILINE)[1]
        superuser = f"user=postgres password={password}"
        for port in (5000, 5001, 6432):
            for options in ("dbname=postgres", "sslmode=disable", superuser):
                self.client.refuses(self.psql(port, "select 1", options), "pg_hba.conf|login rejected|client certificate")
        self.client.refuses(self.psql(6432, "show users", f"dbname=pgbouncer {superuser}"), "login rejected")

        rules = json.loads(db1.probe("pgctl show-config -f json"))["postgresql"]["pg_hba"]
        self._set_pg_hba([f"host all shop {outside}/{32 if self.hosts.ip == 4 else 128} reject", *rules])
        for port in (5000, 6432):
            self.client.eventually(f"{self.psql(port, 'select 1')} 2>&1 | grep reject")
        self._set_pg_hba(rules)
        for port in (5000, 6432):
            self.client.eventually(self.psql(port, "select 1"))

    def _set_pg_hba(self, rules):
        self.hosts[1].run(f"pgctl edit-config --force -q -s {shlex.quote(f'postgresql.pg_hba={json.dumps(rules)}')}")

    def switch_over_under_load(self, host):
        self.make_leader(host)
        self.await_settled(host)
        log.info("%s is switched over, at 500 transactions a second through the pooler", host)
        holders = self.holders()
        errors = [self.drivers.errors(driver) for driver in ("jdbc", "node")]
        (self.place / "load.sql").write_text("insert into load values (1)\n")
        pgbench = f"pgbench -n -f {self.place}/load.sql -c 10 -R 500 -T 12 '{self.drivers.string('libpq --pooler')}'"
        load = self.hosts.spawn(f"{pgbench} >{self.place}/pgbench 2>&1")
        time.sleep(2)  # The load runs for a while before the switchover, and after it.
        host.run("pgctl switchover --force")
        status = load.wait(PATIENCE)
        report = (self.place / "pgbench").read_text()
        log.info("%s", report)
        assert status == 0 and re.search("failed transactions: 0 |^tps", report, re.MULTILINE), "a client saw an error"
        assert [self.drivers.errors(driver) for driver in ("jdbc", "node")] == errors
        assert self.holders() == holders

    def reboot(self, host):
        self.make_leader(host)
        log.info("%s reboots as the primary; the address is on %s", host, self.holders())
        host.run("systemctl --no-block poweroff")
        wait_for(f"{host} to be off", lambda: not host.succeeds("true"))
        self.drivers.await_commits("it is off")
        host.crash()
        host.power()
        self.await_settled(self.next_to(host))

    def cut_power(self, host):
        """The address is lost with db1 and db2. With db3 it is not, so the proxies must end the statements that hang."""
        other = self.next_to(host)
        keeps_address = host.number == 3
        self.make_leader(host)
        self.make_holder(other if keeps_address else host)
        self.drivers.await_commits("the address has moved")
        log.info("%s loses its power as the primary; the address is on %s", host, self.holders())
        timeouts = self._client_timeouts()
        host.crash()
        wait_for("another leader", lambda: other.with_role("Leader") not in (None, host), every=1)
        promoted = other.with_role("Leader").run("stat -c %.3Y /var/lib/postgresql/data/pg_wal/*.history")
        self.drivers.await_commits("the promotion", max(map(float, promoted.split())))
        if keeps_address:
            assert self._client_timeouts() == timeouts
        host.power()
        self.await_settled(other)

    def _client_timeouts(self):
        return sum("Query read timeout" in line for line in self.drivers.errors("node"))

    def freeze_pooler(self):
        (holder,) = self.holders()
        log.info("the pooler of %s hangs, and the address leaves", holder)
        holder.run("kill -STOP $(systemctl show -P MainPID pgctl-pgbouncer)")
        wait_for("the address to move", lambda: self.holders() in [[host] for host in self.hosts if host is not holder])
        self.drivers.await_commits("the address has moved")
        holder.run("kill -CONT $(systemctl show -P MainPID pgctl-pgbouncer)")

    def lose_and_forget_holder(self):
        """Returns the host that is lost."""
        (holder,) = self.holders()
        other = self.next_to(holder)
        log.info("%s is lost with the address, and forgotten", holder)
        holder.crash()
        self.drivers.await_commits("the loss")
        other.eventually(f"pgctl forget --force {holder.name}")
        self.await_forgotten(other, holder)
        self.drivers.await_commits("it is forgotten")
        return holder

    def leave_and_join(self, leader, standby):
        log.info("%s leaves as the primary, and joins again", leader)
        leader.await_synchronous_standby()
        leader.run("pgctl leave --yes")
        files = "ls -d /etc/pgctl-proxy /etc/pgctl/* 2>/dev/null"
        assert leader.run(f"{files}; ip rule | grep 5002; ss -ltn | grep -E ':500|:6432'; true") == ""
        self.await_forgotten(standby, leader)
        self.client.eventually(self.psql(6432, "insert into load values (1)"))
        leader.join(standby.new_token())

    def drop_and_add_pooler(self, one, other):
        log.info("the pooler is dropped on one host, and added again on the other")
        other.run("pgctl setup --no-pooler")
        one.eventually("! systemctl is-active pgctl-pgbouncer && ! pgctl show-config | grep -E '6432|192.0.0.8'")
        one.run("pgctl setup --pooler")
        self.client.eventually(self.psql(6432, "insert into load values (1)"))
        other.eventually("pgctl doctor -f tsv >found; grep -q . found && ! grep -E '^proxy|^pooler' found")
