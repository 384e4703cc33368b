"""Requests a major upgrade, its rollback or its cancellation, and follows it through the DCS.

A later run can resume following it. In the upgrade's plan in the DCS, `keeper` is the member that keeps the former version
for a rollback, and `fault` is the error that has ended the upgrade or made the rollback impossible.

An answer may be lost, and the request may arrive later. So the plan in the DCS says something about a request only once it
shows that this has arrived.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from pgctl.cli.changes.record import SUCCESSFUL, Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import consent, jobs, member_operations, outcome
from pgctl.cli.procedures.member_operations import LONGEST, MemberResult
from pgctl.cli.procedures.procedure import Observation, TimeUp
from pgctl.cli.procedures.runner import Phases, Runner
from pgctl.cli.session import Login
from pgctl.model.features.upgrade import IN_PLACE, Step, UpgradePlan
from pgctl.model.members.member import Member
from pgctl.model.overview import upgrade_status
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.server.error_messages import Subject
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ChangeFailed, OutcomeUnknown, PgctlError
from pgctl.rest import schema
from pgctl.rest.operation import DryRun, Operation
from pgctl.upgrade import operations
from pgctl.upgrade.cli import major, post_upgrade, rollback
from pgctl.upgrade.operations import Upgrade

END_OF_ROLLBACK = "the end of the rollback"
REMOVAL = "the removal of the former version's files"

_ANSWER_WITHIN = 30.0
_PROGRESS_EVERY = 30.0
"""Seconds between two lines of progress. A terminal also shows the latest one."""
_STREAMS_WITHIN = 15.0
"""Seconds in which a standby streams again after its primary was restarted."""


class Request(NamedTuple):
    """A request to the agent of `recipient`, by default the leader's."""

    operation: Operation[Any, str]
    body: object
    recipient: str = ""


class Move(NamedTuple):
    """An upgrade or a rollback, and the reading of the cluster on which it rests."""

    cluster: Cluster
    plan: UpgradePlan
    """The plan that the DCS has, or is to get."""
    request: Request | None = None
    """It is None if the move is under way, and the command only follows it."""


def title(scope: str, plan: UpgradePlan) -> str:
    return f"the {'rollback' if plan.is_rollback else 'upgrade'} of {scope} to PostgreSQL {plan.to}"


def read_blockers(
    context: CommandContext, cluster: Cluster, operation: Operation[DryRun, str], recipient: str = ""
) -> tuple[str, ...]:
    """Returns what blocks a rollback or a cancellation, by a dry run on the agent of `recipient` or of the leader."""
    member = cluster.member(recipient or cluster.leader_name or "")
    if member is None:
        return (f"{recipient}, which has the former version, is unreachable" if recipient else "there is no leader",)
    result = member_operations.call(context, member, operation, DryRun(dry_run=True), timeout=125.0)
    return () if result.outcome in SUCCESSFUL else (result.text,)


def carry_out(context: CommandContext, move: Move, login: Login) -> None:
    """Requests the move, and follows it until all members follow the new leader. Raises PgctlError if it is given up.

    After an upgrade it also gathers statistics, and updates the extensions unless a rollback is still possible.
    """
    scope = move.cluster.scope
    runner = Runner(context, move.cluster)
    change = Change(title(scope, move.plan), Outcome.UNDER_WAY, _advice(move))
    phases = partial(_phases, context, move.plan)
    with context.outbox.carrying_out(change, is_requested=move.request is None):
        if move.request is not None:
            if isinstance(move.request.body, Upgrade) and (new_primary := move.request.body.new_primary):
                # The leader's agent refuses a new primary that does not stream, so give it some time after a restart.
                runner.wait_until(partial(_why_not_streaming, new_primary), _STREAMS_WITHIN)
            _send(context, runner, move.request, f"begin {change.title}", lambda plan: _is_same_move(plan, move.plan))
        latest = _await(runner, partial(_why_not_ended, move.plan), phases)
        if latest.upgrade.to == 0:
            raise OutcomeUnknown(f"the DCS has lost the plan of {change.title}", hint="`pgctl list` shows the members.")
        if not _is_same_move(latest.upgrade, move.plan) or latest.upgrade.step != Step.DONE:
            raise _failure(scope, latest.upgrade, move.plan)

    warnings: list[str] = []
    if not move.plan.is_rollback:  # a rollback needs no new statistics and no updates of extensions
        for line in post_upgrade.run(context, latest, login, warnings.append, extensions=not latest.upgrade.keeper):
            runner.print_phase(line)
    context.warn(*warnings, *_read_unarchived_wal(context, latest))
    latest = _await_standbys(context, runner, phases)
    if not _is_same_move(latest.upgrade, move.plan):
        raise PgctlError(
            f"{change.title} was complete, but another change of version has followed", detail=latest.upgrade.fault
        )
    context.print_message(*major.conclusion(latest))
    outcome.confirm(context, latest)


