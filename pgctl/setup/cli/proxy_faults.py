"""Finds what is wrong with the proxies, by checking their settings and by connecting through them as a client would."""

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
    """Yields what is wrong with the cluster's proxies, if it has any. `name` is the name of this host's member."""
    if cluster.settings.proxy is not None:
        yield from check_settings(cluster.settings.proxy, cluster)
        yield from probe_connections(postgres, cluster, name)


def probe_connections(postgres: PostgresSection, cluster: Cluster, name: str) -> Iterator[Finding]:
    """Yields a finding for each address of the proxies at which a connection fails.

    Nothing is tried unless the proxies have a primary to lead to. They have none in a standby cluster, or if the leader's
    host is not among theirs, or without a leader, which another check reports. `name` is this host's member.
    """
    proxy = cluster.settings.proxy
    if proxy is None or cluster.leader_name not in proxy.hosts or cluster.settings.standby_cluster:
        return
    role = postgres.superuser
    options = {**role.options, "sslmode": "verify-full", "sslrootcert": Layout().ca_certificate}
    login = Login(role.username, role.password, postgres.database, options)
    # During a password change the server may still have the previous password.
    fallback = replace(login, password=role.previous_password) if role.previous_password else None
    login = replace(login, fallback=fallback)
    for member, address in proxy.hosts.items():
        if cluster.member(member) is not None:
            yield from _probe_address(address, login, proxy, member)
    if proxy.virtual_address:
        yield from _probe_address(proxy.virtual_address, login, proxy, member="")
    # pg_hba admits a superuser without a certificate only from its own host, so a login through a pooler
    # to the primary can be tested only on the pooler's host.
    has_local_pooler = proxy.pooler and name in proxy.hosts
    if has_local_pooler and (error := _probe_port("127.0.0.1", POOLER_PORT, login, needs_primary=True)):
        yield Finding(f"the pooler of {name} does not lead to the primary", error, "journalctl -u pgctl-pgbouncer", name)


def check_settings(proxy: Proxy, cluster: Cluster) -> Iterator[Finding]:
    """Yields a warning if postgresql.poolers or pg_hba does not match the setting `proxy`. It does no I/O."""
    config = cluster.config or {}
    # Storing the same `proxy` again changes the poolers' settings only if they have drifted from it.
    if _pooler_settings(access.with_proxy(config, proxy, proxy)) != _pooler_settings(config):
        evidence = f"postgresql.poolers names each, and pg_hba begins with a line for {access.POOLER_SOURCE}"
        problem = "the cluster's settings do not match its poolers"
        yield Finding(problem, f"expected with proxy.pooler: {evidence}", "pgctl setup --proxy", severity=Severity.WARNING)


def _pooler_settings(config: Mapping[str, object]) -> tuple[set[str], bool]:
    """Returns the poolers that the settings list, and whether pg_hba begins with the line for poolers."""
    section = json_values.fields(config.get("postgresql"))
    poolers = set(json_values.listed(section.get("poolers")))
    rules = access.primary_rules(section)
    first_rule = rules[0] if rules else ""
    return poolers, access.POOLER_SOURCE in first_rule


def _probe_address(address: str, login: Login, proxy: Proxy, member: str) -> Iterator[Finding]:
    """Tries the proxies' ports at one address, and yields the first failure. `member` is empty for the virtual address."""
    if address not in proxy.entries:
        # Certificates name only the addresses that clients are given (`entries`), so the name cannot be verified here.
        login = _modified_login(login, sslmode="verify-ca")
    target_of_port = {WRITE_PORT: "the primary", READ_PORT: "a server"}
    if proxy.pooler and not member:
        target_of_port[POOLER_PORT] = "a pooler"
    for port, target in target_of_port.items():
        if error := _probe_port(address, port, login, needs_primary=port == WRITE_PORT, console=port == POOLER_PORT):
            remedy = f"run `{STATUS_COMMAND}` on {member or 'each host'}. Port {MEMBER_PORT} must be open between the hosts"
            yield Finding(f"{addresses.join(address, port)} does not lead to {target}", error, remedy, member)
            return


def _modified_login(login: Login, database: str | None = None, **options: str) -> Login:
    """Returns the login, and its fallback, with another database or other connection options."""
    fallback = _modified_login(login.fallback, database, **options) if login.fallback else None
    return replace(login, database=database or login.database, options={**login.options, **options}, fallback=fallback)


def _probe_port(host: str, port: int, login: Login, *, needs_primary: bool, console: bool = False) -> str | None:
    """Connects once, and returns why that failed, or None if it worked.

    With `needs_primary`, reaching a standby is a failure too. With `console`, it only logs in to PgBouncer's admin console.
    """
    try:
        with Session(host, port, _modified_login(login, "pgbouncer") if console else login) as session:
            is_standby = not console and session.run("select pg_catalog.pg_is_in_recovery()", _ANSWER_WITHIN).rows[0][0]
    except SqlError as error:
        return error.message.rpartition("failed: ")[2]  # without libpq's prefix "connection to server ... failed: "
    return "a standby answers" if needs_primary and is_standby else None
