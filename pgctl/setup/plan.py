"""The requirements for a host, and the steps that make it a member. Pure."""

from collections.abc import Mapping

from pgctl.config import distribution
from pgctl.config.layout import Layout
from pgctl.model.values import hba_lines
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.units import show_bytes
from pgctl.setup import ca, configuration, defaults
from pgctl.setup.configuration import Member
from pgctl.setup.facts import DebianServer, Host
from pgctl.setup.steps import Command, File, Step, psql, systemctl

START_ETCD = systemctl("enable", "--now", "pgctl-etcd")
STOP_ETCD = systemctl("stop", "pgctl-etcd")
START_AGENT = systemctl("enable", "--now", "pgctl-agent")
RELOAD_AGENT = systemctl("try-reload-or-restart", "pgctl-agent")
_ETCD = "/usr/local/bin/etcd"
"""This path comes before Debian's etcd in the search path."""
_SPACE_FOR_ETCD = 200 * 1024**2
"""Bytes. etcd allocates 128 MB for its log at once."""
_SUPERUSER_OF_ADOPTED = "pgctl"
_ONCE = "force-new-cluster: true\n"
READ_UNITS = systemctl("daemon-reload")


def check(host: Host, *, etcd: bool = True) -> None:
    """Raises ConfigError if the host cannot be a member yet. `etcd` says whether it must run etcd too."""
    if not host.is_root:
        raise ConfigError("only root can set a host up", hint="Run it by sudo.")
    missing = [name for name in host.missing if etcd or not name.endswith("etcd")]
    missing += [] if host.bin_dirs else ["postgres"]
    if missing:
        hints = dict.fromkeys(_advise(name, host) for name in missing)
        raise ConfigError(f"this host lacks {', '.join(dict.fromkeys(missing))}", hint="; ".join(hints))
    if etcd and host.etcd_space is not None and host.etcd_space < _SPACE_FOR_ETCD:
        raise ConfigError(
            f"the disk is full: etcd needs {show_bytes(_SPACE_FOR_ETCD)}, and has {show_bytes(host.etcd_space)}",
            hint="Free disk space below /var/lib/pgctl, and run the same command again.",
        )


def hold_back(host: Host, port: int, data_dir: str) -> tuple[Step, ...]:
    """Stops and disables the empty server that Debian has created on this port.

    Its files are kept, but are moved aside if the cluster needs their directory.

    Raises ConfigError if that server is in use.
    """
    steps: list[Step] = []
    for server in host.servers:
        own = server.data_dir == data_dir
        if (server.port != port and not own) or (own and server.used and not server.starts):
            continue  # it is not in the way, or it already belongs to the cluster
        if server.used:
            raise ConfigError(
                f"the server {server.name} has port {server.port}, and databases of its own",
                hint="`pgctl setup --adopt` makes it the first server of a cluster. With --port it stays as it is, and the "
                "new one gets another port.",
            )
        if server.starts:
            move_aside = [Command(("mv", "--no-target-directory", data_dir, f"{data_dir}.debian"))] if own else []
            steps += [systemctl("stop", server.unit), *move_aside, _not_by_itself(server)]
    return tuple(steps)


def _not_by_itself(server: DebianServer) -> Step:
    text = "# pgctl-agent runs this host's server. To have this one back: auto, on another port.\ndisabled\n"
    return File(server.start_file, text, 0o644)


def adopted(member: Member, server: DebianServer, pg_hba: str, parameters: Mapping[str, str]) -> Member:
    """The member with an existing server instead of a new one.

    All existing logins keep working. The agents get their own superuser, because others may log in as postgres.
    """
    return member._replace(
        data_dir=server.data_dir,
        bin_dir=server.bin_dir,
        superuser=_SUPERUSER_OF_ADOPTED,
        pg_hba=(*defaults.agent_rules(_SUPERUSER_OF_ADOPTED), *hba_lines.rules(pg_hba)),
        parameters=tuple(parameters.items()),
    )


