"""Carries out commands from the REST API. A command becomes a write to the DCS or a request for the next cycle.

The loop calls this between two cycles. The REST server has already checked each command against the published state; checks
that need a fresh read of the DCS are repeated here. If the result shows only later, a later view answers the command
(`PendingReply`). At the command's deadline the REST server answers instead.
"""

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from pgctl.agent.commands import change_settings as settings_command
from pgctl.agent.commands import gone_member, results, scheduled_restart, switchover_check
from pgctl.agent.commands.ended_requests import EndedRequests
from pgctl.agent.commands.member_requests import MemberRequests, WithdrawableJobs
from pgctl.agent.commands.restart_schedule import RestartSchedule
from pgctl.agent.reload import Reloaded
from pgctl.agent.shared import premise_check
from pgctl.agent.shared.command_queue import INTERNAL_ERROR, Command, Refused, Reply
from pgctl.agent.shared.handlers import Handler, Handlers
from pgctl.agent.shared.services import SharedServices
from pgctl.dcs.store import Applied, Rejected
from pgctl.ha.sync import release as sync_release
from pgctl.ha.types.effects import CloseFailoverRequest
from pgctl.ha.types.view import Decision, JobState, MemberRequest, ReinitRequest, RestartRequest, View
from pgctl.model.event_history.events import EventKind
from pgctl.model.failover import request_conflicts, sites
from pgctl.model.members.member import RejectedParameter, ScheduledRestart
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.premises import Premises
from pgctl.primitives.errors import ConfigError, PgctlError, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import operations, schema
from pgctl.rest.operation import Document
from pgctl.rest.operations import Forget, Reinitialize, Restart

log = logging.getLogger(__name__)

FindReply = Callable[[View], Reply | None]

_SMALLEST_BUDGET = 0.5
"""A call gets this many seconds even when the command's time is used up."""
_PROMPT_CYCLE_IN = 0.1
"""The next cycle runs after this many seconds while a member is being forgotten, or an event waits to be published."""


@dataclass(frozen=True, slots=True)
class PendingReply:
    """This is a command whose reply `find_reply` will find in the view of a later cycle."""

    command: Command[Any]
    find_reply: FindReply
    depends_on_members: bool = False
    """A change of any member's key may bring the reply, so such a change must wake the loop."""
    member_to_forget: str = ""
    """The cycles treat this member as forgotten until the reply is sent."""


