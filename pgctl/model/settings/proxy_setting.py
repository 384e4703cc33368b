"""The setting `proxy`: which hosts run the proxies of `pgctl setup --proxy`, and which address they share. Pure.

Configuration files that root owns are made from these values, so `read` accepts only names, addresses and numbers.
"""

import ipaddress
import re
from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model.settings import poolers, postgresql_section
from pgctl.model.values import json_values
from pgctl.primitives.units import parse_bool

WRITE_PORT = 5000
READ_PORT = 5001
MEMBER_PORT = 5002
"""The port by which the other hosts' proxies reach this member."""
HEALTH_PORT = 5003
POOLER_PORT = poolers.PORT
READ_CHECK = "/replica?lag=64MB&lag_time=5s"
"""The health check of the read port. The limit in bytes is for a standby that has just come back with old data."""
READ_BALANCE = """\
    # A request to cancel a query is a second connection, which must reach the session's server. So the client's address
    # chooses the standby. If the choice has changed since the client's last login, the table still knows the former one.
    balance source
    hash-type consistent
    stick-table type ipv6 size 100k
    acl cancels req.payload(4,4) -m bin 04d2162e
    tcp-request inspect-delay 5s
    tcp-request content accept if { req.len ge 8 }
    stick match src if cancels
    stick store-request src unless cancels"""
"""How HAProxy spreads the clients of the read port, in the file of `pgctl setup` and in that of `pgctl haproxy`."""
_HOST_NAME = r"[A-Za-z0-9]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?"


class Proxy(NamedTuple):
    """The value of the setting. With `pooler` the hosts also run PgBouncer."""

    hosts: Mapping[str, str] = MappingProxyType({})
    """Member name → address."""
    virtual_address: str = ""
    pooler: bool = False
    names: tuple[str, ...] = ()
    """Further names and addresses for the certificates, such as that of a cloud's load balancer."""
    router_id: int = 0
    """The VRRP router id of the virtual address. With 0 the last byte of the address is used."""

    @property
    def entries(self) -> tuple[str, ...]:
        """The addresses to which clients connect."""
        return (self.virtual_address,) if self.virtual_address else tuple(self.hosts.values())


def read(value: object) -> Proxy:
    """Reads the setting. Raises ValueError with the rest of a sentence that begins with its name."""
    shape_error = "must be a mapping whose `hosts` maps the names of members to their addresses"
    if not isinstance(value, Mapping):
        raise ValueError(shape_error)
    hosts = value.get("hosts") or {}
    if not isinstance(hosts, Mapping):
        raise ValueError(shape_error)
    if key_errors := postgresql_section.unknown_key_errors(value, Proxy._fields):
        raise ValueError(f"has an {key_errors[0]}")
    pooler = parse_bool(str(value.get("pooler") or False))
    router_id = json_values.integer(value.get("router_id") or 0)
    if pooler is None:
        raise ValueError("must have true or false as pooler")
    if router_id is None or not 0 <= router_id <= 255:
        raise ValueError("must have a number from 1 to 255 as router_id")
    return Proxy(
        hosts={_host_name(name): address(hosts[name]) for name in sorted(hosts, key=str)},
        virtual_address=address(value["virtual_address"]) if value.get("virtual_address") else "",
        pooler=pooler,
        names=tuple(_certificate_name(name) for name in json_values.listed(value.get("names"))),
        router_id=router_id,
    )


def address(value: object) -> str:
    """Returns an IP address in its usual spelling. Raises ValueError as `read` does."""
    try:
        packed = ipaddress.ip_address(str(value)).packed  # this drops an IPv6 zone, which could be any text
        return str(ipaddress.ip_address(packed))
    except ValueError:
        raise ValueError(f'needs an IP address, such as 192.0.2.50, not "{value}"') from None


def _certificate_name(name: str) -> str:
    """Checks an item of `names`. An IPv4 address passes as a host name, so only IPv6 needs a check of its own."""
    is_ipv6_address = ":" in name
    return address(name) if is_ipv6_address else _host_name(name)


def _host_name(value: object) -> str:
    if not re.fullmatch(_HOST_NAME, str(value)):
        raise ValueError(f'needs the name of a host, not "{value}"')
    return str(value)
