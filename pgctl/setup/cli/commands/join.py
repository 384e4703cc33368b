"""Implements `pgctl join`, which makes this host a member of a cluster that `setup` has made.

The *sponsor* is the existing member that admits this host, and the `Newcomer` is this host. A `Placement` holds the options
--site, --tag and --delay. A witness is a host that runs only etcd. `Needs` are what the cluster requires of a host, such as
a port and a data directory. An obstacle is something about this host that must be fixed before the command changes anything.

The command checks the host, fetches certificates and a configuration from the sponsor, prepares the host, joins etcd, and
starts the agent. `earlier_config` is the text of the agent's configuration, if an earlier run has written one.
"""

import os
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

import click

from pgctl.cli import options
from pgctl.cli.changes.record import Change
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.operations import settings_operations
from pgctl.cli.procedures import consent
from pgctl.cli.procedures.consent import Proposal
from pgctl.config import secret_files
from pgctl.model.failover import sites
from pgctl.model.overview.announcement import Announcement
from pgctl.model.settings import memory_limits
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import ConfigError, PeerError, StoreUnreachable, UsageError
from pgctl.setup.certificates import admission, ca
from pgctl.setup.cli import first_host, hosts, outcome, proxies
from pgctl.setup.etcd import etcd_members, etcd_program
from pgctl.setup.files import configuration, placement, yaml_edit
from pgctl.setup.files.placement import Placement
from pgctl.setup.membership import contact, next_host, survey
from pgctl.setup.membership.next_host import Newcomer
from pgctl.setup.planning import obstacles, plan
from pgctl.setup.system.facts import Host, Needs, Obstacle
from pgctl.setup.system.steps import Call, File, Step, edit_file


class _Findings(NamedTuple):
    """What the command has found out about this host, before it changes anything."""

    this_host: Host
    newcomer: Newcomer
    obstacles: Sequence[Obstacle]
    preparation_steps: tuple[Step, ...]


@options.command("join")
@click.argument("member", metavar="HOST")
@click.argument("token", metavar="TOKEN")
@click.option("--witness", is_flag=True, help="Make this host only an etcd member: it gets no server and no data.")
@hosts.name
@hosts.address
@hosts.site
@click.option(
    "--tag",
    "tags",
    multiple=True,
    metavar="NAME[=VALUE]",
    help="Give this member a tag, such as nofailover or sync_priority=2. May be repeated.",
)
@click.option(
    "--delay",
    metavar="TIME",
    help="Replay each commit so much later, such as 1h. Also sets the tags nofailover, nosync and noloadbalance.",
)
@hosts.etcd
@hosts.ignore
@hosts.yes
@hosts.dry_run
def join(
    context: CommandContext,
    member: str,
    token: str,
    witness: bool,
    name: str | None,
    address: str | None,
    site: str | None,
    tags: tuple[str, ...],
    delay: str | None,
    etcd: str | None,
    ignored: tuple[str, ...],
    yes: bool,
    dry_run: bool,
) -> None:
    """Make this host a member of a cluster that `setup` has made.

    HOST is one of its members. `pgctl setup` prints the whole command line there, and `pgctl token new` prints another one.
    It checks the host first, and changes nothing while there are obstacles: it lists them all, each with its fix.
    If a run is interrupted, the next one continues it.

    The command ends when this host counts for the quorum of etcd, its server follows the leader, and commits work. For a
    witness it waits only for etcd.
    """
    host_placement = placement.read(site, tags, delay)
    _refuse_tags_for_witness(host_placement, witness=witness)
    context.warn(*placement.misspelt_tags(host_placement))
    parsed_token = next_host.read_token(token)
    if not dry_run:
        hosts.require_root()
    hosts.act_as_owner()
    sponsor = member
    if contact.is_loopback(sponsor):
        raise UsageError(
            f"{sponsor} is this host itself", hint="Name another host. Use its address if its name resolves to this one."
        )
    earlier_config = hosts.read_config_text("join another one")

    def examine() -> _Findings:
        this_host = survey.read(hosts.LAYOUT, context.clock, etcd or "")
        own_address = hosts.check_own_address(address, this_host) if address else contact.own_address(sponsor)
        newcomer = Newcomer(hosts.member_name(name, this_host), own_address, witness)
        if earlier_config:
            next_host.refuse_other_cluster(sponsor, parsed_token, earlier_config, hosts.LAYOUT, context.clock)
            newcomer = _read_configured_newcomer(earlier_config, newcomer, name, address)
            needs = admission.needs_in(earlier_config, hosts.LAYOUT)
        else:
            needs = contact.ask_needs(sponsor, parsed_token, hosts.LAYOUT, context.clock, witness=witness)
        found_obstacles, steps = _check_and_plan(this_host, needs, newcomer, sponsor, ignored)
        return _Findings(this_host, newcomer, found_obstacles, preparation_steps=steps)

    if dry_run:
        _print_dry_run(context, examine(), sponsor, host_placement)
        return
    findings = consent.obtain(context, partial(_propose, examine, earlier_config), force=yes, ask=consent.ask_with_steps)
    newcomer = findings.newcomer
    with context.outbox.carrying_out("the join of this host"):
        config_text = _prepare_host(context, findings, earlier_config, sponsor, parsed_token)
        _start_etcd_and_agent(context, config_text, findings.this_host, newcomer, sponsor, host_placement)
    if not newcomer.witness:
        outcome.confirm(context, context.read_cluster(event_history=False), newcomer.name)
    hosts.report_if_unchanged(context)


