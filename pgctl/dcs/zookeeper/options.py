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
    read = [addresses.split(host, _PORT) for host in addresses.split_connect_string(options.get("hosts"))[0]]
    if not read or None in read:
        raise ConfigError(
            "zookeeper.hosts is missing or wrong",
            hint="List servers: zookeeper: {hosts: [a:2181, b:2181]}. A path may follow the last one: b:2181/path.",
        )
    verify = parse_bool(options.get("verify", True)) is not False
    files = {name: str(options.get(name) or "") for name in ("cacert", "cert", "key", "key_password")}
    chosen = {
        "ca": files["cacert"],
        "certfile": files["cert"],
        "keyfile": files["key"] or files["cert"],  # one file may hold both; kazoo would silently omit the certificate
        "keyfile_password": files["key_password"],
        "default_acl": read_acls(_mapping(options, "set_acls")),
        "auth_data": [(str(scheme), str(text)) for scheme, text in _mapping(options, "auth_data").items()],
        "sasl_options": dict(_mapping(options, "sasl_options")),
    }
    return {
        "hosts": ",".join(addresses.join(*host) for host in read if host),
        "use_ssl": bool(parse_bool(options.get("use_ssl") or False)),
        "verify_certs": verify,
        "check_hostname": verify,
        **{name: value for name, value in chosen.items() if value},
    }


def chroot(options: Mapping[str, Any]) -> str:
    """The path below which everything is kept, as `/postgres`; mostly empty."""
    return addresses.split_connect_string(options.get("hosts"))[1]


def read_acls(wanted: Mapping[str, Any]) -> list[ACL]:
    """The ACL of the nodes that we create. A principal without a scheme is a certificate's (x509)."""
    read = []
    for principal, rights in wanted.items():
        names = [str(right).lower() for right in (rights if isinstance(rights, list) else [rights])]
        if wrong := [name for name in names if name not in _RIGHTS]:
            raise ConfigError(
                f"zookeeper.set_acls: {wrong[0]} is not a permission", hint=f"Use some of {', '.join(_RIGHTS)}."
            )
        scheme, separator, credential = str(principal).partition(":")
        scheme, credential = (scheme, credential) if separator else ("x509", scheme)
        read.append(make_acl(scheme, credential, **dict.fromkeys(names, True)))
    return read


def _mapping(options: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    value = options.get(name) or {}
    if not isinstance(value, Mapping):
        raise ConfigError(f"zookeeper.{name} is not a mapping")
    return value
