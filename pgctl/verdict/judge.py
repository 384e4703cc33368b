"""This module judges a cluster: whether writes work, whether a failover would work, and what needs a person.

It judges a `Reading`, which has the cluster as the DCS shows it and the *answers* of the members' agents. Either part may be
missing. A *finding* is what one check reports: a problem, a risk, or advice.
"""

from datetime import datetime
from enum import StrEnum
from typing import NamedTuple

from pgctl import features
from pgctl.model.event_history import events
from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.failover import fast_failover
from pgctl.model.members.member import Role, State, state_phrase
from pgctl.model.overview import pictures
from pgctl.model.overview.pictures import MemberPicture, Source
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.serving import Wraparound
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.sync import SyncState
from pgctl.model.values import json_values
from pgctl.primitives.units import show_duration, show_list
from pgctl.verdict import checks, commits, drained, kept_data, promises, promotion, proxies, quorum, scheduled, sites, trials
from pgctl.verdict.checks import Extension, Impact
from pgctl.verdict.failover_forecast import Failover, failover
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.promises import Result
from pgctl.verdict.reading import Reading
from pgctl.verdict.sites import SiteLoss

COMMITS = "Commits"
"""This label marks the line that says that commits have only one copy."""
_AWAITS_OTHER_PRIMARY = "race.60"
"""By this rule a standby stays out of the election, because another primary answers it, or has no fence."""


class Level(StrEnum):
    """The levels are listed from best to worst."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"  # the cluster serves, and something needs a person
    DOWN = "down"  # neither the cluster nor a partner that it reaches accepts writes, or a standby cluster has no leader
    UNKNOWN = "unknown"  # no answer says whether the cluster accepts writes

    @property
    def number(self) -> int:
        """Returns the level's position in the list, which is also the exit code of a Nagios plugin."""
        return list(Level).index(self)


class Writes(NamedTuple):
    """This says whether the cluster accepts writes. `why` has the reason if it does not, or else may have a warning."""

    work: bool
    why: str = ""
    primary: PeerStatus | None = None


class Verdict(NamedTuple):
    """The verdict is all that the views and the alerts say about a cluster. Its findings are split by their `Impact`."""

    scope: str
    level: Level
    summary: str
    writes: Writes
    failover: Failover
    lines: tuple[tuple[str, str], ...] = ()
    """Each line is a label and a text, about a subject other than failover."""
    problems: tuple[Finding, ...] = ()
    risks: tuple[Finding, ...] = ()
    advice: tuple[Finding, ...] = ()
    site_losses: tuple[SiteLoss, ...] = ()
    conditions: tuple[Result, ...] = ()
    """What was seen of each condition that `failover` rests on."""

    @property
    def headline(self) -> str:
        return f"{self.scope}: {self.level}. {self.summary}"

    @property
    def check_errors(self) -> tuple[str, ...]:
        """Returns why `list --check` fails. It passes only if the cluster is known to serve, and has no problem."""
        lines = tuple(finding.one_line for finding in self.problems)
        serves = self.level in (Level.HEALTHY, Level.DEGRADED)
        return lines if lines or serves else (f"{self.level}. {self.summary}",)

    @property
    def needs_person(self) -> tuple[Finding, ...]:
        """Returns the problems and the risks, the most urgent first."""

        def rank(finding: Finding) -> tuple[bool, bool]:
            # While writes do not work, a finding about a standby is a consequence of that, or is less important.
            can_wait = finding.check == "standby" and not self.writes.work
            return finding.severity is not Severity.ERROR, can_wait

        return tuple(sorted((*self.problems, *self.risks), key=rank))


def extensions() -> tuple[Extension, ...]:
    """Returns the checks and lines that the features add to the verdict."""
    return features.load("verdict", "EXTENSION")


