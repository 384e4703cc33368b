"""This module works out which events the event history lacks. The leader writes them.

There are exceptions: an agent records its own refusal to start, and its primary's stop as it ends. Whoever changes the
settings records that change.

`model.event_history.events` says what the event history guarantees. The leader writes it last, after everything that a
client or member waits for. Members report in their own keys what the leader cannot see, such as a reinitialization
(`own_events`). Only the member that stopped the primary knows when writes ended. Until it reports that, the event has the
bounds that the next leader saw (`downtime`).

Besides its events, the event history stores `reported`: the leader, timeline, pause, settings and members that it already
covers. Each difference between `reported` and the present state is a missing event.

In an event, `source` is the former leader, `target` the new one, and `refused` the write downtime as a range of seconds.
"""

import math
from collections.abc import Container, Iterator, Mapping
from typing import NamedTuple

from pgctl.ha.derived import derived
from pgctl.ha.reporting import downtime, own_events
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.types.effects import WriteEventHistory
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import ReadView, View
from pgctl.model.event_history import events, retention
from pgctl.model.event_history.events import (
    LEADER_CHANGES,
    STOPS,
    Event,
    EventHistory,
    EventKind,
    LostWal,
    Reported,
    WriteDowntime,
)
from pgctl.model.event_history.leader_change import MAX_CLOCK_DRIFT_S
from pgctl.model.server.server_state import Phase
from pgctl.model.stored import membership, settings_events
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values.json_values import timestamp
from pgctl.model.wal.history import History

_DATA_REPLACING_KINDS = frozenset({EventKind.REWIND, EventKind.REINITIALIZE, EventKind.RECOVER, EventKind.CLONE})
_MAX_STOP_AGE = 60.0
"""A stop counts as the cause of a leader's loss if it came at most so many seconds before, and no other cause is known."""
_MAX_CHECKPOINT_BYTES = 256
"""A checkpoint's WAL record is no longer than this, even with a page header in it."""

digest = derived(settings_events.digest)
"""Returns the digest of a settings document, which is all that the event history stores of it."""


_EventKey = tuple[str, str, str]
"""An event is identified by its member, its time and its kind."""


class RecordedConfig(NamedTuple):
    """Remembers the settings that the event history last recorded, to name those that change."""

    document: Mapping[str, object] | None = None
    """The settings whose digest the event history has, if this agent has seen them."""
    latest: Mapping[str, object] | None = None
    """The settings of the last cycle. They are the recorded ones if that cycle's write was applied."""


def update(view: ReadView, memory: Memory) -> tuple[tuple[WriteEventHistory, ...], Memory]:
    """Returns the write that brings the event history up to date, if one is needed, and the updated memory."""
    cluster = view.cluster
    if not view.server.timeline:
        return (), memory  # without its timeline the leader cannot tell whether a promotion is missing
    settings_digest = digest(cluster.config)
    memory = memory.put(RecordedConfig(_recorded_settings(view, cluster), cluster.config))
    new_history = with_missing_events(view, cluster, settings_digest)
    if new_history == cluster.event_history:
        return (), memory
    # The addresses need no write of their own, because a member has an event whenever it gets a new one.
    reported = new_history.reported._replace(addresses=membership.server_addresses(cluster))
    return (WriteEventHistory(new_history._replace(reported=reported), cluster.revision("events")),), memory


def with_missing_events(view: View, cluster: Cluster, settings_digest: str) -> EventHistory:
    """Returns the event history with all events that it lacks. `settings_digest` is that of the present settings."""
    stored_events = cluster.event_history.events
    merged_events = (*_with_final_standby_waits(view, stored_events), *_missing_events(view, cluster, settings_digest))
    # Sorted by time: a member that was partitioned reports its earlier promotion only when it is back.
    all_events = tuple(sorted(merged_events, key=lambda event: event.at))
    if all_events != stored_events:
        all_events = _with_former_primary_reports(all_events, cluster.history.skipped)
    all_events = tuple(_with_clean_handovers(all_events, cluster.history))  # `/history` may come later than the events
    if all_events != stored_events:  # the reports may have made the events equal to the stored ones again
        all_events = retention.trimmed(retention.folded(all_events))
    return EventHistory(all_events, _present_state(view, cluster, settings_digest), known=True)


