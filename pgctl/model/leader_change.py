"""The cause of a change of leader, its write downtime and what it lost, as the cells of `pgctl history` show them. Pure."""

from datetime import UTC, datetime

from pgctl.model.events import BY_AGENT_EXIT, ENDED_REQUESTS, LEADER_CHANGES, STOPS, Event, Journal, Refused
from pgctl.model.values.json_values import timestamp
from pgctl.primitives.units import show_bytes, show_duration

INTERRUPTS_WRITES = LEADER_CHANGES - {"recorded", "bootstrap", "lead"}
UNKNOWN = "unknown"
_NO_CAUSE = ENDED_REQUESTS | {"gone", "joined", "agent"}

_STOP_REASONS = {
    "follow.10 restored.10 upgrade.10": "it accepted writes while another member was the leader",
    "alien.05": "it accepted writes with the data of another cluster",
    "lead.05": "the cluster at the other site was promoted",
    "job.52": "a switchover to the cluster at the other site was requested",
    "lead.07 race.13": "its agent could not acquire the leader lock",
    "lead.20 cut.20": "its agent could not renew the leader lock in time",
    "lead.15": "the required watchdog could not be used ({why})",
    "lead.25 lead.27 follow.16": "it no longer served clients ({why})",
    "lead.28 job.24": "it had crashed, and a failover was quicker than its recovery",
    "lead.30": "it did not answer, or did not start in time",
    "follow.15 standby_lead.30": "it did not answer",
    "lame.03": "its data might have been stale",
    "race.15": "another member had been promoted meanwhile",
    "race.17 standby_lead.20": "the cluster became a standby cluster",
    "lead.70 paused.60": "another member was asked to take over",
    "lead.55": "the cluster was moving {why}",
    "upgrade.07": "it needed a new timeline to follow the upgraded primary",
}
"""The ids of the rules that stop a server → why they do, to follow "because". `{why}` is that field of the event."""
STOP_REASONS = {rule: reason for rules, reason in _STOP_REASONS.items() for rule in rules.split()}


def time_of(event: Event) -> datetime:
    """Returns the time of the event. An unreadable time is the earliest."""
    return timestamp(event.at)[0] or datetime.min.replace(tzinfo=UTC)


def previous_event(journal: Journal, member: str, event: Event) -> Event | None:
    """Returns what that member last did before the event."""
    own = (each for each in journal.events if each.member == member and each.what not in _NO_CAUSE)
    return max((each for each in own if time_of(each) < time_of(event)), key=time_of, default=None)


def stop_reason(stop: Event) -> str | None:
    """Returns why an agent stopped its server, or None if the event names no rule that this release knows."""
    reason = STOP_REASONS.get(stop.rule)
    return reason.format(why=stop.why) if reason else None


def cause(journal: Journal, event: Event) -> str:
    """Returns who requested the change, or else what led to a failover. The text is empty if neither is known.

    The former leader's own report counts first, because it knows best why it stopped. The field `why` of a promotion is
    about the election, and so is no cause.
    """
    if event.restored_to:
        return f"point-in-time recovery to {event.restored_to}{f', requested by {event.by}' if event.by else ''}"
    if event.by == BY_AGENT_EXIT:
        return "the leader's agent was shutting down"
    if event.by:
        return f"requested by {event.by}"
    if event.what != "failover":
        return event.why if event.what == "upgrade" else ""
    last = previous_event(journal, event.source, event)
    if last is not None and last.what in STOPS:
        reason = stop_reason(last) or last.why
        return f"the server on {event.source} was stopped" + (f" because {reason}" if reason else "")
    return event.cause or f"{event.source or 'the leader'} was lost"


def downtime(refused: Refused | None) -> str:
    """Returns the write downtime in short: `0.4s`, `18s to 19s` or `15s or more`."""
    if refused is None:
        return UNKNOWN
    if refused.most is None:
        return f"{show_duration(refused.least, compact=True)} or more"
    least = show_duration(refused.least, compact=True)
    most = show_duration(refused.most, compact=True)
    return least if least == most else f"{least} to {most}"


def loss(event: Event) -> str:
    """Returns what was lost, in short.

    A session may commit without waiting for a standby. So WAL that a synchronous failover left behind is named, and counts
    as uncommitted only once it is known to have no commit.
    """
    lost = event.lost
    if lost is None:
        if event.what == "switchover":
            return "nothing"
        return "nothing (all acknowledged commits kept)" if event.synchronous else UNKNOWN
    if not lost.size:
        return UNKNOWN if lost.commits is None else "nothing"
    if lost.commits == 0:
        return f"only uncommitted work ({show_bytes(lost.size)} of WAL)"
    return f"{lost}; all synchronous commits kept" if event.synchronous else str(lost)
