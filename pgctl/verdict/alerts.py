"""When an alert is due, which member sends it, and what it says. Pure.

Alerts must also work without a leader and without the DCS, so they depend on neither. Every member polls the others and
judges the cluster. Each publishes what it knows to have been reported, and adopts a later record from any other. The sender
is chosen from the members that answer, by what they publish, so all choose the same one. An alert is sent at least once: a
partition, or the loss of a sender just after it has sent, can repeat it.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model import leader_change
from pgctl.model.events import Event
from pgctl.model.values import json_values
from pgctl.primitives.escapes import escape_lines
from pgctl.verdict import judge
from pgctl.verdict.judge import Level, Verdict
from pgctl.verdict.reading import Reading, Severity, own_fields

WORSE_FOR = 20.0
"""Seconds for which one trouble must last. A switchover or a restart is over sooner."""
RESTLESS_FOR = 60.0
"""Seconds for which shorter troubles must follow one another. A rolling restart is over sooner."""
BETTER_FOR = 60.0
"""Seconds for which a recovery must last."""
RELAPSE = 900.0
"""Trouble that returns within so many seconds of a recovery must then stay away as long, so that alerts do not flap."""
_RETRY = (5.0, 300.0)
"""The first and the longest wait after a failed delivery."""
_MOST_FINDINGS = 5
_NEW_FOR = 120.0
"""Seconds for which a cluster is so new that nothing can have been reported before its agents started."""


class Record(NamedTuple):
    """What has been reported. `failover` is the time of the last one in the event history; None before that was read."""

    serial: int = 0
    level: Level = Level.HEALTHY
    findings: frozenset[str] = frozenset()
    failover: str | None = None


class Alerting(NamedTuple):
    """One member's state. Times are those of its monotonic clock."""

    record: Record = Record()
    reads_dcs: bool = True
    failure: str = ""
    """Why its last delivery failed."""
    retry_at: float = 0.0
    retry_after: float = 0.0
    worse_since: float | None = None
    better_since: float | None = None
    recovered_at: float | None = None
    calm_for: float = BETTER_FOR
    restarted: bool = False
    """Alerts were on when this agent started, so it may have forgotten a record."""
    troubles: Mapping[str, float] = MappingProxyType({})
    """Each present trouble → since when it has lasted."""
    is_sender: bool = False


class Alert(NamedTuple):
    """`kind` is `failover`, `test` or a level. `record` is what counts as reported once it is delivered."""

    kind: str
    cluster: str
    text: str
    record: Record = Record()


def step(state: Alerting, me: str, reading: Reading, now: float) -> tuple[Alerting, Alert | None]:
    """The state after one poll, and the alert that this member has to send now."""
    others = {each.name: published for each in reading.answers if (published := _published(own_fields(each)))}
    others.pop(me, None)
    state = _with_record(state, _latest((state.record, *(each.record for each in others.values()))), now)
    verdict, failover = judge.judge(reading), _last_failover(reading)
    last, seen = state.record, _keys(verdict)
    if last.failover is None and reading.known is not None:  # what happened before alerts began is not news
        last = last._replace(failover=failover.at if failover else "")
        if state.restarted and not _is_new(reading):  # no member remembers, so any level is news
            last = last._replace(level=Level.UNKNOWN)
    better = verdict.level.number < last.level.number
    more = verdict.level is Level.DEGRADED and not seen <= last.findings
    worse = not better and (verdict.level is not last.level or more)
    fewer = verdict.level is last.level and seen < last.findings
    state = state._replace(
        record=last,
        reads_dcs=reading.cluster is not None,
        worse_since=_since(state.worse_since, now) if worse else None,
        better_since=_since(state.better_since, now) if better or fewer else None,
        troubles={each: state.troubles.get(each, now) for each in _troubles(verdict)},
    )
    news = failover if failover is not None and failover.at > (last.failover or "") else None
    old = {each for each, since in state.troubles.items() if now - since >= WORSE_FOR}
    if worse:
        lasted = bool(old - last.findings) or now - _since(state.worse_since, now) >= RESTLESS_FOR
    elif verdict.level is Level.HEALTHY or fewer:
        lasted = now - _since(state.better_since, now) >= state.calm_for
    else:
        lasted = bool(old) and now - _since(state.better_since, now) >= WORSE_FOR
    # A new sender waits a poll: the former one may be sending, or only seem absent. A failover cannot wait.
    was_sender, state = state.is_sender, state._replace(is_sender=_sends(me, {**others, me: state}))
    if not (news or (lasted and was_sender)) or now < state.retry_at or not state.is_sender:
        return state, None
    record = Record(last.serial + 1, verdict.level, seen, news.at if news else last.failover)
    if news and verdict.level is Level.HEALTHY:  # a recovery has an alert of its own, once it has lasted
        record = record._replace(level=last.level, findings=last.findings)
    if fewer and not news:  # not worth an alert, but what has ended is news when it returns
        return _with_record(state, record, now), None
    text = _text(verdict, me, leader_change.describe(reading.known.journal, news) if news and reading.known else "")
    if last.level is Level.UNKNOWN and not last.serial:
        text = f"{reading.scope}: all agents that answer have restarted, as after a power cut.\n{text}"
    return state, Alert("failover" if news else verdict.level, reading.scope, text, record)


