"""Implements `pgctl setup`, which creates a cluster of one member, and its DCS, on this host. Other hosts join later.

An `Origin` says where the cluster's data come from: an empty or adopted server, a backup, or another cluster. An obstacle
is something about this host that must be fixed before the command changes anything. `Needs` are what the member requires of
the host, such as a port and a data directory. `survey` reads the facts about the host.

`earlier_config` is the text of the agent's configuration, if an earlier run has written one. This run then continues that
run, or changes the running cluster.
"""

import secrets
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

import click

from pgctl import features
from pgctl.cli import connection_strings, options
from pgctl.cli.commands.inspect import dsn
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.operations import settings_operations
from pgctl.cli.output.formats import Format
from pgctl.cli.procedures import consent
from pgctl.cli.procedures.consent import Proposal
from pgctl.config import distribution
from pgctl.model.overview import acting_leader
from pgctl.model.overview.announcement import Announcement
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ConfigError, StoreUnreachable
from pgctl.setup.cli import applications, first_host, hosts, outcome, proxies
from pgctl.setup.cli.origin import Origin
from pgctl.setup.files import configuration, defaults, placement
from pgctl.setup.files.configuration import Member
from pgctl.setup.files.placement import Placement
from pgctl.setup.membership import survey
from pgctl.setup.planning import obstacles, plan
from pgctl.setup.system.facts import Host, Needs, Obstacle
from pgctl.setup.system.steps import Call, Step

_MORE_HOSTS = 2
"""The number of hosts that are invited to join. Together with the first one they are three, so any one may fail."""
_ORIGINS = features.load_origins()
_DEFAULT_DATA_DIR = distribution.read().data_dir


class _Request(NamedTuple):
    """What the command's options ask for."""

    origin: Origin
    member_options: dict[str, Any]
    """The values for `first_host.MemberOptions`, such as the name and the port. The origin may change them in place."""
    proxy_options: proxies.ProxyOptions
    host_placement: Placement
    database: str | None
    networks: tuple[str, ...]
    fast_failover: bool | None
    """None leaves the setting as it is."""
    etcd_path: str
    ignored_checks: tuple[str, ...]

    @property
    def changes_settings(self) -> bool:
        """Whether an option is stored in the DCS, from where the leader has to apply it."""
        changes_proxies = self.proxy_options != proxies.ProxyOptions()
        return changes_proxies or bool(self.database or self.networks) or self.fast_failover is not None


class _Findings(NamedTuple):
    """What the command has chosen and found out, before it changes anything."""

    member: Member
    this_host: Host
    needs: Needs
    obstacles: Sequence[Obstacle]


class _OriginsAnswer(NamedTuple):
    """What the origin has said. It may ask the user questions of its own, so it is asked only once."""

    all_proxies: proxies.ProxyOptions
    """The proxies that the options ask for, together with those that the origin adds."""
    obstacles: Sequence[Obstacle]


def _add_origin_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for origin in _ORIGINS:
        command = origin.options(command)
    return command


