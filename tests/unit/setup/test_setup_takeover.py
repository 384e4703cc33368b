"""A real HAProxy holds clients while there is no primary, and gives up the former one as soon as there is another."""

import csv
import getpass
import re
import select
import signal
import socket
import subprocess
import threading
import time
from contextlib import ExitStack, closing
from dataclasses import replace

import pytest

from pgctl.config.layout import Layout
from pgctl.config.sections import RestSection
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.primitives.clock import SystemClock
from pgctl.setup.certificates import ca
from pgctl.setup.proxy import programs, takeover
from pgctl.setup.proxy.refusal import REFUSE_AFTER, Refusal
from pgctl.setup.proxy.takeover import CheckResults, Server, Takeover
from pgctl.setup.system import host
from tests.balancer import HAPROXY, needs_haproxy
from tests.contract.services import free_ports
from tests.unit.agent import snapshots
from tests.unit.agent.api_server import Site as Agent
from tests.unit.agent.fakes import FakeClock
from tests.unit.cli.fake_cluster import FakeAgent

STALL = 1.5
"""Seconds for which an agent's REST server is busy: longer than any interval between two checks."""
CONFIGURATION = """\
resolvers default
defaults
    timeout connect 1m
    timeout check 1m
    timeout client 1h
    timeout server 1h
backend is_primary
    option httpchk GET /primary
    http-check expect error-status L7OKC status 200
    default-server check inter 20ms rise 1 fall 100000
    server a 127.0.0.1:{a}
    server b 127.0.0.1:{b}
listen primary
    bind 127.0.0.1:{ports[0]}
    server a 127.0.0.1:{server} track is_primary/a #
    server b 127.0.0.1:{server} track is_primary/b
listen pooled
    bind 127.0.0.1:{ports[1]}
    server a 127.0.0.1:{server} track is_primary/a
    server b 127.0.0.1:{server} track is_primary/b
"""


