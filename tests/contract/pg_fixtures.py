"""Real servers for contract tests: a member's place on this host, made and taken away. Loopback, free ports.

`Member` is one server with its section and the `Server` that the agent would use.
"""

import atexit
import base64
import hashlib
import hmac
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import psycopg2
import pytest

from pgctl.agent.wiring import FEATURES
from pgctl.config.sections import BootstrapSection, Credentials, PostgresSection
from pgctl.model.members.member import slot_name
from pgctl.model.server.server_config import ServerConfig, StopMode, Upstream
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.postgresql import pg_options, programs
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import bootstrap
from pgctl.postgresql.process import leftovers, postmasters
from pgctl.postgresql.server import Server
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import Row
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds
from pgctl.upgrade.agent import on_server
from tests.contract.services import PATIENCE, free_ports, wait_for

CLOCK = SystemClock()
PASSWORDS = {"postgres": "s3cret: it's\\", "replicator": "tell 'nobody", "rewinder": "hush%s"}
BOOTSTRAP = BootstrapSection(initdb=("data-checksums", {"encoding": "UTF8"}, {"locale": "C"}, {"auth": "scram-sha-256"}))
DYNAMIC: dict[str, object] = {
    "use_pg_rewind": True,
    "basebackup": ["no-sync"],
    "parameters": {"max_connections": 50, "shared_buffers": "16MB", "log_line_prefix": "%m [%p] "},
    "pg_hba": [
        "local all all trust",
        "host all all 127.0.0.1/32 scram-sha-256",
        "host replication replicator 127.0.0.1/32 scram-sha-256",
    ],
}


def archiving_to(directory: Path) -> str:
    """An archive_command that survives a killed server: it leaves no partial file, and accepts a file that is there."""
    file = f"{directory}/%f"
    return f"cmp -s %p {file} || (test ! -f {file} && cp %p {directory}/.%f.$$ && mv {directory}/.%f.$$ {file})"


def soon(seconds: float = PATIENCE) -> Instant:
    return Instant(CLOCK.now() + seconds)


_INITIALIZED: dict[str, Path] = {}
"""What initdb made, by what it was given."""


def _secret_of_one_round(password: str) -> str:
    """Returns the password as a SCRAM secret (RFC 5802), which PostgreSQL stores as it is.

    With the usual 4096 rounds, each login would cost the client more processor time than the session costs the server.
    """
    salt = os.urandom(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, 1)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    return "SCRAM-SHA-256$1:{}${}:{}".format(*(base64.b64encode(each).decode() for each in (salt, stored_key, server_key)))


class TriedServer(Server):
    """With what tests do to it besides."""

    def copy_initdb(self, section: BootstrapSection) -> None:
        """Leaves the data directory as a bootstrap does after initdb, which runs once a process. `bootstrap` finishes it."""
        instance = self._instance
        given = repr(
            (
                instance.section.bin_dir,
                instance.section.superuser.username,
                instance.section.superuser.password,
                section.initdb,
            )
        )
        if given not in _INITIALIZED:
            place = Path(tempfile.mkdtemp(prefix="initdb-"))
            atexit.register(shutil.rmtree, place, ignore_errors=True)
            superuser = instance.section.superuser
            # Before version 14, initdb reads only 99 characters of a password, and a secret is longer.
            if superuser.password and programs.version_of(instance, soon()) >= 140000:
                superuser = superuser._replace(password=_secret_of_one_round(superuser.password))
            maker = replace(instance, section=replace(instance.section, superuser=superuser))
            bootstrap.create_data(maker.at(place / "data"), section)
            _INITIALIZED[given] = place / "data"
        subprocess.run(["cp", "-a", "--sparse=always", "-T", _INITIALIZED[given], instance.data_dir], check=True)

    def restart(self, conf: ServerConfig, *, deadline: Instant) -> None:
        self.check_restart(conf)
        self.stop(StopMode.FAST, deadline=deadline)
        self.start(conf, deadline=deadline)

    def kill(self) -> None:
        """The postmaster and all its children."""
        postmasters.kill_tree(self._instance, postmasters.find(self._instance))
        leftovers.end_orphans(self._instance)


