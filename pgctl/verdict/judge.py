"""Judges a cluster: do writes work, would a failover work and what could it lose, and what needs a person."""

from datetime import datetime
from enum import StrEnum
from typing import NamedTuple

from pgctl import features
from pgctl.model import events, fast_failover, hazards, inspection, states
from pgctl.model.cluster import Cluster
from pgctl.model.events import Event
from pgctl.model.failover_outcome import Outcome
from pgctl.model.member import Role, State
from pgctl.model.peer_status import PeerStatus
from pgctl.model.serving import Wraparound
from pgctl.model.values import json_values
from pgctl.primitives.units import show_bytes, show_seconds, show_span
from pgctl.verdict import checks, promotion, proxies, scheduled
from pgctl.verdict.checks import Extension, Finding, Impact
from pgctl.verdict.reading import Reading, Severity, own_fields

COMMITS = "Commits"
"""The label of the line that says that commits have only one copy."""


class Level(StrEnum):
    """From best to worst. The position is the exit code of a Nagios plugin."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"  # it serves, and something needs a person
    DOWN = "down"  # it accepts no writes; a standby cluster has no leader
    UNKNOWN = "unknown"  # no answer says whether it accepts writes

    @property
    def number(self) -> int:
        return list(Level).index(self)


class Writes(NamedTuple):
    """Whether the cluster accepts writes, with the reason if not, or with a warning."""

    work: bool
    why: str = ""
    primary: PeerStatus | None = None


class Failover(NamedTuple):
    """Who would take over by itself, best first, and whether it has every acknowledged commit."""

    text: str
    candidates: tuple[str, ...] = ()
    lossless: bool = False


class Verdict(NamedTuple):
    """`lines` are (label, text) for the subjects other than failover. The findings are split by their `Impact`."""

    scope: str
    level: Level
    summary: str
    writes: Writes
    failover: Failover
    lines: tuple[tuple[str, str], ...] = ()
    problems: tuple[Finding, ...] = ()
    risks: tuple[Finding, ...] = ()
    advice: tuple[Finding, ...] = ()

    @property
    def headline(self) -> str:
        return f"{self.scope}: {self.level}. {self.summary}"

    @property
    def needs_person(self) -> tuple[Finding, ...]:
        """The most urgent first. Without writes, what is wrong with the standbys is a consequence, or can wait."""

        def place(finding: Finding) -> tuple[bool, bool]:
            return finding.severity is not Severity.ERROR, finding.check == "standby" and not self.writes.work

        return tuple(sorted((*self.problems, *self.risks), key=place))


def extensions() -> tuple[Extension, ...]:
    """What the features add to the verdict."""
    return features.load("verdict", "EXTENSION")


def judge(reading: Reading) -> Verdict:
    """The verdict on the cluster, as far as it was read."""
    added = extensions()
    table = checks.merged(check for each in added for check in each.checks)
    findings = checks.evaluate(table, reading)
    problems, risks, advice = (tuple(each for impact, each in findings if impact is wanted) for wanted in Impact)
    of_features = (line for each in added for line in each.lines(reading))
    lines = (*_commits(reading), *scheduled.lines(reading), *of_features, *_fast_failover(reading), *_dcs(reading))
    found = Verdict(reading.scope, Level.HEALTHY, "", writes(reading), failover(reading), lines, problems, risks, advice)
    if (unknown := _unknown(reading, found.writes)) is not None:
        ready = Failover("unknown: the agents give no answer") if found.failover.candidates else found.failover
        return found._replace(level=Level.UNKNOWN, summary=unknown, writes=Writes(False, "that is unknown"), failover=ready)
    level = _level(reading, found)
    return found._replace(level=level, summary=_summary(reading, found, level))


def document(verdict: Verdict) -> dict[str, object]:
    """The verdict for programs."""
    by_impact = zip(Impact, (verdict.problems, verdict.risks, verdict.advice), strict=True)
    failover = verdict.failover
    return {
        "cluster": verdict.scope,
        "level": verdict.level,
        "summary": verdict.summary,
        "writes": {"work": verdict.writes.work, "why": verdict.writes.why},
        "failover": {"ready": bool(failover.candidates), **failover._asdict()},
        "lines": dict(verdict.lines),
        "findings": [{**finding._asdict(), "impact": impact} for impact, found in by_impact for finding in found],
    }


def _unknown(reading: Reading, found: Writes) -> str | None:
    """Why nothing can be said of writes. The DCS lists a lost leader for a ttl, so only its bad news is evidence."""
    heard, leader = any(answer.body for answer in reading.answers), reading.by_name.get(reading.last_leader)
    if reading.cluster is not None:
        if not found.work and _standby_leader(reading) is None:
            return None
        if leader is not None and leader.refused:
            return f"The agent of {leader.name} refuses this command: {leader.problem}."
        return None if heard else f"The DCS lists {reading.last_leader} as the leader, but no agent answers."
    if not heard:
        unasked = "The DCS does not answer. To see whether writes work, run this on a host with a running agent."
        return "Neither the DCS nor any agent answers." if reading.answers else unasked
    all_asked = reading.last is not None and all(each.name in reading.by_name for each in reading.last.members)
    serves = found.work or found.primary or _standby_leader(reading)
    return None if serves or all_asked else "The DCS does not answer, and the other members were not asked."


def _level(reading: Reading, found: Verdict) -> Level:
    if not found.writes.work and _standby_leader(reading) is None:
        return Level.DOWN
    return Level.DEGRADED if found.needs_person else Level.HEALTHY


def _summary(reading: Reading, found: Verdict, level: Level) -> str:
    if level is Level.DOWN:
        return "The standby cluster has no leader." if _follows(reading) else f"No writes: {found.writes.why}."
    leader = found.writes.primary or _standby_leader(reading)
    who = f"{'Primary' if found.writes.work else 'Standby leader'} {leader.name if leader else reading.last_leader}"
    if level is Level.DEGRADED:
        first, *more = found.needs_person
        serves = "accepts writes" if found.writes.work else "runs"
        problem = first.problem.replace(f"{first.member}: ", f"on {first.member}: ", 1) if first.member else first.problem
        return f"{who} {serves}, but {problem}{f' (and {len(more)} more)' if more else ''}."
    since = leader_since(reading.known, leader.name) if reading.known and leader else None
    span = f" for {show_span((reading.now - since).total_seconds())}" if since else ""
    return f"{who}{span}{f', timeline {leader.timeline}' if leader and leader.timeline else ''}."


def _follows(reading: Reading) -> bool:
    return reading.known is not None and reading.known.settings.standby_cluster is not None


def _standby_leader(reading: Reading) -> PeerStatus | None:
    return _running_as(reading, Role.STANDBY_LEADER) if _follows(reading) else None


def _running_as(reading: Reading, role: Role) -> PeerStatus | None:
    found = (each for each in reading.statuses.values() if each.role == role and each.state == State.RUNNING)
    return min(found, key=lambda each: each.name != reading.last_leader, default=None)


# --- writes -----------------------------------------------------------------------------------------------------------


def writes(reading: Reading) -> Writes:
    """Whether the cluster accepts writes now. The servers know better than the DCS, which lists a lost leader for a ttl."""
    cluster, leader = reading.known, reading.last_leader
    if (primary := _running_as(reading, Role.PRIMARY)) is not None:
        why = _not_serving(primary) or (_commits_wait(cluster, primary) if cluster is not None else None)
        why = why or proxies.blocked(reading)
        return Writes(why is None, why or "", primary)
    if _follows(reading):
        return Writes(False, "this cluster follows another one")
    if reading.listening:
        return Writes(True, f"the agent of {leader} is unreachable, and its server answers")
    status = reading.statuses.get(leader)
    if status is None and reading.cluster is None and any(answer.failsafe for answer in reading.answers):
        return Writes(True, f"{leader} continues in failsafe mode")  # it has just asked this member
    if reading.cluster is not None and reading.cluster.leader is None:
        lost = f", and {leader} is unreachable" if leader and _lost(status) else ""
        return Writes(False, f"there is no leader{' in maintenance mode' if reading.cluster.settings.pause else ''}{lost}")
    if status is None or _lost(status):
        return Writes(False, f"{leader} is unreachable" if leader else "no server runs as a primary")
    state = "read-only" if status.state == State.RUNNING else status.state
    return Writes(False, _not_serving(status) or f"the server of {leader} {states.predicate(state)}")


def _lost(status: PeerStatus | None) -> bool:
    return status is None or not status.state


def _not_serving(primary: PeerStatus) -> str | None:
    """Why a primary that runs commits nothing, by its own probe."""
    own = own_fields(primary)
    if primary.probe_failure:
        return f"{primary.name} runs and does not serve: {json_values.fields(own.get('probe')).get('why')}"
    ids = json_values.record(Wraparound, own.get("wraparound"))
    return f"{primary.name} refuses writes to prevent {ids.ids} wraparound" if ids.stopped else None


def _commits_wait(cluster: Cluster, primary: PeerStatus) -> str | None:
    """A message if commits wait for a missing synchronous standby. Only the primary's own answer shows that."""
    wanted = cluster.settings.synchronous and (cluster.sync.standbys or cluster.settings.synchronous_mode_strict)
    there = any(row.get("sync_state") in ("sync", "quorum") for row in json_values.rows(primary.body.get("replication")))
    return "commits wait for a synchronous standby, and none is there" if wanted and primary.body and not there else None


