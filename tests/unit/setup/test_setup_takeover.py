"""A real HAProxy holds clients while there is no primary, and gives up the former one as soon as there is another."""

import csv
import getpass
import re
import select
import signal
import socket
import subprocess
import time
from contextlib import ExitStack

import pytest

from pgctl.config.layout import Layout
from pgctl.model.values.proxy import Proxy
from pgctl.setup import ca, host
from pgctl.setup.proxy import programs, takeover
from pgctl.setup.proxy.takeover import Server, Takeover
from tests.balancer import HAPROXY, needs_haproxy
from tests.contract.services import free_ports
from tests.unit.cli.fake_cluster import FakeAgent

CONFIGURATION = """\
resolvers default
defaults
    timeout connect 1m
    timeout client 1h
    timeout server 1h
listen primary
    bind 127.0.0.1:{ports[0]}
    option httpchk GET /primary
    http-check expect error-status L7OKC status 200
    default-server check inter 20ms rise 1 fall 100000
    server a 127.0.0.1:{server} port {a}
    server b 127.0.0.1:{server} port {b}
listen pooled
    bind 127.0.0.1:{ports[1]}
    server a 127.0.0.1:{server} track primary/a
    server b 127.0.0.1:{server} track primary/b
"""


def until(condition):
    deadline = time.monotonic() + 60
    while not (found := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return found


@pytest.mark.parametrize(("claims", "primary"), [("", None), ("b", "b"), ("ab", None)])
def test_only_an_undisputed_primary_displaces_the_others(claims, primary):
    assert takeover.sole_primary([Server(name, True, name in claims) for name in "abc"]) == primary


def start(stack, place, configuration):
    """Member a is the primary, and both lead to one server."""
    agents, ports, master = {name: FakeAgent() for name in "ab"}, free_ports(2), str(place / "m")
    server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    server.settimeout(60)
    for name, agent in agents.items():
        agent.answers["GET", "/primary"] = (200 if name == "a" else 503), ""
        stack.callback(agent.close)
    checks = {name: agent.url.rpartition(":")[2].partition("/")[0] for name, agent in agents.items()}
    (place / "cfg").write_text(configuration.format(ports=ports, server=server.getsockname()[1], **checks))
    haproxy = stack.enter_context(subprocess.Popen([HAPROXY, "-W", "-q", "-f", place / "cfg", "-S", master]))
    stack.callback(haproxy.terminate)
    return agents, ports, server, haproxy, Takeover(master)


@needs_haproxy
def test_a_client_that_still_waits_for_the_lost_primary_gets_the_new_one(tmp_path):
    silent = "port {a} ssl verify none\n    timeout connect 250ms\n    retries 1000\n    option redispatch 1"
    with ExitStack() as stack:
        agents, ports, server, _, watch = start(stack, tmp_path, CONFIGURATION.replace("port {a}", silent))
        until(lambda: watch.servers() == (Server("a", True, True), Server("b", False, False)))
        client = stack.enter_context(socket.create_connection(("127.0.0.1", ports[0]), 60))
        client.sendall(b"hello")
        stack.enter_context(server.accept()[0])  # the handshake with a gets no answer

        agents["a"].close()
        until(lambda: watch.servers() == (Server("a", True, False), Server("b", False, False)))
        agents["b"].answers["GET", "/primary"] = 200, ""
        until(lambda: watch.poll()[1])
        while (wire := stack.enter_context(server.accept()[0])).recv(5) != b"hello":
            pass
        wire.sendall(b"!")
        assert client.recv(1) == b"!"


@needs_haproxy
def test_sessions_to_a_lost_primary_end_with_the_takeover_also_those_from_before_a_reload(tmp_path):
    with ExitStack() as stack:
        agents, ports, server, haproxy, watch = start(stack, tmp_path, CONFIGURATION)

        def sessions():
            until(lambda: watch.servers() == (Server("a", True, True), Server("b", False, False)))
            made = [stack.enter_context(socket.create_connection(("127.0.0.1", port), 60)) for port in ports]
            for _ in made:
                stack.enter_context(server.accept()[0])
            return made

        clients = sessions()
        (old,) = watch.workers()
        haproxy.send_signal(signal.SIGUSR2)
        until(lambda: len(watch.workers()) == 2)
        until(lambda: re.search(rf"\nPid: (?!{old}\b)", watch._ask("@1 show info")))  # 3.2 lists it before it serves
        clients += sessions()

        agents["a"].close()
        until(lambda: watch.servers() == (Server("a", True, False), Server("b", False, False)))
        assert watch.poll()[1] is None and select.select(clients, [], [], 0)[0] == [], "a slow agent ends no session"

        agents["b"].answers["GET", "/primary"] = 200, ""
        assert until(lambda: watch.poll()[1]).startswith("b is the primary")
        assert [each.recv(1) for each in clients] == [b""] * 4
        assert watch.servers() == (Server("a", False, False), Server("b", True, True))


@needs_haproxy
def test_without_a_primary_a_new_client_is_held(tmp_path_factory):
    place, ports = tmp_path_factory.mktemp("held"), free_ports(5)
    layout, master = Layout(str(place), owner=getpass.getuser()), str(place / "m")
    host.Worker(layout).run([ca.create(layout), *ca.certify(layout, "a", "127.0.0.1")])
    site = programs.Site("a", "127.0.0.1/8", "", False, 5432, ("postgres", ""), (), rest_port=ports[4])
    text = programs.files(programs.HAPROXY, Proxy({"a": "127.0.0.1"}), site, layout)[0].text
    text = re.sub(r"(?:0\.0\.0\.0|127\.0\.0\.1):500(\d)", lambda found: f"127.0.0.1:{ports[int(found[1])]}", text)
    text = re.sub(r" source .*", "", text).replace("/run/pgctl-haproxy", str(place))  # these need root
    (place / "cfg").write_text(f"{text}resolvers default\n")

    def retries():
        with socket.socket(socket.AF_UNIX) as wire:
            wire.connect(master)
            wire.sendall(b"@1 show stat primary 2 -1\n")
            wire.shutdown(socket.SHUT_WR)
            with wire.makefile() as answer:
                return int(next(csv.DictReader(answer))["wretr"])

    with ExitStack() as stack:
        stack.callback(stack.enter_context(subprocess.Popen([HAPROXY, "-W", "-f", place / "cfg", "-S", master])).terminate)
        until(lambda: Takeover(master).servers() == (Server("a", False, False),))
        client = stack.enter_context(socket.create_connection(("127.0.0.1", ports[0]), 60))
        until(lambda: retries() >= 3)
        assert select.select([client], [], [], 0)[0] == []
