"""Connection strings with which an application's driver finds the primary again after a failover. Pure.

A host that loses its power closes no connection and refuses none, so each driver needs timeouts, in its own words.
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
    pooled: bool = False
    tls: bool = False
    ca_file: str = ""
    database: str = ""
    username: str = ""
    password: str = ""
    short_timeouts: bool = False
    """Gives a silent host up as soon as fast failover has replaced it, at the price of some healthy sessions."""

    @property
    def connect_timeout(self) -> int:
        """Seconds. Short if there is another place to try; a single proxy holds the client until there is a primary."""
        return 10 if self.proxied and len(self.endpoints) == 1 else 1 if self.short_timeouts else 3

    @property
    def answer_timeout(self) -> int:
        """Seconds, for drivers whose strings cannot set keepalives: only this limit ends their wait for a lost host."""
        return 2 if self.short_timeouts else 30

    @property
    def silence_timeout(self) -> int:
        """Seconds after which the kernel gives up a host that acknowledges nothing, also while it connects."""
        return 1 if self.short_timeouts else 5

    @property
    def has_ipv6(self) -> bool:
        return any(":" in host for host, _ in self.endpoints)

    @property
    def sslmode(self) -> str:
        return "verify-full" if self.ca_file else "require" if self.tls else ""


def _libpq(to: Destination) -> str:
    return _uri(to, _libpq_options(to))


def _libpq_options(to: Destination) -> dict[str, object]:
    """libpq takes no connect_timeout below 2, but tcp_user_timeout also ends the attempt to connect."""
    timeouts = {
        "connect_timeout": max(2, to.connect_timeout),
        "tcp_user_timeout": to.silence_timeout * 1000,
        "keepalives_idle": 1 if to.short_timeouts else 2,
        "keepalives_interval": 1,
        "keepalives_count": 3,
    }
    return _given(_as_libpq(to) | timeouts)


def _host_lists(to: Destination) -> dict[str, object]:
    """Returns libpq's `host` and `port`. Frameworks refuse a URL with several hosts, but pass these two on unread."""
    return {"host": ",".join(host for host, _ in to.endpoints), "port": ",".join(str(port) for _, port in to.endpoints)}


def _django(to: Destination) -> str:
    """Returns the lines for settings.py. Django's cursors outlive their transaction, which the pooler does not allow."""
    lists = _host_lists(to)
    settings = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": to.database,
        "USER": to.username,
        "PASSWORD": to.password,
        "HOST": lists["host"],
        "PORT": lists["port"],
        "DISABLE_SERVER_SIDE_CURSORS": to.pooled,
    }
    lines = [f"        {name!r}: {value!r}," for name, value in _given(settings).items()]
    options = [f"            {name!r}: {value!r}," for name, value in _libpq_options(to).items()]
    return "\n".join(
        ("DATABASES = {", "    'default': {", *lines, "        'OPTIONS': {", *options, "        },", "    }", "}")
    )


def _sqlalchemy(to: Destination) -> str:
    """Only SQLAlchemy 2.1 decodes the name in a URL's path, so a name that needs encoding goes into the query."""
    options = _libpq_options(to)
    if quote(to.database, safe="") != to.database:
        options = {"dbname": to.database} | options
        to = to._replace(database="")
    if len(to.endpoints) > 1:
        options = _host_lists(to) | options
        to = to._replace(endpoints=())
    return _uri(to, options)


def _rails(to: Destination) -> str:
    """Returns the lines for config/database.yml.

    Before version 1.6 the gem pg has one connect_timeout for all hosts, so that must outlast the silent ones.
    """
    login = {"adapter": "postgresql", "database": to.database, "username": to.username, "password": to.password}
    settings = _given(login) | _host_lists(to) | _libpq_options(to)
    settings["connect_timeout"] = max(2, to.connect_timeout) + to.silence_timeout * (len(to.endpoints) - 1)
    if to.pooled:
        settings["prepared_statements"] = False
    # Rails runs the file through ERB before it reads it as YAML, so "<%" must not appear in it.
    values = {name: json.dumps(value, ensure_ascii=False).replace("<", "\\u003c") for name, value in settings.items()}
    return "\n".join(("production:", *(f"  {name}: {value}" for name, value in values.items())))


def _pdo(to: Destination) -> str:
    """PDO turns every semicolon into a blank, and hands the text to libpq with a connect_timeout of its own."""
    login = {"dbname": to.database, "user": to.username, "password": to.password}
    options = _host_lists(to) | _given(login) | _libpq_options(to)
    del options["connect_timeout"]
    for name, value in options.items():
        if ";" in str(value):
            raise UsageError(
                f"PDO cannot take a semicolon in {name}",
                hint="Leave that option out, and give the value to libpq by its variable, such as PGDATABASE.",
            )
    return "pgsql:" + ";".join(f"{name}={_libpq_value(str(value))}" for name, value in options.items())


def _libpq_value(text: str) -> str:
    return "'" + re.sub(r"['\\]", r"\\\g<0>", text) + "'" if re.search(r"[\s'\\]", text) else text


def _asyncpg(to: Destination) -> str:
    """asyncpg would send libpq's timeouts and keepalive options to the server as settings."""
    return _uri(to, _as_libpq(to) | {"connect_timeout": None})


