"""The proxies' setting, their files, and what the pooler admits."""

import getpass
import subprocess

import pytest

from pgctl.config.layout import Layout
from pgctl.model.settings import proxy_setting, settings_document
from pgctl.model.settings.pair_setting import Pair
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.settings.settings_table import Settings
from pgctl.primitives.units import Wall
from pgctl.setup.certificates import ca
from pgctl.setup.proxy import access, programs, services
from pgctl.setup.system import host
from pgctl.setup.system.steps import File
from tests.balancer import HAPROXY, needs_haproxy
from tests.unit.setup.examples import SITE, THREE

EVERYWHERE = ("0.0.0.0/0", "::/0")


@pytest.mark.parametrize(
    ("value", "why"),
    [
        ("on", "must be a mapping"),
        ({"hosts": ["db1"]}, "must be a mapping"),
        ({"hosts": {"db1\n  script /tmp/x": "192.0.2.1"}}, "needs the name of a host"),
        ({"hosts": {"db1": "db1.example.org"}}, "needs an IP address"),
        ({"virtual_address": "192.0.2.50/24"}, "needs an IP address"),
        ({"virtual_adress": "192.0.2.50"}, "virtual_address"),
        ({"names": ["two words"]}, "needs the name of a host"),
        ({"pooler": "maybe"}, "true or false"),
        ({"router_id": 256}, "from 1 to 255"),
    ],
)
def test_only_names_addresses_and_numbers_reach_the_files_of_root(value, why):
    (error,) = settings_document.errors({"proxy": value})
    assert error.startswith("proxy ") and why in error
    assert settings_document.read({"proxy": value})[0].proxy is None


def test_an_address_loses_its_zone_which_may_be_any_text():
    assert proxy_setting.read({"virtual_address": "2001:DB8:0::5%x }"}).virtual_address == "2001:db8::5"


def test_poolers_and_their_rule_follow_the_hosts_and_leave_with_the_last():
    before = {"ttl": 40, "postgresql": {"pg_hba": ["host all all all reject"], "poolers": ["192.0.2.9:6432/app"]}}
    three = access.with_proxy(before, Proxy(), THREE)
    assert three["postgresql"] == {
        "pg_hba": ["host all all 192.0.0.8/32 scram-sha-256", "host all all all reject"],
        "poolers": ["192.0.2.9:6432/app", "192.0.2.1:6432", "192.0.2.2:6432", "192.0.2.3:6432"],
    }
    assert (settings_document.errors(three), settings_document.read(three)[0].proxy) == ((), THREE)
    assert access.with_proxy(three, THREE, THREE) == three
    one = THREE._replace(hosts={"db1": "2001:db8::1"})
    moved = access.with_proxy(three, THREE, one)
    assert moved["postgresql"]["poolers"] == ["192.0.2.9:6432/app", "[2001:db8::1]:6432"]
    assert moved["proxy"]["hosts"] == {"db1": "2001:db8::1"}
    assert access.with_proxy(three, THREE, THREE._replace(pooler=False))["postgresql"] == before["postgresql"]
    assert access.with_proxy(moved, one, one._replace(hosts={})) == before


@pytest.mark.parametrize(
    ("line", "rules"),
    [
        ("hostssl shop shop 10.0.0.0/8 scram-sha-256 # why", ["hostssl shop shop 10.0.0.0/8 scram-sha-256"]),
        ('host "a b", c "x#y" 10.0.0.0 255.255.0.0 md5', ['host "a b",c "x#y" 10.0.0.0/16 md5']),
        ("host sameuser all 2001:db8::/32 trust", ["host sameuser all 2001:db8::/32 md5"]),
        ("host all bob \\\n10.0.0.0/8 md5", ["host all bob 10.0.0.0/8 md5"]),
        ("local all all peer", []),
        ("hostssl replication all all scram-sha-256", []),
        # What PgBouncer cannot evaluate admits nobody, and rejects everybody.
        ("host all +staff,bob 10.0.0.0/8 md5", ["host all bob 10.0.0.0/8 md5"]),
        ("host samerole all 10.0.0.0/8 md5", []),
        ("host all all .example.org md5", []),
        ("host all +staff,bob 10.0.0.0/8 reject", ["host all all 10.0.0.0/8 reject"]),
        ('host @secret "/^adm" 10.0.0.0/8 reject', ["host all all 10.0.0.0/8 reject"]),
        ("host shop bob .example.org reject", [f"host shop bob {each} reject" for each in EVERYWHERE]),
        ("host shop bob 10.0.0.0 255.0.255.0 reject", [f"host shop bob {each} reject" for each in EVERYWHERE]),
        # A password must not replace what a line asks for.
        ("hostssl all bob 10.0.0.0/8 scram-sha-256 clientcert=verify-full", ["hostssl all bob 10.0.0.0/8 reject"]),
        ("host all bob 10.0.0.0/8 ldap ldapserver=a", ["host all bob 10.0.0.0/8 reject"]),
    ],
)
def test_the_pooler_admits_no_more_than_a_line_of_pg_hba(line, rules):
    assert list(access.pooler_rules([line], "192.0.2.2/24")) == rules


@pytest.mark.parametrize("unknown", ["include more.conf", "include_dir a"])
def test_the_pooler_admits_nobody_after_lines_that_it_cannot_see(unknown):
    rules = list(access.pooler_rules([unknown, "host all all all md5"], "192.0.2.2/24"))
    assert rules == [f"host all all {each} reject" for each in EVERYWHERE]


