"""Tracks a request to restart, reinitialize or recover this member, from its arrival until a job carries it out.

The agent has at most one *current* request, which every cycle gets in its view. It stops being current when a cycle starts
its job, does nothing for it (`ha.requests.acceptance`) or contradicts its premises, when its deadline passes, or when it is
withdrawn or replaced.

A reinitialization is *deferred* if the check before irreversible actions (`ha.irreversible`) holds it back. Its client is
answered at once, and the request stays current without a deadline.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Protocol

from pgctl.agent.commands.ended_requests import EndedRequests
from pgctl.agent.shared import premise_check
from pgctl.agent.shared.command_queue import Reply
from pgctl.ha import irreversible
from pgctl.ha.irreversible import Withheld
from pgctl.ha.requests import acceptance, premises
from pgctl.ha.types.view import Decision, JobState, MemberRequest, ReinitRequest, View, was_read
from pgctl.model.event_history.events import EventKind
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.primitives.clock import Clock
from pgctl.primitives.units import Instant, Seconds

_REPLY_MARGIN = 0.5
"""A request expires this many seconds before its deadline, so that its client still gets the reason."""


class WithdrawableJobs(Protocol):
    """This is what a withdrawal needs of `workers.jobs.Jobs`."""

    @property
    def running(self) -> JobState | None: ...

    def latest(self) -> JobState | None: ...

    def withdraw(self) -> bool: ...

    def wait(self, longest: Seconds) -> bool: ...


class MemberRequests:
    """Holds the current request, and finds the reply to it. Only the loop's thread changes it.

    After each cycle that thread calls `note_cycle`, then `find_reply`, then `retire_current`.
    """

    def __init__(self, jobs: WithdrawableJobs, ended: EndedRequests, clock: Clock) -> None:
        self._jobs = jobs
        self._ended = ended
        self._clock = clock
        self.next_id = 1
        self.current: MemberRequest | None = None
        self._deadline = Instant(0)
        self._is_scheduled = False
        self._deferred: ReinitRequest | None = None
        """The last request that was deferred. The current request is deferred if it is this same object."""
        self._last_started_request: MemberRequest | None = None
        """The last request for which a job has started."""
        self._withdrawn_id = 0
        """The id of the last request that was withdrawn, or 0. Ids begin at 1."""
        self._refusal: str | None = None
        """Why the last cycle has refused the current request, if it has."""
        self._contradiction: str | None = None
        """What the last cycle has seen that contradicts the premises of the current request, if anything."""
        self._job_after_cycle: JobState | None = None

    @property
    def has_waiting_request(self) -> bool:
        """Returns whether there is a current request that is not deferred."""
        return self.current is not None and self.current is not self._deferred

    def is_current(self, request_id: int) -> bool:
        return self.current is not None and self.current.id == request_id

    def busy_reason(self, view: View, *, for_reinit: bool = False) -> str | None:
        """Returns a sentence that names the job or request in progress, or None if the member is idle.

        Only another reinitialization may replace a deferred one.
        """
        job = self._job_after_cycle or view.job  # a cycle's view lacks a job that this same cycle has started
        if job is not None and not job.ended:
            return f"{job.job.name} {ApiAnswer.BUSY}"
        if self.has_waiting_request:
            return f"another request {ApiAnswer.BUSY}"
        return f"reinitialize {ApiAnswer.BUSY}" if self.current is not None and not for_reinit else None

    def submit(self, request: MemberRequest, deadline: Instant, *, is_scheduled: bool = False) -> None:
        """Makes the request, whose id must be `next_id`, the current one.

        A scheduled one is tried until its deadline, because it has no client that could repeat it.
        """
        if self.current is not None:
            self._ended.add(EventKind.REPLACED, self.current, ended_by=request.by)
        self.next_id += 1
        self.current = request
        self._deadline = deadline
        self._is_scheduled = is_scheduled

    def find_open(self, kind: type[MemberRequest]) -> MemberRequest | None:
        """Returns the request of that kind which is waiting for its job, or whose job is running."""
        if isinstance(self.current, kind):
            return self.current
        running_job = self._jobs.running
        request = self._last_started_request
        if not isinstance(request, kind) or running_job is None:
            return None
        return request if running_job.job.request_id == request.id else None

    def of_running_job(self) -> MemberRequest | None:
        """Returns the request that the running job fulfils, if any. The job's thread may ask."""
        running_job = self._jobs.running
        request_id = running_job.job.request_id if running_job is not None else 0
        # `current` is read first, because `retire_current` clears it last.
        requests = (self.current, self._last_started_request)
        return next((request for request in requests if request is not None and request.id == request_id), None)

    def withdraw(self, request: MemberRequest, by: str) -> bool:
        """Ends an open request. Returns False if its job is past the point of no return."""
        job = self._jobs.latest()
        has_job = job is not None and job.job.request_id == request.id
        if has_job and not self._jobs.withdraw():
            return False
        if request is self.current:
            self.current = None
        if self._withdrawn_id != request.id:  # a repeated withdrawal makes no second event
            self._withdrawn_id = request.id
            self._ended.add(EventKind.CANCELLED, request, ended_by=by)
        return True

    # --- after a cycle ------------------------------------------------------------------------------------------------

    def note_cycle(self, view: View, decision: Decision, job: JobState | None) -> None:
        """Remembers the job's state after a cycle, and whether that cycle has refused the current request."""
        self._job_after_cycle = job
        may_wait = view.member_request is self._deferred or (self._is_scheduled and not self._is_past_deadline())
        if view.member_request is None or may_wait:
            refusal = acceptance.refusal_by_rule(decision)
        else:
            refusal = acceptance.refusal(view.member_request, view, decision)
        self._refusal = refusal or self._refusal_by_gate(view, decision.memory.of(Withheld))
        self._contradiction = premises.against_request(self.current, view) if self.current and was_read(view) else None

    def _refusal_by_gate(self, view: View, withheld: Withheld) -> str | None:
        """Returns the gate's objection to a request that detaches this member, once that has waited long enough.

        Such a member takes no part in an election, so it does not wait for a leader.
        """
        if self.current is None or not self.current.detaches or withheld.since is None:
            return None
        has_waited_enough = view.since(withheld.since) > view.settings.loop_wait + irreversible.REPORTED_AFTER
        return (
            f"{view.me} keeps its data, because {withheld.objection}"
            if has_waited_enough or not view.another_leads
            else None
        )

    def find_reply(self, view: View, request_id: int, reply_for_job: Callable[[JobState], Reply | None]) -> Reply | None:
        """Returns the reply to a request, or None while it is not known. Once there is a job, `reply_for_job` decides.

        This also defers a reinitialization that the cycle has held back.
        """
        if self._withdrawn_id == request_id:
            return Reply(503, ApiAnswer.WITHDRAWN)
        if view.job is not None and view.job.job.request_id == request_id:
            return premise_check.refusal(view.job.message) if view.job.premises_changed else reply_for_job(view.job)
        if not self.is_current(request_id) or self._has_job(request_id):
            return None  # its job is not in a view yet, or the request has ended and its command will time out
        if self._contradiction is not None:
            return premise_check.refusal(self._contradiction)
        if isinstance(self.current, ReinitRequest) and irreversible.long_wait_message(view) is not None:
            return self._defer(self.current, view)
        if self._refusal is not None:
            return Reply(503, self._refusal)
        return Reply(503, "the member is in no state to do this now") if self._is_past_deadline() else None

    def retire_current(self, view: View) -> None:
        """Ends the current request if its job has started, if the cycle has refused it, or if it has expired."""
        request = self.current
        if request is None:
            return
        # A deferred reinitialization has no deadline. It expires when this member becomes the leader.
        is_deferred = request is self._deferred
        has_expired = view.leads if is_deferred else self._is_past_deadline()
        why_refused = self._contradiction or self._refusal
        if self._has_job(request.id):
            self._last_started_request = request
            self.current = None
        elif why_refused is not None or has_expired:
            self._ended.add(EventKind.DROPPED, request, why=why_refused or "the member was in no state for it")
            self.current = None

    def _has_job(self, request_id: int) -> bool:
        return self._job_after_cycle is not None and self._job_after_cycle.job.request_id == request_id

    def _defer(self, request: ReinitRequest, view: View) -> Reply:
        """Defers a reinitialization, and returns the reply that says why. The request no longer interrupts other jobs."""
        self._deferred = replace(request, force=False)
        self.current = self._deferred
        return Reply(202, f"reinitialize waits, because {view.recall(Withheld).objection}")

    def _is_past_deadline(self) -> bool:
        return self._clock.now() > self._deadline - _REPLY_MARGIN
