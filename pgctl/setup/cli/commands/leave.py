"""Implements `pgctl leave`, which takes this host out of the cluster that `setup` or `join` has put it into.

Usually the host's data are *set aside*: the data directory is renamed. On the cluster's last host they are *handed over*
instead: an ordinary systemd service runs the server from then on. An *entry* is a server as Debian's pg_lsclusters lists it,
such as 17/main. A *plain unit* is any other systemd unit that runs a server.

`_plan_departure` decides everything without changing anything, `_propose` announces the plan, and `_depart` carries it out.
"""

import os
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import click

from pgctl.cli import options
from pgctl.cli.changes.record import SUCCESSFUL, Outcome
from pgctl.cli.commands.control import forget
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.doctor.survey import ask_members
from pgctl.cli.operations.switchover import switchover
from pgctl.cli.procedures import consent, long_transactions, member_operations
from pgctl.cli.procedures.consent import Proposal
from pgctl.config import distribution
from pgctl.model.failover import sync_candidate
from pgctl.model.features.backups import READ_ONLY_MARK, Ordinal
from pgctl.model.overview import acting_leader
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server import agent_files
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import (
    ConfigError,
    OutcomeUnknown,
    PgctlError,
    RequestRefused,
    StoreUnreachable,
    explained,
)
from pgctl.primitives.units import Seconds
from pgctl.setup.cli import first_host, hosts, outcome, proxies
from pgctl.setup.etcd import etcd_members
from pgctl.setup.etcd.etcd_members import EtcdMembers
from pgctl.setup.files import configuration
from pgctl.setup.files.configuration import Member
from pgctl.setup.membership import leaving, survey
from pgctl.setup.proxy import services, standing
from pgctl.setup.system import facts, host, servers
from pgctl.setup.system.facts import Server
from pgctl.setup.system.steps import Call, Command, File, Step, edit_file
from pgctl.verdict import reboot, stop_costs

_LEAVE_ETCD_WITHIN = Seconds(30.0)
_READY_WITHIN = 60.0
_DIRECT_CONNECTION_NOTE = " Applications then need the address and port of the server itself."
_LOCAL_HINT = "If the other hosts are gone, or have forgotten this one: pgctl leave --local."
_FORGET_HINT = "`pgctl forget NAME` removes a member that is permanently lost."
# The titles of the changes:
_STOP = "the stop of this host's proxies and agent"
_DATA = "the move of its data"
_DCS = "its removal from the DCS"
_CLEANUP = "the deletion of its keys and configuration"


class _Departure(NamedTuple):
    """What the command has found out and planned, before it changes anything."""

    config_text: str
    """The agent's configuration. It is empty if a `setup` or `join` was interrupted before writing it."""
    name: str
    member: Member | None
    """None if the host has no server, as on a witness."""
    informs_cluster: bool
    """False with --local, and without a configuration: then only this host is changed."""
    cluster: Cluster | None
    """None if the cluster is not informed, or if no agent has created it."""
    other_names: Sequence[str]
    """The cluster's other members, including unreachable ones."""
    has_data: bool
    is_handed_over: bool
    """Whether an interrupted run has already given the data to a systemd service."""
    needs_switchover: bool
    keeps_serving: bool
    """Whether the server is handed over to a systemd service."""
    proxy_steps: Sequence[Step]
    data_steps: tuple[Step, ...]
    """The steps that set the data aside or hand them over, and that deal with the keys of the backups."""
    cleanup_steps: Sequence[Step]
    data_message: str
    keys_message: str | None
    deletes_keys: bool
    warnings: Sequence[str]


@options.command("leave")
@click.option("--local", is_flag=True, help="Change only this host, and tell the cluster nothing.")
@hosts.yes
@hosts.dry_run
def leave(context: CommandContext, local: bool, yes: bool, dry_run: bool) -> None:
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
    config_text = hosts.read_config_text("leave it") or ""
    # A key without a configuration is left from an interrupted `setup` or `join`, and has to be removed too.
    if not config_text and not os.path.exists(layout.key):
        context.print_message("This host is in no cluster.")
        return
    if not dry_run:
        hosts.require_root()
    hosts.use_file_of_agent(context)
    # The names of what is set aside are announced, so they must not change with the time that the answer takes.
    propose = partial(
        _propose, context, config_text, f".{agent_files.LEFT.prefix}-{context.local_time():%Y%m%dT%H%M%S}", local=local
    )
    if dry_run:
        announcement, departure = propose()
        context.print_message(*announcement.lines)
        context.warn(*announcement.warnings)
        steps = (*departure.proxy_steps, leaving.STOP_AGENT, *departure.data_steps, *departure.cleanup_steps)
        hosts.print_steps(context, steps)
        return
    departure = consent.obtain_aloud(context, propose, force=yes)
    _depart(context, departure)
    advice = ""
    if config_text and local:
        advice = f" If the cluster still lists it, on another host: pgctl forget {departure.name}"
    context.print_message(f"This host has left.{advice}")


