"""The command line when it is called as `patronictl`. It asks and answers in the words that scripts for that tool expect.

A *question* asks for a parameter that was left out. An *answer* rewrites a command's result in the pretty format. No other
module knows their wording. The commands, and the fields of JSON and YAML, are the same under either name.
"""

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, TextIO

from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext, NoSuchCluster
from pgctl.cli.output import messages, prompt
from pgctl.cli.output.formats import CommandOutput, Format, Table
from pgctl.cli.views import cluster_view
from pgctl.model.overview import pictures
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.membership import SILENT
from pgctl.primitives.errors import ExitCode, PgctlError
from pgctl.primitives.escapes import escape_lines
from pgctl.rest.schema import COMPATIBLE_VERSION

Parameters = Mapping[str, Any]
Question = Callable[[CommandContext, Parameters], str]
Answer = Callable[[CommandContext, Parameters, CommandOutput], Iterable[Table | str]]
_MISSING_ANSWER_HINT = "Give it as an option, or use --force."
_LIST_COMMANDS = ("list", "topology")


def _format_as_python(value: object) -> str:
    """Formats a value as Python does, with True, False and None."""
    return "\\x" + bytes(value).hex() if isinstance(value, (bytes, memoryview)) else str(value)


class PatronictlContext(CommandContext):
    """One run under the name `patronictl`."""

    show_value = staticmethod(_format_as_python)
    is_patronictl = True
    dsn_lists_all_servers = False
    _command = ""
    _parameters: Parameters = {}
    """The running command's name and parameters, which `complete_parameters` records for the answer."""
    _has_read_keys = False
    """Whether the DCS has answered in this run."""

    def complete_parameters(self, command: str, parameters: Parameters) -> Parameters:
        """Asks for missing parameters, in the order in which scripts pipe answers to `patronictl`."""
        skips_questions = parameters.get("force") or parameters.get("dry_run") or prompt.assumes_yes()
        if not skips_questions:
            for name, question in QUESTIONS.get(command, {}).items():
                is_chosen_by_site = name == "candidate" and parameters.get("site") is not None
                if parameters.get(name) is None and not is_chosen_by_site:
                    answer = prompt.ask(question(self, parameters), _MISSING_ANSWER_HINT).strip()
                    parameters = {**parameters, name: answer or None}
        self._command = command
        self._parameters = parameters
        return parameters

    def read_keys(self, name: str | None = None, *, event_history: bool = True) -> Cluster:
        """Reads the cluster. `list`, `topology` and `remove` accept one without keys, so that a playbook can run twice."""
        try:
            cluster = super().read_keys(name, event_history=event_history)
        except NoSuchCluster:
            accepts_empty_cluster = self._command in (*_LIST_COMMANDS, "remove") and not self._parameters.get("check")
            if not accepts_empty_cluster:
                raise
            cluster = Cluster(self.scope(name))
        self._has_read_keys = True
        return cluster

    @property
    def message_stream(self) -> TextIO:
        """Always stderr, because stdout holds only the result."""
        return sys.stderr

    def print_message(self, *lines: str) -> None:
        """Prints without wrapping lines."""
        if self.quiet:
            return
        with self.writing():
            for line in lines:
                messages.write(self.message_stream, escape_lines(line) + "\n")

    def print_output(self, output: CommandOutput) -> ExitCode:
        # While the DCS is unavailable, an empty list would claim that all members have stopped.
        if self._command in _LIST_COMMANDS and self._has_read_keys:
            output = _without_unreachable_members(output)
        has_answer = self._command in ANSWERS and not self._parameters.get("dry_run")
        if self.output_format is Format.PRETTY and has_answer:
            output = output._replace(pretty=tuple(ANSWERS[self._command](self, self._parameters, output)))
        return super().print_output(output)


# --- questions --------------------------------------------------------------------------------------------------------


def _leader_question(context: CommandContext, parameters: Parameters) -> str:
    return f"Primary [{context.read_cluster(parameters['cluster']).leader_name}]: "


