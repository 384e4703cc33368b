"""`pgctl leave`: take this host out of the cluster that `setup` or `join` has put it into."""

import os
from contextlib import closing, suppress

import click

from pgctl.cli import options
from pgctl.cli.commands.control import forget
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations import switchover
from pgctl.cli.output import prompt
from pgctl.model import health
from pgctl.model.backup import READ_ONLY_MARK
from pgctl.model.cluster import Cluster
from pgctl.model.failover_request import FailoverRequest
from pgctl.primitives.errors import ConfigError, ExitCode, PgctlError, RequestRefused, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.setup import configuration, etcd_members, host, leaving, plan
from pgctl.setup.cli import first_host, hosts, proxies
from pgctl.setup.configuration import Member
from pgctl.setup.etcd_members import EtcdMembers
from pgctl.setup.facts import DebianServer, Host
from pgctl.setup.proxy import services, standing
from pgctl.setup.steps import Command, File, Step

_LEAVE_ETCD_WITHIN = Seconds(30.0)
_NO_ADDRESS = " Applications then need the address and port of the server itself."
_ALONE = "If the other hosts are gone, or have forgotten this one: pgctl leave --local."


@options.command("leave", formatted=False)
@click.option("--local", is_flag=True, help="Change only this host, and tell the cluster nothing.")
@hosts.yes
@hosts.dry_run
def leave(context: CommandContext, local: bool, yes: bool, dry_run: bool) -> None:
    """Take this host out of its cluster.

    A primary switches over first. The host's data are set aside. The host can then `join` again, also with another name or
    address. On the last host, the server becomes an ordinary Debian server, and keeps all its data; that of a standby
    cluster stays stopped. If a run is interrupted, the next one continues it.
    """
    hosts.act_as_owner()
    here, layout = hosts.read_host(context), hosts.LAYOUT
    text = hosts.own_file("leave it") or ""
    if not text and not os.path.exists(layout.key):
        context.print_message("This host is in no cluster.")
        return
    if not dry_run:
        plan.check(here, etcd=False)
    hosts.use_file_of_agent(context)
    member = first_host.read_member(text) if configuration.section(text, "postgresql") else None
    name, tells = configuration.names(text)[1], bool(text) and not local
    cluster = _read(context) if tells else None
    others = [each.name for each in health.with_silent(cluster) if each.name != name] if cluster else []
    has_data = member is not None and os.path.exists(f"{member.data_dir}/PG_VERSION")
    steps: tuple[Step, ...] = ()
    outcome = "It has no data."
    if member and has_data:
        serves_on = (tells and not others and not _is_standby_cluster(cluster)) or _debian_server(member, here) is not None
        steps, outcome = _to_debian(member, here) if serves_on else _set_aside(context, member)
        if cluster and others:
            _check(context, cluster, name)
    pgpass = configuration.section(text, "postgresql").get("pgpass") or os.path.expanduser(f"~{layout.owner}/pgpass")
    cleanup = leaving.remove_files(layout, str(pgpass), watchdog=here.has_watchdog)
    leads = cluster is not None and bool(others) and cluster.leader_name == name
    context.print_message(f"This host {'switches over, and then ' if leads else ''}leaves its cluster. {outcome}")
    if without_proxies := services.removal(layout):
        served_elsewhere = others or local or _is_standby_cluster(cluster)
        context.print_message("Its proxies stop, and sessions through them end." + ("" if served_elsewhere else _NO_ADDRESS))
    if cluster and not others and (pair := cluster.settings.pair):
        context.print_message(f"That ends {cluster.scope}. Run `pgctl unpair` on {pair.partner}, unless you have done so.")
    if dry_run:
        hosts.print_steps(context, (*without_proxies, leaving.STOP_AGENT, *steps, *cleanup))
        return
    if not yes:
        prompt.confirm("Continue?", hint="Use --yes to skip the question.")
    context.if_interrupted = hosts.CONTINUE
    if cluster and leads:
        _switch_over(context, cluster)
    removed = standing.removed_file(layout)  # or its agent would bring the proxies back
    host.Worker(layout).run([File(removed, ""), *without_proxies])
    if cluster:
        proxies.forget(context, cluster, [name])
    host.Worker(layout).run([leaving.STOP_AGENT, Command(("rm", "-f", removed))])
    if member and _debian_server(member, here) is None and _runs(member):
        raise RequestRefused("the server still runs without its agent", hint="Stop it by pg_ctl, and run this again.")
    if cluster and others and name in forget.known_names(cluster, [name]):
        _forget(context, name)
    host.Worker(layout).run(steps)
    if tells and context.own_etcd:
        _leave_etcd(context, text, name)
    elif cluster and not others:
        context.store(cluster.scope).remove_cluster(budget=context.budget())
    host.Worker(layout).run(cleanup)
    rest = f" If the cluster still lists it, on another host: pgctl forget {name}" if text and local else ""
    context.print_message(f"This host has left.{rest}")


def _read(context: CommandContext) -> Cluster | None:
    """Returns the cluster, or None if no agent has created it. Raises StoreUnreachable."""
    try:
        return context.read_cluster()
    except NoSuchCluster:
        return None
    except StoreUnreachable as error:
        error.hint = f"{error.hint} {_ALONE}".strip()
        raise


def _is_standby_cluster(cluster: Cluster | None) -> bool:
    return cluster is not None and cluster.settings.standby_cluster is not None


