"""What stands before a cluster: HAProxy, and PgBouncer before that, on the loopback."""

import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import psycopg2
from psycopg2.extensions import connection as Connection

from pgctl.cli.demo import plan as plans
from tests.balancer import HAPROXY, PGBOUNCER, on_loopback
from tests.contract.services import free_ports
from tests.e2e.cluster import Cluster

CONFIGURATION = """
[databases]
app = host=127.0.0.1 port={balancer} dbname=postgres
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = {users}
admin_users = {user}
pool_mode = transaction
"""


@contextmanager
def balancer(cluster: Cluster, directory: Path) -> Iterator[int]:
    """HAProxy on the loopback; its port for writing, before that for reading."""
    ports = free_ports(8)
    port = next(port for port in ports if port + 1 in ports)
    printed = cluster.pgctl("haproxy", "--port", str(port))
    assert printed.returncode == 0, printed.stderr
    file = directory / "haproxy.cfg"
    file.write_text(on_loopback(printed.stdout))
    with (directory / "haproxy.log").open("w") as log:
        process = subprocess.Popen([HAPROXY, "-db", "-f", file], stdout=log, stderr=log)
    try:
        yield port
    finally:
        process.kill()
        process.wait(timeout=10)


class Pooler:
    """PgBouncer's database `app`, which leads to the primary by way of HAProxy."""

    def __init__(self, cluster: Cluster, port: int) -> None:
        self.password = cluster.plan.passwords["superuser"]
        self.port = port

    def connect(self, database: str = "app") -> Connection:
        login = {"user": plans.SUPERUSER, "password": self.password, "dbname": database}
        session = psycopg2.connect(host="127.0.0.1", port=self.port, **login)
        session.autocommit = True
        return session

    def answers(self) -> bool:
        with suppress(psycopg2.OperationalError):
            self.connect("pgbouncer").close()
            return True
        return False

    def paused(self) -> bool:
        with closing(self.connect("pgbouncer")) as console, console.cursor() as cursor:
            cursor.execute("SHOW DATABASES")
            place = [column.name for column in cursor.description].index("paused")
            return next(bool(int(row[place])) for row in cursor if row[0] == "app")


@contextmanager
def pooler(cluster: Cluster, directory: Path) -> Iterator[Pooler]:
    """One that the cluster's settings name, before an HAProxy."""
    port, user, users = free_ports(1)[0], plans.SUPERUSER, directory / "users"
    users.write_text(f'"{user}" "{cluster.plan.passwords["superuser"]}"\n')
    file = directory / "pgbouncer.ini"
    with balancer(cluster, directory) as behind, (directory / "pgbouncer.log").open("w") as log:
        file.write_text(CONFIGURATION.format(balancer=behind, port=port, users=users, user=user))
        process = subprocess.Popen([PGBOUNCER, file], stdout=log, stderr=log)
        try:
            found = Pooler(cluster, port)
            cluster.wait("PgBouncer answers", found.answers)
            done = cluster.pgctl("edit-config", "--force", "-s", f'postgresql.poolers=["127.0.0.1:{port}/app"]')
            assert done.returncode == 0, done.stderr
            yield found
        finally:
            process.kill()
            process.wait(timeout=10)
