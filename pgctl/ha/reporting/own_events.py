"""This module records what this member does as events, and keeps them in its key until the leader has stored them.

A job is recorded when it ends, with the rule that started it and the person who asked for it. One that keeps failing is
recorded once. If the server has stopped without a job or a request, the event is marked `noticed`. A new agent continues
with the events in its member key.

The event of a job passes through up to three states:

1. It is *open* while the job runs. `record_effects` opens it in the cycle that starts the job.
2. It is *held* if the job has made the server writable, but commits still wait for synchronous standbys. That wait is part
   of the write downtime (`Event.refused`), so each cycle measures it.
3. It is *recorded* once `observe` has added it to `recent_events`, which the member key publishes.

The functions here change nothing in place. Each `record` function returns the updated `OwnEvents`.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.ha import irreversible
from pgctl.ha.failover import failover_requests
from pgctl.ha.remembered.retries import StandbyCrashes
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import divergence, own_data
from pgctl.ha.reporting import downtime, incidents, leader_loss
from pgctl.ha.reporting.downtime import Outage
from pgctl.ha.reporting.incidents import Incidents
from pgctl.ha.reporting.leader_loss import LeaderLoss
from pgctl.ha.types.effects import Answer, CloseFailoverRequest, HoldLease, KillServer, Request, StartJob, WriteConfig
from pgctl.ha.types.jobs import Clone, Job, Owns, Promote, Rebuild, Restart, Rewind, StartPrimary, StartStandby, Stop
from pgctl.ha.types.view import JobState, ReadView, View, was_read
from pgctl.model.event_history import completion, leader_change, retention
from pgctl.model.event_history import events as event_model
from pgctl.model.event_history.events import (
    AFTER_LEASE,
    AT_AGENT_EXIT,
    LEADER_CHANGES,
    STOPS,
    Event,
    EventKind,
    WriteDowntime,
)
from pgctl.model.failover import holdups
from pgctl.model.features.upgrade import LIVE, Step
from pgctl.model.server.server_state import Phase, WalEnd
from pgctl.primitives import quoting
from pgctl.primitives.units import Instant

MAX_MESSAGE_LENGTH = 300
"""Only this many characters of a failure are stored, because every cycle reads them. The log has the whole text."""
_MAX_HOLD_S = 5.0
"""The event of a start waits so many seconds for commits to work. Then it is recorded, and completed when they do."""


class OpenEvent(NamedTuple):
    """Holds the event of the running job, and the time at which the job began."""

    event: Event
    begun_at: Instant


class HeldEvent(NamedTuple):
    """Holds the event of a new primary whose write downtime lasts until the synchronous standbys have connected.

    A promotion is recorded meanwhile with a lower bound, because the event history must name the leader at once.
    """

    event: Event
    wait_began_at: Instant
    """When the job ended, and commits began to wait."""
    waited_until: Instant
    """When commits were last seen to wait."""

    @property
    def is_overdue(self) -> bool:
        """Whether commits have waited for so long that the event is recorded before the wait ends."""
        return self.waited_until - self.wait_began_at >= _MAX_HOLD_S


class OwnEvents(NamedTuple):
    """Remembers this member's recent events, and those that are not complete yet."""

    open_event: OpenEvent | None = None
    recent_events: tuple[Event, ...] = ()
    """What this member did last, for its member key, oldest first."""
    held: HeldEvent | None = None
    """The event whose write downtime is still being measured."""
    last_running_phase: Phase | None = None
    """Whether the server last ran as a primary or a standby. It is None once an event or a job accounts for its stop."""
    lock_event_needs_time: bool = False
    """The last event records that the leader lock was acquired, and the next cycle corrects its time.

    The event was stamped when its cycle began, which may then have waited for other members before it acquired the lock.
    """
    shutdown_timeline: int | None = None
    """The data are those of a primary that was shut down cleanly on this timeline, and no member was seen to lead since."""
    written_settings: Mapping[str, object] | None = None
    """The settings that a rule of this agent last stored."""
    incidents: Incidents = Incidents()
    has_seen_server: bool = False
    """A cycle of this agent has read the server's state, and has recorded what happened while no agent ran."""

    @property
    def is_measuring_commit_wait(self) -> bool:
        """Whether commits have just begun to wait for standbys, so that frequent probes make the downtime exact."""
        return self.held is not None and not self.held.is_overdue

    @property
    def published_events(self) -> tuple[Event, ...]:
        """The events for the member key. That of a live upgrade is not true before the server is opened to clients."""
        awaits_opening = self.lock_event_needs_time and self.recent_events[-1].what == EventKind.UPGRADE
        return self.recent_events[:-1] if awaits_opening else self.recent_events