def _propose(examine: Callable[[], _Findings], earlier_config: str | None) -> Proposal[_Findings]:
    """Examines this host, and raises PgctlError if it has obstacles. Only a first run has a question."""
    hosts.require_unchanged(earlier_config)
    findings = examine()
    hosts.refuse_obstacles(findings.obstacles)
    name, address, witness = findings.newcomer
    question = f"This host becomes {'the witness ' if witness else ''}{name}, at {address}. Continue?"
    announcement = Announcement(
        "join",
        question=question if earlier_config is None else "",
        premises={"the name of this host": name, "its address": address},
        if_unfinished=hosts.CONTINUE_OR_LEAVE,
    )
    return Proposal(announcement, findings)


def _prepare_host(
    context: CommandContext, findings: _Findings, earlier_config: str | None, sponsor: str, token: tuple[str, str]
) -> str:
    """Runs the preparation steps, and returns the agent's configuration, which a first run fetches from the sponsor."""
    layout = hosts.LAYOUT
    this_host = findings.this_host
    steps = findings.preparation_steps
    hosts.run_steps(context, plan.begin(this_host))
    if earlier_config is not None:
        hosts.run_steps(context, steps)
        return earlier_config
    config_text = next_host.fetch_files(
        sponsor, token, findings.newcomer, this_host, layout, context.clock, hosts.outlet(context)
    )
    hosts.run_steps(context, (*steps, File(layout.configuration, config_text)))
    return config_text


def _read_configured_newcomer(
    config_text: str, newcomer: Newcomer, name_option: str | None, address_option: str | None
) -> Newcomer:
    """Returns the host as an earlier run has configured it. Raises UsageError if the options name another."""
    _, configured_name = configuration.scope_and_name(config_text)
    if not configuration.section(config_text, "postgresql"):
        return Newcomer(configured_name, newcomer.address, witness=True)
    configured_host = Newcomer(configured_name, first_host.read_member(config_text).address)
    has_other_address = bool(address_option) and newcomer.address != configured_host.address
    has_other_name = name_option not in (None, configured_host.name)
    if has_other_address or has_other_name:
        raise UsageError(
            f"this host is {configured_host.name} at {configured_host.address} already",
            hint="To change that, run `pgctl leave` first.",
        )
    return configured_host


