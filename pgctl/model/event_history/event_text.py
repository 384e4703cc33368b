"""The events of the event history as sentences for people. The terminal, the status page and the alerts show them. Pure.

The sentences are chosen when an event is shown, by its kind and the id of its rule. So the events that an earlier release
stored read like new ones. The stored field `why` often only repeats the rule's description, so it is shown only where a
template asks for it.
"""

from collections.abc import Mapping
from string import Formatter
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model.event_history import events, leader_change
from pgctl.model.event_history.events import Event, EventHistory, EventKind, WriteDowntime
from pgctl.model.values import json_values
from pgctl.primitives.errors import Failure
from pgctl.primitives.units import show_bytes, show_duration, show_moment


class Wording(NamedTuple):
    """The templates of the sentences for one kind of event. They have placeholders in braces: see `_placeholder_values`.

    The first sentence whose placeholders all have a value is shown: that of the event's rule, or else one of `done`.
    """

    done: tuple[str, ...]
    """The sentences for an event that has succeeded, the most detailed first."""
    failed: str = ""
    """What did not work. The error follows it."""
    by_rule: Mapping[str, str] = MappingProxyType({})
    """The ids of rules, separated by blanks → a sentence that also says why they act."""
    noticed: str = ""
    """The sentence for an event of which only the result was seen."""


def _wording_of_stop(server: str) -> Wording:
    stopped = f"{server} on {{member}} was stopped"
    sentences = (f"{stopped} because {{stop_reason}}.", f"{stopped}. Reason: {{why}}.", f"{stopped}.")
    noticed = "{member} noticed that its server had been shut down."
    return Wording(sentences, failed=f"{server} on {{member}} could not be stopped", noticed=noticed)


_FOUND_FENCED = (
    "{member} noticed that its server was down. Its lease was not renewed in time, so the fence had probably stopped it."
)
_FOUND_PROMOTED = "{target} noticed that it had become the primary{timeline}. It is not known when and why."
_RULES_THAT_RECLAIM_LOCK = "lead.10 lame.15 standby_lead.10 paused.20 backup.20 upgrade.30"

