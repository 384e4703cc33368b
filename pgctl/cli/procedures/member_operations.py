"""This module sends the command line's requests to members' agents, and turns the answers into results for the user."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from pgctl.cli.changes.record import SUCCESSFUL, Outcome, outcome_of
from pgctl.cli.context import CommandContext
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.model.documents import explanation_document
from pgctl.model.failover import holdups
from pgctl.model.members.member import Member
from pgctl.model.overview import acting_leader, pictures
from pgctl.model.overview.pictures import Picture
from pgctl.model.reports import api_answers
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.reports.explanation import Explanation
from pgctl.model.reports.peer_status import AccessProblem, PeerStatus
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import Failure, OutcomeUnknown, PgctlError
from pgctl.rest import schema
from pgctl.rest.calls import ApiCall, CallResult, failure_in
from pgctl.rest.operation import A, Operation, Q

NO_ADDRESS = "the address of its API is not known. Check the agent on its host"
_FIRST_TRIALS_WAIT = 0.1
_TRIALS_TIMEOUT = 9.0
"""Seconds for one request that waits while a member tests its databases and logins."""
LONGEST = 7 * 86400.0
"""Seconds to wait for a clone or a restore. A large cluster takes its time, and Ctrl-C ends the wait without harm."""


class MemberResult(NamedTuple):
    """The result of a request to one member. `text` is the member's answer if there is one, and `status` its HTTP status."""

    member: str
    outcome: Outcome
    text: str = ""
    status: int | None = None
    body: str = ""
    """The whole answer, of which `text` is the first line."""
    answer: ApiAnswer | None = None
    """Which of the protocol's answers it is, if any. Code decides by this, and never by `text`."""
    sentence: str = ""
    """What people read. Without it they get the general sentence for the outcome, and `text`."""
    error: Failure | None = None
    """The error that the member has answered with, if any."""

    @property
    def failure(self) -> Failure:
        """Says why the request has not succeeded."""
        return self.error or Failure(self.text)

    @property
    def is_unsupported(self) -> bool:
        """Whether the member does not know the operation, because it runs Patroni or the last release."""
        return self.status == 404 or self.is_not_implemented

    @property
    def is_not_implemented(self) -> bool:
        """Whether the answer is "Not Implemented", which a known operation never gives, unlike "Not Found"."""
        return self.status == 501

    def read(self, operation: Operation[Any, A]) -> A | None:
        """Returns the answer to that operation, or None if the member gave none."""
        return operation.read_answer(self.body) if self.outcome in SUCCESSFUL else None

    def with_sentence_if(self, outcome: Outcome, sentence: str) -> "MemberResult":
        """Returns the result with that sentence for people, if it has that outcome."""
        return self._replace(sentence=sentence) if self.outcome is outcome else self


def get_call(member: Member, path: str) -> ApiCall:
    """Returns a GET request for that path on the member's REST API. It sends nothing."""
    return ApiCall.for_path(member, "GET", path)


def longest_restart(settings: Settings, start_timeout: float) -> float:
    """Returns the seconds that a member may take to answer a request to restart: the restart, and a margin."""
    return holdups.longest_restart(settings, start_timeout) + 10.0


def ask_status(context: CommandContext, members: Sequence[Member], path: str | None = None) -> tuple[PeerStatus, ...]:
    """Asks all these members for their status at once."""
    return context.client.status(members, budget=context.budget(3.0), path=path)


def ask_cluster(context: CommandContext, cluster: Cluster, path: str | None = None) -> dict[str, PeerStatus]:
    """Asks each member that has an API for its status, and returns the answers by name."""
    members = [member for member in cluster.members if member.api_url]
    return {status.name: status for status in ask_status(context, members, path)}


def read_picture(context: CommandContext, cluster: Cluster) -> Picture:
    """Asks the members, and returns the picture of the cluster with their answers."""
    return pictures.draw(cluster, ask_cluster(context, cluster).values())


def ask_cluster_after_trials(context: CommandContext, cluster: Cluster) -> dict[str, PeerStatus]:
    """Asks as `ask_status_after_trials` does, of each member that has an API. Returns the statuses by name."""
    members = [member for member in cluster.members if member.api_url]
    return {status.name: status for status in ask_status_after_trials(context, members)}


