"""`pgctl setup`: create a cluster of one member, and its DCS, on this host. Other hosts join it later."""

import secrets
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import click

from pgctl import features
from pgctl.cli import connection_strings, options
from pgctl.cli.commands.inspect import dsn
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.config import distribution
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ConfigError, ExitCode
from pgctl.setup import configuration, defaults, host, obstacles, placement, plan, survey
from pgctl.setup.cli import applications, first_host, hosts, outcome, proxies
from pgctl.setup.cli.origin import Origin
from pgctl.setup.configuration import Member
from pgctl.setup.facts import Host, Needs, Obstacle
from pgctl.setup.steps import Call, Step

_MORE_HOSTS = 2
"""With the first host that makes three, of which any one may fail."""
_ORIGINS = features.load_origins()
_DATA = distribution.read().data_dir


def _origin_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for origin in _ORIGINS:
        command = origin.options(command)
    return command


@options.command("setup", formatted=False)
@click.option("--cluster", "scope", default="prod", show_default=True, metavar="NAME", help="Name of the cluster.")
@hosts.name
@hosts.address
@hosts.site
@click.option("--port", type=click.IntRange(1, 65535), default=5432, show_default=True, help="Port of PostgreSQL.")
@click.option("--data-dir", default=_DATA, show_default=True, metavar="PATH", help="PostgreSQL's data directory.")
@click.option("--version", type=int, metavar="MAJOR", help="Version of PostgreSQL.  [default: the newest installed]")
@click.option(
    "--async", "asynchronous", is_flag=True, help="Replicate asynchronously. A failover may then lose the last commits."
)
@click.option("--adopt", is_flag=True, help="Make the existing server on this port, with its databases, the first member.")
@click.option(
    "--store", metavar="URL", help="Use an existing DCS, such as etcd3://etcd1,etcd2.  [default: etcd on the hosts]"
)
@click.option("--database", metavar="NAME", help="Make a database with a role, and print how an application connects.")
@click.option(
    "--network",
    "networks",
    multiple=True,
    metavar="ADDRESS/BITS",
    help="Admit the role of --database from this network, in addition to the hosts' networks. Without --database, "
    "admit every application.",
)
@proxies.options
@click.option(
    "--fast-failover/--no-fast-failover",
    default=None,
    help="Replace a lost primary before its lease has ended. A network outage of two seconds can then cause a failover.",
)
@_origin_options
@hosts.etcd
@hosts.ignore
@hosts.yes
@hosts.dry_run
def setup(
    context: CommandContext,
    site: str | None,
    database: str | None,
    networks: tuple[str, ...],
    fast_failover: bool | None,
    etcd: str | None,
    ignored: tuple[str, ...],
    yes: bool,
    dry_run: bool,
    **wanted: Any,
) -> ExitCode:
    """Make this host the first one of a cluster.

    It checks the host first, and changes nothing while there are obstacles: it lists them all, each with its fix.

    The host gets etcd, PostgreSQL with its agent, and certificates. The last lines printed are the commands to run on the
    next hosts. If a run is interrupted, the next one continues it. Run it again, on any member, for another --database or
    --network, to change the proxies or --fast-failover of all hosts, or to change the --site of this one.

    The command ends when the cluster accepts writes, also through its proxies. With --from-backup it has the backup's data
    then. With --standby-of it streams from its source instead. An adopted server may still need the restart that is printed.
    """
    placed = placement.read(site)
    front = proxies.take(wanted)
    origins = [each.take(context, wanted) for each in _ORIGINS]  # each removes its own options
    origin: Origin = next(filter(None, origins))
    networks = applications.check(database, networks)
    if not dry_run:
        hosts.require_root()
    hosts.act_as_owner()
    text = hosts.own_file("make a new one")
    if text and (wanted["version"] or wanted["asynchronous"]):
        context.warn("--version and --async count only in the first run: see `pgctl upgrade` and `pgctl edit-config`")
    ask = not (yes or dry_run)

    here = survey.read(hosts.LAYOUT, context.clock, etcd or "")
    all_proxies, of_origin = _ask_origin(origin, wanted, front, text)
    member, here, needs = _choose_member(here, wanted, text, origin, ask=ask)
    proxy = proxies.needed(context, all_proxies, is_member=here.is_member)
    needs = needs._replace(proxy=proxy, proxy_advice=origin.proxy_advice, ignored=ignored)
    here = survey.complete(here, needs)
    found = [*of_origin, *obstacles.find(here, needs, hosts.LAYOUT)]
    if member.store is not None and not (text or dry_run):
        found += first_host.obstacles_in_store(context, member.store)
    if of_origin or not dry_run:
        hosts.refuse(found)
    if ask and not text:
        first_host.confirm(member, adopts=needs.adopts)

    if not dry_run:
        host.Worker(hosts.LAYOUT).run(plan.begin(here))  # before the origin, which may write certificates
    if text:
        text = configuration.without_secrets(text) if dry_run else text
    else:
        member = origin.member(member._replace(pg_hba=defaults.with_application_rules(member.pg_hba, database, networks)))
        new_password = (lambda: "RANDOM") if dry_run else partial(secrets.token_urlsafe, 18)
        text = configuration.agent_file(member, hosts.LAYOUT, new_password)
    text = origin.configure(member, placement.write(text, placed))
    steps = origin.steps(plan.first_host(member, here, needs, hosts.LAYOUT, text), shown=dry_run)
    if site is not None and here.is_configured:
        steps = (*steps, plan.RELOAD_AGENT)
    if dry_run:
        later = (*proxies.planned(front, text), *_fast_failover(context, fast_failover))
        hosts.print_steps(context, (*plan.begin(here), *steps, *later))
        hosts.end_dry_run(context, found)
        return ExitCode.DONE

    context.hint_if_interrupted = hosts.CONTINUE if here.is_member else hosts.CONTINUE_OR_LEAVE
    _start(context, member, text, steps, origin)
    proxies.install(context, front, ask=not yes)
    host.Worker(hosts.LAYOUT).run(_fast_failover(context, fast_failover))
    hosts.act_as_owner(keep_root=False)
    cluster = context.read_cluster(event_history=False)
    _check_outcome(context, cluster, member, has_proxies=all_proxies.given)
    applications.admit(context, cluster, database, networks)
    if database:
        password = applications.make_database(context, database, dsn.select_hosts(cluster, "any", None)[0])
        _print_connection_string(context, cluster, database, password)
    awaits_restart = any(each.pending_restart for each in cluster.members if each.name == member.name)
    code = ExitCode.DONE if awaits_restart else outcome.confirm(context, cluster)  # no proxy may reach it before that
    if code is ExitCode.DONE and len(membership.with_silent(cluster)) <= _MORE_HOSTS:
        _invite_next_hosts(context, cluster, has_site=site is not None)
    return code


