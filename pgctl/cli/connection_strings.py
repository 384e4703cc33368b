"""Builds connection strings with which an application's driver finds the primary again after a failover. It does no I/O.

A host that loses its power closes no connection and refuses none. So each driver needs timeouts, and each has its own
options for them. `DRIVERS` has the function that builds the string for each driver.

Sources: the manuals of libpq 15, pgJDBC 42, Npgsql 8, pgx 5, node-postgres 8, Django 5, SQLAlchemy 2, Rails 6, PHP 8 and
asyncpg 0.30.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple
from urllib.parse import quote, urlencode

from pgctl.model.values import addresses
from pgctl.primitives.errors import UsageError


class Destination(NamedTuple):
    """This is where and how an application connects."""

    endpoints: tuple[tuple[str, int], ...]
    """The host and port of each server or proxy, in the order in which the driver tries them."""
    role: str = ""
    """The role by which the driver picks one of several endpoints, `primary` or `standby`; empty if any will do."""
    proxied: bool = False
    """Whether the endpoints are proxies, and not the servers themselves."""
    pooled: bool = False
    """Whether the endpoints lead to the transaction pooler."""
    tls: bool = False
    ca_file: str = ""
    database: str = ""
    username: str = ""
    password: str = ""
    short_timeouts: bool = False
    """Whether the timeouts are a second or two, to match fast failover. They then end some healthy sessions too."""

    @property
    def connect_timeout(self) -> int:
        """The seconds that a login may take. The limit is short, so that the driver soon tries the next endpoint."""
        if self.proxied and len(self.endpoints) == 1:
            return 10  # a single proxy holds the client until there is a primary
        return 1 if self.short_timeouts else 3

    @property
    def statement_timeout_s(self) -> int:
        """The seconds that a statement may take. With some drivers, only this limit ends the wait for a lost host."""
        return 2 if self.short_timeouts else 30

    @property
    def tcp_user_timeout_s(self) -> int:
        """The seconds after which the kernel gives up on a host that acknowledges no packet, also during a connect."""
        return 1 if self.short_timeouts else 5

    @property
    def has_ipv6(self) -> bool:
        return any(":" in host for host, _ in self.endpoints)

    @property
    def sslmode(self) -> str:
        if self.ca_file:
            return "verify-full"
        return "require" if self.tls else ""


def _libpq(destination: Destination) -> str:
    return _uri(destination, _libpq_options(destination))


def _libpq_options(destination: Destination) -> dict[str, object]:
    """Returns all options for libpq.

    libpq takes no connect_timeout below 2 s. A login to a lost host can still end sooner, by tcp_user_timeout.
    """
    timeouts = {
        "connect_timeout": max(2, destination.connect_timeout),
        "tcp_user_timeout": destination.tcp_user_timeout_s * 1000,
        "keepalives_idle": 1 if destination.short_timeouts else 2,
        "keepalives_interval": 1,
        "keepalives_count": 3,
    }
    return _without_empty(_basic_libpq_options(destination) | timeouts)


def _host_and_port_lists(destination: Destination) -> dict[str, object]:
    """Returns libpq's `host` and `port`.

    Frameworks refuse a URL with several hosts, but pass these two comma-separated lists to libpq unchanged.
    """
    return {
        "host": ",".join(host for host, _ in destination.endpoints),
        "port": ",".join(str(port) for _, port in destination.endpoints),
    }


def _django(destination: Destination) -> str:
    """Returns the lines for settings.py. Django's cursors outlive their transaction, which the pooler does not allow."""
    host_lists = _host_and_port_lists(destination)
    settings = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": destination.database,
        "USER": destination.username,
        "PASSWORD": destination.password,
        "HOST": host_lists["host"],
        "PORT": host_lists["port"],
        "DISABLE_SERVER_SIDE_CURSORS": destination.pooled,
    }
    setting_lines = [f"        {name!r}: {value!r}," for name, value in _without_empty(settings).items()]
    option_lines = [f"            {name!r}: {value!r}," for name, value in _libpq_options(destination).items()]
    lines = (
        "DATABASES = {",
        "    'default': {",
        *setting_lines,
        "        'OPTIONS': {",
        *option_lines,
        "        },",
        "    }",
        "}",
    )
    return "\n".join(lines)


def _sqlalchemy(destination: Destination) -> str:
    """Returns the URL. A database name that needs encoding goes into the query, as only SQLAlchemy 2.1 decodes the path."""
    options = _libpq_options(destination)
    database_needs_encoding = quote(destination.database, safe="") != destination.database
    if database_needs_encoding:
        options = {"dbname": destination.database} | options
        destination = destination._replace(database="")
    # SQLAlchemy refuses several hosts before the path, so they go into the query too.
    if len(destination.endpoints) > 1:
        options = _host_and_port_lists(destination) | options
        destination = destination._replace(endpoints=())
    return _uri(destination, options)


