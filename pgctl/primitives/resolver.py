"""Resolves host names, and goes by their last addresses while DNS does not answer.

Every lookup asks DNS, so a changed address is used at once. No error ends what is known of a name, because none proves that
the name is gone: the last source in nsswitch.conf decides it, and after `dns myhostname` a timeout is EAI_NONAME too.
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

_PATIENCE = 0.2
"""Seconds that DNS has for a name whose last addresses are known. A later answer serves the next lookup."""


class Resolver:
    """May be used from several threads at once."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[str, ...]] = {}
        self._asking: dict[str, Call[tuple[str, ...]]] = {}
        self._overdue: set[str] = set()
        """Names whose last lookup took too long, so that none waits for the next."""
        self._silent: set[str] = set()
        """Names for which DNS has failed, as the log has said."""

    def addresses(self, host: str, within: float | None = None) -> tuple[str, ...]:
        """Returns the addresses of a host. Only a name without last addresses waits as long as DNS takes.

        Raises OSError, UnicodeError, and TimeoutError once it has waited `within` seconds.
        """
        if _is_address(host):
            return (host,)
        if host not in self._known and within is None:
            return self._ask(host)
        try:
            if (call := self._asking.get(host)) is None or call.ended.is_set():
                call = self._asking[host] = Call(partial(self._ask, host), "dns")
        except RuntimeError:  # no more threads can be started
            return self._known.get(host) or self._ask(host)
        patience = _PATIENCE if within is None else min(_PATIENCE, within / 2)
        if host in self._known and host not in self._overdue and not call.ended.wait(patience):
            self._overdue.add(host)
        if last := self._known.get(host):
            return last
        if not call.ended.wait(within):
            raise TimeoutError(errno.ETIMEDOUT, "DNS does not answer")
        return call.result()

    def _ask(self, host: str) -> tuple[str, ...]:
        try:
            places = socket.getaddrinfo(host, None, socket.AF_UNSPEC, socket.SOCK_STREAM)
        except OSError:
            if host not in self._silent and (last := self._known.get(host)):
                self._silent.add(host)
                log.warning('DNS gives no address for "%s": its last one is used  address=%s', host, ",".join(last))
            raise
        found = self._known[host] = tuple(dict.fromkeys(_text(place[4]) for place in places))
        self._overdue.discard(host)
        if host in self._silent:
            self._silent.discard(host)
            log.info('DNS answers for "%s" again', host)
        return found


addresses = Resolver().addresses
"""One for the whole process, so that what is known outlives a reload."""


def addresses_for_libpq(host: str, within: float) -> tuple[str, ...]:
    """Returns the addresses of libpq's `host`, or none unless it is one name. Raises ServerError, in libpq's words."""
    if not host or "," in host or host.startswith(("/", "@")) or _is_address(host):
        return ()
    try:
        return addresses(host, within)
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
    """Whether this is an address of this machine, or its name. Does not ask DNS."""
    if not _is_address(host):
        return host == "localhost" or host.partition(".")[0] == socket.gethostname().lower().partition(".")[0]
    with suppress(OSError), socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as trial:
        trial.bind((host, 0))
        return True
    return False


def _is_address(host: str) -> bool:
    with suppress(ValueError):
        ipaddress.ip_address(host)
        return True
    return False


def _text(place: tuple[object, ...]) -> str:
    """The address of a socket's place, with the scope that a link-local one needs."""
    return f"{place[0]}%{place[3]}" if len(place) > 3 and place[3] else str(place[0])
