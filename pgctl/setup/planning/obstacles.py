"""Finds every obstacle that keeps a host from becoming a member, each with the command that removes it. Pure.

Each `_check_` function compares one part of the `Host` with the member's `Needs`, and yields the obstacles that it finds.

A host *is configured* once an earlier run has written its pgctl.yaml, and *is a member* once that run has also enabled the
agent. A witness runs only etcd, so its needs have no `data_dir`. The *adoptee* is an existing server that is to become the
first member. A server has an `entry`, such as 15/main, if Debian's tools manage it.
"""

from collections.abc import Iterator, Mapping, Sequence
from shlex import quote

from pgctl.config.distribution import Family, System
from pgctl.config.layout import Layout
from pgctl.model.features.backups import is_older, pgbackrest_needed
from pgctl.model.reports import etcd_status
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.settings import memory_limits
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.primitives.units import show_bytes, show_list
from pgctl.setup.files.configuration import CLIENT_PORT, PEER_PORT, REST_PORT
from pgctl.setup.system.facts import Adoptee, Directory, Host, Needs, Obstacle, ProxyHost, Server
from pgctl.setup.system.steps import RETIRED_SUFFIX

OLDEST_VERSIONS = {"postgresql": "13", "etcd": "3.4", "haproxy": "2.6", "pgbouncer": "1.18"}
"""The oldest versions of docs/reference/versions.md."""
IGNORABLE = ("firewall", "selinux", "memory")
"""The checks that --ignore can skip. They cannot see every way in which an administrator may have prepared a host."""
_OLDEST_UBUNTU = "24.04"
_SPACE_FOR_ETCD = 200 * 1024**2
"""Bytes. etcd allocates 128 MB for its log at once."""
_OTHER_ETCD_ADVICE = "Or name another etcd with --etcd PATH."


def find(host: Host, needs: Needs, layout: Layout) -> Iterator[Obstacle]:
    """Yields every obstacle. On a host that is a member already, only what is to be added is checked."""
    yield from host.installation_obstacles
    if not host.is_member:
        yield from _check_system(host)
    yield from _check_binaries(host, needs)
    if needs.etcd and not host.is_member:
        yield from _check_etcd(host, needs, layout)
    if needs.data_dir and not host.is_member:
        yield from _check_new_server(host, needs, layout)
    # On a configured host the programs of an earlier run may have the ports themselves.
    if not host.is_configured:
        yield from _check_ports(host, needs)
    if needs.proxy is not None:
        yield from _check_needed_proxies(host, needs.proxy, needs.proxy_advice)
    if "firewall" not in needs.ignored:
        yield from _check_firewalls(host, needs)
    if "selinux" not in needs.ignored:
        yield from _check_selinux(host, needs)


def listeners(needs: Needs) -> dict[int, str]:
    """Maps the ports of the member's etcd, REST API and server to their addresses. An empty address stands for all."""
    etcd_ports = dict.fromkeys((CLIENT_PORT, PEER_PORT), needs.address) if needs.etcd else {}
    agent_and_server_ports = dict.fromkeys((REST_PORT, needs.port), "") if needs.data_dir else {}
    return etcd_ports | agent_and_server_ports


def conflicting_servers(host: Host, needs: Needs) -> Iterator[Server]:
    """Yields the servers that use the member's data directory, or that have its port now or after a reboot."""
    for server in host.servers:
        takes_port = server.port == needs.port and (server.is_running or server.starts_at_boot)
        if server.data_dir == host.data.path or takes_port:
            yield server


def _check_new_server(host: Host, needs: Needs, layout: Layout) -> Iterator[Obstacle]:
    """Yields what keeps this host from running the member's PostgreSQL server, whether it is adopted or created."""
    if needs.adopts:
        yield from _check_adoption(host, needs)
    else:
        yield from _check_data_directory(host, needs, layout)
    yield from _check_other_servers(host, needs)
    yield from _check_settings(host, needs, layout)
    if needs.backups:
        yield from _check_backups(host, needs)