def observe(view: View) -> OwnEvents:
    """Returns the events, with one added for each job or request that has ended, and for a stop that no job made."""
    events = view.recall(OwnEvents)
    own_key = view.cluster.member(view.me) if was_read(view) else None
    is_new_agent = view.memory.published is None and not events.recent_events
    if own_key is not None and is_new_agent:
        events = events._replace(recent_events=own_key.recent_events)
    if events.lock_event_needs_time:
        events = _correct_lock_event_time(view, events)
    if events.held is not None:
        events = _update_held_event(view, events, events.held)
    for event in view.ended_requests:
        events = _with_event(events, event)
    if view.ended is not None:
        events = _record_ended_job(view, view.ended, events)
    if not events.has_seen_server and view.server.phase is not Phase.HUNG:
        events = _record_unwatched_end(view, events._replace(has_seen_server=True))
    known_incidents, found = incidents.observe(view, events.incidents)
    for event in found:
        events = _with_event(events, event._replace(why=event.why[:MAX_MESSAGE_LENGTH]))
    events = events._replace(incidents=known_incidents, shutdown_timeline=_shutdown_timeline(view, events))
    return _without_stored_events(view, _record_stop_without_job(view, events))


def _record_unwatched_end(view: View, events: OwnEvents) -> OwnEvents:
    """Records how a primary has ended while it had no agent: by the fence, or together with its host."""
    server = view.server
    was_primary = server.phase in (Phase.STOPPING, Phase.DOWN) and divergence.was_primary(server.control)
    if was_primary and view.missed_deadline is not None:
        # `_record_stop_without_job` records it. The stop of an upgrade's subscriber has ended no writes.
        return events._replace(last_running_phase=Phase.STANDBY if server.was_read_only_subscriber else Phase.PRIMARY)
    crash = incidents.crash_before_boot(view)
    return events if crash is None else _with_event(events, crash)


def _without_stored_events(view: View, events: OwnEvents) -> OwnEvents:
    """Drops the events that the event history covers, except for the newest few, which commands and alerts read."""
    if not was_read(view):
        return events
    times = [event.at for event in events.recent_events]
    last_stored_at = view.cluster.event_history.reported.members.get(view.me)
    stored_count = times.index(last_stored_at) + 1 if last_stored_at in times else 0
    kept_count = max(retention.MIN_RECENT_EVENTS, len(times) - stored_count)
    return events._replace(recent_events=events.recent_events[-kept_count:])


def _shutdown_timeline(view: View, events: OwnEvents) -> int | None:
    """Returns `OwnEvents.shutdown_timeline`. pg_control shows it only until the server is started as a standby."""
    server = view.server
    if view.another_leads or server.phase is Phase.PRIMARY or server.restored_to or server.to_recover:
        return None
    checkpoint = _shutdown_checkpoint(view)
    return events.shutdown_timeline if checkpoint is None else checkpoint.timeline