def _ask_origin(
    origin: Origin, wanted: dict[str, Any], front: proxies.Wanted, text: str | None
) -> tuple[proxies.Wanted, list[Obstacle]]:
    """Lets the origin adapt the options. Returns all proxies that the cluster is to have, and the origin's obstacles."""
    try:
        origin.choose(wanted, text)
    except ConfigError as error:
        return front, [Obstacle(str(error), advice=error.hint)]
    return origin.proxies(front), []


def _choose_member(
    here: Host, wanted: dict[str, Any], text: str | None, origin: Origin, *, ask: bool
) -> tuple[Member, Host, Needs]:
    """Returns what `first_host.choose` does, for a first or a later run. Raises UsageError, ConfigError."""
    if not text:
        return first_host.choose(here, first_host.Wanted(**wanted), ask=ask, may_adopt=not origin.brings_data)
    member, here, needs = first_host.resume(here, text, may_adopt=not origin.brings_data)
    source_of = click.get_current_context().get_parameter_source
    given = {name: value for name, value in wanted.items() if source_of(name) is not click.core.ParameterSource.DEFAULT}
    if origin.brings_data:  # a cluster that is paired again keeps its name, whichever the token's line suggests
        given.pop("scope", None)
    first_host.require_same(member, given)
    return member, here, needs