def _missing_events(view: View, cluster: Cluster, settings_digest: str) -> list[Event]:
    """Returns the events that the event history lacks, in no order of time."""
    missing = _leadership_events(view, cluster)
    history_begins_now = any(event.what == EventKind.RECORDED for event in missing)
    if not history_begins_now:  # otherwise it is unknown when the cluster was paused, configured or joined
        missing += _pause_events(view, cluster)
        missing += _settings_events(view, cluster, settings_digest)
        missing += _membership_events(view, cluster)
    return missing + _events_from_member_keys(view, cluster)


def _present_state(view: View, cluster: Cluster, settings_digest: str) -> Reported:
    """Returns the state that the event history covers once it has all missing events."""
    stored = cluster.event_history
    last_event_times = {
        name: recent_events[-1].at if recent_events else stored.reported.members.get(name, "")
        for name, recent_events in _all_member_events(view, cluster)
    }
    return Reported(
        leader=view.me,
        timeline=view.server.timeline or 0,
        pause=view.settings.pause,
        config=settings_digest,
        members=last_event_times,
        unit=view.host.unit,
        addresses=stored.reported.addresses,
    )


def _all_member_events(view: View, cluster: Cluster) -> Iterator[tuple[str, tuple[Event, ...]]]:
    """Yields each member's name and recent events. This member's come from memory, as its key may be behind."""
    yield view.me, view.recall(OwnEvents).recent_events
    for member in cluster.members:
        if member.name != view.me:
            yield member.name, member.recent_events


def _leader_or_timeline_changed(view: View, cluster: Cluster) -> bool:
    """Returns whether this leader or its timeline differs from what the event history last recorded."""
    reported = cluster.event_history.reported
    return not cluster.event_history.known or (reported.leader, reported.timeline) != (view.me, view.server.timeline)


def _unrecorded_own_promotions(view: View, recorded: Container[_EventKey]) -> list[Event]:
    """Returns the events that made this member the leader on its timeline: a bootstrap first, and then the newest first.

    Events in the event history are left out: a standby cluster may return to a timeline on which this member was the leader
    before.
    """
    on_this_timeline = (
        event for event in reversed(view.recall(OwnEvents).recent_events) if event.timeline == view.server.timeline
    )
    unrecorded = [
        event
        for event in on_this_timeline
        if event.what in LEADER_CHANGES and (view.me, event.at, event.what) not in recorded
    ]
    return sorted((event for event in unrecorded if not event.failed), key=lambda event: event.what != EventKind.BOOTSTRAP)


def _recorded_keys(cluster: Cluster) -> set[_EventKey]:
    """Returns the keys of the events that the event history already has."""
    return {(event.member, event.at, event.what) for event in cluster.event_history.events}


def _leadership_events(view: View, cluster: Cluster) -> list[Event]:
    """Returns the events of how this member became the leader, and how others did since the last write of the history.

    For this member the best source is its own event of the promotion. Without one, the event is inferred from the state.
    """
    if not _leader_or_timeline_changed(view, cluster):
        return []
    promotions = _unrecorded_own_promotions(view, _recorded_keys(cluster))
    if not cluster.event_history.known:
        return [_first_event(view, promotions)]
    timeline = view.server.timeline or 0
    # `/history` supplies the promotions to earlier timelines. In maintenance mode it also supplies that to the present
    # one, because the agent may have taken over a running primary that Patroni promoted long ago.
    took_over_running_primary = view.settings.pause and not promotions
    last_missed_timeline = timeline if took_over_running_primary else timeline - 1
    missed = _missed_leader_changes(cluster, last_missed_timeline)
    includes_own_promotion = bool(missed) and (missed[-1].timeline, missed[-1].target) == (timeline, view.me)
    if includes_own_promotion:
        return missed
    if promotions:
        return [*missed, promotions[0]]
    return [*missed, _timeline_change_event(view, cluster) or _noticed_leader_change(view, cluster)]


