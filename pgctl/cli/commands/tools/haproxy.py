"""`pgctl haproxy`: print a configuration for HAProxy that routes clients to the primary.

HAProxy's names consist of letters, digits and `_.:-`. Text from the DCS is converted to that form or left out, so that
HAProxy never reads it as syntax.
"""

import re
import shlex
from collections.abc import Sequence
from urllib.parse import urlsplit

import click

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.config.sections import CtlSection
from pgctl.model.members.member import Member
from pgctl.model.settings.proxy_setting import READ_BALANCE, READ_CHECK
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.escapes import escape

CLIENT_PEM_FILE = "/etc/haproxy/pgctl-client.pem"
"""The health checks read pgctl's client certificate and its key from here, because HAProxy wants both in one file."""

_FORBIDDEN_IN_NAMES = re.compile(r"[^A-Za-z0-9_.:-]")
_SAFE_HOST = re.compile(r"[A-Za-z0-9_.:-]+")
_FALLBACK_SERVER = "primary"
"""The name of the backup server through which the read listener falls back to the write listener."""

_CONFIGURATION_TEMPLATE = """\
# Port {write_port} leads to the primary of {cluster}, port {read_port} to its standbys.
# Append this to /etc/haproxy/haproxy.cfg, and reload HAProxy. Do so again when members come, go or move.
{certificate}
listen {name}-write
    bind :{write_port}
    option httpchk OPTIONS /primary
    http-check expect status 200
    # Clients wait until the new primary is checked, so servers that are down are checked often (downinter). A member knows
    # whether it is the primary, hence `rise 1`. The former primary must be marked down before it is back as a standby, a
    # moment later, or writes fail there (inter, fastinter). One failed check may be chance, hence `fall 3`; then its
    # sessions are closed, and clients connect again.
    default-server inter 100ms fastinter 50ms downinter 100ms rise 1 fall 3 on-marked-down shutdown-sessions
    # A host name that is unknown when HAProxy starts keeps its member out, and HAProxy running (init-addr). While a server
    # refuses connections the next attempt goes to another (redispatch). Sessions may be idle for a day; keepalive finds
    # those whose other end is gone.
{common}
{servers}

listen {name}-read
    bind :{read_port}
{read_balance}
    # A standby that is delayed or far behind gets no new clients, and keeps its sessions (L7OKC).
    option httpchk OPTIONS {read_check}
    http-check expect error-status L7OKC status 200
    # Clients have other standbys, so fewer checks will do.
    default-server inter 1s fastinter 200ms downinter 1s rise 1 fall 3 on-marked-down shutdown-sessions
{common}
{servers}
    # Where no standby is left, the primary answers.
    server {primary} 127.0.0.1:{write_port} backup
"""

_SETTINGS_OF_BOTH_LISTENERS = """\
    default-server init-addr last,libc,none
    option redispatch 1
    mode tcp
    option tcplog
    timeout connect 2s
    timeout check 2s
    timeout client 24h
    timeout server 24h
    option clitcpka
    option srvtcpka"""

_CERTIFICATE_INSTRUCTIONS = """\
# Checks show the client certificate of pgctl. Make its file on HAProxy's host, and again when it is renewed:
#     (umask 077; cat {files} > {pem_file})
"""


@options.command("haproxy", formatted=False)
@options.cluster
@click.option(
    "--port",
    type=click.IntRange(1, 65534),
    default=5000,
    show_default=True,
    metavar="NUMBER",
    help="The port for clients that write. Clients that only read use the next port.",
)
def haproxy(context: CommandContext, cluster: str | None, port: int) -> None:
    """Print a configuration for HAProxy, by which clients follow the primary.

    It is made from the members that the DCS knows now, with a listener for writing and one for reading.
    """
    current = context.read_cluster(cluster, streams=False)
    ctl_section = context.configuration().ctl
    server_lines = _server_lines_by_member(current, ctl_section)
    for member in current.members:
        if member.name not in server_lines:
            context.warn(f"{member.name} is left out: its server or its REST API has no address that HAProxy can use")
    if not server_lines:
        raise PgctlError(f"{current.scope} has no member with a known address")
    context.print_text(render(current.scope, tuple(server_lines.values()), port, ctl_section))


def _server_lines_by_member(cluster: Cluster, ctl_section: CtlSection) -> dict[str, str]:
    """Returns each member's `server` line. Members without a usable address are left out."""
    lines: dict[str, str] = {}
    taken_names = {_FALLBACK_SERVER}
    for member in sorted(cluster.members, key=lambda member: member.name):
        server = _safe_endpoint(member.conn_url)
        api = _safe_endpoint(member.api_url)
        if server is None or api is None:
            continue
        server_host, server_port = server
        api_host, api_port = api
        name = _unique_name(to_haproxy_name(member.name), taken_names)
        taken_names.add(name)
        # Clients are sent to PostgreSQL, but the health check asks the agent's REST API.
        check_host = f"[{api_host}]" if ":" in api_host else api_host
        check_address = f" addr {check_host}" if api_host != server_host else ""
        check = f"check{check_address} port {api_port}{_tls_check_options(member, ctl_section)}"
        lines[member.name] = f"server {name} {addresses.join(server_host, server_port)} {check}"
    return lines


def to_haproxy_name(text: str) -> str:
    """Converts `text` to a valid name for HAProxy."""
    return _FORBIDDEN_IN_NAMES.sub("_", text) or "_"


def _unique_name(name: str, taken: set[str]) -> str:
    """Returns the first of name, name-2, name-3 and so on that is not taken."""
    candidate = name
    number = 1
    while candidate in taken:
        number += 1
        candidate = f"{name}-{number}"
    return candidate


def _safe_endpoint(url: str | None) -> tuple[str, int] | None:
    """Returns host and port, or None if there is no host or it has characters that HAProxy would read as syntax."""
    endpoint = addresses.host_port(url or "")
    return endpoint if endpoint and _SAFE_HOST.fullmatch(endpoint[0]) else None


def _tls_check_options(member: Member, ctl_section: CtlSection) -> str:
    """Returns the options of a health check over TLS, with the CA and client certificate that pgctl itself uses."""
    if urlsplit(member.api_url or "").scheme != "https":
        return ""
    ca_file = shlex.quote(ctl_section.cacert) if ctl_section.cacert else "@system-ca"
    trust = "verify none" if ctl_section.insecure else f"verify required ca-file {ca_file}"
    return f" check-ssl {trust}" + (f" crt {CLIENT_PEM_FILE}" if ctl_section.certfile else "")


def render(scope: str, server_lines: Sequence[str], port: int, ctl_section: CtlSection) -> str:
    """Returns the text of the configuration file."""
    certificate = ""
    if any(CLIENT_PEM_FILE in line for line in server_lines):
        files = " ".join(shlex.quote(file) for file in (ctl_section.certfile, ctl_section.keyfile) if file)
        certificate = _CERTIFICATE_INSTRUCTIONS.format(files=files, pem_file=CLIENT_PEM_FILE)
    return _CONFIGURATION_TEMPLATE.format(
        cluster=escape(scope),
        name=to_haproxy_name(scope),
        write_port=port,
        read_port=port + 1,
        certificate=certificate,
        common=_SETTINGS_OF_BOTH_LISTENERS,
        read_balance=READ_BALANCE,
        read_check=READ_CHECK,
        servers="\n".join(f"    {line}" for line in server_lines),
        primary=_FALLBACK_SERVER,
    )
