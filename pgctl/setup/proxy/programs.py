"""Builds the configuration files of HAProxy, PgBouncer and keepalived for one host. Pure.

    client ──► HAProxy :5000 ──► HAProxy :5002 of the primary's host ──► PostgreSQL
    client ──► PgBouncer :6432 ──► the same, by a socket of HAProxy

Behind a plain proxy every client would have the address of a member, and with it the members' rights in pg_hba. So the first
HAProxy passes the client's address on, and the second connects to its server from that address. Both prove by their
certificates that they belong to the cluster. pgctl-haproxy.service has the route by which the server's answers return.

HAProxy's sections work together as follows:

* The backends `is_primary` and `is_standby` carry no clients. They ask each member's agent for its role, and the servers
  of the other backends *track* these checks: they count as up while the check succeeds.
* The frontends `write`, `read` and `pooler` accept clients. A writer goes to the backend `primary`, PgBouncer to `pooled`,
  and a reader to `standbys`.
* Unless exactly one member is the primary, a writer or PgBouncer is held in the backend `waiting`. When a primary appears,
  the connection comes back through the frontend `again`.
* The frontend `member` is the second HAProxy of the picture, which leads to this host's own server.

keepalived gives the *virtual address*, which clients can use for the whole cluster, to one host whose proxies work.
"""

import ipaddress
from collections.abc import Mapping
from typing import NamedTuple

from pgctl.config.layout import Layout
from pgctl.model.settings.proxy_setting import (
    HEALTH_PORT,
    MEMBER_PORT,
    POOLER_PORT,
    READ_BALANCE,
    READ_CHECK,
    READ_PORT,
    WRITE_PORT,
    Proxy,
)
from pgctl.model.settings.settings_table import Consent, Settings
from pgctl.model.values import addresses
from pgctl.setup.files.configuration import REST_PORT
from pgctl.setup.proxy import access
from pgctl.setup.proxy.places import DIRECTORY, SOCKETS, WAKE_PORT
from pgctl.setup.system.steps import File

_HEADING = "# Written by pgctl-proxy.service from the cluster's setting `proxy`. Changes here are lost.\n"


class Program(NamedTuple):
    """One of the three proxy programs. `name` is also that of Debian's package, and `file` is its main configuration."""

    name: str
    file: str
    ports: tuple[int, ...]

    @property
    def unit(self) -> str:
        return f"pgctl-{self.name}"

    @property
    def path(self) -> str:
        return f"{DIRECTORY}/{self.file}"


HAPROXY = Program("haproxy", "haproxy.cfg", (WRITE_PORT, READ_PORT, MEMBER_PORT, HEALTH_PORT))
PGBOUNCER = Program("pgbouncer", "pgbouncer.ini", (POOLER_PORT,))
KEEPALIVED = Program("keepalived", "keepalived.conf", ())
ALL = (HAPROXY, PGBOUNCER, KEEPALIVED)
"""The programs in the order in which they start."""


class ThisHost(NamedTuple):
    """The facts about this host and its cluster that go into the files, besides the setting `proxy`."""

    name: str
    interface: str
    """The member's address with the length of its network's prefix."""
    device: str
    """The network device on which the virtual address belongs; empty if there is none."""
    has_ipv6: bool
    port: int
    """The port of PostgreSQL."""
    superuser: tuple[str, str]
    """The superuser's name and password."""
    pg_hba: tuple[str, ...]
    rest_port: int = REST_PORT
    partner_hosts: tuple[tuple[str, str], ...] = ()
    """Names and addresses of a paired cluster's hosts. The primary may be there; readers stay at this site."""
    settings: Settings = Settings()
    """The cluster's settings. Some turn on a behaviour that clients can notice, if their value is `Consent.ON`."""


def needed(proxy: Proxy) -> tuple[Program, ...]:
    """Returns the programs that this setting calls for, in the order in which they start."""
    programs = [HAPROXY]
    if proxy.pooler:
        programs.append(PGBOUNCER)
    if proxy.virtual_address:
        programs.append(KEEPALIVED)
    return tuple(programs)