def _check(context: CommandContext, cluster: Cluster, name: str) -> None:
    """Raises RequestRefused unless the cluster can do without this member."""
    if cluster.settings.pause:
        raise RequestRefused("no host leaves in maintenance mode", hint="Use `pgctl resume` or `pgctl start` first.")
    if cluster.leader_member is None:
        raise RequestRefused(f"{cluster.scope} has no leader", hint=f"`pgctl explain` says why. {_ALONE}")
    if cluster.leader_name == name:
        try:
            switchover.rehearse(context, cluster, FailoverRequest(name, None), "switchover")
        except RequestRefused as error:
            error.hint = f"{error.hint} `pgctl forget NAME` removes a member that is permanently lost.".strip()
            raise


def _set_aside(context: CommandContext, member: Member) -> tuple[tuple[Step, ...], str]:
    """Returns the steps that make room for another clone, and a sentence about them."""
    place = os.path.realpath(member.data_dir)
    if os.path.ismount(place) or not os.access(os.path.dirname(place), os.W_OK):
        return (), f"Its data stay in {place}, which cannot be renamed: empty it before this host joins another cluster."
    kept = f"{place}.left-{context.local_time():%Y%m%dT%H%M%S}"
    return (leaving.set_aside(place, kept),), f"Its data move to {kept}: delete them when you do not need them."


def _debian_server(member: Member, here: Host) -> DebianServer | None:
    """Returns the entry that an interrupted run has made."""
    return next((each for each in here.servers if each.data_dir == member.data_dir and each.starts), None)


def _to_debian(member: Member, here: Host) -> tuple[tuple[Step, ...], str]:
    """Returns the steps that hand the last server to Debian, and a sentence about them. Raises PgctlError."""
    if os.path.exists(f"{member.data_dir}/standby.signal"):
        hint = "If it is to serve on, promote it with `pgctl failover`. To set its data aside: pgctl leave --local."
        raise RequestRefused("the last server is a standby", hint=hint)
    if os.path.exists(f"{os.path.realpath(member.data_dir)}.pgbackrest/{READ_ONLY_MARK}") and _archives(member):
        hint = "Run `pgctl backup disable` first, or its WAL would fill the disk."
        raise RequestRefused("the server archives to a repository that its cluster does not own", hint=hint)
    version = host.required_text(f"{member.data_dir}/PG_VERSION").strip()
    server, steps = _debian_server(member, here), tuple[Step, ...]()
    if server is None:
        known = {each.name: each for each in here.servers}
        taken = {name for name, each in known.items() if each.starts or (each.used and each.data_dir != member.data_dir)}
        free = [name for name in ("main", member.scope) if f"{version}/{name}" not in taken]
        server = DebianServer(f"{version}/{next(iter(free), 'pgctl')}", member.port, True, True, member.data_dir)
        if not os.path.isdir(server.bin_dir):
            raise ConfigError(f"Debian's postgresql-{version} is not installed", hint="Install it, and run this again.")
        settings = host.required_text(f"{member.data_dir}/postgresql.conf")
        steps = leaving.to_debian(server, settings, hosts.LAYOUT, replaces=server.name in known)
    return (*steps, *leaving.start(server)), (
        f"It is the last one: its server restarts as Debian's {server.name}, with all data, settings and passwords. "
        f"Nothing renews its certificate any more, {member.data_dir}/server.crt."
    )


def _archives(member: Member) -> bool:
    return ".pgbackrest/" in host.required_text(f"{member.data_dir}/postgresql.conf")


def _runs(member: Member) -> bool:
    with suppress(PgctlError):
        return bool(host.run((f"{member.bin_dir}/pg_ctl", "status", "-D", member.data_dir)))
    return False


def _switch_over(context: CommandContext, cluster: Cluster) -> None:
    request = FailoverRequest(cluster.leader_name, None)
    result = switchover.run(context, cluster, request, member_operations.ask_cluster(context, cluster))
    if result.code is not ExitCode.DONE:
        raise PgctlError("this host is still a member: the switchover did not succeed", detail=result.detail)


def _forget(context: CommandContext, name: str) -> None:
    (result,) = forget.run(context, context.read_cluster(), [name])
    if result.outcome not in member_operations.SUCCESSFUL:
        raise PgctlError(f"the leader has not forgotten {name}", detail=result.text, hint=hosts.CONTINUE)


def _leave_etcd(context: CommandContext, text: str, name: str) -> None:
    """Removes this host's etcd member, through the others. Raises PgctlError."""
    section, url = configuration.section(text, "etcd3"), configuration.own_peer_url(host.text_of(hosts.LAYOUT.etcd) or "")
    with closing(EtcdMembers(section, context.clock)) as etcd:
        members = etcd.list()
    own = etcd_members.of_host(members, url)
    others = tuple(each.host for each in members if each != own and not each.learner)
    if own is None or not others:
        return
    host.Worker(hosts.LAYOUT).run([File(hosts.LAYOUT.configuration, configuration.with_store_hosts(text, others))])
    with closing(EtcdMembers({**section, "hosts": list(others)}, context.clock)) as etcd:
        etcd.remove(own, _LEAVE_ETCD_WITHIN)
    context.print_message(f"{name} is removed from etcd. etcd: {etcd_members.fault_tolerance(tuple(set(members) - {own}))}")