def adopt(server: DebianServer, text: str, layout: Layout) -> tuple[Step, ...]:
    """Creates the roles of `text`, this host's configuration, on a running server, and hands that server to the agent."""
    roles = configuration.section(text, "postgresql")["authentication"]
    sql = f"{layout.directory}/adopt.sql"
    statements = "".join(
        f"select 'create role {role['username']}' where not exists "
        f"(select from pg_roles where rolname = '{role['username']}') \\gexec\n"
        f"alter role {role['username']} login {right} password '{role['password']}';\n"
        for role, right in ((roles["superuser"], "superuser"), (roles["replication"], "replication"))
    )
    quiet = "set log_statement = none; set log_min_duration_statement = -1; set log_min_error_statement = panic;\n"
    return (
        File(sql, f"{quiet}set password_encryption = 'scram-sha-256';\n{statements}"),
        Command(psql(server, layout.owner, "-v", "ON_ERROR_STOP=1", "-f", sql), root=True),
        Command(("rm", sql)),
        _not_by_itself(server),
    )


def prepare_etcd(host: Host) -> tuple[Step, ...]:
    """Stops the empty etcd of the distribution, and has systemd find the program that was named."""
    link = Command(("ln", "-sfn", host.etcd, _ETCD), root=True)
    stop = systemctl("disable", "--now", "etcd")
    return (*((stop,) if host.spare_etcd else ()), *((link,) if host.etcd not in ("", _ETCD) else ()))


def use_watchdog(host: Host) -> tuple[Step, ...]:
    """Gives the watchdog device, if there is one, to the agent."""
    return (systemctl("enable", "--now", "pgctl-watchdog"),) if host.has_watchdog else ()


def reset_votes(text: str, etcd: str, own: str, layout: Layout, answers: Step) -> tuple[Step, ...]:
    """The steps that make this host's etcd the only member.

    `text` and `etcd` are the present files of agent and etcd, and `own` is this etcd's address. force-new-cluster is set for
    one start only; if it stayed in the file, etcd would drop the other members at every start. `answers` waits for etcd.
    """
    etcd = etcd.replace(_ONCE, "")  # an earlier run was interrupted
    return (
        File(layout.etcd, f"{etcd}{_ONCE}"),
        systemctl("restart", "pgctl-etcd"),
        answers,
        File(layout.etcd, etcd),
        File(layout.configuration, configuration.with_store_hosts(text, (own,))),
        RELOAD_AGENT,
    )


def first_host(member: Member, host: Host, layout: Layout, text: str) -> tuple[Step, ...]:
    """The steps that create a cluster of one. Raises ConfigError.

    The configuration, `text`, is written first, because it preserves the user's answers.
    """
    adopts = member.superuser == _SUPERUSER_OF_ADOPTED
    server = next((each for each in host.servers if adopts and each.data_dir == member.data_dir and each.starts), None)
    peers = {member.name: configuration.peer_url(member.address)}
    etcd = (
        *prepare_etcd(host),
        File(layout.etcd, configuration.etcd_file(member.name, member.address, peers, layout), keep=True),
        START_ETCD,
    )
    return (
        *(() if server else hold_back(host, member.port, member.data_dir)),
        File(layout.configuration, text),
        *(adopt(server, text, layout) if server else ()),
        ca.create(layout),
        *ca.certify(layout, member.name, member.address, host.addresses),
        READ_UNITS,
        *use_watchdog(host),
        *(() if member.store else etcd),
        START_AGENT,
    )


def _advise(missing: str, host: Host) -> str:
    """The hint for a missing program or unit."""
    match missing:
        case "postgres":
            return distribution.install_command("postgresql", red_hat=host.red_hat)
        case "etcd":
            return f"{distribution.install_command('etcd-server', red_hat=host.red_hat)}, or name another one with --etcd"
        case "systemctl":
            return "A host without systemd is set up by hand: docs/install.md."
    return "Copy the unit files of pgctl to /usr/local/lib/systemd/system: docs/install.md says how."