def judge(reading: Reading) -> Verdict:
    """Returns the verdict on the cluster, as far as it was read.

    The level is decided in this order:
    1. It is `unknown` if the reading does not show whether writes work.
    2. It is `down` if writes do not work. But a standby cluster whose leader runs is down only if a check reports an outage.
    3. It is `degraded` if a finding needs a person, and otherwise `healthy`.
    """
    feature_extensions = extensions()
    table = checks.with_added_checks(check for extension in feature_extensions for check in extension.checks)
    findings = checks.evaluate(table, reading)
    problems = _with_impact(findings, Impact.PROBLEM)
    site_losses = sites.losses(reading)
    lines = _status_lines(reading, feature_extensions, site_losses)
    # The level and the summary follow from the other fields, so they are filled in last.
    draft = Verdict(
        scope=reading.scope,
        level=Level.HEALTHY,
        summary="",
        writes=writes(reading),
        failover=failover(reading),
        lines=lines,
        problems=problems,
        risks=_with_impact(findings, Impact.RISK),
        advice=_with_impact(findings, Impact.ADVICE),
        site_losses=site_losses,
        conditions=promises.evaluate(reading),
    )
    if (why_unknown := _why_writes_unknown(reading, draft.writes)) is not None:
        return _as_unknown(draft, why_unknown)
    outage_checks = {check.id for check in table if check.is_outage}
    outage = next((finding for finding in problems if finding.check in outage_checks), None)
    if outage is not None and not draft.writes.work:
        return draft._replace(level=Level.DOWN, summary=f"No writes: {outage.problem}.")
    level = _level(reading, draft)
    return draft._replace(level=level, summary=_summary(reading, draft, level))


def _with_impact(findings: list[tuple[Impact, Finding]], impact: Impact) -> tuple[Finding, ...]:
    return tuple(finding for finding_impact, finding in findings if finding_impact is impact)


def document(verdict: Verdict) -> dict[str, object]:
    """Returns the verdict as the JSON document that programs read."""
    by_impact = zip(Impact, (verdict.problems, verdict.risks, verdict.advice), strict=True)
    return {
        "cluster": verdict.scope,
        "level": verdict.level,
        "summary": verdict.summary,
        "writes": {"work": verdict.writes.work, "why": verdict.writes.why},
        "failover": {"ready": bool(verdict.failover.candidates), **verdict.failover._asdict()},
        "conditions": [result.to_mapping() for result in verdict.conditions],
        "lines": dict(verdict.lines),
        **({"sites": [loss._asdict() for loss in verdict.site_losses]} if verdict.site_losses else {}),
        "findings": [{**finding.to_mapping(), "impact": impact} for impact, findings in by_impact for finding in findings],
    }


# --- the level and the summary ----------------------------------------------------------------------------------------


def _why_writes_unknown(reading: Reading, writes: Writes) -> str | None:
    """Returns why the reading does not show whether writes work, or None if it does."""
    seems_down = _is_cluster_down(reading, writes)
    if seems_down and (unreached := reading.beyond_partition):
        return f"This host may be cut off: it reaches neither the DCS nor {show_list(unreached)}, where a primary may run."
    knows_members = reading.known_cluster is not None
    if knows_members and writes.primary is None and seems_down and (sign := _sign_of_unseen_primary(reading)):
        return f"No primary answers, but one may run: {sign}."
    if writes.work and writes.primary is not None and commits.may_wait_unseen(reading, writes.primary):
        return f"The agent of {writes.primary.name} cannot query its server, and commits may wait for a synchronous standby."
    if reading.cluster is None:
        return _why_unknown_without_dcs(reading, leader_runs=writes.primary is not None or not seems_down)
    # The DCS lists a lost leader for a ttl. So it can prove that the cluster is down, but not that it serves.
    return None if seems_down else _why_leader_unconfirmed(reading)


def _why_leader_unconfirmed(reading: Reading) -> str | None:
    """Returns why the agents do not confirm the leader that the DCS lists, or None if their answers can be relied on."""
    # A member without a key is known to be away, whatever it would have answered.
    if late := [each.name for each in reading.answers if each.is_cut_short and reading.picture.cluster.member(each.name)]:
        return f"--timeout has expired before {show_list(late)} could answer."
    leader = reading.leader_answer
    if leader is not None and leader.refused:
        return f"The agent of {leader.name} refuses this command: {leader.problem}."
    if any(answer.answered for answer in reading.answers):
        # An open port does not show that the server is still a primary. Its standbys' streams have to.
        if reading.last_leader in reading.listening and not reading.picture.answering_followers:
            return f"The agent of the leader {reading.last_leader} does not answer, and no standby confirms a stream."
        return None
    # No agent answers. An access problem that is no refusal by the agent is a certificate that this host does not trust.
    unverified = next((answer for answer in reading.answers if answer.access_problem and not answer.refused), None)
    if unverified is not None:
        return f"This host cannot verify the certificate of {unverified.name} (see ctl.cacert): {unverified.problem}."
    return f"The DCS lists {reading.last_leader} as the leader, but no agent answers."


