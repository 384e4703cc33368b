"""Reads what firewalld or ufw lets in, and words the commands that open more. It never changes a firewall.

A port counts as open if a rule admits it from any source, because the addresses of later hosts and of clients are not known.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

_ALL_PORTS = range(1, 65536)
_VRRP_PROTOCOLS = ("vrrp", "112")
_VRRP_GROUPS = ("224.0.0.18", "ff02::12")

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
        return sorted({port for port in ports if not any(port in each for each in self.ports)})

    def opening_command(self, ports: Sequence[int], virtual_address: str = "") -> str:
        """Returns the command that permanently opens the ports, and VRRP if there is a virtual address."""
        if self.name == "ufw":
            rules = [f"{','.join(map(str, ports))}/tcp"] if ports else []
            rules += [f"to {_VRRP_GROUPS[':' in virtual_address]}"] if virtual_address else []
            return " && ".join(f"ufw allow {rule}" for rule in rules)
        zone = f"--zone={self.zone} " if self.zone else ""
        rules = [zone + " ".join(f"--add-port={port}/tcp" for port in ports)] if ports else []
        rules += [f"{zone}--add-protocol=vrrp"] if virtual_address else []
        return " && ".join(f"firewall-cmd {rule}" for rule in (*rules, "--runtime-to-permanent"))


def read_firewalld(ask: RunCommand, device: str) -> Firewall:
    """Returns what the zone of this network device admits, together with the zones that are bound to source addresses."""
    zones = _sections(ask("--list-all-zones"))
    own = next((name for name, zone in zones.items() if device in _field(zone, "interfaces")), None)
    own = own or ask("--get-default-zone").strip()
    ports: list[str] = []
    protocols: list[str] = []
    services: list[str] = []
    for zone in (text for name, text in zones.items() if name == own or _field(text, "sources")):
        rich_rules = re.findall(r"(?m)^\s*rule .* accept\b", zone)
        admits_host = any(not re.search(r"(port|service|protocol|icmp-type) \w+=", rule) for rule in rich_rules)
        if admits_host or _field(zone, "target") == ["ACCEPT"]:
            return Firewall("firewalld", (_ALL_PORTS,), True, own)
        rich = "\n".join(rich_rules)
        ports += [*_field(zone, "ports"), *map("/".join, re.findall(r' port port="(.*?)" protocol="(.*?)"', rich))]
        protocols += [*_field(zone, "protocols"), *re.findall(r'protocol value="(.*?)"', rich)]
        services += [*_field(zone, "services"), *re.findall(r'service name="(.*?)"', rich)]
    for name in services:  # grows by the services that these include
        service = ask(f"--info-service={name}")
        ports += _field(service, "ports")
        protocols += _field(service, "protocols")
        services.extend(each for each in _field(service, "includes") if each not in services)
    admitted = (_ALL_PORTS,) if "tcp" in protocols else tuple(_tcp_ranges(ports))
    return Firewall("firewalld", admitted, any(each in protocols for each in _VRRP_PROTOCOLS), own)


def _sections(listing: str) -> dict[str, str]:
    """Returns the indented text below each heading, by the heading's first word."""
    return dict(re.findall(r"(?m)^(\S+).*\n((?:[ \t].*\n?)*)", listing))


def _field(section: str, name: str) -> list[str]:
    return " ".join(re.findall(rf"(?m)^\s*{name}:(.*)", section)).split()


def read_ufw(ask: RunCommand, device: str) -> Firewall | None:
    """Returns what ufw admits on this network device; None if it is not active."""
    status = ask("status", "verbose")
    if "Status: inactive" in status:
        return None
    passes_vrrp = "allow (incoming)" in status
    ports = [_ALL_PORTS] if passes_vrrp else []
    # The first rule that matches a packet decides, so the rules are applied from the last to the first.
    for target, action, source in reversed(re.findall(r"(?m)^(.*?) +(ALLOW|LIMIT|DENY|REJECT) IN +(\S+)", status)):
        place, _, interface = re.sub(r" \(.*\)", "", target).partition(" on ")
        if interface not in ("", device):
            continue
        last, _, protocol = re.sub(r"/\d+", "", place.split()[-1]).partition("/")
        protocol = protocol or re.sub(r"/\d+", "", source).partition("/")[2]
        names_ports = "::" not in last and re.fullmatch(r"[\d,:]+", last) is not None
        is_multicast = last.startswith(("224.", "ff0"))
        numbers = last.split(",") if names_ports else [] if is_multicast else ["1:65535"]
        named = list(_tcp_ranges(f"{each}/{protocol or 'tcp'}" for each in numbers))
        if action in ("ALLOW", "LIMIT"):
            ports += named
            passes_vrrp |= not names_ports and protocol in ("", "vrrp") and last in (*_VRRP_GROUPS, "224.0.0.0", "Anywhere")
        elif source.startswith("Anywhere"):
            for denied in named:
                ports = [part for each in ports for part in _without(each, denied) if part]
    return Firewall("ufw", tuple(ports), passes_vrrp)


def _without(ports: range, denied: range) -> tuple[range, range]:
    return range(ports.start, min(ports.stop, denied.start)), range(max(ports.start, denied.stop), ports.stop)


def _tcp_ranges(entries: Iterable[str]) -> Iterator[range]:
    """Yields the ports of entries such as 8008/tcp, 2379-2380/tcp and 5000:5003/tcp."""
    for entry in entries:
        if numbers := re.fullmatch(r"(\d+)(?:[-:](\d+))?/tcp", entry):
            yield range(int(numbers[1]), int(numbers[2] or numbers[1]) + 1)
