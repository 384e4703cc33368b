"""Access control. A command must pass the allowlist, the client certificate and the password; the first failure is the
reply.

Each account has a level, which includes the lower ones. Reading needs a login only if a reader is configured. A health check
never needs one, because load balancers send no password. An access file takes the place of an account, and its
limits hold even where no account is configured.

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
STRANGE_NAME = Reply(
    403,
    "commands are not accepted from a web page that has another name for this member than its configuration: add the page "
    "to Access-Control-Allow-Origin in restapi.http_extra_headers",
)
STRANGE_NAME_READS = Reply(
    403,
    "nothing is shown to a browser that has another name for this member than its configuration: use the member's address, "
    "or add the page to Access-Control-Allow-Origin in restapi.http_extra_headers",
)
NO_CERTIFICATE = Reply(403, ApiAnswer.CERTIFICATE_REQUIRED)
_CHALLENGE = {"WWW-Authenticate": 'Basic realm="pgctl"'}


@dataclass(frozen=True, slots=True)
class Requester:
    """What is known of the client: its address, the header `authorization`, whether it showed a verified certificate, and
    whether it is on this host.

    `claimed_name`: the header `From` (RFC 9110, 10.1.2), in which `pgctl` names the user who runs it. It is not checked.
    `foreign_page`: see the function of that name. `browser_asks`: the header Host if a web page sent the request,
    else empty. `browser_reads`: the header Host if the client seems to be a browser (`is_browser`), else empty.
    `grant` is the client's access file, once its token is verified, and `dcs_snapshot` the reading that has verified it.
    """

    address: str
    authorization: str = ""
    has_certificate: bool = False
    claimed_name: str = ""
    is_local: bool = False
    foreign_page: str = ""
    browser_asks: str = ""
    browser_reads: str = ""
    grant: Grant | None = None
    dcs_snapshot: Snapshot | None = None

    @property
    def token(self) -> str | None:
        """The token of an access file, if the client has sent one."""
        scheme, _, token = self.authorization.partition(" ")
        return token if scheme.lower() == "bearer" and token.startswith(access_grants.TOKEN_PREFIX) else None

    @property
    def description(self) -> str:
        """The client for the event history: the name in its access file or else the one that it gives, and its address."""
        name = "".join(char for char in self.claimed_name if char.isascii() and char.isprintable()).strip()[:64]
        address = parse(self.address) or self.address
        if self.grant is not None:
            return f"{self.grant.name} (access file, from {address})"
        return f"{name} (from {address})" if name else str(address)


class Access:
    """The checks that the section `restapi` configures."""

    def __init__(self, section: RestSection) -> None:
        """Resolves the allowlist's host names; entries that cannot be used are logged and left out."""
        self._restricted = bool(section.allowlist)
        self._networks = tuple(network for entry in section.allowlist for network in _networks(entry))
        self._include_members = section.allowlist_include_members
        self._tls = bool(section.certfile)
        self._certificate = section.asks_for_certificate
        self._always_certificate = section.asks_for_certificate and section.verify_client.lower() == "required"
        self.knows_requesters = section.knows_requesters
        advertised = addresses.split(section.connect_address, section.listen_port)
        self._names = {
            name.lower() for name in ("localhost", section.listen_host, *(advertised or ())[:1], *section.allowlist)
        }
        headers = (*section.http_extra_headers.items(), *section.https_extra_headers.items())
        self._pages = {str(value) for name, value in headers if name.lower() == "access-control-allow-origin"}
        accounts = {
            Level.ADMINISTER: section.administrator,
            Level.OPERATE: section.operator,
            Level.READ: section.reader,
        }
        self._accounts = {
            level: tuple(
                base64.b64encode(f"{account.username}:{password}".encode())
                for password in (account.password, account.previous_password)
                if password
            )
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
        """Why `requester` may not do this; None if it may. `members` returns the members' addresses."""
        if requester.foreign_page and not self._pages & {"*", requester.foreign_page}:
            return FOREIGN_PAGE
        if requester.browser_asks and not self._is_ours(requester.browser_asks):
            return STRANGE_NAME
        include = self._include_members and not failsafe
        if (self._restricted or include) and not self._listed(requester.address, members() if include else frozenset()):
            return DENIED
        if level is Level.NOTHING:
            return None
        if self._certificate and not requester.has_certificate:
            return NO_CERTIFICATE
        if requester.grant is not None:
            return _refusal_by_grant(requester.grant, level, endpoint)
        return self._refusal_by_account(requester, level) if self._accounts else None

    def refusal_of_all(self, requester: Requester) -> Reply | None:
        """Why `requester` gets no answer at all, not even to health checks; None if it does."""
        return NO_CERTIFICATE if self._always_certificate and not requester.has_certificate else None

    def refusal_to_read(self, requester: Requester, *, resolve: bool = True) -> Reply | None:
        """Why `requester` may not read documents; None if it may. Without `resolve` no name server is asked.

        A page gains nothing by DNS rebinding where reading needs a login, or where its name must be in our certificate.
        """
        if requester.grant is not None:
            return None
        if Level.READ in self._accounts:
            return self._refusal_by_account(requester, Level.READ)
        if requester.browser_reads and not self._tls and not self._is_ours(requester.browser_reads, resolve=resolve):
            return STRANGE_NAME_READS
        return None

    def _refusal_by_account(self, requester: Requester, needed: Level) -> Reply | None:
        if not requester.authorization:
            return Reply(401, "no auth header received", headers=_CHALLENGE)
        level = self._level(requester.authorization)
        if level is Level.NOTHING:
            return Reply(401, "not authenticated", headers=_CHALLENGE)
        if level < needed:
            return Reply(403, f"this account may {level.name.lower()}, and this takes one that may {needed.name.lower()}")
        return None

    def _is_ours(self, host: str, *, resolve: bool = True) -> bool:
        """Whether `host` names this host. The owner of another name can point it at this host, and a browser then treats
        that owner's pages as this member's (DNS rebinding).
        """
        pair = addresses.split(host, 80)
        name = pair[0].lower().rstrip(".") if pair else ""
        return (
            parse(name) is not None
            or name in self._names
            or any(page in ("*", host) for _, _, page in (page.rpartition("://") for page in self._pages))
            or name == socket.gethostname().lower()
            or (resolve and name == socket.getfqdn().lower())
        )

    def _listed(self, text: str, members: frozenset[str]) -> bool:
        address = parse(text)
        if address is None:
            return False
        return str(address) in members or any(address in network for network in self._networks)

    def _level(self, authorization: str) -> Level:
        """Each account and password is compared, in constant time, as base64 text."""
        scheme, _, token = authorization.partition(" ")
        given = token.strip().encode(errors="replace")
        matching = [level for level, known in self._accounts.items() for each in known if hmac.compare_digest(given, each)]
        return max(matching, default=Level.NOTHING) if scheme == "Basic" else Level.NOTHING


def _refusal_by_grant(grant: Grant, needed: Level, endpoint: str) -> Reply | None:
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
    own = site in ("same-origin", "none") if site else origin.partition("://")[2].lower() == host.lower()
    return "" if own or not (origin or site) else origin or "null"


def is_browser(headers: Mapping[str, str]) -> bool:
    """Whether a request with these headers, named in lower case, may come from a browser.

    Without TLS a page's GET to its own site has neither Origin nor Sec-Fetch-Site. A script can change User-Agent and
    Accept-Language, but not remove the latter. It cannot set Sec-Fetch-Mode, which Node.js sends without Sec-Fetch-Site.
    """
    if "origin" in headers or "sec-fetch-site" in headers:
        return True
    marked = "accept-language" in headers or headers.get("user-agent", "").startswith("Mozilla/")
    return marked and "sec-fetch-mode" not in headers


def parse(text: str) -> Address | None:
    """An address without its zone. An IPv4 address mapped to IPv6 becomes IPv4 again."""
    try:
        address = ipaddress.ip_address(text.partition("%")[0])
    except ValueError:
        return None
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return mapped or address


def on_one_host(peer: str, own: str) -> bool:
    """Whether a connection between these addresses never left this host."""
    address = parse(peer)
    return address is not None and (address.is_loopback or address == parse(own))


def member_addresses(cluster: Cluster | None) -> frozenset[str]:
    """Addresses of the hosts in all members' API URLs; none without a reading of the DCS. Unknown names are skipped."""
    found: set[str] = set()
    for member in cluster.members if cluster else ():
        with suppress(OSError, ValueError):
            host = urlsplit(member.api_url or "").hostname or ""
            address = parse(host)
            found |= {str(each) for each in ((address,) if address else _resolve(host) if host else ())}
    return frozenset(found)


def _networks(entry: str) -> Iterable[Network]:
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
    """Raises OSError or UnicodeError."""
    addresses = map(parse, resolver.addresses(name))
    return frozenset(address for address in addresses if address is not None)
