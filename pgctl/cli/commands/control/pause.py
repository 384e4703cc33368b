"""`pgctl pause` and `pgctl resume`: maintenance mode on and off."""

import shlex

from pgctl.cli import options
from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.runner import Runner
from pgctl.model.overview import acting_leader, forecast
from pgctl.model.overview.announcement import Announcement
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import OutcomeUnknown, PgctlError


@options.command("pause")
@options.cluster
@options.wait
def pause(context: CommandContext, cluster: str | None, wait: bool) -> CommandOutput:
    """Turn automatic failover off (maintenance mode).

    Until `pgctl resume`, servers are started, stopped and promoted only on request. The command returns when the DCS has
    the change. With --wait it ends when every agent has applied it.
    """
    return run(context, cluster, paused=True, wait=wait)


@options.command("resume")
@options.cluster
@options.wait
def resume(context: CommandContext, cluster: str | None, wait: bool) -> CommandOutput:
    """Turn automatic failover on again.

    The command returns when the DCS has the change. With --wait it ends when every agent has applied it.
    """
    return run(context, cluster, paused=False, wait=wait)


def run(context: CommandContext, name: str | None, paused: bool, wait: bool) -> CommandOutput:
    """Turns maintenance mode on if `paused`, else off. With `wait`, it waits until the agents have applied that."""
    cluster = context.read_cluster(name)
    # If the DCS has lost the settings, members may still be paused, so `resume` has something to do.
    has_lost_settings = cluster.config is None and any(member.pause for member in cluster.members)
    is_already_so = cluster.settings.pause is paused and not has_lost_settings
    if is_already_so:
        detail = "already so"
    else:
        title = f"the {'beginning' if paused else 'end'} of maintenance mode in {cluster.scope}"
        undo = f"`{shlex.join(('pgctl', 'resume', cluster.scope))}` turns automatic failover on again." if paused else ""
        context.outbox.announcement = Announcement("pause" if paused else "resume", if_unfinished=undo, cluster=cluster)
        # None deletes the setting.
        detail = settings_operations.change(context, cluster, {"pause": True if paused else None}, title)
    if not paused and not is_already_so:
        last_leader = [each for each in cluster.members if each.name == membership.last_leader(cluster) and each.api_url]
        context.warn(*forecast.warnings_of_resume(cluster, *member_operations.ask_status(context, last_leader)))
    late_members = _await_agents(context, cluster, paused) if wait else ()
    context.outbox.conclude(Outcome.UNKNOWN if late_members else Outcome.DONE)
    sentence = _describe(cluster.scope, paused=paused, is_already_so=is_already_so, remark=detail)
    is_leader_unaware = acting_leader.without_dcs(cluster) in acting_leader.yet_to_apply_pause(cluster, paused=paused)
    if late_members or (is_leader_unaware and not wait):
        sentence = f"Maintenance mode of {cluster.scope} is {'on' if paused else 'off'} in the DCS, but not on every member."
        if is_leader_unaware:
            context.warn(*acting_leader.settings_warnings(cluster))
    elif not wait and not is_already_so:
        sentence += " The agents are applying that now, and --wait waits for them."
    result = "paused" if paused else "resumed"
    if membership.last_leader(cluster) in late_members:
        result = Outcome.UNKNOWN.value
    return render(cluster.scope, sentence, result, detail, late_members)


def _await_agents(context: CommandContext, cluster: Cluster, paused: bool) -> tuple[str, ...]:
    """Waits until every agent has applied the mode. Returns the members that have not done so in time."""

    def why_not_applied(latest: Cluster) -> str | None:
        if latest.settings.pause is not paused:
            raise PgctlError("another user has changed the mode back meanwhile")
        late_members = acting_leader.yet_to_apply_pause(latest, paused=paused)
        return f"{', '.join(late_members)} has not applied it" if late_members else None

    # An agent applies the mode in its next cycle, and a cycle begins every `loop_wait` seconds.
    runner = Runner(context, cluster)
    runner.wait_until(why_not_applied, 2 * cluster.settings.loop_wait + 5)
    if runner.seen.dcs_problem is not None:
        raise OutcomeUnknown("it is not known whether the agents have applied the change", detail=runner.seen.dcs_problem)
    late_members = acting_leader.yet_to_apply_pause(runner.seen.keys, paused=paused)
    if unreachable := sorted(membership.silent_members(cluster).keys() - late_members):
        context.warn(f"these members have no key in the DCS, and were not waited for: {', '.join(unreachable)}")
    return late_members


def _describe(scope: str, *, paused: bool, is_already_so: bool, remark: str) -> str:
    """Returns the result for people. `remark` says why the command wrote to the DCS itself, if it did."""
    if is_already_so:
        return f"{scope} is paused already." if paused else f"{scope} is not paused."
    suffix = f" ({remark})" if remark else ""
    if paused:
        return f"{scope} is paused{suffix}. There is no automatic failover until `pgctl resume`."
    return f"{scope} is resumed{suffix}. Automatic failover is on again."


def render(scope: str, line: str, result: str, detail: str, late_members: tuple[str, ...]) -> CommandOutput:
    value = {"cluster": scope, "result": result, "detail": detail, "late": list(late_members)}
    warning = (f"these members have not applied that yet: {', '.join(late_members)}",) if late_members else ()
    table = Table(("Cluster", "Result", "Detail"), ((scope, result, detail),))
    return CommandOutput((line,), table, value, warnings=warning)
