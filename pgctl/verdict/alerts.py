"""This module decides when an alert is due, which member sends it, and what it says. It does no I/O.

Alerts must also work without a leader and without the DCS, so they depend on neither. Every member polls the others and
judges the cluster. Each publishes a record of what has been reported, and adopts a later record from any other member. The
sender is chosen from the members that answer, by what they publish, so all of them choose the same one.

While the sender finds nothing wrong, the others poll only the sender, so that an idle member's work does not grow with the
cluster. They judge for themselves again from the first poll at which the sender reports anything else, or does not answer.

An alert is sent at least once. A partition can repeat it, and so can the loss of a sender just after it has sent.

The verdict's *level* is `healthy`, `degraded`, `down` or `unknown`. A *trouble* is a finding that needs a person, or the
level `down` or `unknown`. A member is *calm* if it finds the cluster healthy, has nothing to report, and could send an
alert. `step` is the entry point.
"""

from collections.abc import Iterable, Mapping
from enum import Enum, auto
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model.event_history import event_text
from pgctl.model.event_history.events import STOPS, Event, EventKind
from pgctl.model.members.member import State
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.values import json_values
from pgctl.primitives.escapes import escape_lines
from pgctl.primitives.units import Backoff, is_in_future
from pgctl.verdict import judge
from pgctl.verdict.finding import Severity
from pgctl.verdict.judge import Level, Verdict
from pgctl.verdict.reading import Reading

TROUBLE_DELAY_S = 20.0
"""A trouble is reported once it has lasted this many seconds. A switchover or a restart is over sooner."""
FLAPPING_DELAY_S = 60.0
"""Shorter troubles are reported once they have followed one another for this many seconds. A rolling restart ends sooner."""
RECOVERY_DELAY_S = 60.0
"""A recovery is reported once it has lasted this many seconds."""
RELAPSE_WINDOW_S = 900.0
"""If a trouble returns within this many seconds of a recovery, the next recovery must last as long. This stops flapping."""
_LEVEL_DELAY_S = TROUBLE_DELAY_S / 4
"""An alert that is due is held back until the level `down` or `unknown` has lasted this many seconds."""
_BACKOFF = Backoff(5.0, 300.0)
"""The pause after a failed delivery grows from the first number of seconds to the second."""
_MAX_FINDINGS = 5
"""An alert lists at most this many findings."""
_NEW_CLUSTER_S = 120.0
"""A cluster counts as new for this many seconds: nothing can have been reported before its agents started."""


class Record(NamedTuple):
    """A record says what has been reported so far, by any member."""

    serial: int = 0
    """This counts the changes of the record, so that members can tell which record is the latest."""
    level: Level = Level.HEALTHY
    findings: frozenset[str] = frozenset()
    """These are the keys of the reported findings, as `_finding_keys` makes them."""
    failover: str | None = None
    """This is the time of the last known failover. It is "" without one, and None until the event history has been read."""


class Alerting(NamedTuple):
    """One member keeps this state from poll to poll. The times are those of its monotonic clock."""

    record: Record = Record()
    reads_dcs: bool = True
    """This member could read the DCS at its last poll."""
    failure: str = ""
    """If this member's last delivery failed, this says why."""
    retry_at: float = 0.0
    """After a failed delivery, this member sends nothing before this time."""
    failures: int = 0
    """So many deliveries have failed in a row. Each puts `retry_at` further off."""
    worse_since: float | None = None
    """Since then the cluster has been worse than the record says."""
    better_since: float | None = None
    """Since then the cluster has been better than the record says."""
    recovered_at: float | None = None
    """The record last changed to `healthy`, or lost a finding, at this time. It serves to recognize a relapse."""
    recovery_delay_s: float = RECOVERY_DELAY_S
    """The next recovery is reported once it has lasted this many seconds."""
    restarted: bool = False
    """Alerts were configured already when this agent started. So its former process may have had a record, which is lost."""
    troubles: Mapping[str, float] = MappingProxyType({})
    """This maps each present trouble to the time at which it began."""
    is_sender: bool = False
    """It was this member's turn to send at its last poll."""
    first_member: str = ""
    """The name of the member that was the first in line to send (`_first_in_line`), when all were last polled."""


class Alert(NamedTuple):
    """An alert is one message to the receiver. Its `kind` is `failover`, `test` or a level."""

    kind: str
    cluster: str
    text: str
    record: Record = Record()
    """This record counts as reported once the alert has been delivered."""