def files(program: Program, proxy: Proxy, this_host: ThisHost, layout: Layout) -> tuple[File, ...]:
    """Returns the program's files. The main one comes last, because the program's unit starts only if that exists."""
    if program is HAPROXY:
        return (File(program.path, _haproxy_config(proxy, this_host, layout), 0o644),)
    if program is KEEPALIVED:
        health_script = File(f"{DIRECTORY}/healthy.sh", _HEALTH_SCRIPT, 0o755)
        return health_script, File(program.path, _keepalived_config(proxy, this_host), 0o644)
    superuser_name, _ = this_host.superuser
    # The superuser may reach PgBouncer's admin console, the database `pgbouncer`, from the cluster's hosts.
    admin_console_rules = (
        f'hostssl pgbouncer "{superuser_name}" {address} scram-sha-256'
        for address in map(ipaddress.ip_network, proxy.hosts.values())
    )
    rules = access.pooler_rules((*admin_console_rules, *this_host.pg_hba), this_host.interface, proxy.virtual_address)
    return (
        auth_file(layout, this_host.superuser),
        File(f"{DIRECTORY}/pgbouncer.hba", _HEADING + "".join(f"{rule}\n" for rule in rules), 0o644),
        File(f"{DIRECTORY}/pgbouncer.local.ini", _LOCAL_INI, 0o644, keep=True),
        File(program.path, _pgbouncer_config(this_host, layout), 0o644),
    )


def auth_file(layout: Layout, superuser: tuple[str, str]) -> File:
    """Returns PgBouncer's auth_file, which has only the superuser's name and password."""
    quoted_fields = ['"' + field.replace('"', '""') + '"' for field in superuser]
    return File(auth_file_path(layout), " ".join(quoted_fields) + "\n")


def auth_file_path(layout: Layout) -> str:
    """Returns the path of PgBouncer's auth_file. It is with the cluster's other secrets, because it has a password."""
    return f"{layout.directory}/pgbouncer.users"


def _haproxy_config(proxy: Proxy, this_host: ThisHost, layout: Layout) -> str:
    """Returns the text of haproxy.cfg. The comments in that text explain its sections."""
    return (
        _HEADING
        + _HAPROXY_DEFAULTS
        + _role_checks(proxy, this_host, layout)
        + _client_frontends(proxy, this_host)
        + _client_backends(proxy, this_host, layout)
        + _local_sections(proxy, this_host, layout)
    )


_HAPROXY_DEFAULTS = """\
global
    max-spread-checks 1ms
    ssl-load-extra-del-ext

defaults
    mode tcp
    option redispatch 1
    timeout connect 1s
    # Sessions may be idle for as long as HAProxy can count. Keepalives find those whose other end is gone.
    timeout client 24d
    timeout server 24d
    option clitcpka
    clitcpka-idle 10s
    clitcpka-intvl 5s
    clitcpka-cnt 3
    option srvtcpka
    srvtcpka-idle 2s
    srvtcpka-intvl 1s

"""


