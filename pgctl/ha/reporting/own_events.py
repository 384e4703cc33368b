"""What this member did, as events: kept in memory, and in the member key until the leader has put them in the event history.
Pure.

A job is recorded when it ends, with the rule that started it and the person who asked for it. One that keeps failing is
recorded once. A new agent continues with the events in its own key.
"""

from datetime import UTC, datetime
from typing import NamedTuple

from pgctl.ha import irreversible
from pgctl.ha.failover import request as failover_requests
from pgctl.ha.reporting import downtime, leader_loss
from pgctl.ha.reporting.leader_loss import LeaderLoss
from pgctl.ha.types.effects import Answer, CloseFailoverRequest, HoldLease, KillServer, Request, StartJob
from pgctl.ha.types.jobs import Clone, Job, Promote, Rebuild, Rewind, StartPrimary, Stop
from pgctl.ha.types.view import JobState, ReadView, View, was_read
from pgctl.ha.vacancy import Vacancy
from pgctl.model import holdups, leader_change
from pgctl.model.events import LEADER_CHANGES, MAX_RECENT_EVENTS, Event, Refused
from pgctl.model.server import Phase
from pgctl.model.upgrade import LIVE, Step
from pgctl.primitives import quoting
from pgctl.primitives.units import Instant

LONGEST = 300
"""Characters of a failure that are stored. Every cycle reads them, and the log has the whole text."""
_HELD_FOR = 5.0
"""The event of a start waits so many seconds for commits to work. After that its downtime is only a lower bound."""


class OpenEvent(NamedTuple):
    """The event of the running job, and its start."""

    event: Event
    begun_at: Instant


class HeldEvent(NamedTuple):
    """The primary has started, but its downtime lasts until the synchronous standbys have connected."""

    event: Event
    started_at: Instant
    waited_until: Instant
    """Commits were last seen to wait then."""


class OwnEvents(NamedTuple):
    open_event: OpenEvent | None = None
    recent_events: tuple[Event, ...] = ()
    """What this member did last, for its member key, oldest first."""
    held: HeldEvent | None = None


def observe(view: View) -> OwnEvents:
    """A new agent continues with the events in its own key. A job or request that has ended adds its event."""
    found, own = view.recall(OwnEvents), view.cluster.member(view.me) if was_read(view) else None
    if own is not None and view.memory.published is None and not found.recent_events:
        found = found._replace(recent_events=own.recent_events)
    if found.held is not None:
        found = _release(view, found, found.held)
    for event in view.ended_requests:
        found = _add(found, event)
    return found if view.ended is None else _finish(view, view.ended, found)


def stamp(view: View, at: Instant | None = None) -> str:
    """UTC, ISO 8601, milliseconds: now, or `at` by the clock that the view was made with."""
    wall = view.wall - view.since(at)
    return datetime.fromtimestamp(wall, UTC).isoformat(timespec="milliseconds")


def begin(view: View, rule: str, effects: tuple[Request[Answer], ...], why: str) -> OwnEvents:
    """The events with the job that these effects begin, and with what they do at once."""
    events, vacancy = view.recall(OwnEvents), view.recall(Vacancy)
    job = next((each.job for each in effects if isinstance(each, StartJob) and each.job.event), None)
    closed = next((effect for effect in effects if isinstance(effect, CloseFailoverRequest)), None)
    if closed is not None and was_read(view) and (reason := _why_unfulfilled(view, closed)):
        asked = closed.request
        unfulfilled = Event(stamp(view), "unfulfilled", view.me, target=asked.candidate or "", rule=rule, by=asked.by)
        events = _add(events, unfulfilled._replace(why=reason))
    if any(isinstance(effect, KillServer) for effect in effects):
        what = "demotion" if view.leads else "stop"
        return _add(events, Event(stamp(view), what, view.me, timeline=view.server.timeline, rule=rule, why=why))
    if isinstance(job, StartPrimary) and events.open_event is not None and events.open_event.event.what == "upgrade":
        return events  # which is over when the new version serves
    if job is not None:
        event = _event(view, job)._replace(rule=rule, why=job.why if isinstance(job, Rebuild) else why)
        return events._replace(open_event=OpenEvent(event, view.now))
    if was_read(view) and any(isinstance(effect, HoldLease) for effect in effects):
        former = vacancy.former_leader or ""
        taken = Event(stamp(view), "lead", view.me, former, view.me, view.server.timeline, rule, why=why)
        return _add(events, _of_upgrade(view, taken))
    return events


def _why_unfulfilled(view: ReadView, closed: CloseFailoverRequest) -> str | None:
    """Returns why the request was not carried out, or None if the event of a change of leader tells how it ended."""
    if not failover_requests.fulfilled(view):
        return closed.reason or None
    journal = view.cluster.journal
    due_at = closed.request.scheduled_at
    if due_at is None or journal.reported.leader != view.me:
        return None
    changed_since = any(each.what in LEADER_CHANGES and leader_change.time_of(each) >= due_at for each in journal.events)
    return None if changed_since else f"{view.me} had become the leader before it was due"


