"""Keeps the pooler from admitting more than `pg_hba` does, and enters it in the cluster's settings. Pure.

PgBouncer's clients share server connections, so PostgreSQL cannot tell them apart. It knows all of them by `POOLER_SOURCE`,
and PgBouncer applies the rules in its place. PgBouncer understands only a part of pg_hba.conf, and ignores other lines. So
each line is translated into one that admits no more:

* PgBouncer always asks for the password. A line that asks for no more than that may be narrowed or left out: whom a later
  line admits instead has given the password too.
* Any other line, such as `reject`, `cert` or `ldap`, rejects. A field that PgBouncer cannot evaluate then matches everybody.
"""

import ipaddress
import re
from collections.abc import Iterator, Mapping, Sequence

from pgctl.model.settings.poolers import Pooler
from pgctl.model.settings.proxy_setting import POOLER_PORT, Proxy
from pgctl.model.values import json_values, merge, pg_syntax

Network = ipaddress.IPv4Network | ipaddress.IPv6Network

POOLER_SOURCE = "192.0.0.8"
"""The dummy address of RFC 7600. No host has it, so only HAProxy can connect from there."""
_HBA_SETTINGS = ("pg_hba_primary", "pg_hba")
_EVERYWHERE = (ipaddress.ip_network("0.0.0.0/0"), ipaddress.ip_network("::/0"))
_CONNECTION_TYPES = {"host": "host", "hostssl": "hostssl", "hostnossl": "hostnossl", "hostnogssenc": "host"}
_PASSWORD_METHODS = {"scram-sha-256": "scram-sha-256", "md5": "md5", "password": "md5", "trust": "md5"}
"""For PgBouncer, as for PostgreSQL, md5 means SCRAM if the role's password is stored that way."""


def primary_rules(section: Mapping[str, object]) -> tuple[str, ...]:
    """The lines of pg_hba.conf that a section `postgresql` gives a primary."""
    return _lines(next(filter(None, map(section.get, _HBA_SETTINGS)), None))


def _lines(value: object) -> tuple[str, ...]:
    return tuple("\n".join(map(str, value) if isinstance(value, (list, tuple)) else (str(value or ""),)).splitlines())


def pooler_rules(lines: Sequence[str], interface: str, virtual_address: str = "") -> Iterator[str]:
    """Translates pg_hba.conf for PgBouncer.

    `interface` is this host's address with its prefix length. A client on this host that connects to the virtual address
    also comes from it, and counts as coming from this host's.
    """
    own = ipaddress.ip_interface(interface)
    for line in "\n".join(lines).replace("\\\n", "").splitlines():
        words = pg_syntax.hba_fields(line)
        if not words or words[0] in ("local", "hostgssenc"):
            continue
        if words[0] not in _CONNECTION_TYPES or len(words) < 5:  # such as an include
            yield from (f"host all all {network} reject" for network in _EVERYWHERE)
            return
        if re.fullmatch(r"[\d.]+|.*:.*", words[4]):
            words[3:5] = [f"{words[3]}/{_prefix_length(words[4])}"]
        method = _PASSWORD_METHODS.get(words[4]) if len(words) == 5 else None
        databases = _translate_names(words[1], ("replication",), ("samerole", "samegroup"), rejects=not method)
        roles = _translate_names(words[2], (), (), rejects=not method)
        networks = _translate_address(words[3], own.network, rejects=not method)
        if virtual_address and any(own.ip in network for network in networks):
            networks += (ipaddress.ip_network(virtual_address),)
        for network in networks if databases and roles else ():
            yield f"{_CONNECTION_TYPES[words[0]]} {databases} {roles} {network} {method or 'reject'}"


def _prefix_length(mask: str) -> str:
    """The length of a mask; the mask itself if it has none, which no network accepts."""
    try:
        bits = "".join(f"{byte:08b}" for byte in ipaddress.ip_address(mask).packed).rstrip("0")
    except ValueError:
        return mask
    return mask if "0" in bits else str(len(bits))


def _translate_names(field: str, never: Sequence[str], unknown: Sequence[str], *, rejects: bool) -> str:
    """A list of databases or roles. The keywords `never` match no client of a pooler, and PgBouncer lacks the `unknown`."""
    names = [name for name in pg_syntax.hba_names(field) if name not in never]
    plain = [name for name in names if name not in unknown and re.fullmatch(r'\w[\w.$-]*|"[^"/]+"', name)]
    return "all" if "all" in plain or (rejects and plain != names) else ",".join(plain)


def _translate_address(field: str, own: Network, *, rejects: bool) -> tuple[Network, ...]:
    if field == "all":
        return _EVERYWHERE
    if field == "samenet" and not rejects:
        return own, ipaddress.ip_network("127.0.0.0/8"), ipaddress.ip_network("::1")
    try:
        return (ipaddress.ip_network(field, strict=False),)
    except ValueError:
        return _EVERYWHERE if rejects else ()


def with_proxy(config: Mapping[str, object], before: Proxy, after: Proxy) -> dict[str, object]:
    """The cluster's settings with `after` as `proxy`, its poolers in `postgresql.poolers`, and their line in `pg_hba`."""
    section = json_values.fields(config.get("postgresql"))
    others = [each for each in json_values.listed(section.get("poolers")) if each not in _poolers(before) + _poolers(after)]
    changes: dict[str, object] = {"poolers": [*others, *_poolers(after)] or None}
    for key in filter(section.get, _HBA_SETTINGS):
        changes[key] = _with_pooler_rule(_lines(section[key]), wanted=bool(_poolers(after)))
    written = after._replace(hosts=dict(after.hosts))._asdict() | {"names": list(after.names)}
    changed = merge.merge_patch(config, {"proxy": None, "postgresql": changes})[0]
    return changed | ({"proxy": {key: value for key, value in written.items() if value}} if after.hosts else {})


def _poolers(proxy: Proxy) -> list[str]:
    return [str(Pooler(address, POOLER_PORT)) for address in proxy.hosts.values() if proxy.pooler]


def _with_pooler_rule(lines: Sequence[str], *, wanted: bool) -> list[str]:
    """The rule goes first, because no other one is meant for that address."""
    others = [line for line in lines if f"{POOLER_SOURCE}/32" not in pg_syntax.hba_fields(line)]
    method = "md5" if any("md5" in pg_syntax.hba_fields(line)[4:] for line in others) else "scram-sha-256"
    return [f"host all all {POOLER_SOURCE}/32 {method}", *others] if wanted else others