def _role_checks(proxy: Proxy, this_host: ThisHost, layout: Layout) -> str:
    """Returns the sections by which HAProxy asks the agents which member is the primary, and which are standbys."""
    all_hosts = _all_hosts(proxy, this_host)

    def check_lines(hosts: Mapping[str, str]) -> str:
        return "\n    ".join(f"server {name} {_agent_socket(host)} check" for name, host in hosts.items())

    # READ_CHECK also fails for a standby that is far behind; /replica accepts any standby.
    read_check = f"{READ_CHECK}&" if this_host.settings.read_port_lag_check is Consent.ON else "/replica?"
    tls_options = f"ssl {_verify_options(layout)} crt {layout.certificate}"
    agent_relays = "\n".join(_agent_relay(name, host, this_host.rest_port, tls_options) for name, host in all_hosts.items())
    return f"""\
# --- Which member has which role. An agent holds each check until the answer changes, or for {_CHECK_HOLD_SECONDS} s. ---

backend is_primary
    {_held_check("/primary?")}
    # Each result that differs from the last one wakes pgctl-proxy.service.
    log 127.0.0.1:{WAKE_PORT} daemon
    option log-health-checks
    # A member is given up five to six seconds after its host was lost, or a good two after its agent ended, but not when
    # that is slow. pgctl-proxy.service does so sooner once another member is the primary.
    default-server inter 250ms fastinter 1100ms downinter 250ms rise 1 fall 3
    {check_lines(all_hosts)}

backend is_standby
    {_held_check(read_check)}
    default-server inter 1s rise 1 fall 3
    {check_lines(proxy.hosts)}

# The checks reach the agents through these. A check of its own would have only `inter` for its TLS handshake, which is too
# short for a busy agent, and would make a new one each time.
{agent_relays}
"""


def _client_frontends(proxy: Proxy, this_host: ThisHost) -> str:
    """Returns the frontends that accept the connections of clients and of PgBouncer.

    `nbsrv(is_primary)` is the number of members that answer as the primary. PgBouncer's connections get the dummy source
    address `POOLER_SOURCE`, by which pg_hba.conf knows them, so no client may come from that address.
    """
    own_address = proxy.hosts[this_host.name]
    client_address_rules = f"""\
acl here src 127.0.0.0/8 ::1 {proxy.virtual_address}
    tcp-request connection reject if {{ src {access.POOLER_SOURCE} }}
    tcp-request connection set-dst str({own_address}) if here
    tcp-request connection set-src str({own_address}) if here"""
    return f"""\
# --- The way of clients. ---

frontend write
    {_bind_lines(WRITE_PORT, this_host)}
    # A client on this host counts as coming from this host's address, as it would without the proxy.
    {client_address_rules}
    {_ROUTE_TO_PRIMARY}

frontend read
    {_bind_lines(READ_PORT, this_host)}
    {client_address_rules}
    default_backend standbys

frontend pooler
    bind {SOCKETS}/.s.PGSQL.{WRITE_PORT} mode 600
    tcp-request connection set-dst str({access.POOLER_SOURCE})
    tcp-request connection set-src str({access.POOLER_SOURCE})
    {_ROUTE_TO_PRIMARY}

# Clients come here when they have waited for a primary, and readers while no standby is fit for them.
frontend again
    bind {SOCKETS}/primary mode 600 accept-proxy
    # The first check of a slow agent can take this long.
    tcp-request inspect-delay {_HANDSHAKE_TIMEOUT}s
    tcp-request content accept if {{ nbsrv(is_primary) le 1 }} || WAIT_END
    use_backend pooled if {{ src {access.POOLER_SOURCE} }}
    default_backend awaited

"""


