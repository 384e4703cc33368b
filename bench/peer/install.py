"""What a host begins with: the files that `pgctl setup` and `join` write, and data that is built once."""

import json
import platform
import re
import secrets
import struct
import subprocess
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import yaml

from pgctl.cli.demo.host import find_postgres
from pgctl.config import local
from pgctl.config.layout import Layout
from pgctl.dcs import factory
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Seconds
from pgctl.setup.certificates import ca, x509
from pgctl.setup.files import configuration, defaults
from pgctl.setup.system import facts
from tests.chaos import busy, hosts
from tests.chaos.busy import Size
from tests.e2e.patroni_peer import PATRONI

SCOPE = "bench"
ADDRESSES = {f"db{number}": f"10.77.0.{number}" for number in (1, 2, 3)}
FIRST = "db1"
PASSWORD = secrets.token_hex(12)
MEMORY_GIB = 8
DISK_GIB = 80
"""`setup` sizes the server for such a host."""
PATRONIS_LEAST_TTL = 20
_WHILE_BUILDING = (
    "--exit_on_error=on",
    "--fsync=off",
    "--log_checkpoints=off",
    "--password_encryption=scram-sha-256",
    "--wal_log_hints=on",
    "--wal_recycle=off",
)


def layout_of(disk: Path) -> Layout:
    return Layout(str(disk / "etc"), str(disk / "etcd"))


def agent_document(tool: str, name: str, disk: Path, size: Size | None) -> dict[str, Any]:
    """Returns the first host's file as `setup` writes it, with only those changes that the tool or the size needs."""
    host = facts.Host(name, (), {}, memory=MEMORY_GIB << 30, data_space=DISK_GIB << 30)
    kernel = tuple(map(int, re.findall(r"\d+", platform.release())[:2]))
    major = int((disk / "data/PG_VERSION").read_text())
    parameters = defaults.parameters(host, SCOPE) | defaults.crash_recovery_parameters(host._replace(kernel=kernel), major)
    parameters["log_directory"] = "log"  # these hosts share the machine's /var/log
    rules = defaults.rules()
    if size:
        parameters["max_connections"] = str(int(parameters["max_connections"]) + size.sessions)
        rules += ("host app idler samenet trust",)  # hundreds of logins with TLS and SCRAM would prolong every row
    member = configuration.Member(
        SCOPE, name, ADDRESSES[name], 5432, str(disk / "data"), "", pg_hba=rules, parameters=tuple(parameters.items())
    )
    document = yaml.safe_load(configuration.agent_file(member, layout_of(disk), lambda: PASSWORD))
    document["etcd3"]["hosts"] = [f"{address}:{configuration.CLIENT_PORT}" for address in ADDRESSES.values()]
    document["watchdog"] = {"mode": "off"}  # it would reset the whole machine
    if tool == PATRONI:
        settings = document["bootstrap"]["dcs"]
        settings["ttl"] = max(settings["ttl"], PATRONIS_LEAST_TTL)
        if settings.pop("failover_on_crash", False):
            settings["primary_start_timeout"] = 0
        settings["postgresql"]["remove_data_directory_on_rewind_failure"] = True  # pgctl clones then, too
    return document


def write_files(tool: str, disks: dict[str, Path], logs: Path, size: Size | None) -> None:
    """Writes the certificates, and the configuration of agent and etcd, on each host's disk."""
    ca_key, ca_certificate = x509.new_ca(time.time(), ca.CA_DAYS)
    peers = {name: configuration.peer_url(address) for name, address in ADDRESSES.items()}
    for name, disk in disks.items():
        layout = layout_of(disk)
        document = agent_document(tool, name, disk, size)
        if name != FIRST:
            del document["bootstrap"]
        own_paths = {
            "unix_socket_directories": str(disk / "run"),
            "log_directory": str(logs / name),
            "ssl_cert_file": layout.certificate,
            "ssl_key_file": layout.key,
            "ssl_ca_file": layout.ca_certificate,
        }
        document["postgresql"] |= {"bin_dir": find_postgres(), "pgpass": str(disk / "pgpass"), "parameters": own_paths}
        etcd = yaml.safe_load(configuration.etcd_file(name, ADDRESSES[name], peers, layout))
        key, request = x509.new_request(name)
        texts = {
            layout.configuration: yaml.safe_dump(document),
            layout.etcd: yaml.safe_dump(etcd | {"initial-cluster-state": "new"}),
            layout.ca_key: ca_key,
            layout.ca_certificate: ca_certificate,
            layout.key: key,
            layout.certificate: ca.sign(
                request, ca_certificate, ca_key, name=name, address=ADDRESSES[name], now=time.time()
            ),
        }
        Path(layout.directory).mkdir()
        for path, text in texts.items():
            Path(path).touch(0o600)
            Path(path).write_text(text, encoding="utf-8")


def record_cluster(disk: Path) -> bool:
    """Writes the keys that a bootstrap on this host would have left. Returns False if etcd is not ready for that."""
    file = layout_of(disk).configuration
    own = local.read(file, {})
    (identifier,) = struct.unpack_from("Q", (disk / "data/global/pg_control").read_bytes())
    keys = {"initialize": identifier, "config": yaml.safe_load(Path(file).read_bytes())["bootstrap"]["dcs"]}
    with suppress(PgctlError), closing(factory.open_store(own.store, hosts.CLOCK)) as store:
        for key, value in keys.items():
            store.put(key, json.dumps(value), budget=Seconds(2))
        return keys.keys() <= store.snapshot(budget=Seconds(2)).items.keys()
    return False


def build_data(data_dir: Path, size: Size | None) -> None:
    """Creates a data directory that was shut down cleanly, so that its copies can stream from each other."""

    def run(program: str, *words: str, sql: str = "") -> None:
        command = hosts.as_user(f"{find_postgres()}/{program}", *words)
        subprocess.run(command, input=sql, text=True, stdout=subprocess.DEVNULL, check=True, timeout=900)

    def execute(database: str, *statements: str) -> None:
        run("postgres", "--single", "-D", str(data_dir), *_WHILE_BUILDING, database, sql="\n".join(statements))

    run(
        "initdb",
        "--no-sync",
        "--data-checksums",
        "-E",
        "UTF8",
        "--locale=C",
        "-A",
        "reject",
        "-U",
        "postgres",
        str(data_dir),
    )
    execute(
        "postgres",
        f"ALTER ROLE postgres PASSWORD '{PASSWORD}'",
        f"CREATE ROLE replicator LOGIN REPLICATION PASSWORD '{PASSWORD}'",
        f"CREATE ROLE app LOGIN SUPERUSER PASSWORD '{PASSWORD}'",
        "CREATE ROLE idler LOGIN",
        "CREATE DATABASE app",
    )
    execute("app", "CREATE TABLE commits (id bigint)", *(busy.table_statements(size) if size else ()))