# --- failover ---------------------------------------------------------------------------------------------------------


def failover(reading: Reading) -> Failover:
    """What an automatic failover would do if the leader's host were lost now, with all that runs on it."""
    cluster = reading.cluster
    if cluster is None:
        return Failover("not possible while the DCS does not answer")
    if cluster.settings.pause:
        return Failover("off: the cluster is in maintenance mode")
    outcome = reading.outcome(cluster)
    if not outcome.blockers:
        return Failover("not possible: there is no standby")
    if not outcome.candidates:
        reasons = (f"{name} {each.text}" for name, each in sorted(outcome.blockers.items()) if each)
        return Failover("not possible: " + "; ".join(reasons))
    if cluster.alarms:
        return Failover(f"not possible: {cluster.alarms[0].problem}")
    if cluster.leader_name and (shortfall := reading.quorum_without(cluster.leader_name)):
        return Failover(f"not possible if the host of {cluster.leader_name} is lost: {shortfall}")
    fetch = f" with the last WAL of {outcome.source}" if outcome.source else ""
    wait = f", unless {' or '.join(outcome.awaited)} comes up with more WAL" if outcome.awaited else ""
    ready, leader = f"ready, to {' or '.join(outcome.candidates)}{fetch}{wait}", reading.by_name.get(reading.last_leader)
    best = reading.statuses.get(outcome.candidates[0])
    if best is not None and (hazard := hazards.of_promotion(cluster, best, leader)):
        return Failover(
            f"{ready} ({_loss(cluster, outcome)}), but {best.name} {hazard}", outcome.candidates, outcome.lossless
        )
    if outcome.lossless and leader and inspection.of(leader).subscriptions:
        return Failover(f"{ready} (synchronous, but rows of a subscription may be lost)", outcome.candidates)
    if outcome.lossless and leader and inspection.of(leader).unlogged_tables:
        return Failover(f"{ready} (synchronous, but unlogged tables are emptied)", outcome.candidates)
    return Failover(f"{ready} ({_loss(cluster, outcome)})", outcome.candidates, outcome.lossless)


