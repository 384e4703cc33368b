"""The section `consul`: where the agent is and how to log in. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from pgctl.model.values import addresses, json_values
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.net import Tls
from pgctl.primitives.units import parse_bool

_PORT = 8500


@dataclass(frozen=True, slots=True)
class ConsulOptions:
    """This says where the Consul agent is, and how to log in to it."""

    url: str
    token: str = field(default="", repr=False)
    dc: str = ""
    """The datacenter; empty for the agent's own."""
    consistency: str = "default"
    """The consistency mode of watches. All other reads are `consistent`."""
    tls: Tls | None = None
    checks: tuple[str, ...] = ()
    """The health checks that the session depends on."""


def read_options(options: Mapping[str, object]) -> ConsulOptions:
    """Reads the section as Patroni 4.1 does. Raises ConfigError.

    `url` overrides the other address options, `port` overrides a port in `host`, and `cacert` turns verification on.
    """
    url = str(options.get("url") or "")
    address = url or str(options.get("host") or "127.0.0.1")
    scheme_option = None if url else options.get("scheme")
    port_option = None if url else options.get("port")
    scheme = scheme_option or "http"
    try:
        parts = urlsplit(address if "://" in address else f"{scheme}://{address}")
        if port_option:
            port = int(str(port_option))
        else:
            port = parts.port or _PORT
        host = parts.hostname or ""
    except ValueError as error:
        raise ConfigError(f"consul: {error}", hint="Write the agent's address as consul: {host: a:8500}.") from error
    if not host or parts.scheme not in ("http", "https"):
        raise ConfigError("consul.host is not the address of an agent", hint="Write its address as consul: {host: a:8500}.")
    consistency = str(options.get("consistency") or "default").lower()
    if consistency not in ("default", "consistent", "stale"):
        raise ConfigError(f'consul.consistency must be default, consistent or stale, not "{consistency}"')
    cacert, cert, key = (str(options.get(name) or "") for name in ("cacert", "cert", "key"))
    verify = bool(cacert) or parse_bool(options.get("verify", True)) is not False
    return ConsulOptions(
        url=f"{parts.scheme}://{addresses.join(host, port)}",
        token=str(options.get("token") or ""),
        dc=str(options.get("dc") or ""),
        consistency=consistency,
        tls=Tls(cacert, cert, key, verify=verify) if parts.scheme == "https" else None,
        checks=json_values.listed(options.get("checks")),
    )