@dataclass
class Member:
    """One server, as the agent uses it; `progress` collects what its operations report."""

    name: str
    section: PostgresSection
    server: TriedServer
    progress: list[str]

    def upstream(self, of: "Member | None" = None) -> Upstream:
        """This member as a server to follow, with the slot of `of`."""
        return Upstream(self.name, "127.0.0.1", self.section.port, slot_name(of.name) if of else None)

    def look(self) -> ServerState:
        return self.server.probe(Seconds(PATIENCE))

    def look_until(self, phase: Phase, seconds: float = PATIENCE) -> ServerState:
        """The first look that finds `phase`; the last one, when none does in time."""
        until = soon(seconds)
        while (state := self.look()).phase is not phase and CLOCK.now() < until:
            CLOCK.sleep(Seconds(0.02))
        return state

    def sql(self, statement: str, database: str = "") -> list[Row]:
        """Runs a statement as superuser."""
        options = pg_options.merge(self.section.local, DYNAMIC)
        instance = Instance(self.section, "test", self.name, CLOCK, {}, options=options)
        with connection.local(instance, "test", soon(), database=database) as conn:
            return conn.rows(statement, None, soon())

    def primary_conf(self, **changes: object) -> ServerConfig:
        return replace(ServerConfig(standby=False, postgresql=DYNAMIC), **changes)

    def standby_conf(self, of: "Member", *, slot: bool = True) -> ServerConfig:
        return ServerConfig(standby=True, upstream=of.upstream(self if slot else None), postgresql=DYNAMIC)

    def bootstrap(self, section: BootstrapSection = BOOTSTRAP, *, own_initdb: bool = False, **changes: object) -> "Member":
        """A new cluster. All have the same system identifier, except those with their `own_initdb`."""
        if not own_initdb and self.look().phase is Phase.EMPTY:
            self.server.copy_initdb(section)
        self.server.bootstrap(section, self.primary_conf(**changes))
        return self

    def clone_of(self, source: "Member") -> "Member":
        """A copy of `source`, streaming from it through a slot of its own."""
        self.server.clone(source.upstream(self), self.standby_conf(source))
        self.server.start(self.standby_conf(source), deadline=soon())
        wait_for(lambda: self._reports_to(source), what=f"{self.name} to stream from {source.name}")
        return self

    def _reports_to(self, source: "Member") -> bool:
        """A WAL sender calls itself streaming before the standby's first reply, and has no positions until then."""
        senders = source.look().senders
        return any(one.application_name == self.name and one.state == "streaming" and one.write_lsn for one in senders)

    def caught_up(self, with_: "Member", seconds: float = PATIENCE) -> bool:
        """Whether this standby replays, in time, what `with_` has flushed by now."""
        goal, until = with_.look().lsn or 0, soon(seconds)
        while (self.look().replay_lsn or 0) < goal and CLOCK.now() < until:
            CLOCK.sleep(Seconds(0.02))
        return (self.look().replay_lsn or 0) >= goal


@contextmanager
def member(tmp: Path, name: str, bin_dir: Path, **section: object) -> Iterator[Member]:
    """A member with nothing in its data directory; whatever runs at the end is ended."""
    sockets = tmp / name / "sockets"
    sockets.mkdir(parents=True)
    written = PostgresSection(
        data_dir=str(tmp / name / "data"),
        listen_hosts=("127.0.0.1",),
        port=free_ports(1)[0],
        bin_dir=str(bin_dir),
        pgpass=str(tmp / name / "pgpass"),
        superuser=Credentials("postgres", PASSWORDS["postgres"]),
        replication=Credentials("replicator", PASSWORDS["replicator"]),
        rewind=Credentials("rewinder", PASSWORDS["rewinder"]),
        local={"parameters": {"unix_socket_directories": str(sockets), "fsync": "off"}},
    )
    written = replace(written, **section)
    progress: list[str] = []
    server = _server(name, written).for_job(progress.append, bool)
    try:
        yield Member(name, written, server, progress)
    finally:
        with suppress(ServerError):  # not killed: that would leave its shared memory behind
            server.stop(StopMode.IMMEDIATE, deadline=soon(10))
        server.kill()
        server.close()


def _server(name: str, section: PostgresSection) -> TriedServer:
    environment = {"PATH": os.environ.get("PATH", "/usr/bin:/bin"), "PATRONI_SECRET": "x"}
    return TriedServer(section, "test", CLOCK, name=name, environment=environment, probes=FEATURES.probes)


def upgrade_as_agent(name: str, section: PostgresSection) -> None:
    """Upgrades a member's prepared data, in a process that a test can kill."""
    os.setsid()
    server = _server(name, section)
    server.configured(ServerConfig(standby=False, postgresql=DYNAMIC))
    on_server.data_upgrade(server).upgrade(0, soon(240))


def stop_fast(one: Member) -> None:
    one.server.stop(StopMode.FAST, deadline=soon())


@contextmanager
def all_connections_taken(of: Member) -> Iterator[None]:
    """Those that are reserved for superusers as well."""
    login = {"host": "127.0.0.1", "port": of.section.port, "user": "postgres", "password": PASSWORDS["postgres"]}
    with ExitStack() as stack:
        with pytest.raises(psycopg2.OperationalError, match="too many clients"):
            while True:
                stack.callback(psycopg2.connect(dbname="postgres", **login).close)
        yield