def _plan_departure(context: CommandContext, config_text: str, suffix: str, *, local: bool) -> _Departure:
    """Decides what happens to this host's data and files, and changes nothing. Raises PgctlError if it cannot leave.

    `suffix` is added to the names of the directories that are set aside.
    """
    layout = hosts.LAYOUT
    member = first_host.read_member(config_text) if configuration.section(config_text, "postgresql") else None
    _, name = configuration.scope_and_name(config_text)
    informs_cluster = bool(config_text) and not local
    cluster = _read_cluster(context) if informs_cluster else None
    other_names = [other.name for other in membership.with_silent(cluster) if other.name != name] if cluster else []
    has_data = member is not None and os.path.exists(f"{member.data_dir}/PG_VERSION")
    host_servers = servers.read(layout.owner)
    handed_over_service = _find_handed_over_service(member, host_servers) if member and has_data else None
    # The last server of a standby cluster is not handed over: it stays stopped, and its data are set aside.
    is_last_host = informs_cluster and not other_names and not _is_standby_cluster(cluster)
    keeps_serving = has_data and (is_last_host or handed_over_service is not None)

    server_steps: tuple[Step, ...] = ()
    data_message = "It has no data."
    if member and keeps_serving:
        server_steps, data_message = _plan_hand_over(context, member, host_servers, handed_over_service)
    elif member and has_data:
        server_steps, data_message = _plan_set_aside(member, suffix)
    warnings = _check_can_leave(context, cluster, name, has_server=has_data and bool(other_names)) if cluster else ()
    key_steps, keys_message, deletes_keys = _plan_backup_keys(member, cluster, suffix, keeps_serving=keeps_serving)
    # pgctl has kept other systemd units from starting the server by drop-in files, which must go first.
    release_steps = leaving.release_units(servers.hold_files())
    return _Departure(
        config_text=config_text,
        name=name,
        member=member,
        informs_cluster=informs_cluster,
        cluster=cluster,
        other_names=other_names,
        has_data=has_data,
        is_handed_over=handed_over_service is not None,
        needs_switchover=cluster is not None and bool(other_names) and cluster.leader_name == name,
        keeps_serving=keeps_serving,
        proxy_steps=services.removal(layout),
        data_steps=(*release_steps, *server_steps, *key_steps),
        cleanup_steps=_plan_cleanup(config_text),
        data_message=data_message,
        keys_message=keys_message,
        deletes_keys=deletes_keys,
        warnings=warnings,
    )


def _plan_cleanup(config_text: str) -> Sequence[Step]:
    """Returns the last steps, which delete this host's keys, passwords and configuration."""
    layout = hosts.LAYOUT
    pgpass = configuration.section(config_text, "postgresql").get("pgpass") or os.path.expanduser(f"~{layout.owner}/pgpass")
    has_watchdog = host.succeeds(("systemctl", "is-enabled", "pgctl-watchdog"))
    return leaving.remove_files(layout, str(pgpass), watchdog=has_watchdog)