def _candidate_question(context: CommandContext, parameters: Parameters) -> str:
    cluster = context.read_cluster(parameters["cluster"])
    standbys = [str(member.name) for member in cluster.members if member.name != cluster.leader_name]
    return f"Candidate {standbys} []: "


def _time_question(context: CommandContext, _: Parameters) -> str:
    return f"When should it take place (e.g. {context.local_time():%Y-%m-%dT%H:%M})  [now]: "


REMOVAL = (
    "Please confirm the cluster name to remove: ",
    'You are about to remove all information in DCS for {cluster}, please type: "{sentence}": ',
    "This cluster currently is healthy. Please specify the leader name to continue: ",
)
"""The questions of `remove`, which playbooks recognize by their text."""

QUESTIONS: Mapping[str, Mapping[str, Question]] = {
    "switchover": {"leader": _leader_question, "candidate": _candidate_question, "scheduled": _time_question},
    "failover": {"candidate": _candidate_question},
    "restart": {"scheduled": _time_question},
}
"""Command → parameter → its question. The command itself asks for confirmation afterwards."""


# --- answers ----------------------------------------------------------------------------------------------------------


def _switchover_answer(context: CommandContext, parameters: Parameters, output: CommandOutput) -> Iterator[Table | str]:
    result = output.value
    verb = "failed" if result["action"] == "failover" else "switched"
    timestamp = f"{context.local_time():%Y-%m-%d %H:%M:%S.%f}"[:-1]  # with five decimals
    match result["result"]:
        case "done":
            yield f'{timestamp} Successfully {verb} over to "{result["to"]}"'
        case "elsewhere":  # another member than the candidate was promoted
            yield f'{timestamp} {verb.capitalize()} over to "{result["to"]}" instead of "{result["candidate"]}"'
        case "scheduled":
            yield f"{timestamp} Switchover scheduled"
        case _:
            yield f"{timestamp} {result['action'].capitalize()} failed, details: {result.get('detail', '')}"
    # The exit code is decided by now, so a reading that fails, or that --timeout cuts short, costs only the table.
    with suppress(PgctlError):
        picture = pictures.draw(context.read_cluster(result["cluster"]))
        yield from _list_answer(context, parameters, cluster_view.render((picture,)))


def _answer_per_member(done: str, *, action: str, scheduled: str = "", already: str = "") -> Answer:
    """Returns an answer that prints a line for each member's result.

    `done`, `scheduled` and `already` are the lines for these results, with {} for the member's name. `action` names the
    request in the line for a failure.
    """

    def answer(_: CommandContext, __: Parameters, output: CommandOutput) -> Iterator[str]:
        for result in output.value:
            member = result["member"]
            status = result.get("status")
            lines = {"done": done, "scheduled": scheduled, "already so": already}
            if line := lines.get(result["result"]):
                yield line.format(member)
            elif status == 409:  # Conflict
                yield f"Failed: another {action} is already scheduled on member {member}"
            else:
                code = f", status code={status}" if status else ""
                yield f"Failed: {action} for member {member}{code}, ({result['detail']})"

    return answer


def _reinit_answer(context: CommandContext, parameters: Parameters, output: CommandOutput) -> Iterator[Table | str]:
    answer = _answer_per_member("Success: reinitialize for member {}", action="reinitialize")
    yield from answer(context, parameters, output)
    if parameters["wait"]:
        yield from (
            f"Reinitialize is completed on: {result['member']}" for result in output.value if result["result"] == "done"
        )


def _flush_answer(context: CommandContext, parameters: Parameters, output: CommandOutput) -> Iterable[Table | str]:
    request_kind = parameters["words"][-1]
    if request_kind == "switchover":
        done = "Success: scheduled switchover deleted"
        already = "No pending scheduled switchover"
    elif request_kind == "reinit":
        return output.pretty
    else:
        done = "Success: flush scheduled restart for member {}"
        already = "No scheduled restart for member {}"
    answer = _answer_per_member(done, already=already, action="flush")
    return answer(context, parameters, output)


