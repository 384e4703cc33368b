"""`pgctl explain`: why each member does what it does."""

from collections.abc import Mapping, Sequence

import click

from pgctl.cli import options, target
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import survey
from pgctl.cli.operations import member_operations
from pgctl.cli.output import messages
from pgctl.cli.output.formats import CommandOutput, NarrowLayout, Table
from pgctl.cli.views import explain as explain_view
from pgctl.cli.views import verdict_view, without_store
from pgctl.cli.views.explain import Answer
from pgctl.model.documents import report_document
from pgctl.model.members.member import Member
from pgctl.model.overview import agent_advice
from pgctl.model.reports.explanation import Explanation
from pgctl.primitives.errors import ExitCode, PgctlError, StoreUnreachable
from pgctl.rest import schema
from pgctl.rest.client import ApiCall, CallResult
from pgctl.verdict import judge
from pgctl.verdict.reading import Reading

_COLUMNS = ("Member", "Role", "Rule", "Sentence", "Reason", "Since", "Facts")
_SHORT_COLUMNS = ("Member", "Role", "Rule", "Why", "Since")


@options.command("explain")
@options.cluster_and_members
@click.option("-v", "--verbose", is_flag=True, help="Show every member in full, its tasks, and why no earlier rule applied.")
def explain(context: CommandContext, words: tuple[str, ...], verbose: bool) -> ExitCode:
    """Show why each member does what it does.

    An agent acts by the first rule that applies. Without a leader, the first lines say why no member is promoted. If you
    name a member, the command shows its rule, since when that applies, and what the member waits for.
    """
    members, reading = find_members(context, words)
    store_error = reading.store_error
    requests = [ApiCall.for_path(member, "GET", schema.EXPLAIN) for member in members]
    budget = context.budget(3.0) if store_error is None else without_store.BUDGET
    results = context.client.call_all(requests, budget=budget)
    answers = [Answer.of(document_of(result)) for result in results]
    named = any(answer.explanation.name in words for answer in answers)
    output = render(answers, verbose or named, earlier=verbose)
    code = context.print_output(output._replace(pretty=(*_conditions(reading, members if named else ()), *output.pretty)))
    if store_error is not None:
        messages.print_error(store_error.message, detail=store_error.detail, hint=store_error.hint)
        return store_error.exit_code
    return code


def find_members(context: CommandContext, words: Sequence[str]) -> tuple[Sequence[Member], Reading]:
    """Returns the members to ask. While the DCS does not answer, they come from this host's agent."""
    try:
        cluster, names = target.read_target(context, words)
        if not cluster.members:
            raise PgctlError(
                f"no agent of {cluster.scope} reports to the DCS",
                hint=f"Start {agent_advice.describe_units(cluster)} on the members' hosts.",
            )
        members = target.select_members(cluster, names)
        return members, survey.ask_members(context, cluster)
    except StoreUnreachable as error:
        scope = context.configuration().scope
        reading = without_store.read(context, scope, error) if scope else None
        known = (
            {str(each.name): each for each in reading.earlier_cluster.members} if reading and reading.earlier_cluster else {}
        )
        if reading is None or not known or (words and words[0] not in (scope, *known)):  # or another cluster is meant
            raise
        named = set(words) & known.keys()
        return [member for name, member in known.items() if name in named or not named], reading


def _conditions(reading: Reading, named: Sequence[Member]) -> list[str]:
    """What is wrong with the cluster, or with the named members, and its fix. A rule says only what an agent does."""
    verdict = judge.judge(reading)
    names = [member.name for member in named]
    found = [each for each in verdict.needs_person if not named or each.member in ("", *names)]
    return [verdict.headline, *verdict_view.finding_lines(found), ""] if found else []


def document_of(answer: CallResult) -> Mapping[str, object]:
    """Returns what `--format json` prints for a member. Without an explanation it has a `problem` and no `rule`."""
    name = answer.call.name
    if answer.response is None:
        return {"name": name, "problem": answer.problem if answer.call.api_url else member_operations.NO_ADDRESS}
    document = answer.document
    if "sentence" in document:
        return {"name": name, **document}
    report = report_document.read(document)
    if report.state is not None:  # Patroni answers any unknown path with its status
        return {
            "name": name,
            "role": report.role,
            "state": report.state,
            "problem": "it runs Patroni, which explains itself only in its log",
        }
    refused = answer.response.status in (401, 403)
    why = f": {member_operations.read_answer(answer).text}" if refused else ""
    return {"name": name, "problem": f"answered {answer.response.status}{why}"}


def render(answers: Sequence[Answer], in_full: bool, *, earlier: bool = False) -> CommandOutput:
    """Returns the summary of the cluster, then a line or the whole explanation for each member.

    `earlier` adds the tasks, and the rules that did not apply.
    """
    explanations = [answer.explanation for answer in answers]
    rows = tuple(_row(explanation) for explanation in explanations)
    pretty: list[Table | str] = list(explain_view.summary(answers))
    if in_full:
        pretty += [line for answer in answers for line in explain_view.member_details(answer, earlier=earlier)]
    else:
        reasons = map(explain_view.reason, explanations)
        cells = tuple((*row[:3], reason, row[5]) for row, reason in zip(rows, reasons, strict=True))
        pretty.append(Table(_SHORT_COLUMNS, cells, narrow=NarrowLayout(wrapped_column=3)))
        pretty += [f"{each.name}: {line}" for each in explanations for line in explain_view.notes(each)]
    unheard = [answer.explanation.name for answer in answers if not answer.is_explained]
    missing = (f"no explanation from {', '.join(unheard)}",) if unheard else ()
    code = ExitCode.FAILED if unheard else ExitCode.DONE
    return CommandOutput(tuple(pretty), Table(_COLUMNS, rows), [answer.document for answer in answers], missing, code)


def _row(explanation: Explanation) -> tuple[str, ...]:
    return (
        explanation.name,
        explanation.role,
        explanation.rule or "",
        explanation.sentence or explanation.problem,
        explanation.reason,
        explain_view.duration(explanation.since_s, compact=True),
        ", ".join(explanation.facts),
    )