def _propose(context: CommandContext, config_text: str, suffix: str, *, local: bool) -> Proposal[_Departure]:
    """Plans the departure, and announces it. Raises PgctlError if this host cannot leave."""
    hosts.require_unchanged(config_text, ignore_etcd_hosts=True)
    departure = _plan_departure(context, config_text, suffix, local=local)
    cluster = departure.cluster
    switches_over = "switches over, and then " if departure.needs_switchover else ""
    steps = [f"This host {switches_over}leaves its cluster. {departure.data_message}", departure.keys_message or ""]
    if departure.proxy_steps:
        served_elsewhere = departure.other_names or local or _is_standby_cluster(cluster)
        steps.append(
            "Its proxies stop, and sessions through them end." + ("" if served_elsewhere else _DIRECT_CONNECTION_NOTE)
        )
    if cluster and not departure.other_names and (pair := cluster.settings.pair):
        steps.append(f"That ends {cluster.scope}. Run `pgctl unpair` on {pair.partner}, unless you have done so.")
    is_incurred = {
        "a switchover": departure.needs_switchover,
        "the end of the cluster": cluster is not None and not departure.other_names,
        "the end of the server on this host": departure.has_data and not departure.keeps_serving,
        "the end of the sessions through its proxies": bool(departure.proxy_steps),
        "the deletion of the backups' passphrase": departure.deletes_keys,
    }
    is_made = {_STOP: True, _DATA: bool(departure.data_steps), _DCS: departure.informs_cluster, _CLEANUP: True}
    announcement = Announcement(
        "departure",
        tuple(steps),
        question="Continue?",
        costs=tuple(Cost(what) for what, applies in is_incurred.items() if applies),
        changes=tuple(title for title, applies in is_made.items() if applies),
        if_unfinished=f"{hosts.CONTINUE} To keep this host, let it `join` again afterwards.",
    )
    if cluster and not departure.keeps_serving:
        announcement = long_transactions.add(context, announcement, [cluster.member(departure.name)])
    return Proposal(stop_costs.with_warnings(announcement, departure.warnings), departure)


def _depart(context: CommandContext, departure: _Departure) -> None:
    """Takes this host out of the cluster and out of etcd. Raises PgctlError."""
    if departure.cluster and departure.needs_switchover:
        _switch_over(context, departure.cluster)
    with context.outbox.carrying_out(_STOP):
        _stop_proxies_and_agent(context, departure)
    _leave_other_members(context, departure)
    with context.outbox.carrying_out(_DATA):
        hosts.run_steps(context, departure.data_steps)
    with context.outbox.carrying_out(_DCS):
        _leave_dcs(context, departure)
    with context.outbox.carrying_out(_CLEANUP):
        hosts.run_steps(context, departure.cleanup_steps)


def _stop_proxies_and_agent(context: CommandContext, departure: _Departure) -> None:
    """Removes this host's proxies, and stops its agent. Raises RequestRefused if the agent's server keeps running."""
    removal_marker = standing.removed_file(hosts.LAYOUT)  # without this file the agent would bring the proxies back
    hosts.run_steps(context, [File(removal_marker, ""), *departure.proxy_steps])
    if departure.cluster:
        proxies.forget_hosts(context, departure.cluster, [departure.name])
    # The leader may have failed since the plan was made, and then this server may have the only copy of its commits.
    if departure.has_data and departure.other_names and context.read_cluster().leader_name in (None, departure.name):
        raise RequestRefused("the agent is not stopped, because no other member is the leader now", hint=hosts.CONTINUE)
    hosts.run_steps(context, [leaving.STOP_AGENT, Command(("rm", "-f", removal_marker))])
    if departure.member and not departure.is_handed_over and _is_running(departure.member):
        raise RequestRefused("the server still runs without its agent", hint="Stop it by pg_ctl, and run this again.")


def _leave_other_members(context: CommandContext, departure: _Departure) -> None:
    """Has the other members, if any, forget this one, and waits until they serve without its server."""
    cluster = departure.cluster
    if not cluster or not departure.other_names:
        return
    # The cluster may keep nothing of this member any more, as after an interrupted run.
    if departure.name in forget.known_names(cluster, [departure.name]):
        _forget(context, departure.name)
    if departure.has_data:
        outcome.confirm(context, cluster)


def _leave_dcs(context: CommandContext, departure: _Departure) -> None:
    """Removes this host from the cluster's own etcd. The last host deletes the cluster's keys from an external DCS."""
    cluster = departure.cluster
    if departure.informs_cluster and context.own_etcd:
        _leave_etcd(context, departure.config_text, departure.name)
    elif cluster and not departure.other_names:
        context.store(cluster.scope).remove_cluster(budget=context.budget())