class _Trend(Enum):
    """A trend compares the cluster's present state with what was last reported."""

    UNCHANGED = auto()
    WORSE = auto()  # the level is worse, or a degraded cluster has a new finding
    BETTER_LEVEL = auto()
    FEWER_FINDINGS = auto()  # the level is the same


def step(state: Alerting, local_name: str, reading: Reading, now: float) -> tuple[Alerting, Alert | None]:
    """Returns this member's state after one poll, and the alert that it has to send now, if there is one.

    1. The member adopts the latest record that any member has published.
    2. It compares its own verdict with that record, and times how long each difference has lasted.
    3. It works out which member is the sender. Any other member stops here, and so does a sender that waits to retry.
    4. The sender reports a new failover at once, and any other change when that has lasted long enough.
    """
    others = _states_of_others(reading, local_name)
    known_records = [state.record, *(other.record for other in others.values())]
    state = _with_record(state, _latest_record(known_records), now)
    state = _with_initial_failover(state, reading)

    verdict = _verdict_to_report(reading)
    trend = _trend(verdict, state.record)
    state = _with_timers(state, verdict, trend, now)

    was_sender = state.is_sender
    state = state._replace(reads_dcs=reading.cluster is not None)
    members = {**others, local_name: state}
    state = state._replace(is_sender=_is_turn_to_send(local_name, members), first_member=_first_in_line(members))
    if not state.is_sender or now < state.retry_at:
        return state, None

    if (failover := _unreported_failover(reading, state.record)) is not None:
        return state, _failover_alert(failover, verdict, state.record, local_name, reading)
    # A new sender waits for one poll, because the former one may be sending, or may only seem absent.
    if not was_sender or not _has_lasted(state, verdict, trend, now):
        return state, None
    record = _next_record(state.record, verdict)
    if trend is _Trend.FEWER_FINDINGS:
        # That is not worth an alert. It is recorded, so that a finding that has ended is reported when it returns.
        return _with_record(state, record, now), None
    text = _with_restart_notice(_alert_text(verdict, local_name), state.record, reading.scope)
    return state, Alert(verdict.level, reading.scope, text, record)


def trusted_sender(state: Alerting) -> str | None:
    """Returns the sender's name if this member may poll the sender alone, and skip `step` while `confirms_calm` holds.

    It returns None if this member is the sender itself, or if its own state is not calm.
    """
    return state.first_member if state.first_member and not state.is_sender and _is_calm(state) else None


def confirms_calm(state: Alerting, answer: PeerStatus) -> bool:
    """Returns whether the sender's answer says that it can still deliver alerts, and has found nothing new."""
    published = answer.report.alerts or {}
    return json_values.flag(published.get("calm")) and _from_mapping(published).record == state.record


def _is_calm(state: Alerting) -> bool:
    """Returns whether the cluster is healthy, the record says so, and this member could report a change."""
    is_pending = bool(state.troubles) or state.worse_since is not None or state.better_since is not None
    has_read_event_history = state.record.failover is not None
    is_recorded_healthy = state.record.level is Level.HEALTHY and has_read_event_history
    return is_recorded_healthy and not is_pending and state.reads_dcs and not state.failure


def after_delivery(state: Alerting, alert: Alert, now: float) -> Alerting:
    """Returns this member's state after the receiver has accepted the alert."""
    return _with_record(state, alert.record, now)


def after_failed_delivery(state: Alerting, why: str, now: float) -> Alerting:
    """Returns this member's state after a failed delivery. The alert stays due, and another member may become the sender."""
    failures = state.failures + 1
    return state._replace(failure=why, retry_at=now + _BACKOFF.after(failures), failures=failures)


def sample_alert(local_name: str, reading: Reading) -> Alert:
    """Returns the alert that `pgctl notify --test` sends."""
    return Alert(
        "test", reading.scope, f"This is a test of pgctl's alerts.\n{_alert_text(judge.judge(reading), local_name)}"
    )


# --- what the members share -------------------------------------------------------------------------------------------


def to_mapping(state: Alerting) -> dict[str, object]:
    """Returns the part of the state that a member publishes in its detailed status."""
    record = state.record._asdict() | {"findings": sorted(state.record.findings)}
    return {**record, "reads_dcs": state.reads_dcs, "failure": state.failure, "calm": _is_calm(state)}