WORDINGS: Mapping[EventKind, Wording] = {
    EventKind.BOOTSTRAP: Wording(("{member} created the cluster.",), failed="{member} could not create the cluster"),
    EventKind.RECORDED: Wording(("The event history begins here. The leader is {target}{timeline}.",)),
    EventKind.SWITCHOVER: Wording(
        ("The primary moved from {source} to {target}{timeline}.", "The primary moved to {target}{timeline}."),
        failed="{target} could not be promoted in a switchover",
    ),
    EventKind.FAILOVER: Wording(
        (
            "{target} was promoted{timeline} with the data of {restored_to}, which completed a point-in-time recovery.",
            "{cause}, so {target} was promoted to primary{timeline}.",
            "{target} was promoted to primary in place of {source}{timeline}.",
            "{target} was promoted to primary{timeline}.",
        ),
        failed="{target} could not be promoted in a failover",
        noticed=_FOUND_PROMOTED,
    ),
    EventKind.PROMOTION: Wording(
        (
            "{target} became the primary again after {shutdown}{timeline}.",
            "{target} was promoted to primary{timeline}.",
        ),
        failed="{target} could not be promoted",
        by_rule={
            "race.35": "The upgraded primary was lost, so {target} was promoted with the former major version{timeline}."
        },
        noticed=_FOUND_PROMOTED,
    ),
    EventKind.LEAD: Wording(
        ("{target} became the leader in place of {source}{timeline}.", "{target} became the leader{timeline}."),
        by_rule={
            _RULES_THAT_RECLAIM_LOCK: "{target} stayed the leader, and took its leader lock again with a new lease.",
            "backup.10": "{target} became the leader, in order to recover the backup that was restored there.",
        },
    ),
    EventKind.DEMOTION: _wording_of_stop("The primary")._replace(by_rule={events.AFTER_LEASE: _FOUND_FENCED}),
    EventKind.UNFULFILLED: Wording(
        (
            "The request to make {target} the leader was not carried out, because {why}.",
            "The request for another leader was not carried out, because {why}.",
            "The request for another leader was not carried out.",
        ),
        by_rule={"lame.90 paused.15": "The switchover was cancelled so that no data would be lost. Reason: {why}."},
    ),
    EventKind.CANCELLED: Wording(("{request} was cancelled by {ended_by}.", "{request} was cancelled.")),
    EventKind.REPLACED: Wording(
        ("{request} was replaced by a request from {ended_by}.", "{request} was replaced by a later one.")
    ),
    EventKind.DROPPED: Wording(("{request} was dropped, because {why}.", "{request} was dropped.")),
    EventKind.TIMELINE: Wording(
        ("{member} changed to a new timeline{timeline_number}, {why}.", "{member} changed to a new timeline.")
    ),
    EventKind.START: Wording(
        ("The server on {member} was started.",),
        failed="The server on {member} could not be started",
        by_rule={
            "lame.90 lame.60": "The server on {member} {outage} and was restarted.",
            "cut.16": "The server on {member} {outage} and was restarted, in failsafe mode.",
            "down.70 lame.50": "The server on {member} {crashed} and was restarted as a standby.",
            "down.70 lame.50 resting.85": "The server on {member} was started as a standby.",
            "down.55": "The server on {member} was started to find out whether its data has diverged from the leader's.",
            "down.67": "The server on {member} was started as a standby, with the backup that was restored there.",
            "cut.45": "The server on {member} was started as the primary again, without the DCS, as all members were back.",
            "cut.50": "The server on {member} was started read-only, because its agent could not reach the DCS.",
            "restored.70": "The server on {member} was started read-only, with the data of its recovery target.",
        },
    ),
    EventKind.STOP: _wording_of_stop("The server"),
    EventKind.CRASH: Wording(
        ("The server on {member} crashed. It logged: {why}.", "The server on {member} crashed."),
        by_rule={events.AFTER_BOOT: "{member} noticed that its primary had not been shut down cleanly before {why}."},
    ),
    EventKind.SLOT: Wording(
        (
            "{member} dropped replication slots that neither `slots` nor `ignore_slots` names: {why}.",
            "{member} dropped a replication slot.",
        )
    ),
    EventKind.RESTART: Wording(
        ("The server on {member} was {restarted}.",),
        failed="The server on {member} could not be restarted",
        by_rule={
            "cut.45": "The server on {member} was started as the primary again, without the DCS, as all members were back.",
            "cut.59 follow.70 standby_lead.80": "The server on {member} was restarted, because it could not replay more WAL "
            "without a setting that was raised on the primary.",
        },
    ),
    EventKind.CLONE: Wording(
        ("{member} was cloned from {source}.", "{member} was cloned."), failed="{member} could not be cloned"
    ),
    EventKind.REWIND: Wording(
        ("The data of {member} had diverged from that of {source}, and was rewound.", "The data of {member} was rewound."),
        failed="The data of {member} could not be rewound",
    ),
    EventKind.REINITIALIZE: Wording(
        ("The data of {member} was replaced by a clone of {source}.", "The data of {member} was replaced by a new clone."),
        failed="{member} could not be reinitialized",
        by_rule={
            "down.60 follow.50 standby_lead.45": "The data of {member} could not be used any more, and was replaced by a "
            "new clone. Reason: {why}.",
            "upgrade.70": "The data of {member} was replaced by a clone with the cluster's new major version.",
        },
    ),
    EventKind.RECOVER: Wording(
        ("The data of {member} was recovered from the archive.",),
        failed="The data of {member} could not be recovered",
        by_rule={"backup.40 lead.82 restored.30": "The data of {member} was restored from a backup and recovered {why}."},
    ),
    EventKind.UPGRADE: Wording(
        ("The cluster moved {why}, with {target} as the primary.", "The cluster moved to another major version."),
        failed="The server on {member} could not be upgraded",
    ),
    EventKind.PAUSE: Wording(("Maintenance mode was turned on, so there is no automatic failover.",)),
    EventKind.RESUME: Wording(("Maintenance mode was turned off.",)),
    EventKind.DRAIN: Wording(("The drain of {target} began, which takes it out of service.", "A drain began.")),
    EventKind.UNDRAIN: Wording(("The drain of {target} was ended.", "A drain was ended.")),
    EventKind.SETTINGS: Wording(("The cluster's settings were changed: {why}.", "The cluster's settings were changed.")),
    EventKind.AGENT: Wording(("The agent of {member} runs again.",), failed="The agent of {member} could not start"),
    EventKind.JOINED: Wording(("{member} joined the cluster.",)),
    EventKind.GONE: Wording(("{member} left the cluster, or its agent stopped reporting.",)),
}
"""Every kind of event, by the value of its field `what`."""

