"""Reads all that the checks need: this host's configuration, the DCS, and every member at once. Changes nothing."""

import os
import socket
import ssl
import struct
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial

from pgctl.cli import own_hosts, session
from pgctl.cli.context import CommandContext, local_user
from pgctl.cli.doctor import survey
from pgctl.cli.session import Session, SqlError
from pgctl.config import build, check, load, table, units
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
from pgctl.primitives.units import parse_bool
from pgctl.rest import certificates
from pgctl.verdict.reading import Certificate, LocalAgent, LocalUnit, LoginProblem, Reading

_SSL_REQUEST = struct.pack("!ii", 8, 80877103)
_PARAMETERS = "SELECT lower(name), current_setting(name), sourcefile <> current_setting('config_file') FROM pg_settings"
_MISMATCH = ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED")
"""OpenSSL's reasons; the last is that for a key of another algorithm."""
_SHOWN_WITHIN = 3.0
_BY_SERVER = "FATAL"
"""Marks a refusal by the server itself. Other failures come from the network, and other checks report them."""


def tried(host: LocalAgent, cluster: Cluster) -> LocalAgent:
    """Tries the agent's logins, and returns the host with their results and the expiry of the server's certificate."""
    running = {str(member.name): member for member in cluster.members if member.state == State.RUNNING}
    own = addresses.host_port(running[host.name].conn_url or "") if host.name in running else None
    if host.postgres is None or own is None:
        return host
    here = addresses.from_here(host.postgres.listen_hosts), own[1]
    others = sorted((name for name in running if name != host.name), key=lambda name: name != cluster.leader_name)
    other = running[others[0]] if others else None
    return replace(
        host,
        server_certificate=_shown(*here),
        logins=tuple(_to_servers(host.postgres, cluster, here, other)),
        pooler_logins=tuple(_to_poolers(host.postgres, cluster)),
        proxy_faults=tuple(own_hosts.proxy_faults(host.postgres, cluster, host.name)),
        server_parameters=dict(_server_parameters(host.postgres, cluster, running)),
    )


def _server_parameters(
    postgres: PostgresSection, cluster: Cluster, running: Mapping[str, Member]
) -> Iterator[tuple[str, Mapping[str, tuple[str, bool]]]]:
    """Reads the parameters of each server that admits this host's agent. Other checks report those that do not."""
    role = postgres.superuser
    login = session.Login(role.username or None, role.password or None, postgres.database, role.options)
    for name, member in running.items():
        if (
            len(running) > 1
            and not cluster.upgrade.is_upgrade_subscriber(name)
            and (place := addresses.host_port(member.conn_url or ""))
        ):
            with suppress(SqlError), Session(*place, login) as opened:
                rows = opened.run(_PARAMETERS, _SHOWN_WITHIN).rows
                yield name, {str(parameter): (str(value), own is True) for parameter, value, own in rows}


def _to_servers(
    postgres: PostgresSection, cluster: Cluster, here: tuple[str, int], other: Member | None
) -> Iterator[LoginProblem]:
    """Tries the logins to the local server and to `other`: the leader, or on the leader the first standby.

    The local login is skipped if the agent uses a Unix socket. There it may depend on the operating system user, and this
    command may not run as the agent's user.
    """
    database = {"dbname": postgres.database}
    if parse_bool(_setting(postgres, cluster, "use_unix_socket")) is not True:
        yield from _try("superuser", postgres.superuser, "its own server", here, database)
    if other and (place := addresses.host_port(other.conn_url or "")):
        server = f"the server of {other.name}"
        yield from _try("replication", postgres.replication, server, place, {"replication": "true"})
        yield from _try("rewind", postgres.rewind, server, place, database)


def _to_poolers(postgres: PostgresSection, cluster: Cluster) -> Iterator[LoginProblem]:
    named = _setting(postgres, cluster, "poolers")
    name, role = ("pooler", postgres.pooler) if postgres.pooler.username else ("superuser", postgres.superuser)
    for pooler in filter(None, map(poolers.read, named if isinstance(named, (list, tuple)) else ())):
        place = pooler.host, pooler.port
        yield from _try(name, role, f"the pooler {pooler}", place, {"dbname": "pgbouncer"}, by="")


def _setting(postgres: PostgresSection, cluster: Cluster, key: str) -> object:
    """Returns a key of the section `postgresql`. The host's own value overrides the cluster's."""
    return postgres.local.get(key, cluster.settings.postgresql.get(key))


def _try(
    name: str,
    role: Credentials,
    server: str,
    place: tuple[str, int],
    keywords: Mapping[str, str],
    by: str = _BY_SERVER,
) -> Iterator[LoginProblem]:
    """Tries a login, and yields a refusal whose message contains `by`.

    A role without a password is skipped, because the agent may authenticate in a way that this command cannot.
    """
    if not role.username or not role.password:
        return
    refusal = _refusal(role, role.password, place, keywords)
    if refusal is not None and by in refusal:
        previous = bool(role.previous_password) and _refusal(role, role.previous_password, place, keywords) is None
        yield LoginProblem(f"postgresql.authentication.{name}", role.username, server, refusal, previous)


def _refusal(role: Credentials, password: str, place: tuple[str, int], keywords: Mapping[str, str]) -> str | None:
    try:
        with Session(*place, session.Login(role.username, password, options={**role.options, **keywords})):
            return None
    except SqlError as error:
        return error.message.rpartition("failed: ")[2]


