"""What keeps a host from becoming a member, and what does not."""

import re
from pathlib import Path

import pytest

from pgctl.config.distribution import Family, System
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.setup.membership import survey
from pgctl.setup.planning import obstacles
from pgctl.setup.system.facts import LOG_DIR, PROXY_SELINUX_DOMAINS, Adoptee, Directory, Needs, Obstacle, ProxyHost, Server
from pgctl.setup.system.firewall import Firewall
from tests.unit.setup.examples import DATA, HOST, LAYOUT, MAIN, NEEDS

WITH_SERVER = Directory(DATA, exists=True, is_empty=False, has_server=True, identifier="7000000000000000001")
OF_UNIT = Server("/var/lib/pgsql/15/data", 5432, "/usr/pgsql-15/bin", "postgresql-15.service", starts_at_boot=True)
FAULTS = {
    "postgres cannot run pgctl": {"installation_obstacles": (Obstacle("postgres cannot run pgctl", advice="Move it."),)},
    "Ubuntu 22.04 is not supported": {"system": System(name="ubuntu", version="22.04")},
    "systemd does not run": {"has_systemd": False},
    "postgresql 12 is too old": {"binaries": {NEEDS.bin_dir: 12}},
    "etcd 3.3.25 is too old": {"etcd_version": "3.3.25"},
    "the disk is full: etcd needs 200 MB, and has 30 MB": {"etcd_space": 30 * 1024**2},
    "holds the data of an existing server": {"data": WITH_SERVER},
    "15/main has port 5432, and has databases of its own": {"servers": (MAIN,)},
    "cannot write in /var/log/postgresql": {"server_logs": Directory(LOG_DIR, exists=True, is_usable=False)},
    "another program has port 8008": {"taken_ports": (8008,)},
    "ufw blocks 2379/tcp, 2380/tcp and 8008/tcp": {"firewalls": (Firewall("ufw", (range(5432, 5433),)),)},
    "SELinux is in enforcing mode": {"confined": PROXY_SELINUX_DOMAINS},
}
WORST = HOST._replace(**{name: value for fault in FAULTS.values() for name, value in fault.items()})


def find(needs=NEEDS, host=HOST, **facts):
    return list(obstacles.find(host._replace(**facts), needs, LAYOUT))


def test_all_are_named_at_once_and_each_has_a_fix():
    assert find() == []
    for (words, facts), obstacle in zip(FAULTS.items(), find(host=WORST), strict=True):
        assert words in obstacle.problem and (obstacle.command or obstacle.advice)
        assert find(**facts) == [obstacle]


def test_a_member_is_judged_only_by_what_is_added():
    member = WORST._replace(is_configured=True, is_member=True, installation_obstacles=())
    assert find(host=member) == []
    with_proxy = NEEDS._replace(proxy=Proxy(virtual_address="192.0.2.50"))
    firewall, selinux = find(with_proxy, member, proxies=ProxyHost(ports=(5000, 5001, 5002, 5003)))
    assert firewall.command == "ufw allow 5000,5001,5002,5003/tcp && ufw allow to 224.0.0.18"
    assert selinux.command == "semanage permissive -a haproxy_t && semanage permissive -a keepalived_t"
    assert find(with_proxy._replace(ignored=("firewall", "selinux")), member) == []


def test_a_witness_needs_only_etcd_and_a_host_with_another_dcs_none():
    assert find(Needs(), binaries={}, data=WITH_SERVER, servers=(MAIN,), confined=PROXY_SELINUX_DOMAINS) == []
    assert find(NEEDS._replace(etcd=False), etcd_version=None, etcd_space=0) == []


def test_missing_programs_have_the_command_of_the_system():
    assert [each.command for each in find(binaries={}, etcd_version=None)] == [
        "apt install postgresql",
        "apt install etcd-server",
    ]
    (etcd,) = find(etcd_version=None, system=System(Family.RED_HAT, "rocky", "9.6", has_pgdg=True))
    assert etcd[:2] == ("this host lacks etcd", "dnf --enablerepo=pgdg-rhel9-extras install etcd")


def test_what_could_not_be_read_is_an_obstacle():
    assert "cannot run etcd" in find(etcd_version="")[0].problem
    assert "cannot be read (no bus)" in find(firewalls=(Firewall("firewalld", error="no bus"),))[0].problem