def _shutdown_checkpoint(view: View) -> WalEnd | None:
    """Returns the position of the last WAL record, if the server is a primary that was shut down cleanly."""
    control = view.server.control
    if (
        view.server.phase is Phase.DOWN
        and control is not None
        and control.cleanly_stopped
        and divergence.was_primary(control)
    ):
        return WalEnd(control.last_timeline, control.checkpoint_lsn)
    return None


def _correct_lock_event_time(view: View, events: OwnEvents) -> OwnEvents:
    """Sets the time of the newest event, which records that the leader lock was acquired, to the present.

    The write downtime of a live upgrade grows with it, until the cycle that opens the new primary to clients.
    """
    *earlier_events, lock_event = events.recent_events
    is_still_closed = lock_event.what == EventKind.UPGRADE and view.leads and view.server.is_read_only_subscriber
    if lock_event.what != EventKind.LEAD and not is_still_closed:
        return events._replace(lock_event_needs_time=False)
    # If the probe hangs, the view has an earlier state of the server, which may have been opened since.
    seen_at = Instant(min(view.now, view.server.read_at or view.now)) if is_still_closed else view.now
    corrected_event = lock_event._replace(at=max(lock_event.at, event_time(view, seen_at)))
    if lock_event.refused is not None:
        since_stamp = (leader_change.time_of(corrected_event) - leader_change.time_of(lock_event)).total_seconds()
        downtime_so_far = WriteDowntime(round(lock_event.refused.min_s + max(0.0, since_stamp), 3), None)
        corrected_event = corrected_event._replace(refused=downtime_so_far)
    return events._replace(recent_events=(*earlier_events, corrected_event), lock_event_needs_time=is_still_closed)


def at_exit(view: View, last_stop: JobState | None, *, interrupted: bool) -> OwnEvents:
    """Returns the events as they are when the agent exits, after its server has stopped.

    `last_stop` is the job by which the exit stopped the server, or None if the server was down already. No cycle has seen
    the end of the view's job, so it is recorded here. A job that the exit has `interrupted` has not failed, and is left
    out, unless an operator requested it. A request that still waits for its job is recorded as dropped.
    """
    events = view.recall(OwnEvents)
    if events.held is not None:
        events = _update_held_event(view, events, events.held)
    ended = view.ended
    request = view.member_request
    if request is not None and (view.job is None or view.job.job.request_id != request.id):
        dropped = Event(event_time(view), EventKind.DROPPED, view.me, by=request.by, why="its agent ended")
        events = _with_event(events, dropped._replace(request=request.fulfilled_by[0].event))
    if ended is not None and events.open_event is not None:
        if _has_begun_shutdown(ended):  # the job's own event records the stop
            return _record_ended_job(view, ended, events)
        was_cut_short = interrupted and not ended.ok
        if ended.job.request_id or not was_cut_short:
            events = _record_ended_job(view, ended, events)
    if last_stop is None or last_stop.writes_refused_at is None:
        return events
    # A demotion marks the end of writes. If a restart was cut short, they had ended before this stop.
    had_ended_writes = ended is not None and not ended.ok and ended.writes_refused_at is not None
    was_primary = events.last_running_phase is Phase.PRIMARY and not had_ended_writes
    what = EventKind.DEMOTION if was_primary else EventKind.STOP
    stopped_at = event_time(view, last_stop.writes_refused_at)
    stop = Event(stopped_at, what, view.me, timeline=view.server.timeline, rule=AT_AGENT_EXIT)
    return _with_event(events, stop._replace(shutdown_checkpoint=_shutdown_checkpoint(view)))


def _has_begun_shutdown(job_state: JobState) -> bool:
    """Returns whether the job is one that stops the server, and has got so far that the server refuses writes."""
    return job_state.job.event in STOPS and job_state.writes_refused_at is not None


def _found_server_down(ended: JobState | None) -> bool:
    """Returns whether the job was to stop the server, and a crash, the fence or an operator has done that first."""
    return ended is not None and isinstance(ended.job, Stop) and ended.ok and ended.writes_refused_at is None