def _from_mapping(published: Mapping[str, object]) -> Alerting:
    """Reads the state that another member has published."""
    failover = published.get("failover")
    record = Record(
        serial=json_values.integer(published.get("serial")) or 0,
        level=next((level for level in Level if level == published.get("level")), Level.HEALTHY),
        findings=frozenset(json_values.texts(published.get("findings"))),
        failover=failover if isinstance(failover, str) else None,
    )
    return Alerting(
        record,
        reads_dcs=json_values.flag(published.get("reads_dcs")),
        failure=json_values.text(published.get("failure")) or "",
    )


def _states_of_others(reading: Reading, local_name: str) -> dict[str, Alerting]:
    """Returns the state of each other member that has answered. One that sends no alerts, such as Patroni, is left out."""
    states = {}
    for answer in reading.answers:
        published = answer.report.alerts
        if published is not None and answer.name != local_name:
            states[answer.name] = _from_mapping(published)
    return states


def _first_in_line(members: Mapping[str, Alerting]) -> str:
    """Returns the member that should send the alerts.

    A member whose deliveries work goes first, and then one that reads the DCS, because it knows more. The name breaks a tie.
    """

    def rank(name: str) -> tuple[bool, bool, str]:
        return bool(members[name].failure), not members[name].reads_dcs, name

    return min(members, key=rank)


def _is_turn_to_send(local_name: str, members: Mapping[str, Alerting]) -> bool:
    """Returns whether it is this member's turn to send.

    Normally only the first in line sends. If no member can deliver, all keep trying, except a member that cannot read the
    DCS while the first in line can.
    """
    first = _first_in_line(members)
    all_have_failed = bool(members[first].failure)
    knows_as_much = members[local_name].reads_dcs or not members[first].reads_dcs
    return first == local_name or (all_have_failed and knows_as_much)


# --- the record of what has been reported -----------------------------------------------------------------------------


def _latest_record(records: Iterable[Record]) -> Record:
    """Returns the record with the highest serial number.

    Among equals, the one with the earlier failover wins, and then the one with the worse level. The reason is that an agent
    which has just started records the last failover as reported (`_with_initial_failover`). If its record won, the other
    members would never report that failover.
    """

    def rank(record: Record) -> tuple[int, bool, str, int]:
        # The lowest rank wins. A record whose agent has not read the event history yet loses against one whose agent has.
        return -record.serial, record.failover is None, record.failover or "", -record.level.number

    return min(records, key=rank)


def _with_record(state: Alerting, record: Record, now: float) -> Alerting:
    """Returns the state after this member or another has reported `record`.

    A record with a new serial number gives a fresh `Alerting`: the timers and the count of failed deliveries start again.
    """
    previous = state.record
    if record.serial == previous.serial:
        return state._replace(record=record)
    if record.level is Level.HEALTHY:
        return Alerting(record, state.reads_dcs, recovered_at=now)
    has_only_fewer_findings = record.level is previous.level and record.findings < previous.findings
    if has_only_fewer_findings:  # no alert was sent for that, so a failure to deliver may persist
        return Alerting(record, state.reads_dcs, failure=state.failure, recovered_at=now)
    # The new record reports a trouble. If that comes soon after a recovery, the next recovery has to last longer.
    is_relapse = state.recovered_at is not None and now - state.recovered_at < RELAPSE_WINDOW_S
    return Alerting(record, state.reads_dcs, recovery_delay_s=RELAPSE_WINDOW_S if is_relapse else state.recovery_delay_s)


def _with_initial_failover(state: Alerting, reading: Reading) -> Alerting:
    """Completes the record when the event history is first read.

    The last failover in that history is recorded as if it had been reported, so that an old failover causes no alert.
    """
    if state.record.failover is not None or reading.known_cluster is None:
        return state
    failover = _last_failover(reading)
    record = state.record._replace(failover=failover.at if failover else "")
    if state.restarted and not _is_new_cluster(reading):
        # No member remembers what was reported last. Recording `unknown` makes any other level count as a change, so that
        # it is reported even if it is `healthy`.
        record = record._replace(level=Level.UNKNOWN)
    return state._replace(record=record)


def _next_record(reported: Record, verdict: Verdict) -> Record:
    """Returns the record that follows `reported` once the verdict has been reported."""
    return Record(reported.serial + 1, verdict.level, _finding_keys(verdict), reported.failover)