def _why_unknown_without_dcs(reading: Reading, *, leader_runs: bool) -> str | None:
    """Returns why the members' answers alone do not show whether writes work, or None if they do."""
    if not reading.answers:
        return f"The DCS {reading.dcs_trouble}. To see whether writes work, run this on a host with a running agent."
    if not any(answer.answered for answer in reading.answers):
        if reading.is_denied:
            return "The DCS denies access, and no agent answers."
        return "Neither the DCS nor any agent answers."
    # One running leader settles the question. To say that none runs, every member that was last known must have been asked.
    if leader_runs or (reading.were_all_asked and reading.last_leader):
        return None
    if reading.were_all_asked:  # an agent lists only the members with a key, which a primary may outlive
        return f"The DCS {reading.dcs_trouble}, and the agent here does not say which member was the last leader."
    if reading.earlier_cluster is None:
        summary = f"The DCS {reading.dcs_trouble}, and the agent here does not know the other members. Ask on their hosts."
        return summary if reading.is_denied else f"This host may be cut off. {summary}"
    return f"The DCS {reading.dcs_trouble}, and the other members were not asked."


def _sign_of_unseen_primary(reading: Reading) -> str | None:
    """Returns why a primary may run that neither the answers nor the DCS show, or None if nothing points to one."""
    cluster = reading.cluster
    # `listening` has the members whose server answers although their agent does not.
    if cluster is None and reading.listening:
        return f"the server of {show_list(sorted(reading.listening))} accepts connections"
    leader_answer = reading.leader_answer
    # A failed probe proves that the leader's server does not serve. Without one, its agent may merely lack fresh news.
    if leader_answer is not None and not leader_answer.probe_failure:
        if pictures.is_unobserved(reading.picture.cluster, leader_answer):
            return f"the agent of {leader_answer.name} has not probed its server lately"
        if leader_answer.primary and leader_answer.state == pictures.UNKNOWN:
            return f"the server of {leader_answer.name} has not answered the last query of its agent"
    witnesses = [answer.name for answer in reading.answers if answer.report.sees_former_primary]
    if witnesses and (cluster is None or cluster.leader is None):
        return f"it has just answered {show_list(witnesses)} as a primary"
    leader = reading.picture.members.get(reading.last_leader)
    is_leader_state_known = leader is not None and leader.source is not Source.NONE
    if is_leader_state_known or _is_standby_cluster(reading):
        return None
    if cluster is None or cluster.leader is None:
        return _sign_of_primary_without_lock(reading, leader)
    # A primary that returns to the DCS acquires the lock before it writes its key. Until then its server's port is unknown.
    streams = {standby.streams for standby in reading.picture.standbys}
    has_lost_its_standbys = False in streams and True not in streams
    if cluster.leader_member is None and not has_lost_its_standbys:
        return f"{cluster.leader_name} holds the leader lock, and has not published its state"
    return None


def _sign_of_primary_without_lock(reading: Reading, last_leader: MemberPicture | None) -> str | None:
    """Returns why the last leader may still be a primary, although its state is unknown and no leader lock is seen.

    A primary outlives its leader lock and its key in failsafe mode, and in maintenance mode.
    """
    cluster = reading.cluster
    settings = reading.picture.cluster.settings
    answers = [answer for answer in reading.answers if answer.answered]
    if any(answer.failsafe is True for answer in answers):
        return "it has lately asked the standbys to continue in failsafe mode"
    recent_answers = (answer for answer in answers if not pictures.is_overdue(reading.picture.cluster, answer))
    if witnesses := [answer.name for answer in recent_answers if answer.report.rule == _AWAITS_OTHER_PRIMARY]:
        return f"it may run without a fence, which {show_list(witnesses)} cannot rule out"
    if cluster is not None and settings.pause and not answers:
        return "it needs no leader lock in maintenance mode, and no agent answers"
    if _may_run_unseen_in_failsafe_mode(reading, answers):
        return "it needs no leader lock in failsafe mode, and no member answers that would know"
    # The last sign is a standby that is not known to have lost its stream.
    known_members = (member for member in reading.picture.members.values() if member.source is not Source.NONE)
    may_stream = any(member.streams is not False for member in known_members)
    sees_lock = any(answer.report.cluster_unlocked is False for answer in answers)
    has_no_address = last_leader is None or (sees_lock and not last_leader.member.conn_url)
    leader_was_not_asked = cluster is None and has_no_address
    return "a standby may still stream from it" if may_stream and (settings.pause or leader_was_not_asked) else None