def _record_stop_without_job(view: View, events: OwnEvents) -> OwnEvents:
    """Records a stop that no job has made: that of an operator, or of the fence.

    A crash gets no event here. The event of the next start mentions it, and `incidents` quotes what was logged.
    """
    server = view.server
    ended = view.ended
    if server.phase in (Phase.PRIMARY, Phase.STANDBY):
        # The stop of an upgrade's subscriber ends no writes, although that server is out of recovery.
        return events._replace(last_running_phase=Phase.STANDBY if server.is_read_only_subscriber else server.phase)
    # A job that has owned the server accounts for its stop, so that stop is not unexpected.
    has_owned_server = ended is not None and ended.owns is not Owns.NOTHING
    was_primary = events.last_running_phase is Phase.PRIMARY
    if has_owned_server and not (was_primary and _found_server_down(ended)):
        return events._replace(last_running_phase=None)
    if view.busy or server.running or events.last_running_phase is None:
        return events
    seen_at = downtime.server_seen_at(view)
    was_fenced = was_primary and not view.settings.pause and _was_fence_due(view, seen_at)
    what = EventKind.DEMOTION if was_primary else EventKind.STOP
    event = Event(event_time(view, seen_at), what, view.me, timeline=server.timeline)
    if (stop := view.requested_stop) is not None:
        # The write downtime counts from this event, and has begun earlier if the primary was recovering from a crash.
        outage = view.recall(Outage)
        crashed_at = outage.refused_since if outage.began_with_crash else None
        at = event_time(view, crashed_at or stop.writes_refused_at or seen_at)
        events = _with_event(events, event._replace(at=at, by=stop.by))
    elif was_fenced or (server.control is not None and server.control.cleanly_stopped):
        events = _with_event(events, event._replace(rule=AFTER_LEASE if was_fenced else "", noticed=True))
    return events._replace(last_running_phase=None)


def _was_fence_due(view: View, seen_at: Instant) -> bool:
    """Returns whether the fence had to stop the primary that was found down at `seen_at`.

    It does that `margin` seconds before the end of the lease. The lease may have been extended since then. A primary that
    has accepted writes after the missed deadline is a later one.
    """
    if view.lease.seconds_left(seen_at) <= view.margin:
        return True
    last_accepted_at = view.recall(Outage).last_accepted_at or Instant(0)
    return view.missed_deadline is not None and last_accepted_at <= view.missed_deadline


def event_time(view: View, at: Instant | None = None) -> str:
    """Returns the time `at`, or else the present, as an event's timestamp: UTC in ISO 8601, with milliseconds."""
    seconds_ago = 0.0 if at is None else view.now - at
    return event_model.stamp(view.wall - seconds_ago)


def record_effects(view: View, rule: str, effects: tuple[Request[Answer], ...], why: str) -> OwnEvents:
    """Returns the events, updated for the effects that `rule` has chosen in this cycle.

    A job opens an event, which is recorded when the job ends. An effect that acts at once is recorded now.
    """
    events = view.recall(OwnEvents)
    events = events._replace(incidents=incidents.with_effects(view, events.incidents, effects))
    if config_write := next((effect for effect in effects if isinstance(effect, WriteConfig)), None):
        events = events._replace(written_settings=config_write.document)
    closed = next((effect for effect in effects if isinstance(effect, CloseFailoverRequest)), None)
    if closed is not None and was_read(view):
        events = _record_unfulfilled_request(view, events, closed, rule)
    if any(isinstance(effect, KillServer) for effect in effects):
        return _record_kill(view, events, rule, why)
    job = next((effect.job for effect in effects if isinstance(effect, StartJob) and effect.job.event), None)
    if job is not None:
        return _open_job_event(view, events, job, rule, why)
    if was_read(view) and any(isinstance(effect, HoldLease) for effect in effects):
        return _record_acquired_lock(view, events, rule, why)
    return events


