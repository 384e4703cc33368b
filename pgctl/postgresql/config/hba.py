"""Tells whether the lines of a pg_hba.conf refuse a login. Pure. Source: PostgreSQL 18, 20.1 The pg_hba.conf File.

Host names, groups, patterns and included files cannot be judged here, so a field matches (True), does not match (False), or
may match (None). In doubt the login counts as admitted, so that pgctl rejects no configuration that might work.
"""

import ipaddress
import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from pgctl.model.values import pg_syntax

_LINE_TYPES_BY_TLS = {
    None: ("local",),
    False: ("host", "hostnossl", "hostnogssenc"),
    True: ("host", "hostssl", "hostnogssenc"),
}
"""The types of lines that apply to a connection, by its `ConnectionAttempt.tls`."""


class ConnectionAttempt(NamedTuple):
    """One attempt of a client to log in. `database` is None for physical replication. `address` may be a host name."""

    role: str
    database: str | None
    address: str = ""
    tls: bool | None = None
    """Whether the client uses TLS. It is None for a Unix socket."""
    certificate: bool = False
    """Whether the client has a certificate to offer."""


_GROUP_FILE_OR_PATTERN = re.compile(r'[+@]|"?/')
"""This matches the start of `+group`, `@file` and `/regular expression`."""


def refuses(lines: Iterable[str], login: ConnectionAttempt) -> bool:
    """Returns whether the login is certain to be refused.

    PostgreSQL uses the first line that matches, and refuses a login that matches none. A line that only may match is read in
    the login's favour: it counts if it admits the login, and is skipped if it refuses it.
    """
    for line in lines:
        fields = pg_syntax.hba_fields(line)
        if fields and fields[0].startswith("include"):
            return False  # the included file may admit the login
        if len(fields) < 4 or fields[0] not in _LINE_TYPES_BY_TLS[login.tls]:
            continue
        _, databases, users, *address_and_method = fields
        address, method = _split_address(address_and_method, is_local=login.tls is None)
        matches = (
            _matches_database(databases, login),
            _matches_name(users, login.role, keywords={"all": True}),
            address is None or _matches_address(address, login.address),
        )
        if False in matches:
            continue
        wants_certificate = any(word == "cert" or word.startswith("clientcert=") for word in method)
        line_refuses = method[:1] == ["reject"] or (wants_certificate and not login.certificate)
        if not line_refuses:
            return False
        is_certain_match = None not in matches
        if is_certain_match:
            return True
    return True


def _split_address(fields: Sequence[str], *, is_local: bool) -> tuple[str | None, list[str]]:
    """Splits the fields after the user into the address, which a `local` line lacks, and the method with its options."""
    if is_local:
        return None, list(fields)
    has_separate_netmask = _parse_network(fields[0]) is not None and "/" not in fields[0]
    address_fields = 2 if has_separate_netmask else 1
    return "/".join(fields[:address_fields]), list(fields[address_fields:])


def _matches_database(field: str, login: ConnectionAttempt) -> bool | None:
    """Returns whether a line's database field matches the login, or None if that is unknown."""
    if login.database is None:
        # Physical replication does not match `all`. It matches only the word `replication`, which an `@file` may contain.
        if "replication" in pg_syntax.hba_names(field):
            return True
        return None if "@" in field else False
    keywords = {
        "all": True,
        "replication": False,
        "sameuser": login.database == login.role,
        "samerole": None,
        "samegroup": None,
    }
    return _matches_name(field, login.database, keywords)


def _matches_name(field: str, name: str, keywords: dict[str, bool | None]) -> bool | None:
    """Returns whether the comma-separated `field` matches the name, or None if that is unknown.

    `keywords` has the result for each word with a special meaning, such as `all`.
    """
    matches: list[bool | None] = []
    for item in pg_syntax.hba_names(field):
        if _GROUP_FILE_OR_PATTERN.match(item):
            matches.append(None)
        else:
            matches.append(keywords.get(item, item.strip('"') == name))
    if True in matches:
        return True
    return None if None in matches else False


def _matches_address(field: str, address: str) -> bool | None:
    network = _parse_network(field)
    client = _parse_network(address)
    if field == "all":
        return True
    if network is None or client is None:
        return None
    return client.network_address in network


def _parse_network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    try:
        return ipaddress.ip_network(text, strict=False)
    except ValueError:
        return None
