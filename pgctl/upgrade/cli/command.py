"""`pgctl upgrade`: a minor upgrade to the installed binaries, a major upgrade, or the rollback of one.

A *forecast* lists the steps and blockers of a command before it runs. `cluster.upgrade` is the plan of the last major
upgrade in the DCS, and its `keeper` is the member that keeps the former version for a rollback.
"""

from collections.abc import Sequence

import click

from pgctl.cli import options, session
from pgctl.cli.changes import consent
from pgctl.cli.commands.inspect import doctor
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations, outcome, permission
from pgctl.cli.output import prompt
from pgctl.cli.output.formats import CommandOutput, Format, Table
from pgctl.cli.session import Login
from pgctl.model.overview.announcement import Announcement
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, RequestRefused, UsageError
from pgctl.primitives.units import show_count
from pgctl.rest import schema
from pgctl.rest.operation import DryRun
from pgctl.setup.proxy import behaviours
from pgctl.upgrade import operations
from pgctl.upgrade.cli import checks, databases, etcd, major, major_run, minor, minor_run, proxies, read, rollback
from pgctl.upgrade.cli import hosts as host_checks
from pgctl.upgrade.cli.checks import Obstacle
from pgctl.upgrade.cli.reading import Reading
from pgctl.upgrade.objects import Method
from pgctl.upgrade.operations import RollBack, Upgrade
from pgctl.verdict.finding import PUBLISHED_FIELDS

_IN_PLACE_HINT = " With --in-place there is no blocker; writes then wait for some seconds."

_MIN_FIXES_FOR_SCRIPT = 3
"""--check suggests the script of --sql only if that has at least so many fixes."""


@options.command("upgrade")
@options.cluster
@click.option("--to", type=click.IntRange(13, 99), metavar="MAJOR", help="A later major version, such as 17.")
@click.option(
    "--in-place", is_flag=True, help="With --to: convert the data with pg_upgrade, while writes wait for some seconds."
)
@click.option(
    "--way-back/--no-way-back",
    "keep_rollback",
    default=None,
    help="With --to: whether the former leader keeps the old version for a rollback.  [default: with three members or more]",
)
@click.option("--back", is_flag=True, help="Roll back to the former major version, with everything written since.")
@click.option("--cancel", is_flag=True, help="End an upgrade or a rollback before its switchover.")
@click.option("--check", is_flag=True, help="Change nothing: say what would be done, and what blocks it.")
@click.option("--sql", is_flag=True, help="With --check --to: print a script for psql that fixes what it can.")
@click.option("--finish", is_flag=True, help="Give up the rollback, and remove what is kept of the former major version.")
@options.dry_run
@options.force
@click.option("-U", "--username", metavar="NAME", help="With --to: the role that reads the databases.  [default: as psql]")
@click.option("--password", "ask_password", is_flag=True, help="Ask for the password.")
@click.option("--json", "as_json", is_flag=True, help="The same as -f json.")
def upgrade(
    context: CommandContext,
    cluster: str | None,
    to: int | None,
    in_place: bool,
    keep_rollback: bool | None,
    back: bool,
    cancel: bool,
    check: bool,
    sql: bool,
    finish: bool,
    dry_run: bool,
    force: bool,
    username: str | None,
    ask_password: bool,
    as_json: bool,
) -> ExitCode:
    """Restart onto installed updates, or upgrade PostgreSQL to a major version.

    The standbys restart one by one, each once all others stream. Then a switchover restarts the leader's server as a
    standby. An agent that runs another release of pgctl than is installed restarts with its server. If `pgctl setup` made
    the cluster, etcd on these hosts restarts in the same way. If a run is interrupted, the next one continues it.

    If a release changes the proxies in a way that clients can notice, the command names that, and asks separately.
    --force agrees to that too.

    With --to the cluster gets a later major version. --check lists the blockers, and exits with status 1 if there are any.

    The command ends when commits work and the standbys stream again.
    """
    if as_json:
        context.output_format = Format.JSON
    is_minor = to is None and not (back or cancel or finish)
    _require_one_action(to is not None, back, cancel, finish)
    _require_matching_options(to=to, is_minor=is_minor, in_place=in_place, keep_rollback=keep_rollback, check=check, sql=sql)
    login = session.login(context, username, prompt.ask_password() if ask_password else None, None)
    current = context.read_cluster(cluster)
    read_only = check or dry_run
    context.require_dcs()
    if dry_run:
        permission.check_leader(context, current, schema.RESTART if is_minor else operations.UPGRADE.path)
    if cancel:
        return _cancel(context, current, read_only, force)
    if back:
        return _roll_back(context, current, read_only, force)
    if is_minor:
        return _upgrade_minor(context, current, login, read_only, force)
    if to is None:  # only --finish is left
        return _finish(context, current, login, dry_run=read_only, force=force)
    # The same upgrade is under way, so the command only resumes following it.
    if not check and current.upgrade.open and current.upgrade.to == to:
        return _follow(context, current, login, dry_run)
    _require_no_pending_rollback(current, to)
    reading = read.read_for_checks(context, current, to, login)
    if sql:
        return context.print_output(_render_fix_script(reading))
    if check:
        return context.print_output(render(reading, checks.obstacles(reading)))
    method = Method.IN_PLACE if in_place else Method.LIVE
    probed_cluster = member_operations.read_picture(context, current).cluster
    return _upgrade_major(context, probed_cluster, reading, login, method, keep_rollback, dry_run=dry_run, force=force)


