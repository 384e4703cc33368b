"""Reads which ports firewalld or ufw admits, and builds the commands that open more. It never changes a firewall.

A port counts as open if a rule admits it from any source, because the addresses of later hosts and of clients are not known.
Besides TCP ports, a cluster with a virtual address needs VRRP, the protocol by which its keepalived processes talk.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

_ALL_PORTS = range(1, 65536)
_VRRP_PROTOCOLS = ("vrrp", "112")
"""VRRP by its name, and by its IP protocol number."""
_VRRP_IPV4_GROUP = "224.0.0.18"
_VRRP_IPV6_GROUP = "ff02::12"
_UFW_VRRP_DESTINATIONS = (_VRRP_IPV4_GROUP, _VRRP_IPV6_GROUP, "224.0.0.0", "Anywhere")
"""The destinations of a ufw rule that include VRRP's multicast group."""

_ACCEPTING_RICH_RULE = r"(?m)^\s*rule .* accept\b"
"""Matches a line of firewalld such as `rule family="ipv4" port port="8008" protocol="tcp" accept`."""
_TRAFFIC_FILTER = r"(port|service|protocol|icmp-type) \w+="
"""Matches the part of such a rule that limits it to some traffic. A rule without one admits everything from its source."""
_UFW_RULE = r"(?m)^(.*?) +(ALLOW|LIMIT|DENY|REJECT) IN +(\S+)"
"""Matches the target, the action and the source in a line such as `8008/tcp on eth0   ALLOW IN   10.0.0.0/8`."""
_UFW_REMARK = r" \(.*\)"
"""Matches a remark in the target, such as ` (v6)`."""
_PREFIX_LENGTH = r"/\d+"
_PORT_LIST = r"[\d,:]+"

RunCommand = Callable[..., str]
"""Runs the firewall's program with these arguments, and returns its output. Raises PgctlError."""


class Firewall(NamedTuple):
    """An active firewall, with the TCP `ports` that it admits. `error` says why its rules could not be read."""

    name: str
    ports: tuple[range, ...] = ()
    passes_vrrp: bool = False
    zone: str = ""
    error: str = ""

    def closed_ports(self, ports: Iterable[int]) -> list[int]:
        return sorted({port for port in ports if not any(port in open_range for open_range in self.ports)})

    def opening_command(self, ports: Sequence[int], virtual_address: str = "") -> str:
        """Returns the command that permanently opens the ports, and VRRP if there is a virtual address."""
        if self.name == "ufw":
            return _ufw_command(ports, virtual_address)
        return _firewalld_command(ports, virtual_address, self.zone)


def _ufw_command(ports: Sequence[int], virtual_address: str) -> str:
    rules = []
    if ports:
        rules.append(f"{','.join(map(str, ports))}/tcp")
    if virtual_address:
        vrrp_group = _VRRP_IPV6_GROUP if ":" in virtual_address else _VRRP_IPV4_GROUP
        rules.append(f"to {vrrp_group}")
    return " && ".join(f"ufw allow {rule}" for rule in rules)


def _firewalld_command(ports: Sequence[int], virtual_address: str, zone: str) -> str:
    zone_option = f"--zone={zone} " if zone else ""
    rules = []
    if ports:
        rules.append(zone_option + " ".join(f"--add-port={port}/tcp" for port in ports))
    if virtual_address:
        rules.append(f"{zone_option}--add-protocol=vrrp")
    return " && ".join(f"firewall-cmd {rule}" for rule in (*rules, "--runtime-to-permanent"))


def read_firewalld(run: RunCommand, device: str) -> Firewall:
    """Returns what the zone of this network device admits, together with the zones that are bound to source addresses."""
    zones = _sections(run("--list-all-zones"))
    zone_of_device = next((name for name, zone in zones.items() if device in _field_words(zone, "interfaces")), None)
    if zone_of_device is None:
        zone_of_device = run("--get-default-zone").strip()
    relevant_zones = [zone for name, zone in zones.items() if name == zone_of_device or _field_words(zone, "sources")]
    if any(map(_admits_everything, relevant_zones)):
        return Firewall("firewalld", ports=(_ALL_PORTS,), passes_vrrp=True, zone=zone_of_device)
    ports, protocols = _read_admitted_traffic(run, relevant_zones)
    open_ports = (_ALL_PORTS,) if "tcp" in protocols else tuple(_tcp_ranges(ports))
    passes_vrrp = any(protocol in protocols for protocol in _VRRP_PROTOCOLS)
    return Firewall("firewalld", ports=open_ports, passes_vrrp=passes_vrrp, zone=zone_of_device)


def _admits_everything(zone: str) -> bool:
    """Returns whether a zone's listing accepts all traffic, by default or by a rule that names no port or protocol."""
    has_unfiltered_rule = any(not re.search(_TRAFFIC_FILTER, rule) for rule in re.findall(_ACCEPTING_RICH_RULE, zone))
    return has_unfiltered_rule or _field_words(zone, "target") == ["ACCEPT"]


