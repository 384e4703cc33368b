"""What firewalld 1.3 and ufw 0.36 print is read as they mean it. The listings are shortened."""

import pytest

from pgctl.setup.system import firewall

ZONES = """\
public
  target: default
  interfaces:
  sources:
  services: ssh
  ports: 2379-2380/tcp 8008/udp
  protocols: vrrp
  source-ports: 7000/tcp

trusted (active)
  target: ACCEPT
  interfaces: eth1
  sources:

work (active)
  target: default
  sources: 192.0.2.0/24
  rich rules:
\trule port port="7003" protocol="tcp" reject
\trule family="ipv4" source address="192.0.2.0/24" port port="7001-7002" protocol="tcp" accept
\trule service name="databases" accept
"""
FIREWALLD = {
    "--list-all-zones": ZONES,
    "--get-default-zone": "public\n",
    "--info-service=ssh": "ssh\n  ports: 22/tcp\n",
    "--info-service=databases": "databases\n  ports: \n  includes: postgresql\n",
    "--info-service=postgresql": "postgresql\n  ports: 5432/tcp\n",
}
UFW = "Status: active\nDefault: deny (incoming), allow (outgoing), disabled (routed)\n\nTo      Action      From\n"
PORTS = (7001, 7002, 7003)


def test_firewalld_admits_by_ports_services_rich_rules_and_zones():
    ports = (2379, 2380, 5432, 8008, 7000, *PORTS)
    default = firewall.read_firewalld(FIREWALLD.get, "eth0")
    assert (default.closed_ports(ports), default.passes_vrrp, default.zone) == ([7000, 7003, 8008], True, "public")
    assert firewall.read_firewalld(FIREWALLD.get, "eth1").closed_ports(ports) == []
    whole_network = FIREWALLD | {"--list-all-zones": f'{ZONES}\trule family="ipv4" source address="192.0.2.0/24" accept\n'}
    assert firewall.read_firewalld(whole_network.get, "eth0").closed_ports(ports) == []


@pytest.mark.parametrize(
    ("rules", "closed", "vrrp"),
    [
        ("7001,7003/tcp (v6) ALLOW IN    Anywhere (v6)", [7002], False),
        ("7001/tcp (App (v6))  ALLOW IN  192.0.2.0/24\n7002  LIMIT IN  Anywhere   # mine", [7003], False),
        ("7001 on eth1  ALLOW IN  Anywhere\n7002 (v6) on eth0  ALLOW IN  Anywhere (v6)", [7001, 7003], False),
        ("7002/tcp  DENY IN  Anywhere\n192.0.2.2 7001:7003/tcp  ALLOW IN  Anywhere", [7002], False),
        ("7001:7003/tcp  ALLOW IN  192.0.2.0/24\n7002/tcp  DENY IN  Anywhere", [], False),
        ("7001/udp  ALLOW IN  Anywhere\n7002  ALLOW OUT  Anywhere", PORTS, False),
        ("224.0.0.18  ALLOW IN  192.0.2.0/24", PORTS, True),
        ("ff02::12  ALLOW IN  Anywhere (v6)", PORTS, True),
        ("224.0.0.251  ALLOW IN  Anywhere", PORTS, False),
        ("Anywhere  ALLOW IN  192.0.2.0/24", [], True),
        ("Anywhere  ALLOW IN  192.0.2.0/24/tcp", [], False),
        ("Anywhere  ALLOW IN  192.0.2.8/udp", PORTS, False),
    ],
)
def test_the_first_rule_of_ufw_decides(rules, closed, vrrp):
    found = firewall.read_ufw(lambda *_: UFW + rules, "eth0")
    assert (found.closed_ports(PORTS), found.passes_vrrp) == (list(closed), vrrp)


def test_ufw_that_is_off_or_admits_by_default_closes_nothing():
    assert firewall.read_ufw(lambda *_: "Status: inactive\n", "eth0") is None
    assert firewall.read_ufw(lambda *_: UFW.replace("deny", "allow"), "eth0").closed_ports(PORTS) == []