def _check_needed_proxies(host: Host, proxy: Proxy, extra_advice: str) -> Iterator[Obstacle]:
    """Yields what keeps this host from running the proxies, each with `extra_advice` added to its advice."""
    proxy_obstacles = list(check_proxies(host.proxies, proxy, host.system))
    if host.virtual_address_answers:
        proxy_obstacles.append(address_taken(proxy.virtual_address))
    for obstacle in proxy_obstacles:
        yield obstacle._replace(advice=f"{obstacle.advice} {extra_advice}".strip())


def _check_system(host: Host) -> Iterator[Obstacle]:
    if host.system.name == "ubuntu" and is_older(host.system.version, _OLDEST_UBUNTU):
        yield Obstacle(
            f"Ubuntu {host.system.version} is not supported: its Python, etcd, proxies and pgBackRest are too old",
            "do-release-upgrade",
            f"pgctl needs Ubuntu {_OLDEST_UBUNTU} or later.",
        )
    if not host.has_systemd:
        yield Obstacle("systemd does not run on this host", advice="Set such a host up by hand: docs/how-to/own-dcs.md.")


def _check_binaries(host: Host, needs: Needs) -> Iterator[Obstacle]:
    """Yields an obstacle if the user postgres is missing, or the version of PostgreSQL that the member needs."""
    install_command = host.system.install_command(f"postgresql-{needs.major}" if needs.major else "postgresql")
    lacks_adoptee = needs.adopts and host.adoptee is None  # `_check_adoption` reports that
    needs_binaries = bool(needs.data_dir) and not host.is_member and not lacks_adoptee
    if not host.has_owner or (needs_binaries and not host.binaries):
        advice = "" if needs.data_dir else "A witness runs no server, but its etcd runs as the user postgres."
        yield Obstacle("this host lacks postgres", install_command, advice)
    elif needs_binaries:
        yield from _check_postgresql_version(host, needs, install_command)


def _check_postgresql_version(host: Host, needs: Needs, install_command: str) -> Iterator[Obstacle]:
    """Yields an obstacle if the installed PostgreSQL has another major version or directory than needed, or is too old."""
    if needs.major and needs.major not in host.binaries.values():
        installed_majors = ", ".join(map(str, sorted(set(host.binaries.values())))) or "none"
        advice = (
            "Other versions than the system's own are on apt.postgresql.org." if host.system.family is Family.DEBIAN else ""
        )
        yield Obstacle(
            f"PostgreSQL {needs.major} is not installed: this host has {installed_majors}",
            install_command,
            advice,
            is_usage=needs.is_first,
        )
    elif needs.bin_dir and needs.bin_dir not in host.binaries:
        yield Obstacle(
            f"the cluster runs PostgreSQL from {needs.bin_dir}, where this host has no server that postgres can run",
            advice="Install it in that place: all hosts of a cluster need the same kind of packages.",
        )
    elif needs.bin_dir:
        yield from _check_versions({"postgresql": str(host.binaries[needs.bin_dir])}, host.system)


def _check_versions(versions: Mapping[str, str | None], system: System, advice: str = "") -> Iterator[Obstacle]:
    """Yields an obstacle for programs that are missing, broken or too old. `versions` is keyed by Debian's packages.

    A version is None if the program is not installed, and empty if it is installed and fails to run.
    """
    names = {package: package.removesuffix("-server") for package in versions}
    if missing := [package for package, version in versions.items() if version is None]:
        yield Obstacle(
            f"this host lacks {', '.join(names[package] for package in missing)}", system.install_command(*missing), advice
        )
    for package, version in versions.items():
        name = names[package]
        if version is None or name not in OLDEST_VERSIONS:
            continue
        if not version:
            yield Obstacle(f"the user postgres cannot run {name}", system.install_command(package), advice)
        elif is_older(version, OLDEST_VERSIONS[name]):
            yield Obstacle(
                f"{name} {version} is too old: pgctl needs {OLDEST_VERSIONS[name]} or later",
                system.install_command(package),
                f"If that brings no later version, take one from the program's makers. {advice}".strip(),
            )


def _check_backups(host: Host, needs: Needs) -> Iterator[Obstacle]:
    version = host.pgbackrest_version
    yield from _check_versions({"pgbackrest": version}, host.system, "The cluster has backups, so every member needs it.")
    if version and (min_version := pgbackrest_needed(version, needs.major)):
        yield Obstacle(
            f"pgbackrest {version} is too old: backups of PostgreSQL {needs.major} need {min_version} or later",
            advice="Install the version of the other hosts.",
        )