def _open_job_event(view: View, events: OwnEvents, job: Job, rule: str, why: str) -> OwnEvents:
    """Opens the event of a job that is being started. The job must be of a kind that has an event."""
    assert job.event is not None
    upgrade_event_is_open = events.open_event is not None and events.open_event.event.what == EventKind.UPGRADE
    if isinstance(job, StartPrimary) and upgrade_event_is_open:
        return events  # the upgrade's event stays open until the new version serves
    reason = job.why if isinstance(job, Rebuild) else why
    event = _event_at_job_start(view, job, job.event)._replace(rule=rule, why=reason)
    if isinstance(job, Promote) and was_read(view) and not view.cluster.upgrade.fallback:
        event = _as_upgrade_event(view, event)  # a new primary that was restarted has come up as a standby
    return events._replace(open_event=OpenEvent(event, view.now))


def _record_unfulfilled_request(view: ReadView, events: OwnEvents, closed: CloseFailoverRequest, rule: str) -> OwnEvents:
    """Records a switchover or failover request that is being closed, if it was not carried out."""
    reason = _why_unfulfilled(view, closed)
    if not reason:
        return events
    request = closed.request
    target = request.candidate or ""
    event = Event(event_time(view), EventKind.UNFULFILLED, view.me, target=target, rule=rule, by=request.by, why=reason)
    return _with_event(events, event)


def _record_kill(view: View, events: OwnEvents, rule: str, why: str) -> OwnEvents:
    """Records that the server is being killed. That is a demotion if it is the leader's primary, and otherwise a stop."""
    what = EventKind.DEMOTION if view.leads and view.server.phase in (Phase.PRIMARY, Phase.HUNG) else EventKind.STOP
    at = event_time(view, view.peers_read_at or downtime.server_seen_at(view))
    event = Event(at, what, view.me, timeline=view.server.timeline, rule=rule, why=why)
    return _with_event(events._replace(last_running_phase=None), event)


def _record_acquired_lock(view: ReadView, events: OwnEvents, rule: str, why: str) -> OwnEvents:
    """Records that this member acquires the leader lock without a job."""
    event = Event(
        at=event_time(view),
        what=EventKind.LEAD,
        member=view.me,
        source=view.recall(Vacancy).former_leader or "",
        target=view.me,
        timeline=view.server.timeline,
        rule=rule,
        why=why,
    )
    if view.settings.standby_cluster is not None and view.server.phase is Phase.STANDBY:
        event = _with_request(view, event._replace(standby_cluster=True))
    event = _as_upgrade_event(view, event)
    if any((recent.at, recent.what) == (event.at, event.what) for recent in events.recent_events):
        return events  # the last cycle has acquired the lock already, which an outdated reading of the DCS does not show
    return _with_event(events, event)._replace(lock_event_needs_time=True)


def _why_unfulfilled(view: ReadView, closed: CloseFailoverRequest) -> str | None:
    """Returns why the request was not carried out, or None if the event of a change of leader tells how it ended."""
    if not failover_requests.is_fulfilled(view):
        return closed.reason or None
    event_history = view.cluster.event_history
    due_at = closed.request.scheduled_at
    # The request is fulfilled. But the candidate of a scheduled request may have become the leader for another reason,
    # before the request was due. No change of leader then mentions the request.
    if due_at is None or event_history.reported.leader != view.me:
        return None
    leader_changed_since_due = any(
        event.what in LEADER_CHANGES and leader_change.time_of(event) >= due_at for event in event_history.events
    )
    return None if leader_changed_since_due else f"{view.me} had become the leader before it was due"


def _completes_live_upgrade(view: ReadView) -> bool:
    """Returns whether a live upgrade has handed over to this member, whose server has not accepted writes yet."""
    upgrade = view.cluster.upgrade
    return upgrade.method == LIVE and upgrade.step == Step.UPGRADED and upgrade.new_primary == view.me


