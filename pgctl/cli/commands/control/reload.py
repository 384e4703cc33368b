"""`pgctl reload`: make members read their configuration files again."""

from pgctl.cli import options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import forecast, member_operations
from pgctl.cli.operations.member_operations import MemberResult, RequestOutcome
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.primitives.errors import ExitCode
from pgctl.rest import operations


@options.command("reload")
@options.cluster_and_members
@options.role()
@options.force
def reload(context: CommandContext, words: tuple[str, ...], role: str, force: bool) -> ExitCode:
    """Make members read their configuration files again.

    The named members, by default all, reload at the same time. The command ends when each has applied its file. A member
    that runs Patroni has only begun by then.
    """
    cluster, names = target.read_target(context, words)
    members = target.select_members(cluster, names, role)
    listed = ", ".join(member.name for member in members)
    if not force:
        forecast.confirm(context, cluster, f"Reload {listed}?")
    context.sent_requests.append(f"reload of {listed}")
    results = tuple(map(explain_result, member_operations.send(context, members, operations.RELOAD, None)))
    return context.print_output(member_operations.render(results))


def explain_result(result: MemberResult) -> MemberResult:
    """Reports an accepted reload as done, with a sentence for people.

    An agent answers 202, or 200 if there is nothing to apply. Patroni answers before it reloads.
    """
    if result.outcome not in (RequestOutcome.SCHEDULED, RequestOutcome.DONE):
        return result
    result = result._replace(outcome=RequestOutcome.DONE)
    if result.answer is ApiAnswer.RELOAD_SCHEDULED:
        return result._replace(text="reads its file again now", sentence=f"{result.member} is reloading its configuration.")
    sentence = f"{result.member} has reloaded its configuration"
    is_complete = result.answer is ApiAnswer.RELOADED or not result.text
    return result._replace(sentence=f"{sentence}." if is_complete else f"{sentence}: {result.text}.")
