"""Reads all that the checks of `pgctl doctor` need. It changes nothing.

`survey` reads the DCS and the members. This module adds the `LocalAgent`: the configuration of this host's agent, its
certificates and systemd units, and the results of trying its logins.
"""

import os
import socket
import ssl
import struct
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from datetime import datetime
from functools import partial

from pgctl.cli import own_hosts, session
from pgctl.cli.context import CommandContext, NoSuchCluster, local_user
from pgctl.cli.doctor import survey
from pgctl.cli.session import Session, SqlError
from pgctl.config import build, check, load, secret_files, table, units
from pgctl.config.machine import ThisMachine
from pgctl.config.reader import Problem, Reader
from pgctl.config.sections import Credentials, PostgresSection
from pgctl.config.text_files import decode
from pgctl.config.units import Unit
from pgctl.dcs import factory
from pgctl.model.members.member import Member, State
from pgctl.model.overview import agent_advice
from pgctl.model.reports.dcs_servers import FailoverDelay
from pgctl.model.settings import poolers
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives.errors import ConfigError, StoreUnreachable
from pgctl.primitives.net import Tls
from pgctl.primitives.units import Seconds, parse_bool
from pgctl.rest import certificates
from pgctl.verdict.reading import Certificate, LocalAgent, LocalUnit, LoginProblem, Reading

_SSL_REQUEST = struct.pack("!ii", 8, 80877103)
"""This is the protocol's SSLRequest message: its length, and its code."""
_PARAMETERS_QUERY = (
    "SELECT lower(name), current_setting(name), sourcefile <> current_setting('config_file') FROM pg_settings"
)
_KEY_MISMATCH_REASONS = ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED")
"""OpenSSL gives these reasons for a key that does not fit its certificate, the last for a key of another algorithm."""
_TIMEOUT_S = 3.0
_REFUSAL_MARKS = ("FATAL", "ERROR")
"""These mark a refusal by the server itself. Other failures come from the network."""


def _with_connection_tests(host: LocalAgent, cluster: Cluster) -> LocalAgent:
    """Connects to the servers, poolers and proxies with the agent's logins, and returns the host with the results."""
    running = {str(member.name): member for member in cluster.members if member.state == State.RUNNING}
    # The tests need this host's server to be running. Its port is taken from the address that its member publishes.
    published_address = addresses.host_port(running[host.name].conn_url or "") if host.name in running else None
    if host.postgres is None or published_address is None:
        return host
    _, port = published_address
    local_address = (addresses.local_host_name(host.postgres.listen_hosts), port)
    leader_first = sorted((name for name in running if name != host.name), key=lambda name: name != cluster.leader_name)
    peer = running[leader_first[0]] if leader_first else None
    return replace(
        host,
        server_certificate=_read_server_certificate_expiry(*local_address),
        logins=tuple(_try_server_logins(host.postgres, cluster, local_address, peer)),
        pooler_logins=tuple(_try_pooler_logins(host.postgres, cluster)),
        proxy_faults=tuple(own_hosts.proxy_faults(host.postgres, cluster, host.name)),
        server_parameters=dict(_read_server_parameters(host.postgres, cluster, running)),
    )


def _read_server_parameters(
    postgres: PostgresSection, cluster: Cluster, running: Mapping[str, Member]
) -> Iterator[tuple[str, Mapping[str, tuple[str, bool]]]]:
    """Yields the name and the parameters of each server that admits this host's agent. Other checks report the rest.

    A parameter has its value, and whether it is set by hand, in a file that the agent does not write.
    """
    role = postgres.superuser
    login = session.Login(role.username or None, role.password or None, postgres.database, role.options)
    for name, member in running.items():
        # The parameters are read to compare the servers. That takes two, and an upgrade's subscriber has another version.
        is_comparable = len(running) > 1 and not cluster.upgrade.is_upgrade_subscriber(name)
        if is_comparable and (address := addresses.host_port(member.conn_url or "")):
            with suppress(SqlError), Session(*address, login) as connection:
                rows = connection.run(_PARAMETERS_QUERY, _TIMEOUT_S).rows
                yield name, {str(parameter): (str(value), is_by_hand is True) for parameter, value, is_by_hand in rows}


def _try_server_logins(
    postgres: PostgresSection, cluster: Cluster, local_address: tuple[str, int], peer: Member | None
) -> Iterator[LoginProblem]:
    """Tries the logins to the local server and to `peer`: the leader, or on the leader the first standby.

    The local login is skipped if the agent uses a Unix socket. There it may depend on the operating system user, and this
    command may not run as the agent's user.
    """
    database = {"dbname": postgres.database}
    if parse_bool(_setting(postgres, cluster, "use_unix_socket")) is not True:
        yield from _try_login("superuser", postgres.superuser, "its own server", local_address, database)
    if peer and (address := addresses.host_port(peer.conn_url or "")):
        server = f"the server of {peer.name}"
        yield from _try_login("replication", postgres.replication, server, address, {"replication": "true"})
        yield from _try_login("rewind", postgres.rewind, server, address, database)