def ask_status_after_trials(context: CommandContext, members: Sequence[Member]) -> tuple[PeerStatus, ...]:
    """Returns these members' statuses after new *trials*: tests of the databases and logins that a new primary needs."""
    context.print_status("waiting for the members to try their databases")
    # This begins the trials. A silent member then costs this short wait, and not the long one for their end.
    ask_status(context, members, schema.with_trials(_FIRST_TRIALS_WAIT, is_routine=True))
    budget = context.budget(_TRIALS_TIMEOUT)
    return context.client.after_trials_for_promotion(members, budget=budget, longest=context.budget(LONGEST))


def explain(context: CommandContext, *members: Member) -> list[Explanation]:
    """Asks the members what their agents are doing, and why. A member that does not answer gets `NO_EXPLANATION`."""
    answers = context.client.call_all([get_call(member, schema.EXPLAIN) for member in members], budget=context.budget(2.0))
    return [explanation_document.read(answer.document) for answer in answers]


def describe_job(explanation: Explanation) -> str | None:
    """Returns the name and progress of the job that a member is running, or None if there is none."""
    running = explanation.running_job
    return f"{running.name}: {running.progress or 'under way'}" if running else None


def describe_job_step(explanation: Explanation) -> str | None:
    """Returns what a member's restart or stop waits for, or None if it runs neither."""
    running = explanation.running_job
    if running is None or running.name not in ("restart", "stop"):
        return None
    return running.progress or None


def ask(context: CommandContext, member: Member, operation: Operation[Q, A], request: Q, *, otherwise: str) -> A:
    """Returns the member's answer. Without one, it raises PgctlError with the message `otherwise` and the reason.

    It raises OutcomeUnknown instead if the request may have changed something all the same.
    """
    result = call(context, member, operation, request)
    if result.outcome is Outcome.UNKNOWN:
        raise unconfirmed(result)
    answer = result.read(operation)
    if answer is None:
        failure = Failure("its agent is too old for this") if result.is_unsupported else result.failure
        raise PgctlError(otherwise, detail=str(failure), hint=failure.hint)
    return answer


def unconfirmed(result: MemberResult, hint: str = "") -> OutcomeUnknown:
    """Returns the error for a request whose outcome is open. A member that has answered says whose answer is missing."""
    if result.status is None or result.error is None:
        return OutcomeUnknown(f"{result.member} has not confirmed the request", detail=result.text, hint=hint)
    message = f"{result.member} does not know the outcome of the request"
    return OutcomeUnknown(message, detail=str(result.error), hint=hint or result.error.hint)


def call(
    context: CommandContext, member: Member, operation: Operation[Q, Any], request: Q, timeout: float | None = None
) -> MemberResult:
    """Sends one request, and returns its result."""
    return send(context, [member], operation, request, timeout)[0]


def send(
    context: CommandContext,
    members: Sequence[Member],
    operation: Operation[Q, Any],
    request: Q,
    timeout: float | None = None,
) -> list[MemberResult]:
    """Sends the same request to all these members at once, and returns the results in their order.

    By default it waits a little longer than the operation may take, so that the agent's own answer arrives.
    """
    calls = [ApiCall.for_operation(member, operation, request) for member in members]
    operation_time = operation.within or 5.0  # `within` is the agent's own time limit, if the operation has one
    budget = context.budget(timeout or operation_time + 5.0)
    return [read_answer(answer) for answer in context.client.call_all(calls, budget=budget)]


NO_AGENT = "no agent that reaches the DCS answered"
"""Says why `send_to_any` has no result. It leaves out a leader without the DCS, which may have answered before."""


def send_to_any(context: CommandContext, cluster: Cluster, operation: Operation[Q, Any], request: Q) -> MemberResult | None:
    """Tries the leader's agent, then the others, and returns the first result. Returns None if no agent is reached.

    A request that may have arrived is not sent to the next agent, or the first one could repeat it at any later time.
    """
    with_dcs = (member for member in cluster.members if member.name != acting_leader.without_dcs(cluster))
    for member in sorted(with_dcs, key=lambda member: member.name != cluster.leader_name):
        api_call = ApiCall.for_operation(member, operation, request)
        (answer,) = context.client.call_all((api_call,), budget=context.budget(5.0))
        if answer.access_problem is AccessProblem.AGENT_CERTIFICATE:
            context.warn(f"the certificate of {member.name} cannot be verified, see ctl.cacert: {answer.problem}")
        result = read_answer(answer)
        if result.outcome is not Outcome.UNREACHABLE:
            return result
    return None