def _first_event(view: View, promotions: list[Event]) -> Event:
    """Returns the event that begins a new event history. That is the bootstrap, if this member has just made it."""
    if promotions and promotions[0].what == EventKind.BOOTSTRAP:
        return promotions[0]
    timeline = view.server.timeline or 0
    why = "the event history begins here"
    return Event(own_events.event_time(view), EventKind.RECORDED, view.me, target=view.me, timeline=timeline, why=why)


def _missed_leader_changes(cluster: Cluster, last_timeline: int) -> list[Event]:
    """Returns an event for each promotion up to `last_timeline` that `/history` lists, and the event history lacks."""
    # A standby cluster goes back to its remote's timeline after one of its own, which is in the event history already.
    recorded_timelines = {event.timeline for event in cluster.event_history.events if event.what in LEADER_CHANGES}
    why = "according to the timeline history"
    missed: list[Event] = []
    for line in cluster.history.lines:
        new_timeline = line.timeline + 1
        is_in_gap = cluster.event_history.reported.timeline < new_timeline <= last_timeline
        if line.timestamp and line.leader and is_in_gap and new_timeline not in recorded_timelines:
            missed.append(
                Event(line.timestamp, EventKind.LEAD, line.leader, target=line.leader, timeline=new_timeline, why=why)
            )
    return missed


def _timeline_change_event(view: View, cluster: Cluster) -> Event | None:
    """Returns an event if this member has stayed the leader, and has reached another timeline without a promotion."""
    if cluster.event_history.reported.leader != view.me:
        return None
    if view.server.phase is Phase.STANDBY:
        why = "as the remote primary has moved to it"
    elif cluster.upgrade.new == view.server.system_identifier:  # the server runs on the data that an upgrade has made
        why = f"as PostgreSQL {cluster.upgrade.to} continues from there"
    else:
        return None
    return Event(own_events.event_time(view), EventKind.TIMELINE, view.me, timeline=view.server.timeline or 0, why=why)


def _noticed_leader_change(view: View, cluster: Cluster) -> Event:
    """Returns the event of a change of leader or a promotion for which this member has no event of its own."""
    reported = cluster.event_history.reported
    timeline = view.server.timeline or 0
    is_standby_leader = view.server.phase is Phase.STANDBY  # no member opened the remote's timeline here
    if reported.timeline == timeline or is_standby_leader:
        kind = EventKind.LEAD
    elif reported.leader == view.me:
        kind = EventKind.PROMOTION
    else:
        kind = EventKind.FAILOVER
    return Event(
        at=own_events.event_time(view, downtime.server_seen_at(view)),
        what=kind,
        member=view.me,
        source=reported.leader,
        target=view.me,
        timeline=timeline,
        noticed=True,
        standby_cluster=is_standby_leader,
    )


def _recorded_settings(view: View, cluster: Cluster) -> Mapping[str, object] | None:
    """Returns the settings that the event history knows, if this agent has seen them."""
    remembered = view.recall(RecordedConfig)
    documents = (cluster.config, remembered.document, remembered.latest)
    return next((document for document in documents if digest(document) == cluster.event_history.reported.config), None)


def _settings_author(view: View, cluster: Cluster) -> str:
    """Names this agent if one of its rules wrote the present settings. Other authors record their own events."""
    written = view.recall(OwnEvents).written_settings
    return f"the agent of {view.me}" if written is not None and written == cluster.config else ""


def _pause_events(view: View, cluster: Cluster) -> list[Event]:
    """Returns an event if maintenance mode has begun or ended."""
    if view.settings.pause == cluster.event_history.reported.pause:
        return []
    what = EventKind.PAUSE if view.settings.pause else EventKind.RESUME
    return [Event(own_events.event_time(view), what)]


def _settings_events(view: View, cluster: Cluster, settings_digest: str) -> list[Event]:
    """Returns an event if the settings have changed. It names them if this agent has seen the former settings."""
    if not cluster.event_history.known or settings_digest == cluster.event_history.reported.config:
        return []
    former_settings = _recorded_settings(view, cluster)
    names = "" if former_settings is None else settings_events.changed_names(former_settings, cluster.config or {})
    return [Event(own_events.event_time(view), EventKind.SETTINGS, by=_settings_author(view, cluster), why=names)]