def _of_upgrade(view: ReadView, taken: Event) -> Event:
    """The event of acquiring the leader lock, which after a live upgrade is that of the upgrade."""
    plan = view.cluster.upgrade
    if (plan.way, plan.step, plan.first) != (LIVE, Step.UPGRADED, view.me):
        return taken
    why = f"{'back ' if plan.returns else ''}to PostgreSQL {plan.to}"
    refused = Refused(round(view.since(view.recall(Vacancy).since), 3), None)
    return taken._replace(what="upgrade", by=plan.by, why=why, refused=refused)


def _event(view: View, job: Job) -> Event:
    """What is known of a job when it begins."""
    asked = (
        view.member_request
        if view.member_request is not None and isinstance(job, view.member_request.fulfilled_by)
        else None
    )
    event = Event("", job.event, view.me, by=asked.by if asked else job.by)
    request = view.cluster.failover_request if was_read(view) else None
    due = was_read(view) and failover_requests.due(view)
    match job:
        case Promote():
            seen, former = view.recall(LeaderLoss), view.recall(Vacancy).former_leader or ""
            if former == view.me:  # in strict and quorum mode it has held the leader lock for a cycle or two by now
                former = seen.leader or former
            moved = "failover" if former not in ("", view.me) else "promotion"
            if request is not None and due:
                moved = "switchover" if request.switchover else "failover"
                event = event._replace(restored_to=request.restored_to)
            if moved == "failover" and seen.leader == former:
                # An operator may have replaced the data that `/sync` vouched for (`reinit --accept-data-loss`).
                synchronous = seen.synchronous and not irreversible.lacks_replaced_wal(view)
                event = event._replace(cause=seen.cause, synchronous=synchronous)
            return event._replace(what=moved, source=former, target=view.me, by=request.by if request and due else "")
        case Stop():
            fell = view.server.phase is Phase.PRIMARY
            by = request.by if request and due and job.handover else ""
            return event._replace(what="demotion" if fell else "stop", by=by)
        case StartPrimary():
            control = view.server.control
            return event._replace(crashed=control is not None and not control.cleanly_stopped)
        case Clone(source=source) | Rebuild(source=source) | Rewind(source=source):
            return event._replace(source=source.name if source else "")
    return event


def _finish(view: View, ended: JobState, events: OwnEvents) -> OwnEvents:
    """The events with the event of the job that has just ended."""
    open_event = events.open_event
    if open_event is None:
        return events
    if ended.job.event == "upgrade" and ended.ok:
        return events
    if ended.withdrawn or (ended.job.event == "demotion" and ended.cut_off is None):
        return events._replace(open_event=None)  # clients noticed nothing
    event = open_event.event._replace(
        failed="" if ended.achieved else quoting.clean(ended.message, longest=LONGEST), timeline=view.server.timeline
    )
    stopped = ended.job.event in ("stop", "demotion")
    at = ended.cut_off or open_event.begun_at if stopped else ended.ended_at or view.now
    refused = downtime.until(view, at) if ended.ok and ended.job.makes_writable else None
    refused = leader_loss.narrowed(view, refused, at) if event.synchronous else refused
    event = event._replace(at=stamp(view, at), refused=refused, lost=ended.lost)
    event = event._replace(poolers=ended.poolers[:LONGEST], disconnected=holdups.show(ended.disconnected)[:LONGEST])
    if event.what in ("start", "restart") and refused is not None and downtime.lacks_standbys(view):
        return events._replace(open_event=None, held=HeldEvent(event, at, view.now))
    return _add(events._replace(open_event=None), event)


def _release(view: View, events: OwnEvents, held: HeldEvent) -> OwnEvents:
    """Records the held event once commits work, with the time that they have waited."""
    commits_wait = downtime.lacks_standbys(view)
    if commits_wait:
        held = held._replace(waited_until=view.now)
        if view.job is None and view.since(held.started_at) < _HELD_FOR:
            return events._replace(held=held)
    assert held.event.refused is not None
    commits_work = view.server.phase is Phase.PRIMARY and view.server.queried and not commits_wait
    waited = Refused(held.waited_until - held.started_at, view.since(held.started_at) if commits_work else None)
    event = held.event._replace(at=stamp(view, held.waited_until), refused=downtime.extended(held.event.refused, waited))
    return _add(events._replace(held=None), event)


def _add(events: OwnEvents, event: Event) -> OwnEvents:
    """The events with `event` as the newest. A repeated failure changes nothing, unless it ends another request."""
    last = events.recent_events[-1] if events.recent_events else None
    again = last is not None and (last.what, last.failed, last.why) == (event.what, event.failed, event.why)
    ends_request = bool(event.by) and event.what in ("restart", "unfulfilled")
    if again and not ends_request and (event.failed or event.what == "unfulfilled"):
        return events
    return events._replace(recent_events=(*events.recent_events, event)[-MAX_RECENT_EVENTS:])
