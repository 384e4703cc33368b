"""Completes the events that have ended a write downtime with what the former primary has reported. Pure.

Only that member knows when its writes ended, and which WAL it alone had. In an event, `source` is the former leader, and
`refused` the write downtime as a range of seconds.
"""

import math
from collections.abc import Container, Iterator

from pgctl.model.event_history import events
from pgctl.model.event_history.events import LEADER_CHANGES, STOPS, Event, EventKind, LostWal, WriteDowntime
from pgctl.model.event_history.leader_change import MAX_CLOCK_DRIFT_S
from pgctl.model.values.json_values import timestamp
from pgctl.model.wal.history import History

_DATA_REPLACING_KINDS = frozenset({EventKind.REWIND, EventKind.REINITIALIZE, EventKind.RECOVER, EventKind.CLONE})
_MAX_STOP_AGE = 60.0
"""A stop counts as the cause of a leader's loss if it came at most so many seconds before, and no other cause is known."""
_MAX_CHECKPOINT_BYTES = 256
"""A checkpoint's WAL record is no longer than this, even with a page header in it."""
_MAX_SPREAD_OF_EXACT_DOWNTIME = 0.5
"""An exact downtime stays a single figure if the wait for standbys adds at most so many seconds of uncertainty."""


def plus_standby_wait(refused: WriteDowntime, waited: WriteDowntime) -> WriteDowntime:
    """Returns the downtime `refused`, extended by the time for which commits then `waited` for synchronous standbys.

    The wait ended between two probes. If they were close together, an exact downtime stays a single figure.
    """
    min_s = refused.min_s + waited.min_s
    if refused.max_s is None or waited.max_s is None:
        return WriteDowntime(round(min_s, 3), None)
    max_s = refused.max_s + waited.max_s
    if refused.min_s == refused.max_s and max_s - min_s <= _MAX_SPREAD_OF_EXACT_DOWNTIME:
        middle = round((min_s + max_s) / 2, 3)
        return WriteDowntime(middle, middle)
    return WriteDowntime(round(min_s, 3), round(max_s, 3))


def with_former_primary_reports(all_events: tuple[Event, ...], skipped_timelines: Container[int]) -> tuple[Event, ...]:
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


def with_clean_handovers(all_events: tuple[Event, ...], history: History) -> Iterator[Event]:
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
    downtime_since_stop = plus_standby_wait(WriteDowntime(seconds_since_stop, seconds_since_stop), standby_wait)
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
