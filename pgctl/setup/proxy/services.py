"""Brings this host's proxies in line with the setting `proxy`: their files, their units, and the host's certificate.

Each step can be repeated. A program is reloaded only if the files that it reads have changed. To know that, each unit has a
*stamp*: a file with a digest of what the unit has last loaded.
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
from pgctl.setup.certificates import ca, renewal
from pgctl.setup.planning import obstacles
from pgctl.setup.proxy import behaviours, programs, standing
from pgctl.setup.proxy.places import DIRECTORY
from pgctl.setup.proxy.programs import KEEPALIVED, PGBOUNCER, Program, ThisHost
from pgctl.setup.system import host
from pgctl.setup.system.facts import Obstacle, ProxyHost
from pgctl.setup.system.steps import Command, File, Step, systemctl

FOLLOWER = "pgctl-proxy"
"""The unit that calls `apply` whenever the settings change."""
_ROOT_LAYOUT = Layout(DIRECTORY, owner="root")
_DEBIAN_POOLER_INI = "/etc/pgbouncer/pgbouncer.ini"
_CONNECT_TIMEOUT = 1.5

Interfaces = Mapping[str, str]
"""Maps each address of this host with its prefix length, such as 192.0.2.1/24, to its network device."""


def read_interfaces() -> Interfaces:
    """Reads the addresses of this host's network devices. Raises PgctlError."""
    interfaces = {}
    for device in json.loads(host.run(("ip", "-json", "address"), timeout=10)):
        for address in device.get("addr_info", ()):
            interfaces[f"{address['local']}/{address['prefixlen']}"] = device["ifname"]
    return interfaces


def interface_of(address: str, interfaces: Interfaces) -> str:
    """Returns the address with its prefix length, or unchanged if this host does not have it."""
    return next((interface for interface in interfaces if interface.startswith(f"{address}/")), address)


def device_for(address: str, interfaces: Interfaces) -> str:
    """Returns the device in whose network a host could have this address; empty if there is none."""
    ip = ipaddress.ip_address(address)
    if ip.is_loopback or ip.is_link_local:
        return ""
    for interface, device in interfaces.items():
        network = ipaddress.ip_interface(interface).network
        if ip in network and ip not in (network.network_address, network.broadcast_address):
            return device
    return ""


def read(proxy: Proxy) -> ProxyHost:
    """Reads the programs, ports and network that this host has for these proxies.

    For a program that pgctl has configured already, it only checks that the program is still installed.
    """
    versions: dict[str, str | None] = {}
    ports: tuple[int, ...] = ()
    taken_ports: tuple[int, ...] = ()
    for program in programs.needed(proxy):
        is_new = not os.path.exists(program.path)
        if is_new or not _is_installed(program.name):
            versions[program.name] = host.version_of(program.name, "--version" if program is PGBOUNCER else "-v")
        # Debian's unused PgBouncer may have the port, since `apply` turns it off.
        if is_new and not _replaces_debian_pooler(program):
            taken_ports += tuple(port for port in program.ports if not machine.ThisMachine().is_port_free("0.0.0.0", port))
        ports += program.ports
    if not _is_installed("ip"):  # the network cannot be read without it; the version None reports its package as missing
        return ProxyHost({**versions, "iproute2": None}, ports, taken_ports)
    has_network = not proxy.virtual_address or bool(device_for(proxy.virtual_address, read_interfaces()))
    return ProxyHost(versions, ports, taken_ports, has_network)


def _is_installed(name: str) -> bool:
    return shutil.which(name, path=host.SYSTEM_PATH) is not None


def check(proxy: Proxy) -> None:
    """Raises ConfigError if this host lacks a package, a port or the network for these proxies."""
    _raise_if_any(*obstacles.check_proxies(read(proxy), proxy, distribution.read()))


