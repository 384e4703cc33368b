"""Real drivers with the strings of `pgctl dsn --for`, and PgBouncer with the file of `pgctl setup`.

tests/hosts/test_drivers.py tries all drivers through the proxies, also in a switchover and after a lost host.
"""

import getpass
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import psycopg2
import pytest

from pgctl.cli import connection_strings
from pgctl.cli.connection_strings import Destination
from pgctl.cli.demo.plan import SUPERUSER
from pgctl.cli.session import Login
from pgctl.config.layout import Layout
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.setup.certificates import ca
from pgctl.setup.proxy import programs
from pgctl.setup.system import host
from pgctl.upgrade.cli import proxies
from tests.balancer import PGBOUNCER, needs_pgbouncer
from tests.contract.services import free_ports
from tests.drivers import session
from tests.e2e.cluster import Cluster

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.store("sqlite"),
    pytest.mark.skipif(not session.installed(), reason="needs the drivers: scripts/develop/drivers.sh"),
]


@pytest.fixture
def cluster(build) -> Cluster:
    made = build(nodes=1).start()
    made.query(made.wait_leader(), session.SCHEMA)
    return made


@pytest.fixture
def pooler(cluster: Cluster, tmp_path: Path) -> Iterator[Destination]:
    """Only paths and ports differ from a host's. With one connection to the server, all clients meet in one session."""
    layout, (port,) = Layout(str(tmp_path), owner=getpass.getuser()), free_ports(1)
    host.Worker(layout).run([ca.create(layout), *ca.certify(layout, "a", "127.0.0.1")])
    login = (SUPERUSER, cluster.plan.passwords["superuser"])
    site = programs.ThisHost("a", "127.0.0.1/8", "", False, 5432, login, ("host all all 127.0.0.1/32 scram-sha-256",))
    for file in programs.files(programs.PGBOUNCER, Proxy({"a": "127.0.0.1"}, pooler=True), site, layout):
        text = file.text.replace("/run/pgctl-haproxy port=5000", f"127.0.0.1 port={cluster.plan.nodes[0].port}")
        (tmp_path / Path(file.path).name).write_text(text.replace(programs.DIRECTORY, str(tmp_path)))
    (tmp_path / "pgbouncer.local.ini").write_text(f"listen_addr = 127.0.0.1\nlisten_port = {port}\ndefault_pool_size = 1\n")
    to = Destination((("127.0.0.1", port),), proxied=True, pooled=True, tls=True, database="postgres", username=SUPERUSER)

    def answers() -> bool:
        with suppress(psycopg2.OperationalError), closing(connect(cluster, to)):
            return True
        return False

    with subprocess.Popen([PGBOUNCER, "-q", tmp_path / "pgbouncer.ini"]) as process:
        try:
            cluster.wait("PgBouncer answers", answers)
            yield to
        finally:
            process.kill()


def connect(cluster: Cluster, to: Destination) -> psycopg2.extensions.connection:
    connection = psycopg2.connect(connection_strings.DRIVERS["libpq"](to), password=cluster.plan.passwords["superuser"])
    connection.autocommit = True
    return connection


def try_driver(cluster: Cluster, driver: str, configuration: str, launcher: tuple[str, ...] = ()) -> None:
    def wait_for_sleepers(count: int) -> None:
        cluster.wait(f"{count} queries sleep", lambda: cluster.query(cluster.names[0], session.SLEEPERS) == [(count,)], 30)

    with ExitStack() as stack:
        clients = session.start(stack, 2, driver, configuration, cluster.plan.passwords["superuser"], launcher)
        assert session.unexpected_reads(clients) == [], driver
        assert clients[0].ask(f"write {driver}") == "done", driver
        if driver != "pdo":
            session.cancel_a_query(clients[0], wait_for_sleepers)


def test_each_driver_finds_the_primary_among_several_hosts(cluster: Cluster) -> None:
    places = (("127.0.0.1", free_ports(1)[0]), ("127.0.0.1", cluster.plan.nodes[0].port))
    to = Destination(places, "primary", database="postgres", username=SUPERUSER)
    for driver in session.IN_CI:
        try_driver(cluster, driver, connection_strings.DRIVERS[driver](to))


@needs_pgbouncer
def test_no_client_of_the_pooler_gets_the_rows_of_another(cluster: Cluster, pooler: Destination) -> None:
    for driver in session.IN_CI:
        try_driver(cluster, driver, connection_strings.DRIVERS[driver](pooler), session.AS_ADVISED)

    with ExitStack() as stack:  # against the advice
        string = connection_strings.DRIVERS["pdo"](pooler)
        first, second = session.start(stack, 2, "pdo", string, cluster.plan.passwords["superuser"])
        for client, row in [(first, "orders 1"), (second, "people 1")] * 3:
            answer = client.ask(f"read {row}")
            assert answer == row or "prepared statement" in answer

    with closing(connect(cluster, pooler)) as first, closing(connect(cluster, pooler)) as second, second.cursor() as cursor:
        first.cursor().execute("CREATE SCHEMA other; CREATE TABLE other.orders AS TABLE people; SET search_path = other")
        first.cursor().execute("CREATE TEMPORARY TABLE people AS TABLE public.orders")
        cursor.execute("SELECT orders.name, people.name FROM orders JOIN people USING (id) WHERE id = 1")
        assert cursor.fetchall() == [("orders 1", "people 1")]


@needs_pgbouncer
def test_a_session_keeps_its_state_unless_the_pooler_was_asked_for(cluster: Cluster, pooler: Destination) -> None:
    cluster.pgctl("edit-config", "--force", "-s", f"proxy={{hosts: {{{cluster.names[0]}: 127.0.0.1}}, pooler: true}}")
    ports_here = {"5000": cluster.plan.nodes[0].port, "6432": pooler.endpoints[0][1]}

    def lost_with(driver: str, *options: str) -> tuple[str, ...]:
        printed = cluster.pgctl("dsn", "--for", driver, "--database", "postgres", "--username", SUPERUSER, *options).stdout
        string = re.sub("5000|6432", lambda port: str(ports_here[port[0]]), printed, count=1)
        launcher = session.AS_ADVISED if options else ()
        with session.Client(driver, string, cluster.plan.passwords["superuser"], launcher) as client:
            return session.lost_state(client)

    for driver in session.IN_CI:
        assert lost_with(driver) == (), driver
        assert lost_with(driver, "--pooler") == session.STATE, driver


@needs_pgbouncer
def test_the_users_of_the_pooler_are_found_also_between_their_sessions(cluster: Cluster, pooler: Destination) -> None:
    password = cluster.plan.passwords["superuser"]
    cluster.query(cluster.names[0], f"CREATE ROLE shop LOGIN PASSWORD '{password}'")

    def users() -> set[tuple[str, str]]:
        return proxies.read_pooler_users(*pooler.endpoints[0], Login(SUPERUSER, password, "pgbouncer"))

    connect(cluster, pooler._replace(database="template1", username="shop")).close()
    assert users() == {("template1", "shop")}
    with closing(connect(cluster, pooler)):
        assert users() == {("template1", "shop"), ("postgres", SUPERUSER)}