def _shown(host: str, port: int) -> datetime | None:
    """Returns when the server's certificate expires, or None if it presents none. Source: PostgreSQL 15, 55.2.10."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        with socket.create_connection((host, port), _SHOWN_WITHIN) as plain:
            plain.sendall(_SSL_REQUEST)
            if plain.recv(1) != b"S":
                return None
            with context.wrap_socket(plain) as secured:
                shown = secured.getpeercert(binary_form=True) or b""
        return certificates.ends(ssl.DER_cert_to_PEM_cert(shown))[0]
    except (OSError, ValueError, IndexError):
        return None


_OWN = (".certfile", ".cert", ".sslcert")
_AUTHORITIES = (".cafile", ".cacert", ".sslrootcert")
"""Suffixes of the keys that name this host's own certificates, and of those that name CAs."""


class _SeenByAnother(ThisMachine):
    """This host for a user other than the agent's. Every existing file counts as readable, as it may be for the agent."""

    def readable(self, path: str) -> bool:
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
    context.options = context.options._replace(config_file=load.ctl_path(context.options.config_file))  # HOME may change
    host = read_host(context.options.config_file)
    try:
        scope = context.scope(name)
        host = host if host and host.scope == scope else None
        reading = survey.read(context, scope)
    except ConfigError:
        if host is None or not any(fault.error for fault in host.faults):
            raise
        return Reading(name or host.scope, _now(context), host=host)
    if reading.cluster is None:
        return replace(reading, host=host)
    delay = _read_failover_delay(context, scope, has_members_login=host is not None)
    return replace(reading, host=tried(host, reading.cluster) if host is not None else None, failover_delay=delay)


def _read_failover_delay(context: CommandContext, scope: str, *, has_members_login: bool) -> FailoverDelay | None:
    section = context.configuration().store
    if section is None or context.configuration().is_relayed:
        return None
    try:
        with closing(factory.open_store(section._replace(scope=scope), context.clock)) as store:
            return store.failover_delay(has_members_login=has_members_login, budget=context.budget())
    except StoreUnreachable as error:
        context.warn(f"the check lock-delay was skipped: {error}")
        return None


def _now(context: CommandContext) -> datetime:
    return datetime.fromtimestamp(context.clock.wall(), UTC)


def read_host(path: str | None) -> LocalAgent | None:
    """Reads the local agent's configuration, or returns None if there is none. Raises ConfigError for invalid YAML."""
    services = _services()  # first, while root is still root
    document, source, known = load.ctl_document(path)
    section = document.get("postgresql")
    if not isinstance(section, dict) or section.keys() == {"authentication"}:  # a login alone is for `psql` and `query`
        return None
    load.act_for_files(document, agent=True)
    reader = Reader(document)
    machine = ThisMachine() if _owns(reader.text("postgresql.data_dir")) else _SeenByAnother()
    faults = check.problems(document, known, machine=machine, listen_ports=False)
    return LocalAgent(
        f"{source}, read by {local_user()}",
        reader.text("scope"),
        reader.text("name"),
        (*_mismatched_keys(reader), *faults),
        _certificates(reader),
        build.postgres(reader, "") if reader.text("postgresql.listen") else None,
        units=tuple(_units_of(reader.text("postgresql.data_dir"), path, services)),
        document=document,
    )


def _services() -> list[tuple[str, Unit, Mapping[str, str]]]:
    """Returns the units of Patroni and of the agent, each with its configuration file and its variables."""
    services = [(path, unit, variables) for path, (unit, variables) in load.patroni_units().items()]
    with suppress(ConfigError):
        agent = units.read(agent_advice.AGENT)
        if path := units.configuration_of(agent):
            services.append((path, agent, units.variables(agent)))
    return services


def _units_of(
    data_dir: str, own_path: str | None, services: list[tuple[str, Unit, Mapping[str, str]]]
) -> Iterator[LocalUnit]:
    """Yields the services that are known to be for this data directory."""
    for path, unit, variables in services:
        with suppress(ConfigError):
            theirs = Reader(load.document(path, variables)[0]).text("postgresql.data_dir")
            if theirs and os.path.realpath(theirs) == os.path.realpath(data_dir):
                yield LocalUnit(unit, frozenset(variables), is_own=path == own_path)


def _mismatched_keys(reader: Reader) -> Iterator[Problem]:
    """Finds keys that do not belong to their certificate. A running agent keeps the former pair, and then cannot restart."""
    for section in ("restapi", "ctl"):
        certificate, key, password = (
            reader.text(f"{section}.{name}") for name in ("certfile", "keyfile", "keyfile_password")
        )
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(certificate, key or None, partial(str, password))
        except (OSError, ValueError) as error:  # missing and unreadable files have another check
            if isinstance(error, ssl.SSLError) and error.reason in _MISMATCH:
                hint = "Install the key that the certificate was issued for, or the former certificate."
                yield Problem(f"{section}.certfile", f"does not fit its key, {key or certificate}", hint=hint)


def _owns(data_dir: str) -> bool:
    """Whether this process runs as the agent's user, who owns the data directory."""
    try:
        return os.stat(data_dir).st_uid == os.geteuid()
    except OSError:
        return False


def _certificates(reader: Reader) -> tuple[Certificate, ...]:
    """Returns the configured certificates with their expiry: the earliest of a chain, the latest of several CAs."""
    found = []
    for place in (key.place for key in table.TABLE if key.place.endswith((*_OWN, *_AUTHORITIES))):
        path = reader.text(place)
        try:
            with open(path, "rb") as file:
                ends = certificates.ends(decode(file.read()))
        except (OSError, ValueError):
            continue
        if ends:
            found.append(Certificate(place, path, max(ends) if place.endswith(_AUTHORITIES) else min(ends)))
    return tuple(found)