def _as_upgrade_event(view: ReadView, lock_event: Event) -> Event:
    """Returns the event of a lock or a promotion, turned into the upgrade's event if it completes a live upgrade."""
    upgrade = view.cluster.upgrade
    if not _completes_live_upgrade(view):
        return lock_event
    why = f"{'back ' if upgrade.is_rollback else ''}to PostgreSQL {upgrade.to}"
    refused = WriteDowntime(round(view.since(view.recall(Vacancy).since), 3), None)
    former_leader = lock_event.source or upgrade.leader  # an agent that started after the handover has seen no leader
    return lock_event._replace(what=EventKind.UPGRADE, source=former_leader, by=upgrade.by, why=why, refused=refused)


def _with_request(view: View, event: Event) -> Event:
    """Adds the request that has led to a change of leader, if one has."""
    loss = view.recall(LeaderLoss)
    request = view.cluster.failover_request if was_read(view) and failover_requests.is_due(view) else loss.switchover
    if request is None:
        return event
    leader_has_failed = bool(loss.leader) and loss.leader == event.source and loss.failed
    # A switchover is not the cause if the leader failed instead of handing over, or if it named another leader.
    if request.switchover and (leader_has_failed or event.source not in ("", request.leader)):
        return event
    # A requested failover is not the cause if it named another candidate.
    if not request.switchover and request.candidate not in (None, view.me):
        return event
    kind = EventKind.SWITCHOVER if request.switchover else EventKind.FAILOVER
    return event._replace(request=kind, by=request.by, restored_to=request.restored_to)


def _event_at_job_start(view: View, job: Job, what: EventKind) -> Event:
    """Returns a job's event, with what is known when the job begins."""
    requested_by = job.by
    if view.member_request is not None and isinstance(job, view.member_request.fulfilled_by):
        requested_by = view.member_request.by
    event = Event(at="", what=what, member=view.me, by=requested_by)  # the time is set when the job ends
    request = view.cluster.failover_request if was_read(view) else None
    request_is_due = was_read(view) and failover_requests.is_due(view)
    match job:
        case Promote():
            return _as_promotion_event(view, event)
        case Stop():
            was_primary = view.server.phase is Phase.PRIMARY and not view.server.is_read_only_subscriber
            by = request.by if request and request_is_due and job.handover else ""
            return event._replace(what=EventKind.DEMOTION if was_primary else EventKind.STOP, by=by)
        case Restart() if view.server.phase is Phase.DOWN:  # in maintenance mode, a server is started by this job
            return event._replace(what=EventKind.START)
        case StartPrimary():
            control = view.server.control
            return event._replace(crashed=control is not None and not control.cleanly_stopped)
        case StartStandby():
            has_crashed = view.recall(StandbyCrashes).is_down
            return event._replace(shutdown_checkpoint=_shutdown_checkpoint(view), crashed=has_crashed)
        case Clone(source=source) | Rebuild(source=source) | Rewind(source=source):
            return event._replace(source=source.name if source else "", restored_to=view.server.restored_to)
    return event


def _as_promotion_event(view: View, event: Event) -> Event:
    """Returns the event of a promotion job as a switchover, a failover, or the promotion of a member that was the leader."""
    loss = view.recall(LeaderLoss)
    former_leader = view.recall(Vacancy).former_leader or ""
    if former_leader == view.me:  # in strict and quorum mode it has held the leader lock for a cycle or two by now
        former_leader = loss.leader or former_leader
    event = _with_request(view, event._replace(source=former_leader, target=view.me, by=""))
    kind_without_request = EventKind.PROMOTION if former_leader in ("", view.me) else EventKind.FAILOVER
    kind = event.request or kind_without_request
    if kind == EventKind.FAILOVER and loss.leader == former_leader:
        # An operator may have replaced the data that `/sync` referred to, by `recover` or `reinit --accept-data-loss`.
        was_replaced = event.restored_to or view.server.restored_to or irreversible.lacks_replaced_wal(view)
        synchronous = loss.synchronous and not was_replaced
        event = event._replace(cause=loss.cause, synchronous=synchronous)
    return event._replace(what=EventKind(kind), after_shutdown=kind == EventKind.PROMOTION and _continues_own_wal(view))


