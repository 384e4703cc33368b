"""`pgctl join`: this host becomes a member of a cluster that `setup` has made."""

from collections.abc import Sequence

import click

from pgctl.cli import options
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.operations import settings_operations
from pgctl.cli.output import prompt
from pgctl.model.failover import sites
from pgctl.model.settings import memory_limits
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import ConfigError, ExitCode, PeerError, StoreUnreachable, UsageError
from pgctl.setup import (
    admission,
    ca,
    configuration,
    contact,
    etcd_members,
    etcd_program,
    host,
    next_host,
    obstacles,
    placement,
    plan,
    survey,
)
from pgctl.setup.cli import first_host, hosts, outcome, proxies
from pgctl.setup.facts import Host, Needs, Obstacle
from pgctl.setup.next_host import Newcomer
from pgctl.setup.placement import Placement
from pgctl.setup.steps import Call, File, Step


@options.command("join", formatted=False)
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
) -> ExitCode:
    """Make this host a member of a cluster that `setup` has made.

    HOST is one of its members. `pgctl setup` prints the whole command line there, and `pgctl token new` prints another one.
    It checks the host first, and changes nothing while there are obstacles: it lists them all, each with its fix.
    If a run is interrupted, the next one continues it.

    The command ends when this host counts for the quorum of etcd, its server follows the leader, and commits work. For a
    witness it waits only for etcd.
    """
    placed = placement.read(site, tags, delay)
    _check_witness(placed, witness=witness)
    context.warn(*placement.misspelt_tags(placed))
    shown = next_host.read_token(token)
    if not dry_run:
        hosts.require_root()
    hosts.act_as_owner()
    if contact.is_loopback(member):
        raise UsageError(
            f"{member} is this host itself", hint="Name another host. Use its address if its name resolves to this one."
        )
    layout = hosts.LAYOUT
    text = hosts.own_file("join another one")
    here = survey.read(layout, context.clock, etcd or "")
    own = hosts.own_address(address, here) if address else contact.own_address(member)
    new = Newcomer(hosts.member_name(name, here), own, witness)
    if text:
        new = _as_configured(text, new, name, address)
    told = (
        admission.needs_in(text, layout)
        if text
        else contact.ask_needs(member, shown, layout, context.clock, witness=witness)
    )
    found, steps = _plan(here, told or Needs(etcd=witness), new, member, ignored)
    if dry_run:
        _print_plan(context, new, member, placed, (*plan.begin(here), *steps))
        if told is None:
            context.warn(f"{member} runs an earlier release, so data, ports and programs are checked only in the real run")
        hosts.end_dry_run(context, found)
        return ExitCode.DONE
    hosts.refuse(found)
    if text is None and not yes:
        what = "the witness " if witness else ""
        prompt.confirm(f"This host becomes {what}{new.name}, at {own}. Continue?", hint="Use --yes to skip the question.")

    context.hint_if_interrupted = hosts.CONTINUE_OR_LEAVE
    host.Worker(layout).run(plan.begin(here))
    if text is None:
        text = next_host.fetch_files(member, shown, new, here, layout, context.clock)
        if told is None:  # a member of an earlier release shows its configuration only to a host that it has admitted
            found, steps = _plan(here, admission.needs_in(text, layout), new, member, ignored)
            hosts.refuse(found, f"it has got only its certificates in {layout.directory}")
        steps = (*steps, File(layout.configuration, text))
    host.Worker(layout).run(steps)
    _start(context, text, here, new, member, placed)
    return ExitCode.DONE if new.witness else outcome.confirm(context, context.read_cluster(event_history=False), new.name)


def _as_configured(text: str, new: Newcomer, name: str | None, address: str | None) -> Newcomer:
    """Returns the host as an earlier run has configured it. Raises UsageError if the options name another."""
    _, known_name = configuration.scope_and_name(text)
    if not configuration.section(text, "postgresql"):
        return Newcomer(known_name, new.address, witness=True)
    known = Newcomer(known_name, first_host.read_member(text).address)
    if (address and new.address != known.address) or name not in (None, known.name):
        raise UsageError(
            f"this host is {known.name} at {known.address} already", hint="To change that, run `pgctl leave` first."
        )
    return known


def _plan(
    here: Host, needs: Needs, new: Newcomer, member: str, ignored: tuple[str, ...]
) -> tuple[list[Obstacle], tuple[Step, ...]]:
    """Returns this host's obstacles for a cluster with these needs, and the steps that prepare it. Changes nothing."""
    other_etcds = tuple(each for each in needs.etcd_members if each.name != new.name)
    needs = (Needs() if new.witness else needs)._replace(address=new.address, etcd_members=other_etcds, ignored=ignored)
    here = survey.complete(here, needs)
    found = list(obstacles.find(here, needs, hosts.LAYOUT))
    if needs.data_dir and not here.is_configured:
        try:
            contact.check_server(member, needs.port)
        except PeerError as error:
            found.append(Obstacle(str(error), advice=error.hint))
    return found, tuple(plan.prepare(here, needs, hosts.LAYOUT))


