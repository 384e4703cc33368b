"""Brings this host's proxies in line with the setting `proxy`: their files, their units, and the host's certificate.

Each step can be repeated. A program is reloaded only if what it reads has changed since its last reload.
"""

import ipaddress
import json
import os
import shutil
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress

from pgctl.config import distribution, machine, privileges
from pgctl.config.layout import Layout
from pgctl.model.settings.proxy_setting import WRITE_PORT, Proxy
from pgctl.primitives.errors import ConfigError, PgctlError
from pgctl.primitives.units import Wall
from pgctl.setup import ca, host, obstacles, renewal
from pgctl.setup.facts import Obstacle, ProxyHost
from pgctl.setup.proxy import behaviours, programs, standing
from pgctl.setup.proxy.places import DIRECTORY
from pgctl.setup.proxy.programs import KEEPALIVED, PGBOUNCER, Program, ThisHost
from pgctl.setup.steps import Command, File, Step, systemctl

FOLLOWER = "pgctl-proxy"
"""The unit that calls `apply` whenever the settings change."""
_ROOT_LAYOUT = Layout(DIRECTORY, owner="root")
_DEBIAN_POOLER_INI = "/etc/pgbouncer/pgbouncer.ini"
_CONNECT_TIMEOUT = 1.5

Interfaces = Mapping[str, str]
"""An address of this host with its prefix length → its device."""


def read_interfaces() -> Interfaces:
    """Raises PgctlError."""
    devices = json.loads(host.run(("ip", "-json", "address"), timeout=10))
    return {
        f"{each['local']}/{each['prefixlen']}": device["ifname"]
        for device in devices
        for each in device.get("addr_info", ())
    }


def interface_of(address: str, interfaces: Interfaces) -> str:
    """The address with its prefix length."""
    return next((each for each in interfaces if each.startswith(f"{address}/")), address)


def device_for(address: str, interfaces: Interfaces) -> str:
    """The device whose network has the address; empty if there is none, or the address is not one for a host."""
    wanted = ipaddress.ip_address(address)
    for each, device in interfaces.items() if not (wanted.is_loopback or wanted.is_link_local) else ():
        network = ipaddress.ip_interface(each).network
        if wanted in network and wanted not in (network.network_address, network.broadcast_address):
            return device
    return ""


def read(proxy: Proxy) -> ProxyHost:
    """Reads what this host has for these proxies. One that is configured already needs only to be there."""
    versions: dict[str, str | None] = {}
    ports: tuple[int, ...] = ()
    taken: tuple[int, ...] = ()
    for program in programs.needed(proxy):
        is_new = not os.path.exists(program.path)
        if is_new or not _is_installed(program.name):
            versions[program.name] = host.version_of(program.name, "--version" if program is PGBOUNCER else "-v")
        if is_new and not _replaces_debian_pooler(program):
            taken += tuple(port for port in program.ports if not machine.ThisMachine().port_free("0.0.0.0", port))
        ports += program.ports
    if not _is_installed("ip"):
        return ProxyHost({**versions, "iproute2": None}, ports, taken)
    has_network = not proxy.virtual_address or bool(device_for(proxy.virtual_address, read_interfaces()))
    return ProxyHost(versions, ports, taken, has_network)


def _is_installed(name: str) -> bool:
    return shutil.which(name, path=host.SYSTEM_PATH) is not None


def check(proxy: Proxy) -> None:
    """Raises ConfigError if this host lacks a package, a port or the network for these proxies."""
    _raise_if_any(*obstacles.check_proxies(read(proxy), proxy, distribution.read()))


def _raise_if_any(*found: Obstacle) -> None:
    if found:
        hints = (". ".join(filter(None, (each.command, each.advice))) for each in found)
        raise ConfigError("; ".join(each.problem for each in found), hint="; ".join(hints))


def is_address_in_use(address: str) -> bool:
    """Whether a host answers at the address, be it by a refusal. One behind a firewall is not noticed."""
    try:
        socket.create_connection((address, WRITE_PORT), _CONNECT_TIMEOUT).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return True


def check_unused(address: str) -> None:
    """Raises ConfigError if a host has the address."""
    if is_address_in_use(address):
        _raise_if_any(obstacles.address_taken(address))


def _replaces_debian_pooler(program: Program) -> bool:
    """Whether this is PgBouncer, and the one that Debian's package starts on the same port serves no database."""
    text = None
    with suppress(PgctlError):
        text = host.text_of(_DEBIAN_POOLER_INI) if program is PGBOUNCER else None
    return text is not None and not serves_databases(text)


def serves_databases(ini: str) -> bool:
    """Whether a configuration of PgBouncer names a database, or may do so in another file."""
    section = ""
    for line in map(str.strip, ini.removeprefix("\ufeff").splitlines()):
        if line.startswith("["):
            section = line[1:].partition("]")[0].strip().lower()
        elif line.startswith("%include") or (section == "databases" and line[:1] not in ";#"):
            return True
    return False


