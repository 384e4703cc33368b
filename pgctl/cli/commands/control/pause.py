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
    return run(context, cluster, True, wait)


@options.command("resume")
@options.cluster
@options.wait
def resume(context: CommandContext, cluster: str | None, wait: bool) -> ExitCode:
    """Turn automatic failover on again.

    The command returns when the DCS has the change. With --wait it ends when every agent has applied it.
    """
    return run(context, cluster, False, wait)


def run(context: CommandContext, name: str | None, paused: bool, wait: bool) -> ExitCode:
    cluster = context.read_cluster(name)
    lost = cluster.config is None and any(member.pause for member in cluster.members)  # a DCS that lost the settings
    already = cluster.settings.pause is paused and not lost
    if already:
        detail = "already so"
    else:
        action = f"{'pause' if paused else 'resume'} of {cluster.scope}"
        detail = settings_operations.change(context, cluster, {"pause": True if paused else None}, action)
    late = _wait(context, cluster, paused) if wait else ()
    sentence = _describe(cluster.scope, paused=paused, already=already, remark=detail)
    if not wait and not already:
        sentence += " The agents are applying that now, and --wait waits for them."
    return context.print_output(render(cluster.scope, sentence, "paused" if paused else "resumed", detail, late))


def _wait(context: CommandContext, cluster: Cluster, paused: bool) -> tuple[str, ...]:
    """Waits until every agent has applied the mode. Returns the members that have not done so in time."""

    def late(now: Cluster) -> tuple[str, ...]:
        if now.settings.pause is not paused:
            raise PgctlError("another user has changed the mode back meanwhile")
        return tuple(member.name for member in now.members if member.pause is not paused)

    def followed(now: Cluster) -> bool:
        context.print_status(f"waiting for {', '.join(late(now))}" if late(now) else "")
        return not late(now)

    return late(context.read_until(cluster.scope, context.deadline(2 * cluster.settings.loop_wait + 5), followed))


def _describe(scope: str, *, paused: bool, already: bool, remark: str) -> str:
    """Returns the result for people. `remark` says why the command wrote to the DCS itself, if it did."""
    if already:
        return f"{scope} is paused already." if paused else f"{scope} is not paused."
    how = f" ({remark})" if remark else ""
    if paused:
        return f"{scope} is paused{how}. There is no automatic failover until `pgctl resume`."
    return f"{scope} is resumed{how}. Automatic failover is on again."


def render(scope: str, line: str, result: str, detail: str, late: tuple[str, ...]) -> CommandOutput:
    value = {"cluster": scope, "result": result, "detail": detail, "late": list(late)}
    warning = (f"these members have not applied that yet: {', '.join(late)}",) if late else ()
    table = Table(("Cluster", "Result", "Detail"), ((scope, result, detail),))
    return CommandOutput((line,), table, value, warning, ExitCode.UNKNOWN if late else ExitCode.DONE)
