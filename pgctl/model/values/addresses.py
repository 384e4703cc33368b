"""Addresses of members: `postgres://HOST:PORT/DB`, and host:port pairs with IPv6 brackets. Resolves no name."""

import re
from collections.abc import Sequence
from urllib.parse import urlsplit

_ADDRESS = re.compile(r"(?:\[([^\[\]\s]+)\]|([^:,\s/?#@\[\]]+))(?::([0-9]{1,5}))?\Z")
"""`[::1]:5432` or `db1:5432`, with or without the port. The groups are the host in brackets, the plain host and the port."""
_PORT = r"[1-9][0-9]{3,4}\Z"
"""A number of four or five digits."""
_LOOPBACK = ("*", "localhost", "0.0.0.0", "127.0.0.1", "::", "::1")
"""Listen addresses that include the loopback interface."""
_IPV6 = re.compile(r"[0-9A-Fa-f.]*:[0-9A-Fa-f.:]*:[0-9A-Fa-f.:]*(%\w+)?\Z")
"""An IPv6 address without brackets, such as `fe80::1%eth0`."""


def split(address: str, port: int) -> tuple[str, int] | None:
    """Splits `host:port`, `[::1]:port`, `host` or a bare IPv6 address into host and port. `port` is the default.

    `::1:5432` is read as an address and a port: the last group has four digits or more, and the rest is a whole address.
    """
    address = address.strip()
    if _IPV6.match(address):
        host, _, last_group = address.rpartition(":")
        has_all_groups = host.count(":") == 7 or "::" in host  # eight groups, or `::` for the missing ones
        ends_in_port = re.match(_PORT, last_group) and _IPV6.match(host) and has_all_groups
        return (host, int(last_group)) if ends_in_port else (address, port)
    match = _ADDRESS.match(address)
    if match is None:
        return None
    bracketed_host, plain_host, port_text = match.groups()
    number = int(port_text) if port_text else port
    return (bracketed_host or plain_host, number) if 0 < number < 65536 else None


def split_connect_string(hosts: object) -> tuple[list[str], str]:
    """Splits ZooKeeper's `a:2181,b:2181/path`, or a list of the same, into the servers and their optional path."""
    if isinstance(hosts, list):
        hosts = ",".join(map(str, hosts))
    text = hosts if isinstance(hosts, str) else ""
    listed, _, path = text.partition("/")
    if "," in path:  # only the last server may be followed by a path
        return [], ""
    servers = [server.strip() for server in listed.rstrip(", ").split(",")] if listed.strip() else []
    names = [name for name in path.strip().split("/") if name]
    return servers, "".join(f"/{name}" for name in names)


def join(host: str, port: int | str) -> str:
    """Returns `host:port`, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host and not host.startswith("[") else f"{host}:{port}"


def host_port(conn_url: str) -> tuple[str, int] | None:
    """Returns the host, without brackets, and the port of `conn_url`; None unless it names exactly one host."""
    try:
        netloc = urlsplit(conn_url).netloc
    except ValueError:
        return None
    return split(netloc.rpartition("@")[2], 5432) if netloc else None


def local_host_name(listen_hosts: Sequence[str]) -> str:
    """Returns the host name by which a local program reaches a server that listens on these addresses."""
    return "localhost" if not listen_hosts or any(host in _LOOPBACK for host in listen_hosts) else listen_hosts[0]


def postgres_url(host: str, port: int, database: str = "postgres") -> str:
    """Returns `postgres://HOST:PORT/DB`, without credentials."""
    return f"postgres://{join(host, port)}/{database}"