def _check_etcd(host: Host, needs: Needs, layout: Layout) -> Iterator[Obstacle]:
    version_obstacles = list(_check_versions({"etcd-server": host.etcd_version}, host.system, _OTHER_ETCD_ADVICE))
    yield from version_obstacles
    if not version_obstacles and (conflict := etcd_conflict("this host", host.etcd_version or "", needs.etcd_members)):
        yield Obstacle(conflict, advice=f"Install the version of the other hosts. {_OTHER_ETCD_ADVICE}")
    if host.etcd_space is not None and host.etcd_space < _SPACE_FOR_ETCD:
        yield Obstacle(
            f"the disk is full: etcd needs {show_bytes(_SPACE_FOR_ETCD)}, and has {show_bytes(host.etcd_space)}",
            advice=f"Free disk space for {layout.etcd_data}.",
        )
    has_etcd_data = host.etcd_space is None  # the free space is measured only if etcd has no data yet
    if has_etcd_data and not host.is_configured:
        yield Obstacle(
            f"{layout.etcd_data} has the data of an earlier cluster's etcd",
            f"systemctl stop pgctl-etcd; {_set_aside_command(layout.etcd_data)}",
        )


def etcd_conflict(name: str, installed_version: str, members: Sequence[EtcdStatus]) -> str | None:
    """Returns why the etcd installed on the host `name` is incompatible with every other member; None if it is not."""
    other_members = [member for member in members if member.version and member.name != name]
    conflicts = []
    for member in other_members:
        # The rules are those of an upgrade: as if this host ran the other member's version, and changed to its own.
        this_member = EtcdStatus(name, url="", version=member.version)
        conflicts.append(etcd_status.host_report((member, this_member), name, installed_version).problem)
    # etcd may run two versions in the middle of an upgrade, so it is enough to be compatible with one member.
    return conflicts[0] if conflicts and all(conflicts) else None


def _check_data_directory(host: Host, needs: Needs, layout: Layout) -> Iterator[Obstacle]:
    """Yields an obstacle if the data directory cannot be written, or has files that are not the cluster's to use."""
    data = host.data
    if data.is_empty:
        yield from _check_writable(data, layout, " For backups it must be able to write beside it too.")
        return
    servers = [server for server in host.servers if server.data_dir == data.path]
    is_in_use = any(server.is_running for server in servers)
    is_unused_debian_server = any(server.entry and not server.has_user_data for server in servers)
    is_stopped_former_member = bool(data.identifier) and data.identifier == needs.identifier and not is_in_use
    # These files are no obstacle: an earlier run's are the cluster's own, the plan moves Debian's unused server aside, and a
    # former member's data can be used again.
    if host.is_configured or is_unused_debian_server or is_stopped_former_member:
        return
    yield _data_directory_taken(data, servers, needs, is_in_use=is_in_use)


def _data_directory_taken(data: Directory, servers: Sequence[Server], needs: Needs, *, is_in_use: bool) -> Obstacle:
    """Returns the obstacle for a data directory with other files. Its command turns `servers` off, and renames it."""
    advice = ["It is a mount point: move its files elsewhere." if data.is_mount else "That sets them aside."]
    if needs.is_first:
        advice.append("Or name another directory with --data-dir.")
    if needs.is_first and needs.may_adopt and data.has_server:
        start_first = "" if is_in_use else "start it and "
        advice.append(f"To make that server the first member instead, {start_first}run `pgctl setup --adopt`.")
    commands = [_turn_off_command(server) for server in servers]
    if not data.is_mount:
        commands.append(_set_aside_command(data.path))
    content = "the data of an existing server" if data.has_server else "files"
    return Obstacle(f"the data directory {data.path} holds {content}", " && ".join(filter(None, commands)), " ".join(advice))


