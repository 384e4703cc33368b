"""`pgctl remove`: delete a cluster's keys from the DCS."""

from functools import partial

import click

from pgctl.cli import options, patronictl, watch
from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.output import prompt
from pgctl.cli.output.formats import CommandOutput, Format, Table
from pgctl.cli.procedures import consent
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.views import cluster_view
from pgctl.model.failover import ways_out
from pgctl.model.overview import pictures
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import PgctlError, UsageError

CONFIRMATION_SENTENCE = "Yes I am aware"
_QUESTIONS = (
    "Name of the cluster to remove: ",
    'This deletes all of its keys from the DCS. Type "{sentence}": ',
    "This cluster has a leader. Its name: ",
)
_HINT = "Answer beforehand with --confirm CLUSTER and, if there is a leader, --confirm-leader NAME."


@options.command("remove")
@options.cluster
@click.option("--confirm", metavar="CLUSTER", help="The cluster's name, instead of being asked for it.")
@click.option("--confirm-leader", metavar="NAME", help="The leader's name, instead of being asked for it.")
@options.yes
def remove(context: CommandContext, cluster: str | None, confirm: str | None, confirm_leader: str | None) -> CommandOutput:
    """Delete a cluster's keys from the DCS.

    Servers and their data stay as they are. Stop the cluster's agents first: those that run write their keys again. With
    --yes you must name the cluster. If it has a leader, you must also name that with --confirm-leader. The command ends when
    the DCS has deleted the keys.
    """
    if prompt.assumes_yes() and confirm is None:
        if cluster is None:
            raise UsageError("--yes needs the name of the cluster to remove", hint="Write `pgctl remove CLUSTER --yes`.")
        confirm = cluster
    context.require_dcs()

    def propose() -> Proposal[Cluster]:
        current = context.read_cluster(cluster)
        if confirm is not None:
            _show_members(context, current)
            check_names(current, confirm, confirm_leader)
        announcement = Announcement(
            "removal",
            question="" if confirm is not None else _QUESTIONS[0],
            costs=(Cost(f"the removal of a cluster that {current.leader_name} leads"),) if current.leader else (),
            if_unfinished="The same command removes the rest.",
            cluster=current,
        )
        return Proposal(announcement, current)

    try:
        current = consent.obtain(context, propose, force=False, ask=_ask_to_remove)
    except NoSuchCluster as error:
        if confirm not in (None, scope := context.scope(cluster)):
            raise
        context.warn(error.with_hint)  # nothing tells a cluster that was removed from a misspelt one
        return render(Cluster(scope), key_count=0)
    with context.outbox.carrying_out(f"the removal of {current.scope}"):
        key_count = context.store(current.scope).remove_cluster(budget=context.budget())
    return render(current, key_count)


def _show_members(context: CommandContext, cluster: Cluster) -> None:
    if context.output_format is Format.PRETTY:
        context.print_tables(cluster_view.render((pictures.draw(cluster),), for_people=watch.is_for_people(context)))


def _ask_to_remove(context: CommandContext, announcement: Announcement) -> None:
    assert announcement.cluster is not None
    _show_members(context, announcement.cluster)
    check_names(announcement.cluster, *_ask_names(context, announcement.cluster))


def _ask_names(context: CommandContext, cluster: Cluster) -> tuple[str, str | None]:
    """Asks for the names of the cluster and of its leader."""
    name_question, sentence_question, leader_question = patronictl.REMOVAL if context.is_patronictl else _QUESTIONS
    ask = partial(prompt.ask, hint=_HINT, wraps=not context.is_patronictl)
    name = ask(name_question)
    if name != cluster.scope:
        return name, None  # `check_names` refuses the wrong name, so further questions are pointless
    if ask(sentence_question.format(cluster=name, sentence=CONFIRMATION_SENTENCE)) != CONFIRMATION_SENTENCE:
        raise PgctlError("nothing was removed: that was not the sentence")
    leader_name = ask(leader_question) if cluster.leader else None
    return name, leader_name


def check_names(cluster: Cluster, name: str, leader: str | None) -> None:
    """Raises PgctlError unless both names are right."""
    if name != cluster.scope:
        raise PgctlError(f'nothing was removed: "{name}" is not the cluster {cluster.scope}')
    if cluster.leader_name is not None and leader != cluster.leader_name:
        problem = f'"{leader}" is not its leader' if leader else "it has a leader, whose name was not given"
        raise PgctlError(
            f"nothing was removed: {problem}", hint="Make sure that it is the right cluster, and stop its agents."
        )


def render(cluster: Cluster, key_count: int) -> CommandOutput:
    members = ", ".join(sorted(member.name for member in cluster.members))
    warning = f"the agents of {members} ran a moment ago: they write their keys again unless they are stopped"
    warnings = [warning] if members else []
    if not any(map(cluster.member, cluster.failsafe_members)) and (precaution := ways_out.prevent_resumption(cluster)):
        warnings.append(f"if other hosts replace this cluster, {precaution}")
    return CommandOutput(
        (f"Removed {cluster.scope}: {key_count} keys." if key_count else f"Nothing of {cluster.scope} is left to remove.",),
        Table(("Cluster", "Keys"), ((cluster.scope, str(key_count)),)),
        {"cluster": cluster.scope, "result": str(Outcome.DONE if key_count else Outcome.ALREADY), "keys_removed": key_count},
        tuple(warnings),
    )