def _continues_own_wal(view: View) -> bool:
    """Returns whether this member was the last primary, was shut down cleanly, and has all the WAL that it wrote."""
    timeline = view.recall(OwnEvents).shutdown_timeline
    if timeline is None or not was_read(view) or own_data.has_lost_own_wal(view):
        return False
    if view.server.timeline not in (
        None,
        timeline,
    ):  # it has followed a remote primary since, which `/history` need not show
        return False
    has_reported_wal = (view.server.lsn or 0) >= view.cluster.status.optime
    return has_reported_wal and all(promoted_to <= timeline for _, promoted_to in view.cluster.history.promotions)


def _record_ended_job(view: View, ended: JobState, events: OwnEvents) -> OwnEvents:
    """Completes and records the event of the job that has just ended.

    If commits still wait for synchronous standbys, the event is held until they work (`HeldEvent`).
    """
    open_event = events.open_event
    if open_event is None:
        return events
    if ended.job.event == EventKind.UPGRADE and ended.ok:
        return events  # the upgrade's event stays open until the new version serves
    if ended.withdrawn or (ended.job.event == EventKind.DEMOTION and ended.writes_refused_at is None):
        return events._replace(open_event=None)  # clients noticed nothing
    if open_event.event.what == EventKind.DEMOTION and _found_server_down(ended):
        return events._replace(open_event=None)  # neither its time nor its reason is that of the stop
    event = open_event.event
    if event.what == EventKind.DEMOTION and view.recall(downtime.Outage).began_with_crash:
        event = event._replace(what=EventKind.STOP)  # the server was recovering, so this stop has ended no writes
    at = _time_of_job_event(view, ended, open_event)
    event = _completed_job_event(view, ended, event, at)
    events = events._replace(open_event=None)
    if event.refused is None or not downtime.needs_standbys(view):
        return _with_event(events, event)
    if event.what in LEADER_CHANGES:  # the event history must name the leader at once, with a wait of unknown length
        events = _with_event(events, _with_standby_wait(event, WriteDowntime(min_s=0.0, max_s=None)))
    return _update_held_event(view, events, HeldEvent(event, wait_began_at=at, waited_until=at))


def _time_of_job_event(view: View, ended: JobState, open_event: OpenEvent) -> Instant:
    """Returns the time of a job's event. A stop counts from when it refused writes, and any other job from its end."""
    if ended.job.event in STOPS:
        return ended.writes_refused_at or open_event.begun_at
    return ended.ended_at or view.now


def _completed_job_event(view: View, ended: JobState, event: Event, at: Instant) -> Event:
    """Returns the event that was opened at the job's start, with the job's results."""
    event = event._replace(failed=_job_failure(view, ended), timeline=view.server.timeline)
    if event.what == EventKind.DEMOTION:
        event = event._replace(shutdown_checkpoint=_shutdown_checkpoint(view))
    # A member that was restored to an earlier time has no commits that the cluster lacks and should have. So nothing
    # counts as lost when a clone or a rewind replaces its data.
    gives_up_restored_data = bool(event.restored_to) and event.what not in LEADER_CHANGES
    return event._replace(
        at=event_time(view, at),
        refused=_downtime_ended_by_job(view, ended, event, at),
        lost=None if gives_up_restored_data else ended.lost,
        poolers=ended.poolers[:MAX_MESSAGE_LENGTH],
        disconnected=holdups.show(ended.disconnected)[:MAX_MESSAGE_LENGTH],
    )


