"""`pgctl flush`: withdraw a switchover, a restart or a reinitialization before its point of no return."""

from collections.abc import Sequence
from functools import partial

import click

from pgctl.cli import choices, options, target
from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.output.formats import CommandOutput
from pgctl.cli.procedures import consent, member_operations
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.dcs.store import Rejected
from pgctl.model.failover import request_conflicts
from pgctl.model.members.member import Member, State
from pgctl.model.overview import restarts
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.settings.pair_setting import Step
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import UsageError
from pgctl.rest import operations


@options.command("flush")
@click.argument(
    "words", nargs=-1, metavar="[CLUSTER] [MEMBER]... {restart|switchover|reinit}", shell_complete=choices.what_to_flush
)
@options.role()
@options.force
def flush(context: CommandContext, words: tuple[str, ...], role: str, force: bool) -> CommandOutput:
    """Withdraw a switchover, restart or reinit that still waits.

    A request can be withdrawn while it is scheduled or being prepared, until the server begins to stop for it. The command
    ends when the agent has confirmed that, and fails if it is too late. `switchover` also withdraws a failover. `restart`
    and `reinit` apply to the named members, by default to all.
    """
    request_kind = words[-1] if words else ""
    if request_kind not in choices.FLUSHABLE:
        raise UsageError(
            "the last word must be restart, switchover or reinit",
            hint=f"Such as `{' '.join(('pgctl flush', *words))} restart`.",
        )
    cluster, names = target.read_target(context, words[:-1])
    if request_kind == "switchover":
        results = [_cancel_switchover(context, cluster)]
    elif request_kind == "restart":
        propose = partial(_propose_for_restarts, context, cluster.scope, names, role)
        results = _cancel_restarts(
            context, cluster, consent.obtain(context, propose, force=force, ask=consent.ask_with_steps)
        )
    else:
        results = _cancel_reinitializations(context, cluster, names, role)
    noun = "reinitialization" if request_kind == "reinit" else request_kind
    return member_operations.report(context, [_with_sentence(result, noun) for result in results])


def _cancel_reinitializations(
    context: CommandContext, cluster: Cluster, names: Sequence[str], role: str
) -> list[MemberResult]:
    with context.outbox.requesting(Change("the withdrawal of the reinitialization")):
        members = target.select_members(cluster, names, role)
        answers = member_operations.send(context, members, operations.CANCEL_REINITIALIZE, None)
    return [_interpret_answer(answer) for answer in answers]


def _with_sentence(result: MemberResult, request_kind: str) -> MemberResult:
    """Returns the result with the sentence that people read. `request_kind` is a noun such as "restart"."""
    subject = f"{request_kind} of {result.member}"
    if result.answer is ApiAnswer.WITHDRAWN:
        return result._replace(sentence=f"The {subject} was withdrawn.")
    # `status` is the HTTP status of an agent's answer. A result without one comes from `_delete_request`.
    dcs_note = "" if result.status is not None else f" in the DCS itself, because {member_operations.NO_AGENT}"
    sentences = {
        Outcome.DONE: f"The scheduled {subject} was cancelled{dcs_note}.",
        Outcome.ALREADY: f"No {subject} is {'requested' if request_kind == 'reinitialization' else 'scheduled'}.",
        Outcome.REFUSED: f"The {subject} was not withdrawn: {result.text}.",
        Outcome.UNKNOWN: f"The {subject} may still happen: {result.text}. See `pgctl status`.",
    }
    return result._replace(sentence=sentences.get(result.outcome, ""))


def _interpret_answer(result: MemberResult) -> MemberResult:
    """Rewords an agent's answer. 404 is a success, because nothing is requested any more."""
    if result.status == 404:
        return result._replace(outcome=Outcome.ALREADY)
    if result.is_unsupported:
        return result._replace(outcome=Outcome.REFUSED, text="Patroni and earlier releases of pgctl cannot do that")
    if result.answer is ApiAnswer.BUSY:  # the request is past its point of no return
        return result._replace(text=request_conflicts.too_late(result.member))
    if result.outcome is Outcome.SCHEDULED:  # the agent has accepted the withdrawal, but has not confirmed it
        return result._replace(outcome=Outcome.UNKNOWN)
    return result


def _propose_for_restarts(
    context: CommandContext, scope: str, names: Sequence[str], role: str
) -> Proposal[Sequence[Member]]:
    members = target.select_members(context.read_cluster(scope), names, role)
    schedules = {member.name: member.scheduled_restart.schedule for member in members if member.scheduled_restart}
    announcement = Announcement(
        "withdrawal",
        question=f"Cancel the scheduled restart of {', '.join(schedules)}?" if schedules else "",
        costs=tuple(Cost(f"the cancellation of the restart of {name} at {time}") for name, time in schedules.items()),
    )
    return Proposal(announcement, members)