def _pgx(to: Destination) -> str:
    """pgx would send libpq's keepalive options to the server. Go's own keepalives are on."""
    return _uri(to, _as_libpq(to) | {"default_query_exec_mode": "exec" if to.pooled else ""})


def _as_libpq(to: Destination) -> dict[str, object]:
    return {
        "target_session_attrs": {"primary": "read-write", "standby": "prefer-standby"}.get(to.role),
        "sslmode": to.sslmode,
        "sslrootcert": to.ca_file,
        "connect_timeout": to.connect_timeout,
    }


def _node(to: Destination) -> str:
    """For node-postgres `require` means verify-full."""
    if len(to.endpoints) > 1 or to.role:
        raise UsageError(
            "node-postgres takes only one host, and this cluster has no single address",
            hint="`pgctl setup --virtual-address ADDRESS` gives it one. With --proxy, name your load balancer by --host.",
        )
    sslmode = "no-verify" if to.sslmode == "require" else to.sslmode
    host = to.endpoints[0][0] if to.has_ipv6 else ""  # some versions keep the brackets of a URL's host
    return _uri(to, {"host": host, "sslmode": sslmode, "sslrootcert": to.ca_file, "query_timeout": to.answer_timeout * 1000})


def _jdbc(to: Destination) -> str:
    """pgJDBC looks for an IPv6 address, with its brackets, among a certificate's names. So it can verify only the CA."""
    options = {
        "user": to.username,
        "password": to.password,
        "targetServerType": {"primary": "primary", "standby": "preferSecondary"}.get(to.role),
        "hostRecheckSeconds": 1 if len(to.endpoints) > 1 else "",
        "sslmode": "verify-ca" if to.ca_file and to.has_ipv6 else to.sslmode,
        "sslrootcert": to.ca_file,
        "connectTimeout": to.connect_timeout,
        "socketTimeout": to.answer_timeout,
        "tcpKeepAlive": "true",
        "prepareThreshold": "0" if to.pooled else "",
    }
    return "jdbc:" + _uri(to._replace(username="", password=""), options)


def _npgsql(to: Destination) -> str:
    """Npgsql refuses a choice by role among one host."""
    several = len(to.endpoints) > 1
    options = {
        "Host": _places(to),
        "Database": to.database,
        "Username": to.username,
        "Password": to.password,
        "Target Session Attributes": several and {"primary": "primary", "standby": "prefer-standby"}.get(to.role),
        "Host Recheck Seconds": several and 1,
        "SSL Mode": {"require": "Require", "verify-full": "VerifyFull"}.get(to.sslmode),
        "Root Certificate": to.ca_file,
        "Timeout": to.connect_timeout,
        "Command Timeout": to.short_timeouts and to.answer_timeout,
        "Cancellation Timeout": to.short_timeouts and -1,  # a lost host answers no request to cancel either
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
    query = urlencode(_given(options), safe="/,", quote_via=quote)
    return f"postgresql://{login and login + '@'}{_places(to)}/{quote(to.database, safe='')}{query and '?' + query}"


def _given(options: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in options.items() if value}


def _places(to: Destination) -> str:
    return ",".join(addresses.join(quote(host, safe=":"), port) for host, port in to.endpoints)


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
"""Each raises UsageError if the driver cannot reach the destination."""

_BESIDE = {
    "node": "Beside the string set connectionTimeoutMillis: 10000, keepAlive: true, keepAliveInitialDelayMillis: 2000.",
    "asyncpg": "Beside the string set command_timeout: only that ends the wait for a lost host.",
}
_ASYNCPG_HOSTS = (
    "asyncpg has one timeout for all hosts, so it may never get past one that is lost. "
    "`pgctl setup --virtual-address ADDRESS` gives the cluster a single address."
)
_SHORT_COSTS = {
    **dict.fromkeys(
        ("libpq", "psycopg", "django", "sqlalchemy", "rails", "pdo"),
        "tcp_user_timeout=1000 also ends a session whose server takes no data for 1 s, as when a COPY waits for a lock. "
        "Use the usual string for bulk loads and restores.",
    ),
    "pgx": "connect_timeout=1 also fails a login that takes longer. No option of pgx ends a statement to a lost host "
    "that soon: give each a context with a deadline.",
    "npgsql": "Command Timeout=2 ends the wait for a lost host, but also a longer statement.",
}


def remarks(driver: str, to: Destination) -> Iterator[str]:
    """What a string cannot say, or what its user has to weigh."""
    limit = {"jdbc": f"socketTimeout={to.answer_timeout}", "node": f"query_timeout={to.answer_timeout}000"}.get(driver)
    if limit:
        yield f"{limit} ends the wait for a lost host, but also a longer statement."
    if driver in _BESIDE:
        yield _BESIDE[driver]
    if driver == "asyncpg" and len(to.endpoints) > 1:
        yield _ASYNCPG_HOSTS
    if to.short_timeouts and driver in _SHORT_COSTS:
        yield _SHORT_COSTS[driver]
    if to.short_timeouts:
        yield "A network that stalls for a second or two then ends sessions too, so the application must reconnect."
