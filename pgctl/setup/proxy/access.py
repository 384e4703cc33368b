"""Translates pg_hba.conf for PgBouncer, and adds the poolers to the cluster's settings. Pure.

PgBouncer's clients share server connections, so PostgreSQL cannot tell them apart. It knows all of them by `POOLER_SOURCE`,
and PgBouncer applies the rules in its place. PgBouncer understands only a part of pg_hba.conf, and ignores other lines. So
each line is translated into one that admits no more:

* PgBouncer always asks for the password. A line that asks for no more than that may be narrowed or left out, because a
  client that a later line admits instead has given the password too.
* Any other line, such as `reject`, `cert` or `ldap`, rejects. A field that PgBouncer cannot evaluate then matches everybody.
"""

import ipaddress
import re
from collections.abc import Iterator, Mapping, Sequence

from pgctl.model.settings.poolers import Pooler
from pgctl.model.settings.proxy_setting import POOLER_PORT, Proxy
from pgctl.model.values import json_values, merge, pg_syntax

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Interface = ipaddress.IPv4Interface | ipaddress.IPv6Interface

POOLER_SOURCE = "192.0.0.8"
"""The dummy address of RFC 7600. No host has it, so only HAProxy can connect from there."""
_HBA_SETTINGS = ("pg_hba_primary", "pg_hba")
"""The settings that can hold a primary's pg_hba.conf. The first one that is set counts."""
_EVERYWHERE = (ipaddress.ip_network("0.0.0.0/0"), ipaddress.ip_network("::/0"))
_CONNECTION_TYPES = {"host": "host", "hostssl": "hostssl", "hostnossl": "hostnossl", "hostnogssenc": "host"}
_PASSWORD_METHODS = {"scram-sha-256": "scram-sha-256", "md5": "md5", "password": "md5", "trust": "md5"}
"""Maps each method that asks for no more than a password to the method that PgBouncer uses instead.

For PgBouncer, as for PostgreSQL, md5 means SCRAM if the role's password is stored that way.
"""
_NETMASK = r"[\d.]+|.*:.*"
"""Matches a field such as 255.255.255.0 or ffff:ffff::, which no method does."""
_PLAIN_NAME = r'\w[\w.$-]*|"[^"/]+"'
"""Matches a name such as app or "my app", but no +group, @file or /regular expression."""


def primary_rules(section: Mapping[str, object]) -> tuple[str, ...]:
    """Returns the lines of pg_hba.conf that a section `postgresql` gives a primary."""
    for name in _HBA_SETTINGS:
        if rules := section.get(name):
            return _lines(rules)
    return ()


def _lines(value: object) -> tuple[str, ...]:
    """Returns the lines of a setting that is a list of texts, or one text."""
    text = "\n".join(map(str, value)) if isinstance(value, (list, tuple)) else str(value or "")
    return tuple(text.splitlines())


def pooler_rules(lines: Sequence[str], interface: str, virtual_address: str = "") -> Iterator[str]:
    """Translates pg_hba.conf for PgBouncer.

    `interface` is this host's address with its prefix length. A client on this host that connects to the virtual address
    has that as its source too, so a rule that covers this host's address is extended to the virtual one.
    """
    own_interface = ipaddress.ip_interface(interface)
    for line in "\n".join(lines).replace("\\\n", "").splitlines():  # a backslash continues a line
        fields = pg_syntax.hba_fields(line)
        # These lines match no client of PgBouncer, which accepts only TCP connections and has no GSSAPI encryption.
        if not fields or fields[0] in ("local", "hostgssenc"):
            continue
        if fields[0] not in _CONNECTION_TYPES or len(fields) < 5:  # such as an include, which may reject anybody
            yield from (f"host all all {network} reject" for network in _EVERYWHERE)
            return
        # An address with its netmask in the next field becomes one field, such as 10.0.0.0/8.
        if re.fullmatch(_NETMASK, fields[4]):
            fields[3:5] = [f"{fields[3]}/{_prefix_length(fields[4])}"]
        yield from _translate_rule(fields, own_interface, virtual_address)