def test_the_primary_has_its_own_rules_if_there_are_any():
    assert access.primary_rules({"pg_hba": ["a"], "pg_hba_primary": "b\nc"}) == ("b", "c")


def test_the_superuser_reaches_only_the_console_of_the_pooler_and_only_from_members():
    users, hba, *_ = programs.files(programs.PGBOUNCER, THREE, SITE, Layout())
    assert (users.text, users.mode) == ('"postgres" "se""cret"\n', 0o600)
    rules = [rule.split() for rule in hba.text.splitlines()[1:]]
    before_rejection = rules[: rules.index(["hostssl", "all", "postgres,replicator", "0.0.0.0/0", "reject"])]
    assert {rule[3] for rule in before_rejection if rule[1] != "pgbouncer"} == {"127.0.0.1/32", "::1/128"}
    assert {rule[3] for rule in before_rejection if rule[1] == "pgbouncer"} == {f"192.0.2.{n}/32" for n in (1, 2, 3, 50)}


@pytest.mark.parametrize(
    ("address", "device"),
    [("192.0.2.50", "eth0"), ("2001:db8::50", "eth1"), ("198.51.100.1", ""), ("192.0.2.255", ""), ("127.0.0.5", "")],
)
def test_the_virtual_address_belongs_on_the_device_of_its_network(address, device):
    interfaces = {"127.0.0.1/8": "lo", "192.0.2.50/32": "eth0", "192.0.2.2/24": "eth0", "2001:db8::2/64": "eth1"}
    assert services.device_for(address, interfaces) == device


@pytest.mark.parametrize(
    ("ini", "serves"),
    [
        (";; a\n[databases]\n\n;foodb =\n  # b\n[pgbouncer]\nlisten_port = 6432\n;%include x\n", False),
        ("\ufeff[databases] ; ours\r\n;a\r\n  shop = host=db1\r\n[pgbouncer]\r\n", True),
        ("[pgbouncer]\n[databases]\n* = host=db1", True),
        ("[pgbouncer]\n%include /etc/pgbouncer/more.ini\n", True),
    ],
)
def test_a_pgbouncer_that_somebody_uses_is_not_replaced(ini, serves):
    assert services.serves_databases(ini) is serves


def test_no_two_hosts_take_the_address_at_the_same_moment():
    texts = [programs.files(programs.KEEPALIVED, THREE, SITE._replace(name=name), Layout())[-1].text for name in THREE.hosts]
    assert len({line for text in texts for line in text.splitlines() if " priority " in line}) == 3


@pytest.fixture
def layout(tmp_path):
    made = Layout(str(tmp_path), owner=getpass.getuser())
    host.Worker(made).run([ca.create(made), *ca.certify(made, "db2", "192.0.2.2", also=["198.51.100.2"])])
    return made


def test_the_certificate_gains_the_names_that_clients_use_once_and_loses_none(layout):
    proxy = THREE._replace(names=("db.example.org",))
    certificate = services.certify(proxy, SITE, layout, Wall(2e9))
    assert {"db2", "192.0.2.2", "198.51.100.2", "192.0.2.50", "db.example.org"} < set(ca.names_in(certificate))
    assert "192.0.2.1" not in ca.names_in(certificate)
    assert services.certify(proxy, SITE, layout, Wall(2e9 + 9)) == certificate == host.text_of(layout.certificate)
    assert "192.0.2.1" in ca.names_in(services.certify(proxy._replace(virtual_address=""), SITE, layout, Wall(2e9)))


def test_the_certificate_is_valid_for_clients_that_come_through_the_other_site(layout):
    pair = Pair("id", "prod-dr", proxy=Proxy({"dr1": "203.0.113.1"}, names=("dr.example.org",)))
    certificate = services.certify(THREE, SITE._replace(settings=Settings(pair=pair)), layout, Wall(2e9))
    assert {"203.0.113.1", "dr.example.org"} < set(ca.names_in(certificate))


def test_each_connection_to_a_member_has_its_own_user_timeout(layout):
    """HAProxy 2.6 ignores one in default-server, and a statement to a lost host then waits for a quarter of an hour."""
    (file,) = programs.files(programs.HAPROXY, THREE, SITE, layout)
    lines = [line for line in file.text.splitlines() if line.startswith("    server db3 192.0.2.3:5002 ")]
    assert [line.partition(" tcp-ut ")[2] for line in lines] == ["30s", "30s", "5s", "30s"]


@needs_haproxy
@pytest.mark.parametrize(
    "proxy", [THREE, Proxy({"db2": "2001:db8::2"}), Proxy({"db2": "2001:db8::2"}, "2001:db8::50", True)]
)
def test_haproxy_accepts_its_file(proxy, layout, tmp_path):
    (file,) = programs.files(programs.HAPROXY, proxy, SITE, layout)
    (tmp_path / "haproxy.cfg").write_text(file.text)
    done = subprocess.run([HAPROXY, "-c", "-f", tmp_path / "haproxy.cfg"], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize(
    ("count", "stamp_of_ed2ee920"), [(0, "b8bd260fa70333c4"), (1, "26a63aed38f21607"), (2, "62055ab40bb366af")]
)
def test_unchanged_files_have_the_stamp_that_an_earlier_release_wrote(count, stamp_of_ed2ee920):
    files = (File("/a", "it's\n", 0o644), File("/b", "", keep=True))
    assert services.stamp_text(files[:count], "certificate\n").startswith(stamp_of_ed2ee920)