@options.command("setup")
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
) -> None:
    """Make this host the first one of a cluster.

    It checks the host first, and changes nothing while there are obstacles: it lists them all, each with its fix.

    The host gets etcd, PostgreSQL with its agent, and certificates. The last lines printed are the commands to run on the
    next hosts. If a run is interrupted, the next one continues it. Run it again, on any member, for another --database or
    --network, to change the proxies or --fast-failover of all hosts, or to change the --site of this one.

    The command ends when the cluster accepts writes, also through its proxies. With --from-backup it has the backup's data
    then. With --standby-of it streams from its source instead. An adopted server may still need the restart that is printed.
    """
    host_placement = placement.read(site)
    proxy_options = proxies.pop_options(other_options)
    # Each module removes its own options from `other_options`, and returns an origin if those options ask for one. The
    # last module always returns one: without its options, that of an empty or adopted server.
    origins = [module.take(context, other_options) for module in _ORIGINS]
    request = _Request(
        origin=next(filter(None, origins)),
        member_options=other_options,
        proxy_options=proxy_options,
        host_placement=host_placement,
        database=database,
        networks=applications.check_options(database, networks),
        fast_failover=fast_failover,
        etcd_path=etcd or "",
        ignored_checks=ignored,
    )
    if not dry_run:
        hosts.require_root()
    hosts.act_as_owner()
    earlier_config = hosts.read_config_text("make a new one")
    if earlier_config and (other_options["version"] or other_options["asynchronous"]):
        context.warn("--version and --async count only in the first run: see `pgctl upgrade` and `pgctl edit-config`")
    origins_answer = _ask_origin(request, earlier_config)
    if dry_run:
        _print_dry_run(context, request, origins_answer, earlier_config)
        return
    propose = partial(_propose, context, request, origins_answer, earlier_config, ask=not yes)
    findings = consent.obtain(context, propose, force=yes, ask=partial(_ask_user, request.origin))
    with context.outbox.carrying_out("the setup"):
        member = _set_up_host(context, request, findings, earlier_config)
        hosts.act_as_owner(keep_root=False)  # nothing below needs root
        _check_outcome(context, member, has_proxies=origins_answer.all_proxies.asks_for_proxies)
        cluster = context.read_cluster(event_history=False)
        _admit_application(context, cluster, database, request.networks)
    _finish(context, cluster, member.name, has_site=site is not None)


def _print_dry_run(
    context: CommandContext, request: _Request, origins_answer: _OriginsAnswer, earlier_config: str | None
) -> None:
    """Prints the steps of the real run, without any secret, and then fails if the host has obstacles."""
    findings = _examine_host(context, request, origins_answer, earlier_config, ask=False)
    if origins_answer.obstacles:  # a failed origin cannot say what its steps are
        hosts.refuse_obstacles(findings.obstacles)
    if earlier_config:
        member = findings.member
        base_config = configuration.without_secrets(earlier_config)
    else:
        member, base_config = _configure_new_member(request, findings.member, new_password=lambda: "RANDOM")
    config_text, steps = _plan_host(request, findings, member, base_config, is_dry_run=True)
    proxy_steps = proxies.dry_run_steps(request.proxy_options, config_text)
    failover_steps = _fast_failover_steps(context, request.fast_failover)
    hosts.print_steps(context, (*plan.begin(findings.this_host), *steps, *proxy_steps, *failover_steps))
    hosts.end_dry_run(context, findings.obstacles)


def _examine_host(
    context: CommandContext, request: _Request, origins_answer: _OriginsAnswer, earlier_config: str | None, *, ask: bool
) -> _Findings:
    """Chooses the member, and finds the obstacles that this host has for it. Changes nothing."""
    origin = request.origin
    this_host = survey.read(hosts.LAYOUT, context.clock, request.etcd_path)
    member, this_host, needs = _choose_member(this_host, request.member_options, earlier_config, origin, ask=ask)
    if this_host.is_member and request.changes_settings:
        hosts.use_file_of_agent(context)
        with suppress(StoreUnreachable, NoSuchCluster):  # etcd and the agent may not run yet
            acting_leader.require_dcs(context.read_cluster(event_history=False))
    proxy = proxies.needed(context, origins_answer.all_proxies, is_member=this_host.is_member)
    needs = needs._replace(proxy=proxy, proxy_advice=origin.proxy_advice, ignored=request.ignored_checks)
    this_host = survey.complete(this_host, needs)
    return _Findings(member, this_host, needs, [*origins_answer.obstacles, *obstacles.find(this_host, needs, hosts.LAYOUT)])