def _read_unarchived_wal(context: CommandContext, cluster: Cluster) -> list[str]:
    """Returns a warning if the agent of the former primary reports that this has stopped with WAL left to archive."""
    former_leader = [member for member in cluster.members if member.name == cluster.upgrade.leader]
    return [
        f"{status.name}: {error.message}. {error.hint}"
        for status in member_operations.ask_status(context, former_leader, schema.DETAILED_FOR_POLLS)
        for error in status.report.errors_about(Subject.REQUEST)
        if error.work == operations.ARCHIVE_LAST_WAL
    ]


def _send(
    context: CommandContext, runner: Runner, request: Request, action: str, is_result: Callable[[UpgradePlan], bool]
) -> None:
    """Sends a request that changes the plan, and returns once the DCS shows that. Raises PgctlError, OutcomeUnknown.

    `action` follows "did not" in an error. `is_result` recognizes the request's own plan, in case its answer is lost.
    """
    before = runner.seen.keys
    member = before.member(request.recipient or before.leader_name or "")
    if member is None:
        raise PgctlError("there is no leader, so nothing was changed", hint="`pgctl list` shows the members.")
    result = member_operations.call(context, member, request.operation, request.body, _ANSWER_WITHIN)
    is_accepted = result.outcome in SUCCESSFUL
    if not is_accepted and result.outcome is not Outcome.UNKNOWN:
        raise PgctlError(f"{member.name} did not {action}", detail=result.text)

    def why_not_shown(latest: Cluster) -> str | None:
        was_written = latest.revision("upgrade") != before.revision("upgrade")
        has_arrived = was_written and (is_accepted or is_result(latest.upgrade))
        return None if has_arrived else "the DCS does not show the request"

    # An agent drops a request that has waited in its queue for a ttl.
    if isinstance(time_up := runner.wait_until(why_not_shown, before.settings.ttl), TimeUp):
        reasons = (time_up.reason,) if is_accepted else (result.text, time_up.reason)
        raise OutcomeUnknown(f"it is not known whether {member.name} will {action}", detail="; ".join(reasons))


def _await(runner: Runner, missing: Callable[[Cluster], str | None], phases: Phases = lambda _: {}) -> Cluster:
    """Returns the cluster once nothing is `missing`. Raises OutcomeUnknown if the time is up before."""
    latest = runner.wait_until(missing, LONGEST, phases)
    if isinstance(latest, TimeUp):
        raise OutcomeUnknown("the command has stopped waiting", detail=latest.reason)
    return latest


def _await_standbys(context: CommandContext, runner: Runner, phases: Phases) -> Cluster:
    """Returns the cluster once all members follow the leader, except those that are unreachable."""
    unreachable = upgrade_status.unreachable_members(member_operations.read_picture(context, runner.seen.keys))

    def not_following(latest: Cluster) -> list[Member]:
        return [member for member in major.not_yet_following(latest) if member.name not in unreachable]

    standbys = [member for member in major.standbys(runner.seen.keys) if member.name not in unreachable]
    return jobs.await_standbys(runner, standbys, not_following, phases)


def _is_same_move(stored: UpgradePlan, expected: UpgradePlan) -> bool:
    """Returns whether both are plans of one move. A failed rollback, for one, restores the plan of the earlier upgrade."""
    return (stored.to, stored.method, stored.leader) == (expected.to, expected.method, expected.leader)


def _why_not_streaming(name: str, cluster: Cluster) -> str | None:
    return None if membership.is_streaming(cluster.member(name)) else f"{name} does not stream"


def _why_not_ended(expected: UpgradePlan, cluster: Cluster) -> str | None:
    plan = cluster.upgrade
    if not plan.open or not _is_same_move(plan, expected):
        return None
    return _progress(cluster) or f'its step is "{plan.step}"'


def _progress(cluster: Cluster) -> str | None:
    is_advancing = cluster.upgrade.open and not cluster.upgrade.fault
    return upgrade_status.progress(cluster) if is_advancing else None


def _phases(context: CommandContext, expected: UpgradePlan, seen: Observation) -> Mapping[str, str]:
    """Returns the move's phases, with a line of progress when a member begins a phase, and then from time to time."""
    cluster = seen.keys
    if not _is_same_move(cluster.upgrade, expected):
        return {}
    if cluster.upgrade.step in (Step.UPGRADING, Step.UPGRADED):  # these last long only if the DCS refuses the next one
        cluster = context.with_alarms(cluster)
    sentences = {sentence: sentence for sentence in major.describe(cluster.upgrade, cluster)}
    if (progress := _progress(cluster)) is not None:
        member_phases = [(member.name, member.upgrade.phase) for member in cluster.members if member.upgrade]
        sentences[f"{member_phases} {seen.now // _PROGRESS_EVERY}"] = f"  {progress}"
    return sentences


def _failure(scope: str, stored: UpgradePlan, expected: UpgradePlan) -> ChangeFailed:
    """Returns the error for a move that has ended without success. `stored` is the plan that the DCS has now."""
    is_undone = _is_same_move(stored, expected) or (stored.to == expected.former and stored.fault != "")
    if not is_undone:
        detail = f"the DCS has the plan of {title(scope, stored)} now"
        return ChangeFailed(f"another request has replaced {title(scope, expected)}", detail=detail)
    return ChangeFailed(
        f"{scope} {'was not rolled back' if expected.is_rollback else 'was not upgraded'}, and runs as before",
        detail=stored.fault,
        hint="`pgctl list` shows the members. Fix what has failed, and run the same command again.",
    )