def _client_backends(proxy: Proxy, this_host: ThisHost, layout: Layout) -> str:
    """Returns the backends that lead a client to the HAProxy on the host of the primary, or of a standby.

    Three of them lead to the primary: `primary` for a new client, `awaited` for one that was first held in `waiting`
    because there was no primary, and `pooled` for PgBouncer.

    `retries` times `timeout connect` is 30 s in each of these four: the time for which a client waits. `tcp-ut` ends a
    connection whose data are not acknowledged for that long. `send-proxy-v2` passes the client's address on.
    """
    all_hosts = _all_hosts(proxy, this_host)

    def server_lines(hosts: Mapping[str, str], options: str) -> str:
        """Returns a line for the HAProxy of each host. `{}` in the options stands for the member's name."""
        endpoints = {name: addresses.join(host, MEMBER_PORT) for name, host in hosts.items()}
        return "\n    ".join(f"server {name} {endpoint} {options.format(name)}" for name, endpoint in endpoints.items())

    read_balance = READ_BALANCE if this_host.settings.read_port_affinity is Consent.ON else "    balance leastconn"
    member_server_defaults = f"default-server ssl {_verify_options(layout)} crt {layout.certificate} send-proxy-v2"
    waiting_servers = "\n    ".join(
        f"server {name} {SOCKETS}/primary send-proxy-v2 track is_primary/{name}" for name in all_hosts
    )
    # tcp-ut stands on each server's line: HAProxy 2.6 accepts it in default-server, and ignores it there.
    primary_servers = f"""\
{member_server_defaults}
    # In these versions the option can leave a client hanging that still waits for the server.
.if version_before(2.7) || version_atleast(3.2)
    default-server on-marked-down shutdown-sessions
.endif
    # No check watches sessions from before a reload: tcp-ut ends them.
    {server_lines(all_hosts, "track is_primary/{} tcp-ut 30s")}
    {_DUMMY_SERVER} no-ssl"""
    return f"""\
# Without a primary a new client waits here, for 30 s. HAProxy tries again after each `timeout connect`.
backend waiting
    timeout connect 50ms
    retries 600
    {waiting_servers}
    {_DUMMY_SERVER}

backend primary
    # No client waits long for a lost host.
    timeout connect 250ms
    retries 120
    {primary_servers}

backend awaited
    # All who have waited come at once. With a short timeout none of their TLS handshakes might end, however often they try.
    timeout connect 3s
    retries 10
    {primary_servers}

backend pooled
    timeout connect 250ms
    retries 120
    {member_server_defaults}
    # PgBouncer does not see the network, so a silent primary is noticed here.
    {server_lines(all_hosts, "track is_primary/{} tcp-ut 5s")}
    {_DUMMY_SERVER} no-ssl

backend standbys
{read_balance}
    server _primary {SOCKETS}/primary send-proxy-v2 backup
    {member_server_defaults} on-marked-down shutdown-sessions
    {server_lines(proxy.hosts, "track is_standby/{} tcp-ut 30s")}

"""


def _local_sections(proxy: Proxy, this_host: ThisHost, layout: Layout) -> str:
    """Returns the sections that lead to this host's own server, and the one that reports the proxies' health.

    `usesrc clientip` connects from the client's address. The backend `server6` takes the clients whose address has a colon,
    which is IPv6. 127.0.0.50 is the loopback address from which pgctl-haproxy.service routes the server's answers back to
    HAProxy, instead of to the client.
    """
    own_address = proxy.hosts[this_host.name]
    verify_options = _verify_options(layout)
    return f"""\
# From the HAProxy of any host to this host's server, which sees the client's own address.
frontend member
    bind {addresses.join(own_address, MEMBER_PORT)} accept-proxy ssl crt {layout.certificate} {verify_options}
    use_backend server6 if {{ src -m sub : }}
    default_backend server4

backend server4
    retries 0
    server postgres 127.0.0.50:{this_host.port} source 0.0.0.0 usesrc clientip

backend server6
    retries 0
    server postgres [::1]:{this_host.port} source [::]:0 usesrc clientip

# 200 while this host's proxies work, wherever the primary is.
frontend health
    mode http
    {_bind_lines(HEALTH_PORT, this_host)}
    timeout client 5s
    monitor-uri /health
{_pooler_check(this_host) if proxy.pooler else ""}"""


def _all_hosts(proxy: Proxy, this_host: ThisHost) -> dict[str, str]:
    """Returns the addresses of all hosts that can have the primary, those of a paired cluster included, by their names."""
    return {**dict(this_host.partner_hosts), **proxy.hosts}


def _bind_lines(port: int, this_host: ThisHost) -> str:
    return f"bind 0.0.0.0:{port}" + (f"\n    bind :::{port} v6only" if this_host.has_ipv6 else "")


def _verify_options(layout: Layout) -> str:
    return f"verify required ca-file {layout.ca_certificate}"


_CHECK_HOLD_SECONDS = 20
"""An agent holds a health check open for this long, unless its answer changes sooner."""
_CHECK_TIMEOUT = _CHECK_HOLD_SECONDS + 5
"""Seconds after which HAProxy gives up a check that the agent holds open."""
_HANDSHAKE_TIMEOUT = 3
"""Seconds that a busy agent gets to accept a connection and complete the TLS handshake."""