def _read_cluster(context: CommandContext) -> Cluster | None:
    """Returns the cluster, or None if no agent has created it. Raises StoreUnreachable."""
    try:
        return context.read_cluster()
    except NoSuchCluster:
        return None
    except StoreUnreachable as error:
        error.hint = f"{error.hint} {_LOCAL_HINT}".strip()
        raise


def _is_standby_cluster(cluster: Cluster | None) -> bool:
    return cluster is not None and cluster.settings.standby_cluster is not None


def _check_can_leave(context: CommandContext, cluster: Cluster, name: str, *, has_server: bool) -> tuple[str, ...]:
    """Returns what clients lose without this host. Raises RequestRefused unless the cluster can do without it.

    `has_server` says that the other members lose a server. Otherwise only etcd may need the host.
    """
    reading = ask_members(context, cluster)
    if has_server:
        _check_leader(context, cluster, reading.answers, name)
    if reasons := tuple(reboot.departure_blockers(reading, name)):
        raise RequestRefused(f"{name} cannot leave now", detail="; ".join(reasons), hint=_FORGET_HINT)
    return tuple(reboot.departure_warnings(reading, name)) if has_server else ()


def _check_leader(context: CommandContext, cluster: Cluster, answers: Sequence[PeerStatus], name: str) -> None:
    """Raises RequestRefused unless there is a leader that can forget this member, or hand over if it is this member."""
    if cluster.settings.pause:
        raise RequestRefused("no host leaves in maintenance mode", hint="Use `pgctl resume` or `pgctl start` first.")
    if cluster.leader_member is None:
        raise RequestRefused(f"{cluster.scope} has no leader", hint=f"`pgctl explain` says why. {_LOCAL_HINT}")
    acting_leader.require_answer(cluster, answers)
    if cluster.leader_name == name:
        try:
            switchover.rehearse(context, cluster, sync_candidate.request_to_hand_over(cluster, name), "switchover")
        except RequestRefused as error:
            error.hint = f"{error.hint} {_FORGET_HINT}".strip()
            raise


def _plan_set_aside(member: Member, suffix: str) -> tuple[tuple[Step, ...], str]:
    """Returns the steps that rename the data directory, so that the host can join again, and a message about that."""
    data_dir = os.path.realpath(member.data_dir)
    if os.path.ismount(data_dir) or not os.access(os.path.dirname(data_dir), os.W_OK):
        return (), f"Its data stay in {data_dir}, which cannot be renamed: empty it before this host joins another cluster."
    new_path = data_dir + suffix
    return (leaving.set_aside(data_dir, new_path),), f"Its data move to {new_path}: delete them when you do not need them."


def _keys_directory(member: Member) -> str:
    return agent_files.BACKUP_KEYS.path(os.path.realpath(member.data_dir))


def _plan_backup_keys(
    member: Member | None, cluster: Cluster | None, suffix: str, *, keeps_serving: bool
) -> tuple[tuple[Step, ...], str | None, bool]:
    """Returns the steps that dispose of the backups' passphrase and keys, a message, and whether they are deleted."""
    if member is None:
        return (), None, False
    directory = _keys_directory(member)
    directory_of_repository = {Ordinal.FIRST: directory, Ordinal.SECOND: f"{directory}/{Ordinal.SECOND}"}
    repositories = [
        ordinal for ordinal, path in directory_of_repository.items() if os.path.exists(f"{path}/pgbackrest.conf")
    ]
    if not repositories:
        return (), None, False
    if keeps_serving and _is_archiving(member):
        return (
            (),
            f"The passphrase and the keys of the backups stay in {directory}, because archive_command needs them.",
            False,
        )
    # The keys are deleted only if another member is known to have them. Otherwise they are set aside.
    holders = leaving.holders_of_keys(cluster, repositories, member.name) if cluster else []
    step, message = leaving.dispose_of_keys(
        directory, holders, f"{os.path.realpath(member.data_dir)}{suffix}.pgbackrest-keys"
    )
    return (step,), message, bool(holders)


def _find_handed_over_service(member: Member, host_servers: Sequence[Server]) -> Server | None:
    """Returns the systemd service to which an interrupted run has already handed the data over, if there is one."""
    for server in host_servers:
        if server.data_dir != os.path.realpath(member.data_dir) or not server.starts_at_boot:
            continue
        # A plain unit has the data only once the hand-over has replaced the agent's postgresql.conf. Debian's entry has a
        # postgresql.conf of its own, so for an entry it is enough that it starts at boot.
        if server.entry or not leaving.is_written_by_agent(_read_server_config(member)):
            return server
    return None


