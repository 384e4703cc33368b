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
    """Parses the options of the section that is named `section`. Raises ConfigError.

    An agent runs for so long that members of etcd may be replaced, so it learns the other members. A command does that
    only if a single endpoint is configured.
    """
    domain, _ = srv_domain(options)
    uses_dns = domain != ""
    configured_hosts = None if uses_dns else _first_set(options, "proxy", "hosts", "host", "url")
    endpoints, urls = _parse_endpoints(section, configured_hosts, options)
    if not urls and not uses_dns:
        raise ConfigError(
            f"{section}.hosts is missing", hint=f"List etcd's client addresses: {section}: {{hosts: [a:2379]}}."
        )
    uses_proxies = bool(options.get("proxy") or options.get("use_proxies"))
    uses_tls = uses_dns or any(url.startswith("https:") for url in urls)
    needs_other_members = is_agent or len(urls) == 1
    cacert, cert, key = (str(options.get(name) or "") for name in ("cacert", "cert", "key"))
    first_endpoint = endpoints[0] if endpoints else urlsplit("")
    return EtcdOptions(
        urls=urls,
        learn_members=bool(urls) and needs_other_members and not uses_proxies,
        username=str(options.get("username") or unquote(first_endpoint.username or "")),
        password=str(options.get("password") or unquote(first_endpoint.password or "")),
        tls=Tls(cacert, cert, key) if uses_tls else None,
        prefer_local=is_agent,
        uses_proxies=uses_proxies,
    )


def _parse_endpoints(
    section: str, hosts: object, options: Mapping[str, object]
) -> tuple[list[SplitResult], tuple[str, ...]]:
    """Returns the endpoints as written, perhaps with credentials, and as URLs like `http://a:2379`. Raises ConfigError."""
    scheme = str(options.get("protocol") or "http")
    port = str(options.get("port") or _PORT)
    try:
        endpoints = [urlsplit(host if "://" in host else f"{scheme}://{host}") for host in json_values.listed(hosts)]
        urls = tuple(f"{url.scheme}://{addresses.join(_host(url), url.port or int(port))}" for url in endpoints)
    except ValueError as error:
        raise ConfigError(f"{section}: {error}", hint="Write endpoints as host:port or http://host:port.") from error
    return endpoints, urls


def srv_domain(options: Mapping[str, object]) -> tuple[str, str]:
    """Returns the domain and service suffix of etcd's SRV records. An empty domain means that DNS is not used."""
    if options.get("proxy"):
        return "", ""
    domain = _first_set(options, "srv", "discovery_srv", "srv_domain")
    return str(domain or ""), str(options.get("srv_suffix") or "")


def _first_set(options: Mapping[str, object], *names: str) -> object:
    """Returns the value of the first of these options that is set, or None."""
    return next((options[name] for name in names if options.get(name)), None)


def _host(url: SplitResult) -> str:
    if not url.hostname:
        raise ValueError("an endpoint has no host")
    return url.hostname
