"""Carries out commands from the REST API. A command becomes a write to the DCS or a request for the next cycle.

The loop calls this between two cycles. The REST server has already checked each command against the published state; checks
that need a fresh read of the DCS are repeated here. If the result shows only later, a later view answers the command
(`PendingReply`). At the command's deadline the REST server answers instead.
"""

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, Protocol

from pgctl.agent.commands import change_settings as settings_command
from pgctl.agent.commands import gone_member, results, scheduled_restart, switchover_check
from pgctl.agent.commands.ended_requests import EndedRequests
from pgctl.agent.commands.restart_schedule import RestartSchedule
from pgctl.agent.shared.command_queue import Command, Refused, Reply
from pgctl.agent.shared.handlers import Handler, Handlers
from pgctl.agent.shared.services import SharedServices
from pgctl.dcs.store import Applied, Rejected
from pgctl.ha import irreversible
from pgctl.ha.irreversible import Withheld
from pgctl.ha.sync import release as sync_release
from pgctl.ha.types.effects import CloseFailoverRequest, RefuseRequest
from pgctl.ha.types.view import Decision, JobState, MemberRequest, ReinitRequest, RestartRequest, View
from pgctl.model.event_history.events import EventKind
from pgctl.model.failover import request_conflicts, sites
from pgctl.model.members.member import RejectedParameter, ScheduledRestart
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import operations, schema
from pgctl.rest.operation import Document
from pgctl.rest.operations import Forget, Reinitialize, Restart

log = logging.getLogger(__name__)

FindReply = Callable[[View], Reply | None]

_LEAST = 0.5
"""Seconds that a call gets even when the command's time is used up."""
_SEEN_AFTER = 0.1
"""Seconds between two cycles while a member is being forgotten."""


@dataclass(frozen=True, slots=True)
class PendingReply:
    """A command that waits for a later view. With `members`, a change of any member's key may bring the answer.

    `forgets` names the member that the cycles treat as forgotten until the answer.
    """

    command: Command[Any]
    find_reply: FindReply
    members: bool = False
    forgets: str = ""


class WithdrawableJobs(Protocol):
    """This is what a withdrawal needs of `workers.jobs.Jobs`."""

    @property
    def running(self) -> JobState | None: ...

    def latest(self) -> JobState | None: ...

    def withdraw(self) -> bool: ...

    def wait(self, longest: Seconds) -> bool: ...