def _loss(cluster: Cluster, outcome: Outcome) -> str:
    if outcome.lossless:
        return "synchronous: no data loss"
    loss = f"{show_bytes(outcome.behind)} of WAL would be lost" if outcome.behind else "the last commits may be lost"
    lowered = cluster.synchronous and cluster.local_commits
    return f"{lowered} lowers synchronous_commit: {loss}" if lowered else f"asynchronous: {loss}"


def _commits(reading: Reading) -> tuple[tuple[str, str], ...]:
    primary = promotion.sole_copy(reading)
    return ((COMMITS, f"have only one copy, on {primary}: no standby is synchronous"),) if primary else ()


def _fast_failover(reading: Reading) -> tuple[tuple[str, str], ...]:
    cluster = reading.cluster
    if cluster is None or not cluster.settings.fast_failover:
        return ()
    why, silence = fast_failover.obstacle(cluster), show_seconds(cluster.settings.silence)
    return (("Fast failover", f"not in effect: {why}" if why else f"in effect, after {silence} of silence"),)


def _dcs(reading: Reading) -> tuple[tuple[str, str], ...]:
    if reading.cluster is None:
        return (("DCS", "does not answer"),)
    answering = sum(not vote.problem for vote in reading.votes)
    return (("etcd", f"{answering} of {len(reading.votes)} members"),) if reading.votes else ()


# --- since when -------------------------------------------------------------------------------------------------------


def last_change(cluster: Cluster) -> Event | None:
    """How the cluster got its leader. A leader that only reclaims its lock, as after an outage of the DCS, is no change."""
    found: Event | None = None
    for event in sorted(cluster.journal.events, key=lambda event: event.at):
        reclaimed = event.what == "lead" and found is not None and _new_leader(event) == _new_leader(found)
        if event.what in events.LEADER_CHANGES and not event.failed and not reclaimed:
            found = event
    if found is None and cluster.history.lines:
        last = cluster.history.lines[-1]
        return Event(last.timestamp, "promotion", target=last.leader, timeline=last.timeline + 1)
    return found


def leader_since(cluster: Cluster, name: str) -> datetime | None:
    """When that member became the leader, if that is known."""
    change = last_change(cluster)
    return json_values.timestamp(change.at)[0] if change is not None and _new_leader(change) == name else None


def _new_leader(event: Event) -> str:
    return event.target or event.member
