"""`pgctl join`: this host becomes a member of a cluster that `setup` has made."""

import click

from pgctl.cli import options
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.output import prompt
from pgctl.model import memory_limits
from pgctl.model.values import json_values
from pgctl.primitives.errors import ConfigError, StoreUnreachable, UsageError
from pgctl.setup import ca, configuration, contact, etcd_members, etcd_program, host, next_host, plan
from pgctl.setup.cli import first_host, hosts, proxies
from pgctl.setup.next_host import Newcomer
from pgctl.setup.steps import File

_CONTINUE = f"{hosts.CONTINUE} `pgctl leave` undoes it."


@options.command("join", formatted=False)
@click.argument("member", metavar="HOST")
@click.argument("token", metavar="TOKEN")
@click.option("--witness", is_flag=True, help="Make this host only an etcd member: it gets no server and no data.")
@hosts.name
@hosts.address
@hosts.etcd
@hosts.yes
@hosts.dry_run
def join(
    context: CommandContext,
    member: str,
    token: str,
    witness: bool,
    name: str | None,
    address: str | None,
    etcd: str | None,
    yes: bool,
    dry_run: bool,
) -> None:
    """Make this host a member of a cluster that `setup` has made.

    HOST is one of its members. `pgctl setup` prints the whole command line there, and `pgctl token new` prints another one.
    If a run is interrupted, the next one continues it.
    """
    hosts.act_as_owner()
    shown, here, layout = next_host.read_token(token), hosts.read_host(context, etcd), hosts.LAYOUT
    chosen = hosts.member_name(name, here)
    if not dry_run:
        plan.check(here, etcd=witness)
    if contact.is_loopback(member):
        raise UsageError(
            f"{member} is this host itself", hint="Name another host. Use its address if its name resolves to this one."
        )
    own = hosts.own_address(address, here) if address else contact.own_address(member)
    if dry_run:
        _print_plan(context, Newcomer(chosen, own, witness), member)
        return
    text = hosts.own_file("join another one")
    if text is None:
        if not yes:
            what = "the witness " if witness else ""
            prompt.confirm(f"This host becomes {what}{chosen}, at {own}. Continue?", hint="Use --yes to skip the question.")
        context.if_interrupted = _CONTINUE
        next_host.take_files(member, shown, Newcomer(chosen, own, witness), here, layout, context.clock)
        text = host.text_of(layout.configuration) or ""
    context.if_interrupted = _CONTINUE
    scope, chosen = configuration.names(text)
    if configuration.section(text, "postgresql"):
        asked, own = own if address else None, first_host.read_member(text).address
        if asked not in (None, own) or name not in (None, chosen):
            raise UsageError(f"this host is {chosen} at {own} already", hint="To change that, run `pgctl leave` first.")
    context.print_message(f"{chosen} ({own}) joins {scope}")
    hosts.use_file_of_agent(context)
    if configuration.section(text, "postgresql"):
        _check_proxies(context)
    host.Worker(layout).run([plan.READ_UNITS, *plan.use_watchdog(here)])
    if configuration.has_own_etcd(text, layout):
        plan.check(here)
        host.Worker(layout).run(plan.prepare_etcd(here))
        etcd_program.check(chosen, configuration.section(text, "etcd3"), context.clock)
        members = next_host.join_etcd(chosen, own, layout, context.clock, via=member)
        context.print_message(f"etcd: {etcd_members.fault_tolerance(members)}")
    if not configuration.section(text, "postgresql"):
        return
    cluster = context.read_cluster(journal=False)  # fails early with the cause, such as a missing file of the DCS
    sizes = {**json_values.fields(cluster.settings.postgresql.get("parameters"))}
    sizes |= json_values.fields(configuration.section(text, "postgresql").get("parameters"))
    if too_large := list(memory_limits.too_large(sizes, here.memory)):
        hint = f"Lower it by `pgctl edit-config`, or for this host in postgresql.parameters of {layout.configuration}."
        raise ConfigError(f"the cluster has {too_large[0]}", hint=f"{hint} {hosts.CONTINUE}")
    proxies.install(context, proxies.Wanted())  # before this server can become the primary
    host.Worker(layout).run([plan.START_AGENT])
    hosts.wait_until_up(context, chosen)
    context.print_message(f"{chosen} streams from the leader. `pgctl list` shows the cluster.")


def _check_proxies(context: CommandContext) -> None:
    """Names a missing package before this host's etcd counts for the quorum. Raises ConfigError."""
    try:
        proxies.check_for_cluster(context.read_cluster(journal=False))
    except (StoreUnreachable, NoSuchCluster):
        pass  # an interrupted run may have left etcd waiting for this host; `proxies.install` checks again
    except ConfigError as error:
        error.hint = ". ".join(filter(None, (error.hint.removesuffix("."), _CONTINUE)))
        raise
    finally:
        context.close()  # the hosts of etcd are about to change


def _print_plan(context: CommandContext, new: Newcomer, member: str) -> None:
    """Prints the steps of a dry run. Files from the other host are placeholders, for fetching them uses up the token."""
    layout, (name, address, witness) = hosts.LAYOUT, new
    files = (layout.ca_certificate, layout.certificate, *(() if witness else (layout.ca_key,)))
    theirs = f"(from {member}, which signs this host's certificate)"
    peers = {"OTHERS": "...", name: configuration.peer_url(address)}
    hosts.print_steps(
        context,
        (
            ca.request_certificate(layout, name),
            *(File(path, theirs) for path in files),
            File(layout.configuration, f"(that of {member}, with the name {name} and the address {address})"),
            File(layout.etcd, configuration.etcd_file(name, address, peers, layout)),
            plan.READ_UNITS,
            plan.START_ETCD,
            *(() if witness else (plan.START_AGENT,)),
        ),
    )