class CommandExecutor:
    """`execute` is called before a cycle, `answer_pending` after it."""

    def __init__(
        self,
        services: SharedServices,
        jobs: WithdrawableJobs,
        reload: Callable[[], tuple[str, ...]],
        rejected_parameters: Callable[[Mapping[str, object]], tuple[RejectedParameter, ...]],
        begin_long: Callable[[Handler[Any, Any], Command[Any]], Reply | None],
        handlers: Handlers,
        check_set_aside: Callable[[], object] = lambda: None,
        forecast_change: settings_command.AskForForecast = lambda _: None,
    ) -> None:
        """`begin_long` starts a long command and answers it when it is done, or returns a refusal at once.

        `check_set_aside` raises ServerError if this member's data could not be kept beside a clone of another leader's.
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
        self._begin_long = begin_long
        self.check_set_aside = check_set_aside
        self._until = Instant(0)
        self._close_reason = ""
        self._refusal: str | None = None
        self._pending: list[PendingReply] = []
        self.next_id = 1
        self.current_request: MemberRequest | None = None
        """The request to restart, reinitialize or recover that the next cycle gets."""
        self._request_until = Instant(0)
        self._begun: MemberRequest | None = None
        """The last request for which a job has started."""
        self._withdrawn_id = 0
        self._deferred: ReinitRequest | None = None
        """A reinitialization that the gate holds back. Its client has been answered, and it has no deadline."""
        self._last_job: JobState | None = None
        self.ended = EndedRequests(self.name, self.clock)
        self.schedule = RestartSchedule(self.ended)
        self._scheduled_request_id = 0

    @property
    def scheduled(self) -> ScheduledRestart | None:
        return self.schedule.restart

    @property
    def waiting_for_members(self) -> bool:
        return any(pending.members for pending in self._pending)

    @property
    def forgotten(self) -> frozenset[str]:
        """The members for which the next cycle must keep nothing, such as a slot."""
        return frozenset(pending.forgets for pending in self._pending if pending.forgets)

    def wake_in(self) -> float | None:
        """Seconds until this executor needs a cycle, for a scheduled restart, an event or to forget a member; else None."""
        if self.forgotten or self.ended.events:
            return _SEEN_AFTER
        return self.schedule.wake_in(self.clock.wall())

    def execute(self, command: Command[Any], view: View) -> None:
        """Carries out what can be done at once, and answers the command now or later. Never raises."""
        operation = command.operation
        level = logging.DEBUG if operation.path == schema.PAIR else logging.INFO  # a partner reports every few seconds
        dry_run = "a dry run of " if operation.is_dry_run(command.body) else ""
        log.log(level, "%s%s %s was requested", dry_run, operation.method, operation.path)
        try:
            self._until = Instant(self.clock.now() + view.settings.ttl / 3)
            handler = self._handlers[operation]
            answer = handler.in_loop(self, command, view) if handler.in_loop else None
            if answer is None and handler.beside_loop:
                answer = self._begin_long(handler, command)
        except Refused as refused:
            answer = refused.reply
        except StoreUnreachable as error:
            answer = Reply(503, f"the DCS cannot be reached: {error}")
        except OutcomeUnknown as error:
            answer = Reply(503, f"the DCS did not answer, the outcome is not known: {error}")
        except PgctlError as error:
            answer = Reply.of_error(400 if isinstance(error, ConfigError) else 503, error)
        except Exception:
            log.exception("an unexpected error in %s", operation.path)
            answer = Reply(500, "internal error: the member's log has the details")
        if answer is not None:
            command.reply(answer)

    def answer_later(self, command: Command[Any], find_reply: FindReply) -> None:
        """Answers the command after the first cycle in whose view `find_reply` finds a reply."""
        self._pending.append(PendingReply(command, find_reply))

    # --- settings and the configuration -------------------------------------------------------------------------------

    def change_settings(self, command: Command[Document], view: View) -> Reply:
        kept = view.server.kept_settings
        return settings_command.change(self.store, command, self._rejected_parameters, self.budget, kept)

    def check_settings(self, command: Command[Document], view: View) -> Reply:
        return settings_command.check(command, self._rejected_parameters, self._forecast_change)

    def pause(self, command: Command[Any], view: View) -> Reply:
        is_on = command.operation is operations.PAUSE
        reply = self.change_settings(replace(command, body={"pause": is_on or None}), view)
        done = f"maintenance mode is {'on' if is_on else 'off'}"
        return Reply(200, done) if reply.status == 200 else reply

    def reload(self, command: Command[None], view: View) -> None:
        """Reloads. The answer waits until the server's files are written and its pending restarts are known."""
        left = self._reload()
        since = self.clock.now()
        self.answer_later(command, lambda view: results.reload_reply(view, left, since))

    def read_cluster(self) -> Cluster:
        return self.store.read(budget=self.budget())

    def budget(self, most: float = 10.0) -> Seconds:
        """A command may keep the loop from its cycles for a third of the TTL."""
        left = self._until - self.clock.now()
        return Seconds(max(_LEAST, min(most, left)))

    # --- switchover and failover --------------------------------------------------------------------------------------

    def switchover(self, command: Command[FailoverRequest], view: View) -> Reply | None:
        cluster = self.read_cluster()
        request = command.body._replace(by=command.requested_by)
        at = request.scheduled_at
        now = datetime.fromtimestamp(self.clock.wall(), UTC)
        failover = command.operation is operations.FAILOVER
        if not failover and request_conflicts.joins(cluster, request, now):
            return self.await_new_leader(command, request, cluster.leader_name)
        statuses = (
            None
            if at is not None
            else switchover_check.fetch_statuses(cluster, request, view, self.client, self.budget(2.0))
        )
        if refusal := switchover_check.refusal(cluster, request, statuses, now, failover=failover):
            return refusal
        if statuses is not None:
            request = sites.with_candidate(cluster, request, statuses)
        written = self.write_request(cluster, request)
        if not isinstance(written, Applied):
            return Reply(503, "failed to write failover key into DCS")
        if at is not None:
            return Reply(202, "Switchover scheduled")
        return self.await_new_leader(command, request, cluster.leader_name)

    def write_request(self, cluster: Cluster, request: FailoverRequest) -> Applied | Rejected:
        """Stores a switchover or failover, and records the end of the one that it replaces."""
        written = self.store.write_failover_request(request, expect=cluster.revision("failover"), budget=self.budget())
        earlier = request_conflicts.outstanding(cluster, datetime.fromtimestamp(self.clock.wall(), UTC))
        if isinstance(written, Applied) and earlier is not None:
            self.ended.add(EventKind.REPLACED, earlier, ended_by=request.by)
        return written

    def cancel_request(self, cluster: Cluster, command: Command[Any]) -> Applied | Rejected:
        """Deletes the stored switchover or failover, and records who has done that."""
        written = self.store.write_failover_request(None, expect=cluster.revision("failover"), budget=self.budget())
        if isinstance(written, Applied) and cluster.failover_request is not None:
            self.ended.add(EventKind.CANCELLED, cluster.failover_request, ended_by=command.requested_by)
            self._close_reason = ApiAnswer.WITHDRAWN
        return written

    def await_new_leader(self, command: Command[Any], request: FailoverRequest, former: str | None) -> Reply | None:
        """Answers the command when another member is the leader, or when the request is closed."""
        self._close_reason = ""
        self._pending.append(
            PendingReply(
                command, lambda view: results.switchover_reply(view, self._close_reason, request, former), members=True
            )
        )
        return None

    def forget(self, command: Command[Forget], view: View) -> Reply | None:
        """Forgets a member. Deletes its drain, and a switchover that names it; the cycles remove everything else."""
        cluster = self.read_cluster()
        name = command.body.member
        if (why := gone_member.blocker(cluster, view, name)) is not None:
            return Reply(409, why)
        if name in cluster.drains:
            written = self.store.change_drain(cluster, name, None, budget=self.budget(), by=command.requested_by)
            if not isinstance(written, Applied):
                return Reply(409, "another drain has begun or ended meanwhile")
        request = cluster.failover_request
        if request is not None and name in (request.leader, request.candidate):
            self.cancel_request(cluster, command)
        self._pending.append(PendingReply(command, lambda view: gone_member.reply_once_forgotten(view, name), forgets=name))
        return None

    # --- restart and reinitialize -------------------------------------------------------------------------------------

    def restart(self, command: Command[Restart], view: View) -> Reply | None:
        wanted = scheduled_restart.from_request(command.body, view, command.requested_by)
        if (why := _only_subscribes(view)) is not None:
            return Reply(503, why)
        if wanted.schedule:
            if self.scheduled is not None:
                return Reply(409, "Another restart is already scheduled")
            self.schedule.put(wanted)
            return Reply(202, "Restart scheduled")
        if (busy := self.busy(view) or self._needed_as_candidate(view)) is not None:
            return Reply(503, busy)
        if (why := scheduled_restart.unmet_condition(wanted, view)) is not None:
            log.info("not restarted: %s", why)
            return Reply(503, ApiAnswer.CONDITIONS_UNMET)
        if (why := scheduled_restart.failed_start_blocker(wanted, view)) is not None:
            return Reply(503, f"not restarted: {why}")
        request = RestartRequest(self.next_id, wanted.timeout, by=command.requested_by)
        return self.await_job(command, request, results.restart_reply)

    def reinitialize(self, command: Command[Reinitialize], view: View) -> Reply | None:
        force, from_leader, loss_accepted, keep_data = command.body
        if (why := _only_subscribes(view)) is not None:
            return Reply(503, why)
        if not force and (busy := self.busy(view)) is not None:
            return Reply(503, busy)
        if (conflict := self._needed_as_candidate(view)) is not None:
            return Reply(409, conflict)
        request = ReinitRequest(self.next_id, force, from_leader, loss_accepted, keep_data, by=command.requested_by)
        return self.await_job(command, request, results.reinitialize_reply)

    def _defer(self, view: View, number: int) -> Reply | None:
        """Answers a reinitialization that waits for evidence. It stays requested, but no longer interrupts other jobs."""
        request = self.current_request
        if not isinstance(request, ReinitRequest) or request.id != number or irreversible.problem(view) is None:
            return None
        self._deferred = replace(request, force=False)
        self.current_request = self._deferred
        return Reply(202, f"reinitialize waits, because {view.recall(Withheld).objection}")

    @property
    def _waiting_request(self) -> MemberRequest | None:
        """The request whose client still waits. Any later request replaces a deferred one."""
        return None if self.current_request is self._deferred else self.current_request

    def _needed_as_candidate(self, view: View) -> str | None:
        """Names the switchover or failover that keeps this member from stopping. The view may show one that has ended."""
        now = datetime.fromtimestamp(self.clock.wall(), UTC)
        if view.cluster is None or request_conflicts.against_stop_of(view.cluster, self.name, now) is None:
            return None
        return request_conflicts.against_stop_of(self.read_cluster(), self.name, now)

    def busy(self, view: View) -> str | None:
        """Names the job or request in progress, if any. The last cycle's view lacks a job that this cycle started."""
        job = self._last_job or view.job
        if job is not None and not job.ended:
            return f"{job.job.name} {ApiAnswer.BUSY}"
        return f"another request {ApiAnswer.BUSY}" if self._waiting_request is not None else None

    def await_job(
        self, command: Command[Any], request: MemberRequest, reply: Callable[[JobState], Reply | None]
    ) -> Reply | None:
        """Gives the request to the next cycle. The answer comes from its own job, or says that no job started."""

        def find(view: View) -> Reply | None:
            if self._withdrawn_id == request.id:
                return Reply(503, ApiAnswer.WITHDRAWN)
            if view.job is not None and view.job.job.request_id == request.id:
                return reply(view.job)
            return self._defer(view, request.id) or self._given_up(request.id)

        self._give_request(request, command.deadline)
        self.answer_later(command, find)
        return None

    def open_request(self, kind: type[MemberRequest]) -> MemberRequest | None:
        """Returns the request of that kind which waits for its job, or whose job runs."""
        if isinstance(self.current_request, kind):
            return self.current_request
        running = self.jobs.running
        is_running = isinstance(self._begun, kind) and running is not None and running.job.request_id == self._begun.id
        return self._begun if is_running else None

    def withdraw(self, request: MemberRequest, by: str) -> bool:
        """Ends an open request. Returns False if its job is past the point of no return."""
        job = self.jobs.latest()
        if job is not None and job.job.request_id == request.id and not self.jobs.withdraw():
            return False
        if request is self.current_request:
            self.current_request = None
        if self._withdrawn_id != request.id:
            self._withdrawn_id = request.id
            self.ended.add(EventKind.CANCELLED, request, ended_by=by)
        return True

    def _give_request(self, request: MemberRequest, until: Instant) -> None:
        if self.current_request is not None:
            self.ended.add(EventKind.REPLACED, self.current_request, ended_by=request.by)
        self.next_id += 1
        self.current_request = request
        self._request_until = until

    def _given_up(self, number: int) -> Reply | None:
        """The answer to a request that a cycle refused, or that did not begin in time."""
        if self.current_request is None or self.current_request.id != number:
            return None
        if self._refusal is not None:
            return Reply(503, self._refusal)
        return Reply(503, "the member is in no state to do this now") if self._late() else None

    def _late(self) -> bool:
        return self.clock.now() > self._request_until - 0.5

    # --- after a cycle ------------------------------------------------------------------------------------------------

    def begin_scheduled(self, view: View) -> None:
        """Before a cycle: turns a scheduled restart that is due into a request, and drops one that is obsolete."""
        self.schedule.restore(view)
        if self._waiting_request is None and (restart := self.schedule.due_alone(view, self.clock.wall())):
            self._request_scheduled(restart, view)

    def _request_scheduled(self, restart: ScheduledRestart, view: View) -> None:
        within = scheduled_restart.MAX_LOOPS_LATE * view.settings.loop_wait + sync_release.release_timeout(view.settings)
        self._scheduled_request_id = self.next_id
        self._give_request(RestartRequest(self.next_id, restart.timeout, by=restart.by), Instant(self.clock.now() + within))

    def _take_turns(self, view: View, job: JobState | None) -> None:
        """Goes on with a scheduled restart of several members. That needs the view of a cycle that has just ended."""
        number = self._scheduled_request_id
        is_requested = self.current_request is not None and self.current_request.id == number
        if self.schedule.is_restarting and not is_requested:
            if view.ended is not None and view.ended.job.request_id == number:
                self.schedule.end_turn(succeeded=view.ended.achieved)
            elif job is None or job.job.request_id != number:
                self.schedule.end_turn(succeeded=False)
        if restart := self.schedule.due_in_turn(view, busy=self.busy(view) is not None):
            self._request_scheduled(restart, view)

    def answer_pending(self, view: View, decision: Decision, job: JobState | None) -> None:
        """After a cycle: answers the commands whose result is known. `job` is the job's state after that cycle."""
        self.ended.clear()
        self._last_job = job
        self._close_reason = next(
            (each.reason for each in decision.effects if isinstance(each, CloseFailoverRequest)), self._close_reason
        )
        self._refusal = next((each.reason for each in decision.effects if isinstance(each, RefuseRequest)), None)
        kept = []
        for pending in self._pending:
            answer = pending.find_reply(view)
            if answer is not None:
                pending.command.reply(answer)
            elif self.clock.now() < pending.command.deadline:
                kept.append(pending)
        self._pending = kept
        begun = job is not None and self.current_request is not None and job.job.request_id == self.current_request.id
        expired = self._late() if self._waiting_request is not None else view.leads
        if begun or self._refusal is not None or expired:
            if begun:
                self._begun = self.current_request
            elif self.current_request is not None:
                self.ended.add(
                    EventKind.DROPPED, self.current_request, why=self._refusal or "the member was in no state for it"
                )
            self.current_request = None
        self._take_turns(view, job)


def _only_subscribes(view: View) -> str | None:
    """Why this member refuses to restart or reinitialize while its server follows another major version; else None."""
    plan = view.last_read.upgrade if view.last_read is not None else None
    if plan is None or not plan.is_upgrade_subscriber(view.me):
        return None
    after = "`pgctl upgrade --finish` makes it a standby" if plan.keeper else "wait for the end of the upgrade"
    return f"its server only follows another major version: {after}"