def _is_new_cluster(reading: Reading) -> bool:
    """Returns whether the event history has only recent events."""
    for event in _events(reading):
        happened_at, _ = json_values.timestamp(event.at)
        if happened_at is not None and (reading.now - happened_at).total_seconds() > _NEW_CLUSTER_S:
            return False
    return True


# --- what has changed, and for how long -------------------------------------------------------------------------------


def _verdict_to_report(reading: Reading) -> Verdict:
    """Returns the verdict for an alert. A cluster that was stopped on purpose is reported as degraded, not as down."""
    verdict = judge.judge(reading)
    if verdict.level is not Level.DOWN or not _was_stopped(reading):
        return verdict
    maintenance_findings = (finding for finding in verdict.needs_person if finding.check == "maintenance")
    risks = tuple(finding._replace(remedy=reading.command("start")) for finding in maintenance_findings)
    summary = "No writes: the cluster was shut down in maintenance mode."
    return verdict._replace(level=Level.DEGRADED, summary=summary, problems=(), risks=risks)


def _was_stopped(reading: Reading) -> bool:
    """Returns whether an operator has shut down the last leader's server in maintenance mode, as `pgctl stop` does."""
    cluster = reading.cluster
    if cluster is None or not cluster.settings.pause:
        return False
    leader = cluster.member(membership.last_leader(cluster))
    if leader is None or leader.state == State.RUNNING or not leader.recent_events:
        return False
    last_event = leader.recent_events[-1]
    # The agent has only noticed the stop: none of its own rules has caused it.
    return last_event.what in STOPS and last_event.noticed and not last_event.rule


def _finding_keys(verdict: Verdict) -> frozenset[str]:
    """Returns a key for each finding that needs a person.

    An error has a second key, so that a warning is reported again when it becomes an error.
    """
    keys = set()
    for finding in verdict.needs_person:
        keys.add(f"{finding.check} {finding.member}")
        if finding.severity is Severity.ERROR:
            keys.add(f"{finding.check} {finding.member} error")
    return frozenset(keys)


def _troubles(verdict: Verdict) -> frozenset[str]:
    """Returns a key for each present trouble. The level `degraded` has none, because its findings stand for it."""
    if verdict.level in (Level.HEALTHY, Level.DEGRADED):
        return _finding_keys(verdict)
    return _finding_keys(verdict) | {verdict.level}


def _trend(verdict: Verdict, reported: Record) -> _Trend:
    """Compares the verdict with what was last reported."""
    if verdict.level is not reported.level:
        return _Trend.BETTER_LEVEL if verdict.level.number < reported.level.number else _Trend.WORSE
    findings = _finding_keys(verdict)
    if verdict.level is Level.DEGRADED and findings - reported.findings:
        return _Trend.WORSE
    return _Trend.FEWER_FINDINGS if findings < reported.findings else _Trend.UNCHANGED


def _with_timers(state: Alerting, verdict: Verdict, trend: _Trend, now: float) -> Alerting:
    """Starts a timer for the trend and for each trouble that is new, and drops the timers of what has ended."""
    is_better = trend in (_Trend.BETTER_LEVEL, _Trend.FEWER_FINDINGS)
    return state._replace(
        worse_since=_timer_start(state.worse_since, now) if trend is _Trend.WORSE else None,
        better_since=_timer_start(state.better_since, now) if is_better else None,
        troubles={trouble: state.troubles.get(trouble, now) for trouble in _troubles(verdict)},
    )


def _timer_start(began: float | None, now: float) -> float:
    """Returns when a timer began. One that was not running begins now."""
    return now if began is None else began


