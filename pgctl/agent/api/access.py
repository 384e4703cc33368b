"""Decides who may make which request of the REST API.

A command must pass the allowlist, the client certificate and the password, and the first failure is the reply.

Each account has a level, which includes the lower ones. Reading needs a login only if a reader is configured. A health check
never needs one, because load balancers send no password. An *access file* has a token that the cluster has granted to
somebody. It takes the place of an account, and its limits hold even where no account is configured.

Host names of the allowlist are resolved when the settings are loaded, those of members when a request needs them. A check
that cannot be carried out refuses the request.
"""

import base64
import hmac
import ipaddress
import logging
import socket
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

from pgctl.agent.shared.command_queue import Reply
from pgctl.config.sections import RestSection
from pgctl.dcs.store import Snapshot
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored import access_grants
from pgctl.model.stored.access_grants import Grant
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives import resolver
from pgctl.rest import schema
from pgctl.rest.operation import Level

log = logging.getLogger(__name__)

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Network = ipaddress.IPv4Network | ipaddress.IPv6Network

DENIED = Reply(403, ApiAnswer.ACCESS_DENIED)
FOREIGN_PAGE = Reply(403, "commands are not accepted from a web page of another site")
UNKNOWN_HOST_NAME = Reply(
    403,
    "commands are not accepted from a web page that has another name for this member than its configuration: add the page "
    "to Access-Control-Allow-Origin in restapi.http_extra_headers",
)
UNKNOWN_HOST_NAME_FOR_READS = Reply(
    403,
    "nothing is shown to a browser that has another name for this member than its configuration: use the member's address, "
    "or add the page to Access-Control-Allow-Origin in restapi.http_extra_headers",
)
NO_CERTIFICATE = Reply(403, ApiAnswer.CERTIFICATE_REQUIRED)
_CHALLENGE = {"WWW-Authenticate": 'Basic realm="pgctl"'}


@dataclass(frozen=True, slots=True)
class Requester:
    """This is what is known of the client that has sent a request."""

    address: str
    authorization: str = ""
    """This is the header Authorization."""
    has_certificate: bool = False
    """The client has shown a certificate, and it was verified."""
    claimed_name: str = ""
    """This is the header From (RFC 9110, 10.1.2), in which `pgctl` names the user who runs it. It is not checked."""
    is_local: bool = False
    """The client is on this host."""
    foreign_page: str = ""
    """This is the origin of the web page that sent the request, if that page belongs to another site."""
    host_asked_by_page: str = ""
    """This is the header Host, if any web page sent the request."""
    host_asked_by_browser: str = ""
    """This is the header Host, if the client may be a browser (`is_browser`)."""
    grant: Grant | None = None
    """This is what the client's access file permits, once its token is verified."""
    dcs_snapshot: Snapshot | None = None
    """The token was verified against this reading of the DCS."""

    @property
    def token(self) -> str | None:
        """The token of an access file, if the client has sent one."""
        scheme, _, token = self.authorization.partition(" ")
        return token if scheme.lower() == "bearer" and token.startswith(access_grants.TOKEN_PREFIX) else None

    @property
    def description(self) -> str:
        """Describes the client for the event history, by its address and its access file's name or its claimed name."""
        name = "".join(char for char in self.claimed_name if char.isascii() and char.isprintable()).strip()[:64]
        address = parse_address(self.address) or self.address
        if self.grant is not None:
            return f"{self.grant.name} (access file, from {address})"
        return f"{name} (from {address})" if name else str(address)