def _membership_events(view: View, cluster: Cluster) -> list[Event]:
    """Returns an event for each member that has joined or gone."""
    present = {view.me, *(member.name for member in cluster.members)}
    recorded = cluster.event_history.reported.members.keys()
    joined = [Event(own_events.event_time(view), EventKind.JOINED, name) for name in sorted(present - recorded)]
    return joined + [Event(own_events.event_time(view), EventKind.GONE, name) for name in sorted(recorded - present)]


def _events_from_member_keys(view: View, cluster: Cluster) -> list[Event]:
    """Returns the members' own events that the history lacks, except those that `_leadership_events` covers."""
    stored = cluster.event_history
    recorded = _recorded_keys(cluster)
    own_promotions = _unrecorded_own_promotions(view, recorded) if _leader_or_timeline_changed(view, cluster) else []
    missing: list[Event] = []
    for name, recent in _all_member_events(view, cluster):
        times = [event.at for event in recent]
        last_reported_at = stored.reported.members.get(name)
        # The events after the last one that the history covers are new. If the member no longer lists that one, all may be.
        unreported = recent[times.index(last_reported_at) + 1 :] if last_reported_at in times else recent
        unrecorded = [event for event in unreported if (name, event.at, event.what) not in recorded]
        missing += [event for event in unrecorded if event not in own_promotions]
    return missing


def _with_final_standby_waits(view: View, stored_events: tuple[Event, ...]) -> Iterator[Event]:
    """Yields the stored events, with this member's latest measurement of how long commits waited for standbys.

    An event may have been stored while commits were still waiting, and then has only a lower bound in `waited`.
    """
    own_by_key = {(event.member, event.at, event.what): event for event in view.recall(OwnEvents).recent_events}
    for event in stored_events:
        own_version = own_by_key.get((event.member, event.at, event.what), event)
        has_new_measurement = event.waited is not None and own_version.waited != event.waited
        yield own_version if has_new_measurement else event


def _with_former_primary_reports(all_events: tuple[Event, ...], skipped_timelines: Container[int]) -> tuple[Event, ...]:
    """Adds to each promotion or start what the former primary has reported: when it stopped, and which WAL was lost.

    A member counts what the present leader lacks. That says nothing about a promotion whose timeline was given up since.
    """
    completed = []
    for index, event in enumerate(all_events):
        may_end_downtime = event.what in LEADER_CHANGES or event.refused is not None
        if may_end_downtime and not event.failed:
            earlier = all_events[:index]
            later = all_events[index + 1 :]
            refused = _narrowed_downtime(event, earlier, later)
            lost = event.lost if event.timeline in skipped_timelines else _counted_lost_wal(event, later)
            completed.append(event._replace(refused=refused, lost=lost))
        else:
            completed.append(event)
    return tuple(completed)


def _with_clean_handovers(all_events: tuple[Event, ...], history: History) -> Iterator[Event]:
    """Yields the events. A failover has lost nothing if its timeline begins where the former primary's WAL ends."""
    for index, event in enumerate(all_events):
        is_loss_unknown = event.what == EventKind.FAILOVER and event.lost is None and not (event.synchronous or event.failed)
        is_lossless = is_loss_unknown and _begins_at_shutdown_checkpoint(all_events, index, history)
        yield event._replace(lost=LostWal(0, 0)) if is_lossless else event


def _begins_at_shutdown_checkpoint(all_events: tuple[Event, ...], index: int, history: History) -> bool:
    """Returns whether the timeline of the failover at this index begins at the former primary's last WAL record.

    A stopped primary may be started again, and be lost before it reports that. So its shutdown checkpoint is final only
    once it has been started as a standby, or if it was stopped for this failover's request.
    """
    failover = all_events[index]
    reports = [event for event in all_events if event.shutdown_checkpoint and event.what == EventKind.START]
    stop = _preceding_stop(failover, all_events[:index])
    if stop is not None and failover.by and stop.by == failover.by:
        reports.append(stop)
    checkpoints = filter(None, (report.shutdown_checkpoint for report in reports if report.member == failover.source))
    return any(
        (switch.timeline, promoted_to) == (timeline, failover.timeline) and 0 <= switch.lsn - lsn <= _MAX_CHECKPOINT_BYTES
        for timeline, lsn in checkpoints
        for switch, promoted_to in history.promotions
    )