def _raise_if_any(*found_obstacles: Obstacle) -> None:
    if found_obstacles:
        hints = (". ".join(filter(None, (obstacle.command, obstacle.advice))) for obstacle in found_obstacles)
        raise ConfigError("; ".join(obstacle.problem for obstacle in found_obstacles), hint="; ".join(hints))


def is_address_in_use(address: str) -> bool:
    """Returns whether a host answers at the address, if only by refusing. One behind a firewall is not noticed."""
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
    """Returns whether this is PgBouncer, and the one that Debian's package starts on the same port serves no database."""
    if program is not PGBOUNCER:
        return False
    try:
        ini = host.text_of(_DEBIAN_POOLER_INI)
    except PgctlError:
        return False
    return ini is not None and not serves_databases(ini)


def serves_databases(ini: str) -> bool:
    """Returns whether a configuration of PgBouncer names a database, or includes a file that may name one."""
    section = ""
    for line in map(str.strip, ini.removeprefix("\ufeff").splitlines()):
        is_entry = bool(line) and not line.startswith((";", "#"))
        if line.startswith("["):
            section = line[1:].partition("]")[0].strip().lower()
        elif line.startswith("%include") or (section == "databases" and is_entry):
            return True
    return False


def apply(proxy: Proxy, this_host: ThisHost, layout: Layout, now: Wall) -> tuple[str, ...]:
    """Makes this host run the proxies of the setting, and returns the units that were started or reloaded.

    Raises PgctlError. The programs that come before the failed one keep running then.
    """
    needed_programs = programs.needed(proxy)
    stop([program for program in programs.ALL if program not in needed_programs], layout)
    certificate = certify(proxy, this_host, layout, now)
    # The certificate may have got new names, which the agent and its server present only after a reload.
    reload_agent = systemctl("try-reload-or-restart", "pgctl-agent")
    loaded_units = _load_if_changed("pgctl-agent", files=(), tls_text=certificate, steps=[reload_agent], layout=layout)
    for program in needed_programs:
        _check_can_run(program, proxy, this_host)
        steps = _start_or_reload_steps(program)
        # HAProxy and PgBouncer must also be reloaded when a certificate changes. keepalived reads none.
        tls_text = "" if program is KEEPALIVED else certificate + host.required_text(layout.ca_certificate)
        files = programs.files(program, proxy, this_host, layout)
        loaded_units += _load_if_changed(program.unit, files, tls_text, steps, layout)
    # These files tell the agent that this host's proxies now run with the setting.
    _run_as_root([standing.behaviours_file(behaviours.turned_on(this_host.settings)), standing.applied_file(proxy)])
    return loaded_units


def _start_or_reload_steps(program: Program) -> list[Step]:
    """Returns the steps that make the program load its files. Debian's unused PgBouncer must first give up the port."""
    start_or_reload = systemctl("reload-or-restart", program.unit)
    is_first_start = not os.path.exists(_stamp_path(program.unit))
    if is_first_start and _replaces_debian_pooler(program):
        return [systemctl("disable", "--now", program.name), start_or_reload]
    return [start_or_reload]


def _check_can_run(program: Program, proxy: Proxy, this_host: ThisHost) -> None:
    """Raises ConfigError if the program is not installed, or if it is keepalived and has no network device."""
    missing_programs = {} if _is_installed(program.name) else {program.name: None}
    has_network = program is not KEEPALIVED or bool(this_host.device)
    proxy_host = ProxyHost(versions=missing_programs, has_network=has_network)
    _raise_if_any(*obstacles.check_proxies(proxy_host, proxy, distribution.read()))


def enable_follower() -> None:
    """Enables pgctl-proxy.service. From then on the proxies start at boot, even if the DCS is unreachable."""
    _run_as_root([systemctl("enable", FOLLOWER)])


def give_up_address() -> None:
    """Has another host take the virtual address. This one takes it back only if no other can. Raises PgctlError."""
    _run_as_root([systemctl("try-restart", KEEPALIVED.unit)])