_WORDING_OF_UNKNOWN_KIND = Wording(
    ("{member} reported this event. Reason: {why}.", "{member} reported this event."), failed="{member} reported a failure"
)
"""A later release of pgctl may have stored a kind of event that this one does not know."""


def describe(event_history: EventHistory, event: Event) -> str:
    """Returns what happened and why, what it cost, and who requested it."""
    sentences = (
        _what_happened(event_history, event),
        _repetition_sentence(event),
        _downtime_sentence(event),
        _loss_sentence(event),
        *side_effects(event),
        _requester_sentence(event),
    )
    return " ".join(filter(None, sentences))


def of_failover(event_history: EventHistory, event: Event) -> str:
    """Returns how the alert of a failover begins."""
    from_source = f" from {event.source}" if event.source else ""
    new_leader = event.target or event.member
    return f"failover{from_source} to {new_leader} at {show_time(event)}. {describe(event_history, event)}"


def document(event_history: EventHistory, event: Event) -> dict[str, object]:
    """Returns the event for programs and for the status page: its stored fields, and its sentences as `text`."""
    return events.to_mapping(event) | {"text": describe(event_history, event)}


def show_time(event: Event) -> str:
    """Returns the time of the event in UTC, or as it is stored if it cannot be read."""
    time = leader_change.time_of(event)
    is_readable = time.year > 1  # `time_of` gives the year 1 otherwise
    return show_moment(time) if is_readable else event.at


def side_effects(event: Event) -> list[str]:
    """Returns what an agent did to clients, so that a stop or a promotion would be quick."""
    sentences = []
    if event.poolers:
        sentences.append(f"Before the stop, the poolers were asked to hold their clients ({event.poolers}).")
    if event.disconnected:
        sentences.append(f"To avoid a delay, {event.member} disconnected {event.disconnected}.")
    return sentences


def _what_happened(event_history: EventHistory, event: Event) -> str:
    """Returns the event's main sentence: its failure, or else the first template whose placeholders all have a value."""
    wording = WORDINGS.get(event.what, _WORDING_OF_UNKNOWN_KIND)
    if event.what == EventKind.DEMOTION and leader_change.follows_crash(event_history.events, event):
        wording = WORDINGS[EventKind.STOP]._replace(by_rule=wording.by_rule)  # it may have been recovering
    values = _placeholder_values(event_history, event)
    if event.failed:
        error, _, hint = Failure.parse(event.failed)
        attempt = (wording.failed or _WORDING_OF_UNKNOWN_KIND.failed).format_map(values)
        return f"{attempt}: {error.removesuffix('.')}. {hint}".rstrip()
    rule_sentences = (sentence for rules, sentence in wording.by_rule.items() if event.rule in rules.split())
    general_sentences = (wording.noticed,) if event.noticed and wording.noticed else wording.done
    usable = (sentence for sentence in (*rule_sentences, *general_sentences) if _can_fill(sentence, values))
    return next(usable).format_map(values)


def _placeholder_values(event_history: EventHistory, event: Event) -> Mapping[str, str | None]:
    """Returns the value of each placeholder. None means unknown, and rules out the sentences that have the placeholder."""
    target = event.target or event.member or "a member"
    was_stopped = _follows_stop_by_agent(event_history, event)
    requested_target = event.target or None
    ended_by = "the leader's agent as it shut down" if event.ended_by == events.BY_AGENT_EXIT else event.ended_by
    return {
        "member": event.member or target,
        "source": event.source if event.source not in ("", target) else None,
        "target": requested_target if event.what == EventKind.UNFULFILLED else target,
        "timeline": f" (timeline {event.timeline})" if event.timeline else "",
        "timeline_number": f" ({event.timeline})" if event.timeline else "",
        "why": event.why.removesuffix(".") or None,
        "restored_to": event.restored_to or None,
        "shutdown": "a clean shutdown" if event.after_shutdown else None,
        "request": _ended_request(event),
        "ended_by": ended_by or None,
        "stop_reason": leader_change.stop_reason(event),
        "cause": _failover_cause(event_history, event),
        "outage": "crashed" if event.crashed and not was_stopped else "was down",
        "crashed": "crashed" if event.crashed and not was_stopped else None,
        "restarted": "started again" if was_stopped else "restarted",
    }