def _try_pooler_logins(postgres: PostgresSection, cluster: Cluster) -> Iterator[LoginProblem]:
    """Tries the agent's login to the admin console of each pooler. Any failure counts, also one of the network."""
    entries = _setting(postgres, cluster, "poolers")
    if not isinstance(entries, (list, tuple)):
        return
    role_key = "pooler" if postgres.pooler.username else "superuser"
    role = postgres.pooler if postgres.pooler.username else postgres.superuser
    for entry in entries:
        if pooler := poolers.read(entry):
            address = (pooler.host, pooler.port)
            yield from _try_login(
                role_key, role, f"the pooler {pooler}", address, {"dbname": "pgbouncer"}, counts_any_failure=True
            )


def _setting(postgres: PostgresSection, cluster: Cluster, key: str) -> object:
    """Returns a key of the section `postgresql`. The host's own value overrides the cluster's."""
    return postgres.local.get(key, cluster.settings.postgresql.get(key))


def _try_login(
    role_key: str,
    role: Credentials,
    server: str,
    address: tuple[str, int],
    keywords: Mapping[str, str],
    *,
    counts_any_failure: bool = False,
) -> Iterator[LoginProblem]:
    """Tries a login, and yields a problem if the server refuses it, or with `counts_any_failure` if it fails at all.

    A role without a password is skipped, because the agent may authenticate in a way that this command cannot.
    """
    if not role.username or not role.password:
        return
    refusal = _login_error(role, role.password, address, keywords)
    if refusal is None:
        return
    problem = LoginProblem(f"postgresql.authentication.{role_key}", role.username, server, refusal)
    if any(mark in refusal for mark in _REFUSAL_MARKS):
        previous_works = (
            bool(role.previous_password) and _login_error(role, role.previous_password, address, keywords) is None
        )
        yield problem._replace(previous_password_works=previous_works)
    elif counts_any_failure:
        yield problem._replace(is_refused=False)


def _login_error(role: Credentials, password: str, address: tuple[str, int], keywords: Mapping[str, str]) -> str | None:
    """Logs in, and returns the error message without libpq's prefix, or None on success."""
    try:
        with Session(*address, session.Login(role.username, password, options={**role.options, **keywords})):
            return None
    except SqlError as error:
        return error.message.rpartition("failed: ")[2]


def _read_server_certificate_expiry(host: str, port: int) -> datetime | None:
    """Returns when the server's certificate expires, or None if it presents none. Source: PostgreSQL 15, 55.2.10."""
    context = Tls(verify=False).context()
    try:
        with socket.create_connection((host, port), _TIMEOUT_S) as plain:
            plain.sendall(_SSL_REQUEST)
            if plain.recv(1) != b"S":
                return None
            with context.wrap_socket(plain) as secured:
                certificate = secured.getpeercert(binary_form=True) or b""
        return certificates.expiry_times(ssl.DER_cert_to_PEM_cert(certificate))[0]
    except (OSError, ValueError, IndexError):
        return None


_CERTIFICATE_SUFFIXES = (".certfile", ".cert", ".sslcert")
_CA_SUFFIXES = (".cafile", ".cacert", ".sslrootcert")
"""Suffixes of the keys that name this host's own certificates, and of those that name CAs."""


class _MachineOfOtherUser(ThisMachine):
    """This host, for a user other than the agent's. Any existing file counts as readable, as it may be for the agent."""

    def is_readable(self, path: str) -> bool:
        try:
            os.stat(path)
        except PermissionError:
            return True
        except OSError:
            return False
        return True


def read(context: CommandContext, name: str | None) -> Reading:
    """Reads the cluster called `name`, else the configured one, as far as possible.

    Raises NoSuchCluster. Raises ConfigError unless the cause is an error in an agent's configuration, which the checks
    report.
    """
    # The file is chosen once, because HOME changes if root continues as the agent's user.
    context.options = context.options._replace(config_file=load.ctl_path(context.options.config_file))
    host = read_host(context.options.config_file)
    names_other_cluster = host is not None and name not in (None, host.scope)
    unfinished = () if names_other_cluster else own_hosts.read_unfinished(context)
    try:
        scope = context.scope(name)
        host = host if host and host.scope == scope else None  # an agent of another cluster is not checked
        reading = replace(survey.read(context, scope), unfinished_here=unfinished)
    except (ConfigError, NoSuchCluster) as error:
        context.warn(*map(own_hosts.describe_unfinished, unfinished))  # it may be why there is no cluster to read
        if isinstance(error, NoSuchCluster) or host is None or not any(fault.error for fault in host.faults):
            raise
        return Reading(name or host.scope, context.utc_time(), host=host)
    if reading.cluster is None:
        return replace(reading, host=host)
    delay = _read_failover_delay(context, reading.cluster, has_members_login=host is not None)
    if host is not None:
        host = _with_connection_tests(host, reading.cluster)
    return replace(reading, host=host, failover_delay=delay)