def certify(proxy: Proxy, this_host: ThisHost, layout: Layout, now: Wall) -> str:
    """Returns this host's certificate. It is signed again if it lacks a name by which clients reach the cluster.

    Those are the addresses to which clients connect (`entries`), and the DNS names of the setting. The ones of a paired
    cluster count too, because its proxies lead to this host's server whenever that is the primary.
    """
    partner = this_host.settings.pair.proxy if this_host.settings.pair else Proxy()
    return renewal.ensure_names(
        layout, this_host.name, (*proxy.entries, *proxy.names, *partner.entries, *partner.names), now
    )


def _load_if_changed(
    unit: str, files: Sequence[File], tls_text: str, steps: Sequence[Step], layout: Layout
) -> tuple[str, ...]:
    """Writes the files and runs the steps, unless the unit's stamp shows that it has loaded the same texts.

    `tls_text` is the text of the certificates that the unit reads besides its files. The result has the unit if the steps
    were run, and is empty otherwise.
    """
    digest = stamp_text(files, tls_text)
    with privileges.as_root():
        if host.text_of(_stamp_path(unit)) == digest and all(os.path.exists(file.path) for file in files):
            return ()
    root_files = [file for file in files if file.path.startswith(f"{DIRECTORY}/")]
    owner_files = [file for file in files if file not in root_files]
    with host.locked(layout):  # the agent writes the pooler's password too
        host.Worker(layout).run(owner_files)
    try:
        _run_as_root([*root_files, *steps, File(_stamp_path(unit), digest)])
    except PgctlError as error:
        raise PgctlError(error.message, detail=error.detail, hint=f"`journalctl -u {unit}` may say why.") from error
    return (unit,)


def stamp_text(files: Sequence[File], tls_text: str) -> str:
    """Returns the digest of what a unit has loaded.

    The digest is stored, so its input must be the same text in all releases: the `repr` of a tuple, as an earlier release
    had it. Otherwise installing a package would reload every proxy.
    """
    files_text = ", ".join(
        f"File(path={file.path!r}, text={file.text!r}, mode={file.mode}, keep={file.keep})" for file in files
    )
    comma = "," if len(files) == 1 else ""  # as in the repr of a tuple with one item
    return ca.digest(f"(({files_text}{comma}), {tls_text!r})")


def _stamp_path(unit: str) -> str:
    return f"{DIRECTORY}/.{unit}.loaded"


def _run_as_root(steps: Sequence[Step]) -> None:
    with privileges.as_root():
        host.Worker(_ROOT_LAYOUT).run(steps)


def stop(unwanted: Sequence[Program], layout: Layout) -> None:
    """Stops these programs, keepalived first, and removes their main files, so that they do not start at boot."""
    for program in reversed(unwanted):
        if os.path.exists(program.path):
            _run_as_root([systemctl("stop", program.unit), Command(("rm", "-f", _stamp_path(program.unit), program.path))])
    if PGBOUNCER in unwanted:
        with suppress(FileNotFoundError):
            os.unlink(programs.auth_file_path(layout))


def removal(layout: Layout, *, by_follower: bool = False) -> tuple[Step, ...]:
    """Returns the steps that remove all that `apply` has made, except the names in the certificate.

    pgctl-proxy.service is stopped first, unless it runs these steps itself (`by_follower`). Then it must end last.
    """
    remove_proxies = (
        systemctl("stop", *(program.unit for program in programs.ALL)),
        Command(("rm", "-f", programs.auth_file_path(layout))),
        Command(("rm", "-rf", DIRECTORY), root=True),
    )
    if by_follower:
        return *remove_proxies, systemctl("disable", "--now", "--no-block", FOLLOWER)
    if not standing.has_follower():  # the service is not enabled, so this host has no proxies
        return ()
    return systemctl("disable", "--now", FOLLOWER), *remove_proxies