def _advice(move: Move) -> str:
    """Returns how to follow or withdraw the move after the command has ended."""
    command = f"pgctl upgrade {move.cluster.scope}"
    in_place = " --in-place" if move.plan.method == IN_PLACE else ""
    options = "--back" if move.plan.is_rollback else f"--to {move.plan.to}{in_place}"
    advice = f"If `pgctl list` shows it as under way, `{command} {options}` follows it."
    if move.plan.revocable:
        advice += f" Until the other version takes over, `{command} --cancel` withdraws it."
    return advice


def cancel(context: CommandContext, before: Cluster) -> None:
    """Cancels the move, and waits until all members follow the leader again. Raises PgctlError if the move came first."""
    cancelled = before.upgrade
    subject = title(before.scope, cancelled)
    advice = "`pgctl list` shows whether it is still under way."
    with context.outbox.carrying_out(Change(f"the cancellation of {subject}", Outcome.UNDER_WAY, advice)):
        runner = Runner(context, before)
        request = Request(operations.CANCEL, DryRun(dry_run=False))
        _send(context, runner, request, f"cancel {subject}", lambda plan: not plan.open or plan.fault != "")
        stored = runner.seen.keys
        if stored.settings.pause and stored.upgrade.open and stored.upgrade.fault:
            context.print_message(f"Cancelled {subject}. {major.CLEANUP_AFTER_RESUME}")
            return
        plan = _await(runner, partial(_why_not_ended, cancelled)).upgrade
        if plan.to == cancelled.to and plan.step == Step.DONE:
            raise ChangeFailed(f"the cancellation came too late: {before.scope} runs PostgreSQL {cancelled.to}")
    latest = _await_standbys(context, runner, lambda seen: {line: line for line in major.describe_cancellation(seen.keys)})
    context.print_message(f"{before.scope} runs as before.")
    outcome.confirm(context, latest)


def finish(context: CommandContext, cluster: Cluster, login: Login) -> list[MemberResult]:
    """Gives up the rollback, and has every member remove what it keeps of former versions."""
    picture = member_operations.read_picture(context, cluster)
    unreachable = upgrade_status.unreachable_members(picture)
    if keeper := cluster.upgrade.keeper:
        cluster = _end_rollback(context, cluster, is_keeper_unreachable=upgrade_status.is_unreachable(picture, keeper))
        consent.extend_to_leader(context, cluster)  # no leader needs the former version any more
    plan = cluster.upgrade
    # Extensions are not updated while a rollback is possible. So do it now, also if the rollback was given up earlier.
    # After an upgrade in place, the command may have been ended before it had rebuilt all indexes.
    if plan.step == Step.DONE and (plan.method == IN_PLACE or (plan.rollback_step and not plan.is_rollback)):
        for line in post_upgrade.run(context, cluster, login, context.warn, statistics=False):
            context.print_message(line)
    with context.outbox.requesting(Change(REMOVAL, advice=major.finish_advice(cluster.scope))):
        reachable = [member for member in cluster.members if member.name not in unreachable]
        results = member_operations.send(context, reachable, operations.FINISH, None)
        for index, result in enumerate(results):
            if result.answer is ApiAnswer.NOTHING_KEPT:
                context.outbox.observe(Outcome.ALREADY, recipient=result.member)
                results[index] = result._replace(outcome=Outcome.ALREADY)
    context.warn(*(major.describe_skipped_removal(cluster.scope, name) for name in unreachable))
    return [
        result.with_sentence_if(Outcome.DONE, f"The upgrade is finished on {result.member}: {result.text}.")
        for result in results
    ]


def _end_rollback(context: CommandContext, cluster: Cluster, *, is_keeper_unreachable: bool) -> Cluster:
    """Gives up the rollback, and waits until its member, if reachable, is a standby again. Raises PgctlError."""
    keeper = cluster.upgrade.keeper

    def why_not_given_up(latest: Cluster) -> str | None:
        return None if latest.upgrade.rollback_step == Step.GIVEN_UP else f"{keeper} is not a standby yet"

    def keeper_unless_following(latest: Cluster) -> list[Member]:
        return [member for member in major.not_yet_following(latest) if member.name == keeper]

    runner = Runner(context, cluster)
    request = Request(operations.FINISH, None)
    with context.outbox.carrying_out(Change(END_OF_ROLLBACK, Outcome.UNDER_WAY, major.finish_advice(cluster.scope))):
        _send(context, runner, request, "give up the rollback", lambda plan: plan.rollback_step == Step.GIVEN_UP)
        if is_keeper_unreachable:
            context.print_message(rollback.describe_later_clone(keeper))
            return _await(runner, why_not_given_up)
        context.print_message(f"{keeper} is cloned from {cluster.leader_name}, and becomes a standby.")
        latest = _await(runner, why_not_given_up)
        return jobs.await_standbys(runner, keeper_unless_following(latest), keeper_unless_following)