def test_the_oldest_versions_are_those_of_the_manual():
    manual = (Path(__file__).parents[3] / "docs/reference/versions.md").read_text().lower()
    assert obstacles.OLDEST_VERSIONS.items() <= set(re.findall(r"(?m)^\| (\w+) \| ([\d.]+) \|", manual))
    versions = ProxyHost({"haproxy": "2.10.1", "pgbouncer": "1.9.0", "keepalived": ""})
    assert [each.problem[:15] for each in obstacles.check_proxies(versions, Proxy(), System())] == ["pgbouncer 1.9.0"]


def test_a_stopped_server_is_in_the_way_while_it_starts_at_boot():
    assert [each.command for each in find(servers=(OF_UNIT,))] == ["systemctl disable --now postgresql-15.service"]
    assert find(servers=(OF_UNIT._replace(starts_at_boot=False), OF_UNIT._replace(port=5433, is_running=True))) == []


def test_data_are_taken_only_if_they_are_the_clusters_or_debians_empty_ones():
    disabled = MAIN._replace(data_dir=DATA, is_running=False, starts_at_boot=False)
    assert [each.command for each in find(data=WITH_SERVER, servers=(disabled,))] == [f"mv -T {DATA} {DATA}.before-pgctl"]
    assert find(data=WITH_SERVER, servers=(disabled._replace(has_user_data=False),)) == []
    assert find(data=WITH_SERVER, is_configured=True) == []
    assert find(NEEDS._replace(identifier=WITH_SERVER.identifier), data=WITH_SERVER) == []
    assert find(NEEDS._replace(identifier="7000000000000000002"), data=WITH_SERVER)
    assert find(data=WITH_SERVER._replace(identifier=""))
    assert "earlier cluster's etcd" in find(etcd_space=None)[0].problem


def test_a_joining_host_must_hold_the_clusters_memory_settings():
    needs = NEEDS._replace(is_first=False, parameters={"shared_buffers": "8GB"})
    assert "too large for a host" in find(needs, memory=4 * 1024**3)[0].problem
    assert find(needs._replace(ignored=("memory",)), memory=4 * 1024**3) == []


@pytest.mark.parametrize(
    ("facts", "words"),
    [
        ({"error": "password needed", "files": ()}, "cannot be asked"),
        ({"is_standby": True}, "is a standby"),
        ({"listens": False}, "no TCP"),
        ({"files": ("/etc/pg.conf",)}, "configured by /etc/pg.conf"),
        ({"read_only": ("/etc/pg",)}, "could not write"),
        ({"server": MAIN._replace(supervisor="patroni.service")}, "patroni.service"),
    ],
)
def test_not_every_server_can_be_adopted(facts, words):
    adoptee = Adoptee(MAIN, files=("/etc/pg/postgresql.conf",))
    host = HOST._replace(servers=(MAIN,), data=WITH_SERVER._replace(path=MAIN.data_dir), taken_ports=(5432,))
    assert find(NEEDS._replace(adopts=True), host, adoptee=adoptee) == []
    (obstacle,) = find(NEEDS._replace(adopts=True), host, adoptee=adoptee._replace(**facts))
    assert words in obstacle.problem


def test_a_directory_is_read_behind_its_link_and_a_new_volume_is_empty(tmp_path):
    (tmp_path / "volume/lost+found").mkdir(parents=True)
    (tmp_path / "link").symlink_to("volume")
    assert survey.read_directory(f"{tmp_path}/link/") == Directory(f"{tmp_path}/volume", exists=True)
    (tmp_path / "volume/PG_VERSION").touch()
    assert survey.read_directory(f"{tmp_path}/link") == Directory(
        f"{tmp_path}/volume", True, is_empty=False, has_server=True
    )
    assert not survey.read_directory(f"{tmp_path}/link/PG_VERSION/below").is_usable


def test_a_cluster_with_backups_needs_a_pgbackrest_that_knows_its_version():
    needs = NEEDS._replace(backups=True, major=17)
    host = HOST._replace(binaries={NEEDS.bin_dir: 17})
    assert [each.command for each in find(needs, host)] == ["apt install pgbackrest"]
    assert "too old" in find(needs, host, pgbackrest_version="2.45")[0].problem
    assert find(needs, host, pgbackrest_version="2.55.1") == []
    assert "epel-release-latest-9" in find(needs, host, system=System(Family.RED_HAT, "rhel", "9.6"))[0].command