def _keys(verdict: Verdict) -> frozenset[str]:
    """An error has a second key, so that a warning that becomes one is news."""
    errors = (f"{each.check} {each.member} error" for each in verdict.needs_person if each.severity is Severity.ERROR)
    return frozenset((*(f"{each.check} {each.member}" for each in verdict.needs_person), *errors))


def _troubles(verdict: Verdict) -> frozenset[str]:
    """Being degraded is no trouble besides its findings."""
    return _keys(verdict) | ({verdict.level} - {Level.HEALTHY, Level.DEGRADED})


def _is_new(reading: Reading) -> bool:
    times = (json_values.timestamp(each.at)[0] for each in (reading.known.journal.events if reading.known else ()))
    return not any(at is not None and (reading.now - at).total_seconds() > _NEW_FOR for at in times)


def delivered(state: Alerting, alert: Alert, now: float) -> Alerting:
    return _with_record(state, alert.record, now)


def failed(state: Alerting, why: str, now: float) -> Alerting:
    """The alert stays due. A member whose delivery has not failed now goes first."""
    wait = min(_RETRY[1], max(_RETRY[0], 2 * state.retry_after))
    return state._replace(failure=why, retry_at=now + wait, retry_after=wait)


def trial(me: str, reading: Reading) -> Alert:
    """The alert of `pgctl notify --test`."""
    return Alert("test", reading.scope, f"This is a test of pgctl's alerts.\n{_text(judge.judge(reading), me)}")


def to_mapping(state: Alerting) -> dict[str, object]:
    """What a member publishes in its detailed status."""
    record = state.record._asdict() | {"findings": sorted(state.record.findings)}
    return {**record, "reads_dcs": state.reads_dcs, "failure": state.failure}


def _published(own: Mapping[str, object]) -> Alerting | None:
    """None for a member that sends no alerts, such as Patroni."""
    found = json_values.mapping(own.get("alerts"))
    if found is None:
        return None
    level = next((level for level in Level if level == found.get("level")), Level.HEALTHY)
    failover = found.get("failover")
    findings, serial = frozenset(json_values.texts(found.get("findings"))), json_values.integer(found.get("serial")) or 0
    record = Record(serial, level, findings, failover if isinstance(failover, str) else None)
    return Alerting(record, json_values.flag(found.get("reads_dcs")), json_values.text(found.get("failure")) or "")


def _latest(records: tuple[Record, ...]) -> Record:
    """Of equally recent records, the one to which more is news: an agent that has just started must not hide a failover."""
    return min(records, key=lambda each: (-each.serial, each.failover is None, each.failover or "", -each.level.number))


def _with_record(state: Alerting, record: Record, now: float) -> Alerting:
    """The state once `record` has been reported, by any member."""
    if record.serial == state.record.serial:
        return state._replace(record=record)
    if record.level is Level.HEALTHY:
        return Alerting(record, state.reads_dcs, recovered_at=now)
    if record.level is state.record.level and record.findings < state.record.findings:
        return Alerting(record, state.reads_dcs, state.failure, recovered_at=now)
    relapse = state.recovered_at is not None and now - state.recovered_at < RELAPSE
    return Alerting(record, state.reads_dcs, calm_for=RELAPSE if relapse else state.calm_for)


def _since(since: float | None, now: float) -> float:
    return now if since is None else since


def _sends(me: str, members: Mapping[str, Alerting]) -> bool:
    """A member that reads the DCS knows more than one that does not. If no delivery works, each keeps trying."""
    first = min(members, key=lambda name: (bool(members[name].failure), not members[name].reads_dcs, name))
    return first == me or (bool(members[first].failure) and members[me].reads_dcs >= members[first].reads_dcs)


def _last_failover(reading: Reading) -> Event | None:
    found = (each for each in reading.known.journal.events if each.what == "failover") if reading.known else ()
    return max((each for each in found if not each.failed and not each.restored_to), key=lambda each: each.at, default=None)


def _text(verdict: Verdict, me: str, failover: str = "") -> str:
    """What happened, how the cluster is now, and what to do."""
    lines = [f"{verdict.scope}: {failover}."] if failover else []
    lines += [verdict.headline, f"Failover: {verdict.failover.text}"]
    lines += [f"{label}: {text}" for label, text in verdict.lines if label == judge.COMMITS]
    for finding in verdict.needs_person[:_MOST_FINDINGS]:
        lines += finding.summary
    return escape_lines("\n".join((*lines, f"As seen by {me}.")))