def apply(proxy: Proxy, site: ThisHost, layout: Layout, now: Wall) -> tuple[str, ...]:
    """Returns the units that were started or reloaded. Raises PgctlError; the programs before the failed one run."""
    wanted = programs.needed(proxy)
    stop([program for program in programs.ALL if program not in wanted], layout)
    certificate = certify(proxy, site, layout, now)
    changed = _load_if_changed("pgctl-agent", (), certificate, [systemctl("try-reload-or-restart", "pgctl-agent")], layout)
    for program in wanted:
        missing = {} if _is_installed(program.name) else {program.name: None}
        found = ProxyHost(missing, has_network=program is not KEEPALIVED or bool(site.device))
        _raise_if_any(*obstacles.check_proxies(found, proxy, distribution.read()))
        steps: list[Step] = [systemctl("reload-or-restart", program.unit)]
        if not os.path.exists(_stamp_path(program.unit)) and _replaces_debian_pooler(program):
            steps.insert(0, systemctl("disable", "--now", program.name))
        read = "" if program is KEEPALIVED else certificate + host.required_text(layout.ca_certificate)
        changed += _load_if_changed(program.unit, programs.files(program, proxy, site, layout), read, steps, layout)
    _run_as_root([standing.behaviours_file(behaviours.turned_on(site.settings)), standing.applied_file(proxy)])
    return changed


def enable_follower() -> None:
    """From now on the proxies start at boot, with or without the DCS."""
    _run_as_root([systemctl("enable", FOLLOWER)])


def give_up_address() -> None:
    """Has another host take the virtual address. This one takes it back only if no other can. Raises PgctlError."""
    _run_as_root([systemctl("try-restart", KEEPALIVED.unit)])


def certify(proxy: Proxy, site: ThisHost, layout: Layout, now: Wall) -> str:
    """Returns this host's certificate. It is signed again if it lacks a name by which clients reach the cluster.

    The proxies of a paired cluster lead to this host's server too, whenever that is the primary.
    """
    partner = site.settings.pair.proxy if site.settings.pair else Proxy()
    return renewal.ensure_names(layout, site.name, (*proxy.entries, *proxy.names, *partner.entries, *partner.names), now)


def _load_if_changed(
    unit: str, files: Sequence[File], also_read: str, steps: Sequence[Step], layout: Layout
) -> tuple[str, ...]:
    """Writes the files and runs the steps, unless that was done for the same texts. Returns the unit if it did."""
    digest = stamp_text(files, also_read)
    with privileges.as_root():
        if host.text_of(_stamp_path(unit)) == digest and all(os.path.exists(file.path) for file in files):
            return ()
    with host.locked(layout):  # the agent writes the pooler's password too
        host.Worker(layout).run([file for file in files if not file.path.startswith(f"{DIRECTORY}/")])
    try:
        _run_as_root(
            [*(file for file in files if file.path.startswith(f"{DIRECTORY}/")), *steps, File(_stamp_path(unit), digest)]
        )
    except PgctlError as error:
        raise PgctlError(error.message, detail=error.detail, hint=f"`journalctl -u {unit}` may say why.") from error
    return (unit,)


def stamp_text(files: Sequence[File], also_read: str) -> str:
    """Returns the digest of what a unit has loaded.

    It is stored, so its input is spelled alike in all releases. Otherwise installing a package would reload every proxy.
    """
    spelled = ", ".join(
        f"File(path={each.path!r}, text={each.text!r}, mode={each.mode}, keep={each.keep})" for each in files
    )
    comma = "," if len(files) == 1 else ""
    return ca.digest(f"(({spelled}{comma}), {also_read!r})")


def _stamp_path(unit: str) -> str:
    return f"{DIRECTORY}/.{unit}.loaded"


def _run_as_root(steps: Sequence[Step]) -> None:
    with privileges.as_root():
        host.Worker(_ROOT_LAYOUT).run(steps)


def stop(unwanted: Sequence[Program], layout: Layout) -> None:
    """Stops these programs, the holder of the address first. Without their files they do not start at boot."""
    for program in reversed(unwanted):
        if os.path.exists(program.path):
            _run_as_root([systemctl("stop", program.unit), Command(("rm", "-f", _stamp_path(program.unit), program.path))])
    if PGBOUNCER in unwanted:
        with suppress(FileNotFoundError):
            os.unlink(programs.auth_file_path(layout))


def removal(layout: Layout, *, by_follower: bool = False) -> tuple[Step, ...]:
    """The steps that remove all that `apply` has made, except the names in the certificate. The follower ends last."""
    steps = (
        *(() if by_follower else (systemctl("disable", "--now", FOLLOWER),)),
        systemctl("stop", *(program.unit for program in programs.ALL)),
        Command(("rm", "-f", programs.auth_file_path(layout))),
        Command(("rm", "-rf", DIRECTORY), root=True),
    )
    if by_follower:
        return *steps, systemctl("disable", "--now", "--no-block", FOLLOWER)
    return steps if standing.has_follower() else ()
