"""The sections `etcd` and `etcd3`, which have the same options: where etcd is and how to log in. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import SplitResult, unquote, urlsplit

from pgctl.model.values import addresses, json_values
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.net import Tls
from pgctl.primitives.units import Seconds

LEARN_EVERY = Seconds(60.0)
"""How long a list of etcd's members is used. Replacing all of them takes longer."""
_PORT = 2379


@dataclass(frozen=True, slots=True)
class EtcdOptions:
    """Where etcd is and how to log in. Without `urls` it is found by DNS.

    `learn_members` asks etcd for its other members. It is off if `urls` are proxies. `prefer_local` asks the member on
    this host first, whenever that works.
    """

    urls: tuple[str, ...]
    learn_members: bool = False
    username: str = ""
    password: str = field(default="", repr=False)
    tls: Tls | None = None
    prefer_local: bool = False
    uses_proxies: bool = False


def read_options(section: str, options: Mapping[str, object], *, is_agent: bool = False) -> EtcdOptions:
    """The section of that name as configured. Raises ConfigError.

    An `is_agent` outlives members of etcd. A command does not, so it learns more of them only if it knows but one.
    """
    by_dns = srv_domain(options)[0] != ""
    configured = next(
        (options[name] for name in ("proxy", "hosts", "host", "url") if options.get(name) and not by_dns), None
    )
    scheme = str(options.get("protocol") or "http")
    port = str(options.get("port") or _PORT)
    try:
        parts = [urlsplit(each if "://" in each else f"{scheme}://{each}") for each in json_values.listed(configured)]
        urls = tuple(f"{url.scheme}://{addresses.join(_host(url), url.port or int(port))}" for url in parts)
    except ValueError as error:
        raise ConfigError(f"{section}: {error}", hint="Write endpoints as host:port or http://host:port.") from error
    if not urls and not by_dns:
        raise ConfigError(
            f"{section}.hosts is missing", hint=f"List etcd's client addresses: {section}: {{hosts: [a:2379]}}."
        )
    uses_proxies = bool(options.get("proxy") or options.get("use_proxies"))
    learns = bool(urls) and (is_agent or len(urls) == 1) and not uses_proxies
    cacert, cert, key = (str(options.get(name) or "") for name in ("cacert", "cert", "key"))
    return EtcdOptions(
        urls,
        learns,
        str(options.get("username") or unquote(parts[0].username or "" if parts else "")),
        str(options.get("password") or unquote(parts[0].password or "" if parts else "")),
        Tls(cacert, cert, key) if by_dns or any(url.startswith("https:") for url in urls) else None,
        is_agent,
        uses_proxies,
    )


def srv_domain(options: Mapping[str, object]) -> tuple[str, str]:
    """The domain and service suffix of etcd's SRV records. An empty domain means that DNS is not used."""
    domain = next((options[name] for name in ("srv", "discovery_srv", "srv_domain") if options.get(name)), "")
    return ("", "") if options.get("proxy") else (str(domain), str(options.get("srv_suffix") or ""))


def _host(url: SplitResult) -> str:
    if not url.hostname:
        raise ValueError("an endpoint has no host")
    return url.hostname