def _rails(destination: Destination) -> str:
    """Returns the lines for config/database.yml.

    Before version 1.6 the gem pg has one connect_timeout for all hosts, so that timeout includes the wait for lost hosts.
    """
    login = {
        "adapter": "postgresql",
        "database": destination.database,
        "username": destination.username,
        "password": destination.password,
    }
    settings = _without_empty(login) | _host_and_port_lists(destination) | _libpq_options(destination)
    wait_for_lost_hosts = destination.tcp_user_timeout_s * (len(destination.endpoints) - 1)
    settings["connect_timeout"] = max(2, destination.connect_timeout) + wait_for_lost_hosts
    if destination.pooled:
        settings["prepared_statements"] = False
    # Rails runs the file through ERB before it reads it as YAML, so "<%" must not appear in it.
    values = {name: json.dumps(value, ensure_ascii=False).replace("<", "\\u003c") for name, value in settings.items()}
    return "\n".join(("production:", *(f"  {name}: {value}" for name, value in values.items())))


def _pdo(destination: Destination) -> str:
    """Returns the DSN for PHP. Raises UsageError for a value with a semicolon, which PDO would turn into a blank."""
    login = {"dbname": destination.database, "user": destination.username, "password": destination.password}
    options = _host_and_port_lists(destination) | _without_empty(login) | _libpq_options(destination)
    # PDO adds a connect_timeout of its own, which would override this one.
    del options["connect_timeout"]
    for name, value in options.items():
        if ";" in str(value):
            raise UsageError(
                f"PDO cannot take a semicolon in {name}",
                hint="Leave that option out, and give the value to libpq by its variable, such as PGDATABASE.",
            )
    return "pgsql:" + ";".join(f"{name}={_quote_for_libpq(str(value))}" for name, value in options.items())


def _quote_for_libpq(text: str) -> str:
    """Puts a value in single quotes if it has white space, a quote or a backslash, and escapes the last two."""
    if not re.search(r"[\s'\\]", text):
        return text
    escaped = text.replace("\\", "\\\\").replace("'", "\\'")
    return f"'{escaped}'"


def _asyncpg(destination: Destination) -> str:
    """Returns a URL without libpq's timeouts and keepalive options, which asyncpg would send to the server as settings."""
    options = _basic_libpq_options(destination)
    del options["connect_timeout"]
    return _uri(destination, options)


def _pgx(destination: Destination) -> str:
    """Returns a URL without libpq's keepalive options, which pgx would send to the server. Go's own keepalives are on."""
    # By default pgx keeps prepared statements, which do not survive a transaction pooler.
    exec_mode = "exec" if destination.pooled else ""
    return _uri(destination, _basic_libpq_options(destination) | {"default_query_exec_mode": exec_mode})


def _basic_libpq_options(destination: Destination) -> dict[str, object]:
    """Returns the options of libpq for the role, TLS and the login's timeout. Some other drivers take them too."""
    return {
        "target_session_attrs": {"primary": "read-write", "standby": "prefer-standby"}.get(destination.role),
        "sslmode": destination.sslmode,
        "sslrootcert": destination.ca_file,
        "connect_timeout": destination.connect_timeout,
    }


def _node(destination: Destination) -> str:
    """Returns the URL for node-postgres. Its `require` means verify-full, so libpq's `require` is written `no-verify`."""
    if len(destination.endpoints) > 1 or destination.role:
        raise UsageError(
            "node-postgres takes only one host, and this cluster has no single address",
            hint="`pgctl setup --virtual-address ADDRESS` gives it one. With --proxy, name your load balancer by --host.",
        )
    sslmode = "no-verify" if destination.sslmode == "require" else destination.sslmode
    # Some versions take the brackets around an IPv6 address for a part of it. So the address is repeated as an option.
    ipv6_host = ""
    if destination.has_ipv6:
        ipv6_host, _port = destination.endpoints[0]
    return _uri(
        destination,
        {
            "host": ipv6_host,
            "sslmode": sslmode,
            "sslrootcert": destination.ca_file,
            "query_timeout": destination.statement_timeout_s * 1000,
        },
    )


def _jdbc(destination: Destination) -> str:
    """Returns the URL for pgJDBC.

    pgJDBC compares an IPv6 address with a certificate's names without removing its brackets, which never matches. So with
    IPv6 it can verify only the CA.
    """
    options = {
        "user": destination.username,
        "password": destination.password,
        "targetServerType": {"primary": "primary", "standby": "preferSecondary"}.get(destination.role),
        "hostRecheckSeconds": 1 if len(destination.endpoints) > 1 else "",
        "sslmode": "verify-ca" if destination.ca_file and destination.has_ipv6 else destination.sslmode,
        "sslrootcert": destination.ca_file,
        "connectTimeout": destination.connect_timeout,
        "socketTimeout": destination.statement_timeout_s,
        "tcpKeepAlive": "true",
        "prepareThreshold": "0" if destination.pooled else "",
    }
    # The login is among the options, so it is left out of the URL's `user:password@`.
    return "jdbc:" + _uri(destination._replace(username="", password=""), options)