def _propose(
    context: CommandContext, request: _Request, origins_answer: _OriginsAnswer, earlier_config: str | None, *, ask: bool
) -> Proposal[_Findings]:
    """Examines the host, and in a first run the DCS of --store too. Raises PgctlError if there are obstacles."""
    hosts.require_unchanged(earlier_config)
    findings = _examine_host(context, request, origins_answer, earlier_config, ask=ask)
    member = findings.member
    all_obstacles = list(findings.obstacles)
    if not earlier_config and member.store is not None:
        all_obstacles += first_host.obstacles_in_store(context, member.store)
    hosts.refuse_obstacles(all_obstacles)
    question = ""
    if not earlier_config:
        question = first_host.question(member, adopts=findings.needs.adopts)
        # The examination is repeated after the answer. It must keep what the user has chosen, and not ask for that again.
        request.member_options.update(address=member.address, adopt=findings.needs.adopts)
        if not findings.needs.adopts:
            request.member_options["port"] = member.port
    elif proxies.ends_sessions(context, request.proxy_options):
        question = "All sessions through the proxies end, and applications need other connection strings. Continue?"
    announcement = Announcement(
        "setup",
        question=question,
        premises={"the data directory": member.data_dir, "the port": str(member.port)},
        if_unfinished=hosts.CONTINUE if findings.this_host.is_member else hosts.CONTINUE_OR_LEAVE,
    )
    return Proposal(announcement, findings)


def _ask_user(origin: Origin, context: CommandContext, announcement: Announcement) -> None:
    consent.ask_with_steps(context, announcement)
    origin.check_again()


def _set_up_host(context: CommandContext, request: _Request, findings: _Findings, earlier_config: str | None) -> Member:
    """Writes the host's files, starts etcd, the agent and the proxies, and returns the member as it was configured."""
    # These steps let `pgctl leave` undo the run, so they come before the origin, which may write certificates.
    hosts.run_steps(context, plan.begin(findings.this_host))
    if earlier_config:
        member = findings.member
        base_config = earlier_config
    else:
        new_password = partial(secrets.token_urlsafe, 18)
        member, base_config = _configure_new_member(request, findings.member, new_password)
    config_text, steps = _plan_host(request, findings, member, base_config, is_dry_run=False)
    _run_steps_and_wait(context, member, config_text, steps, request.origin)
    proxies.install(context, request.proxy_options)
    hosts.run_steps(context, _fast_failover_steps(context, request.fast_failover))
    return member


def _configure_new_member(request: _Request, member: Member, new_password: Callable[[], str]) -> tuple[Member, str]:
    """Adapts the member to the application and to the origin. Returns it, and the text of its agent's configuration."""
    pg_hba = defaults.with_application_rules(member.pg_hba, request.database, request.networks)
    adapted_member = request.origin.member(member._replace(pg_hba=pg_hba))
    return adapted_member, configuration.agent_file(adapted_member, hosts.LAYOUT, new_password)


def _plan_host(
    request: _Request, findings: _Findings, member: Member, base_config: str, *, is_dry_run: bool
) -> tuple[str, tuple[Step, ...]]:
    """Returns the agent's configuration with the site and the origin's additions, and the steps that set the host up."""

    def configure(text: str) -> str:
        return request.origin.configure(member, placement.write(text, request.host_placement))

    config_text = configure(base_config)
    edit = configure if findings.this_host.is_configured else None
    host_steps = plan.first_host(member, findings.this_host, findings.needs, hosts.LAYOUT, config_text, edit)
    steps = request.origin.steps(host_steps, shown=is_dry_run)
    if request.host_placement.site is not None and findings.this_host.is_configured:
        steps = (*steps, plan.RELOAD_AGENT)  # an agent that runs already must read the new site
    return config_text, steps


def _admit_application(context: CommandContext, cluster: Cluster, database: str | None, networks: tuple[str, ...]) -> None:
    """Adds the rules for --database and --network to pg_hba.conf, makes the database, and prints how to connect to it."""
    applications.add_hba_rules(context, cluster, database, networks)
    if database:
        password = applications.make_database(context, database, dsn.select_hosts(cluster, "any", None)[0])
        _print_connection_string(context, cluster, database, password)


