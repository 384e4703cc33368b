"""`pgctl reload`: make members read their configuration files again."""

from collections.abc import Sequence

from pgctl.cli import options, target
from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.output.formats import CommandOutput
from pgctl.cli.procedures import consent, member_operations
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.model.members.member import Member
from pgctl.model.overview import acting_leader
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.cluster import Cluster
from pgctl.rest import operations


@options.command("reload")
@options.cluster_and_members
@options.role()
@options.force
def reload(context: CommandContext, words: tuple[str, ...], role: str, force: bool) -> CommandOutput:
    """Make members read their configuration files again.

    The named members, by default all, reload at the same time. The command ends when each has applied its file. A member
    that runs Patroni has only begun by then.
    """

    def propose() -> Proposal[tuple[Cluster, Sequence[Member]]]:
        cluster, names = target.read_target(context, words)
        members = target.select_members(cluster, names, role)
        question = f"Reload {', '.join(member.name for member in members)}?"
        costs = tuple(Cost(f"the reload of {member.name}") for member in members)
        return Proposal(Announcement("reload", question=question, costs=costs, cluster=cluster), (cluster, members))

    cluster, members = consent.obtain(context, propose, force=force)
    # Without the DCS each cycle waits for it, and a reload takes up to three of them.
    timeout = 4 * cluster.settings.retry_timeout + 5 if acting_leader.without_dcs(cluster) else None
    with context.outbox.requesting(Change("the reload", advice="A reload may be repeated.")):
        results = member_operations.send(context, members, operations.RELOAD, None, timeout)
    return member_operations.report(context, [explain_result(result) for result in results])


def explain_result(result: MemberResult) -> MemberResult:
    """Reports an accepted reload as done, with a sentence for people.

    An agent answers 202, or 200 if there is nothing to apply. Patroni answers before it reloads.
    """
    if result.outcome not in (Outcome.SCHEDULED, Outcome.DONE):
        return result
    result = result._replace(outcome=Outcome.DONE)
    if result.answer is ApiAnswer.RELOAD_SCHEDULED:
        return result._replace(text="reads its file again now", sentence=f"{result.member} is reloading its configuration.")
    sentence = f"{result.member} has reloaded its configuration"
    is_complete = result.answer is ApiAnswer.RELOADED or not result.text
    return result._replace(sentence=f"{sentence}." if is_complete else f"{sentence}: {result.text}.")
