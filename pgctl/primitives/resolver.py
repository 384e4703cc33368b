"""Resolves host names, and falls back to their last known addresses while DNS does not answer.

Every lookup asks DNS, so a changed address is used at once. No error discards the last addresses, because no error proves
that the name is gone: the last source in nsswitch.conf decides the error, and with `dns myhostname` even a timeout is
reported as EAI_NONAME.

Source: getaddrinfo(3), nsswitch.conf(5).
"""

import errno
import ipaddress
import logging
import socket
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from pgctl.primitives.errors import ServerError
from pgctl.primitives.threads import Call

log = logging.getLogger(__name__)

_MAX_WAIT_IF_KNOWN_S = 0.2
"""The seconds to wait for DNS if a name's last addresses are known. A later answer is kept for the next caller."""


class Resolver:
    """Remembers the last addresses of each name. Several threads may use it at once."""

    def __init__(self) -> None:
        self._last_addresses: dict[str, tuple[str, ...]] = {}
        self._lookups: dict[str, Call[tuple[str, ...]]] = {}
        self._slow_names: set[str] = set()
        """The names whose last lookup took too long. No caller waits for their next one."""
        self._failing_names: set[str] = set()
        """The names for which a failure of DNS has been logged, and no recovery yet."""

    def addresses(self, host: str, timeout: float | None = None) -> tuple[str, ...]:
        """Returns the addresses of a host. If it has been resolved before, a slow or failed lookup gives the last addresses.

        For any other name it waits as long as DNS takes, or raises TimeoutError after `timeout` seconds. Raises OSError or
        UnicodeError if that lookup fails.
        """
        if _is_address(host):
            return (host,)
        if host not in self._last_addresses and timeout is None:  # the wait has no limit, so no other thread is needed
            return self._look_up(host)

        # Start a lookup in another thread, unless one for this name is still running.
        try:
            lookup = self._lookups.get(host)
            if lookup is None or lookup.ended.is_set():
                lookup = Call(partial(self._look_up, host), "dns")
                self._lookups[host] = lookup
        except RuntimeError:  # no more threads can be started
            return self._last_addresses.get(host) or self._look_up(host)

        # For a known name, wait only briefly. A lookup that succeeds in that time has updated the last addresses.
        if host in self._last_addresses and host not in self._slow_names:
            wait_s = _MAX_WAIT_IF_KNOWN_S if timeout is None else min(_MAX_WAIT_IF_KNOWN_S, timeout / 2)
            if not lookup.ended.wait(wait_s):
                self._slow_names.add(host)
        if last_addresses := self._last_addresses.get(host):
            return last_addresses

        # The name has never been resolved, so there is nothing to fall back to.
        if not lookup.ended.wait(timeout):
            raise TimeoutError(errno.ETIMEDOUT, "DNS does not answer")
        return lookup.result()

    def _look_up(self, host: str) -> tuple[str, ...]:
        """Asks DNS, and remembers the addresses. It logs when a known name begins to fail, and when it recovers."""
        try:
            address_infos = socket.getaddrinfo(host, None, socket.AF_UNSPEC, socket.SOCK_STREAM)
        except OSError:
            last_addresses = self._last_addresses.get(host)
            if last_addresses and host not in self._failing_names:
                self._failing_names.add(host)
                log.warning(
                    'DNS gives no address for "%s": its last one is used  address=%s', host, ",".join(last_addresses)
                )
            raise
        resolved = tuple(dict.fromkeys(_ip_address(socket_address) for *_, socket_address in address_infos))
        self._last_addresses[host] = resolved
        self._slow_names.discard(host)
        if host in self._failing_names:
            self._failing_names.discard(host)
            log.info('DNS answers for "%s" again', host)
        return resolved


addresses = Resolver().addresses
"""The whole process shares one resolver, so that the last addresses outlive a reload."""


def addresses_for_libpq(host: str, timeout: float) -> tuple[str, ...]:
    """Resolves libpq's parameter `host`. Returns nothing if that is an address, a socket directory or a list.

    Raises ServerError, with the message that libpq would give.
    """
    if not host or "," in host or host.startswith(("/", "@")) or _is_address(host):
        return ()
    try:
        return addresses(host, timeout)
    except (OSError, UnicodeError) as error:
        detail = f'could not translate host name "{host}" to address: {getattr(error, "strerror", error)}'
        raise ServerError("could not connect to the server", detail=detail) from error


def libpq_keywords(host: str, resolved: Sequence[str]) -> dict[str, str]:
    """Returns the keywords with which libpq tries these addresses in turn, and asks no name server.

    It still uses the name for the certificate, the password file and Kerberos. Source: PostgreSQL 15, 34.1.2, hostaddr.
    """
    return {"host": ",".join([host] * len(resolved)), "hostaddr": ",".join(resolved)} if resolved else {"host": host}


def restore_host_name(message: str, host: str, resolved: Sequence[str]) -> str:
    """Puts the name back into a message of libpq, which shows only the address if it was given one."""
    for address in resolved:
        message = message.replace(f'server at "{address}"', f'server at "{host}" ({address})')
    return message


def is_this_host(host: str) -> bool:
    """Returns whether this is an address of this machine, or its name. It does not ask DNS."""
    if not _is_address(host):
        return host == "localhost" or host.partition(".")[0] == socket.gethostname().lower().partition(".")[0]
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.bind((host, 0))  # fails for an address that this machine does not have
        return True
    return False


def _is_address(host: str) -> bool:
    with suppress(ValueError):
        ipaddress.ip_address(host)
        return True
    return False


def _ip_address(socket_address: tuple[object, ...]) -> str:
    """Returns the IP address of a socket address. A link-local IPv6 address gets its scope, as in `fe80::1%2`."""
    address = socket_address[0]
    scope_id = socket_address[3] if len(socket_address) > 3 else None
    return f"{address}%{scope_id}" if scope_id else str(address)
