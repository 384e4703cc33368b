"""A configuration that is read again while the cluster runs: in force, or said to wait, and nothing is stopped for it."""

import os
import shutil
import signal
import socket
import ssl
import struct
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.contract.certificates import Authority
from tests.contract.services import free_ports
from tests.e2e.cluster import Cluster
from tests.e2e.editing import edit, section

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]

_SSL_REQUEST = struct.pack("!ii", 8, 80877103)


def _certificate(port: int) -> str:
    """The one that the server shows; nothing while it speaks no TLS. Source: PostgreSQL 15, 55.2.10."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with socket.create_connection(("127.0.0.1", port), 5) as plain:
        plain.sendall(_SSL_REQUEST)
        if plain.recv(1) != b"S":
            return ""
        with context.wrap_socket(plain) as secured:
            return ssl.DER_cert_to_PEM_cert(secured.getpeercert(binary_form=True) or b"")


def test_a_reload_says_what_is_in_force_and_stops_nothing(build: Callable[..., Cluster], tmp_path: Path) -> None:
    """A renewed certificate is in force when it is done, or said not to be; a new port waits for a restart, and the server
    goes on. Nothing waits for ever where data_dir is relative.
    """
    pair = build(nodes=2)
    for each in pair.plan.nodes:
        relative = os.path.relpath(pair.plan.data_dir(each))
        edit(pair.plan, each.name, lambda document, path=relative: section(document, "postgresql").update(data_dir=path))
    pair.start()
    leader = pair.wait_leader()
    node, server = pair.plan.node(leader), pair.server(leader)
    authority = Authority(tmp_path / "ca")
    old, new = authority.issue("old", "/O=old"), authority.issue("new", "/O=new")
    cert, key = shutil.copy(old[0], tmp_path / "server.crt"), shutil.copy(old[1], tmp_path / "server.key")
    Path(key).chmod(0o600)
    done = pair.pgctl("edit-config", "--force", "-p", "ssl=on", "-p", f"ssl_cert_file={cert}", "-p", f"ssl_key_file={key}")
    assert done.returncode == 0, done.stderr
    pair.wait("the server speaks TLS", lambda: _certificate(node.port) == Path(cert).read_text())

    doctor = pair.pgctl("doctor", on=leader)
    assert "the server's certificate expires in 1 day\n" in doctor.stdout, doctor.stdout + doctor.stderr

    shutil.copy(new[0], cert)
    shutil.copy(new[1], key)
    done = pair.pgctl("reload", "--force")
    reloaded = "".join(f"{name} has reloaded its configuration.\n" for name in pair.names)
    assert (done.returncode, done.stdout) == (0, reloaded), done.stderr
    assert _certificate(node.port) == Path(new[0]).read_text()

    shutil.copy(old[1], key)
    done = pair.pgctl("reload", leader, "--force")
    assert "its certificate or the key to it cannot be used" in done.stdout, done.stdout + done.stderr
    assert _certificate(node.port) == Path(new[0]).read_text()
    shutil.copy(new[1], key)

    (port,) = free_ports(1)
    address = {"listen": f"127.0.0.1:{port}", "connect_address": f"127.0.0.1:{port}"}
    edit(pair.plan, leader, lambda document: section(document, "postgresql").update(address))
    done = pair.pgctl("reload", leader, "--force")
    assert "in effect, except for port: restart the server for it" in done.stdout, done.stdout + done.stderr
    member = pair.member(leader)
    assert member is not None and f":{node.port}/" in str(member.conn_url)
    assert [reason.name for reason in member.pending_restart_reason] == ["port"]
    done = pair.pgctl("restart", "--pending", "--force", timeout=120)
    assert (done.returncode, done.stdout) == (0, ""), done.stdout + done.stderr
    pair.wait_healthy()
    member = pair.member(leader)
    assert member is not None and f":{port}/" in str(member.conn_url) and not member.pending_restart
    assert pair.leader() == leader and pair.server(leader) != server
    assert "did not answer" not in pair.log(leader)


def test_the_cron_line_on_each_host_restarts_every_server_once(build: Callable[..., Cluster]) -> None:
    """At the same moment: all end well and in silence, and there are never two servers down."""
    trio = build().start()
    before = {name: trio.server(name) for name in trio.names}

    def announced() -> bool:
        state = trio.read()
        return state is not None and all(member.pending_restart for member in state.members)

    done = trio.pgctl("edit-config", "--force", "-p", "max_connections=60")
    assert done.returncode == 0, done.stderr
    trio.wait("a restart is pending", announced)
    most_down, ended = 0, threading.Event()

    def watch() -> None:
        nonlocal most_down
        while not ended.wait(0.01):
            most_down = max(most_down, sum(trio.server(name) is None for name in trio.names))

    watching = threading.Thread(target=watch)
    watching.start()
    with ThreadPoolExecutor(3) as hosts:
        runs = [hosts.submit(trio.pgctl, "restart", "--pending", "--force", timeout=240, on=name) for name in trio.names]
        results = [run.result() for run in runs]
    ended.set()
    watching.join()
    assert [(run.returncode, run.stdout, run.stderr) for run in results] == [(0, "", "")] * 3, trio.last_words(40)
    assert most_down == 1
    for name in trio.names:
        assert trio.server(name) != before[name]
        assert trio.log(name).count(" restart starts ") == 1
    trio.wait_healthy()


@pytest.mark.slow
@pytest.mark.expiry
def test_a_reload_takes_effect_without_a_leader(build: Callable[..., Cluster]) -> None:
    """The primary is lost, and the rows that a delayed standby holds back are wanted now."""
    cluster = build(nodes=2).start()
    leader, (standby,) = cluster.wait_leader(), cluster.replicas()

    def delay(value: str) -> None:
        def change(document: dict[str, object]) -> None:
            document["tags"] = {"nofailover": True}
            section(document, "postgresql").setdefault("parameters", {})["recovery_min_apply_delay"] = value

        edit(cluster.plan, standby, change)
        cluster.signal_agent(standby, signal.SIGHUP)
        cluster.wait(f"the delay is {value}", lambda: cluster.query(standby, "SHOW recovery_min_apply_delay") == [(value,)])

    delay("1h")
    cluster.lose_host(leader)
    cluster.wait("there is no leader", lambda: cluster.leader() is None)
    delay("0")
