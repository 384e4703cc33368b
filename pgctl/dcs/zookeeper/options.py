"""The section `zookeeper` as kazoo's arguments. Opens nothing. Source: kazoo.readthedocs.io."""

from collections.abc import Mapping
from typing import Any

from kazoo.security import ACL, make_acl

from pgctl.model.values import addresses
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.units import parse_bool

_PORT = 2181
_RIGHTS = ("read", "write", "create", "delete", "admin", "all")


def client_arguments(options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns kazoo's arguments, without the path at the end of `hosts` (see `chroot`). Raises ConfigError."""
    hosts, _ = addresses.split_connect_string(options.get("hosts"))
    servers = [addresses.split(host, _PORT) for host in hosts]
    if not servers or None in servers:
        raise ConfigError(
            "zookeeper.hosts is missing or wrong",
            hint="List servers: zookeeper: {hosts: [a:2181, b:2181]}. A path may follow the last one: b:2181/path.",
        )
    verify = parse_bool(options.get("verify", True)) is not False
    files = {name: str(options.get(name) or "") for name in ("cacert", "cert", "key", "key_password")}
    optional_arguments = {
        "ca": files["cacert"],
        "certfile": files["cert"],
        "keyfile": files["key"] or files["cert"],  # one file may hold both; kazoo would silently omit the certificate
        "keyfile_password": files["key_password"],
        "default_acl": read_acls(_mapping(options, "set_acls")),
        "auth_data": [(str(scheme), str(text)) for scheme, text in _mapping(options, "auth_data").items()],
        "sasl_options": dict(_mapping(options, "sasl_options")),
    }
    return {
        "hosts": ",".join(addresses.join(*host) for host in servers if host),
        "use_ssl": bool(parse_bool(options.get("use_ssl") or False)),
        "verify_certs": verify,
        "check_hostname": verify,
        **{name: value for name, value in optional_arguments.items() if value},
    }


def chroot(options: Mapping[str, Any]) -> str:
    """Returns the path at the end of `hosts`, such as `/postgres`, below which all nodes are kept. It is usually empty."""
    return addresses.split_connect_string(options.get("hosts"))[1]


def read_acls(rights_by_principal: Mapping[str, Any]) -> list[ACL]:
    """Returns the ACL of the nodes that we create. A principal without a scheme is a certificate's (x509)."""
    acls = []
    for principal, rights in rights_by_principal.items():
        names = [str(right).lower() for right in (rights if isinstance(rights, list) else [rights])]
        if unknown_names := [name for name in names if name not in _RIGHTS]:
            raise ConfigError(
                f"zookeeper.set_acls: {unknown_names[0]} is not a permission", hint=f"Use some of {', '.join(_RIGHTS)}."
            )
        with_scheme = str(principal) if ":" in str(principal) else f"x509:{principal}"
        scheme, _, credential = with_scheme.partition(":")
        acls.append(make_acl(scheme, credential, **dict.fromkeys(names, True)))
    return acls


def _mapping(options: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    value = options.get(name) or {}
    if not isinstance(value, Mapping):
        raise ConfigError(f"zookeeper.{name} is not a mapping")
    return value