def _held_check(target: str) -> str:
    """Returns the lines of a health check that the agent holds open until its answer changes.

    `target` is a path that ends in ? or &, so that another parameter can follow.
    """
    return f"""\
option httpchk
    http-check send meth OPTIONS uri {target}wait={_CHECK_HOLD_SECONDS}s ver HTTP/1.1 hdr host localhost
    http-check send-state
    # An answer without this header is HAProxy's own: the agent was not reached.
    http-check expect hdr name server
    # One "no" keeps new clients away, and ends no session (L7OKC).
    http-check expect error-status L7OKC status 200
    timeout check {_CHECK_TIMEOUT}s"""


def _agent_socket(host: str) -> str:
    """Returns the socket that relays checks to a host's agent. A member's name could be too long for such a path."""
    return f"{SOCKETS}/agent-{host}"


def _agent_relay(name: str, host: str, port: int, tls_options: str) -> str:
    """Returns the section that passes the checks on to a member's agent, over connections that stay open."""
    return f"""\
listen agent_{name}
    mode http
    bind {_agent_socket(host)} mode 600
    http-reuse always
    retries 0
    timeout connect {_HANDSHAKE_TIMEOUT}s
    timeout client {_CHECK_TIMEOUT}s
    timeout server {_CHECK_TIMEOUT}s
    # The kernel notices a lost host within two seconds of a held check, and within one of a new connection.
    srvtcpka-idle 1s
    server agent {addresses.join(host, port)} {tls_options} tcp-ut 1s
"""


# The lines of a frontend that choose the backend which leads to the primary.
_ROUTE_TO_PRIMARY = f"""\
# After a start or a reload all servers count as up until they are checked.
    tcp-request inspect-delay 1s
    tcp-request content accept if {{ nbsrv(is_primary) le 1 }} || WAIT_END
    use_backend waiting unless {{ nbsrv(is_primary) eq 1 }}
    use_backend pooled if {{ src {access.POOLER_SOURCE} }}
    default_backend primary"""

_DUMMY_SERVER = f"server _nobody 127.0.0.50:{MEMBER_PORT} backup"
"""A backup server at an address where nothing listens, so that HAProxy holds the client and tries again after a pause.

Its name cannot be that of a member.
"""


def _pooler_check(this_host: ThisHost) -> str:
    """Returns the lines by which /health fails while PgBouncer is down, so that keepalived moves the virtual address.

    With the setting `pooler_refusal`, PgBouncer is stopped on purpose whenever there is no primary. Then /health fails only
    while there is a primary, or else readers would lose the virtual address too.
    """
    only_with_primary = " { nbsrv(is_primary) gt 0 }" if this_host.settings.pooler_refusal is Consent.ON else ""
    return f"""\
    monitor fail if {{ nbsrv(pgbouncer) eq 0 }}{only_with_primary}

backend pgbouncer
    # It declines a GSSENCRequest, without a login.
    option tcp-check
    timeout check 1s
    tcp-check send-binary 0000000804d21630
    tcp-check expect string N
    server pgbouncer 127.0.0.1:{POOLER_PORT} check inter 500ms fastinter 200ms rise 1 fall 2
"""


_AUTH_QUERY = (
    "SELECT rolname, rolpassword FROM pg_catalog.pg_authid WHERE rolname OPERATOR(pg_catalog.=) $1 AND rolcanlogin "
    "AND (rolvaliduntil IS NULL OR rolvaliduntil OPERATOR(pg_catalog.>) pg_catalog.now())"
)
"""A superuser runs it in the client's database, whose owner chooses the search path: so every name is qualified."""

_RESET_SETTINGS = """\
# Nothing that a client leaves in a session may reach the next one: PHP's PDO, for one, gives the prepared statements of
# all its processes the same names, and would run another client's. The same goes for SET and temporary tables.
server_reset_query = DISCARD ALL
server_reset_query_always = 1
"""