class Access:
    """Applies the checks that the section `restapi` configures. Each returns the refusal to send, or None if it passes."""

    def __init__(self, section: RestSection) -> None:
        """Resolves the allowlist's host names; entries that cannot be used are logged and left out."""
        self._has_allowlist = bool(section.allowlist)
        self._allowed_networks = tuple(network for entry in section.allowlist for network in _parse_allowlist_entry(entry))
        self._include_members = section.allowlist_include_members
        self._has_tls = bool(section.certfile)
        self._commands_need_certificate = section.asks_for_certificate
        self._all_requests_need_certificate = section.asks_for_certificate and section.verify_client.lower() == "required"
        self.knows_requesters = section.knows_requesters
        """A login is configured, so a client that may send a command has proved who it is."""
        self._own_host_names = _configured_host_names(section)
        headers = (*section.http_extra_headers.items(), *section.https_extra_headers.items())
        self._allowed_origins = {str(value) for name, value in headers if name.lower() == "access-control-allow-origin"}
        accounts = {
            Level.ADMINISTER: section.administrator,
            Level.OPERATE: section.operator,
            Level.READ: section.reader,
        }
        self._credentials_by_level = {
            level: _basic_credentials(account.username, (account.password, account.previous_password))
            for level, account in accounts.items()
            if account.username
        }

    def refusal(
        self,
        requester: Requester,
        members: Callable[[], frozenset[str]],
        *,
        failsafe: bool = False,
        level: Level = Level.ADMINISTER,
        endpoint: str = "",
    ) -> Reply | None:
        """Returns why `requester` may not send a command that needs `level`, or None if it may.

        `members` returns the members' addresses. `failsafe` marks the request of a leader in failsafe mode that this member
        promise not to take over. Members' addresses are not consulted for it, because they come from the DCS, which is
        unreachable then.
        """
        if requester.foreign_page and not self._allowed_origins & {"*", requester.foreign_page}:
            return FOREIGN_PAGE
        if requester.host_asked_by_page and not self._is_own_host(requester.host_asked_by_page):
            return UNKNOWN_HOST_NAME
        includes_members = self._include_members and not failsafe
        if self._has_allowlist or includes_members:
            addresses_of_members = members() if includes_members else frozenset()
            if not self._is_in_allowlist(requester.address, addresses_of_members):
                return DENIED
        if level is Level.NOTHING:  # this command needs neither a certificate nor an account
            return None
        if self._commands_need_certificate and not requester.has_certificate:
            return NO_CERTIFICATE
        if requester.grant is not None:
            return _refusal_by_grant(requester.grant, level, endpoint)
        return self._refusal_by_account(requester, level) if self._credentials_by_level else None

    def refusal_of_any_request(self, requester: Requester) -> Reply | None:
        """Why `requester` gets no answer at all, not even to health checks; None if it does."""
        return NO_CERTIFICATE if self._all_requests_need_certificate and not requester.has_certificate else None

    def refusal_to_read(self, requester: Requester, *, resolve: bool = True) -> Reply | None:
        """Returns why `requester` may not read documents, or None if it may. Without `resolve` no name server is asked.

        A browser's header Host is checked against DNS rebinding, unless a login or our TLS certificate prevents that anyway.
        """
        if requester.grant is not None:
            return None
        if Level.READ in self._credentials_by_level:
            return self._refusal_by_account(requester, Level.READ)
        may_be_rebound = bool(requester.host_asked_by_browser) and not self._has_tls
        if may_be_rebound and not self._is_own_host(requester.host_asked_by_browser, resolve=resolve):
            return UNKNOWN_HOST_NAME_FOR_READS
        return None

    def may_see_secrets(self, requester: Requester) -> bool:
        """Returns whether `requester` is an administrator, who could get at the secrets in the settings anyway."""
        if requester.grant is not None or (self._commands_need_certificate and not requester.has_certificate):
            return False
        if self._credentials_by_level:
            return self._account_level(requester.authorization) is Level.ADMINISTER
        return self.knows_requesters or requester.is_local

    def _refusal_by_account(self, requester: Requester, needed: Level) -> Reply | None:
        """Returns the refusal unless the requester has logged in to an account of at least the needed level."""
        if not requester.authorization:
            return Reply(401, "no auth header received", headers=_CHALLENGE)
        level = self._account_level(requester.authorization)
        if level is Level.NOTHING:
            return Reply(401, "not authenticated", headers=_CHALLENGE)
        if level < needed:
            return Reply(403, f"this account may {level.name.lower()}, and this takes one that may {needed.name.lower()}")
        return None

    def _is_own_host(self, host: str, *, resolve: bool = True) -> bool:
        """Returns whether the header Host has an IP address, or a name that is known to belong to this member.

        The owner of another name can point it at this host, and a browser then treats that owner's pages as this member's
        (DNS rebinding).
        """
        name_and_port = addresses.split(host, 80)
        name = name_and_port[0].lower().rstrip(".") if name_and_port else ""
        allowed_hosts = {origin.rpartition("://")[2] for origin in self._allowed_origins}
        return (
            parse_address(name) is not None
            or name in self._own_host_names
            or not allowed_hosts.isdisjoint(("*", host))
            or name == socket.gethostname().lower()
            or (resolve and name == socket.getfqdn().lower())
        )

    def _is_in_allowlist(self, client_address: str, addresses_of_members: frozenset[str]) -> bool:
        address = parse_address(client_address)
        if address is None:
            return False
        return str(address) in addresses_of_members or any(address in network for network in self._allowed_networks)

    def _account_level(self, authorization: str) -> Level:
        """Returns the highest level whose credentials the header has. All are compared, in constant time."""
        scheme, _, token = authorization.partition(" ")
        sent_credential = token.strip().encode(errors="replace")
        matching_levels = []
        for level, credentials in self._credentials_by_level.items():
            matching_levels += [level for credential in credentials if hmac.compare_digest(sent_credential, credential)]
        return max(matching_levels, default=Level.NOTHING) if scheme == "Basic" else Level.NOTHING