def _job_failure(view: View, ended: JobState) -> str:
    """Returns why the job has failed, or an empty text if it has not."""
    # A shutdown that has begun goes on, even if the agent does not wait for its end.
    goes_down = _has_begun_shutdown(ended) and view.server.phase in (Phase.STOPPING, Phase.DOWN)
    return "" if ended.achieved or goes_down else quoting.clean(ended.message, longest=MAX_MESSAGE_LENGTH)


def _downtime_ended_by_job(view: View, ended: JobState, event: Event, at: Instant) -> WriteDowntime | None:
    """Returns for how long the cluster had refused writes, if the job has made the server writable."""
    refused = downtime.ended_at(view, at) if ended.ok and ended.job.makes_writable else None
    if event.synchronous:
        refused = leader_loss.with_best_lower_bound(view, refused, at)
    if refused is not None and _former_primary_may_run(view, event, refused, at - ended.started):
        return refused._replace(min_s=0.0)
    return refused


def _former_primary_may_run(view: View, event: Event, refused: WriteDowntime, job_took: float) -> bool:
    """Returns whether the former primary may still accept writes, so that no downtime is certain.

    Nothing stops a former leader in maintenance mode, or the remote primary of a standby cluster without a partner.
    """
    # The leader of a standby cluster holds the leader lock before its promotion, so it is its own former leader.
    was_already_leader = event.what == EventKind.PROMOTION and event.source == view.me
    if was_already_leader and view.settings.pair is None:
        saw_outage_before_promotion = refused.min_s > round(job_took, 3)
        return not saw_outage_before_promotion
    return event.what == EventKind.FAILOVER and view.settings.pause


def _update_held_event(view: View, events: OwnEvents, held: HeldEvent) -> OwnEvents:
    """Records the held event, with the time for which commits have waited, once the wait ends or becomes overdue.

    A change of leader, and an event that was overdue, are recorded already. They are replaced in the recent events.
    """
    commits_wait = downtime.lacks_standbys(view)
    was_overdue = held.is_overdue
    if commits_wait:  # if the probe hangs, the view has an earlier state, and the standbys may have connected since
        held = held._replace(waited_until=max(held.waited_until, Instant(view.server.read_at or view.now)))
    keeps_measuring = commits_wait and view.running is None  # a new job ends the measurement
    has_just_become_overdue = held.is_overdue and not was_overdue
    events = events._replace(held=held if keeps_measuring else None)
    if keeps_measuring and not has_just_become_overdue:
        return events
    event = _with_standby_wait(held.event, _measured_wait(view, held, commits_wait=commits_wait))
    is_recorded_already = event.what in LEADER_CHANGES or was_overdue
    return _with_updated_event(events, event) if is_recorded_already else _with_event(events, event)


def _measured_wait(view: View, held: HeldEvent, *, commits_wait: bool) -> WriteDowntime:
    """Returns for how long commits have waited for standbys. There is an upper bound only once they are seen to work."""
    commits_work = view.server.phase is Phase.PRIMARY and view.server.queried and not commits_wait
    min_s = round(held.waited_until - held.wait_began_at, 3)
    max_s = round(downtime.server_seen_at(view) - held.wait_began_at, 3) if commits_work else None
    return WriteDowntime(min_s, max_s)


def _with_updated_event(events: OwnEvents, event: Event) -> OwnEvents:
    """Returns the events with `event` in place of its earlier version, which has the same time and kind."""
    updated = (event if (recent.at, recent.what) == (event.at, event.what) else recent for recent in events.recent_events)
    return events._replace(recent_events=tuple(updated))


def _with_standby_wait(event: Event, waited: WriteDowntime) -> Event:
    assert event.refused is not None
    return event._replace(refused=completion.plus_standby_wait(event.refused, waited), waited=waited)


def _with_event(events: OwnEvents, event: Event) -> OwnEvents:
    return events._replace(recent_events=retention.with_recent_event(events.recent_events, event))
