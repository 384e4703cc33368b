"""Obtains the user's consent to a change. A "yes" covers only what was announced.

A command passes a function that reads the cluster, makes all its checks, and returns a `Proposal`. The user may take long to
answer, so that function runs again afterwards. The command then acts on the second proposal, if the answer covers it.
"""

from collections.abc import Callable
from typing import Generic, NamedTuple, TypeVar

from pgctl.cli import watch
from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.cli.views import cluster_view
from pgctl.model.overview import pictures
from pgctl.model.overview.announcement import Announcement, document, leader_premise, objections
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, RequestRefused

P = TypeVar("P")
Ask = Callable[[CommandContext, Announcement], None]
"""Shows an announcement and asks its question. It returns on yes, and otherwise raises as `prompt.confirm` does."""


class Proposal(NamedTuple, Generic[P]):
    """An announcement, with the plan that the command needs to carry it out."""

    announcement: Announcement
    plan: P


def ask_with_steps(context: CommandContext, announcement: Announcement) -> None:
    """Prints the steps, the costs and the warnings, and asks."""
    context.print_message(*announcement.lines)
    context.warn(*announcement.warnings)
    prompt.confirm(announcement.question)


def ask_with_members(context: CommandContext, announcement: Announcement) -> None:
    """Prints the table of the members, and then asks as `ask_with_steps` does."""
    if announcement.cluster is not None:
        picture = pictures.draw(announcement.cluster)
        context.print_tables(cluster_view.render((picture,), for_people=watch.is_for_people(context)))
    ask_with_steps(context, announcement)


def obtain(context: CommandContext, propose: Callable[[], Proposal[P]], *, force: bool, ask: Ask = ask_with_members) -> P:
    """Returns the plan to which the user has consented, made from a reading that is younger than the answer.

    Nobody is asked with `force`, or if the announcement has no question. Raises what `propose` and `ask` raise, and
    RequestRefused if the answer no longer covers the change and no second question is asked.
    """
    proposal = propose()
    while not force and proposal.announcement.question:
        accepted = proposal.announcement
        if prompt.assumes_yes():  # no time passes
            ask(context, accepted)
            return _proceed(context, proposal)
        with context.requiring_output():
            ask(context, accepted)
        proposal = propose()
        if not proposal.announcement.question:  # what is left to do needs no consent
            break
        reasons = "; ".join(objections(accepted, proposal.announcement))
        if not reasons:
            return _proceed(context, proposal)
        # A command that was to lose nothing does not ask its way into a loss. The user must begin that one anew.
        may_ask_again = prompt.is_interactive() and (proposal.announcement.keeps_commits or not accepted.keeps_commits)
        if not may_ask_again:
            raise RequestRefused(
                "nothing was changed, because the answer no longer covers what would happen",
                detail=reasons,
                hint="Run the command again.",
            )
        context.warn(f"the cluster has changed while the question waited: {reasons}")
    if any(cost.amount for cost in proposal.announcement.costs):  # data will be lost, or nothing shows how much
        context.warn(proposal.announcement.loss)
    context.warn(*proposal.announcement.warnings)
    return _proceed(context, proposal)


def obtain_aloud(context: CommandContext, propose: Callable[[], Proposal[P]], *, force: bool) -> P:
    """Obtains consent as `obtain` does, for a change whose steps and costs are printed even if nobody is asked."""
    plan = obtain(context, propose, force=force, ask=ask_with_steps)
    announcement = context.outbox.announcement
    if announcement is not None and (force or not announcement.question):
        context.print_message(*announcement.lines)
    return plan


def extend_to_leader(context: CommandContext, cluster: Cluster) -> None:
    """Makes the present leader a premise, after the command has checked that its announcement holds under that one too."""
    if (announcement := context.outbox.announcement) is not None:
        context.outbox.announcement = announcement._replace(premises={**announcement.premises, **leader_premise(cluster)})


def _proceed(context: CommandContext, proposal: Proposal[P]) -> P:
    context.outbox.announcement = proposal.announcement
    return proposal.plan


def dry_run(scope: str, announcement: Announcement) -> CommandOutput:
    """Returns an announcement as the output of --dry-run. The exit code is the one that the command is expected to have."""
    value = document(scope, announcement)
    limitation = (
        "possible only in part, and the command would do that part" if announcement.is_partial else "not possible now"
    )
    verdict = f"The request is {limitation if announcement.problems else 'possible'}. Nothing was changed."
    table = Table(tuple(value), (tuple(_cell_text(field) for field in value.values()),))
    code = ExitCode.FAILED if announcement.problems else ExitCode.DONE
    warnings = (*announcement.warnings, *announcement.problems)
    return CommandOutput((*announcement.lines, verdict), table, value, warnings, code)


def _cell_text(field: object) -> str:
    return "; ".join(map(str, field)) if isinstance(field, list) else str(field or "")