def _require_one_action(*are_given: bool) -> None:
    """Raises UsageError if more than one of the options that choose an action is given."""
    if are_given.count(True) > 1:
        raise UsageError("--to, --back, --cancel and --finish exclude each other")


def _require_matching_options(
    *, to: int | None, is_minor: bool, in_place: bool, keep_rollback: bool | None, check: bool, sql: bool
) -> None:
    """Raises UsageError for an option that does not belong to the chosen action."""
    if keep_rollback is not None and (to is None or in_place or check):
        raise UsageError("--way-back and --no-way-back are for a live upgrade", hint="Name its version, such as --to 17.")
    if sql and (to is None or not check):
        raise UsageError("--sql belongs to --check --to")
    if in_place and is_minor:
        raise UsageError("--in-place is for another major version", hint="Name it, such as --to 17.")


def _require_no_pending_rollback(cluster: Cluster, to: int) -> None:
    """Raises RequestRefused if a member still keeps the former version from an upgrade to another version than `to`."""
    if cluster.upgrade.keeper and cluster.upgrade.to != to:
        raise RequestRefused(
            f"{cluster.upgrade.keeper} keeps PostgreSQL {cluster.upgrade.former}, for a rollback of {cluster.scope}",
            hint=f"`pgctl upgrade {cluster.scope} --finish` ends that.",
        )


def _render_fix_script(reading: Reading) -> CommandOutput:
    script = tuple(databases.fix_script(reading))
    return CommandOutput(script, Table(("sql",), tuple((line,) for line in script)), list(script))


def _follow(context: CommandContext, cluster: Cluster, login: Login, dry_run: bool) -> ExitCode:
    """Follows an upgrade that is under way. A dry run only reports it, because following also updates extensions."""
    if dry_run:
        return context.print_output(consent.dry_run(cluster.scope, major.forecast_under_way(cluster)))
    return major_run.follow(context, cluster, login)


def _upgrade_major(
    context: CommandContext,
    cluster: Cluster,
    reading: Reading,
    login: Login,
    method: Method,
    keep_rollback: bool | None,
    *,
    dry_run: bool,
    force: bool,
) -> ExitCode:
    """Announces a major upgrade, asks for confirmation, requests it from the leader's agent, and follows it to its end."""
    obstacles = checks.obstacles(reading)
    is_live = method is Method.LIVE
    keeps_rollback = is_live and rollback.should_keep(cluster, keep_rollback)
    if is_live:
        announcement = major.forecast_live(cluster, reading, obstacles, keeps_rollback)
    else:
        announcement = major.forecast_in_place(cluster, reading, obstacles)
    if dry_run:
        return context.print_output(consent.dry_run(cluster.scope, announcement))
    hint = f"`{reading.command('upgrade', '--check', '--to', str(reading.to))}` says more."
    if is_live and not checks.blockers(obstacles, Method.IN_PLACE):
        hint += _IN_PLACE_HINT
    _announce_and_confirm(
        context, announcement, major.confirmation_question(reading), "nothing was upgraded", hint, force=force
    )
    new_primary, copies = major.assign(cluster, reading)
    request = Upgrade(to=reading.to, method=method)
    if is_live:
        request = request._replace(new_primary=new_primary, copies=copies, keeps_rollback=keeps_rollback)
    major_run.request_change(context, cluster, operations.UPGRADE, request)
    return major_run.follow(context, context.read_cluster(cluster.scope), login)


def _announce_and_confirm(
    context: CommandContext, announcement: Announcement, question: str, refusal: str, hint: str, *, force: bool
) -> None:
    """Prints what will be done, and asks `question`. Raises RequestRefused with `refusal` and `hint` for a blocker."""
    if announcement.problems:
        raise RequestRefused(refusal, detail="; ".join(announcement.problems), hint=hint)
    context.print_message(*announcement.steps, announcement.writes.text)
    if not force:
        prompt.confirm(question)


