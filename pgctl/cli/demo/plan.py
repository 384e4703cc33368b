"""The plan of a demo cluster (members, ports, passwords), and the configuration that follows from it."""

import os.path
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from pgctl.cli.demo import host
from pgctl.model.settings.settings_table import NEW_CLUSTER
from pgctl.primitives.errors import ConfigError

MARK = "# written by pgctl demo"
"""First line of every file that the demo writes, and may therefore write again."""

VERSION = 1
"""This is the version of the format of `demo.json`. A file without a version has the same fields."""
SCOPE = "demo"
SUPERUSER = "postgres"
KINDS: Mapping[str, tuple[str, int]] = {"etcd3": ("etcd", 2), "etcd": ("etcd", 2), "consul": ("consul", 4)}
"""For each kind of DCS, by its section in the configuration, this gives its program and the number of ports it needs."""


@dataclass(frozen=True, slots=True)
class StoreServer:
    """The etcd or Consul server that the demo starts. It listens on the loopback, and clients use the first port."""

    kind: str
    """One of `KINDS`."""
    binary: str
    ports: tuple[int, ...]

    @property
    def name(self) -> str:
        """The name of the server's program, which also names its process and its log."""
        program, _port_count = KINDS[self.kind]
        return program

    def command(self, directory: str) -> list[str]:
        """Returns the command that starts the server with its data below `directory`."""
        data_dir = os.path.join(directory, self.name)
        return self._consul_command(data_dir) if self.name == "consul" else self._etcd_command(data_dir)

    def _consul_command(self, data_dir: str) -> list[str]:
        http, lan, wan, server = self.ports
        ports = [f"-http-port={http}", f"-serf-lan-port={lan}", f"-serf-wan-port={wan}", f"-server-port={server}"]
        tuning = 'session_ttl_min = "1s"\nperformance { raft_multiplier = 1 }\ndisable_update_check = true'
        single_server = ["-server", "-bootstrap-expect=1", "-node=demo", "-disable-host-node-id"]
        listeners = ["-bind=127.0.0.1", "-client=127.0.0.1", "-dns-port=-1", "-grpc-port=-1"]
        return [self.binary, "agent", *single_server, f"-data-dir={data_dir}", *listeners, *ports, "-hcl", tuning]

    def _etcd_command(self, data_dir: str) -> list[str]:
        client, peer = (f"http://127.0.0.1:{port}" for port in self.ports)
        clients = [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
        peers = [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=demo={peer}"]
        v2_api = ["--enable-v2"] if self.kind == "etcd" else []
        return [self.binary, "--name=demo", f"--data-dir={data_dir}", *clients, *peers, *v2_api]


@dataclass(frozen=True, slots=True)
class Node:
    """One member and its two ports on the loopback."""

    name: str
    port: int
    rest_port: int


@dataclass(frozen=True, slots=True)
class Plan:
    """The values from which the demo's files are written. The demo's directory keeps them as `demo.json`."""

    directory: str
    bin_dir: str
    nodes: tuple[Node, ...]
    server: StoreServer | None = None
    """The DCS's server, or None if the demo starts none: its DCS is then an SQLite file, or is `outside`."""
    scope: str = SCOPE
    passwords: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The passwords by purpose: superuser, replication, rewind and restapi."""
    dcs_settings: Mapping[str, object] = field(default_factory=dict)
    """Cluster-wide settings that override the demo's own, for tests and benchmarks."""
    outside: Mapping[str, dict[str, object]] = field(default_factory=dict)
    """The configuration's section for a DCS that already runs outside the demo, and is used instead. Only tests set it."""

    @property
    def dcs(self) -> str:
        return self.server.kind if self.server else "sqlite"

    def path(self, *parts: str) -> str:
        return os.path.join(self.directory, *parts)

    def node(self, name: str) -> Node:
        """Returns the node called `name`, which must exist."""
        return next(node for node in self.nodes if node.name == name)

    def data_dir(self, node: Node) -> str:
        return self.path(node.name, "data")

    def agent_file(self, node: Node) -> str:
        return self.path(node.name, "agent.yaml")

    def log_file(self, name: str) -> str:
        """The log file of an agent or of the DCS."""
        if self.server and name == self.server.name:
            return self.path("dcs", f"{name}.log")
        return self.path(name, "agent.log")

    def is_standby(self, name: str) -> bool:
        """Whether a member's server was last started as a standby."""
        return os.path.exists(self.path(name, "data", "standby.signal"))

    @property
    def ctl_file(self) -> str:
        """The configuration file of the command line."""
        return self.path("pgctl.yaml")

    def commands(self, agent_command: list[str]) -> dict[str, list[str]]:
        """Returns the command of each process by name, in start order. Each agent's file is added to `agent_command`."""
        dcs_command = {self.server.name: self.server.command(self.path("dcs"))} if self.server else {}
        return dcs_command | {node.name: [*agent_command, self.agent_file(node)] for node in self.nodes}


def new(directory: str, member_count: int, dcs: str) -> Plan:
    """Returns a plan with free ports and new passwords. Raises ServerError if a program is missing."""
    bin_dir = host.find_postgres()
    server = None
    if dcs in KINDS:
        program, port_count = KINDS[dcs]
        binary = host.find(program, hint="Install its server, or use --dcs sqlite.")
        server = StoreServer(kind=dcs, binary=binary, ports=host.free_ports(port_count))
    nodes = tuple(Node(f"pg{number}", *host.free_ports(2)) for number in range(1, member_count + 1))
    passwords = {purpose: secrets.token_urlsafe(12) for purpose in ("superuser", "replication", "rewind", "restapi")}
    return Plan(os.path.abspath(directory), bin_dir, nodes, server, passwords=passwords)


def refresh(plan: Plan) -> Plan:
    """Returns the plan of a stopped demo, with new ports in place of those that another program uses now."""

    def keep_or_replace(port: int) -> int:
        return port if host.port_free(port) else host.free_ports(1)[0]

    nodes = tuple(Node(node.name, keep_or_replace(node.port), keep_or_replace(node.rest_port)) for node in plan.nodes)
    server = replace(plan.server, ports=tuple(map(keep_or_replace, plan.server.ports))) if plan.server else None
    return replace(plan, nodes=nodes, server=server)


def from_document(document: Any, directory: str) -> Plan:
    """Parses the content of `demo.json`, for a demo that is in `directory` now. Raises ConfigError if it is no plan."""
    try:
        document = {**document}  # a copy; raises TypeError if it is not a mapping
        if document.pop("version", VERSION) != VERSION:
            raise KeyError("version")  # reported below, like any other unreadable plan
        nodes = tuple(Node(**node) for node in document["nodes"])
        server = document["server"]
        if server:
            server = StoreServer(**{**server, "ports": tuple(server["ports"])})
        return Plan(**{**document, "directory": directory, "nodes": nodes, "server": server})
    except (KeyError, TypeError):
        raise ConfigError(
            f'"{directory}" holds a demo.json that this version cannot read',
            hint="Delete that directory to start again, or use --dir for another one.",
        ) from None


def store_section(plan: Plan) -> dict[str, dict[str, object]]:
    """Returns the DCS's section, which the agents and the command line share."""
    if plan.outside:
        return dict(plan.outside)
    if plan.server:
        return {plan.server.kind: {"host": f"127.0.0.1:{plan.server.ports[0]}"}}
    return {"sqlite": {"path": plan.path("dcs", "store.sqlite")}}


def settings(plan: Plan) -> dict[str, object]:
    """Returns the cluster-wide settings that the new cluster gets."""
    demo_settings: dict[str, object] = {
        **NEW_CLUSTER,
        "failover_on_crash": False,  # so that the quick start goes the same way on a slow machine
        "maximum_lag_on_failover": 1048576,
        "postgresql": {
            "use_pg_rewind": True,
            "parameters": {
                "max_connections": 50,
                "shared_buffers": "16MB",
                "wal_keep_size": "64MB",
                "min_wal_size": "32MB",
                "max_wal_size": "256MB",
                "password_encryption": "scram-sha-256",
            },
        },
    }
    return demo_settings | dict(plan.dcs_settings)


def agent_document(plan: Plan, node: Node) -> dict[str, object]:
    """Returns an agent's whole configuration. Everything listens on the loopback only and asks for a password."""
    rest_address = f"127.0.0.1:{node.rest_port}"
    server_address = f"127.0.0.1:{node.port}"
    return {
        "scope": plan.scope,
        "name": node.name,
        "pgctl": {"run_dir": plan.path(node.name, "run")},
        **store_section(plan),
        "restapi": {
            "listen": rest_address,
            "connect_address": rest_address,
            "authentication": _login(plan, "restapi", username="pgctl"),
        },
        "bootstrap": {
            "dcs": settings(plan),
            "initdb": [{"encoding": "UTF8"}, {"locale": "C"}, {"auth": "scram-sha-256"}, "data-checksums"],
        },
        "postgresql": {
            "listen": server_address,
            "connect_address": server_address,
            "bin_dir": plan.bin_dir,
            "data_dir": plan.data_dir(node),
            "pgpass": plan.path(node.name, "pgpass"),
            "authentication": {
                "superuser": _login(plan, "superuser", SUPERUSER),
                "replication": _login(plan, "replication", username="replicator"),
                "rewind": _login(plan, "rewind", username="rewinder"),
            },
            "parameters": {"unix_socket_directories": ""},
            "pg_hba": ["host all all 127.0.0.1/32 scram-sha-256", "host replication replicator 127.0.0.1/32 scram-sha-256"],
        },
    }


def _login(plan: Plan, purpose: str, username: str) -> dict[str, str]:
    return {"username": username, "password": plan.passwords[purpose]}


def ctl_document(plan: Plan) -> dict[str, object]:
    """Returns the command line's configuration for this cluster. It names an agent to ask while the DCS is unavailable."""
    return {
        "scope": plan.scope,
        **store_section(plan),
        "restapi": {"connect_address": f"127.0.0.1:{plan.nodes[0].rest_port}"},
        "ctl": {"authentication": _login(plan, "restapi", username="pgctl")},
        "postgresql": {"authentication": {"superuser": _login(plan, "superuser", SUPERUSER)}},
    }


def pgpass_text(plan: Plan) -> str:
    """Returns a libpq password file, for people who want to look inside with psql."""
    return f"{MARK}\n127.0.0.1:*:*:{SUPERUSER}:{plan.passwords['superuser']}\n"
