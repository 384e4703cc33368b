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
from pgctl.setup import installation
from pgctl.setup.etcd import etcd_members
from pgctl.setup.files import configuration
from pgctl.setup.planning import obstacles
from pgctl.setup.proxy import services
from pgctl.setup.system import firewall, host, servers
from pgctl.setup.system.facts import ETCD_LINK, LOG_DIR, PROXY_SELINUX_DOMAINS, Directory, Host, Needs, Obstacle
from pgctl.setup.system.firewall import Firewall


def read(layout: Layout, clock: Clock, etcd: str = "") -> Host:
    """Reads the facts that do not depend on the member's needs. Raises PgctlError.

    `etcd` is the program that --etcd names.
    """
    config_text = host.text_of(layout.configuration)
    has_owner = _has_user(layout.owner)
    installed = installation.read(layout.owner)
    # The certificate request is the first file of a join, and the configuration the first one of a setup.
    has_begun = config_text is not None or os.path.exists(layout.request)
    pgctl_paths = (layout.ca_certificate, layout.ca_key, layout.certificate, layout.key, layout.etcd)
    return Host(
        name=socket.gethostname().partition(".")[0],
        addresses=host.own_addresses(),
        binaries=find_binaries(),
        servers=servers.read(layout.owner) if has_owner else (),
        system=distribution.read(),
        kernel=_read_kernel_version(),
        memory=machine.memory(),
        has_systemd=host.has_systemd(),
        has_owner=has_owner,
        has_watchdog=os.path.exists("/dev/watchdog"),
        is_configured=config_text is not None,
        is_member=config_text is not None
        and host.succeeds(("systemctl", "is-enabled", configuration.last_unit(config_text))),
        foreign_files=() if has_begun else tuple(filter(os.path.exists, pgctl_paths)),
        installation_obstacles=tuple(Obstacle(problem, advice=fix) for problem, fix in installation.obstacles(installed)),
        installation_steps=installation.steps(installed),
        etcd="" if os.path.realpath(ETCD_LINK) == etcd else etcd,
        etcd_version=host.version_of(etcd or "etcd", "--version"),
        etcd_space=host.free_space(layout.etcd_data) if host.is_empty(f"{layout.etcd_data}/member/wal") else None,
        spare_etcd=etcd_members.is_spare(clock),
        confined=_read_confined_domains(),
        logs=read_directory(LOG_DIR),
    )


def complete(this_host: Host, needs: Needs) -> Host:
    """Adds the state of the directories, ports and programs that this member needs. Raises PgctlError."""
    if needs.data_dir:
        this_host = this_host._replace(data=read_directory(needs.data_dir))
        # Without the owner this process is still root, who must not run a program that another host has named.
        if this_host.has_owner:
            this_host = this_host._replace(binaries=find_binaries(needs.bin_dir))
    # A relative log_directory, or none, is inside the data directory, and needs no check of its own.
    log_directory = str(needs.parameters.get("log_directory"))
    if os.path.isabs(log_directory):
        this_host = this_host._replace(server_logs=read_directory(log_directory))
    if needs.backups:
        this_host = this_host._replace(pgbackrest_version=host.version_of("pgbackrest", "version"))
    if needs.proxy is not None:
        claims_address = needs.is_first and not this_host.is_configured and bool(needs.proxy.virtual_address)
        is_address_taken = claims_address and services.is_address_in_use(needs.proxy.virtual_address)
        this_host = this_host._replace(proxies=services.read(needs.proxy), virtual_address_answers=is_address_taken)
    is_free = machine.ThisMachine().is_port_free
    taken_ports = tuple(port for port, address in obstacles.listeners(needs).items() if not is_free(address, port))
    opens_ports = needs.proxy is not None or not this_host.is_member
    # Only root can read a firewall's rules, and another user gets no further than a dry run.
    reads_firewalls = privileges.invoking_uid() == 0 and opens_ports and "firewall" not in needs.ignored
    firewalls = tuple(_read_firewalls(needs.address)) if reads_firewalls else ()
    return this_host._replace(taken_ports=taken_ports, firewalls=firewalls)