def _roll_back(context: CommandContext, cluster: Cluster, dry_run: bool, force: bool) -> ExitCode:
    """Rolls the cluster back to its former major version, or follows a rollback that is under way."""
    is_falling_back = cluster.upgrade.open and cluster.upgrade.fallback != ""
    # Without a leader nobody can hand over, so the former leader has to take over with the data that it has.
    if cluster.leader is None and cluster.upgrade.can_fall_back and not is_falling_back:
        return _fall_back(context, cluster, dry_run, force)
    if cluster.upgrade.open and cluster.upgrade.is_rollback:
        return _follow(context, cluster, _default_login(context), dry_run)
    members_with_space = rollback.members_with_space(read.read_hosts(context, cluster))
    announcement = rollback.forecast(cluster, members_with_space)
    announcement = announcement._replace(
        problems=announcement.problems or major_run.read_blockers(context, cluster, operations.CHECK_ROLLBACK)
    )
    if dry_run:
        return context.print_output(consent.dry_run(cluster.scope, announcement))
    question = f"Roll {cluster.scope} back to its former major version?"
    hint = "`pgctl list` shows the members."
    _announce_and_confirm(context, announcement, question, "nothing was changed", hint, force=force)
    major_run.request_change(context, cluster, operations.ROLL_BACK, RollBack(members_with_space))
    return major_run.follow(context, context.read_cluster(cluster.scope), _default_login(context))


def _default_login(context: CommandContext) -> Login:
    """Returns the login that applies without -U and --password."""
    return session.login(context, None, None, None)


def _fall_back(context: CommandContext, cluster: Cluster, dry_run: bool, force: bool) -> ExitCode:
    """Has the former leader, with the former version, take over from a lost primary of the new version."""
    former_leader = cluster.upgrade.leader
    announcement = rollback.forecast_fallback(cluster)._replace(
        problems=major_run.read_blockers(context, cluster, operations.FALL_BACK, former_leader)
    )
    if dry_run:
        return context.print_output(consent.dry_run(cluster.scope, announcement))
    question = f"Give up what only {cluster.upgrade.new_primary} has, and fall back to PostgreSQL {cluster.upgrade.former}?"
    _announce_and_confirm(
        context, announcement, question, "nothing was changed", "`pgctl explain` says why there is no leader.", force=force
    )
    major_run.request_change(context, cluster, operations.FALL_BACK, DryRun(dry_run=False), former_leader)
    return major_run.follow(context, context.read_cluster(cluster.scope), _default_login(context))


def _cancel(context: CommandContext, cluster: Cluster, dry_run: bool, force: bool) -> ExitCode:
    """Cancels the upgrade or rollback under way. It asks only on a terminal, because only the work so far is lost."""
    if not cluster.upgrade.open:
        context.print_message("Nothing to do: no upgrade is under way.")
        return ExitCode.DONE
    announcement = major.forecast_cancel(cluster)._replace(
        problems=major_run.read_blockers(context, cluster, operations.CANCEL)
    )
    if dry_run:
        return context.print_output(consent.dry_run(cluster.scope, announcement))
    hint = "`pgctl list` shows how it stands."
    skip_question = force or not prompt.is_interactive()
    _announce_and_confirm(
        context, announcement, f"Cancel it for {cluster.scope}?", "nothing was cancelled", hint, force=skip_question
    )
    major_run.request_change(context, cluster, operations.CANCEL, DryRun(dry_run=False))
    return major_run.follow_cancellation(context, cluster)


def _finish(context: CommandContext, cluster: Cluster, login: Login, *, dry_run: bool, force: bool) -> ExitCode:
    """Removes the remains of the former version. It asks only on a terminal, because scripts call it without --force."""
    announcement = major.forecast_finish(cluster, read.read_hosts(context, cluster))
    if dry_run:
        return context.print_output(consent.dry_run(cluster.scope, announcement))
    context.print_message(*announcement.steps)
    if announcement.steps and not force and prompt.is_interactive():
        prompt.confirm(f"Finish the upgrade of {cluster.scope}?")
    results = major_run.finish(context, cluster, login)
    return outcome.conclude(context, member_operations.render(results), cluster)