def _start(context: CommandContext, member: Member, text: str, steps: Sequence[Step], origin: Origin) -> None:
    """Runs the steps, and waits for etcd and the server. `text` is the agent's configuration. Raises PgctlError."""
    context.print_message(f"{member.name} ({member.address}) is a host of {member.scope}")
    host.Worker(hosts.LAYOUT).run(steps)
    if member.store is None:
        hosts.etcd_answers(context, configuration.section(text, "etcd3")).run()
    hosts.use_file_of_agent(context)
    origin.finish()
    hosts.wait_until_up(context, member.name)


def _check_outcome(context: CommandContext, cluster: Cluster, member: Member, *, has_proxies: bool) -> None:
    """Tries the server and its proxies as a client would. An adopted server needs a restart first. Raises PgctlError."""
    own = cluster.member(member.name)
    if cluster.leader_name == member.name and cluster.settings.standby_cluster is None:
        outcome.check_primary(context, member)
    if own is not None and own.pending_restart:
        context.print_message(
            "\nThe server was not interrupted. Before applications and other hosts reach it in the cluster, restart it:\n\n"
            f"    pgctl restart {member.scope} {member.name} --pending"
        )
    elif has_proxies:
        outcome.check_proxies(context, member.name)


def _print_connection_string(context: CommandContext, cluster: Cluster, database: str, password: str | None) -> None:
    """Prints how the application of that database connects. There is no password if its role existed already."""
    to = dsn.find_destination(cluster)._replace(database=database, username=database, password=password or "")
    known = "" if password else ", with the password that it has already"
    context.print_message(f"\nThe application {database} connects with this string{known}:\n")
    context.print_text(f"    {connection_strings.DRIVERS['libpq'](to)}\n")
    lasts = dsn.expiry_remark(cluster, to) or "It stays right when hosts come and go."
    others = ", ".join(driver for driver in connection_strings.DRIVERS if driver != "libpq")
    context.print_message(f"\n{lasts} This command prints it again, without the password:\n")
    context.print_text(f"    pgctl dsn --for libpq --database {database} --username {database}\n")
    context.print_message(f"\nFor another driver, give its name to --for: {others}.")
    if cluster.settings.proxy and cluster.settings.proxy.pooler:
        context.print_message("Add --pooler only for an application that is made for transaction pooling.")


def _invite_next_hosts(context: CommandContext, cluster: Cluster, *, has_site: bool) -> None:
    """Makes a token for each of the next hosts, and prints the commands by which they join."""
    if cluster.settings.synchronous:
        context.print_message(
            "\nReplication is synchronous: commits will wait for a standby, so that a failover loses none."
        )
    serves = "accepts writes" if cluster.settings.standby_cluster is None else "follows its source, and accepts no writes"
    if cluster.synchronous and cluster.settings.synchronous_mode_strict and len(cluster.members) == 1:
        serves = "needs a standby before it commits"
    context.print_message(f"\nThe cluster {serves}. Within an hour, run one of these lines on each of the next two hosts:\n")
    for _ in range(_MORE_HOSTS):
        context.print_text(f"    {hosts.new_token(context)}\n")
    if has_site:
        context.print_message("\nAdd --site NAME to each line, with the site of that host.")


def _fast_failover(context: CommandContext, wanted: bool | None) -> tuple[Call, ...]:
    """The step that changes the cluster-wide setting, if an option asks for that."""

    def change() -> None:
        cluster = context.read_cluster(event_history=False)
        settings_operations.change(context, cluster, {"fast_failover": wanted or None}, "a change of fast_failover")
        context.print_message(
            "Fast failover is on. `pgctl status` says whether it is in effect." if wanted else "Fast failover is off."
        )

    return () if wanted is None else (Call(f"set fast_failover to {str(wanted).lower()}", change),)
