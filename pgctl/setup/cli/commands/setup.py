"""Implements `pgctl setup`, which creates a cluster of one member, and its DCS, on this host. Other hosts join later.

An `Origin` says where the cluster's data come from: an empty or adopted server, a backup, or another cluster. An obstacle
is something about this host that must be fixed before the command changes anything. `Needs` are what the member requires of
the host, such as a port and a data directory. `survey` reads the facts about the host.

`config_text` is the agent's configuration. If it exists at the start, an earlier run has written it, and this run continues
that one or changes the running cluster.
"""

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
"""The number of hosts that are invited to join. Together with the first one they are three, so any one may fail."""
_ORIGINS = features.load_origins()
_DEFAULT_DATA_DIR = distribution.read().data_dir


def _add_origin_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for origin in _ORIGINS:
        command = origin.options(command)
    return command


@options.command("setup", formatted=False)
@click.option("--cluster", "scope", default="prod", show_default=True, metavar="NAME", help="Name of the cluster.")
@hosts.name
@hosts.address
@hosts.site
@click.option("--port", type=click.IntRange(1, 65535), default=5432, show_default=True, help="Port of PostgreSQL.")
@click.option(
    "--data-dir", default=_DEFAULT_DATA_DIR, show_default=True, metavar="PATH", help="PostgreSQL's data directory."
)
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
@_add_origin_options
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
    **other_options: Any,
) -> ExitCode:
    """Make this host the first one of a cluster.

    It checks the host first, and changes nothing while there are obstacles: it lists them all, each with its fix.

    The host gets etcd, PostgreSQL with its agent, and certificates. The last lines printed are the commands to run on the
    next hosts. If a run is interrupted, the next one continues it. Run it again, on any member, for another --database or
    --network, to change the proxies or --fast-failover of all hosts, or to change the --site of this one.

    The command ends when the cluster accepts writes, also through its proxies. With --from-backup it has the backup's data
    then. With --standby-of it streams from its source instead. An adopted server may still need the restart that is printed.
    """
    # Read the options.
    host_placement = placement.read(site)
    proxy_options = proxies.pop_options(other_options)
    # Each module removes its own options from `other_options`, and returns an origin if those options ask for one. The
    # last module always returns one: without its options, that of an empty or adopted server.
    origins = [module.take(context, other_options) for module in _ORIGINS]
    origin: Origin = next(filter(None, origins))
    networks = applications.check_options(database, networks)
    if not dry_run:
        hosts.require_root()
    hosts.act_as_owner()
    config_text = hosts.read_config_text("make a new one")
    if config_text and (other_options["version"] or other_options["asynchronous"]):
        context.warn("--version and --async count only in the first run: see `pgctl upgrade` and `pgctl edit-config`")
    ask = not (yes or dry_run)

    # Choose the member, and check the host. Nothing is changed yet.
    this_host = survey.read(hosts.LAYOUT, context.clock, etcd or "")
    all_proxies, origin_obstacles = _ask_origin(origin, other_options, proxy_options, config_text)
    member, this_host, needs = _choose_member(this_host, other_options, config_text, origin, ask=ask)
    proxy = proxies.needed(context, all_proxies, is_member=this_host.is_member)
    needs = needs._replace(proxy=proxy, proxy_advice=origin.proxy_advice, ignored=ignored)
    this_host = survey.complete(this_host, needs)
    found_obstacles = [*origin_obstacles, *obstacles.find(this_host, needs, hosts.LAYOUT)]
    if member.store is not None and not (config_text or dry_run):
        found_obstacles += first_host.obstacles_in_store(context, member.store)
    # A dry run prints its steps before the obstacles. But an origin that has failed cannot say what its steps are.
    if origin_obstacles or not dry_run:
        hosts.refuse_obstacles(found_obstacles)
    if ask and not config_text:
        first_host.confirm(member, adopts=needs.adopts)

    # Build the agent's configuration and the steps. A dry run ends by printing them.
    if not dry_run:
        # These steps let `pgctl leave` undo the run, so they come before the origin, which may write certificates.
        host.Worker(hosts.LAYOUT).run(plan.begin(this_host))
    if not config_text:
        pg_hba = defaults.with_application_rules(member.pg_hba, database, networks)
        member = origin.member(member._replace(pg_hba=pg_hba))
        new_password = (lambda: "RANDOM") if dry_run else partial(secrets.token_urlsafe, 18)
        config_text = configuration.agent_file(member, hosts.LAYOUT, new_password)
    elif dry_run:
        config_text = configuration.without_secrets(config_text)
    config_text = origin.configure(member, placement.write(config_text, host_placement))
    steps = origin.steps(plan.first_host(member, this_host, needs, hosts.LAYOUT, config_text), shown=dry_run)
    if site is not None and this_host.is_configured:  # an agent that runs already must read the new site
        steps = (*steps, plan.RELOAD_AGENT)
    if dry_run:
        later_steps = (*proxies.dry_run_steps(proxy_options, config_text), *_fast_failover_steps(context, fast_failover))
        hosts.print_steps(context, (*plan.begin(this_host), *steps, *later_steps))
        hosts.end_dry_run(context, found_obstacles)
        return ExitCode.DONE

    # Run the steps, try the result, and admit the application.
    context.hint_if_interrupted = hosts.CONTINUE if this_host.is_member else hosts.CONTINUE_OR_LEAVE
    _start(context, member, config_text, steps, origin)
    proxies.install(context, proxy_options, ask=not yes)
    host.Worker(hosts.LAYOUT).run(_fast_failover_steps(context, fast_failover))
    hosts.act_as_owner(keep_root=False)  # nothing below needs root
    cluster = context.read_cluster(event_history=False)
    _check_outcome(context, cluster, member, has_proxies=all_proxies.asks_for_proxies)
    applications.add_hba_rules(context, cluster, database, networks)
    if database:
        password = applications.make_database(context, database, dsn.select_hosts(cluster, "any", None)[0])
        _print_connection_string(context, cluster, database, password)
    return _finish(context, cluster, member.name, has_site=site is not None)