def _upgrade_minor(context: CommandContext, cluster: Cluster, login: Login, dry_run: bool, force: bool) -> ExitCode:
    """Restarts the servers, agents and etcd that do not run what is installed, and turns on new behaviours of proxies."""
    installed = minor.read_installed(context, cluster, login)
    plan = _plan_restarts(context, cluster, installed)
    etcd_hosts = etcd.read(context, cluster)
    are_members_current = minor.is_done(installed)
    if are_members_current:
        # No member restarts, so what would block a restart does not matter.
        plan = minor.Plan(members=(), blockers=())
    plan = plan._replace(blockers=(*plan.blockers, *etcd.blockers(etcd_hosts)))

    # Report what is installed and what runs.
    context.print_message(*minor.describe(cluster, installed), *etcd.describe(etcd_hosts))
    context.print_message(*proxies.describe_pooler_users(context, cluster))
    outdated_proxies = proxies.describe_outdated(context, cluster)
    context.warn(*outdated_proxies)
    has_restarts = not are_members_current or bool(etcd.hosts_to_restart(etcd_hosts))
    proxy_changes = behaviours.pending(cluster.settings)
    if not has_restarts and not proxy_changes:
        summary = "Only the proxies are left" if outdated_proxies else "Nothing to do"
        context.print_message(f"{summary}: every server runs what is installed.")
        return context.print_output(member_operations.render((), already_printed=True))

    # Announce the steps, and ask.
    announcement = minor.forecast_upgrade(cluster, plan, installed)
    announcement = announcement._replace(steps=(*announcement.steps, *etcd.describe_steps(etcd_hosts)))
    if dry_run:
        announcement = announcement._replace(steps=(*announcement.steps, *proxies.describe_changes(proxy_changes)))
        return context.print_output(consent.dry_run(cluster.scope, announcement))
    if plan.blockers:
        raise RequestRefused(
            "nothing was restarted", detail="; ".join(plan.blockers), hint="All members must be healthy: `pgctl doctor`."
        )
    if has_restarts and not force:
        context.print_message(*announcement.steps)
        prompt.confirm(f"Upgrade {cluster.scope}?")
    may_change_proxies = bool(proxy_changes) and proxies.ask_consent(context, proxy_changes, force=force)

    results = _restart_servers_and_etcd(context, cluster, installed, login)
    if may_change_proxies and member_operations.exit_code(results) is ExitCode.DONE:
        proxies.turn_on(context, cluster.scope, proxy_changes)
    return outcome.conclude(context, member_operations.render(results, already_printed=True), cluster)


def _plan_restarts(context: CommandContext, cluster: Cluster, installed: minor.InstalledSoftware) -> minor.Plan:
    """Plans the members' restarts. An output plugin that the installed binaries would reject is a blocker too."""
    plan = minor.make_plan(member_operations.read_picture(context, cluster), installed)
    for finding in host_checks.rejected_plugins(cluster.scope, installed.hosts):
        plan = plan._replace(blockers=(*plan.blockers, f"{finding.problem}, and {finding.evidence}: `{finding.remedy}`"))
    return plan


def _restart_servers_and_etcd(
    context: CommandContext, cluster: Cluster, installed: minor.InstalledSoftware, login: Login
) -> list[member_operations.MemberResult]:
    """Restarts the outdated members, and then etcd if all of that has succeeded."""
    results = minor_run.run(context, cluster, installed, login)
    if member_operations.exit_code(results) is ExitCode.DONE:
        results += etcd.restart_all(context, cluster)
    return results


def render(reading: Reading, obstacles: Sequence[Obstacle]) -> CommandOutput:
    """Returns the output of --check: a few lines for each obstacle and then the totals, or the obstacles as data."""
    lines = [line for obstacle in obstacles for line in _obstacle_lines(obstacle)]
    totals = [
        f"{method}: {show_count(len(checks.blockers(obstacles, method)), 'blocker')}"
        for method in (Method.LIVE, Method.IN_PLACE)
    ]
    lines.append(f"{reading.scope} to PostgreSQL {reading.to}, {', '.join(totals)}")
    if sum(len(databases.fixes(reading, database)) for database in reading.databases) >= _MIN_FIXES_FOR_SCRIPT:
        command = reading.command("upgrade", "--check", "--to", str(reading.to), "--sql")
        lines.append(f"A script for psql that fixes what it can, to read before you run it: {command}")
    columns = [name for name in PUBLISHED_FIELDS if name != "cause"]  # these checks never set a cause
    rows = tuple(
        (*(str(getattr(obstacle.finding, name)) for name in columns), str(obstacle.method)) for obstacle in obstacles
    )
    return CommandOutput(
        tuple(lines),
        Table((*columns, "way"), rows),
        [obstacle.as_mapping() for obstacle in obstacles],
        code=ExitCode.FAILED if any(obstacle.is_error for obstacle in obstacles) else ExitCode.DONE,
    )


def _obstacle_lines(obstacle: Obstacle) -> tuple[str, ...]:
    headline, *details = doctor.describe_finding(obstacle.finding)
    return (headline, f"  way:  {obstacle.method}", *details)
