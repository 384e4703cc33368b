"""`pgctl leave`: take this host out of the cluster that `setup` or `join` has put it into."""

import os
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import click

from pgctl.cli import options
from pgctl.cli.commands.control import forget
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.operations import member_operations, switchover
from pgctl.cli.output import prompt
from pgctl.config import distribution
from pgctl.model.features.backups import READ_ONLY_MARK, Ordinal
from pgctl.model.overview.pictures import Source
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.errors import ConfigError, ExitCode, PgctlError, RequestRefused, StoreUnreachable, explained
from pgctl.primitives.units import Seconds
from pgctl.setup import configuration, etcd_members, facts, host, leaving, servers, survey
from pgctl.setup.cli import first_host, hosts, outcome, proxies
from pgctl.setup.configuration import Member
from pgctl.setup.etcd_members import EtcdMembers
from pgctl.setup.facts import Server
from pgctl.setup.proxy import services, standing
from pgctl.setup.steps import Call, Command, File, Step

_LEAVE_ETCD_WITHIN = Seconds(30.0)
_READY_WITHIN = 60.0
_NO_ADDRESS = " Applications then need the address and port of the server itself."
_ALONE = "If the other hosts are gone, or have forgotten this one: pgctl leave --local."


@options.command("leave", formatted=False)
@click.option("--local", is_flag=True, help="Change only this host, and tell the cluster nothing.")
@hosts.yes
@hosts.dry_run
def leave(context: CommandContext, local: bool, yes: bool, dry_run: bool) -> ExitCode:
    """Take this host out of its cluster.

    A primary switches over first. The host's data are set aside, and its keys and passwords are deleted. The passphrase of
    the backups is set aside instead if no other member is known to have it. The host can then `join` again, also with
    another name or address. On the last host, the server becomes an ordinary service of the system, and keeps all its
    data; that of a standby cluster stays stopped. If a run is interrupted, the next one continues it.

    The command ends when the other hosts serve without this one, or when the last server accepts connections again. With
    --local it waits for no other host.
    """
    hosts.act_as_owner()
    layout = hosts.LAYOUT
    text = hosts.own_file("leave it") or ""
    if not text and not os.path.exists(layout.key):
        context.print_message("This host is in no cluster.")
        return ExitCode.DONE
    if not dry_run:
        hosts.require_root()
    hosts.use_file_of_agent(context)
    member = first_host.read_member(text) if configuration.section(text, "postgresql") else None
    name = configuration.scope_and_name(text)[1]
    tells = bool(text) and not local
    cluster = _read(context) if tells else None
    others = [each.name for each in membership.with_silent(cluster) if each.name != name] if cluster else []
    has_data = member is not None and os.path.exists(f"{member.data_dir}/PG_VERSION")
    steps: tuple[Step, ...] = ()
    fate = "It has no data."
    known = servers.read(layout.owner)
    handed_over = _handed_over(member, known) if member and has_data else None
    serves_on = has_data and ((tells and not others and not _is_standby_cluster(cluster)) or handed_over is not None)
    if member and has_data:
        steps, fate = _hand_over(context, member, known, handed_over) if serves_on else _set_aside(context, member)
        if cluster and others:
            _check(context, cluster, name)
    of_keys, fate_of_keys = _backup_keys(context, member, cluster, serves_on=serves_on) if member else ((), None)
    steps = (*leaving.release_units(servers.hold_files()), *steps, *of_keys)
    pgpass = configuration.section(text, "postgresql").get("pgpass") or os.path.expanduser(f"~{layout.owner}/pgpass")
    cleanup = leaving.remove_files(
        layout, str(pgpass), watchdog=host.succeeds(("systemctl", "is-enabled", "pgctl-watchdog"))
    )
    leads = cluster is not None and bool(others) and cluster.leader_name == name
    context.print_message(f"This host {'switches over, and then ' if leads else ''}leaves its cluster. {fate}")
    if fate_of_keys:
        context.print_message(fate_of_keys)
    if without_proxies := services.removal(layout):
        served_elsewhere = others or local or _is_standby_cluster(cluster)
        context.print_message("Its proxies stop, and sessions through them end." + ("" if served_elsewhere else _NO_ADDRESS))
    if cluster and not others and (pair := cluster.settings.pair):
        context.print_message(f"That ends {cluster.scope}. Run `pgctl unpair` on {pair.partner}, unless you have done so.")
    if dry_run:
        hosts.print_steps(context, (*without_proxies, leaving.STOP_AGENT, *steps, *cleanup))
        return ExitCode.DONE
    if not yes:
        prompt.confirm("Continue?", hint="Use --yes to skip the question.")
    context.hint_if_interrupted = f"{hosts.CONTINUE} To keep this host, let it `join` again afterwards."
    if cluster and leads:
        _switch_over(context, cluster)
    removed = standing.removed_file(layout)  # or its agent would bring the proxies back
    host.Worker(layout).run([File(removed, ""), *without_proxies])
    if cluster:
        proxies.forget(context, cluster, [name])
    host.Worker(layout).run([leaving.STOP_AGENT, Command(("rm", "-f", removed))])
    if member and handed_over is None and _runs(member):
        raise RequestRefused("the server still runs without its agent", hint="Stop it by pg_ctl, and run this again.")
    if cluster and others and name in forget.known_names(cluster, [name]):
        _forget(context, name)
    code = outcome.confirm(context, cluster) if cluster and others and has_data else ExitCode.DONE
    host.Worker(layout).run(steps)
    if tells and context.own_etcd:
        _leave_etcd(context, text, name)
    elif cluster and not others:
        context.store(cluster.scope).remove_cluster(budget=context.budget())
    host.Worker(layout).run(cleanup)
    rest = f" If the cluster still lists it, on another host: pgctl forget {name}" if text and local else ""
    context.print_message(f"This host has left.{rest}")
    return code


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
    leader = member_operations.read_picture(context, cluster).members[cluster.leader_member.name]
    if leader.source is Source.NONE:  # its key outlives it, and this member may be the one to take over
        raise RequestRefused(f"the leader {leader.name} does not answer", hint=f"`pgctl status` says more. {_ALONE}")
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
    kept = _place_aside(context, member)
    return (leaving.set_aside(place, kept),), f"Its data move to {kept}: delete them when you do not need them."