def _finish(context: CommandContext, cluster: Cluster, name: str, *, has_site: bool) -> ExitCode:
    """Waits until the cluster serves, prints how the next hosts join if it needs more, and returns the exit code."""
    awaits_restart = any(member.pending_restart for member in cluster.members if member.name == name)
    # The proxies may be unable to reach an adopted server before its restart, so the wait is skipped then.
    code = ExitCode.DONE if awaits_restart else outcome.confirm(context, cluster)
    if code is ExitCode.DONE and len(membership.with_silent(cluster)) <= _MORE_HOSTS:
        _invite_next_hosts(context, cluster, has_site=has_site)
    return code


def _ask_origin(
    origin: Origin, other_options: dict[str, Any], proxy_options: proxies.ProxyOptions, config_text: str | None
) -> tuple[proxies.ProxyOptions, list[Obstacle]]:
    """Lets the origin adapt the options. Returns all proxies that the cluster is to have, and the origin's obstacles."""
    try:
        origin.choose(other_options, config_text)
    except ConfigError as error:
        return proxy_options, [Obstacle(str(error), advice=error.hint)]
    return origin.proxies(proxy_options), []


def _choose_member(
    this_host: Host, other_options: dict[str, Any], config_text: str | None, origin: Origin, *, ask: bool
) -> tuple[Member, Host, Needs]:
    """Returns the member, the host's facts and the member's needs. Raises UsageError or ConfigError.

    A first run chooses the member by the options. A later one reads it from `config_text`, and refuses other options.
    """
    if not config_text:
        return first_host.choose(
            this_host, first_host.MemberOptions(**other_options), ask=ask, may_adopt=not origin.brings_data
        )
    member, this_host, needs = first_host.resume(this_host, config_text, may_adopt=not origin.brings_data)
    get_source = click.get_current_context().get_parameter_source
    given_options = {
        name: value for name, value in other_options.items() if get_source(name) is not click.core.ParameterSource.DEFAULT
    }
    # A cluster that becomes a standby cluster again keeps its name. The command for that, which `pgctl token new
    # --standby-cluster` prints, may have another --cluster.
    if origin.brings_data:
        given_options.pop("scope", None)
    first_host.require_same_member(member, given_options)
    return member, this_host, needs