def _finish(context: CommandContext, cluster: Cluster, name: str, *, has_site: bool) -> None:
    """Waits until the cluster serves, and prints how the next hosts join if it needs more."""
    awaits_restart = any(member.pending_restart for member in cluster.members if member.name == name)
    # The proxies may be unable to reach an adopted server before its restart, so the wait is skipped then.
    is_ready = awaits_restart or outcome.confirm(context, cluster)
    hosts.report_if_unchanged(context)
    is_read_by_person = context.output_format is Format.PRETTY  # a program asks `pgctl token new` when it needs a token
    if is_ready and is_read_by_person and len(membership.with_silent(cluster)) <= _MORE_HOSTS:
        _invite_next_hosts(context, cluster, has_site=has_site)


def _ask_origin(request: _Request, earlier_config: str | None) -> _OriginsAnswer:
    """Lets the origin adapt the options of the member, and returns what else it says."""
    try:
        request.origin.choose(request.member_options, earlier_config)
    except ConfigError as error:
        return _OriginsAnswer(request.proxy_options, [Obstacle(str(error), advice=error.hint)])
    return _OriginsAnswer(request.origin.proxies(request.proxy_options), [])


def _choose_member(
    this_host: Host, member_options: dict[str, Any], earlier_config: str | None, origin: Origin, *, ask: bool
) -> tuple[Member, Host, Needs]:
    """Returns the member, the host's facts and the member's needs. Raises UsageError or ConfigError.

    A first run chooses the member by the options. A later one reads it from `earlier_config`, and refuses other options.
    """
    if not earlier_config:
        return first_host.choose(
            this_host, first_host.MemberOptions(**member_options), ask=ask, may_adopt=not origin.brings_data
        )
    member, this_host, needs = first_host.resume(this_host, earlier_config, may_adopt=not origin.brings_data)
    get_source = click.get_current_context().get_parameter_source
    given_options = {
        name: value for name, value in member_options.items() if get_source(name) is not click.core.ParameterSource.DEFAULT
    }
    # A cluster that becomes a standby cluster again keeps its name. The command for that, which `pgctl token new
    # --standby-cluster` prints, may have another --cluster.
    if origin.brings_data:
        given_options.pop("scope", None)
    first_host.require_same_member(member, given_options)
    return member, this_host, needs


def _run_steps_and_wait(
    context: CommandContext, member: Member, config_text: str, steps: Sequence[Step], origin: Origin
) -> None:
    """Runs the steps, and waits for etcd and the server. Raises PgctlError."""
    context.print_message(f"{member.name} ({member.address}) is a host of {member.scope}")
    context.result_fields |= {"cluster": member.scope, "member": member.name}
    hosts.run_steps(context, steps)
    if member.store is None:
        hosts.etcd_wait_step(context, configuration.section(config_text, "etcd3")).run()
    hosts.use_file_of_agent(context)
    origin.finish()
    hosts.wait_until_up(context, member.name)


def _check_outcome(context: CommandContext, member: Member, *, has_proxies: bool) -> None:
    """Tries the server and its proxies as a client would. An adopted server needs a restart first. Raises PgctlError."""
    cluster = context.read_cluster(event_history=False)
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
    connection_string = connection_strings.DRIVERS["libpq"](destination)
    if context.output_format is not Format.PRETTY:
        context.result_fields["dsn"] = connection_string
        return
    context.print_message(f"\nThe application {database} connects with this string{password_note}:\n")
    context.print_text(f"    {connection_string}\n")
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
        if bool(cluster.settings.fast_failover) is not enable:
            # To turn it off, None removes the setting.
            settings_operations.change(context, cluster, {"fast_failover": enable or None}, "the change of fast_failover")
        context.print_message(
            "Fast failover is on. `pgctl status` says whether it is in effect." if enable else "Fast failover is off."
        )

    if enable is None:
        return ()
    return (Call(f"set fast_failover to {str(enable).lower()}", change),)