def _counted_lost_wal(event: Event, later: tuple[Event, ...]) -> LostWal | None:
    """Returns the WAL that a change of primary has lost, with its commits if one of the `later` events has counted them.

    The former primary counts them when it replaces its data. The search ends at its first successful replacement, or
    once it is on the new timeline: after that it no longer has the data that it had as the primary. It counts all that the
    leader of that time lacks, and may have followed the new primary without an event. So the search also ends at the next
    promotion that may have lost WAL.
    """
    may_have_lost = event.what == EventKind.FAILOVER or event.lost is not None
    if not may_have_lost or _has_counted_commits(event):
        return event.lost
    timeline = event.timeline or 0
    for later_event in later:
        if later_event.what in LEADER_CHANGES and not later_event.failed and (later_event.timeline or 0) > timeline:
            timeline += 1  # a gap in the timelines may be a failover whose event is missing
            if later_event.timeline != timeline or not _has_kept_all_wal(later_event):
                break
        if later_event.member != event.source:
            continue
        replaces_data = later_event.what in _DATA_REPLACING_KINDS
        if replaces_data and _has_counted_commits(later_event):
            return later_event.lost
        is_on_new_timeline = (later_event.timeline or 0) >= (event.timeline or 1)
        if is_on_new_timeline or (replaces_data and not later_event.failed):
            break
    return event.lost


def _has_kept_all_wal(promotion: Event) -> bool:
    return promotion.lost is None and (promotion.what == EventKind.SWITCHOVER or promotion.after_shutdown)


def _has_counted_commits(event: Event) -> bool:
    return event.lost is not None and event.lost.commits is not None


def _narrowed_downtime(event: Event, earlier: tuple[Event, ...], later: tuple[Event, ...] = ()) -> WriteDowntime | None:
    """Returns the event's write downtime, narrowed by the former primary's event of its stop, if there is one.

    If the former primary handed over, the downtime is exactly the time since the stop. Otherwise its server may have
    stalled long before it was stopped, so the time since the stop only raises the lower bound.
    """
    refused = event.refused
    if refused is None or refused.min_s == refused.max_s or event.crashed:
        return refused  # there was no downtime, it is exact already, or a crash began it instead of a stop
    stop = _preceding_stop(event, earlier)
    seconds_since_stop = None if stop is None else _seconds_between(stop.at, event.at)
    if stop is None or seconds_since_stop is None:
        return refused
    if _may_have_run_since_stop(event, stop) or _had_primary_in_between(event, stop, earlier):
        return refused
    standby_wait = event.waited or WriteDowntime(0.0, 0.0)
    downtime_since_stop = downtime.plus_standby_wait(WriteDowntime(seconds_since_stop, seconds_since_stop), standby_wait)
    max_stop_age = math.inf if _has_stayed_down(event, stop, (*earlier, *later)) else _MAX_STOP_AGE
    max_s = refused.min_s + max_stop_age if refused.max_s is None else refused.max_s
    # A leader lock that vanishes early leaves a primary running, so the downtime may have begun later than a standby saw.
    # A synchronous standby has better evidence than the lock: no commit was acknowledged without it.
    ran_until_stop = stop.what == EventKind.DEMOTION and not stop.noticed and not event.synchronous
    if ran_until_stop and 0 <= downtime_since_stop.min_s < refused.min_s and not _was_handed_over(event, stop):
        return refused._replace(min_s=downtime_since_stop.min_s)
    stop_fits_bounds = refused.min_s - MAX_CLOCK_DRIFT_S <= downtime_since_stop.min_s <= max_s + MAX_CLOCK_DRIFT_S
    if not stop_fits_bounds:
        return refused  # that stop did not begin this downtime
    if _was_handed_over(event, stop):
        return downtime_since_stop
    skips_a_timeline = stop.timeline and event.timeline and event.timeline > stop.timeline + 1
    if skips_a_timeline:
        return refused  # another primary may have served in between, whose event was lost with its host
    min_s_by_stop = min(downtime_since_stop.min_s, max_s)
    return refused._replace(min_s=max(refused.min_s, min_s_by_stop))