def _start(context: CommandContext, member: Member, config_text: str, steps: Sequence[Step], origin: Origin) -> None:
    """Runs the steps, and waits for etcd and the server. Raises PgctlError."""
    context.print_message(f"{member.name} ({member.address}) is a host of {member.scope}")
    host.Worker(hosts.LAYOUT).run(steps)
    if member.store is None:
        hosts.etcd_wait_step(context, configuration.section(config_text, "etcd3")).run()
    hosts.use_file_of_agent(context)
    origin.finish()
    hosts.wait_until_up(context, member.name)


def _check_outcome(context: CommandContext, cluster: Cluster, member: Member, *, has_proxies: bool) -> None:
    """Tries the server and its proxies as a client would. An adopted server needs a restart first. Raises PgctlError."""
    own_member = cluster.member(member.name)
    if cluster.leader_name == member.name and cluster.settings.standby_cluster is None:
        outcome.check_primary(context, member)
    if own_member is not None and own_member.pending_restart:
        context.print_message(
            "\nThe server was not interrupted. Before applications and other hosts reach it in the cluster, restart it:\n\n"
            f"    pgctl restart {member.scope} {member.name} --pending"
        )
    elif has_proxies:
        outcome.check_proxies(context, member.name)


def _print_connection_string(context: CommandContext, cluster: Cluster, database: str, password: str | None) -> None:
    """Prints how the application of that database connects. There is no password if its role existed already."""
    destination = dsn.find_destination(cluster)._replace(database=database, username=database, password=password or "")
    password_note = "" if password else ", with the password that it has already"
    context.print_message(f"\nThe application {database} connects with this string{password_note}:\n")
    context.print_text(f"    {connection_strings.DRIVERS['libpq'](destination)}\n")
    validity_note = dsn.expiry_remark(cluster, destination) or "It stays right when hosts come and go."
    other_drivers = ", ".join(driver for driver in connection_strings.DRIVERS if driver != "libpq")
    context.print_message(f"\n{validity_note} This command prints it again, without the password:\n")
    context.print_text(f"    pgctl dsn --for libpq --database {database} --username {database}\n")
    context.print_message(f"\nFor another driver, give its name to --for: {other_drivers}.")
    if cluster.settings.proxy and cluster.settings.proxy.pooler:
        context.print_message("Add --pooler only for an application that is made for transaction pooling.")


def _invite_next_hosts(context: CommandContext, cluster: Cluster, *, has_site: bool) -> None:
    """Makes a token for each of the next hosts, and prints the commands by which they join."""
    if cluster.settings.synchronous:
        context.print_message(
            "\nReplication is synchronous: commits will wait for a standby, so that a failover loses none."
        )
    cluster_state = (
        "accepts writes" if cluster.settings.standby_cluster is None else "follows its source, and accepts no writes"
    )
    if cluster.synchronous and cluster.settings.synchronous_mode_strict and len(cluster.members) == 1:
        cluster_state = "needs a standby before it commits"
    context.print_message(
        f"\nThe cluster {cluster_state}. Within an hour, run one of these lines on each of the next two hosts:\n"
    )
    for _ in range(_MORE_HOSTS):
        context.print_text(f"    {hosts.create_join_command(context)}\n")
    if has_site:
        context.print_message("\nAdd --site NAME to each line, with the site of that host.")


def _fast_failover_steps(context: CommandContext, enable: bool | None) -> tuple[Call, ...]:
    """Returns the step that changes the cluster-wide setting fast_failover, or no step if neither option was given."""

    def change() -> None:
        cluster = context.read_cluster(event_history=False)
        # To turn it off, None removes the setting.
        settings_operations.change(context, cluster, {"fast_failover": enable or None}, "a change of fast_failover")
        context.print_message(
            "Fast failover is on. `pgctl status` says whether it is in effect." if enable else "Fast failover is off."
        )

    if enable is None:
        return ()
    return (Call(f"set fast_failover to {str(enable).lower()}", change),)
