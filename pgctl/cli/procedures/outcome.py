"""This module waits until a cluster serves again after a command has stopped, started or promoted servers.

An agent answers when its own server runs. The standbys have yet to connect then, and commits may wait for them. So the
command reads the cluster as `pgctl status` does, until it sees its result. What was wrong before is not waited for.

In each function, `before` is the cluster before the command, and `started` names the members whose servers it has started.
"""

from collections.abc import Collection, Sequence
from functools import partial
from typing import NamedTuple

from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures.procedure import Detail, Observation, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.model.failover import sync_eligibility
from pgctl.model.members.member import State
from pgctl.model.overview import pictures
from pgctl.model.overview.expectations import Expected
from pgctl.model.server import error_messages
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import lsns
from pgctl.verdict import availability, judge, reported
from pgctl.verdict.reading import Reading

NO_PROGRESS_TIMEOUT = 60.0
"""The command gives up when no standby has come closer to the leader for so many seconds."""
_REPORT_TIMEOUT = 5.0
"""Seconds, in addition to twice `loop_wait`, for the members' keys in the DCS to catch up with their answers."""
_MIN_REPORT_WAIT = 20.0
"""The keys get at least so many seconds, because on a busy host a cycle takes much longer than a short `loop_wait`."""
_TRANSIENT_CHECKS = frozenset({"leader", "standby", "unfit", "replay", "standby-cluster", "remote-primary"})
"""These checks have findings for a moment after a server has started."""
_REPLAY = "replay"
"""The subject of the wait for standbys that may be delayed."""
_CASCADE = "cascade"
"""The subject of the wait for standbys that return to their upstream."""


class ServiceResult(NamedTuple):
    """What the cluster still lacks to serve, if anything, and the problems that the command has left behind."""

    missing: str | None
    warnings: Sequence[str] = ()


def confirm(context: CommandContext, before: Cluster, started: Collection[str] = ()) -> bool:
    """Waits until the cluster serves, and returns whether that was seen. If not, it concludes `unconfirmed`."""
    missing = await_service(context, before, started)
    if missing is not None:
        context.warn(f"the command stopped waiting for its result: {missing}. `pgctl status` says more.")
        context.outbox.conclude(unconfirmed(context))
    return missing is None


def unconfirmed(context: CommandContext) -> Outcome:
    """Returns the outcome of a wait for service that has run out. It is open only if the command has changed something."""
    return Outcome.FAILED if context.outbox.has_changed is False else Outcome.UNKNOWN


def await_service(context: CommandContext, before: Cluster, started: Collection[str] = ()) -> str | None:
    """Returns None once commits work and the standbys stream, or else what is missing when the time is up.

    It waits for the members that were in service `before`, and for those in `started`. After that it waits a little for the
    findings that the change has caused, and only warns of those that remain.
    """
    service = Runner(context, before).wait(partial(judge_service, before, started), Detail.VERDICT)
    context.warn(*service.warnings)
    return service.missing


def judge_service(before: Cluster, started: Collection[str], seen: Observation) -> Wait | ServiceResult:
    """Returns a Wait until the cluster serves again or the time is up, and then the result. See `await_service`.

    It waits for three things in turn: that commits work and the standbys stream; that a standby which may be delayed stops
    catching up; and that the passing problems which the command has caused are gone. Only the first can fail the command.
    """
    missing = seen.dcs_problem or _why_not_serving(before, seen.keys, seen.reading, started)
    if missing is not None:
        return seen.wait("service", missing, NO_PROGRESS_TIMEOUT, distances=replay_lags(seen)).or_else(
            ServiceResult(missing)
        )
    if wait := _await_possible_delays(before, started, seen) or _await_cascade_under_patroni(seen):
        return wait
    problems = _new_problems(before, seen.keys, seen.reading, started)
    report_timeout = max(2 * seen.keys.settings.loop_wait + _REPORT_TIMEOUT, _MIN_REPORT_WAIT)
    passing = [problem for problem in problems if not reported.is_lasting(seen.keys, problem)]
    if passing and (wait := seen.wait_for_details("reports", passing[0], report_timeout)):
        return wait
    if _had_no_standby_for_commits(before) and not (writes := judge.writes(seen.reading)).work:
        problems.append(f"as before the command, {writes.why}")
    return ServiceResult(missing=None, warnings=problems)


def _await_possible_delays(before: Cluster, started: Collection[str], seen: Observation) -> Wait | None:
    """Waits for standbys that may have a replay delay, which Patroni does not report, while their replay catches up."""
    in_service = _members_in_service(before)
    possibly_delayed = (standby.name for standby in seen.picture.standbys if standby.expected is Expected.UNKNOWN)
    names = [name for name in possibly_delayed if name in started or name in in_service]
    lags = {name: lag for name, lag in replay_lags(seen).items() if name in names}
    if not names:
        return None
    return seen.wait_for_details(_REPLAY, f"{names[0]} has WAL to replay", _REPORT_TIMEOUT, distances=lags)


def _await_cascade_under_patroni(seen: Observation) -> Wait | None:
    """Waits while a standby may return from the leader to its upstream, which the command may have restarted or demoted.

    Patroni may have made it synchronous meanwhile. Commits then wait for it until the leader's next cycle, and nothing in
    the leader's answer shows that. So the wait lasts a cycle of the standby, and one of the leader.
    """
    cluster = seen.keys
    leader = cluster.leader_name
    standbys = {member.name for member in cluster.members} - {leader}
    returning = [each.name for each in cluster.members if each.name in standbys and each.tags.replicatefrom in standbys]
    if not returning or leader is None or not cluster.synchronous or not seen.answer(leader).patroni:
        return None
    # Patroni's cycles have gone on while the command waited in vain for a standby that may be delayed.
    waited_before = max(0.0, seen.since(_CASCADE).at - seen.since(_REPLAY).at)
    longest = 2 * cluster.settings.loop_wait - waited_before
    return seen.wait_for_details(_CASCADE, f"{returning[0]} returns to its upstream", longest)