def _may_run_unseen_in_failsafe_mode(reading: Reading, answers: list[PeerStatus]) -> bool:
    """Returns whether the last leader may continue in failsafe mode, although none of the `answers` reports that.

    Such a primary must keep sending requests to every member in `/failsafe`. So it is ruled out if its agent has ended, or
    if one of those members has answered.
    """
    cluster = reading.known_cluster
    if cluster is None or not cluster.settings.failsafe_mode or not cluster.failsafe:
        return False
    leader_answer = reading.leader_answer
    agent_has_ended = leader_answer is not None and (leader_answer.unserved or leader_answer.other_agent)
    return not agent_has_ended and not any(answer.name in cluster.failsafe for answer in answers)


def _as_unknown(draft: Verdict, summary: str) -> Verdict:
    """Returns the verdict with the level `unknown`, and without any claim that writes or a failover would work."""
    if draft.failover.candidates:
        draft = draft._replace(failover=Failover("unknown: answers of agents are missing"))
    return draft._replace(level=Level.UNKNOWN, summary=summary, writes=Writes(work=False, why="that is unknown"))


def _is_cluster_down(reading: Reading, writes: Writes) -> bool:
    """Returns whether the cluster does not serve. A standby cluster serves without writes, as long as its leader runs."""
    return not writes.work and _standby_leader(reading) is None


def _level(reading: Reading, draft: Verdict) -> Level:
    if _is_cluster_down(reading, draft.writes):
        return Level.DOWN
    return Level.DEGRADED if draft.needs_person else Level.HEALTHY


def _summary(reading: Reading, draft: Verdict, level: Level) -> str:
    """Returns the sentence that follows the level in the headline."""
    if level is Level.DOWN:
        return "The standby cluster has no leader." if _is_standby_cluster(reading) else f"No writes: {draft.writes.why}."
    leader = draft.writes.primary or _standby_leader(reading)
    role = "Primary" if draft.writes.work else "Standby leader"
    name = leader.name if leader else reading.last_leader
    if level is Level.DEGRADED:
        # Only its agent knows whether commits wait.
        serves = "accepts writes" if draft.writes.work and name not in reading.listening else "runs"
        return f"{role} {name} {serves}, but {_most_urgent_problem(draft)}."
    since = leader_since(reading.known_cluster, leader.name) if reading.known_cluster and leader else None
    duration = f" for {show_duration((reading.now - since).total_seconds())}" if since else ""
    timeline = f", timeline {leader.timeline}" if leader and leader.timeline else ""
    return f"{role} {name}{duration}{timeline}."


def _most_urgent_problem(draft: Verdict) -> str:
    """Returns the most urgent finding as the end of a sentence, with the number of the others."""
    most_urgent, *others = draft.needs_person
    problem = most_urgent.problem
    if most_urgent.member:
        problem = problem.replace(f"{most_urgent.member}: ", f"on {most_urgent.member}: ", 1)
    return f"{problem} (and {len(others)} more)" if others else problem


def _is_standby_cluster(reading: Reading) -> bool:
    return reading.known_cluster is not None and reading.known_cluster.settings.standby_cluster is not None


def _standby_leader(reading: Reading) -> PeerStatus | None:
    """Returns the leader of a standby cluster, if its server runs."""
    return _member_running_as(reading, Role.STANDBY_LEADER) if _is_standby_cluster(reading) else None


def _member_running_as(reading: Reading, role: Role) -> PeerStatus | None:
    """Returns a member whose server runs in that role. If there are several, the last known leader is preferred."""
    running = (status for status in reading.statuses.values() if status.role == role and status.state == State.RUNNING)
    observed = (status for status in running if not pictures.is_unobserved(reading.picture.cluster, status))
    return min(observed, key=lambda status: status.name != reading.last_leader, default=None)


# --- writes -----------------------------------------------------------------------------------------------------------


def writes(reading: Reading) -> Writes:
    """Returns whether the cluster accepts writes now.

    The members' answers count before the DCS, because the DCS lists a lost leader for a ttl.
    """
    if (primary := _member_running_as(reading, Role.PRIMARY)) is not None:
        return _writes_on_primary(reading, primary)
    if _is_standby_cluster(reading):
        return Writes(work=False, why="this cluster follows another one")
    leader_name = reading.last_leader
    leader = reading.statuses.get(leader_name)
    return Writes(work=False, why=_why_no_primary(reading, leader_name, leader))


