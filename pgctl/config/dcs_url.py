"""Parses the DCS URL of the command line into a `StoreSection`. Pure.

The forms are `[scheme://][user:password@][host[,host...]][:port][/namespace][?option=value&...]`, `sqlite:///path` and
`kubernetes://[namespace][?labels=name=value,...]`. Without a scheme the port decides. The default is etcd3, because etcd 3.6
no longer has the old API. Options are those of the section, such as `cacert` or `token`.
"""

from collections.abc import Mapping
from urllib.parse import parse_qs, unquote, urlsplit

from pgctl.config import table
from pgctl.config.sections import StoreSection
from pgctl.model.values import addresses
from pgctl.primitives.errors import ConfigError

PORTS = {"etcd3": 2379, "etcd": 2379, "consul": 8500, "zookeeper": 2181}
_KIND_BY_PORT = {2181: "zookeeper", 8500: "consul", 2379: "etcd3"}
_LOCATION_OPTIONS = table.ADDRESS_OPTIONS | {"port", "use_proxies", "srv_suffix"}
"""The options that say where a DCS is. The URL replaces them all."""
_INHERITED_SECTIONS = {"etcd": ("etcd", "etcd3"), "etcd3": ("etcd3", "etcd")}
"""The sections whose options a kind of DCS inherits, in order of preference."""


def section(url: str, document: Mapping[str, object]) -> StoreSection:
    """Returns the section for the DCS at `url`. Raises ConfigError.

    TLS files and credentials come from the document's section for that kind of DCS. The namespace is the URL's, or else the
    document's.
    """
    scheme, after_scheme = _split_scheme(url)
    scope = str(document.get("scope") or "")
    namespace = str(document.get("namespace") or "service")
    if scheme == "sqlite":
        return StoreSection("sqlite", {"path": _sqlite_path(after_scheme, url)}, namespace, scope)
    try:
        parts = urlsplit(f"//{after_scheme}")
        user = parts.username
        password = parts.password
    except ValueError as error:
        raise _invalid_url_error(url) from error
    if scheme == "kubernetes":
        return StoreSection(scheme, _kubernetes_options(parts.netloc, parts.query, document), namespace, scope)
    _, _, host_list = parts.netloc.rpartition("@")
    hosts = _parse_hosts(host_list, url)
    kind = _choose_kind(scheme, hosts)
    hosts_with_ports = [(host, port or PORTS[kind]) for host, port in hosts]
    options = _address_option(kind, hosts_with_ports)
    if user:
        options |= {"username": unquote(user), "password": unquote(password or "")}
    options |= {name: values[-1] for name, values in parse_qs(parts.query).items()}
    # A secret in the URL replaces the document's, whichever of them is given as a file.
    replaced = {name.removesuffix(table.FILE_SUFFIX) for name in options}
    inherited = _inherited_options(kind, document)
    kept = {name: value for name, value in inherited.items() if name.removesuffix(table.FILE_SUFFIX) not in replaced}
    options = kept | options
    path = parts.path.strip("/")
    if kind == "zookeeper":
        return StoreSection(kind, options, _zookeeper_namespace(path, namespace, document), scope)
    return StoreSection(kind, options, path or namespace, scope)


def _split_scheme(url: str) -> tuple[str, str]:
    """Returns the scheme in lower case, which is empty if the URL has none, and the remainder of the URL."""
    scheme, separator, after_scheme = url.partition("://")
    return (scheme.lower(), after_scheme) if separator else ("", url)


def _choose_kind(scheme: str, hosts: list[tuple[str, int | None]]) -> str:
    """Returns the kind of DCS that the scheme names, or else that of the first well-known port. Raises ConfigError."""
    if not scheme:
        return next((_KIND_BY_PORT[port] for _, port in hosts if port in _KIND_BY_PORT), "etcd3")
    if scheme not in PORTS:
        known_kinds = ", ".join((*PORTS, "sqlite", "kubernetes"))
        raise ConfigError(f'"{scheme}" is not a kind of DCS', hint=f"Use one of {known_kinds}.")
    return scheme