def _pause_answer(state: str) -> Answer:
    """Returns the answer of the command that leaves the cluster in this state, which is "paused" or "resumed"."""

    def answer(_: CommandContext, __: Parameters, output: CommandOutput) -> Iterator[str]:
        if output.value["result"] == Outcome.UNKNOWN:
            yield f"Failed: the leader has not confirmed that cluster management is {state}"
        else:
            yield f"Success: cluster management is {state}"

    return answer


def _edit_config_answer(_: CommandContext, __: Parameters, output: CommandOutput) -> Iterator[str]:
    yield "Configuration changed" if output.value["changed"] else "Not changed"


def _without_unreachable_members(output: CommandOutput) -> CommandOutput:
    """Leaves out the members without a key in the DCS, because scripts wait for a stopped member to leave the list."""

    def without_unreachable_rows(table: Table) -> Table:
        # SILENT is the state that is shown for a member without a key.
        state_column = table.columns.index("State")
        return table._replace(rows=tuple(row for row in table.rows if row[state_column] != SILENT))

    return output._replace(
        pretty=tuple(without_unreachable_rows(block) if isinstance(block, Table) else block for block in output.pretty),
        rows=None if output.rows is None else without_unreachable_rows(output.rows),
        value=[member for member in output.value if not member.get("silent")],
    )


def _list_answer(_: CommandContext, parameters: Parameters, output: CommandOutput) -> Iterator[Table | str]:
    """Yields the tables of members with the lag in whole MB, which it copies from the TSV table, `output.rows`."""
    if output.rows is None:
        yield from output.pretty
        return
    # The pretty format has a table for each cluster. The one TSV table has the rows of all of them, in the same order.
    tsv_rows = iter(output.rows.rows)
    for block in output.pretty:
        if isinstance(block, Table):
            block = block._replace(
                rows=tuple(_with_megabytes(output.rows.columns, row, next(tsv_rows)) for row in block.rows)
            )
        yield block


def _with_megabytes(tsv_titles: Sequence[str], pretty_row: Sequence[str], tsv_row: Sequence[str]) -> tuple[str, ...]:
    """Returns a member's `pretty_row` with the lag from its `tsv_row`, which has the cluster as an extra first cell."""
    tsv_cells = zip(tsv_titles[1:], tsv_row[1:], strict=True)
    return tuple(
        tsv_cell if title.endswith("Lag") else pretty_cell
        for pretty_cell, (title, tsv_cell) in zip(pretty_row, tsv_cells, strict=False)
    )


def _topology_answer(context: CommandContext, parameters: Parameters, output: CommandOutput) -> Iterator[Table | str]:
    """Removes the first level of indentation, so that the leader has no plus sign."""
    for block in _list_answer(context, parameters, output):
        if isinstance(block, Table):
            block = block._replace(rows=tuple((name[2:], *others) for name, *others in block.rows))
        yield block


def _history_answer(_: CommandContext, __: Parameters, output: CommandOutput) -> Iterator[Table | str]:
    """Shows positions in bytes, as TSV does."""
    if output.rows is not None:
        yield output.rows


def _version_answer(_: CommandContext, parameters: Parameters, output: CommandOutput) -> Iterator[Table | str]:
    yield f"patronictl version {COMPATIBLE_VERSION}"
    if parameters["cluster"] is not None:
        yield from ("", *output.pretty)


ANSWERS: Mapping[str, Answer] = {
    "switchover": _switchover_answer,
    "failover": _switchover_answer,
    "restart": _answer_per_member(
        "Success: restart on member {}", scheduled="Success: restart scheduled on member {}", action="restart"
    ),
    "reload": _answer_per_member("Reload request received for member {} and has been processed", action="reload"),
    "reinit": _reinit_answer,
    "flush": _flush_answer,
    "pause": _pause_answer("paused"),
    "resume": _pause_answer("resumed"),
    "edit-config": _edit_config_answer,
    "list": _list_answer,
    "topology": _topology_answer,
    "history": _history_answer,
    "version": _version_answer,
}
"""Command → the function that rewrites its result in the pretty format."""
