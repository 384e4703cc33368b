"""A cluster with proxies gets this package while applications work. They notice nothing until `pgctl upgrade` has asked."""

from pathlib import Path

import pytest

from tests.drivers import session
from tests.hosts.machines import PROXIES, end, password_in, script, url_in
from tests.hosts.shell import log, wait_for

pytestmark = pytest.mark.only_ipv4("once is enough")
_USERS = 'These use the pooler now, or did recently:\n  database "shop", role "shop"\n'


class Shop:
    """A cluster of an earlier release, with address and pooler."""

    def __init__(self, hosts, commit):
        script("scripts/develop/drivers.sh")
        self.hosts = hosts.boot(package=Path(script(f"scripts/hosts-deb.sh {commit}")))
        hosts.set_up()
        hosts.install_packages(PROXIES)
        output = hosts[1].run(f"pgctl setup --yes --database shop --virtual-address {hosts.address(50)} --pooler")
        self.password = password_in(output)

    def connect(self, port, host=None):
        url = f"postgresql://shop@{host.address if host else self.hosts.address(50)}:{port}/shop"
        return session.Client("libpq", url, self.password, self.hosts.client.prefix[:2])

    def keep_connecting(self, port):
        """Returns a process that opens one session after the other, and ends at the first error."""
        psql = f"PGPASSWORD={self.password} psql -qXc SELECT -h {self.hosts.address(50)} -p {port} shop shop >/dev/null"
        return self.hosts.spawn(f"while {psql}; do sleep 0.05; done")

    def install(self, host):
        host.install()
        host.eventually("test -e /etc/pgctl-proxy/.behaviours")  # the new release has configured the proxies

    def resets(self, host):
        with self.connect(6432, host) as client:
            assert client.ask("sql SET search_path = tenant") == "done"
            return {"tenant": False, '"$user", public': True}[client.ask("sql SHOW search_path")]

    def spreads_readers(self):
        """Whether two sessions from one address reach different standbys."""
        with self.connect(5001) as first, self.connect(5001) as second:
            answers = {each.ask("sql SELECT pg_postmaster_start_time()") for each in (first, second)}
        assert not any(answer.startswith("error") for answer in answers), answers
        return len(answers) == 2


def test_the_reset_and_the_new_read_port_wait_for_consent(hosts):
    shop = Shop(hosts, "75429110")
    db1, db2, db3 = hosts

    log.info("the package refuses no session, ends none, and takes no setting from one")
    newcomers = [shop.keep_connecting(port) for port in (5000, 5001)]
    with shop.connect(6432) as pooled, shop.connect(5000) as direct, shop.connect(5001) as reader:
        clients = (pooled, direct, reader)
        assert [each.ask("sql SET search_path = tenant") for each in clients] == ["done"] * 3
        for host in hosts:
            shop.install(host)
            assert [each.ask("sql SHOW search_path") for each in clients] == ["tenant"] * 3
            db3.run(f"pgctl edit-config --yes -q -p work_mem={host.number}MB && pgctl status")
    for process in newcomers:
        assert process.poll() is None
        end(process)
    wait_for("readers on both standbys", shop.spreads_readers)
    assert "changes to the proxies wait for your consent" in db2.run("pgctl status")
    checked = db2.run("pgctl upgrade --check")
    assert _USERS in checked and "pooler_reset: " in checked

    log.info("the agents are upgraded, and the changes to the proxies are declined")
    assert "The proxies stay as they are" in db2.run("pgctl upgrade", stdin=b"y\nn\n")

    log.info("a host that was rebooted, and one whose proxies are new, do as the others")
    rebooted, renewed = (host for host in hosts if host is not db1.with_role("Leader"))
    rebooted.crash()
    rebooted.power()
    db1.await_healthy()
    renewed.run("pgctl proxy remove --yes && pgctl setup --yes --proxy")
    db1.eventually("pgctl status")
    assert [shop.resets(host) for host in hosts] == [False] * 3

    log.info("after a yes all hosts have the changes")
    db2.run("pgctl upgrade", stdin=b"y\n")
    assert [shop.resets(host) for host in hosts] == [True] * 3
    wait_for("HAProxy's first checks", lambda: not shop.spreads_readers())
    assert "Update:" not in db1.run("pgctl status")

    log.info("the way back is a setting, which no later upgrade overrides")
    db1.run("pgctl edit-config --yes -s pooler_reset=off")
    wait_for("the former behaviour", lambda: not any(shop.resets(host) for host in hosts))
    assert "Nothing to do" in db1.run("pgctl upgrade --force")


def test_a_cluster_that_has_the_reset_keeps_it_and_learns_who_uses_the_pooler(hosts):
    shop = Shop(hosts, "ed2ee920")
    db1 = hosts[1]
    state = "pgctl show-config | grep -vx 'pooler_refusal: pending'; ls -il /etc/pgctl-proxy"
    before = db1.run(state)
    for host in hosts:
        shop.install(host)
    assert db1.run(state) == before
    assert shop.resets(hosts[3])
    said = db1.run("pgctl upgrade --force 2>&1")
    assert _USERS in said and "pooler_refusal: " in said and "pooler_reset: " not in said
    assert f"@{hosts.address(50)}:5000/" in url_in(db1.run("pgctl setup --yes --database shop"))
