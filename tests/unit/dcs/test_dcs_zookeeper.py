"""The section `zookeeper` as kazoo's arguments; what is said when kazoo is missing."""

import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from kazoo.exceptions import SASLException
from kazoo.security import make_acl

from pgctl.dcs.zookeeper import client as zookeeper_client
from pgctl.dcs.zookeeper import options as zookeeper_options
from pgctl.dcs.zookeeper import tree
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ConfigError, StoreUnreachable

WITHOUT = """
import sys
sys.modules["kazoo"] = None
from pgctl.primitives.clock import SystemClock
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.primitives.errors import ConfigError
try:
    factory.open_store(StoreSection("zookeeper", {"hosts": ["h"]}, scope="prod"), SystemClock())
except ConfigError as error:
    print(error, "|", error.hint)
"""


def test_defaults() -> None:
    assert zookeeper_options.client_arguments({"hosts": ["a", "b:2182", "[::1]:3"]}) == {
        "hosts": "a:2181,b:2182,[::1]:3",
        "use_ssl": False,
        "verify_certs": True,
        "check_hostname": True,
    }
    assert zookeeper_options.client_arguments({"hosts": "a:1, b"})["hosts"] == "a:1,b:2181"


@pytest.mark.parametrize(
    ("hosts", "servers", "path"),
    [
        ("a:1,b:2", "a:1,b:2", ""),
        ("a:1,b:2/", "a:1,b:2", ""),
        ("a:1,b:2/postgres", "a:1,b:2", "/postgres"),
        ("a, [::1]:2 /db//postgres/", "a:2181,[::1]:2", "/db/postgres"),
        (["a:1", "b:2/postgres"], "a:1,b:2", "/postgres"),
        (["a:1", "b:2", "/postgres"], "a:1,b:2", "/postgres"),
    ],
)
def test_a_path_may_follow_the_last_server(hosts: object, servers: str, path: str) -> None:
    assert zookeeper_options.client_arguments({"hosts": hosts})["hosts"] == servers
    assert zookeeper_options.chroot({"hosts": hosts}) == path


def test_a_certificate_and_its_key_may_be_one_file() -> None:
    found = zookeeper_options.client_arguments({"hosts": "a", "cert": "/both.pem"})
    assert (found["certfile"], found["keyfile"]) == ("/both.pem", "/both.pem")


def test_everything_said() -> None:
    found = zookeeper_options.client_arguments(
        {
            "hosts": ["h"],
            "use_ssl": "on",
            "cacert": "/ca",
            "cert": "/c",
            "key": "/k",
            "key_password": "p",
            "verify": False,
            "set_acls": {"CN=a": ["ALL"], "digest:u:hash": ["read", "write"]},
            "auth_data": {"digest": "u:p"},
            "sasl_options": {"mechanism": "DIGEST-MD5"},
        }
    )
    assert found == {
        "hosts": "h:2181",
        "use_ssl": True,
        "verify_certs": False,
        "check_hostname": False,
        "ca": "/ca",
        "certfile": "/c",
        "keyfile": "/k",
        "keyfile_password": "p",
        "auth_data": [("digest", "u:p")],
        "sasl_options": {"mechanism": "DIGEST-MD5"},
        "default_acl": [make_acl("x509", "CN=a", all=True), make_acl("digest", "u:hash", read=True, write=True)],
    }


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({}, "hosts is missing"),
        ({"hosts": [":"]}, "hosts is missing or wrong"),
        ({"hosts": "/postgres"}, "hosts is missing or wrong"),
        ({"hosts": "a:1/postgres,b:2"}, "hosts is missing or wrong"),
        ({"hosts": "a:1,,b:2"}, "hosts is missing or wrong"),
        ({"hosts": ["h"], "set_acls": {"a": ["fly"]}}, "fly is not a permission"),
        ({"hosts": ["h"], "auth_data": "x"}, "not a mapping"),
    ],
)
def test_wrong_options_are_named(options: dict[str, object], message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        zookeeper_options.client_arguments(options)


def test_without_kazoo_it_is_said_what_to_install() -> None:
    done = subprocess.run([sys.executable, "-c", WITHOUT], capture_output=True, text=True, check=True)
    assert done.stdout == (
        'DCS "zookeeper" needs the Python library kazoo, which is not installed '
        '| Install pgctl again from its checkout, and give pip, pipx or uv ".[zookeeper]" instead of ".".\n'
    )


@pytest.mark.parametrize(("said", "look"), [("Missing SASL support", "install pure-sasl"), ("denied", "sasl_options and")])
def test_a_refused_login_says_what_to_look_at(said: str, look: str) -> None:
    assert look in zookeeper_client.hint_for(SASLException(said))


def test_a_node_without_data_is_an_empty_key() -> None:
    """zkCli's `create /path` stores null, which kazoo returns as None."""
    stat = SimpleNamespace(mzxid=7, version=0, ephemeralOwner=0, numChildren=0, cversion=0)
    assert tree.parse_node(None, stat).value == ""


def test_the_end_of_a_session_ends_the_wait_for_its_connection() -> None:
    """Else a request that is under way when its lease ends would use up its whole budget."""
    clock = SystemClock()
    with socket.socket() as refusing, ThreadPoolExecutor(1) as pool:
        refusing.bind(("127.0.0.1", 0))
        hosts = {"hosts": f"127.0.0.1:{refusing.getsockname()[1]}"}
        connection = zookeeper_client.ZookeeperConnection(hosts, 4, clock, reopens=False)
        waiting = pool.submit(connection.wait_connected, clock.now() + 60)
        connection.end()
        with pytest.raises(StoreUnreachable, match="was closed"):
            waiting.result(30)


def test_the_socket_of_a_failed_tls_handshake_is_closed(monkeypatch) -> None:
    """kazoo leaves that to the socket's finalizer. The errors are kept here, as a reference cycle does in Python 3.13."""
    errors = []
    monkeypatch.setattr(zookeeper_client, "reason_of", errors.append)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(60)
        options = {"hosts": f"127.0.0.1:{silent.getsockname()[1]}", "use_ssl": True}
        connection = zookeeper_client.ZookeeperConnection(options, 4, SystemClock(), reopens=False)
        try:
            with silent.accept()[0] as accepted, accepted.makefile("rb") as stream:
                accepted.settimeout(60)
                assert stream.read(), "the beginning of the handshake, and then the end of the connection"
        finally:
            connection.abandon()
