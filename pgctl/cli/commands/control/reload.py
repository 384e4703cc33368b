"""`pgctl reload`: make members read their configuration files again."""

from pgctl.cli import options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import forecast
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations.members import MemberResult, RequestOutcome
from pgctl.primitives.errors import ExitCode
from pgctl.rest import schema


@options.command("reload")
@options.cluster_and_members
@options.role()
@options.force
def reload(context: CommandContext, words: tuple[str, ...], role: str, force: bool) -> ExitCode:
    """Make members read their configuration files again.

    The named members, by default all, reload at the same time.
    """
    cluster, names = target.read_target(context, words)
    members = target.select_members(cluster, names, role)
    listed = ", ".join(member.name for member in members)
    if not force:
        forecast.confirm(context, cluster, f"Reload {listed}?")
    context.sent_requests.append(f"reload of {listed}")
    results = tuple(map(explain_result, member_operations.send(context, members, "POST", schema.RELOAD)))
    return context.print_output(member_operations.render(results))


def explain_result(result: MemberResult) -> MemberResult:
    """Reports 202 as done. Agents answer 202, or 200 when there is nothing to apply. Patroni reloads a moment later."""
    if result.outcome is RequestOutcome.SCHEDULED:
        text = "reads its file again now" if result.text == "reload scheduled" else result.text
        return result._replace(outcome=RequestOutcome.DONE, text=text)
    return result
