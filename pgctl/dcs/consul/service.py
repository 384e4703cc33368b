"""Registers a member as a Consul service, with tags and a health check taken from its member key.

This helps clients and is not part of the lease. It happens after the key is written and takes at most a second. A failure is
retried later.

Nothing is sent until this process has written that the member runs or has stopped. So an agent that starts beside a running
server, or refuses to start, leaves the registration as it finds it.
"""

import logging
from collections.abc import Mapping
from contextlib import suppress
from urllib.parse import urlsplit

from pgctl.config.sections import StoreSection
from pgctl.dcs.consul.client import ConsulClient
from pgctl.model.documents import member_document
from pgctl.model.members.member import Member
from pgctl.model.values import addresses, json_values
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds, parse_bool

_LOG = logging.getLogger(__name__)
_TAGS_BY_ROLE = {"primary": ("primary", "master"), "replica": ("replica",), "standby_leader": ("standby-leader",)}
"""Role → the service's tags. The first tag is also the path of the check. Other roles are not registered."""
_REQUEST_WITHIN = Seconds(1.0)
_RETRY_PAUSE = Seconds(10.0)
"""Seconds to wait after a failed registration."""
_VERIFY_EVERY = Seconds(5.0)
"""Seconds between two checks that Consul still has the service."""
_MAX_NAME_LENGTH = 230


class ConsulService:
    """The service entry of one member. `ConsulStore` calls it from several threads; a repeated call does no harm."""

    def __init__(self, client: ConsulClient, section: StoreSection, clock: Clock) -> None:
        self._client = client
        self._section = section
        self._clock = clock
        self._should_register = parse_bool(section.options.get("register_service")) if section.member else None
        """The option `register_service`. True registers the member, False removes its service, and None does neither."""
        self._desired_registration: Mapping[str, object] | None = None
        """The registration that Consul should have, or None if it should have none."""
        self._is_desired_known = False
        """Whether `_desired_registration` has been set. Until then nothing is sent to Consul."""
        self._needs_sending = False
        """Whether `_desired_registration` has yet to be sent to Consul."""
        self._retry_at = Instant(0.0)
        """After a failed request, nothing is sent before this time."""
        self._verify_at = Instant(0.0)
        """When to check next that Consul still has the service."""

    def member_written(self, member: str, text: str, ttl: Seconds, *, end: Instant) -> None:
        """Updates the registration after a member key was written, if the key is this member's. `text` is its value.

        A running member is registered, and a stopped one is removed. In any other state the registration stays as it is.
        """
        if member != self._section.member or self._should_register is None:
            return
        document = member_document.read_member(member, text)
        if document.state == "stopped" or not self._should_register:
            self._set_registration(None)
        elif document.state == "running" and (desired := registration(self._section, document, ttl)):
            self._set_registration(desired)
        self.catch_up(end=end)

    def _set_registration(self, desired: Mapping[str, object] | None) -> None:
        if desired != self._desired_registration or not self._is_desired_known:
            self._desired_registration = desired
            self._is_desired_known = True
            self._needs_sending = True

    @property
    def name(self) -> str | None:
        """The name of the service, if it is to be registered."""
        return service_name(self._section.scope) if parse_bool(self._section.options.get("register_service")) else None

    def register_again(self) -> None:
        """Makes the next reading of the DCS register the service again, with the present token.

        The Consul agent updates the catalog with the token of the registration. If that token is revoked, the catalog keeps
        the last result of the health check for ever, and would list a dead primary as healthy.
        """
        self._send_again_later()
        self._retry_at = Instant(0.0)

    def note_outage(self) -> None:
        """Notes that the Consul agent did not answer. If it restarts without its data, it has forgotten the service."""
        self._send_again_later()

    def _send_again_later(self) -> None:
        """Makes `catch_up` send the desired registration again, if it is known yet."""
        self._needs_sending = self._is_desired_known

    def catch_up(self, *, end: Instant) -> None:
        """Sends a pending change, and restores a service that has vanished, unless the last attempt failed a moment ago."""
        now = self._clock.now()
        if now < self._retry_at:
            return
        request_end = Instant(min(end, now + _REQUEST_WITHIN))
        if not self._needs_sending and not self._has_vanished(request_end):
            return
        self._send_registration(request_end)

    def _send_registration(self, end: Instant) -> None:
        """Registers or removes the service, as desired. A failure is logged, and `catch_up` retries after a pause."""
        self._needs_sending = False  # before the request, so that a change meanwhile sets it again
        desired = self._desired_registration
        try:
            if desired is None:
                self._client.deregister(service_id(self._section), end=end)
            else:
                self._client.register(desired, end=end)
            self._needs_sending |= desired != self._desired_registration  # another thread has changed it meanwhile
        except (StoreUnreachable, OutcomeUnknown) as error:
            self._needs_sending = True
            self._retry_at = Instant(self._clock.now() + _RETRY_PAUSE)
            _LOG.warning(
                "could not register the service %s in Consul, it is tried again: %s", service_id(self._section), error
            )

    def _has_vanished(self, end: Instant) -> bool:
        """Returns whether Consul has lost the service. It asks at most every five seconds, and returns False in between.

        Consul removes a service whose check has failed for long, and any other program may remove it too.
        """
        now = self._clock.now()
        if self._desired_registration is None or now < self._verify_at:
            return False
        self._verify_at = Instant(now + _VERIFY_EVERY)
        with suppress(StoreUnreachable):
            if not self._client.has_service(service_id(self._section), end=end):
                _LOG.warning("Consul no longer has the service %s, it is registered again", service_id(self._section))
                return True
        return False


def service_id(section: StoreSection) -> str:
    """Returns the service's id in the agent."""
    return f"{section.scope}/{section.member}"


def registration(section: StoreSection, member: Member, ttl: Seconds) -> Mapping[str, object] | None:
    """Returns the arguments of python-consul's `register`; None if the member lacks an address or a listed role. Pure."""
    tags = _TAGS_BY_ROLE.get(member.role)
    address = addresses.host_port(member.conn_url or "")
    if tags is None or address is None or not member.api_url:
        return None
    api = urlsplit(member.api_url)
    check_path = tags[0]
    check: dict[str, object] = {
        "HTTP": f"{api.scheme}://{api.netloc}/{check_path}",
        "Interval": str(section.options.get("service_check_interval") or "5s"),
        "DeregisterCriticalServiceAfter": f"{ttl * 5}s",  # ten times the ttl of the session, which is `ttl / 2`
    }
    if name := section.options.get("service_check_tls_server_name"):
        check["TLSServerName"] = str(name)
    host, port = address
    return {
        "service_id": service_id(section),
        "name": service_name(section.scope),
        "address": host,
        "port": port,
        "tags": [*json_values.listed(section.options.get("service_tags")), *tags],
        "enable_tag_override": False,  # otherwise a restored snapshot of the catalog would bring back the former roles
        "check": check,
    }


def service_name(scope: str) -> str:
    """Converts the cluster's name to a DNS label: `My_Prod.1` → `my-prod-1`. Pure."""
    return "".join(map(_dns_spelling, scope.lower()))[:_MAX_NAME_LENGTH]


def _dns_spelling(char: str) -> str:
    """Returns a character as a DNS label may contain it: a separator becomes `-`, and `é` becomes `u0233`."""
    if char in "-._ ":
        return "-"
    return char if char.isascii() and char.isalnum() else f"u{ord(char):04d}"
