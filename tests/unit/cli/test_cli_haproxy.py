"""haproxy: the file as HAProxy reads it, whatever members are called."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.balancer import HAPROXY, needs_haproxy, on_loopback
from tests.unit.cli.fake_cluster import FakeCluster

ODD = (
    "two words",
    "a#b",
    'quo"te',
    "it's",
    "line\n    bind :1",
    "$HOME",
    "back\\slash",
    "größe",
    "primary",
    "a_b",
    "[::1]",
    "{0}",
)


def printed(cluster: FakeCluster, *arguments: str) -> str:
    result = cluster.run("haproxy", *arguments)
    assert result.exit_code == 0, result.stderr
    return result.stdout


def servers(text: str) -> list[str]:
    """Those of the listener for writing."""
    return re.findall(r"^    server (.*)$", text.partition("-read\n")[0], re.MULTILINE)


def place(**changes: object) -> dict[str, object]:
    return {"conn_url": "postgres://10.0.0.1:5432/postgres", "api_url": "http://10.0.0.1:8008/patroni", **changes}


def test_a_listener_for_writing_and_one_for_reading(prod: FakeCluster) -> None:
    for number, name in enumerate("abc", 1):
        prod.member(name, conn_url=f"postgres://10.0.0.{number}:5432/x", api_url=f"http://10.0.0.{number}:8008/patroni")
    text = printed(prod, "--port", "6000")
    assert servers(text) == [f"{name} 10.0.0.{number}:5432 check port 8008" for number, name in enumerate("abc", 1)]
    found = re.findall(r"listen (\S+)\n    bind :(\d+)\n.*?OPTIONS (\S+)\n", text, re.DOTALL)
    assert found == [("prod-write", "6000", "/primary"), ("prod-read", "6001", "/replica?lag=64MB&lag_time=5s")]
    assert text.endswith("    server primary 127.0.0.1:6000 backup\n")


def test_an_api_elsewhere_and_addresses_of_ipv6(cluster: FakeCluster) -> None:
    cluster.member("a", **place(api_url="http://10.9.9.9:8008/patroni"))
    cluster.member("b", **place(conn_url="postgres://[fd00::1]:5432/x", api_url="http://[fd00::1]:8008/patroni"))
    assert servers(printed(cluster)) == [
        "a 10.0.0.1:5432 check addr 10.9.9.9 port 8008",
        "b [fd00::1]:5432 check port 8008",
    ]


@pytest.mark.parametrize(
    ("ctl", "check"),
    [
        ("", "verify required ca-file @system-ca"),
        ("ctl:\n  insecure: true\n", "verify none"),
        ("ctl:\n  cacert: /etc/my ca.crt\n", "verify required ca-file '/etc/my ca.crt'"),
        (
            "ctl:\n  cacert: /etc/ca.crt\n  certfile: /etc/me.crt\n  keyfile: /etc/me.key\n",
            "verify required ca-file /etc/ca.crt crt /etc/haproxy/pgctl-client.pem",
        ),
    ],
)
def test_members_that_serve_tls_are_checked_over_it(cluster: FakeCluster, ctl: str, check: str) -> None:
    cluster.configure(ctl)
    cluster.member("a", **place(api_url="https://10.0.0.1:8008/patroni"))
    cluster.member("b", **place())
    text = printed(cluster)
    assert servers(text) == [f"a 10.0.0.1:5432 check port 8008 check-ssl {check}", "b 10.0.0.1:5432 check port 8008"]
    assert ("cat /etc/me.crt /etc/me.key > /etc/haproxy/pgctl-client.pem" in text) == ("certfile" in ctl)


def test_a_name_stays_a_name(cluster: FakeCluster) -> None:
    for name in ODD:
        cluster.member(name, **place())
    names = [line.split()[0] for line in servers(printed(cluster))]
    assert len(names) == len(set(names)) == len(ODD) and "primary" not in names
    assert all(re.fullmatch(r"[A-Za-z0-9_.:-]+", name) for name in names)


def test_members_without_a_usable_address_are_named_and_left_out(cluster: FakeCluster) -> None:
    cluster.member("a", **place())
    cluster.member("b", **place(conn_url="postgres://$HOME:5432/x"))
    cluster.member("c", **place(api_url=None))
    result = cluster.run("haproxy")
    assert servers(result.stdout) == ["a 10.0.0.1:5432 check port 8008"]
    assert [name for name in "abc" if f"warning: {name} is left out" in result.stderr] == ["b", "c"]


def test_without_any_there_is_no_file(cluster: FakeCluster) -> None:
    cluster.member("a", conn_url=None)
    result = cluster.run("haproxy")
    assert (result.exit_code, result.stdout) == (1, "") and "no member" in result.stderr


@needs_haproxy
def test_haproxy_accepts_it(cluster: FakeCluster, tmp_path: Path) -> None:
    """Members have addresses, not host names: HAProxy would ask DNS for those."""
    for name in ODD:
        cluster.member(name, **place())
    cluster.member("tls", **place(api_url="https://[fd00::1]:8008/patroni"))
    file = tmp_path / "haproxy.cfg"
    file.write_text(on_loopback(printed(cluster)), encoding="utf-8")
    checked = subprocess.run([HAPROXY, "-c", "-f", file], capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stderr
