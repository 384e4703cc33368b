"""The proxies are chosen once, on any member, and all hosts follow: also one that was down, and one that joins later.

While clients cannot write through them, the cluster is not healthy.
"""

import re

from pgctl.model.values import addresses
from tests.hosts.machines import PROXIES, TWO_HOSTS, password_in
from tests.hosts.shell import log, wait_for

_EVERYTHING = {"haproxy", "keepalived", "pgbouncer", "proxy"}


def units(host):
    """Returns which of the proxies' units are active."""
    listed = host.probe("systemctl list-units --state=active --plain --no-legend 'pgctl-*.service'")
    return set(re.findall(r"^pgctl-(haproxy|keepalived|pgbouncer|proxy)", listed, re.MULTILINE))


def assert_all_run(hosts, wanted):
    assert {host.name: units(host) for host in hosts} == {host.name: wanted for host in hosts}


def await_write(hosts, address, port):
    url = f"postgresql://shop@{addresses.join(address, port)}/shop?connect_timeout=3"
    hosts.client.eventually(f"psql -qX '{url}' -c 'create temp table t ()'")


def test_all_hosts_follow_one_choice_of_proxies(hosts):
    db1 = hosts.start_cluster()[1]
    hosts.client.environment["PGPASSWORD"] = password_in(db1.run("pgctl setup --yes --database shop"))
    virtual = hosts.address(50)
    add_proxies(hosts, virtual)
    follow_without_the_agent(hosts)
    break_the_path(hosts, virtual)
    remove_proxies(hosts)
    add_proxies_while_a_host_is_down(hosts, virtual)
    exempt_one_host(hosts)
    join_again(hosts)


def add_proxies(hosts, virtual):
    db1, db2, db3 = hosts
    hosts.install_packages(PROXIES, on=(db1, db2))
    assert db1.attempt(f"systemctl is-active {PROXIES}").stdout.split() == ["inactive"] * 3

    log.info("a host that lacks a package is named, and nothing changes")
    setup = f"pgctl setup --yes --virtual-address {virtual} --pooler"
    db2.refuses(setup, "On db3: .*install haproxy pgbouncer keepalived")
    assert_all_run(hosts, set())
    assert "proxy" not in db1.run("pgctl show-config")

    log.info("one command gives all hosts their proxies")
    hosts.install_packages(PROXIES, on=(db3,))
    db2.run(setup)
    assert_all_run(hosts, _EVERYTHING)
    db1.run("pgctl switchover --force")
    for port in (5000, 6432):
        await_write(hosts, virtual, port)
    db1.eventually("pgctl status")


def follow_without_the_agent(hosts):
    log.info("the proxies follow the settings while their host's agent is down, and nothing large stays afterwards")
    db1, db2, _ = hosts
    no_follower = "! pgrep -f 'follow --until-applie[d]'"
    has_affinity = "grep -q 'balance source' /etc/pgctl-proxy/haproxy.cfg"
    db1.eventually(f"{no_follower} && {has_affinity}")
    db1.run("systemctl stop pgctl-agent")
    db2.run("pgctl edit-config --force -q -s read_port_affinity=false")
    for host in hosts:
        host.eventually(f"! {has_affinity}")
    db1.run("systemctl start pgctl-agent")
    for host in hosts:
        host.eventually(no_follower)
    assert not db1.run("find /etc/pgctl-proxy ! -user root -o ! -group root").strip()
    db1.eventually("pgctl status")


def break_the_path(hosts, virtual):
    log.info("a path that is broken is not healthy")
    for host in hosts:
        host.run("systemctl stop pgctl-proxy pgctl-keepalived")
    hosts[1].eventually(f"! pgctl status >said && grep -C 9 '{virtual}' said")
    for host in hosts:
        host.run("systemctl start pgctl-proxy")
    hosts[1].eventually("pgctl status")


def remove_proxies(hosts):
    db1, _, db3 = hosts
    log.info("the proxies are removed, in two steps")
    db3.run("pgctl setup --yes --no-pooler --no-virtual-address")
    assert_all_run(hosts, {"haproxy", "proxy"})
    await_write(hosts, db1.address, 5000)
    db1.run("pgctl setup --yes --no-proxy")
    for host in hosts:
        wait_for(f"the proxies of {host} to stop", lambda host=host: not units(host))
    assert not re.search("proxy|6432|192.0.0.8", db1.run("pgctl show-config"))


def add_proxies_while_a_host_is_down(hosts, virtual):
    db1, _, db3 = hosts
    log.info("a host that is down follows when it is back")
    db3.crash()
    db1.eventually("pgctl list | grep 'Sync Standby' | grep -v db3")
    assert "db3 is unreachable" in db1.attempt(f"pgctl setup --yes --virtual-address {virtual} --pooler").output
    db3.power()
    wait_for("the proxies of db3 to start", lambda: units(db3) == _EVERYTHING)
    await_write(hosts, db3.address, 6432)


def exempt_one_host(hosts):
    db1, _, db3 = hosts
    log.info("one host can be an exception")
    db3.run("pgctl proxy remove --yes")
    db1.assert_serves(but="no proxy reaches the server of db3")
    assert "db3 had its proxies removed" in db1.attempt("pgctl setup --yes --no-pooler").output
    assert units(db3) == set()
    db3.run("pgctl setup --yes --pooler")
    assert_all_run(hosts, _EVERYTHING)


def join_again(hosts):
    db1, _, db3 = hosts
    log.info("a host that joins is refused without the packages, and follows with them")
    db3.run("pgctl leave --yes")
    db1.assert_serves(but=TWO_HOSTS)
    db3.run("dpkg -r keepalived >/dev/null")
    line = db1.new_token()
    db3.refuses(db3.join_command(line), "lacks keepalived")
    db3.run("dpkg -i /srv/debs/*/keepalived_*.deb >/dev/null")
    db3.join(line)
    db1.assert_serves()
    assert_all_run(hosts, _EVERYTHING)
