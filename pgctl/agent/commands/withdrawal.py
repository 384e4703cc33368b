"""This module withdraws a switchover, a restart or a reinitialization that is scheduled, waits, or is being prepared.

The point of no return is the moment at which the job begins to stop the server. Only the agent that runs the job can tell
whether that has passed (`Jobs.withdraw`), so only its answer promises that the server keeps running. A *handover* is
the leader's stop of its server for a switchover.

Each `withdraw_` function returns the reply, or None if it has arranged for the reply to be sent after a later cycle.
"""

from datetime import UTC, datetime
from typing import Any

from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.dcs.store import Rejected
from pgctl.ha.failover import failover_requests
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.view import ReinitRequest, RestartRequest, View
from pgctl.model.event_history.events import EventKind
from pgctl.model.failover import request_conflicts
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.units import Seconds

_JOB_END_WITHIN = Seconds(0.5)


def withdraw_switchover(executor: CommandExecutor, command: Command[None], view: View) -> Reply | None:
    """Withdraws the switchover or failover. If a switchover to the partner cluster is under way, withdraws that instead."""
    cluster = executor.read_cluster()
    now = datetime.fromtimestamp(executor.clock.wall(), UTC)
    pair = cluster.settings.pair
    if pair is not None and pair.stopping:  # `stopping` names the primary that is to stop for the partner cluster
        return _withdraw_switch_to_partner(executor, command, FailoverRequest(pair.stopping, pair.partner))
    if cluster.failover_request is None:
        return Reply(404, "no switchover is scheduled")
    if (refusal := request_conflicts.against_withdrawal(cluster, now)) is not None:
        return Reply(409, refusal)
    is_under_way = request_conflicts.under_way(cluster, now) is not None
    is_leader = cluster.leader_name == executor.name
    if is_under_way and is_leader and not _try_to_abort_handover(executor, view):
        return Reply(409, request_conflicts.too_late(executor.name))
    if isinstance(outcome := executor.cancel_request(cluster, command), Rejected):
        return Reply(409, f"the switchover was changed meanwhile: {outcome.reason}")
    if not is_under_way:
        return Reply(200, "scheduled switchover deleted")
    if not is_leader:
        return Reply(202, request_conflicts.UNCONFIRMED)  # the leader may be past the point of no return
    _confirm_after_next_cycle(executor, command)
    return None


def _try_to_abort_handover(executor: CommandExecutor, view: View) -> bool:
    """Ends the preparation of a handover, if there is one. Returns False if the server is already stopped for it."""
    if _is_latest_job_a_handover(executor):
        return executor.jobs.withdraw()
    is_stopped_for_handover = not view.server.queried and failover_requests.is_handing_over(view)
    return not is_stopped_for_handover


def _is_latest_job_a_handover(executor: CommandExecutor) -> bool:
    latest = executor.jobs.latest()
    return latest is not None and isinstance(latest.job, Stop) and latest.job.handover


def _withdraw_switch_to_partner(executor: CommandExecutor, command: Command[None], request: FailoverRequest) -> Reply | None:
    """Cancels the job that prepares the stop of this primary for a switchover to the partner cluster.

    A later cycle notices that the stop was given up, and removes the request from the setting `pair`. The reply waits for
    that.
    """
    if not _is_latest_job_a_handover(executor):
        return Reply(409, f"only {request.leader} can withdraw it, while it prepares the stop of its server")
    if not executor.jobs.withdraw():
        return Reply(409, request_conflicts.too_late(executor.name))
    executor.ended.add(EventKind.CANCELLED, request, ended_by=command.requested_by)

    def reply_once_withdrawn(view: View) -> Reply | None:
        pair = view.settings.pair
        is_switch_under_way = pair is not None and (bool(pair.stopping) or not pair.is_primary)
        return None if is_switch_under_way else Reply(200, ApiAnswer.WITHDRAWN)

    executor.answer_later(command, reply_once_withdrawn)
    return None


def withdraw_restart(executor: CommandExecutor, command: Command[None], view: View) -> Reply | None:
    """Withdraws the restart that is under way, and cancels the one that is scheduled."""
    schedule = executor.schedule
    was_scheduled = schedule.restart is not None and not schedule.is_restarting
    if was_scheduled:
        schedule.cancel(command.requested_by)
    open_request = executor.requests.find_open(RestartRequest)
    if open_request is not None and executor.requests.withdraw(open_request, command.requested_by):
        schedule.restart = None  # in a rolling restart, the turn ends without a failure, so the others go on
        _confirm_after_next_cycle(executor, command)
        return None
    if was_scheduled:
        return Reply(200, "scheduled restart deleted")
    if open_request is not None or schedule.is_restarting:  # the restart is past the point of no return
        return Reply(409, f"restart {ApiAnswer.BUSY}")
    return Reply(404, "no restarts are scheduled")


def withdraw_reinitialization(executor: CommandExecutor, command: Command[None], view: View) -> Reply | None:
    """Withdraws the reinitialization that is waiting or being prepared."""
    request = executor.requests.find_open(ReinitRequest)
    if request is None:
        return Reply(404, "no reinitialization is requested")
    if not executor.requests.withdraw(request, command.requested_by):
        return Reply(409, f"reinitialize {ApiAnswer.BUSY}")
    _confirm_after_next_cycle(executor, command)
    return None


def _confirm_after_next_cycle(executor: CommandExecutor, command: Command[Any]) -> None:
    """Answers after the next cycle, which publishes the end of the request.

    The job gets a moment to end first. Even if it hangs, the answer is true: a withdrawn job can no longer stop the server.
    """
    running = executor.jobs.running
    if running is not None and running.withdrawn:
        executor.jobs.wait(_JOB_END_WITHIN)
    executor.answer_later(command, lambda _: Reply(200, ApiAnswer.WITHDRAWN))
