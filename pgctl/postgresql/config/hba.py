"""Whether the lines of pg_hba.conf keep a login out. Pure. Source: PostgreSQL 18, 20.1 The pg_hba.conf File.

Host names, groups, patterns and included files cannot be judged here. They count as admitting, so that nothing is refused
that might work.
"""

import ipaddress
import re
from collections.abc import Iterable
from typing import NamedTuple

from pgctl.model.values import pg_syntax

_TYPES = {None: ("local",), False: ("host", "hostnossl", "hostnogssenc"), True: ("host", "hostssl", "hostnogssenc")}


class ConnectionAttempt(NamedTuple):
    """`database` is None for physical replication. `address` is the client's, and may be a host name."""

    role: str
    database: str | None
    address: str = ""
    tls: bool | None = None
    """None over a Unix socket."""
    certificate: bool = False


def keeps_out(lines: Iterable[str], login: ConnectionAttempt) -> bool:
    """Whether the login is certain to be refused."""
    for line in lines:
        fields = pg_syntax.hba_fields(line)
        if fields and fields[0].startswith("include"):
            return False
        if len(fields) < 4 or fields[0] not in _TYPES[login.tls]:
            continue
        place = 0 if login.tls is None else 2 if _network(fields[3]) and "/" not in fields[3] else 1
        method = fields[3 + place :]
        fits = (
            _has_database(fields[1], login),
            _has(fields[2], login.role, {"all": True}),
            not place or _has_address("/".join(fields[3 : 3 + place]), login.address),
        )
        if False in fits:
            continue
        wants_certificate = any(word == "cert" or word.startswith("clientcert=") for word in method)
        refuses = method[:1] == ["reject"] or (wants_certificate and not login.certificate)
        if not refuses or None not in fits:
            return refuses
    return True


def _has_database(field: str, login: ConnectionAttempt) -> bool | None:
    if login.database is None:
        return "replication" in pg_syntax.hba_names(field) or (None if "@" in field else False)
    words = {
        "all": True,
        "replication": False,
        "sameuser": login.database == login.role,
        "samerole": None,
        "samegroup": None,
    }
    return _has(field, login.database, words)


def _has(field: str, name: str, keywords: dict[str, bool | None]) -> bool | None:
    """Whether the list has the name; None if that is unknown."""
    found = [
        None if re.match(r'[+@]|"?/', each) else keywords.get(each, each.strip('"') == name)
        for each in pg_syntax.hba_names(field)
    ]
    return True in found or (None if None in found else False)


def _has_address(field: str, address: str) -> bool | None:
    network = _network(field)
    own = _network(address)
    return field == "all" or (None if network is None or own is None else own.network_address in network)


def _network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    try:
        return ipaddress.ip_network(text, strict=False)
    except ValueError:
        return None
