"""Builds libpq connection strings and password file lines. Pure.

A string that is written to a file, put on a command line or shown never contains the password. Programs read it from a
password file. The *upstream* is the server from which a standby streams, or from which a program copies.

Source: PostgreSQL 15, 34.1.1 Connection Strings and 34.16 The Password File.
"""

import re
from collections.abc import Iterable, Mapping

from pgctl.config.sections import Credentials
from pgctl.model.server.server_config import Upstream
from pgctl.postgresql import version
from pgctl.postgresql.instance import Instance

_KEYWORD_ORDER = (
    "dbname", "user", "passfile", "password", "host", "port", "sslmode", "sslcompression", "sslcert", "sslkey",
    "sslpassword", "sslrootcert", "sslcrl", "sslcrldir", "application_name", "krbsrvname", "gssencmode",
    "channel_binding", "target_session_attrs", "sslnegotiation",
)  # fmt: skip
"""Patroni writes keywords in the same order, so equal settings give equal strings."""
_FIRST_MAJOR_OF_OPTION = {"sslcrldir": version.SSLCRLDIR, "sslnegotiation": version.SSLNEGOTIATION}
_SECRET_OPTIONS = frozenset({"password", "sslpassword"})
_NEXT_HOST_AFTER_S = 5
"""Seconds after which the next host of a list is tried. For a host without power the kernel would wait two minutes."""


def text(keywords: Mapping[str, object]) -> str:
    """Returns a connection string with the keywords in a fixed order, unknown ones last. Empty values are left out."""
    rank = {name: index for index, name in enumerate(_KEYWORD_ORDER)}
    names = [name for name, value in keywords.items() if value not in (None, "")]
    names.sort(key=lambda name: rank.get(name, len(rank)))
    return " ".join(f"{name}={quoted(str(keywords[name]))}" for name in names)


def quoted(value: str) -> str:
    """Quotes a value for libpq, if it needs quotes."""
    if value and not re.search(r"[\s'\\]", value):
        return value
    escaped = value.replace("\\", "\\\\").replace("'", "\\'")
    return f"'{escaped}'"


def known_options(credentials: Credentials, major: int) -> dict[str, str]:
    """Returns the role's libpq options, without those that `major` does not know."""
    return {
        name: value
        for name, value in credentials.options.items()
        if name not in _FIRST_MAJOR_OF_OPTION or major >= _FIRST_MAJOR_OF_OPTION[name]
    }


def primary_conninfo(instance: Instance, upstream: Upstream, major: int) -> str:
    """Returns the value of primary_conninfo for this upstream. The password is in the instance's password file."""
    role = instance.section.replication
    keywords: dict[str, object] = {"sslmode": "prefer", "gssencmode": "prefer", "channel_binding": "prefer"}
    if major >= version.SSLNEGOTIATION:
        keywords["sslnegotiation"] = "postgres"
    keywords |= known_options(role, major)
    keywords |= {
        "dbname": upstream.database,
        "user": role.username,
        "passfile": instance.pgpass if role.password else "",
        "host": upstream.host,
        "port": upstream.port,
        "application_name": instance.name,
        "krbsrvname": instance.options.krbsrvname,
    }
    if _has_several_hosts(upstream):
        # A WAL receiver ignores connect_timeout, but tcp_user_timeout also makes it go on to the next host.
        keywords["tcp_user_timeout"] = _NEXT_HOST_AFTER_S * 1000
    return text(keywords | target_session(upstream))


def target_session(upstream: Upstream) -> dict[str, str]:
    """Returns the keyword that makes libpq choose the primary, if the upstream is a remote cluster with several hosts.

    Source: PostgreSQL 15, 34.1.2, target_session_attrs.
    """
    return {"target_session_attrs": "read-write"} if _has_several_hosts(upstream) else {}


def _has_several_hosts(upstream: Upstream) -> bool:
    return upstream.remote and "," in upstream.host


_SERVICE = "pgctl"
"""The name of the one service in the file that `service_text` makes."""


def service_text(role: Credentials) -> str:
    """Returns the text of a libpq service file with the role's secret options. It is empty if the role has none."""
    secrets = [f"{name}={value}\n" for name, value in role.options.items() if name in _SECRET_OPTIONS]
    return "".join([f"[{_SERVICE}]\n", *secrets]) if secrets else ""


def upstream_keywords(upstream: Upstream, role: Credentials, krbsrvname: str, major: int) -> dict[str, str]:
    """Returns the keywords with which a program, such as pg_basebackup, connects to another server.

    They go on a command line, so they hold no secret. `operations.login` puts the secrets into files.
    """
    options = {name: value for name, value in known_options(role, major).items() if name not in _SECRET_OPTIONS}
    keywords: dict[str, object] = {**options, "user": role.username, "host": upstream.host}
    if service_text(role):
        keywords["service"] = _SERVICE
    keywords |= {"port": upstream.port, "krbsrvname": krbsrvname, **target_session(upstream)}
    if _has_several_hosts(upstream):
        keywords["connect_timeout"] = _NEXT_HOST_AFTER_S
    return {name: str(value) for name, value in keywords.items() if value not in (None, "")}


def passfile_text(hosts: Iterable[tuple[str, int]], role: Credentials) -> str:
    """Returns the text of a password file, with a line for each host and port. It is empty if the role has no password.

    libpq looks up a Unix socket as localhost.
    """
    if not role.password:
        return ""
    rows = []
    for host_list, port in hosts:
        for host in host_list.split(","):
            host_field = "localhost" if host.startswith("/") else host
            rows.append(":".join(map(_escaped, (host_field, str(port), "*", role.username or "*", role.password))))
    return "".join(f"{row}\n" for row in dict.fromkeys(rows))


def _escaped(value: str) -> str:
    """Escapes a field of a password file. A lone `*` is the wildcard, and stays."""
    return value if value == "*" else value.replace("\\", "\\\\").replace(":", "\\:")
