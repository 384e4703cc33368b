"""Connects through the proxies as a client would, and says where that fails."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from pgctl.cli.session import Login, Session, SqlError
from pgctl.config.layout import Layout
from pgctl.config.sections import PostgresSection
from pgctl.model.settings.proxy_setting import MEMBER_PORT, POOLER_PORT, READ_PORT, WRITE_PORT, Proxy
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses, json_values
from pgctl.setup.proxy import access
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.proxies import STATUS_COMMAND

_ANSWER_WITHIN = 3.0


def faults(postgres: PostgresSection, cluster: Cluster, name: str) -> Iterator[Finding]:
    """`name` is this host's member."""
    if cluster.settings.proxy is not None:
        yield from of_settings(cluster.settings.proxy, cluster)
        yield from of_connections(postgres, cluster, name)


def of_connections(postgres: PostgresSection, cluster: Cluster, name: str) -> Iterator[Finding]:
    """Yields the connections that fail. Without a leader nothing is tried: another check reports that."""
    proxy = cluster.settings.proxy
    if proxy is None or cluster.leader_name not in proxy.hosts or cluster.settings.standby_cluster:
        return
    role = postgres.superuser
    options = {**role.options, "sslmode": "verify-full", "sslrootcert": Layout().ca_certificate}
    login = Login(role.username, role.password, postgres.database, options)
    login = replace(login, fallback=replace(login, password=role.previous_password) if role.previous_password else None)
    for member, address in proxy.hosts.items():
        if cluster.member(member) is not None:
            yield from _through(address, login, proxy, member)
    if proxy.virtual_address:
        yield from _through(proxy.virtual_address, login, proxy, "")
    # pg_hba admits a superuser without a certificate only from its own host, so each host tries its own pooler to the end.
    if proxy.pooler and name in proxy.hosts and (why := _failure("127.0.0.1", POOLER_PORT, login, writes=True)):
        yield Finding(f"the pooler of {name} does not lead to the primary", why, "journalctl -u pgctl-pgbouncer", name)


def of_settings(proxy: Proxy, cluster: Cluster) -> Iterator[Finding]:
    """What the settings alone show. Pure."""
    stored = cluster.config or {}
    if _pooling(access.with_proxy(stored, proxy, proxy)) != _pooling(stored):
        evidence = f"postgresql.poolers names each, and pg_hba begins with a line for {access.POOLER_SOURCE}"
        problem = "the cluster's settings do not match its poolers"
        yield Finding(problem, f"expected with proxy.pooler: {evidence}", "pgctl setup --proxy", severity=Severity.WARNING)


def _pooling(config: Mapping[str, object]) -> tuple[set[str], bool]:
    section = json_values.fields(config.get("postgresql"))
    return set(json_values.listed(section.get("poolers"))), access.POOLER_SOURCE in "".join(
        access.primary_rules(section)[:1]
    )


def _through(address: str, login: Login, proxy: Proxy, member: str) -> Iterator[Finding]:
    """Yields the first failure at one address. Certificates have only the addresses that clients are given."""
    if address not in proxy.entries:
        login = _changed(login, sslmode="verify-ca")
    ports = {WRITE_PORT: "the primary", READ_PORT: "a server"} | (
        {POOLER_PORT: "a pooler"} if proxy.pooler and not member else {}
    )
    for port, goal in ports.items():
        if why := _failure(address, port, login, writes=port == WRITE_PORT, console=port == POOLER_PORT):
            remedy = f"run `{STATUS_COMMAND}` on {member or 'each host'}. Port {MEMBER_PORT} must be open between the hosts"
            yield Finding(f"{addresses.join(address, port)} does not lead to {goal}", why, remedy, member)
            return


def _changed(login: Login, database: str | None = None, **options: str) -> Login:
    fallback = login.fallback and _changed(login.fallback, database, **options)
    return replace(login, database=database or login.database, options={**login.options, **options}, fallback=fallback)


def _failure(host: str, port: int, login: Login, *, writes: bool, console: bool = False) -> str | None:
    try:
        with Session(host, port, _changed(login, "pgbouncer") if console else login) as session:
            standby = not console and session.run("select pg_catalog.pg_is_in_recovery()", _ANSWER_WITHIN).rows[0][0]
    except SqlError as error:
        return error.message.rpartition("failed: ")[2]
    return "a standby answers" if writes and standby else None