def _read_failover_delay(context: CommandContext, cluster: Cluster, *, has_members_login: bool) -> FailoverDelay | None:
    """Asks the DCS whether it would delay a failover, as Consul's lock delay does. Returns None if not, or if unknown.

    `has_members_login` says that this command logs in to the DCS with an agent's configuration, and so with its rights.
    """
    section = context.configuration().store
    if section is None or context.configuration().is_relayed:
        return None
    try:
        with closing(factory.open_store(section._replace(scope=cluster.scope), context.clock)) as store:
            return store.failover_delay(
                Seconds(cluster.settings.ttl), has_members_login=has_members_login, budget=context.budget()
            )
    except StoreUnreachable as error:
        context.warn(f"the check lock-delay was skipped: {error}")
        return None


def read_host(path: str | None) -> LocalAgent | None:
    """Reads the local agent's configuration, or returns None if there is none. Raises ConfigError for invalid YAML."""
    services = _read_services()  # first, because `act_for_files` gives up root's rights
    document, source, load_problems = load.ctl_document(path)
    section = document.get("postgresql")
    if not isinstance(section, dict) or section.keys() == {"authentication"}:  # a login alone is for `psql` and `query`
        return None
    load.act_for_files(document, agent=True)  # root continues as the agent's user
    document, secret_problems = secret_files.read(document)
    reader = Reader(document)
    machine = ThisMachine() if _is_owner_of(reader.text("postgresql.data_dir")) else _MachineOfOtherUser()
    faults = check.problems(document, (*load_problems, *secret_problems), machine=machine, listen_ports=False)
    return LocalAgent(
        source=f"{source}, read by {local_user()}",
        scope=reader.text("scope"),
        name=reader.text("name"),
        faults=(*_mismatched_keys(reader), *faults),
        certificates=_read_certificates(reader),
        postgres=build.postgres(reader, "") if reader.text("postgresql.listen") else None,
        units=tuple(_units_for_data_dir(reader.text("postgresql.data_dir"), path, services)),
        document=document,
    )


def _read_services() -> list[tuple[str, Unit, Mapping[str, str]]]:
    """Returns the units of Patroni and of the agent, each with its configuration file and its variables."""
    services = [(path, unit, variables) for path, (unit, variables) in load.patroni_units().items()]
    with suppress(ConfigError):
        agent = units.read(agent_advice.AGENT)
        if path := units.config_file(agent):
            services.append((path, agent, units.variables(agent)))
    return services


def _units_for_data_dir(
    data_dir: str, own_path: str | None, services: list[tuple[str, Unit, Mapping[str, str]]]
) -> Iterator[LocalUnit]:
    """Yields the units whose configuration file names this data directory. `own_path` is the file that was read."""
    for path, unit, variables in services:
        with suppress(ConfigError):
            document, *_ = load.document(path, variables)
            unit_data_dir = Reader(document).text("postgresql.data_dir")
            if unit_data_dir and os.path.realpath(unit_data_dir) == os.path.realpath(data_dir):
                yield LocalUnit(unit, frozenset(variables), is_own=path == own_path)


def _mismatched_keys(reader: Reader) -> Iterator[Problem]:
    """Finds keys that do not belong to their certificate. A running agent keeps the former pair, and then cannot restart."""
    for section in ("restapi", "ctl"):
        certificate = reader.text(f"{section}.certfile")
        key = reader.text(f"{section}.keyfile")
        password = reader.text(f"{section}.keyfile_password")
        # The password is given as a function, so that OpenSSL never asks for one on the terminal.
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(certificate, key or None, partial(str, password))
        except (OSError, ValueError) as error:  # missing and unreadable files have another check
            if isinstance(error, ssl.SSLError) and error.reason in _KEY_MISMATCH_REASONS:
                hint = "Install the key that the certificate was issued for, or the former certificate."
                yield Problem(f"{section}.certfile", f"does not fit its key, {key or certificate}", hint=hint)


def _is_owner_of(data_dir: str) -> bool:
    """Whether this process runs as the agent's user, who owns the data directory."""
    try:
        return os.stat(data_dir).st_uid == os.geteuid()
    except OSError:
        return False


def _read_certificates(reader: Reader) -> tuple[Certificate, ...]:
    """Returns the configured certificates with their expiry: the earliest of a chain, the latest of several CAs."""
    configured = []
    suffixes = (*_CERTIFICATE_SUFFIXES, *_CA_SUFFIXES)
    certificate_keys = [key.key_path for key in table.TABLE if key.key_path.endswith(suffixes)]
    for config_key in certificate_keys:
        path = reader.text(config_key)
        try:
            with open(path, "rb") as file:
                expiry_times = certificates.expiry_times(decode(file.read()))
        except (OSError, ValueError):
            continue
        if expiry_times:
            expires = max(expiry_times) if config_key.endswith(_CA_SUFFIXES) else min(expiry_times)
            configured.append(Certificate(config_key, path, expires))
    return tuple(configured)