def _start(context: CommandContext, text: str, here: Host, new: Newcomer, member: str, placed: Placement) -> None:
    """Starts etcd and the agent of a host that has the configuration `text`. Raises PgctlError."""
    layout = hosts.LAYOUT
    scope, _ = configuration.scope_and_name(text)
    _check_witness(placed, witness=new.witness)
    context.print_message(f"{new.name} ({new.address}) joins {scope}")
    hosts.use_file_of_agent(context)
    if not new.witness:
        text = _write_placement(text, placed)
        _check_proxies(context)
    host.Worker(layout).run([plan.RELOAD_UNITS, *plan.use_watchdog(here)])
    if configuration.has_own_etcd(text, layout):
        etcd_program.check_version(new.name, here.etcd_version or "", configuration.section(text, "etcd3"), context.clock)
        members = next_host.join_etcd(new.name, new.address, layout, context.clock, via=member)
        context.print_message(f"etcd: {etcd_members.fault_tolerance(members)}")
    if not new.witness:
        _start_server(context, text, here, placed.delay)
    elif placed.site is not None:
        _record_witness_site(context, new.name, placed.site)


def _check_witness(placed: Placement, *, witness: bool) -> None:
    """Raises UsageError if a witness is given options that only a server can have."""
    if witness and placed.tags:
        raise UsageError("a witness has no server, so it takes neither --tag nor --delay")


def _write_placement(text: str, placed: Placement) -> str:
    """Writes the site, tags and delay into this host's file, and returns its text. An agent that runs takes them up."""
    changed = placement.write(text, placed)
    if placed.site or placed.tags:
        host.Worker(hosts.LAYOUT).run([File(hosts.LAYOUT.configuration, changed), plan.RELOAD_AGENT])
    return changed


def _start_server(context: CommandContext, text: str, here: Host, delay: str | None) -> None:
    """Starts the agent with the configuration `text`, and waits until its server follows the leader."""
    _, name = configuration.scope_and_name(text)
    cluster = context.read_cluster(event_history=False)  # fails early with the cause, such as a missing file of the DCS
    _warn_of_site(context, cluster, name, placement.site_in(text))
    sizes = {**json_values.fields(cluster.settings.postgresql.get("parameters"))}
    sizes |= json_values.fields(configuration.section(text, "postgresql").get("parameters"))
    if too_large := list(memory_limits.too_large(sizes, here.memory)):
        hint = f"Lower it by `pgctl edit-config`, or for this host in postgresql.parameters of {hosts.LAYOUT.configuration}."
        raise ConfigError(f"the cluster has {too_large[0]}", hint=f"{hint} {hosts.CONTINUE}")
    proxies.install(context, proxies.Wanted())  # before this server can become the primary
    host.Worker(hosts.LAYOUT).run([plan.START_AGENT])
    hosts.wait_until_up(context, name)
    outcome.check_proxies(context, name)
    follows = "streams from the leader" if delay is None else f"follows the leader with a delay of {delay}"
    context.print_message(f"{name} {follows}. `pgctl list` shows the cluster.")


def _record_witness_site(context: CommandContext, name: str, site: str) -> None:
    """Stores a witness's site in the cluster's settings, directly in the DCS: a witness has no password for the agents."""
    cluster = context.read_cluster(event_history=False)
    _warn_of_site(context, cluster, name, site)
    if cluster.settings.witness_sites.get(name) != site:
        settings_operations.write(context, cluster, {"witness_sites": {name: site}}, "a witness has no agent")


def _warn_of_site(context: CommandContext, cluster: Cluster, name: str, site: str | None) -> None:
    others = (other for host_name, other in sites.by_host(cluster).items() if host_name != name)
    context.warn(*placement.site_warnings(site, others))


def _check_proxies(context: CommandContext) -> None:
    """Names a missing package before this host's etcd counts for the quorum. Raises ConfigError."""
    try:
        proxies.check_for_cluster(context.read_cluster(event_history=False))
    except (StoreUnreachable, NoSuchCluster):
        pass  # an interrupted run may have left etcd waiting for this host; `proxies.install` checks again
    except ConfigError as error:
        error.hint = ". ".join(filter(None, (error.hint.removesuffix("."), hosts.CONTINUE_OR_LEAVE)))
        raise
    finally:
        context.close()  # the hosts of etcd are about to change


def _print_plan(context: CommandContext, new: Newcomer, member: str, placed: Placement, first: Sequence[Step]) -> None:
    """Prints the steps of a dry run. Files from the other host are placeholders, for fetching them uses up the token."""
    layout, (name, address, witness) = hosts.LAYOUT, new
    files = (layout.ca_certificate, layout.certificate, *(() if witness else (layout.ca_key,)))
    theirs = f"(from {member}, which signs this host's certificate)"
    peers = {"OTHERS": "...", name: configuration.peer_url(address)}
    own_lines = "" if witness else placement.as_lines(placed)
    record_site = (Call(f"record the site {placed.site} in the setting witness_sites", lambda: None),) if placed.site else ()
    hosts.print_steps(
        context,
        (
            *first,
            ca.request_certificate(layout, name),
            *(File(path, theirs) for path in files),
            File(layout.configuration, f"(that of {member}, with the name {name} and the address {address}){own_lines}"),
            File(layout.etcd, configuration.etcd_file(name, address, peers, layout)),
            plan.RELOAD_UNITS,
            plan.START_ETCD,
            *(record_site if witness else (plan.START_AGENT,)),
        ),
    )