def _place_aside(context: CommandContext, member: Member) -> str:
    return f"{os.path.realpath(member.data_dir)}.left-{context.local_time():%Y%m%dT%H%M%S}"


def _keys_directory(member: Member) -> str:
    return f"{os.path.realpath(member.data_dir)}.pgbackrest"


def _backup_keys(
    context: CommandContext, member: Member, cluster: Cluster | None, *, serves_on: bool
) -> tuple[tuple[Step, ...], str | None]:
    """Returns the steps for the passphrase and the keys of the backups, and a sentence about them, if this host has any."""
    directory = _keys_directory(member)
    places = {Ordinal.FIRST: directory, Ordinal.SECOND: f"{directory}/{Ordinal.SECOND}"}
    own = [ordinal for ordinal, place in places.items() if os.path.exists(f"{place}/pgbackrest.conf")]
    if not own:
        return (), None
    if serves_on and _archives(member):
        return (), f"The passphrase and the keys of the backups stay in {directory}, because archive_command needs them."
    holders = leaving.holders_of_keys(cluster, own, member.name) if cluster else []
    step, sentence = leaving.dispose_of_keys(directory, holders, f"{_place_aside(context, member)}.pgbackrest-keys")
    return (step,), sentence


def _handed_over(member: Member, known: Sequence[Server]) -> Server | None:
    """Returns the service to which an interrupted run has given the data."""
    own = (each for each in known if each.data_dir == os.path.realpath(member.data_dir) and each.starts_at_boot)
    return next((each for each in own if each.entry or not leaving.is_written_by_agent(_settings(member))), None)


def _hand_over(
    context: CommandContext, member: Member, known: Sequence[Server], server: Server | None
) -> tuple[tuple[Step, ...], str]:
    """Returns the steps that make the last server a service of the system, and a sentence about them. Raises PgctlError."""
    if os.path.exists(f"{member.data_dir}/standby.signal"):
        hint = "If it is to serve on, promote it with `pgctl failover`. To set its data aside: pgctl leave --local."
        raise RequestRefused("the last server is a standby", hint=hint)
    if os.path.exists(f"{_keys_directory(member)}/{READ_ONLY_MARK}") and _archives(member):
        hint = "Run `pgctl backup disable` first, or its WAL would fill the disk."
        raise RequestRefused("the server archives to a repository that its cluster does not own", hint=hint)
    steps: tuple[Step, ...] = ()
    if server is None:
        server = _choose_service(member, known)
        if server.entry:
            steps = leaving.hand_over_to_debian(server, _settings(member), hosts.LAYOUT)
        else:
            config_dir = member.config_dir or server.data_dir
            settings = _settings(member)
            base = _settings(member, leaving.BASE_CONF) if leaving.is_written_by_agent(settings) else ""
            steps = leaving.hand_over_to_unit(server, config_dir, settings, base, hosts.LAYOUT)
    answers = Call("wait until the server accepts connections", partial(_await_server, context, server))
    service = f"Debian's {server.entry}" if server.entry else server.unit
    fate = (
        f"It is the last one: its server restarts as {service}, with all data, settings and passwords. "
        f"Nothing renews its certificate any more, {member.data_dir}/server.crt."
    )
    if _archives(member):
        fate += " It still archives its WAL, but nothing takes or expires backups any more: run pgBackRest from cron."
    return (*steps, *leaving.start(server), answers), fate