def _translate_rule(fields: Sequence[str], own_interface: Interface, virtual_address: str) -> Iterator[str]:
    """Yields PgBouncer's rules for one TCP rule of pg_hba.conf: one for each network that the rule's address stands for."""
    connection_type, database_field, role_field, address_field, *method_and_options = fields
    # An option, such as clientcert, may ask for more than a password.
    has_bare_method = len(method_and_options) == 1
    method = _PASSWORD_METHODS.get(method_and_options[0], "reject") if has_bare_method else "reject"
    rejects = method == "reject"
    databases = _translate_names(
        database_field, ignored=("replication",), unsupported=("samerole", "samegroup"), rejects=rejects
    )
    roles = _translate_names(role_field, ignored=(), unsupported=(), rejects=rejects)
    networks = _translate_address(address_field, own_interface.network, rejects=rejects)
    if virtual_address and any(own_interface.ip in network for network in networks):
        networks += (ipaddress.ip_network(virtual_address),)
    if databases and roles:
        for network in networks:
            yield f"{_CONNECTION_TYPES[connection_type]} {databases} {roles} {network} {method}"


def _prefix_length(mask: str) -> str:
    """Returns the prefix length of a netmask. An invalid mask is returned as it is, and makes the address invalid."""
    try:
        bits = "".join(f"{byte:08b}" for byte in ipaddress.ip_address(mask).packed).rstrip("0")
    except ValueError:
        return mask
    return mask if "0" in bits else str(len(bits))  # a valid mask has only ones before its trailing zeros


def _translate_names(field: str, ignored: Sequence[str], unsupported: Sequence[str], *, rejects: bool) -> str:
    """Translates a list of databases or roles; the result is empty if no name is left.

    The `ignored` keywords match no client of a pooler. The `unsupported` ones, like all names that are not plain, cannot be
    evaluated by PgBouncer. They are dropped from a rule that admits, and widen a rule that `rejects` to all names.
    """
    names = [name for name in pg_syntax.hba_names(field) if name not in ignored]
    supported_names = [name for name in names if name not in unsupported and re.fullmatch(_PLAIN_NAME, name)]
    has_unsupported_name = supported_names != names
    if "all" in supported_names or (rejects and has_unsupported_name):
        return "all"
    return ",".join(supported_names)


def _translate_address(field: str, own_network: Network, *, rejects: bool) -> tuple[Network, ...]:
    """Returns the networks of an address field. One that PgBouncer cannot evaluate admits nobody, or rejects all."""
    if field == "all":
        return _EVERYWHERE
    if field == "samenet" and not rejects:
        return own_network, ipaddress.ip_network("127.0.0.0/8"), ipaddress.ip_network("::1")
    try:
        return (ipaddress.ip_network(field, strict=False),)
    except ValueError:
        return _EVERYWHERE if rejects else ()


def with_proxy(config: Mapping[str, object], old_proxy: Proxy, new_proxy: Proxy) -> dict[str, object]:
    """Returns the cluster's settings with a new value of `proxy`.

    Its poolers replace the old ones in `postgresql.poolers`, and pg_hba has a rule for them only if there are any.
    """
    section = json_values.fields(config.get("postgresql"))
    new_poolers = _poolers(new_proxy)
    managed_poolers = _poolers(old_proxy) + new_poolers
    other_poolers = [pooler for pooler in json_values.listed(section.get("poolers")) if pooler not in managed_poolers]
    section_patch: dict[str, object] = {"poolers": [*other_poolers, *new_poolers] or None}
    for name in _HBA_SETTINGS:
        if section.get(name):
            section_patch[name] = _with_pooler_rule(_lines(section[name]), has_poolers=bool(new_poolers))
    # In a merge patch None deletes a key. So the old `proxy` goes as a whole, and none of its fields survives.
    new_config, _ = merge.merge_patch(config, {"proxy": None, "postgresql": section_patch})
    if not new_proxy.hosts:
        return new_config
    proxy_fields = new_proxy._asdict() | {"hosts": dict(new_proxy.hosts), "names": list(new_proxy.names)}
    return new_config | {"proxy": {name: value for name, value in proxy_fields.items() if value}}


def _poolers(proxy: Proxy) -> list[str]:
    return [str(Pooler(address, POOLER_PORT)) for address in proxy.hosts.values() if proxy.pooler]


def _with_pooler_rule(lines: Sequence[str], *, has_poolers: bool) -> list[str]:
    """Returns the lines with the rule that admits the poolers, or without it if there are none.

    The rule goes first, because no other one is meant for the poolers' address.
    """
    other_rules = [line for line in lines if f"{POOLER_SOURCE}/32" not in pg_syntax.hba_fields(line)]
    # If any rule uses md5, some role's password may be stored that way. md5 admits passwords of both kinds.
    method = "md5" if any("md5" in pg_syntax.hba_fields(line)[4:] for line in other_rules) else "scram-sha-256"
    return [f"host all all {POOLER_SOURCE}/32 {method}", *other_rules] if has_poolers else other_rules
