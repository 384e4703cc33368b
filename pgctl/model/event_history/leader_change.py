"""Describes a change of leader for the table of `pgctl history`: its cause, its write downtime and what it lost. Pure."""

from collections.abc import Sequence
from datetime import UTC, datetime
from itertools import pairwise

from pgctl.model.event_history.events import (
    AFTER_BOOT,
    AFTER_LEASE,
    AT_AGENT_EXIT,
    BY_AGENT_EXIT,
    ENDED_REQUESTS,
    INCIDENTS,
    LEADER_CHANGES,
    STOPS,
    Event,
    EventHistory,
    EventKind,
    WriteDowntime,
)
from pgctl.model.values.json_values import timestamp
from pgctl.primitives.units import show_bytes, show_duration, show_moment

INTERRUPTS_WRITES = LEADER_CHANGES - {EventKind.RECORDED, EventKind.BOOTSTRAP, EventKind.LEAD}
"""The changes of leader that come with write downtime."""
UNKNOWN = "unknown"
MAX_CLOCK_DRIFT_S = 2.0
"""Seconds by which two hosts' clocks may differ before their times are not compared any more."""
_CRASH_NOTICED_WITHIN_S = 15.0
"""An agent reads a crash in its server's log within so many seconds, and a failover may be quicker."""
_SAME_PRIMARY_WITHIN_S = 60.0
"""A primary that is stopped longer after a failover may be one that somebody has started since, as after a boot."""
_WITHOUT_EFFECT_ON_SERVER = (
    ENDED_REQUESTS | INCIDENTS | {EventKind.UNFULFILLED, EventKind.GONE, EventKind.JOINED, EventKind.AGENT, EventKind.LEAD}
)
_STANDBY_RECOVERY_RULES = frozenset({"restored.30", "restored.55"})
"""These rules recover a standby, which stays at its recovery target until a promotion begins another timeline."""

_STOP_REASONS_BY_RULE_GROUP = {
    "follow.10 restored.10 resting.20": "it accepted writes while another member was the leader",
    "upgrade.10": "the cluster continued with another major version",
    "alien.05": "it accepted writes with the data of another cluster",
    "lead.05": "the other cluster of the pair was promoted",
    "job.52": "a switchover to the other cluster of the pair was requested",
    "lead.07 race.13": "its agent could not acquire the leader lock",
    "lead.20": "its agent could not renew the leader lock in the DCS in time",
    "cut.20": "its agent could not reach the DCS to renew the leader lock",
    AT_AGENT_EXIT: "its agent was shutting down",
    "lead.15": "the required watchdog could not be used ({why})",
    "lead.25 lead.27 follow.16 standby_lead.27": "it no longer served clients ({why})",
    "lead.29 job.35 paused.25": "a failover was requested, and it did not come up or answer",
    "lead.28 job.24": "it had crashed, and a failover was quicker than its recovery",
    "lead.30": "it did not answer, or did not start in time",
    "follow.15 standby_lead.30": "it did not answer",
    "lame.03": "its data might have been stale",
    "race.15": "another member had been promoted meanwhile",
    "race.16": "the last leader may still have been a primary",
    "race.17 standby_lead.20": "the cluster became a standby cluster",
    "lead.70 paused.60 cut.11": "another member was asked to take over",
    "lead.55": "the cluster was moving {why}",
    **dict.fromkeys(("upgrade.05", "upgrade.07"), "it had to restart, to follow a primary of another major version"),
}
"""Why these rules stop a server, in words that follow "because". `{why}` stands for the event's field `why`."""
STOP_REASONS = {rule: reason for rules, reason in _STOP_REASONS_BY_RULE_GROUP.items() for rule in rules.split()}


def time_of(event: Event) -> datetime:
    """Returns the time of the event. An unreadable time is the earliest."""
    time, _ = timestamp(event.at)
    return time or datetime.min.replace(tzinfo=UTC)


def previous_event(event_history: EventHistory, member: str, event: Event) -> Event | None:
    """Returns the member's last event before this one, except for those that did nothing to its server."""
    of_member = (other for other in event_history.events if other.member == member)
    relevant = (other for other in of_member if other.what not in _WITHOUT_EFFECT_ON_SERVER)
    return max((other for other in relevant if time_of(other) < time_of(event)), key=time_of, default=None)


def follows_stop(event_history: EventHistory, event: Event) -> bool:
    """Returns whether the last thing that happened to the member's server before this event was a stop."""
    previous = previous_event(event_history, event.member, event)
    return previous is not None and previous.what in STOPS and not previous.failed


