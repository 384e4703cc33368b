"""`pgctl pause` and `pgctl resume`: maintenance mode on and off."""

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, PgctlError


@options.command("pause")
@options.cluster
@options.wait
def pause(context: CommandContext, cluster: str | None, wait: bool) -> ExitCode:
    """Turn automatic failover off (maintenance mode).

    Until `pgctl resume`, servers are started, stopped and promoted only on request. The command returns when the DCS has
    the change. With --wait it ends when every agent has applied it.
    """
    return run(context, cluster, paused=True, wait=wait)


@options.command("resume")
@options.cluster
@options.wait
def resume(context: CommandContext, cluster: str | None, wait: bool) -> ExitCode:
    """Turn automatic failover on again.

    The command returns when the DCS has the change. With --wait it ends when every agent has applied it.
    """
    return run(context, cluster, paused=False, wait=wait)


def run(context: CommandContext, name: str | None, paused: bool, wait: bool) -> ExitCode:
    """Turns maintenance mode on if `paused`, else off. With `wait`, it waits until the agents have applied that."""
    cluster = context.read_cluster(name)
    # If the DCS has lost the settings, members may still be paused, so `resume` has something to do.
    has_lost_settings = cluster.config is None and any(member.pause for member in cluster.members)
    is_already_so = cluster.settings.pause is paused and not has_lost_settings
    if is_already_so:
        detail = "already so"
    else:
        action = f"{'pause' if paused else 'resume'} of {cluster.scope}"
        # None deletes the setting.
        detail = settings_operations.change(context, cluster, {"pause": True if paused else None}, action)
    late_members = _await_agents(context, cluster, paused) if wait else ()
    sentence = _describe(cluster.scope, paused=paused, is_already_so=is_already_so, remark=detail)
    if not wait and not is_already_so:
        sentence += " The agents are applying that now, and --wait waits for them."
    return context.print_output(render(cluster.scope, sentence, "paused" if paused else "resumed", detail, late_members))


def _await_agents(context: CommandContext, cluster: Cluster, paused: bool) -> tuple[str, ...]:
    """Waits until every agent has applied the mode. Returns the members that have not done so in time."""

    def late_members(latest: Cluster) -> tuple[str, ...]:
        if latest.settings.pause is not paused:
            raise PgctlError("another user has changed the mode back meanwhile")
        return tuple(member.name for member in latest.members if member.pause is not paused)

    def have_all_applied(latest: Cluster) -> bool:
        context.print_status(f"waiting for {', '.join(late_members(latest))}" if late_members(latest) else "")
        return not late_members(latest)

    # An agent applies the mode in its next cycle, and a cycle begins every `loop_wait` seconds.
    deadline = context.deadline(2 * cluster.settings.loop_wait + 5)
    return late_members(context.read_until(cluster.scope, deadline, have_all_applied))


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
    code = ExitCode.UNKNOWN if late_members else ExitCode.DONE
    return CommandOutput((line,), table, value, warnings=warning, code=code)