def _npgsql(destination: Destination) -> str:
    """Returns the string for .NET. It names a role only if there are several hosts, because Npgsql refuses that for one."""
    has_several_hosts = len(destination.endpoints) > 1
    session_attributes = {"primary": "primary", "standby": "prefer-standby"}.get(destination.role)
    options = {
        "Host": _endpoint_list(destination),
        "Database": destination.database,
        "Username": destination.username,
        "Password": destination.password,
        "Target Session Attributes": session_attributes if has_several_hosts else None,
        "Host Recheck Seconds": 1 if has_several_hosts else None,
        "SSL Mode": {"require": "Require", "verify-full": "VerifyFull"}.get(destination.sslmode),
        "Root Certificate": destination.ca_file,
        "Timeout": destination.connect_timeout,
        "Command Timeout": destination.statement_timeout_s if destination.short_timeouts else None,
        "Cancellation Timeout": -1 if destination.short_timeouts else None,  # a lost host answers no cancel request either
        "Tcp Keepalive": "true",
        "Tcp Keepalive Time": 2,
        "Tcp Keepalive Interval": 1,
        "No Reset On Close": "true" if destination.pooled else "",
    }
    return ";".join(f"{name}={_quote_for_dotnet(str(value))}" for name, value in options.items() if value)


def _quote_for_dotnet(text: str) -> str:
    needs_quotes = any(character in text for character in "\"';= ")
    return '"' + text.replace('"', '""') + '"' if needs_quotes else text


def _uri(destination: Destination, options: Mapping[str, object]) -> str:
    """Returns `postgresql://user:password@host:port,host:port/database?options`. Empty options are left out."""
    login = ":".join(quote(part, safe="") for part in (destination.username, destination.password) if part)
    query = urlencode(_without_empty(options), safe="/,", quote_via=quote)
    login_prefix = f"{login}@" if login else ""
    query_suffix = f"?{query}" if query else ""
    return f"postgresql://{login_prefix}{_endpoint_list(destination)}/{quote(destination.database, safe='')}{query_suffix}"


def _without_empty(options: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in options.items() if value}


def _endpoint_list(destination: Destination) -> str:
    return ",".join(addresses.join(quote(host, safe=":"), port) for host, port in destination.endpoints)


DRIVERS: Mapping[str, Callable[[Destination], str]] = {
    "libpq": _libpq,
    "jdbc": _jdbc,
    "npgsql": _npgsql,
    "pgx": _pgx,
    "node": _node,
    "psycopg": _libpq,
    "django": _django,
    "sqlalchemy": _sqlalchemy,
    "rails": _rails,
    "pdo": _pdo,
    "asyncpg": _asyncpg,
}
"""Each function builds its driver's string, or raises UsageError if the driver cannot reach the destination."""

_ADVICE_ON_FURTHER_OPTIONS = {
    "node": "Beside the string set connectionTimeoutMillis: 10000, keepAlive: true, keepAliveInitialDelayMillis: 2000.",
    "asyncpg": "Beside the string set command_timeout: only that ends the wait for a lost host.",
}
_ASYNCPG_WITH_SEVERAL_HOSTS = (
    "asyncpg has one timeout for all hosts, so it may never get past one that is lost. "
    "`pgctl setup --virtual-address ADDRESS` gives the cluster a single address."
)
_COSTS_OF_SHORT_TIMEOUTS = {
    **dict.fromkeys(
        ("libpq", "psycopg", "django", "sqlalchemy", "rails", "pdo"),
        "tcp_user_timeout=1000 also ends a session whose server takes no data for 1 s, as when a COPY waits for a lock. "
        "Use the usual string for bulk loads and restores.",
    ),
    "pgx": "connect_timeout=1 also fails a login that takes longer. No option of pgx ends a statement to a lost host "
    "that soon: give each a context with a deadline.",
    "npgsql": "Command Timeout=2 ends the wait for a lost host, but also a longer statement.",
}


def remarks(driver: str, destination: Destination) -> Iterator[str]:
    """Yields advice for the user of a driver's string: the options that it cannot hold, and what its timeouts cost."""
    timeout_s = destination.statement_timeout_s
    timeout_options = {"jdbc": f"socketTimeout={timeout_s}", "node": f"query_timeout={timeout_s}000"}
    if driver in timeout_options:
        yield f"{timeout_options[driver]} ends the wait for a lost host, but also a longer statement."
    if driver in _ADVICE_ON_FURTHER_OPTIONS:
        yield _ADVICE_ON_FURTHER_OPTIONS[driver]
    if driver == "asyncpg" and len(destination.endpoints) > 1:
        yield _ASYNCPG_WITH_SEVERAL_HOSTS
    if destination.short_timeouts and driver in _COSTS_OF_SHORT_TIMEOUTS:
        yield _COSTS_OF_SHORT_TIMEOUTS[driver]
    if destination.short_timeouts:
        yield "A network that stalls for a second or two then ends sessions too, so the application must reconnect."
