"""Looks for evidence that the cluster which wrote a repository still runs. Changes nothing, there or anywhere else.

A cluster that is restored while the old one runs would take over its repository, consume the changes meant for its
subscriptions, and send its heartbeat. There are two kinds of evidence: a member answers at the address that the repository
has for it, or the archive grows. Nothing proves the opposite: a quiet cluster behind a firewall looks like a lost one. If
both then archive into the repository, `histories` notices that.
"""

import socket
from collections.abc import Callable, Collection
from contextlib import closing, suppress
from functools import partial
from typing import NamedTuple

from pgctl.backup import contents
from pgctl.backup.contents import Archive
from pgctl.backup.inventory import AskPgBackRest, ListingCache
from pgctl.backup.service import Service
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings import settings_document
from pgctl.model.settings.pair_setting import Address
from pgctl.model.values import addresses, json_values
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.net import Http, Tls, basic_auth_header
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.setup.files.configuration import REST_PORT
from pgctl.setup.rotation import presented

_ANSWER_WITHIN = Seconds(3.0)
_NEXT_SEGMENT_WITHIN = 65.0
"""Seconds in which a cluster that writes anything archives again, by the archive_timeout of `backup enable`."""
_LONGEST_WATCH = 16.0
"""The most seconds for which the archive is watched.

After a real loss they add to the downtime, so they are few. A cluster that archives only once a minute can be missed.
"""
_LIST_EVERY = Seconds(2.0)


class _StoredMember(NamedTuple):
    """This is a member as the repository knows it. `scope` is the name of its cluster, or empty if that is unknown."""

    name: str
    address: Address
    scope: str
    is_in_partner_cluster: bool = False


def find_running_member(
    service: Service, identifiers: Collection[str], clock: Clock, excluded_urls: Collection[str] = ()
) -> str | None:
    """Returns evidence that a member of the former cluster runs with one of these system identifiers, or None.

    All members that `service` lists are asked in parallel, except those with an API URL in `excluded_urls`.
    """
    stored_members = [member for member in _stored_members(service) if member.address.api_url not in excluded_urls]
    # A member may take three waits: for its agent, for the connection to PostgreSQL, and for the answer there.
    deadline = clock.now() + 3 * _ANSWER_WITHIN
    calls = [Call(partial(_probe_member, member, service, identifiers), "member") for member in stored_members]
    signs = (call.result() for call in calls if call.ended.wait(max(0.0, deadline - clock.now())))
    return next(filter(None, signs), None)


def _stored_members(service: Service) -> list[_StoredMember]:
    """Returns the members of the cluster and of its partner. Earlier releases stored only the proxies' hosts."""
    settings, _ = settings_document.read(service.settings)
    members = service.members or {
        name: Address(f"https://{addresses.join(host, REST_PORT)}")
        for name, host in (settings.proxy.hosts if settings.proxy else {}).items()
    }
    stored_members = [_StoredMember(name, address, service.scope) for name, address in members.items()]
    if pair := settings.pair:
        stored_members += [
            _StoredMember(name, address, pair.partner, is_in_partner_cluster=True) for name, address in pair.members.items()
        ]
    return stored_members


def _probe_member(member: _StoredMember, service: Service, identifiers: Collection[str]) -> str | None:
    """Returns evidence that this member runs, or None.

    If the agent does not answer, PostgreSQL is tried: it may run without its agent, or have the only port that a firewall
    passes.
    """
    with suppress(PgctlError):
        status = _read_status(member, service)
        if status.answered:
            return _evidence_from_status(member, status, identifiers)
    address = addresses.host_port(member.address.conn_url)
    is_ca_known = bool(service.ca_certificate) and not member.is_in_partner_cluster
    if address and is_ca_known and _has_certificate_of_ca(address, service.ca_certificate):
        return f"the server of {member.name} answers at {addresses.join(*address)}"
    return None


def _evidence_from_status(member: _StoredMember, status: PeerStatus, identifiers: Collection[str]) -> str | None:
    """Returns evidence if the status is from the cluster that is looked for, or None.

    A paired standby cluster outlives its source, so it counts only once it is promoted.
    """
    scope = status.report.scope
    is_same_cluster = status.identifier in identifiers and member.scope in ("", scope)
    if not is_same_cluster or (member.is_in_partner_cluster and not status.primary):
        return None
    role = "the primary" if status.primary else "a member"
    return f"{member.name} answers at {schema.endpoint(member.address.api_url, '')} as {role} of {scope}"


def _read_status(member: _StoredMember, service: Service) -> PeerStatus:
    """Asks the member's agent for its status. Raises PgctlError.

    Anybody may have the address by now, so the password goes only to a host with a certificate of the cluster's CA.
    """
    url = member.address.api_url
    is_verified = bool(service.ca_certificate) and url.startswith("https://")
    reader = json_values.fields(service.accounts.get("restapi.reader"))
    login = basic_auth_header(str(reader.get("username")), str(reader.get("password"))) if reader and is_verified else {}
    with closing(Http(Tls(cacert_text=service.ca_certificate, verify=is_verified, check_host=False))) as http:
        response = http.request("GET", schema.endpoint(url, schema.STATUS), timeout=_ANSWER_WITHIN, headers=login)
    return schema.read_status(member.name, response.text)


def _has_certificate_of_ca(address: tuple[str, int], ca_certificate: str) -> bool:
    """Returns whether a PostgreSQL server there has a certificate of this CA. No session is opened."""
    with suppress(OSError, UnicodeError, PgctlError), socket.create_connection(address, _ANSWER_WITHIN) as plain:
        plain.sendall(presented.SSL_REQUEST)
        if plain.recv(1) == b"S":  # the server agrees to TLS; the handshake then verifies its certificate
            with Tls(cacert_text=ca_certificate, check_host=False).context().wrap_socket(plain):
                return True
    return False


class ArchiveWatch:
    """Notices WAL that is archived after the watch was created. The constructor and `await_sign` raise PgctlError."""

    def __init__(self, ask: AskPgBackRest, archive: Archive, clock: Clock) -> None:
        self._archive = archive
        self._clock = clock
        self._listings: ListingCache = {}
        inventory = contents.read_inventory(ask, archive, self._listings)
        self._initial_last_segments = set(inventory.files.ends)
        archived_at = max(map(inventory.read_time, self._initial_last_segments), default=0.0)
        next_segment_due_in_s = archived_at + _NEXT_SEGMENT_WITHIN - clock.wall()
        self._deadline = clock.now() + min(next_segment_due_in_s, _LONGEST_WATCH)

    def await_sign(self, ask: AskPgBackRest, announce: Callable[[float], None]) -> str | None:
        """Waits for a new segment, and returns it as evidence, or None. `announce` is told the seconds of a long wait.

        Once the time of the watch is over, it reads the archive only once.
        """
        if (wait_s := self._deadline - self._clock.now()) > _LIST_EVERY:
            announce(wait_s)
        while not (new_segments := self._read_last_segments(ask) - self._initial_last_segments):
            if self._clock.now() >= self._deadline:
                return None
            self._clock.sleep(_LIST_EVERY)
        return f"it has just archived the WAL segment {max(new_segments)}"

    def _read_last_segments(self, ask: AskPgBackRest) -> set[str]:
        return set(contents.read_inventory(ask, self._archive, self._listings).files.ends)