def _has_lasted(state: Alerting, verdict: Verdict, trend: _Trend, now: float) -> bool:
    """Returns whether the change since the last report has lasted long enough to count.

    worse                  an unreported trouble has lasted TROUBLE_DELAY_S, or changing troubles FLAPPING_DELAY_S
    healthy again          the improvement has lasted `recovery_delay_s`; the same holds for fewer findings
    better, not healthy    the improvement and a remaining trouble have both lasted TROUBLE_DELAY_S
    """
    if trend is _Trend.UNCHANGED:
        return False
    lasting_troubles = {trouble for trouble, began in state.troubles.items() if now - began >= TROUBLE_DELAY_S}
    if trend is _Trend.WORSE:
        unreported_troubles = lasting_troubles - state.record.findings
        # An alert about a lasting finding must not say `down` only because a restart is under way at this moment.
        level_is_new = verdict.level in state.troubles and now - state.troubles[verdict.level] < _LEVEL_DELAY_S
        if unreported_troubles and not level_is_new:
            return True
        worse_for = now - _timer_start(state.worse_since, now)
        return worse_for >= FLAPPING_DELAY_S
    better_for = now - _timer_start(state.better_since, now)
    if verdict.level is Level.HEALTHY or trend is _Trend.FEWER_FINDINGS:
        return better_for >= state.recovery_delay_s
    # The level is better, but not `healthy`. What remains may be a passing stage of the recovery, so it must last too.
    return bool(lasting_troubles) and better_for >= TROUBLE_DELAY_S


# --- failovers --------------------------------------------------------------------------------------------------------


def _events(reading: Reading) -> tuple[Event, ...]:
    """Returns the event history as it was last read."""
    return reading.known_cluster.event_history.events if reading.known_cluster else ()


def _last_failover(reading: Reading) -> Event | None:
    """Returns the last failover that succeeded. The promotion that ends a point-in-time recovery does not count."""
    failovers = (event for event in _events(reading) if event.what == EventKind.FAILOVER)
    succeeded = [event for event in failovers if not event.failed and not event.restored_to]
    misdated = [event for event in succeeded if _is_misdated(event.at, reading)]
    by_date = sorted((event for event in succeeded if event not in misdated), key=lambda event: event.at)
    # A date in the future would hide all later failovers, so the timeline says where such an event belongs.
    return max((*by_date[-1:], *misdated), key=lambda event: event.timeline or 0, default=None)


def _is_misdated(event_time: str, reading: Reading) -> bool:
    happened_at, _ = json_values.timestamp(event_time)
    return happened_at is not None and is_in_future(happened_at.timestamp(), reading.now.timestamp())


def _unreported_failover(reading: Reading, reported: Record) -> Event | None:
    """Returns the last failover if no member has reported it yet."""
    failover = _last_failover(reading)
    reported_at = reported.failover or ""
    if failover is None or failover.at == reported_at:
        return None
    return failover if failover.at > reported_at or _is_misdated(reported_at, reading) else None


def _failover_alert(failover: Event, verdict: Verdict, reported: Record, local_name: str, reading: Reading) -> Alert:
    """Returns the alert about a failover, which also says how the cluster is now."""
    record = _next_record(reported, verdict)._replace(failover=failover.at)
    if verdict.level is Level.HEALTHY:
        # The recovery stays unreported, so that it gets an alert of its own once it has lasted.
        record = record._replace(level=reported.level, findings=reported.findings)
    description = event_text.of_failover(reading.known_cluster.event_history, failover) if reading.known_cluster else ""
    text = _with_restart_notice(_alert_text(verdict, local_name, description), reported, reading.scope)
    return Alert("failover", reading.scope, text, record)


# --- the text ---------------------------------------------------------------------------------------------------------


def _alert_text(verdict: Verdict, local_name: str, failover_description: str = "") -> str:
    """Returns the text of an alert: what happened, how the cluster is now, and what to do."""
    lines = [f"{verdict.scope}: {failover_description}"] if failover_description else []
    lines += [verdict.headline, f"Failover: {verdict.failover.text}"]
    # The verdict has the labelled lines of `pgctl status`. An alert repeats only some of them.
    alerted_labels = {judge.COMMITS}
    for feature in judge.extensions():
        alerted_labels.update(feature.alerted)
    lines += [f"{label}: {text}" for label, text in verdict.lines if label in alerted_labels]
    for finding in verdict.needs_person[:_MAX_FINDINGS]:
        lines += finding.summary
    lines.append(f"As seen by {local_name}.")
    return escape_lines("\n".join(lines))


def _with_restart_notice(text: str, reported: Record, scope: str) -> str:
    """Puts a line before the text if this is the first alert since all agents have restarted."""
    # `_with_initial_failover` leaves such a record: the level is unknown, although nothing has been reported.
    record_was_lost = reported.level is Level.UNKNOWN and reported.serial == 0
    if not record_was_lost:
        return text
    return f"{scope}: all agents that answer have restarted, as after a power cut.\n{text}"