def requested_stop(own_events: Sequence[Event]) -> Event | None:
    """Returns the stop that somebody has asked for, if that is the last of a member's events that concern its server."""
    last = next((event for event in reversed(own_events) if event.what not in _WITHOUT_EFFECT_ON_SERVER), None)
    is_requested_stop = last is not None and last.what in STOPS and last.by and not last.rule and not last.failed
    return last if is_requested_stop else None


def stop_reason(stop: Event) -> str | None:
    """Returns why an agent stopped its server, or None if the event names no rule that this release knows."""
    reason = STOP_REASONS.get(stop.rule)
    return reason.format(why=stop.why) if reason else None


def lost_host_cause(member: str) -> str:
    """Returns the cause of a failover whose former leader became unreachable without closing its connections."""
    return f"{member} stopped reporting (its host was probably lost)"


def _stop_of_former_leader(event_history: EventHistory, failover: Event) -> Event | None:
    """Returns the stop that ended the former leader's time as the primary, if that member has reported one.

    This is its first stop since it last began to accept writes. A stop after the failover is no cause, unless the lease had
    run out (`AFTER_LEASE`): the fence then stops the server, and the agent reports that only later. Nor is a stop the cause
    if it came before the write downtime began, because clients still committed after it.
    """
    promoted_at = time_of(failover)
    max_downtime_s = failover.refused.max_s if failover.refused else None
    of_former_leader = (event for event in event_history.events if event.member == failover.source and not event.failed)
    stop = None
    for event in sorted(of_former_leader, key=time_of):
        before_promotion_s = (promoted_at - time_of(event)).total_seconds()
        is_after_failover = before_promotion_s < 0
        # A write downtime (`refused`) is recorded by the event that ends it.
        resumes_writes = event.what in LEADER_CHANGES or event.refused is not None
        if resumes_writes and is_after_failover:
            break  # the member is the primary again, so later stops belong to that time
        may_be_cause = event.what in STOPS and (not is_after_failover or event.rule == AFTER_LEASE)
        if resumes_writes:
            stop = None  # an earlier stop did not end its time as the primary
        elif stop is None and may_be_cause:
            precedes_downtime = max_downtime_s is not None and before_promotion_s > max_downtime_s + MAX_CLOCK_DRIFT_S
            stop = None if precedes_downtime else event
    return stop


def _cause_reported_by_former_leader(event_history: EventHistory, failover: Event) -> str | None:
    """Returns why the former leader's server stopped, according to that member's own events."""
    former_leader = failover.source
    stop = _stop_of_former_leader(event_history, failover)
    if stop is None:
        return None
    if stop.rule == AFTER_LEASE:
        return f"{former_leader}'s agent did not renew its lease in the DCS in time"
    reason = stop_reason(stop) or stop.why
    if stop.noticed and not reason and _has_seen_state_of_server(failover):  # such as a failed start, which says more
        return None
    return f"the server on {former_leader} was stopped" + (f" because {reason}" if reason else "")


def _has_seen_state_of_server(failover: Event) -> bool:
    return failover.cause.startswith(f"{failover.source}'s server ")


def _first_report_on_return(event_history: EventHistory, failover: Event) -> Event | None:
    later = (event for event in event_history.events if event.member == failover.source and event.at > failover.at)
    return next((event for event in later if event.what not in _WITHOUT_EFFECT_ON_SERVER or event.rule == AFTER_BOOT), None)


def _cause_found_on_return(event_history: EventHistory, failover: Event) -> str | None:
    """Returns what became of a former leader that fell silent, according to its first report after the failover."""
    report = _first_report_on_return(event_history, failover)
    if report is None:
        return None
    if report.rule == AFTER_BOOT:
        return f"it went down without a shutdown ({report.why})"
    is_soon = (time_of(report) - time_of(failover)).total_seconds() <= _SAME_PRIMARY_WITHIN_S
    if report.what == EventKind.DEMOTION and is_soon and not (report.noticed or report.failed):
        return f"its server was stopped only at {show_moment(time_of(report))}"
    was_shut_down = report.what == EventKind.START and report.shutdown_checkpoint is not None
    return "its server was shut down cleanly" if was_shut_down else None


def account(event_history: EventHistory, failover: Event) -> list[Event]:
    """Returns the former leader's events from which the cause of that failover is told."""
    searches = (_stop_of_former_leader, _first_report_on_return, _crash_around_downtime)
    return [event for search in searches if (event := search(event_history, failover))]


def logged_crashes(events: Sequence[Event]) -> list[Event]:
    """Returns the events that quote a server's log about a crash, the oldest first."""
    return sorted({event for event in events if event.what == EventKind.CRASH and not event.noticed}, key=time_of)


def follows_crash(events: Sequence[Event], stop: Event) -> bool:
    """Returns whether the server logged a crash so shortly before this stop that it may not have served in between."""
    crashes = (crash for crash in logged_crashes(events) if crash.member == stop.member)
    return any(0 <= (time_of(stop) - time_of(crash)).total_seconds() <= _CRASH_NOTICED_WITHIN_S for crash in crashes)