def _writes_on_primary(reading: Reading, primary: PeerStatus) -> Writes:
    """Judges a running primary. It accepts writes unless it fails its clients, commits wait, or no proxy leads to it."""
    cluster = reading.known_cluster
    if cluster is not None and reading.cluster is None:  # an earlier `/sync` does not say whom commits wait for now
        cluster = cluster._replace(sync=SyncState())
    obstacle = _why_not_serving(primary) or commits.why_waiting(cluster, primary) or proxies.why_blocked(reading)
    if obstacle is None and primary.name in reading.listening:
        return Writes(work=True, why=f"the agent of {primary.name} is unreachable, and its server answers", primary=primary)
    return Writes(work=obstacle is None, why=obstacle or "", primary=primary)


def _why_no_primary(reading: Reading, leader_name: str, leader: PeerStatus | None) -> str:
    """Returns why no server accepts writes, by what has become of the last known leader."""
    if reading.cluster is not None and reading.cluster.leader is None:
        maintenance = " in maintenance mode" if reading.cluster.settings.pause else ""
        is_lost = leader_name and _is_unreachable(leader) and leader_name not in reading.listening
        unreachable = f", and {leader_name} is unreachable" if is_lost else ""
        return f"there is no leader{maintenance}{unreachable}"
    if leader is None or _is_unreachable(leader):
        return f"{leader_name} is unreachable" if leader_name else "no server runs as a primary"
    state = "read-only" if leader.state == State.RUNNING else leader.state
    return _why_not_serving(leader) or f"the server of {leader_name} {state_phrase(state)}"


def _is_unreachable(status: PeerStatus | None) -> bool:
    return status is None or not status.state


def _why_not_serving(primary: PeerStatus) -> str | None:
    """Returns why a running primary commits nothing, if its own agent has noticed that."""
    probe = primary.report.probe
    if probe and probe.failure:
        return f"{primary.name} runs but does not serve clients: {probe.why}"
    wraparound = primary.report.wraparound or Wraparound()
    return f"{primary.name} refuses writes to prevent {wraparound.ids} wraparound" if wraparound.stopped else None


# --- the other lines --------------------------------------------------------------------------------------------------


def _status_lines(
    reading: Reading, feature_extensions: tuple[Extension, ...], site_losses: tuple[SiteLoss, ...]
) -> tuple[tuple[str, str], ...]:
    """Returns the label and text of each line that `pgctl status` shows after the one about failover."""
    return (
        *_commits_line(reading),
        *scheduled.lines(reading),
        *drained.lines(reading),
        *(line for extension in feature_extensions for line in extension.lines(reading)),
        *_fast_failover_line(reading),
        *quorum.line(reading),
        *kept_data.lines(reading),
        *trials.lines(reading),
        *((f"Site {loss.site}", loss.text) for loss in site_losses),
    )


def _commits_line(reading: Reading) -> tuple[tuple[str, str], ...]:
    primary = promotion.primary_with_only_copy(reading)
    return ((COMMITS, f"have only one copy, on {primary}: no standby is synchronous"),) if primary else ()


def _fast_failover_line(reading: Reading) -> tuple[tuple[str, str], ...]:
    cluster = reading.cluster
    if cluster is None or not cluster.settings.fast_failover:
        return ()
    if obstacle := fast_failover.obstacle(cluster):
        return (("Fast failover", f"not in effect: {obstacle}"),)
    return (("Fast failover", f"in effect, after {show_duration(cluster.settings.host_silence_s)} of silence"),)


# --- the last change of the leader ------------------------------------------------------------------------------------


def last_leader_change(cluster: Cluster) -> Event | None:
    """Returns the event by which the cluster got its leader.

    A leader that only reclaims its lock, as after an outage of the DCS, makes no change. If the event history has no such
    event, the last promotion in `/history` is returned.
    """
    change: Event | None = None
    for event in sorted(cluster.event_history.events, key=lambda event: event.at):
        same_leader = change is not None and _new_leader(event) == _new_leader(change)
        only_reclaimed = event.what == EventKind.LEAD and same_leader
        if event.what in events.LEADER_CHANGES and not event.failed and not only_reclaimed:
            change = event
    if change is None and cluster.history.lines:
        line = cluster.history.lines[-1]
        return Event(line.timestamp, EventKind.PROMOTION, target=line.leader, timeline=line.timeline + 1)
    return change


def leader_since(cluster: Cluster, name: str) -> datetime | None:
    """Returns when that member became the leader, if that is known."""
    change = last_leader_change(cluster)
    if change is None or _new_leader(change) != name:
        return None
    changed_at, _parse_error = json_values.timestamp(change.at)
    return changed_at


def _new_leader(event: Event) -> str:
    return event.target or event.member
