"""This module shows what a request would do, for `--dry-run` and before a confirmation. It changes nothing.

A `Forecast` has the steps that the request would take, its write downtime and loss, and the problems that rule it out.
"""

from collections.abc import Sequence

from pgctl.cli import watch
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations
from pgctl.cli.output import prompt
from pgctl.cli.views import cluster_view
from pgctl.model.documents import explanation_document
from pgctl.model.members.member import Member
from pgctl.model.overview import pictures
from pgctl.model.stored.cluster import Cluster
from pgctl.rest import schema


def confirm(context: CommandContext, cluster: Cluster, question: str, *steps: str, warnings: Sequence[str] = ()) -> None:
    """Shows the cluster, the steps and the warnings, and asks.

    Raises Declined, and UsageError when there is no answer to read.
    """
    context.print_tables(cluster_view.render((pictures.draw(cluster),), for_people=watch.is_for_people(context)))
    context.print_message(*steps)
    context.warn(*warnings)
    prompt.confirm(question)


def find_unready_members(context: CommandContext, members: Sequence[Member], *, busy: bool = True) -> dict[str, str]:
    """Returns why members would not accept a request now, by name: they do not answer, or, with `busy`, they run a job."""
    calls = [member_operations.get_call(member, schema.EXPLAIN) for member in members]
    reasons = {}
    for answer in context.client.call_all(calls, budget=context.budget(3.0)):
        if answer.response is None:
            reasons[answer.call.name] = f"is unreachable ({answer.problem})" if answer.call.api_url else "has no API"
            continue
        if busy and (job := member_operations.describe_job(explanation_document.read(answer.document))) is not None:
            reasons[answer.call.name] = f"is busy: {job}"
    return reasons