def _longest_known_downtime_s(failover: Event) -> float:
    """Returns the upper bound of the write downtime, or its lower bound if only that is known."""
    if failover.refused is None:
        return 0.0
    return failover.refused.max_s or failover.refused.min_s


def _crash_around_downtime(event_history: EventHistory, failover: Event) -> Event | None:
    """Returns the first crash that the former leader logged around the write downtime."""
    downtime_s = _longest_known_downtime_s(failover)
    for crash in logged_crashes(event_history.events):
        before_promotion_s = (time_of(failover) - time_of(crash)).total_seconds()
        is_close = -_CRASH_NOTICED_WITHIN_S <= before_promotion_s <= downtime_s + _CRASH_NOTICED_WITHIN_S
        if crash.member == failover.source and is_close:
            return crash
    return None


def cause(event_history: EventHistory, event: Event) -> str:
    """Returns who requested the change, or else what led to a failover. The text is empty if neither is known.

    The field `why` of a promotion is about the election, and so is no cause.
    """
    if event.restored_to:
        requester = f", requested by {event.by}" if event.by else ""
        return f"point-in-time recovery to {event.restored_to}{requester}"
    if event.by == BY_AGENT_EXIT:
        return "the leader's agent was shutting down"
    if event.by:
        return f"requested by {event.by}"
    if event.request:
        return "on request"
    if event.after_shutdown:
        return "started again after a clean shutdown"
    if event.what != EventKind.FAILOVER or event.noticed:
        return event.why if event.what == EventKind.UPGRADE else ""
    crash = _crash_around_downtime(event_history, event)
    return _cause_of_failover(event_history, event) + (f" ({crash.member} logged: {crash.why})" if crash else "")


def _cause_of_failover(event_history: EventHistory, failover: Event) -> str:
    """Returns what the new leader saw, and what the former one has reported.

    Each knows only its own side: a member that has lost its network says that it could not reach the DCS.
    """
    guess = lost_host_cause(failover.source)
    # An earlier release stored the guess as a fact.
    seen = guess if failover.cause == f"{failover.source}'s host was lost" else failover.cause
    reported = _cause_reported_by_former_leader(event_history, failover)
    if not reported and seen == guess:
        reported = _cause_found_on_return(event_history, failover)
    # The state of its server is what the former leader has published itself, so its report only says that more exactly.
    is_independent = seen and not _has_seen_state_of_server(failover)
    if reported and is_independent:
        return f"{seen}; by its own account, {reported}"
    return reported or seen or f"{failover.source or 'the former leader'} lost the leader lock"


def show_downtime(downtime: WriteDowntime | None) -> str:
    """Returns the write downtime in short: `0.4s`, `18s to 19s` or `15s or more`."""
    if downtime is None or not downtime.is_known:
        return UNKNOWN
    shortest = show_duration(downtime.min_s, compact=True)
    if downtime.max_s is None:
        return f"{shortest} or more"
    longest = show_duration(downtime.max_s, compact=True)
    return shortest if shortest == longest else f"{shortest} to {longest}"


def show_loss(event: Event) -> str:
    """Returns what was lost, in short.

    A session may commit without waiting for a standby. So WAL that a synchronous failover left behind is named, and counts
    as uncommitted only once it is known to have no commit. Until the commits are counted, `lost.commits` is None and
    `lost.size` is only a lower bound.
    """
    lost = event.lost
    if lost is None:
        if event.what == EventKind.SWITCHOVER or event.standby_cluster or event.after_shutdown:
            return "nothing"
        return "nothing (all acknowledged commits kept)" if event.synchronous else UNKNOWN
    if not lost.size:
        return UNKNOWN if lost.commits is None else "nothing"
    if lost.commits == 0:
        return f"only uncommitted work ({show_bytes(lost.size)} of WAL)"
    return f"{lost}; all synchronous commits kept" if event.synchronous else str(lost)


def recovery_timelines(event_history: EventHistory, changes: Sequence[Event], timelines: Sequence[int]) -> set[int]:
    """Returns those of the cluster's `timelines` that a standby has begun by a point-in-time recovery.

    The recovery's own event shows that, and so does `restored_to` in the change of leader that has begun the next timeline.
    Either may be missing, as after a crash of the agent.
    """
    recoveries = (event for event in event_history.events if event.what == EventKind.RECOVER and not event.failed)
    begun = {event.timeline for event in recoveries if event.rule in _STANDBY_RECOVERY_RULES}
    promoted = {event.timeline for event in changes if event.restored_to}
    return {timeline for timeline, following in pairwise(timelines) if timeline in begun or following in promoted}