def _check_and_plan(
    this_host: Host, needs: Needs, newcomer: Newcomer, sponsor: str, ignored: tuple[str, ...]
) -> tuple[list[Obstacle], tuple[Step, ...]]:
    """Returns this host's obstacles for a cluster with these needs, and the steps that prepare it. Changes nothing."""
    other_etcds = tuple(etcd_member for etcd_member in needs.etcd_members if etcd_member.name != newcomer.name)
    if newcomer.witness:
        needs = Needs()  # it runs no server
    needs = needs._replace(address=newcomer.address, etcd_members=other_etcds, ignored=ignored)
    this_host = survey.complete(this_host, needs)
    found_obstacles = list(obstacles.find(this_host, needs, hosts.LAYOUT))
    # A new standby will clone the cluster, so the port of the server on the sponsor must be reachable.
    if needs.data_dir and not this_host.is_configured:
        try:
            contact.check_server(sponsor, needs.port)
        except PeerError as error:
            found_obstacles.append(Obstacle(str(error), advice=error.hint))
    return found_obstacles, tuple(plan.prepare(this_host, needs, hosts.LAYOUT))


def _start_etcd_and_agent(
    context: CommandContext, config_text: str, this_host: Host, newcomer: Newcomer, sponsor: str, host_placement: Placement
) -> None:
    """Starts etcd and the agent of a host whose configuration is written. Raises PgctlError."""
    layout = hosts.LAYOUT
    scope, _ = configuration.scope_and_name(config_text)
    _refuse_tags_for_witness(
        host_placement, witness=newcomer.witness
    )  # again: an earlier run may have made this host a witness
    context.print_message(f"{newcomer.name} ({newcomer.address}) joins {scope}")
    context.result_fields |= {"cluster": scope, "member": newcomer.name}
    hosts.use_file_of_agent(context)
    if not newcomer.witness:
        config_text = _write_placement(context, config_text, host_placement)
        _check_proxies(context)
    hosts.run_steps(context, [plan.RELOAD_UNITS, *plan.use_watchdog(this_host)])
    if configuration.has_own_etcd(config_text, layout):
        etcd_program.check_version(
            newcomer.name, this_host.etcd_version or "", configuration.section(config_text, "etcd3"), context.clock
        )
        members = next_host.join_etcd(
            newcomer.name, newcomer.address, layout, context.clock, via=sponsor, outlet=hosts.outlet(context)
        )
        context.print_message(f"etcd: {etcd_members.fault_tolerance(members)}")
    if not newcomer.witness:
        _start_server(context, config_text, this_host, host_placement.delay)
    elif host_placement.site is not None:
        _record_witness_site(context, newcomer.name, host_placement.site)


def _refuse_tags_for_witness(host_placement: Placement, *, witness: bool) -> None:
    """Raises UsageError if a witness is given options that only a server can have."""
    if witness and host_placement.tags:
        raise UsageError("a witness has no server, so it takes neither --tag nor --delay")


def _write_placement(context: CommandContext, config_text: str, host_placement: Placement) -> str:
    """Writes the site, tags and delay into this host's configuration, reloads a running agent, and returns the new text."""
    file = edit_file(hosts.LAYOUT.configuration, config_text, partial(placement.write, placement=host_placement))
    if host_placement.site or host_placement.tags:
        hosts.run_steps(context, [file, plan.RELOAD_AGENT])
    return file.text


def _start_server(context: CommandContext, config_text: str, this_host: Host, delay: str | None) -> None:
    """Starts the agent, and waits until its server follows the leader."""
    _, name = configuration.scope_and_name(config_text)
    cluster = context.read_cluster(event_history=False)  # fails early with the cause, such as a missing file of the DCS
    _warn_of_site(context, cluster, name, placement.site_in(config_text))
    parameters = {**json_values.fields(cluster.settings.postgresql.get("parameters"))}
    parameters |= json_values.fields(configuration.section(config_text, "postgresql").get("parameters"))
    if oversized_parameters := list(memory_limits.too_large(parameters, this_host.memory)):
        hint = f"Lower it by `pgctl edit-config`, or for this host in postgresql.parameters of {hosts.LAYOUT.configuration}."
        raise ConfigError(f"the cluster has {oversized_parameters[0]}", hint=f"{hint} {hosts.CONTINUE}")
    # This host gets the cluster's proxies, if there are any, before its server can become the primary. But the pooler needs
    # the superuser's password, and a credential of systemd exists only while the agent's unit runs.
    if not all(map(os.path.exists, secret_files.named(yaml_edit.read(config_text)).values())):
        hosts.run_steps(context, [plan.START_AGENT])
    proxies.install(context, proxies.ProxyOptions())
    hosts.run_steps(context, [plan.START_AGENT])
    hosts.wait_until_up(context, name)
    outcome.check_proxies(context, name)
    replication_state = "streams from the leader" if delay is None else f"follows the leader with a delay of {delay}"
    context.print_message(f"{name} {replication_state}. `pgctl list` shows the cluster.")