def _zookeeper_namespace(url_path: str, namespace: str, document: Mapping[str, object]) -> str:
    """Returns the namespace in ZooKeeper as a full path, including any chroot.

    If the URL's path is the chroot of the document's `zookeeper.hosts`, the namespace is appended. So a connect string that
    was copied from there finds the same cluster.
    """
    options = document.get("zookeeper")
    chroot = ""
    if isinstance(options, Mapping):
        _, chroot = addresses.split_connect_string(options.get("hosts"))
        chroot = chroot.strip("/")
    if chroot and url_path in ("", chroot):
        return f"{chroot}/{namespace}".strip("/")
    return url_path or namespace


def _invalid_url_error(url: str) -> ConfigError:
    """Returns an error that quotes the URL without its login and its options, which may hold a password or a token."""
    without_secrets = url.rpartition("@")[2].partition("?")[0]
    return ConfigError(f'"{without_secrets}" is not the address of a DCS', hint="Write it like etcd3://host:2379/namespace.")


def _sqlite_path(after_scheme: str, url: str) -> str:
    path = unquote(after_scheme.partition("?")[0])
    if not path.startswith("/") or path == "/":
        raise ConfigError(f'"{url}" names no file', hint="Write it like sqlite:///absolute/path.db.")
    return path


def _parse_hosts(netloc: str, url: str) -> list[tuple[str, int | None]]:
    """Returns the host and the port, if any, of each item in a list with commas. `:2379` alone means localhost."""
    hosts: list[tuple[str, int | None]] = []
    for item in netloc.split(","):
        is_port_only = item.startswith(":") and item.count(":") == 1
        address = f"localhost{item}" if not item or is_port_only else item
        parsed = addresses.split(address, 1)
        with_other_default = addresses.split(address, 2)
        if parsed is None or with_other_default is None:
            raise _invalid_url_error(url)
        host, port = parsed
        has_explicit_port = parsed == with_other_default  # the default port, 1 or 2, has made no difference
        hosts.append((host, port if has_explicit_port else None))
    return hosts


def _inherited_options(kind: str, document: Mapping[str, object]) -> dict[str, object]:
    """Returns the options of the document's section for this kind of DCS, without its addresses.

    An address such as `https://user:password@host` also implies TLS and a login. Those are kept, as options of their own.
    """
    for name in _INHERITED_SECTIONS.get(kind, (kind,)):
        options = document.get(name)
        if isinstance(options, Mapping):
            other_options = {key: value for key, value in options.items() if key not in _LOCATION_OPTIONS}
            return _options_in_urls(kind, options) | other_options
    return {}


def _options_in_urls(kind: str, options: Mapping[str, object]) -> dict[str, object]:
    """Returns the options that the section's URLs imply: TLS, user name and password."""
    urls: list[object] = []
    for name in ("url", "proxy", "hosts", "host"):
        value = options.get(name)
        urls += value if isinstance(value, list) else [value]

    implied_options: dict[str, object] = {}
    for url in urls:
        scheme, separator, after_scheme = str(url).partition("://")
        if separator and scheme == "https":
            implied_options["scheme" if kind == "consul" else "protocol"] = "https"
        login, at_sign, _ = after_scheme.partition("/")[0].rpartition("@")
        if at_sign and kind.startswith("etcd"):
            username, _, password = login.partition(":")
            implied_options |= {"username": unquote(username), "password": unquote(password)}
    return implied_options


def _address_option(kind: str, hosts: list[tuple[str, int]]) -> dict[str, object]:
    """Returns the option `host` or `hosts`, whichever this kind of DCS needs. Consul gets only the first address."""
    texts = [addresses.join(host, port) for host, port in hosts]
    needs_list = kind == "zookeeper" or (kind.startswith("etcd") and len(texts) > 1)
    return {"hosts": texts} if needs_list else {"host": texts[0]}


def _kubernetes_options(netloc: str, query: str, document: Mapping[str, object]) -> dict[str, object]:
    """Returns the document's section `kubernetes` with the URL applied. In place of a host, the URL has the namespace."""
    configured = document.get("kubernetes")
    options = dict(configured) if isinstance(configured, Mapping) else {}
    if netloc:
        options["namespace"] = netloc
    for name, values in parse_qs(query).items():
        if name == "labels":
            assignments = (item.partition("=") for item in values[-1].split(","))
            options[name] = {label: value for label, _, value in assignments}
        else:
            options[name] = values[-1]
    return options
