"""Makes the events of accepted requests that end without a job. A request that gets a job has that job's event."""

from datetime import UTC, datetime
from typing import Literal

from pgctl.ha.reporting.own_events import MAX_MESSAGE_LENGTH
from pgctl.ha.types.view import MemberRequest
from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.members.member import ScheduledRestart
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.clock import Clock


class EndedRequests:
    """Holds the `events` until a cycle has taken them."""

    def __init__(self, member: str, clock: Clock) -> None:
        self._member = member
        self._clock = clock
        self.events: tuple[Event, ...] = ()

    def add(
        self,
        what: Literal[EventKind.CANCELLED, EventKind.REPLACED, EventKind.DROPPED],
        request: FailoverRequest | ScheduledRestart | MemberRequest,
        *,
        ended_by: str = "",
        why: str = "",
    ) -> None:
        """Adds the event which says that a request was cancelled, replaced by another one, or dropped."""
        now = datetime.fromtimestamp(self._clock.wall(), UTC).isoformat(timespec="milliseconds")
        event = Event(now, what, self._member, by=request.by, ended_by=ended_by, why=why[:MAX_MESSAGE_LENGTH])
        if isinstance(request, FailoverRequest):
            kind = EventKind.SWITCHOVER if request.switchover else EventKind.FAILOVER
            scheduled_at = request.scheduled_at.isoformat() if request.scheduled_at else ""
            event = event._replace(request=kind, target=request.candidate or "", scheduled_at=scheduled_at)
        elif isinstance(request, ScheduledRestart):
            event = event._replace(request=EventKind.RESTART, scheduled_at=request.schedule)
        else:
            usual_job = request.fulfilled_by[0]
            event = event._replace(request=usual_job.event)
        self.events += (event,)

    def clear(self) -> None:
        """Forgets the events, because a cycle that had them in its view has completed."""
        self.events = ()