def _record_witness_site(context: CommandContext, name: str, site: str) -> None:
    """Stores a witness's site in the cluster's settings, directly in the DCS: a witness has no password for the agents."""
    cluster = context.read_cluster(event_history=False)
    _warn_of_site(context, cluster, name, site)
    if cluster.settings.witness_sites.get(name) != site:
        with context.outbox.requesting(Change("the change of witness_sites")):
            settings_operations.write(context, cluster, {"witness_sites": {name: site}}, "a witness has no agent")


def _warn_of_site(context: CommandContext, cluster: Cluster, name: str, site: str | None) -> None:
    other_sites = (other_site for host_name, other_site in sites.by_host(cluster).items() if host_name != name)
    context.warn(*placement.site_warnings(site, other_sites))


def _check_proxies(context: CommandContext) -> None:
    """Raises ConfigError if this host cannot run the cluster's proxies, before its etcd counts for the quorum."""
    try:
        proxies.check_for_cluster(context.read_cluster(event_history=False))
    except (StoreUnreachable, NoSuchCluster):
        pass  # an interrupted run may have left etcd waiting for this host; `proxies.install` checks again
    except ConfigError as error:
        error.hint = ". ".join(filter(None, (error.hint.removesuffix("."), hosts.CONTINUE_OR_LEAVE)))
        raise
    finally:
        context.close()  # the hosts of etcd are about to change


def _print_dry_run(context: CommandContext, findings: _Findings, sponsor: str, host_placement: Placement) -> None:
    """Prints the steps of the real run, and then fails if the host has obstacles."""
    preparation_steps = (*plan.begin(findings.this_host), *findings.preparation_steps)
    _print_plan(context, findings.newcomer, sponsor, host_placement, preparation_steps)
    hosts.end_dry_run(context, findings.obstacles)


def _print_plan(
    context: CommandContext, newcomer: Newcomer, sponsor: str, host_placement: Placement, preparation_steps: Sequence[Step]
) -> None:
    """Prints the steps of a dry run. Files from the other host are placeholders, for fetching them uses up the token."""
    layout = hosts.LAYOUT
    name, address, witness = newcomer
    fetched_paths = [layout.ca_certificate, layout.certificate]
    if not witness:
        fetched_paths.append(layout.ca_key)
    placeholder = f"(from {sponsor}, which signs this host's certificate)"
    peers = {"OTHERS": "...", name: configuration.peer_url(address)}  # a dry run does not know the other etcd members
    placement_lines = "" if witness else placement.as_lines(host_placement)
    config_placeholder = f"(that of {sponsor}, with the name {name} and the address {address}){placement_lines}"
    last_steps: list[Step] = []
    if not witness:
        last_steps.append(plan.START_AGENT)
    elif host_placement.site:
        last_steps.append(Call(f"record the site {host_placement.site} in the setting witness_sites", lambda: None))
    hosts.print_steps(
        context,
        (
            *preparation_steps,
            ca.request_certificate(layout, name),
            *(File(path, placeholder) for path in fetched_paths),
            File(layout.configuration, config_placeholder),
            File(layout.etcd, configuration.etcd_file(name, address, peers, layout)),
            plan.RELOAD_UNITS,
            plan.START_ETCD,
            *last_steps,
        ),
    )
