"""`pgctl upgrade`: a minor upgrade to the installed binaries, a major upgrade, or the rollback of one.

`major_plan` and `minor_plan` read the cluster and propose a change, and `major_run` and `minor_run` carry it out.
"""

from collections.abc import Sequence
from functools import partial

import click

from pgctl.cli import options, session
from pgctl.cli.commands.inspect import doctor
from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.cli.output.formats import CommandOutput, Format, Table
from pgctl.cli.procedures import consent, member_operations, outcome, permission
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.session import Login, SqlError
from pgctl.model.features.upgrade import IN_PLACE, Step
from pgctl.model.overview import acting_leader
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, RequestRefused, UsageError
from pgctl.primitives.units import show_count
from pgctl.rest import schema
from pgctl.upgrade import operations
from pgctl.upgrade.cli import checks, databases, etcd, major_plan, major_run, minor_run, post_upgrade, proxies, read
from pgctl.upgrade.cli.checks import Obstacle
from pgctl.upgrade.cli.minor_plan import MinorUpgrade
from pgctl.upgrade.cli.reading import Reading
from pgctl.upgrade.objects import Method
from pgctl.verdict.finding import PUBLISHED_FIELDS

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
@click.option("-U", "--username", metavar="NAME", help="The role that reads the databases.  [default: as psql]")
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
) -> CommandOutput | None:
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
    acting_leader.require_dcs(current)
    if dry_run:
        permission.check_leader(context, current, schema.RESTART if is_minor else operations.UPGRADE.path)
    scope = current.scope
    if is_minor:
        return _upgrade_minor(context, scope, dry_run=read_only, force=force)
    if cancel:
        return _cancel(context, current, dry_run=read_only, force=force)
    if finish:
        return _finish(context, scope, login, dry_run=read_only, force=force)
    if not check and (why_needless := _why_needless(context, current, to=to, back=back)):
        if not (unfinished := _databases_to_complete(context, current, to, login)):
            context.print_message(f"Nothing to do: {why_needless}.")
        elif dry_run:
            context.print_message(f"{why_needless}. The indexes that are still invalid would be rebuilt.")
        else:  # the first run had the consent to this
            post_upgrade.rebuild_remaining_indexes(context, current, login, unfinished)
        return None
    if to is not None and check:
        major_plan.require_no_pending_rollback(current, to)
        reading = read.read_for_checks(context, current, to, login)
        return _render_fix_script(reading) if sql else render(reading, checks.obstacles(reading))
    propose = partial(major_plan.propose_rollback, context, scope, login, dry_run=read_only)
    if to is not None:
        method = Method.IN_PLACE if in_place else Method.LIVE
        propose = partial(major_plan.propose_upgrade, context, scope, to, method, keep_rollback, login, dry_run=read_only)
    if read_only:
        return consent.dry_run(scope, propose().announcement)
    move = consent.obtain_aloud(context, propose, force=force)
    major_run.carry_out(context, move, login)
    return None


def _why_needless(context: CommandContext, cluster: Cluster, *, to: int | None, back: bool) -> str | None:
    """Returns a clause that says so if the cluster has the version that --to or --back asks for."""
    plan = cluster.upgrade
    if plan.open or cluster.leader_member is None:
        return None
    if back:
        is_rolled_back = plan.is_rollback and plan.step == Step.DONE
        return f"{cluster.scope} was rolled back to PostgreSQL {plan.to} already" if is_rolled_back else None
    (status,) = member_operations.ask_status(context, [cluster.leader_member])
    return f"{cluster.scope} runs PostgreSQL {to} already" if status.version // 10000 == to else None


def _databases_to_complete(context: CommandContext, cluster: Cluster, to: int | None, login: Login) -> list[str]:
    """Returns the databases with indexes that the command which upgraded the cluster in place did not get to rebuild."""
    plan = cluster.upgrade
    if (plan.to, plan.method, plan.step) != (to, IN_PLACE, Step.DONE):
        return []
    try:
        return post_upgrade.databases_with_invalid_indexes(context, cluster, login)
    except SqlError as error:
        context.warn(f"it is not known whether the upgrade has left invalid indexes: {error}")
        return []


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


def _render_fix_script(reading: Reading) -> CommandOutput:
    script = tuple(databases.fix_script(reading))
    return CommandOutput(script, Table(("sql",), tuple((line,) for line in script)), list(script))


def _cancel(context: CommandContext, cluster: Cluster, *, dry_run: bool, force: bool) -> CommandOutput | None:
    propose = partial(major_plan.propose_cancellation, context, cluster.scope, dry_run=dry_run)
    if dry_run and cluster.upgrade.open:
        return consent.dry_run(cluster.scope, propose().announcement)
    if cluster.upgrade.open:
        cluster = consent.obtain_aloud(context, propose, force=force)
        if cluster.upgrade.step == Step.DONE:
            raise RequestRefused(f"it is too late to cancel: {cluster.scope} runs PostgreSQL {cluster.upgrade.to} by now")
    if not cluster.upgrade.open:
        context.print_message("Nothing to do: no upgrade is under way.")
    else:
        major_run.cancel(context, cluster)
    return None


def _finish(context: CommandContext, scope: str, login: Login, *, dry_run: bool, force: bool) -> CommandOutput:
    propose = partial(major_plan.propose_finish, context, scope, dry_run=dry_run)
    if dry_run:
        return consent.dry_run(scope, propose().announcement)
    cluster = consent.obtain_aloud(context, propose, force=force)
    return member_operations.report(context, _once_serving(context, major_run.finish(context, cluster, login), cluster))


def _upgrade_minor(context: CommandContext, scope: str, *, dry_run: bool, force: bool) -> CommandOutput:
    """Restarts the servers, agents and etcd that do not run what is installed, and turns on new behaviours of proxies."""
    upgrade = MinorUpgrade(context, scope, dry_run=dry_run)
    if dry_run:
        announcement, plan = upgrade.propose()
        if plan.has_work:
            return consent.dry_run(scope, announcement)
    else:
        plan = consent.obtain(context, upgrade.propose, force=force, ask=upgrade.ask)
    if not plan.has_work:
        return member_operations.report(context, (), already_printed=True)
    results = minor_run.run(context, plan.cluster, plan.installed, plan.members)
    if member_operations.have_succeeded(results):
        results += etcd.restart_all(context, plan.cluster, plan.etcd_hosts)
    if plan.proxy_changes and member_operations.have_succeeded(results):
        proxies.turn_on(context, scope, plan.proxy_changes)
    return member_operations.report(context, _once_serving(context, results, plan.cluster), already_printed=True)


def _once_serving(context: CommandContext, results: list[MemberResult], before: Cluster) -> list[MemberResult]:
    """Returns the results. After a success it first waits until the cluster serves."""
    if member_operations.have_succeeded(results):
        outcome.confirm(context, before)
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