class CommandExecutor:
    """The loop calls `execute` and `begin_scheduled` before a cycle, and `answer_pending` after it.

    A method that takes a command and a view is the handler of an operation (`agent.handlers`). It returns the reply, or None
    if the reply comes later.
    """

    def __init__(
        self,
        services: SharedServices,
        jobs: WithdrawableJobs,
        reload: Callable[[], Reloaded],
        rejected_parameters: Callable[[Mapping[str, object]], tuple[RejectedParameter, ...]],
        begin_long: Callable[[Handler[Any, Any], Command[Any]], Reply | None],
        handlers: Handlers,
        check_set_aside: Callable[[], object] = lambda: None,
        forecast_change: settings_command.AskForForecast = lambda _: None,
        keep_data: Callable[[], object] = lambda: None,
    ) -> None:
        """`begin_long` starts a long command and answers it when it is done, or returns a refusal at once.

        `check_set_aside` raises ServerError if this member's data directory could not be kept while a new clone is made.
        `keep_data` marks the data to be kept then, and raises ServerError if it cannot.
        """
        self._handlers = {handler.operation: handler for handler in handlers}
        self.store = services.store
        self.client = services.client
        self.clock = services.clock
        self.name = services.name
        self.jobs = jobs
        self._reload = reload
        self._rejected_parameters = rejected_parameters
        self._forecast_change = forecast_change
        self._begin_long_command = begin_long
        self.check_set_aside = check_set_aside
        self.keep_data = keep_data
        self._command_deadline = Instant(0)
        self._require_premises: Callable[[Cluster | None], None] = lambda _: None
        """Raises Refused if a reading contradicts the premises of the command that is being carried out."""
        self._switchover_close_reason = ""
        """Why the switchover or failover that a client waits for was closed, if that is known."""
        self._pending_replies: list[PendingReply] = []
        self.ended = EndedRequests(self.name, self.clock)
        """The requests that were cancelled, replaced or dropped. The next cycle publishes an event for each."""
        self.requests = MemberRequests(jobs, self.ended, self.clock)
        self.schedule = RestartSchedule(self.ended)
        self._scheduled_request_id = 0
        """The id of the last request that a scheduled restart has become."""

    @property
    def scheduled_restart(self) -> ScheduledRestart | None:
        return self.schedule.restart

    @property
    def waiting_for_members(self) -> bool:
        return any(pending.depends_on_members for pending in self._pending_replies)

    @property
    def forgotten(self) -> frozenset[str]:
        """Returns the members that are being forgotten. The next cycle keeps nothing for them, such as a slot."""
        return frozenset(pending.member_to_forget for pending in self._pending_replies if pending.member_to_forget)

    def wake_in(self) -> float | None:
        """Returns the seconds until a cycle is needed, for a scheduled restart, an event or to forget a member, or None."""
        if self.forgotten or self.ended.events:
            return _PROMPT_CYCLE_IN
        return self.schedule.wake_in(self.clock.wall())

    def execute(self, command: Command[Any], view: View) -> None:
        """Carries out what can be done at once, and answers the command now or later. Never raises."""
        operation = command.operation
        level = logging.DEBUG if operation.path == schema.PAIR else logging.INFO  # a partner reports every few seconds
        dry_run_prefix = "a dry run of " if operation.is_dry_run(command.body) else ""
        log.log(level, "%s%s %s was requested", dry_run_prefix, operation.method, operation.path)
        try:
            reply = self._call_handler(command, view)
        except Refused as refused:
            reply = refused.reply
        except PgctlError as error:
            reply = _error_reply(error)
        except Exception:
            log.exception("an unexpected error in %s", operation.path)
            reply = INTERNAL_ERROR
        if reply is not None:
            command.reply(reply)

    def _call_handler(self, command: Command[Any], view: View) -> Reply | None:
        """Runs the part of the command's handler that belongs in the loop. Returns the reply, or None if that comes later.

        If that part has no reply, the handler's long part begins in another thread, where it has one.
        """
        self._command_deadline = Instant(self.clock.now() + view.settings.ttl / 3)
        handler = self._handlers[command.operation]
        self._require_premises = lambda cluster: premise_check.require(
            command, replace(view, cluster=cluster), handler.contradiction
        )
        if command.premises is not None:
            try:
                self.read_cluster()
            except StoreUnreachable:
                self._require_premises(None)
        reply = handler.in_loop(self, command, view) if handler.in_loop else None
        if reply is None and handler.beside_loop:
            return self._begin_long_command(handler, command)
        return reply

    def answer_later(self, command: Command[Any], find_reply: FindReply) -> None:
        """Answers the command after the first cycle in whose view `find_reply` finds a reply."""
        self._pending_replies.append(PendingReply(command, find_reply))

    # --- settings and the configuration -------------------------------------------------------------------------------

    def change_settings(self, command: Command[Document], view: View) -> Reply:
        settings_copy = view.server.kept_settings
        return settings_command.change(self.store, command, self._rejected_parameters, self.budget, settings_copy)

    def check_settings(self, command: Command[Document], view: View) -> Reply:
        return settings_command.check(command, self._rejected_parameters, self._forecast_change)

    def pause(self, command: Command[Any], view: View) -> Reply:
        """Turns maintenance mode on or off, depending on the command's operation."""
        is_on = command.operation is operations.PAUSE
        patch = {"pause": True if is_on else None}  # None removes the setting
        reply = self.change_settings(replace(command, body=patch), view)
        message = f"maintenance mode is {'on' if is_on else 'off'}"
        return Reply(200, message) if reply.status == 200 else reply

    def reload(self, command: Command[None], view: View) -> None:
        """Reloads the configuration. The reply waits until the server's files are written and pending restarts are known."""
        reloaded = self._reload()
        reloaded_at = self.clock.now()
        self.answer_later(command, lambda view: results.reload_reply(view, reloaded, reloaded_at))

    def read_cluster(self) -> Cluster:
        """Reads the DCS for the present command. Raises Refused if the reading contradicts the command's premises."""
        cluster = self.store.read(budget=self.budget())
        self._require_premises(cluster)
        return cluster

    def budget(self, limit: float = 10.0) -> Seconds:
        """Returns the seconds for the command's next call. Together its calls may delay the cycles by a third of a TTL."""
        time_left = self._command_deadline - self.clock.now()
        return Seconds(max(_SMALLEST_BUDGET, min(limit, time_left)))

    # --- switchover and failover --------------------------------------------------------------------------------------

    def switchover(self, command: Command[FailoverRequest], view: View) -> Reply | None:
        """Checks a switchover or failover, and stores its request in the DCS, where the cycles find it."""
        cluster = self.read_cluster()
        request = command.body._replace(by=command.requested_by)
        if command.premises is not None and not request.switchover:  # a switchover names its leader anyway
            request = request._replace(expected_leader=command.premises.leader)
        is_scheduled = request.scheduled_at is not None
        now = datetime.fromtimestamp(self.clock.wall(), UTC)
        is_failover = command.operation is operations.FAILOVER
        # A client that repeats the switchover which is under way only waits for its result.
        if not is_failover and request_conflicts.is_already_under_way(cluster, request, now):
            return self.await_new_leader(command, request, cluster.leader_name)
        statuses = None  # the members' present state says nothing about a switchover that is scheduled for later
        if not is_scheduled:
            statuses = switchover_check.fetch_statuses(cluster, request, view, self.client, self.budget(2.0))
        if refusal := switchover_check.refusal(cluster, request, statuses, now, failover=is_failover):
            return refusal
        if statuses is not None:
            # If the request names only a site, one of that site's members becomes its candidate.
            request = sites.with_candidate(cluster, request, statuses)
        outcome = self.write_request(cluster, request)
        if not isinstance(outcome, Applied):  # without a reason, Patroni's text would leave the outcome open
            return Reply(503, f"{ApiAnswer.REQUEST_NOT_CONFIRMED}: another request was stored or ended meanwhile")
        if is_scheduled:
            return Reply(202, "Switchover scheduled")
        return self.await_new_leader(command, request, cluster.leader_name)

    def write_request(self, cluster: Cluster, request: FailoverRequest) -> Applied | Rejected:
        """Stores a switchover or failover, and records the end of the one that it replaces."""
        outcome = self.store.write_failover_request(request, expect=cluster.revision("failover"), budget=self.budget())
        replaced_request = request_conflicts.outstanding(cluster, datetime.fromtimestamp(self.clock.wall(), UTC))
        if isinstance(outcome, Applied) and replaced_request is not None:
            self.ended.add(EventKind.REPLACED, replaced_request, ended_by=request.by)
        return outcome

    def cancel_request(self, cluster: Cluster, command: Command[Any]) -> Applied | Rejected:
        """Deletes the stored switchover or failover, and records who has done that."""
        outcome = self.store.write_failover_request(None, expect=cluster.revision("failover"), budget=self.budget())
        if isinstance(outcome, Applied) and cluster.failover_request is not None:
            self.ended.add(EventKind.CANCELLED, cluster.failover_request, ended_by=command.requested_by)
            self._switchover_close_reason = ApiAnswer.WITHDRAWN
        return outcome

    def await_new_leader(self, command: Command[Any], request: FailoverRequest, former_leader: str | None) -> Reply | None:
        """Answers the command later, when another member is the leader or the request is closed."""
        was_seen = False

        def find_reply(view: View) -> Reply | None:
            nonlocal was_seen
            was_seen |= view.cluster is not None and view.cluster.failover_request is not None
            return results.switchover_reply(view, self._switchover_close_reason, request, former_leader, was_seen=was_seen)

        self._switchover_close_reason = ""
        self._pending_replies.append(PendingReply(command, find_reply, depends_on_members=True))
        return None

    def forget(self, command: Command[Forget], view: View) -> Reply | None:
        """Forgets a member. Deletes its drain, and a switchover that names it; the cycles remove everything else."""
        cluster = self.read_cluster()
        name = command.body.member
        if (refusal := gone_member.blocker(cluster, view, name)) is not None:
            return Reply(409, refusal)
        if name in cluster.drains:  # None in place of the drain deletes it
            outcome = self.store.change_drain(cluster, name, None, budget=self.budget(), by=command.requested_by)
            if not isinstance(outcome, Applied):
                return Reply(409, "another drain has begun or ended meanwhile")
        request = cluster.failover_request
        if request is not None and name in (request.leader, request.candidate):
            self.cancel_request(cluster, command)
        self._pending_replies.append(
            PendingReply(command, lambda view: gone_member.reply_once_forgotten(view, name), member_to_forget=name)
        )
        return None

    # --- restart and reinitialize -------------------------------------------------------------------------------------

    def restart(self, command: Command[Restart], view: View) -> Reply | None:
        """Schedules a restart, or checks its conditions and passes it to the next cycle."""
        restart = scheduled_restart.from_request(command.body, view, command.requested_by)
        if (refusal := _upgrade_subscriber_refusal(view)) is not None:
            return Reply(503, refusal)
        if restart.schedule:
            if self.scheduled_restart is not None:
                return Reply(409, "Another restart is already scheduled")
            self.schedule.put(scheduled_restart.with_premises(restart, command.premises, view))
            return Reply(202, "Restart scheduled")
        if (conflict := self.requests.busy_reason(view) or self._switchover_conflict(view)) is not None:
            return Reply(503, conflict)
        if (condition := scheduled_restart.unmet_condition(restart, view)) is not None:
            log.info("not restarted: %s", condition)
            return Reply(503, ApiAnswer.CONDITIONS_UNMET)
        if (blocker := scheduled_restart.failed_start_blocker(restart, view)) is not None:
            return Reply(503, f"not restarted: {blocker}")
        if (clone := scheduled_restart.clone_in_progress(view)) is not None:
            return Reply(503, f"{clone} is {ApiAnswer.BUSY}")
        request = RestartRequest(self.requests.next_id, restart.timeout, by=command.requested_by)
        return self.await_job(command, request, results.restart_reply)

    def reinitialize(self, command: Command[Reinitialize], view: View) -> Reply | None:
        """Passes a reinitialization to the next cycle. With `force` it interrupts a running job."""
        body = command.body
        if (refusal := _upgrade_subscriber_refusal(view)) is not None:
            return Reply(503, refusal)
        if not body.force and (busy_reason := self.requests.busy_reason(view, for_reinit=True)) is not None:
            return Reply(503, busy_reason)
        if (conflict := self._switchover_conflict(view)) is not None:
            return Reply(409, conflict)
        request = ReinitRequest(
            self.requests.next_id,
            force=body.force,
            from_leader=body.from_leader,
            loss_accepted=body.accept_data_loss,
            keep_data=body.keep_data,
            by=command.requested_by,
        )
        return self.await_job(command, request, results.reinitialize_reply)

    def _switchover_conflict(self, view: View) -> str | None:
        """Returns a sentence that names the switchover or failover which needs this server to keep running, or None.

        The view may show a request that has ended since, so a conflict is confirmed by a fresh read of the DCS.
        """
        now = datetime.fromtimestamp(self.clock.wall(), UTC)
        if view.cluster is None or request_conflicts.against_stop_of(view.cluster, self.name, now) is None:
            return None
        return request_conflicts.against_stop_of(self.read_cluster(), self.name, now)

    def await_job(
        self, command: Command[Any], request: MemberRequest, reply_for_job: Callable[[JobState], Reply | None]
    ) -> Reply | None:
        """Passes the request to the next cycle. The later reply comes from `reply_for_job`, or says why no job started."""
        if self.clock.now() > command.deadline:  # the loop was held up, and the client has stopped waiting
            return Reply(503, "nothing was done, because the request has waited too long")
        self.requests.submit(replace(request, premises=command.premises), command.deadline)
        self.answer_later(command, lambda view: self.requests.find_reply(view, request.id, reply_for_job))
        return None

    # --- before and after a cycle -------------------------------------------------------------------------------------

    def begin_scheduled(self, view: View) -> None:
        """Turns a scheduled restart of this member alone into a request if it is due, and drops it if it is obsolete."""
        self.schedule.restore(view)
        if self.requests.has_waiting_request:
            return
        if restart := self.schedule.take_due_single_restart(view, self.clock.wall(), self.requests.busy_reason(view)):
            self._request_scheduled(restart, view)

    def _request_scheduled(self, restart: ScheduledRestart, view: View) -> None:
        """Passes a scheduled restart that is due to the next cycle, as a request."""
        # The request expires when it is too late, but a synchronous standby also gets the time to be released first.
        timeout = scheduled_restart.MAX_LOOPS_LATE * view.settings.loop_wait + sync_release.release_timeout(view.settings)
        premises = None if view.cluster is None else Premises.of(view.cluster)
        request = RestartRequest(self.requests.next_id, restart.timeout, by=restart.by, premises=premises)
        self._scheduled_request_id = request.id
        self.requests.submit(request, Instant(self.clock.now() + timeout), is_scheduled=True)

    def _advance_rolling_restart(self, view: View, job: JobState | None) -> None:
        """Takes the next step of a scheduled restart of several members. `view` must be of a cycle that has just ended."""
        self._end_restart_turn_if_over(view, job)
        is_busy = self.requests.busy_reason(view) is not None
        if restart := self.schedule.advance_rolling_restart(view, busy=is_busy):
            self._request_scheduled(restart, view)

    def _end_restart_turn_if_over(self, view: View, job: JobState | None) -> None:
        """Ends this member's turn in a rolling restart if its job has ended, or if its request has ended without a job."""
        request_id = self._scheduled_request_id
        if not self.schedule.is_restarting or self.requests.is_current(request_id):
            return
        if view.ended is not None and view.ended.job.request_id == request_id:
            self.schedule.end_turn(succeeded=view.ended.achieved)
        elif job is None or job.job.request_id != request_id:  # no job was started for the request
            self.schedule.end_turn(succeeded=False)

    def answer_pending(self, view: View, decision: Decision, job: JobState | None) -> None:
        """Answers the commands whose result the last cycle has shown. `job` is the job's state after that cycle."""
        self.ended.clear()
        close_reasons = (effect.reason for effect in decision.effects if isinstance(effect, CloseFailoverRequest))
        self._switchover_close_reason = next(close_reasons, self._switchover_close_reason)
        self.requests.note_cycle(view, decision, job)
        self._send_known_replies(view)
        self.requests.retire_current(view)
        self._advance_rolling_restart(view, job)

    def _send_known_replies(self, view: View) -> None:
        """Sends each reply that the view shows, and forgets the commands that are past their deadline."""
        still_pending = []
        for pending in self._pending_replies:
            reply = pending.find_reply(view)
            if reply is not None:
                pending.command.reply(reply)
            elif self.clock.now() < pending.command.deadline:
                still_pending.append(pending)
        self._pending_replies = still_pending


def _error_reply(error: PgctlError) -> Reply:
    """Returns the reply to a command that has failed with this error."""
    if isinstance(error, StoreUnreachable):
        return Reply(503, f"the DCS cannot be reached: {error}")
    return Reply.of_error(400 if isinstance(error, ConfigError) else 503, error)


def _upgrade_subscriber_refusal(view: View) -> str | None:
    """Returns why no restart or reinitialization is done while the server is a major upgrade's subscriber, or None."""
    plan = view.last_read.upgrade if view.last_read is not None else None
    if plan is None or not plan.is_upgrade_subscriber(view.me):
        return None
    # The `keeper` stays on the former version after an upgrade, so that the cluster can roll back.
    fix = "`pgctl upgrade --finish` makes it a standby" if plan.keeper else "wait for the end of the upgrade"
    return f"its server only follows another major version: {fix}"