REFUSAL_COMMENT = "# pgctl-proxy.service stops this pooler while it reaches no primary.\n"
"""The line in pgbouncer.ini by which `behaviours` sees that this host has the behaviour `pooler_refusal`."""

_LOCAL_INI = """\
# Your own settings for this host's PgBouncer. After a change: systemctl reload pgctl-pgbouncer
# They continue the section [pgbouncer]. Do not name it again: that would reset all its settings.
default_pool_size = 20
max_client_conn = 2000
"""


def _pgbouncer_config(this_host: ThisHost, layout: Layout) -> str:
    superuser_name, _ = this_host.superuser
    reset = _RESET_SETTINGS if this_host.settings.pooler_reset is Consent.ON else ""
    refusal = REFUSAL_COMMENT if this_host.settings.pooler_refusal is Consent.ON else ""
    return f"""\
{_HEADING}{refusal}[databases]
* = host={SOCKETS} port={WRITE_PORT}

[pgbouncer]
listen_addr = *
listen_port = {POOLER_PORT}
unix_socket_dir =
pool_mode = transaction
{reset}\
ignore_startup_parameters = extra_float_digits
log_connections = 0
log_disconnections = 0
log_stats = 0

auth_type = hba
auth_hba_file = {DIRECTORY}/pgbouncer.hba
auth_file = {auth_file_path(layout)}
auth_user = {superuser_name}
auth_query = {_AUTH_QUERY}
admin_users = {superuser_name}

client_tls_sslmode = allow
client_tls_cert_file = {layout.certificate}
client_tls_key_file = {layout.key}
client_tls_ca_file = {layout.ca_certificate}

# HAProxy holds a new connection until there is a primary. After a failed one PgBouncer would turn its clients away.
server_connect_timeout = 35
server_login_retry = 0.2
tcp_keepidle = 10
tcp_keepintvl = 5
tcp_keepcnt = 3

%include {DIRECTORY}/pgbouncer.local.ini
"""


_HEALTH_SCRIPT = f"""\
#!/bin/bash
{_HEADING}exec 3<>/dev/tcp/127.0.0.1/{HEALTH_PORT} || exit
printf 'GET /health HTTP/1.0\\r\\n\\r\\n' >&3
read -r _ status _ <&3
[ "$status" = 200 ]
"""


def _keepalived_config(proxy: Proxy, this_host: ThisHost) -> str:
    """Returns the text of keepalived.conf. The hosts' priorities differ, so that no two take the address at once."""
    address = ipaddress.ip_address(proxy.virtual_address)
    # This keeps the host from using a virtual IPv6 address as the source of its own connections.
    not_as_source = " preferred_lft 0" if address.version == 6 else ""
    last_byte = address.packed[-1]
    # The id tells this cluster from other users of VRRP in the network. Unless it is set, it is the last byte of the
    # virtual address, or 255 if that is 0, which is not a valid id.
    router_id = proxy.router_id or last_byte or 255
    # VRRP's priorities are 1 to 254. The first host of the setting gets 250, and each further one 25 less.
    priority = max(1, 250 - 25 * list(proxy.hosts).index(this_host.name))
    return f"""\
{_HEADING}global_defs {{
    vrrp_version 3
    enable_script_security
    script_user nobody
    max_auto_priority -1
    vrrp_garp_master_refresh 10
}}

vrrp_script proxies {{
    script {DIRECTORY}/healthy.sh
    interval 1
    timeout 3
    fall 2
    init_fail
}}

vrrp_instance pgctl {{
    interface {this_host.device}
    virtual_router_id {router_id}
    priority {priority}
    advert_int 0.5
    # A host that comes back leaves the address, and its sessions, where they are.
    state BACKUP
    nopreempt
    virtual_ipaddress {{
        {address}/{address.max_prefixlen}{not_as_source}
    }}
    track_script {{
        proxies
    }}
}}
"""