def _why_not_serving(before: Cluster, latest: Cluster, reading: Reading, started: Collection[str]) -> str | None:
    """Returns why the cluster does not serve as it should after the command, or None if it does."""
    if not membership.is_leading(latest.leader_member):
        return f"the server of {latest.leader_name} does not serve" if latest.leader else "there is no leader"
    writes = judge.writes(reading)
    # A standby cluster never accepts writes.
    if not writes.work and latest.settings.standby_cluster is None and (started or not _had_no_standby_for_commits(before)):
        return writes.why
    in_service = _members_in_service(before)
    # A new leader of a standby cluster does not end the former streams, so a member may still report one of those.
    may_report_former_stream = latest.settings.standby_cluster is not None and latest.leader_name != before.leader_name
    reasons = [f"{name} does not report to the DCS" for name in started if latest.member(name) is None]
    for member in latest.members:
        is_awaited = member.name in started or (member.name in in_service and reading.has_answered(member.name))
        member_picture = reading.picture.members[member.name]
        should_stream = is_awaited and member.name != latest.leader_name and member_picture.expected.is_to_stream
        is_in_doubt = may_report_former_stream and pictures.is_unknown_to_upstream(latest, member, reading.answer_by_name)
        if should_stream and (is_in_doubt or not member_picture.streams):
            errors = reading.answer_by_name[member.name].report.errors_about(error_messages.Subject.SERVER)
            reasons.append(f"{member.name} does not stream" + (f" ({errors[-1].message})" if errors else ""))
    return "; ".join(reasons) or None


def _had_no_standby_for_commits(before: Cluster) -> bool:
    """Returns whether commits waited already, because synchronous_mode_strict had no standby that streams."""
    is_strict = (
        before.synchronous and before.settings.synchronous_mode_strict and membership.is_leading(before.leader_member)
    )
    standbys = (each for each in pictures.draw(before).standbys if sync_eligibility.may_confirm(before, each.member))
    return is_strict and all(each.streams is False or before.member(each.name) is None for each in standbys)


def _new_problems(before: Cluster, latest: Cluster, reading: Reading, started: Collection[str]) -> list[str]:
    """Returns the problems that the command has caused. Most of them pass by themselves."""
    earlier_problems = _earlier_problems(before, reading, started)
    answering = {answer.name for answer in reading.answers if answer.answered}
    were_down = {member.name for member in before.members if member.state != State.RUNNING and member.name not in started}
    # The subscriber of an upgrade has another major version on purpose.
    judged_members = {name for name in answering - were_down if not latest.upgrade.is_upgrade_subscriber(name)}

    problems = []
    for finding in judge.judge(reading).needs_person:  # the verdict's problems and risks
        if finding.check in _TRANSIENT_CHECKS and (not finding.member or finding.member in judged_members):
            problems.append(finding.problem)
    problems_in_list = availability.problems_by_member(pictures.draw(latest))  # as `pgctl list` shows them
    for name, listed_problems in problems_in_list.items():
        if name in judged_members:
            problems += listed_problems

    new_problems = [problem for problem in dict.fromkeys(problems) if problem not in earlier_problems]
    if lacks_synchronous_standby(reading.picture.cluster):
        new_problems.append("no standby is synchronous yet")
    return new_problems


def _earlier_problems(before: Cluster, reading: Reading, started: Collection[str]) -> set[str]:
    """Returns the problems that existed before the command, except those of the members that it has started."""
    findings = judge.judge(Reading(before.scope, reading.now, before)).needs_person
    problems = {finding.problem for finding in findings if finding.member not in started}
    for name, listed_problems in availability.problems_by_member(pictures.draw(before)).items():
        if name not in started:
            problems.update(listed_problems)
    return problems


def _members_in_service(cluster: Cluster) -> set[str]:
    return {member.name for member in cluster.members if membership.is_streaming(member) or membership.is_leading(member)}


def lacks_synchronous_standby(cluster: Cluster) -> bool:
    """Returns whether the leader has yet to make a standby synchronous. Until it has, no failover is possible."""
    if not cluster.synchronous or cluster.settings.pause or cluster.leader is None:
        return False
    streaming = (member for member in cluster.members if membership.is_streaming(member))
    at_allowed_site = (member for member in streaming if sync_eligibility.site_allows(cluster, member.name))
    eligible = [member for member in at_allowed_site if sync_eligibility.obstacle(cluster, member) is None]
    # The leader prefers a standby that can be promoted, unless the standby's site matters more.
    site_comes_first = cluster.settings.synchronous_cross_site is not None
    promotable = [member for member in eligible if not member.tags.nofailover]
    preferred = promotable if promotable and not site_comes_first else eligible
    # The list of synchronous standbys in the DCS counts only if the present leader has written it.
    is_listed = cluster.sync.leads(cluster.leader.name) and any(cluster.sync.is_standby(member.name) for member in preferred)
    return bool(eligible) and not is_listed


def replay_lags(seen: Observation) -> dict[str, int]:
    """Returns how many bytes each standby has yet to replay."""
    leader_lsn = seen.keys.status.optime  # the leader's last WAL position in the DCS
    return {answer.name: lsns.lag(leader_lsn, answer.replayed) for answer in seen.reading.answers if answer.replayed}