def _has_stayed_down(event: Event, stop: Event, other_events: tuple[Event, ...]) -> bool:
    """Returns whether the stopped primary is known not to have served again before `event`, however long that took.

    Its next start as a standby shows that by the same shutdown checkpoint. A primary that was stopped and started on request
    was in maintenance mode meanwhile, in which no agent starts it.
    """
    was_paused = event.what == EventKind.START and bool(event.by and stop.by)
    starts = (each for each in other_events if each.what == EventKind.START and each.member == stop.member)
    checkpoints = {start.shutdown_checkpoint for start in starts if start.shutdown_checkpoint}
    return was_paused or stop.shutdown_checkpoint in checkpoints


def _may_have_run_since_stop(event: Event, stop: Event) -> bool:
    """Returns whether the server may have run, without an event, between `stop` and the start that `event` records.

    An agent that stays up starts its server again, and may be killed before it records that. One that has exited cannot.
    """
    is_automatic_start = event.what not in LEADER_CHANGES and not event.by
    return is_automatic_start and stop.rule != events.AT_AGENT_EXIT


def _had_primary_in_between(event: Event, stop: Event, earlier: tuple[Event, ...]) -> bool:
    """Returns whether another primary has run between `stop` and `event`.

    Its promotion may stand before a stop that was noticed late. If it is not reported yet, its timeline shows it.
    """
    last_opening = next((each for each in reversed(earlier) if each.refused is not None), stop)
    if stop.noticed and last_opening.member != stop.member:
        return True
    own_reports = (each for each in earlier[earlier.index(stop) :] if each.member == stop.member)
    checkpoint = next((each.shutdown_checkpoint for each in own_reports if each.shutdown_checkpoint), None)
    if checkpoint is None:
        return False
    stopped_on, _lsn = checkpoint
    return any(stopped_on < (each.timeline or 0) < (event.timeline or 0) for each in earlier)


def _was_handed_over(event: Event, stop: Event) -> bool:
    """Returns whether the former primary was stopped on purpose, for an upgrade or on request, and so served until then."""
    was_demoted_by_agent = stop.what == EventKind.DEMOTION and not stop.noticed
    was_requested = event.what == EventKind.SWITCHOVER or bool(stop.by)
    return event.what == EventKind.UPGRADE or (was_demoted_by_agent and was_requested)


def _preceding_stop(event: Event, earlier: tuple[Event, ...]) -> Event | None:
    """Returns the former primary's last stop before `event`, or None if there is none, or if writes have resumed since."""
    former_primary = event.source or event.member
    for earlier_event in reversed(earlier):
        if earlier_event.what == EventKind.RECORDED:  # the promotions before the beginning of the history have no events
            return None
        is_stop = earlier_event.what in STOPS
        has_resumed = earlier_event.rule == events.RESUMPTION and not earlier_event.failed
        if earlier_event.refused is not None or has_resumed:  # this event has ended an earlier downtime
            return earlier_event if is_stop else None
        if is_stop and earlier_event.member == former_primary and not earlier_event.failed:
            # A new leader's own stop counts only if that is known to have ended a primary.
            is_own_stop = event.what in LEADER_CHANGES and former_primary == event.member
            may_have_been_standby = is_own_stop and earlier_event.what == EventKind.STOP
            return None if may_have_been_standby else earlier_event
    return None


def _seconds_between(first: str, second: str) -> float | None:
    """Returns the seconds between two timestamps of events, or None if one of them cannot be parsed."""
    start, _ = timestamp(first)
    end, _ = timestamp(second)
    return None if start is None or end is None else round((end - start).total_seconds(), 3)