_SETTING_TO_CHECK: Mapping[ApiAnswer | None, str] = {
    ApiAnswer.CERTIFICATE_REQUIRED: "ctl.certfile",
    ApiAnswer.FILE_REFUSED: "",
    ApiAnswer.ACCESS_DENIED: "the member's restapi.allowlist",
}
"""For each refusal by pgctl or Patroni, the setting that the user should check. It is empty if there is none."""


def read_answer(answer: CallResult) -> MemberResult:
    """Returns the result of a call, with the reason if it has not succeeded."""
    name = answer.call.name
    if not answer.call.api_url:
        return MemberResult(name, Outcome.UNREACHABLE, NO_ADDRESS)
    if answer.response is None:
        return MemberResult(name, outcome_of(answer), answer.problem)
    status = answer.response.status
    body = answer.response.text
    text = "" if api_answers.is_page(body) else body.strip().split("\n", 1)[0][:2000]
    result = MemberResult(name, outcome_of(answer), text, status=status, body=body, answer=api_answers.recognize(text))
    error = failure_in(answer.response) if text else None
    if status in (401, 403):
        return _as_access_refusal(result, error)
    return result if result.outcome in SUCCESSFUL else result._replace(text=text or f"answered {status}", error=error)


def _as_access_refusal(result: MemberResult, error: Failure | None) -> MemberResult:
    """Returns the result for the status 401 or 403. If a setting may be the cause, its name replaces the member's error."""
    default_setting = "ctl.authentication" if result.status == 401 else ""
    setting = _SETTING_TO_CHECK.get(result.answer, default_setting)
    hint = f" (check {setting} in the configuration)" if setting else ""
    return result._replace(text=f"{result.text or result.status}{hint}", error=None if hint else error)


def have_succeeded(results: Sequence[MemberResult]) -> bool:
    return all(result.outcome in SUCCESSFUL for result in results)


_GENERAL_SENTENCES = {
    Outcome.DONE: "The request for {} was carried out",
    Outcome.ALREADY: "Nothing had to be done for {}",
    Outcome.STARTED: "The request for {} is being carried out",
    Outcome.SCHEDULED: "The request for {} is scheduled",
    Outcome.REFUSED: "The request for {} was refused",
    Outcome.FAILED: "The request for {} failed",
    Outcome.UNREACHABLE: "{} is unreachable",
    Outcome.UNKNOWN: "It is not known whether the request for {} was carried out",
    Outcome.SKIPPED: "{} was skipped",
}


def describe(result: MemberResult) -> str:
    """Returns the result for people, such as `The server on a was restarted.`"""
    if result.sentence:
        return result.sentence
    general_sentence = _GENERAL_SENTENCES[result.outcome].format(result.member)
    return f"{general_sentence}: {describe_answer(result)}" if result.text else f"{general_sentence}."


def describe_answer(result: MemberResult) -> str:
    """Returns the text of a result as the end of a sentence, followed by its hint if it has one."""
    failure = Failure.parse(api_answers.reason(result.text))  # a command may have put the text of an event there
    return f"{failure.message.removesuffix('.')}. {failure.hint}".rstrip()


def report(context: CommandContext, results: Sequence[MemberResult], *, already_printed: bool = False) -> CommandOutput:
    """Records the results. Returns a line for each member unless `already_printed`, and a warning that names failures."""
    context.outbox.conclude(*(result.outcome for result in results))
    rows = tuple((result.member, str(result.outcome), result.text) for result in results)
    failed = [result for result in results if result.outcome not in SUCCESSFUL]
    warnings: tuple[str, ...] = ()
    # If every request has failed and is printed here, the lines say so themselves.
    is_easily_missed = already_printed or len(failed) < len(results)
    if failed and is_easily_missed:
        warnings = (" ".join(("the command did not succeed on every member.", *map(describe, failed))),)
    lines = () if already_printed else tuple(map(describe, results))
    return CommandOutput(lines, Table(("Member", "Result", "Detail"), rows), list(map(as_json, results)), warnings)


def as_json(result: MemberResult) -> dict[str, object]:
    document: dict[str, object] = {"member": result.member, "result": str(result.outcome), "detail": result.text}
    if result.status is not None:
        document["status"] = result.status
    return document