def _plan_hand_over(
    context: CommandContext, member: Member, host_servers: Sequence[Server], server: Server | None
) -> tuple[tuple[Step, ...], str]:
    """Returns the steps that make the last server an ordinary systemd service, and a message about that.

    `server` is the service that an interrupted run has prepared, if any. Raises PgctlError.
    """
    if os.path.exists(f"{member.data_dir}/standby.signal"):
        hint = "If it is to serve on, promote it with `pgctl failover`. To set its data aside: pgctl leave --local."
        raise RequestRefused("the last server is a standby", hint=hint)
    # That file forbids writing to the repository, so archive_command would fail for ever.
    if os.path.exists(f"{_keys_directory(member)}/{READ_ONLY_MARK}") and _is_archiving(member):
        hint = "Run `pgctl backup disable` first, or its WAL would fill the disk."
        raise RequestRefused("the server archives to a repository that its cluster does not own", hint=hint)
    steps: tuple[Step, ...] = ()
    if server is None:
        server = _choose_service(member, host_servers)
        if server.entry:
            steps = leaving.hand_over_to_debian(server, _read_server_config(member), hosts.LAYOUT)
        else:
            config_dir = member.config_dir or server.data_dir
            settings = _read_server_config(member)
            # The agent's postgresql.conf includes a base file with the server's other settings.
            base_settings = _read_server_config(member, leaving.BASE_CONF) if leaving.is_written_by_agent(settings) else ""
            steps = leaving.hand_over_to_unit(server, config_dir, settings, base_settings, hosts.LAYOUT)
    wait_step = Call("wait until the server accepts connections", partial(_await_server, context, server))
    service = f"Debian's {server.entry}" if server.entry else server.unit
    data_message = (
        f"It is the last one: its server restarts as {service}, with all data, settings and passwords. "
        f"Nothing renews its certificate any more, {member.data_dir}/server.crt."
    )
    if _is_archiving(member):
        data_message += (
            " It still archives its WAL, but nothing takes or expires backups any more: run pgBackRest from cron."
        )
    return (*steps, *leaving.start(server), wait_step), data_message


def _choose_service(member: Member, host_servers: Sequence[Server]) -> Server:
    """Chooses the service that will run the server. Raises ConfigError if its PostgreSQL version is not installed.

    The first choice is an existing unit for this data directory, the second a new entry in Debian's list of clusters
    (pg_lsclusters), and the last a new unit.
    """
    data_dir = os.path.realpath(member.data_dir)
    major = host.required_text(f"{data_dir}/PG_VERSION").strip()
    units = [server for server in host_servers if server.data_dir == data_dir and server.unit and not server.entry]
    # postmaster.opts holds the last command line, such as: /usr/lib/postgresql/17/bin/postgres "-D" ...
    last_bin_dir = (host.text_of(f"{data_dir}/postmaster.opts") or "").partition('/postgres "')[0]
    candidate_bin_dirs = (last_bin_dir, member.bin_dir, *(server.bin_dir for server in units))
    major_of_bin_dir = survey.find_binaries(*candidate_bin_dirs)
    # The directories with the version of the data, best first: the candidates, then any other that was found.
    matching_bin_dirs = [
        path for path in (*candidate_bin_dirs, *major_of_bin_dir) if str(major_of_bin_dir.get(path)) == major
    ]
    if not matching_bin_dirs:
        install_command = distribution.read().install_command(f"postgresql-{major}")
        raise ConfigError(f"PostgreSQL {major} is not installed", hint=f"{install_command}. Then run this again.")
    if unit := next((server for server in units if server.bin_dir in matching_bin_dirs), None):
        return unit
    # An entry's name may be reused unless its server starts at boot, or has databases in another directory.
    taken_entries = {
        server.entry
        for server in host_servers
        if server.starts_at_boot or (server.has_user_data and server.data_dir != data_dir)
    }
    name = next((name for name in ("main", member.scope) if f"{major}/{name}" not in taken_entries), "pgctl")
    debian_server = facts.debian_server(f"{major}/{name}", member.port, data_dir)
    # A Debian entry needs Debian's own programs and layout, and a member without a separate config_dir.
    has_debian_binaries = debian_server.bin_dir == matching_bin_dirs[0]
    if has_debian_binaries and not member.config_dir and os.path.isdir(facts.DEBIAN_CONFIG_DIR):
        return debian_server
    return Server(data_dir, member.port, matching_bin_dirs[0], leaving.STANDALONE_UNIT)


