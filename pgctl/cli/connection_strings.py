"""Connection strings with which an application's driver finds the primary again after a failover. Pure.

A host that loses its power closes no connection and refuses none, so each driver needs timeouts, in its own words.
Sources: the manuals of libpq 15, pgJDBC 42, Npgsql 8, pgx 5 and node-postgres 8.
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple
from urllib.parse import quote, urlencode

from pgctl.model import addresses
from pgctl.primitives.errors import UsageError

_STATEMENT_WITHIN = 30
"""Seconds, for drivers whose strings cannot set keepalives: only a limit on each answer ends their wait for a lost host."""


class Destination(NamedTuple):
    places: tuple[tuple[str, int], ...]
    choose: str = ""
    """The role by which the driver picks one of several places, `primary` or `standby`; empty if any will do."""
    proxied: bool = False
    pooled: bool = False
    tls: bool = False
    ca_file: str = ""
    database: str = ""
    username: str = ""
    password: str = ""

    @property
    def connect_timeout(self) -> int:
        """Seconds. Short if there is another place to try; a single proxy holds the client until there is a primary."""
        return 10 if self.proxied and len(self.places) == 1 else 3

    @property
    def has_ipv6(self) -> bool:
        return any(":" in host for host, _ in self.places)

    @property
    def sslmode(self) -> str:
        return "verify-full" if self.ca_file else "require" if self.tls else ""


def _libpq(to: Destination) -> str:
    return _uri(
        to, _as_libpq(to) | {"tcp_user_timeout": 5000, "keepalives_idle": 2, "keepalives_interval": 1, "keepalives_count": 3}
    )


def _pgx(to: Destination) -> str:
    """pgx would send libpq's keepalive options to the server. Go's own keepalives are on."""
    return _uri(to, _as_libpq(to) | {"default_query_exec_mode": "exec" if to.pooled else ""})


def _as_libpq(to: Destination) -> dict[str, object]:
    return {
        "target_session_attrs": {"primary": "read-write", "standby": "prefer-standby"}.get(to.choose),
        "sslmode": to.sslmode,
        "sslrootcert": to.ca_file,
        "connect_timeout": to.connect_timeout,
    }


def _node(to: Destination) -> str:
    """For node-postgres `require` means verify-full."""
    if len(to.places) > 1 or to.choose:
        raise UsageError(
            "node-postgres takes only one host, and this cluster has no single address",
            hint="`pgctl setup --virtual-address ADDRESS` gives it one. With --proxy, name your load balancer by --host.",
        )
    sslmode = "no-verify" if to.sslmode == "require" else to.sslmode
    host = to.places[0][0] if to.has_ipv6 else ""  # some versions keep the brackets of a URL's host
    return _uri(to, {"host": host, "sslmode": sslmode, "sslrootcert": to.ca_file, "query_timeout": _STATEMENT_WITHIN * 1000})


def _jdbc(to: Destination) -> str:
    """pgJDBC looks for an IPv6 address, with its brackets, among a certificate's names. So it can verify only the CA."""
    options = {
        "user": to.username,
        "password": to.password,
        "targetServerType": {"primary": "primary", "standby": "preferSecondary"}.get(to.choose),
        "hostRecheckSeconds": 1 if len(to.places) > 1 else "",
        "sslmode": "verify-ca" if to.ca_file and to.has_ipv6 else to.sslmode,
        "sslrootcert": to.ca_file,
        "connectTimeout": to.connect_timeout,
        "socketTimeout": _STATEMENT_WITHIN,
        "tcpKeepAlive": "true",
        "prepareThreshold": "0" if to.pooled else "",
    }
    return "jdbc:" + _uri(to._replace(username="", password=""), options)


def _npgsql(to: Destination) -> str:
    """Npgsql refuses a choice by role among one host."""
    several = len(to.places) > 1
    options = {
        "Host": _places(to),
        "Database": to.database,
        "Username": to.username,
        "Password": to.password,
        "Target Session Attributes": several and {"primary": "primary", "standby": "prefer-standby"}.get(to.choose),
        "Host Recheck Seconds": several and 1,
        "SSL Mode": {"require": "Require", "verify-full": "VerifyFull"}.get(to.sslmode),
        "Root Certificate": to.ca_file,
        "Timeout": to.connect_timeout,
        "Tcp Keepalive": "true",
        "Tcp Keepalive Time": 2,
        "Tcp Keepalive Interval": 1,
        "No Reset On Close": "true" if to.pooled else "",
    }
    return ";".join(f"{name}={_dotnet_value(str(value))}" for name, value in options.items() if value)


def _dotnet_value(text: str) -> str:
    return '"' + text.replace('"', '""') + '"' if set(text) & set("\"';= ") else text


def _uri(to: Destination, options: Mapping[str, object]) -> str:
    login = ":".join(quote(each, safe="") for each in (to.username, to.password) if each)
    query = urlencode({name: value for name, value in options.items() if value}, safe="/", quote_via=quote)
    return f"postgresql://{login and login + '@'}{_places(to)}/{quote(to.database, safe='')}?{query}"


def _places(to: Destination) -> str:
    return ",".join(addresses.join(quote(host, safe=":"), port) for host, port in to.places)


DRIVERS: Mapping[str, Callable[[Destination], str]] = {
    "libpq": _libpq,
    "jdbc": _jdbc,
    "npgsql": _npgsql,
    "pgx": _pgx,
    "node": _node,
}
"""Each raises UsageError if the driver cannot reach the destination."""

REMARKS = {
    "jdbc": f"socketTimeout={_STATEMENT_WITHIN} ends the wait for a lost host, but also a longer statement.",
    "node": f"query_timeout={_STATEMENT_WITHIN}000 ends the wait for a lost host, but also a longer statement. "
    "Beside the string set connectionTimeoutMillis: 10000, keepAlive: true, keepAliveInitialDelayMillis: 2000.",
}
"""What a string cannot say, or what its user has to weigh."""