def _configured_host_names(section: RestSection) -> set[str]:
    """Returns the host names that the section mentions, and `localhost`, in lower case. A browser may use any of them."""
    host_names = ["localhost", section.listen_host, *section.allowlist]
    if advertised_address := addresses.split(section.connect_address, section.listen_port):
        advertised_host, _port = advertised_address
        host_names.append(advertised_host)
    return {name.lower() for name in host_names}


def _basic_credentials(username: str, passwords: Iterable[str | None]) -> tuple[bytes, ...]:
    """Returns `user:password` in base64, as the header Authorization has it, for each password that is set."""
    return tuple(base64.b64encode(f"{username}:{password}".encode()) for password in passwords if password)


def _refusal_by_grant(grant: Grant, needed: Level, endpoint: str) -> Reply | None:
    """Returns the refusal unless an access file with this grant may send the command."""
    if needed > Level.OPERATE or endpoint not in schema.FOR_ACCESS_FILES:
        return Reply(403, "no access file may request this: run the command on a member")
    if not grant.may_operate:
        return Reply(403, f"the access file of {grant.name} may only read: this takes one that was made with --operate")
    return None


def foreign_page(origin: str, host: str, site: str) -> str:
    """The origin of the web page that sent this request, if it belongs to another site; else "".

    A browser sends its password or certificate for us, whichever page makes the request. `origin`, `host` and `site` are the
    headers Origin, Host and Sec-Fetch-Site. Browsers leave the last out where there is no TLS; programs send none but Host.
    """
    if not origin and not site:
        return ""
    if site:
        is_same_origin = site in ("same-origin", "none")  # "none" means that the user has entered the URL
    else:
        _, _, origin_host = origin.partition("://")
        is_same_origin = origin_host.lower() == host.lower()
    if is_same_origin:
        return ""
    return origin or "null"  # browsers use this word for an origin that they do not disclose


def is_browser(headers: Mapping[str, str]) -> bool:
    """Whether a request with these headers, named in lower case, may come from a browser.

    Without TLS a page's GET to its own site has neither Origin nor Sec-Fetch-Site. A script can change User-Agent and
    Accept-Language, but not remove the latter. It cannot set Sec-Fetch-Mode, which Node.js sends without Sec-Fetch-Site.
    """
    if "origin" in headers or "sec-fetch-site" in headers:
        return True
    has_browser_headers = "accept-language" in headers or headers.get("user-agent", "").startswith("Mozilla/")
    return has_browser_headers and "sec-fetch-mode" not in headers


def parse_address(text: str) -> Address | None:
    """Parses an IP address and drops its IPv6 zone. An IPv4 address that is mapped to IPv6 becomes IPv4 again."""
    try:
        address = ipaddress.ip_address(text.partition("%")[0])
    except ValueError:
        return None
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return mapped or address


def on_one_host(peer: str, local_address: str) -> bool:
    """Whether a connection between these addresses never left this host."""
    address = parse_address(peer)
    return address is not None and (address.is_loopback or address == parse_address(local_address))


def member_addresses(cluster: Cluster | None) -> frozenset[str]:
    """Returns the IP addresses of the hosts in all members' API URLs. Names that do not resolve are skipped."""
    ip_addresses: set[str] = set()
    for member in cluster.members if cluster else ():
        with suppress(OSError, ValueError):
            host = urlsplit(member.api_url or "").hostname or ""
            address = parse_address(host)
            if address:
                ip_addresses.add(str(address))
            elif host:
                ip_addresses |= {str(resolved) for resolved in _resolve(host)}
    return frozenset(ip_addresses)


def _parse_allowlist_entry(entry: str) -> Iterable[Network]:
    """The networks that an entry of the allowlist means: an address, a CIDR, or whatever its host name resolves to."""
    try:
        return (ipaddress.ip_network(entry.strip(), strict=False),)
    except ValueError:
        pass
    try:
        return tuple(ipaddress.ip_network(str(address)) for address in _resolve(entry.strip()))
    except (OSError, UnicodeError) as error:
        log.warning('restapi.allowlist: "%s" is left out: %s', entry, error)
        return ()


def _resolve(name: str) -> frozenset[Address]:
    """Returns the IP addresses of a host name. Raises OSError or UnicodeError."""
    addresses = map(parse_address, resolver.addresses(name))
    return frozenset(address for address in addresses if address is not None)