def with_adoptee(this_host: Host, port: int) -> Host:
    """Adds the settings and files of the server that runs on this port, if there is one."""
    server = next((server for server in this_host.servers if server.is_running and server.port == port), None)
    return this_host._replace(adoptee=servers.read_adoptee(server) if server else None)


def find_binaries(*extra_dirs: str) -> dict[str, int]:
    """Returns the directories that have the program `postgres`, each with its major version.

    It looks in the usual directories, in `extra_dirs`, and on the search path.
    """
    major_by_dir = machine.versioned_directories()
    postgres_in_path = shutil.which("postgres")
    dir_in_path = os.path.dirname(os.path.realpath(postgres_in_path)) if postgres_in_path else ""
    for bin_dir in (*extra_dirs, dir_in_path):
        if not os.path.isabs(bin_dir) or bin_dir in major_by_dir:
            continue
        if version := host.version_of(f"{bin_dir}/postgres", "--version"):
            major_by_dir[bin_dir] = int(version.partition(".")[0])
    return major_by_dir


def read_directory(path: str) -> Directory:
    """Reads the state of a directory.

    It counts as empty if it has only hidden files, lost+found, or a mount point pg_wal. The agent has the same rule.
    """
    path = os.path.realpath(path)
    nearest_existing = privileges.nearest_existing(path)
    is_usable = os.path.isdir(nearest_existing) and os.access(nearest_existing, os.R_OK | os.W_OK | os.X_OK)
    names: Iterable[str] = ()
    with suppress(OSError), privileges.as_root():  # only lists names; the data of another user must not look empty
        names = [name for name in os.listdir(path) if name != "pg_wal" or not os.path.ismount(f"{path}/{name}")]
    identifier = ""
    with suppress(OSError), Path(path, "global/pg_control").open("rb") as control:
        identifier = str(int.from_bytes(control.read(8), sys.byteorder))  # the first field of pg_control
    is_empty = all(name.startswith(".") or name == "lost+found" for name in names)
    return Directory(
        path,
        exists=nearest_existing == path,
        is_usable=is_usable,
        is_empty=is_empty,
        has_server="PG_VERSION" in names,
        identifier=identifier,
        is_mount=os.path.ismount(path),
    )


def _read_kernel_version() -> tuple[int, ...]:
    """Returns (6, 1) for a release such as 6.1.0-18-amd64."""
    return tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))


def _has_user(name: str) -> bool:
    try:
        pwd.getpwnam(name)
    except KeyError:
        return False
    return True


def _run_as_root(program: str, *arguments: str) -> str:
    """Returns the untranslated output of a program of the system. Raises PgctlError."""
    with privileges.as_root():
        return host.run(("env", "LC_ALL=C", "LANGUAGE=C", f"PATH={host.SYSTEM_PATH}", program, *arguments))


def _read_confined_domains() -> tuple[str, ...]:
    """Returns the proxies' domains for which SELinux enforces its policy."""
    try:
        is_enforcing = _run_as_root("getenforce").strip() == "Enforcing"
    except PgctlError:
        is_enforcing = (host.text_of("/sys/fs/selinux/enforce") or "").strip() == "1"
    if not is_enforcing:
        return ()
    # `semanage permissive -a DOMAIN` exempts a domain by installing a module named permissive_DOMAIN.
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
        if shutil.which(program, path=host.SYSTEM_PATH) is None:
            continue
        if name == "firewalld" and not host.succeeds(("systemctl", "is-active", name)):
            continue
        device = ""
        with suppress(PgctlError):
            interfaces = services.read_interfaces()
            device = interfaces.get(services.interface_of(address, interfaces), "")
        try:
            active_firewall = read_rules(partial(_run_as_root, program), device)
            if active_firewall is not None:
                yield active_firewall
        except PgctlError as error:
            yield Firewall(name, error=error.detail or error.message)