def _read_admitted_traffic(run: RunCommand, zones: Sequence[str]) -> tuple[list[str], list[str]]:
    """Returns the ports (`8008/tcp`) and the whole protocols (`vrrp`) that the zones admit, directly or by a service."""
    ports: list[str] = []
    protocols: list[str] = []
    services: list[str] = []
    for zone in zones:
        rich_rules = "\n".join(re.findall(_ACCEPTING_RICH_RULE, zone))
        rich_ports = re.findall(r' port port="(.*?)" protocol="(.*?)"', rich_rules)
        ports += _field_words(zone, "ports") + [f"{port}/{protocol}" for port, protocol in rich_ports]
        protocols += _field_words(zone, "protocols") + re.findall(r'protocol value="(.*?)"', rich_rules)
        services += _field_words(zone, "services") + re.findall(r'service name="(.*?)"', rich_rules)
    for name in services:  # the list grows during the loop, because a service can include others
        service = run(f"--info-service={name}")
        ports += _field_words(service, "ports")
        protocols += _field_words(service, "protocols")
        services.extend(included for included in _field_words(service, "includes") if included not in services)
    return ports, protocols


def _sections(listing: str) -> dict[str, str]:
    """Returns the indented text below each heading, by the heading's first word."""
    return dict(re.findall(r"(?m)^(\S+).*\n((?:[ \t].*\n?)*)", listing))


def _field_words(section: str, name: str) -> list[str]:
    """Returns the words after the colon in a line such as `services: ssh http`."""
    return " ".join(re.findall(rf"(?m)^\s*{name}:(.*)", section)).split()


def read_ufw(run: RunCommand, device: str) -> Firewall | None:
    """Returns what ufw admits on this network device; None if ufw is not active."""
    status = run("status", "verbose")
    if "Status: inactive" in status:
        return None
    allows_by_default = "allow (incoming)" in status
    passes_vrrp = allows_by_default
    open_ports = [_ALL_PORTS] if allows_by_default else []
    # The first rule that matches a packet decides, so the rules are applied from the last to the first.
    for target, action, source in reversed(re.findall(_UFW_RULE, status)):
        destination, _, rule_device = re.sub(_UFW_REMARK, "", target).partition(" on ")
        if rule_device not in ("", device):
            continue
        rule_ports, matches_vrrp = _matched_traffic(destination, source)
        if action in ("ALLOW", "LIMIT"):
            open_ports += rule_ports
            passes_vrrp = passes_vrrp or matches_vrrp
        elif source.startswith("Anywhere"):  # a denial for only some sources leaves the port open for the others
            for denied_range in rule_ports:
                open_ports = _subtract(open_ports, denied_range)
    return Firewall("ufw", ports=tuple(open_ports), passes_vrrp=passes_vrrp)


def _matched_traffic(destination: str, source: str) -> tuple[list[range], bool]:
    """Returns the TCP ports that a rule of ufw matches, and whether it matches VRRP.

    The last word of the destination is a list of ports (`2379:2380,8008/tcp`) or an address (`224.0.0.18`, `Anywhere`).
    The protocol follows that word or the source, after a slash. A rule that names no protocol matches all of them.
    """
    ports_or_address, protocol = _split_protocol(destination.split()[-1])
    if not protocol:
        _, protocol = _split_protocol(source)
    is_ipv6_address = "::" in ports_or_address
    is_port_list = not is_ipv6_address and re.fullmatch(_PORT_LIST, ports_or_address) is not None
    is_multicast_address = ports_or_address.startswith(("224.", "ff0"))
    if is_port_list:
        port_texts = ports_or_address.split(",")
    elif is_multicast_address:
        port_texts = []  # TCP has no multicast
    else:
        port_texts = ["1:65535"]  # a rule for an address matches all its ports
    tcp_ports = list(_tcp_ranges(f"{text}/{protocol or 'tcp'}" for text in port_texts))
    matches_vrrp = protocol in ("", "vrrp") and ports_or_address in _UFW_VRRP_DESTINATIONS
    return tcp_ports, matches_vrrp


def _split_protocol(word: str) -> tuple[str, str]:
    """Splits `8008/tcp` or `10.0.0.0/8/tcp` into the port or address, without a prefix length, and the protocol."""
    ports_or_address, _, protocol = re.sub(_PREFIX_LENGTH, "", word).partition("/")
    return ports_or_address, protocol


def _subtract(open_ports: Iterable[range], denied: range) -> list[range]:
    """Returns the parts of the open ranges that lie outside the denied one."""
    remaining = []
    for ports in open_ports:
        below = range(ports.start, min(ports.stop, denied.start))
        above = range(max(ports.start, denied.stop), ports.stop)
        remaining += [part for part in (below, above) if part]
    return remaining


def _tcp_ranges(entries: Iterable[str]) -> Iterator[range]:
    """Yields the ports of entries such as 8008/tcp, 2379-2380/tcp and 5000:5003/tcp."""
    for entry in entries:
        if numbers := re.fullmatch(r"(\d+)(?:[-:](\d+))?/tcp", entry):
            yield range(int(numbers[1]), int(numbers[2] or numbers[1]) + 1)