def _check_writable(directory: Directory, layout: Layout, extra_advice: str = "") -> Iterator[Obstacle]:
    if not directory.is_usable:
        yield Obstacle(
            f"the user {layout.owner} cannot {'write in' if directory.exists else 'create'} {directory.path}",
            f"install -d -o {layout.owner} -g {layout.owner} -m 700 {quote(directory.path)}",
            f"That user must also be able to enter the directories above it.{extra_advice}",
        )


def _check_other_servers(host: Host, needs: Needs) -> Iterator[Obstacle]:
    """Yields an obstacle for each server that has the member's port and users' data. The plan turns off an empty one."""
    if needs.adopts and host.adoptee is None:
        return  # one of the servers is probably the one that the user meant to adopt
    for server in conflicting_servers(host, needs):
        # A server in the member's own data directory is adopted, or is reported by `_check_data_directory`.
        if not server.has_user_data or server.data_dir == host.data.path:
            continue
        port_use = f"has port {server.port}" if server.is_running else f"takes port {server.port} at the next boot"
        advice = "That turns it off, and keeps its data."
        if needs.is_first and not needs.adopts:
            if needs.may_adopt:
                start_first = "" if server.is_running else "start it and "
                advice += f" To make it the first member instead, {start_first}run `pgctl setup --adopt`."
            advice += " With --port it stays as it is, and the new server gets another port."
        problem = f"the server {server.name} {port_use}, and has databases of its own"
        yield Obstacle(problem, _turn_off_command(server), advice)


def _turn_off_command(server: Server) -> str:
    """Returns the command after which a server neither runs nor starts at boot; empty if that is so already."""
    if not server.is_running and not server.starts_at_boot:
        return ""
    if server.entry:
        return f"systemctl stop {quote(server.unit)} && echo manual >{quote(server.start_file)}"
    if server.unit:
        return f"systemctl disable --now {quote(server.unit)}"
    return f"runuser -u postgres -- {quote(f'{server.bin_dir}/pg_ctl')} stop -D {quote(server.data_dir)}"


def _set_aside_command(directory: str) -> str:
    return f"mv -T {quote(directory)} {quote(directory + RETIRED_SUFFIX)}"


def _check_adoption(host: Host, needs: Needs) -> Iterator[Obstacle]:
    """Yields what keeps the server on the member's port from being adopted, or says that none runs there."""
    if host.adoptee is not None:
        yield from _check_adoptee(host.adoptee)
        return
    stopped_server = next((server for server in host.servers if server.port == needs.port and server.has_user_data), None)
    if stopped_server is not None:
        yield Obstacle(
            f"the server {stopped_server.name} must run to be adopted", f"systemctl start {quote(stopped_server.unit)}"
        )
        return
    running_servers = "".join(
        f" The server {server.name} has port {server.port}." for server in host.servers if server.is_running
    )
    problem = f"no server of the user postgres runs on port {needs.port}"
    yield Obstacle(problem, advice=f"Start it, or name its port with --port.{running_servers}", is_usage=True)


def _check_adoptee(adoptee: Adoptee) -> Iterator[Obstacle]:
    server = adoptee.server
    subject = f"the server {server.name}"
    if server.supervisor:
        yield Obstacle(
            f"{subject} was started by another program, in {server.supervisor}",
            advice="Two programs must not control one server. Take it out of that one's care, and start it with pg_ctl. "
            "For Patroni, see docs/guide/from-patroni.md.",
        )
    if adoptee.error:
        yield Obstacle(
            f"{subject} cannot be asked for its settings: {adoptee.error}",
            advice='The user postgres must get in as a superuser. Begin its pg_hba.conf with "local all postgres peer", '
            "and reload it.",
        )
        return
    if adoptee.is_standby:
        advice = "Adopt its primary, or follow that one with `pgctl setup --standby-of`."
        yield Obstacle(f"{subject} is a standby, and the new cluster would promote it", advice=advice)
    if not adoptee.listens:
        yield Obstacle(f"{subject} accepts no TCP connections", advice="Set listen_addresses to localhost, and restart it.")
    config_file = adoptee.files[0]
    if not config_file.endswith("/postgresql.conf"):
        advice = "Rename that file to postgresql.conf, and restart the server with it."
        yield Obstacle(f"{subject} is configured by {config_file}", advice=advice)
    for directory in adoptee.read_only:
        yield Obstacle(
            f"the agent could not write the configuration of {subject} in {directory}",
            f"chown postgres {quote(directory)}",
            "If other programs have files there too, move the server's into its data directory instead.",
        )