def _choose_service(member: Member, known: Sequence[Server]) -> Server:
    """Returns the unit that is made for these data, else a new entry in Debian's list, else a new unit.

    Raises ConfigError.
    """
    data_dir = os.path.realpath(member.data_dir)
    major = host.required_text(f"{data_dir}/PG_VERSION").strip()
    units = [each for each in known if each.data_dir == data_dir and each.unit and not each.entry]
    last_used = (host.text_of(f"{data_dir}/postmaster.opts") or "").partition('/postgres "')[0]
    candidates = (last_used, member.bin_dir, *(each.bin_dir for each in units))
    installed = survey.find_binaries(*candidates)
    fitting = [path for path in (*candidates, *installed) if str(installed.get(path)) == major]
    if not fitting:
        install = distribution.read().install_command(f"postgresql-{major}")
        raise ConfigError(f"PostgreSQL {major} is not installed", hint=f"{install}. Then run this again.")
    if unit := next((each for each in units if each.bin_dir in fitting), None):
        return unit
    taken = {each.entry for each in known if each.starts_at_boot or (each.has_user_data and each.data_dir != data_dir)}
    name = next((name for name in ("main", member.scope) if f"{major}/{name}" not in taken), "pgctl")
    of_debian = facts.debian_server(f"{major}/{name}", member.port, data_dir)
    if of_debian.bin_dir == fitting[0] and not member.config_dir and os.path.isdir(facts.DEBIAN_CONFIG_DIR):
        return of_debian
    return Server(data_dir, member.port, fitting[0], leaving.STANDALONE_UNIT)


def _settings(member: Member, name: str = "postgresql.conf") -> str:
    """Returns a configuration file of the server, whatever its encoding. Raises PgctlError."""
    path = Path(member.config_dir or member.data_dir, name)
    with explained(f"cannot read {path}"):
        return path.read_text("utf-8", "surrogateescape")


def _await_server(context: CommandContext, server: Server) -> None:
    """Raises PgctlError unless the server becomes ready. Not every unit waits for that, or fails with its server."""
    deadline = context.deadline(_READY_WITHIN)
    while (host.text_of(f"{server.data_dir}/postmaster.pid") or "").split()[-1:] != ["ready"]:
        if context.clock.now() > deadline:
            hint = f"`journalctl -u {server.unit}` and the server's log say why. {hosts.CONTINUE}"
            raise PgctlError(f"{server.unit} has not brought the server up", hint=hint)
        context.clock.sleep(Seconds(0.2))


def _archives(member: Member) -> bool:
    return ".pgbackrest/" in _settings(member)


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
    section = configuration.section(text, "etcd3")
    url = configuration.own_peer_url(host.text_of(hosts.LAYOUT.etcd) or "")
    with closing(EtcdMembers(section, context.clock)) as etcd:
        members = etcd.list()
    own = etcd_members.find_member(members, url)
    others = tuple(each.host for each in members if each != own and not each.learner)
    if own is None or not others:
        return
    host.Worker(hosts.LAYOUT).run([File(hosts.LAYOUT.configuration, configuration.with_store_hosts(text, others))])
    with closing(EtcdMembers({**section, "hosts": list(others)}, context.clock)) as etcd:
        etcd.remove(own, _LEAVE_ETCD_WITHIN)
    etcd_members.await_quorum({**section, "hosts": list(others)}, context.clock)  # they may have lost their leader
    context.print_message(f"{name} is removed from etcd. etcd: {etcd_members.fault_tolerance(tuple(set(members) - {own}))}")