def _cancel_restarts(context: CommandContext, before: Cluster, members: Sequence[Member]) -> list[MemberResult]:
    """Withdraws the members' restarts, and returns a result for each. `before` is the cluster before the question.

    Every member is asked, because its key shows only a scheduled restart, and not one that is being prepared. Under the name
    `patronictl`, only the members with a scheduled restart are asked.
    """
    scheduled = [member for member in members if member.scheduled_restart is not None]
    members_to_ask = scheduled if context.is_patronictl else members
    with context.outbox.requesting(Change("the withdrawal of the restarts")):
        sent = member_operations.send(context, members_to_ask, operations.CANCEL_RESTART, None)
    answers = {result.member: _interpret_answer(result) for result in sent}
    in_order = sorted(members, key=lambda member: member in scheduled)
    now = context.clock.wall()
    return [_result_for_restart(member, before.member(member.name), answers.get(member.name), now) for member in in_order]


def _result_for_restart(member: Member, earlier: Member | None, answer: MemberResult | None, now: float) -> MemberResult:
    """Returns the member's result. A failed request counts only if its key shows a restart, or the agent speaks of one.

    `earlier` is the member before the question. A restart that was scheduled then may be over by now.
    """
    schedule = member.scheduled_restart
    announced = schedule or (earlier.scheduled_restart if earlier else None)
    has_begun = member.state == State.RESTARTING or (announced is not None and restarts.due_at(announced) <= now)
    answer = answer or (MemberResult(member.name, Outcome.ALREADY) if has_begun and announced else None)
    if answer is not None and answer.outcome is Outcome.ALREADY and has_begun:  # its agent finds nothing left to withdraw
        return MemberResult(member.name, Outcome.REFUSED, "it is too late, because its time has come")
    if answer is not None and (schedule or has_begun or answer.status in (200, 409) or answer.outcome is Outcome.UNKNOWN):
        return answer
    return MemberResult(member.name, Outcome.ALREADY, "no restart is scheduled")


def _cancel_switchover(context: CommandContext, cluster: Cluster) -> MemberResult:
    """Withdraws the switchover, unless there is none, or it is too late for that.

    In a pair of clusters, the switchover may also be one to the *partner*, which is the cluster at the other site.
    Such a switchover is recorded in the setting `pair`, not in the key `failover`, and only an agent can withdraw it.
    """
    scope = cluster.scope
    pair = cluster.settings.pair
    if pair is not None and pair.step is Step.HANDED_OVER and cluster.failover_request is None:
        return MemberResult(scope, Outcome.REFUSED, f"it is too late: {scope} has handed over to {pair.partner}")
    is_to_partner = pair is not None and bool(pair.stopping)  # `stopping` names the member that stops for it
    if cluster.failover_request is None and not is_to_partner:
        if pair is not None and not pair.is_primary:
            context.warn(f"a switchover from {pair.partner} to {scope} can be withdrawn only on a member of {pair.partner}")
        return MemberResult(scope, Outcome.ALREADY, "no switchover is scheduled")
    if (refusal := request_conflicts.against_withdrawal(cluster, context.local_time())) is not None:
        return MemberResult(scope, Outcome.REFUSED, refusal)
    with context.outbox.requesting(Change(f"the withdrawal of the switchover of {scope}")):
        return _withdraw_switchover(context, cluster, is_to_partner=is_to_partner)


def _withdraw_switchover(context: CommandContext, cluster: Cluster, *, is_to_partner: bool) -> MemberResult:
    """Asks an agent to withdraw the switchover. If none does, it deletes the request from the DCS, if it can."""
    scope = cluster.scope
    is_under_way = is_to_partner or request_conflicts.under_way(cluster, context.local_time()) is not None
    answer = member_operations.send_to_any(context, cluster, operations.CANCEL_SWITCHOVER, None)
    # Patroni knows only of scheduled requests. If the switchover is under way, it either deletes the request without regard
    # to its progress (200), or does not find it (404).
    if answer is not None:
        is_deleted_unconfirmed = is_under_way and answer.status == 200 and answer.answer is not ApiAnswer.WITHDRAWN
        is_overlooked = is_under_way and answer.status == 404
        if is_deleted_unconfirmed:
            return MemberResult(scope, Outcome.UNKNOWN, request_conflicts.UNCONFIRMED)
        if answer.status == 404 and (leader := context.read_keys(scope).leader_name) != cluster.leader_name:
            return MemberResult(scope, Outcome.REFUSED, f"it is too late: {leader or 'no member'} has the leader lock now")
        if not is_overlooked:
            return _interpret_answer(answer)._replace(member=scope)
    # No agent has answered, or the one that did has overlooked the request.
    if is_to_partner:
        return MemberResult(scope, Outcome.UNKNOWN, "the leader's agent has not withdrawn it")
    return _delete_request(context, cluster, is_under_way=is_under_way)


def _delete_request(context: CommandContext, cluster: Cluster, *, is_under_way: bool) -> MemberResult:
    """Deletes the request from the DCS itself. If the switchover is under way, it may still happen."""
    store = context.store(cluster.scope)
    written = store.write_failover_request(None, expect=cluster.revision("failover"), budget=context.budget())
    if isinstance(written, Rejected):
        return MemberResult(cluster.scope, Outcome.REFUSED, "the switchover changed meanwhile")
    if is_under_way:
        return MemberResult(cluster.scope, Outcome.UNKNOWN, request_conflicts.UNCONFIRMED)
    return MemberResult(cluster.scope, Outcome.DONE, f"{member_operations.NO_AGENT}: cancelled in the DCS itself")