def _check_settings(host: Host, needs: Needs, layout: Layout) -> Iterator[Obstacle]:
    """Yields an obstacle if the cluster's log_directory cannot be written, or its parameters need too much memory."""
    # The plan creates the default log directory, `host.logs`, if that is missing.
    is_created_by_plan = not host.server_logs.exists and host.server_logs.path == host.logs.path
    if not is_created_by_plan:
        yield from _check_writable(host.server_logs, layout)
    if not needs.is_first and "memory" not in needs.ignored:
        for parameter in memory_limits.too_large(needs.parameters, host.memory):
            yield Obstacle(
                f"the cluster has {parameter}",
                advice="Lower it by `pgctl edit-config` on a member. To lower it for this host alone, add --ignore memory: "
                f"the join then stops when it has written {layout.configuration}, for you to set it there.",
            )


def _check_ports(host: Host, needs: Needs) -> Iterator[Obstacle]:
    """Yields an obstacle for each taken port. A PostgreSQL server on the member's port is left to the other checks."""
    ports_of_servers = {server.port for server in host.servers if server.is_running}
    for port in host.taken_ports:
        is_taken_by_server = port == needs.port and port in ports_of_servers
        if not is_taken_by_server:
            yield _port_taken(port)


def _port_taken(port: int) -> Obstacle:
    return Obstacle(
        f"another program has port {port}", f"ss -ltnp 'sport = :{port}'", "That shows which: stop it, or move it."
    )


def check_proxies(host: ProxyHost, proxy: Proxy, system: System) -> Iterator[Obstacle]:
    """Yields what a host lacks for these proxies: a package, a port or the network."""
    yield from _check_versions(host.versions, system)
    yield from map(_port_taken, host.taken_ports)
    if not host.has_network:
        yield Obstacle(
            f"{proxy.virtual_address} is not a host's address in a network of this host",
            advice="A virtual address is a free one in a layer-2 network that all hosts share. Without such a network use "
            "--proxy alone, behind a load balancer.",
        )


def address_taken(address: str) -> Obstacle:
    return Obstacle(f"a host has the address {address} already", advice="Name a free one, which no DHCP hands out.")


def _check_firewalls(host: Host, needs: Needs) -> Iterator[Obstacle]:
    ports = [] if host.is_member else list(listeners(needs))
    if needs.proxy is not None:
        ports += host.proxies.ports
    for firewall in host.firewalls:
        closed_ports = firewall.closed_ports(ports)
        blocked = [f"{port}/tcp" for port in closed_ports]
        blocked_virtual_address = needs.proxy.virtual_address if needs.proxy and not firewall.passes_vrrp else ""
        if blocked_virtual_address:
            blocked.append("VRRP")
        if blocked:
            verb = f"cannot be read ({firewall.error}), and may block" if firewall.error else "blocks"
            yield Obstacle(
                f"the firewall {firewall.name} {verb} {show_list(blocked)}",
                firewall.opening_command(closed_ports, blocked_virtual_address),
                "Every host of the cluster needs that. It admits all addresses, and rules for your own networks do as well. "
                "If other rules admit this traffic, add --ignore firewall.",
            )


def _check_selinux(host: Host, needs: Needs) -> Iterator[Obstacle]:
    """Yields an obstacle if SELinux would stop the proxies.

    A new member is checked even if the cluster has no proxies: they can be turned on later from another host, which cannot
    check this one.
    """
    is_new_member = bool(needs.data_dir) and not host.is_member
    may_get_proxies = needs.proxy is not None or is_new_member
    if host.confined and may_get_proxies:
        yield Obstacle(
            "SELinux is in enforcing mode, and its policy would stop pgctl's HAProxy and keepalived",
            " && ".join(f"semanage permissive -a {domain}" for domain in host.confined),
            "That exempts only these programs; semanage is in the package policycoreutils-python-utils. If the cluster is "
            "to have no proxies, or you have a policy of your own, add --ignore selinux. pgctl is untested under SELinux.",
        )