def _read_server_config(member: Member, name: str = "postgresql.conf") -> str:
    """Returns a configuration file of the server, whatever its encoding. Raises PgctlError."""
    path = Path(member.config_dir or member.data_dir, name)
    with explained(f"cannot read {path}"):
        return path.read_text("utf-8", "surrogateescape")


def _await_server(context: CommandContext, server: Server) -> None:
    """Raises PgctlError unless the server becomes ready. Not every unit waits for that, or fails with its server."""

    def attempt() -> None:
        if not _is_ready(server):
            hint = f"`journalctl -u {server.unit}` and the server's log say why. {hosts.CONTINUE}"
            raise PgctlError(f"{server.unit} has not brought the server up", hint=hint)

    hosts.retry(context, attempt, _READY_WITHIN)


def _is_ready(server: Server) -> bool:
    """Returns whether the server accepts connections, which the last line of postmaster.pid says."""
    words = (host.text_of(f"{server.data_dir}/postmaster.pid") or "").split()
    return bool(words) and words[-1] == "ready"


def _is_archiving(member: Member) -> bool:
    """Returns whether postgresql.conf refers to pgctl's configuration of pgBackRest, as archive_command does."""
    return ".pgbackrest/" in _read_server_config(member)


def _is_running(member: Member) -> bool:
    with suppress(PgctlError):
        return bool(host.run((f"{member.bin_dir}/pg_ctl", "status", "-D", member.data_dir)))
    return False


def _switch_over(context: CommandContext, cluster: Cluster) -> None:
    request = sync_candidate.request_to_hand_over(cluster, cluster.leader_name)
    result = switchover.run(context, cluster, request, member_operations.ask_cluster(context, cluster))
    if result.outcome is Outcome.UNKNOWN:
        raise OutcomeUnknown("this host is still a member: the outcome of the switchover is not known", detail=result.detail)
    if result.outcome is not Outcome.DONE:
        raise PgctlError("this host is still a member: the switchover did not succeed", detail=result.detail)


def _forget(context: CommandContext, name: str) -> None:
    (result,) = forget.run(context, context.read_cluster(), [name])
    if result.outcome is Outcome.UNKNOWN:
        raise OutcomeUnknown(f"the leader has not confirmed that it has forgotten {name}", detail=result.text)
    if result.outcome not in SUCCESSFUL:
        raise PgctlError(f"the leader has not forgotten {name}", detail=result.text, hint=hosts.CONTINUE)


def _leave_etcd(context: CommandContext, config_text: str, name: str) -> None:
    """Removes this host's etcd member, by a request to the other etcd members. Raises PgctlError."""
    section = configuration.section(config_text, "etcd3")
    peer_url = configuration.own_peer_url(host.text_of(hosts.LAYOUT.etcd) or "")
    outlet = hosts.outlet(context)
    with closing(EtcdMembers(section, context.clock, outlet)) as etcd:
        members = etcd.list()
    own_member = etcd_members.find_member(members, peer_url)
    other_hosts = tuple(member.host for member in members if member != own_member and not member.learner)
    # Either an earlier run has removed this member, or it is the last voting one, and etcd ends with it.
    if own_member is None or not other_hosts:
        return
    # The configuration names only the other hosts from now on, so that an interrupted run can still reach etcd.
    edit = edit_file(hosts.LAYOUT.configuration, config_text, lambda text: configuration.with_store_hosts(text, other_hosts))
    hosts.run_steps(context, [edit])
    with closing(EtcdMembers({**section, "hosts": list(other_hosts)}, context.clock, outlet)) as etcd:
        etcd.remove(own_member, _LEAVE_ETCD_WITHIN)
    etcd_members.await_quorum(
        {**section, "hosts": list(other_hosts)}, context.clock, outlet
    )  # they may have lost their leader
    context.print_message(
        f"{name} is removed from etcd. etcd: {etcd_members.fault_tolerance(tuple(set(members) - {own_member}))}"
    )
