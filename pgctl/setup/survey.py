"""Reads this host into the one value on which `setup` and `join` base their plan. Changes nothing."""

import os
import pwd
import re
import shutil
import socket
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from pgctl.config import distribution, machine, privileges
from pgctl.config.layout import Layout
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError
from pgctl.setup import configuration, etcd_members, firewall, host, installation, obstacles, servers
from pgctl.setup.facts import LOG_DIR, PROXY_SELINUX_DOMAINS, Directory, Host, Needs, Obstacle
from pgctl.setup.firewall import Firewall
from pgctl.setup.proxy import services


def read(layout: Layout, clock: Clock, etcd: str = "") -> Host:
    """Reads what the user's choices build on. `etcd` is the program that --etcd names. Raises PgctlError."""
    text = host.text_of(layout.configuration)
    last_unit = "pgctl-agent" if configuration.section(text or "", "postgresql") else "pgctl-etcd"
    has_owner = _has_user(layout.owner)
    installed = installation.read(layout.owner)
    # The certificate request is the first file of a join, and the configuration the first one of a setup.
    has_begun = text is not None or os.path.exists(layout.request)
    places = (layout.ca_certificate, layout.ca_key, layout.certificate, layout.key, layout.etcd)
    return Host(
        socket.gethostname().partition(".")[0],
        host.own_addresses(),
        find_binaries(),
        servers.read(layout.owner) if has_owner else (),
        system=distribution.read(),
        kernel=tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])),
        memory=machine.memory(),
        has_systemd=host.has_systemd(),
        has_owner=has_owner,
        has_watchdog=os.path.exists("/dev/watchdog"),
        is_configured=text is not None,
        is_member=text is not None and host.succeeds(("systemctl", "is-enabled", last_unit)),
        foreign_files=() if has_begun else tuple(filter(os.path.exists, places)),
        installation_obstacles=tuple(Obstacle(problem, advice=fix) for problem, fix in installation.obstacles(installed)),
        installation_steps=installation.steps(installed),
        etcd=etcd,
        etcd_version=host.version_of(etcd or "etcd", "--version"),
        etcd_space=host.free_space(layout.etcd_data) if host.is_empty(f"{layout.etcd_data}/member/wal") else None,
        spare_etcd=etcd_members.is_spare(clock),
        confined=_read_confined_domains(),
        logs=read_directory(LOG_DIR),
    )


def complete(here: Host, needs: Needs) -> Host:
    """Adds the state of the directories, ports and programs that this member needs. Raises PgctlError."""
    if needs.data_dir:
        # Without the owner this is still root, who must not run a program that another host has named.
        here = here._replace(
            data=read_directory(needs.data_dir), binaries=find_binaries(needs.bin_dir) if here.has_owner else here.binaries
        )
    if os.path.isabs(log_directory := str(needs.parameters.get("log_directory"))):
        here = here._replace(server_logs=read_directory(log_directory))
    if needs.backups:
        here = here._replace(pgbackrest_version=host.version_of("pgbackrest", "version"))
    if needs.proxy is not None:
        claims_address = needs.is_first and not here.is_configured and bool(needs.proxy.virtual_address)
        answers = claims_address and services.is_address_in_use(needs.proxy.virtual_address)
        here = here._replace(proxies=services.read(needs.proxy), virtual_address_answers=answers)
    is_free = machine.ThisMachine().port_free
    taken = tuple(port for port, address in obstacles.listeners(needs).items() if not is_free(address, port))
    opens_ports = needs.proxy is not None or not here.is_member
    # Only root can read a firewall's rules, and another user gets no further than a dry run.
    reads_firewalls = privileges.invoker() == 0 and opens_ports and "firewall" not in needs.ignored
    return here._replace(taken_ports=taken, firewalls=tuple(_read_firewalls(needs.address)) if reads_firewalls else ())


def with_adoptee(here: Host, port: int) -> Host:
    """Adds what the server that runs on this port says of itself, if there is one."""
    server = next((each for each in here.servers if each.is_running and each.port == port), None)
    return here._replace(adoptee=servers.read_adoptee(server) if server else None)


def find_binaries(*more: str) -> dict[str, int]:
    """Returns the directories that have PostgreSQL's server, with their versions: the usual ones, and those of `more`."""
    found = machine.versioned_directories()
    in_path = shutil.which("postgres")
    for place in (*more, os.path.dirname(os.path.realpath(in_path)) if in_path else ""):
        if os.path.isabs(place) and place not in found and (version := host.version_of(f"{place}/postgres", "--version")):
            found[place] = int(version.partition(".")[0])
    return found


def read_directory(path: str) -> Directory:
    """Reads a directory. It is empty if it has only what a new volume has, as it is for the agent."""
    path = os.path.realpath(path)
    nearest = privileges.existing(path)
    is_usable = os.path.isdir(nearest) and os.access(nearest, os.R_OK | os.W_OK | os.X_OK)
    names: Iterable[str] = ()
    with suppress(OSError), privileges.as_root():  # only lists names; the data of another user must not look empty
        names = [name for name in os.listdir(path) if name != "pg_wal" or not os.path.ismount(f"{path}/{name}")]
    identifier = ""
    with suppress(OSError), Path(path, "global/pg_control").open("rb") as control:
        identifier = str(int.from_bytes(control.read(8), sys.byteorder))
    is_empty = all(name.startswith(".") or name == "lost+found" for name in names)
    return Directory(path, nearest == path, is_usable, is_empty, "PG_VERSION" in names, identifier, os.path.ismount(path))


def _has_user(name: str) -> bool:
    try:
        pwd.getpwnam(name)
    except KeyError:
        return False
    return True


def _run_as_root(program: str, *words: str) -> str:
    """Returns the untranslated output of a program of the system. Raises PgctlError."""
    with privileges.as_root():
        return host.run(("env", "LC_ALL=C", "LANGUAGE=C", f"PATH={host.SYSTEM_PATH}", program, *words))


def _read_confined_domains() -> tuple[str, ...]:
    """Returns the proxies' domains for which SELinux enforces its policy."""
    try:
        is_enforcing = _run_as_root("getenforce").strip() == "Enforcing"
    except PgctlError:
        is_enforcing = (host.text_of("/sys/fs/selinux/enforce") or "").strip() == "1"
    if not is_enforcing:
        return ()
    modules = []
    with suppress(PgctlError):
        modules = _run_as_root("semodule", "--list-modules").split()
    return tuple(domain for domain in PROXY_SELINUX_DOMAINS if f"permissive_{domain}" not in modules)


def _read_firewalls(address: str) -> Iterator[Firewall]:
    """Yields the active firewalls, with what they admit on the network device that has this address."""
    for name, program, read_rules in (
        ("firewalld", "firewall-cmd", firewall.read_firewalld),
        ("ufw", "ufw", firewall.read_ufw),
    ):
        is_installed = shutil.which(program, path=host.SYSTEM_PATH) is not None
        if not is_installed or (name == "firewalld" and not host.succeeds(("systemctl", "is-active", name))):
            continue
        device = ""
        with suppress(PgctlError):
            interfaces = services.read_interfaces()
            device = interfaces.get(services.interface_of(address, interfaces), "")
        try:
            yield from filter(None, [read_rules(partial(_run_as_root, program), device)])
        except PgctlError as error:
            yield Firewall(name, error=error.detail or error.message)