def until(condition):
    deadline = time.monotonic() + 60
    while not (found := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return found


@pytest.mark.parametrize(
    ("claims", "earlier", "primary"),
    [("", "a", None), ("b", "", "b"), ("a", "a", "a"), ("ab", "a", "b"), ("ab", "", None), ("ab", "ab", None)],
)
def test_only_an_undisputed_or_a_new_primary_displaces_the_others(claims, earlier, primary):
    assert takeover.present_primary([Server(name, True, name in claims) for name in "abc"], set(earlier)) == primary


def test_the_old_claim_of_a_member_that_was_marked_down_does_not_count():
    assert takeover.present_primary([Server("a", False, True), Server("b", False, False)], {"a"}) is None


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
    silent = "ssl verify none\n    timeout connect 250ms\n    retries 1000\n    option redispatch 1"
    with ExitStack() as stack:
        agents, ports, server, _, watch = start(stack, tmp_path, CONFIGURATION.replace("#", silent))
        until(lambda: watch.servers() == (Server("a", True, True), Server("b", False, False)))
        client = stack.enter_context(socket.create_connection(("127.0.0.1", ports[0]), 60))
        client.sendall(b"hello")
        stack.enter_context(server.accept()[0])  # the handshake with a gets no answer

        agents["a"].close()
        until(lambda: watch.servers() == (Server("a", True, None), Server("b", False, False)))
        agents["b"].answers["GET", "/primary"] = 200, ""
        until(lambda: watch.poll())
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
        until(lambda: watch.servers() == (Server("a", True, None), Server("b", False, False)))
        assert watch.poll() is None and select.select(clients, [], [], 0)[0] == [], "a slow agent ends no session"

        agents["b"].answers["GET", "/primary"] = 200, ""
        assert until(lambda: watch.poll()).startswith("b is the primary")
        assert [each.recv(1) for each in clients] == [b""] * 4
        assert watch.servers() == (Server("a", False, None), Server("b", True, True))


@needs_haproxy
def test_a_former_primary_that_was_a_standby_since_takes_over_like_any_other(tmp_path):
    with ExitStack() as stack:
        agents, _, _, _, watch = start(stack, tmp_path, CONFIGURATION)

        def poll_with_claims_of(names):
            for name, agent in agents.items():
                agent.answers["GET", "/primary"] = (200 if name in names else 503), ""
            until(lambda: watch.servers() == tuple(Server(name, name in names, name in names) for name in agents))
            return watch.poll()

        poll_with_claims_of("a")
        poll_with_claims_of("b")
        assert poll_with_claims_of("ab") == "a is the primary, so sessions to the former one were closed"


class Host:
    """HAProxy with the file of `pgctl setup` on the host of a, and the real REST servers of a and b, which are standbys.

    Only paths and ports differ. The agents' clocks stand still, so nothing but news ends a held check.
    """

    def __init__(self, stack, place):
        layout, hosts = Layout(str(place), owner=getpass.getuser()), {"a": "127.0.0.1", "b": "127.0.0.2"}
        host.Worker(layout).run([ca.create(layout), *ca.certify(layout, "a", "127.0.0.1")])
        *self.ports, rest_port = free_ports(5)
        self.agents = {}
        for name, address in hosts.items():
            section = RestSection(
                listen_host=address, listen_port=rest_port, certfile=layout.certificate, keyfile=layout.key
            )
            self.agents[name] = agent = Agent(section, clock=FakeClock(SystemClock().now()))
            stack.callback(agent.wakeup.close)
            stack.callback(agent.server.stop)
            self.follow(name)
        self.server = stack.enter_context(socket.create_server(("127.0.0.50", 0)))
        self.server.settimeout(60)
        site = programs.ThisHost(
            "a", "127.0.0.1/8", "", False, self.server.getsockname()[1], ("postgres", ""), (), rest_port
        )
        text = programs.files(programs.HAPROXY, Proxy(hosts), site, layout)[0].text.replace("0.0.0.0:", "127.0.0.1:")
        text = re.sub(r"(?<=\d):500(\d)\b", lambda port: f":{self.ports[int(port[1])]}", text)
        text = re.sub(r" source 0.*| source \[.*", "", text).replace("/run/pgctl-haproxy", str(place))  # these need root
        (place / "cfg").write_text(f"{text}resolvers default\n")
        self.results = stack.enter_context(closing(CheckResults(self.ports[3])))
        self.results.wait(0)
        self.takeover = Takeover(str(place / "m"))
        haproxy = stack.enter_context(subprocess.Popen([HAPROXY, "-W", "-q", "-f", place / "cfg", "-S", place / "m"]))
        stack.callback(haproxy.terminate)
        until(lambda: self.getting_clients() == [False, False])

    def getting_clients(self):
        return [server.gets_clients for server in self.takeover.servers()]

    def follow(self, name):
        agent = self.agents[name]
        agent.lease.give_up()
        view = agent.published_state.last_view
        agent.published_state.set_view(replace(view, server=snapshots.standby(), cluster=snapshots.cluster("b")))

    def await_held_checks(self, name):
        """Waits until the checks for both roles are held."""
        connections = self.agents[name].server.connections
        until(lambda: sum(each.wait.begin is not None for each in tuple(connections.values())) == 2)

    def retries(self, backend):
        return int(next(csv.DictReader(self.takeover._ask(f"@1 show stat {backend} 2 -1").splitlines()))["wretr"])


@needs_haproxy
def test_without_a_primary_a_new_client_is_held_until_an_agent_reports_one(tmp_path_factory):
    with ExitStack() as stack:
        proxy = Host(stack, tmp_path_factory.mktemp("held"))
        client = stack.enter_context(socket.create_connection(("127.0.0.1", proxy.ports[0]), 60))
        client.sendall(b"hello")
        until(lambda: proxy.retries("waiting") >= 3)
        assert select.select([client, proxy.server], [], [], 0)[0] == []

        proxy.await_held_checks("a")
        proxy.agents["a"].lead()
        assert stack.enter_context(proxy.server.accept()[0]).recv(5) == b"hello"


@needs_haproxy
def test_only_a_pooler_that_waits_in_vain_is_stopped_and_a_primary_starts_it(tmp_path_factory):
    with ExitStack() as stack:
        place = tmp_path_factory.mktemp("held")
        proxy = Host(stack, place)

        def connect_as_pooler():
            retries = proxy.retries("waiting")
            pooler = stack.enter_context(socket.socket(socket.AF_UNIX))
            pooler.connect(str(place / ".s.PGSQL.5000"))
            until(lambda: proxy.retries("waiting") > retries)

        def verbs_within(seconds, is_wanted=True):
            verbs = []
            refusal = Refusal(proxy.takeover, lambda: is_wanted, verbs.append)
            refusal.poll(0)
            refusal.poll(seconds)
            return verbs, refusal

        assert verbs_within(1000)[0] == [], "a paused pooler asks for no server"
        connect_as_pooler()
        assert verbs_within(REFUSE_AFTER - 1)[0] == []
        assert verbs_within(REFUSE_AFTER, is_wanted=False)[0] == []
        verbs, refusal = verbs_within(REFUSE_AFTER)
        assert verbs == ["stop"]

        proxy.await_held_checks("a")
        proxy.agents["a"].lead()
        stack.enter_context(proxy.server.accept()[0])
        refusal.poll(1000)
        refusal.poll(2000)
        assert verbs == ["stop", "start"]

        proxy.await_held_checks("a")
        proxy.follow("a")
        until(lambda: proxy.getting_clients() == [False, False])
        connect_as_pooler()
        assert verbs_within(1000)[0] == [], "its first connection still works"


@needs_haproxy
def test_a_new_primary_displaces_one_whose_check_is_still_held(tmp_path_factory):
    with ExitStack() as stack:
        proxy = Host(stack, tmp_path_factory.mktemp("held"))

        def follow_until(condition):
            while not condition():
                proxy.results.wait(1000)

        proxy.agents["a"].lead()
        follow_until(lambda: proxy.takeover.servers()[0] == Server("a", True, True))
        assert proxy.takeover.poll() is None
        client = stack.enter_context(socket.create_connection(("127.0.0.1", proxy.ports[0]), 60))
        stack.enter_context(proxy.server.accept()[0])

        proxy.await_held_checks("a")
        proxy.agents["b"].lead()
        follow_until(proxy.takeover.poll)
        assert client.recv(1) == b""
        assert proxy.getting_clients() == [False, True]


@pytest.mark.slow
@needs_haproxy
def test_a_busy_agent_has_time_for_its_handshake_and_one_that_has_ended_is_given_up(tmp_path_factory, monkeypatch):
    monkeypatch.setattr(programs, "_HANDSHAKE_TIMEOUT", 60)
    with ExitStack() as stack:
        proxy = Host(stack, tmp_path_factory.mktemp("held"))
        agent = proxy.agents["a"]
        agent.lead()
        until(lambda: proxy.getting_clients() == [True, False])
        proxy.await_held_checks("a")

        def failed_checks():
            return int(next(csv.DictReader(proxy.takeover._ask("@1 show stat is_primary 4 1").splitlines()))["chkfail"])

        def stall():
            for connection in tuple(agent.server.connections.values()):
                agent.server._close(connection)
            until(lambda: failed_checks() > before)
            select.select(agent.server._sockets, [], [], 60)
            time.sleep(STALL)
            stalled.set()

        before, stalled = failed_checks(), threading.Event()
        agent.server._post(stall)
        assert stalled.wait(60)
        until(lambda: proxy.takeover.servers()[0] == Server("a", True, True))
        assert failed_checks() == before + 1, "only the check whose connection was closed has failed"

        agent.server.stop()
        until(lambda: proxy.takeover.servers()[0] == Server("a", False, None))