def _follows_stop_by_agent(event_history: EventHistory, event: Event) -> bool:
    """Returns whether the member's agent had stopped the server itself, before this restart or this start after an outage.

    The server has then not crashed, and a restart has only started it.
    """
    if not event.crashed and event.what != EventKind.RESTART:
        return False
    return leader_change.follows_stop(event_history, event)


def _ended_request(event: Event) -> str:
    """Returns the request that was not carried out, as the beginning of a sentence."""
    if not event.request:  # earlier releases did not store the field
        return "A request"
    due, _ = json_values.timestamp(event.scheduled_at)
    when = f" at {show_moment(due)}" if due else ""
    if event.request in events.LEADER_CHANGES:
        to_target = f" to {event.target}" if event.target else ""
        return f"The request for a {event.request}{to_target}{when}"
    return f"The request to {event.request} {event.member}{when}"


def _failover_cause(event_history: EventHistory, event: Event) -> str | None:
    """Returns what led to an automatic failover, as the beginning of a sentence."""
    if event.what != EventKind.FAILOVER or event.by or event.request:
        return None
    cause = leader_change.cause(event_history, event)
    begins_with_name = bool(event.source) and cause.startswith(event.source)
    return cause if begins_with_name else cause[:1].upper() + cause[1:]  # a member's name keeps its case


def _can_fill(sentence: str, values: Mapping[str, str | None]) -> bool:
    placeholders = (name for _, name, _, _ in Formatter().parse(sentence) if name)
    return all(values[name] is not None for name in placeholders)


def _repetition_sentence(event: Event) -> str | None:
    if event.times < 2 or not event.since:
        return None
    return f"This happened {event.times} times since {show_time(event._replace(at=event.since))}."


def _requester_sentence(event: Event) -> str | None:
    if event.by and event.what in events.ENDED_REQUESTS:
        return f"It had been made by {event.by}."
    if event.by == events.BY_AGENT_EXIT:
        return "The leader's agent requested this because it was shutting down."
    if event.by:
        return f"Requested by {event.by}."
    changes_settings = event.what in (EventKind.SETTINGS, EventKind.PAUSE, EventKind.RESUME)
    is_requested_leader_change = bool(event.request) and event.what in events.LEADER_CHANGES
    must_have_been_requested = changes_settings or is_requested_leader_change
    return "It is not known who requested this." if must_have_been_requested else None


def _downtime_sentence(event: Event) -> str | None:
    """Returns how long writes paused. An unknown downtime is mentioned only for a change of primary."""
    if event.refused is not None and event.refused.is_known:
        return f"Writes paused for {_show_downtime(event.refused)}."
    interrupts = event.what in leader_change.INTERRUPTS_WRITES and not event.failed
    return "It is not known how long writes paused." if interrupts else None


def _show_downtime(downtime: WriteDowntime) -> str:
    shortest = show_duration(downtime.min_s)
    if downtime.max_s is None:
        return f"at least {shortest}"
    longest = show_duration(downtime.max_s)
    return f"about {shortest}" if shortest == longest else f"{shortest} to {longest}"


def _loss_sentence(event: Event) -> str | None:
    """Returns what was lost. A failover always says so, and any other event only if WAL was given up.

    `event.lost` is None if nothing was measured. Otherwise it has the `size` of the WAL that was given up, and the number of
    `commits` in it. Until those are counted, `commits` is None and `size` is only a lower bound, so 0 proves nothing.
    """
    lost = event.lost
    if lost is None and event.after_shutdown and not event.failed:
        return "No data was lost."
    if lost is not None and lost.size and event.what not in events.LEADER_CHANGES:
        # This WAL need not hold commits of the cluster. If it did, the event of the failover says so.
        return f"That gave up {lost} that the leader does not have."
    is_ordinary_failover = event.what == EventKind.FAILOVER and not event.failed and not event.restored_to
    if lost is None and not is_ordinary_failover:
        return None
    if lost is None and event.synchronous:
        return "All acknowledged commits were kept."
    if lost is None or (not lost.size and lost.commits is None):
        return "It is not known whether commits were lost."
    if not lost.size:
        return "No data was lost."
    if lost.commits == 0:
        return f"Only uncommitted work was lost ({show_bytes(lost.size)} of WAL)."
    if event.synchronous:
        return f"The cluster lost {lost}, but kept all synchronous commits."
    return f"The cluster lost {lost}."
