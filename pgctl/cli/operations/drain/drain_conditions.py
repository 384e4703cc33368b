"""This module has the conditions that `pgctl drain` and `pgctl undrain` wait for. It does no I/O.

A `Condition` takes the name of the drained member and a reading, and returns what is still missing, or None if it holds.

The *virtual address* is the cluster's virtual IP address, which one of the proxy hosts holds at a time.
"""

from collections.abc import Callable
from dataclasses import replace

from pgctl.cli.procedures import outcome
from pgctl.cli.procedures.procedure import Observation, Wait
from pgctl.model.overview import agent_advice
from pgctl.model.overview.pictures import MemberPicture, Source
from pgctl.model.stored import membership, sync
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import OutcomeUnknown, PgctlError
from pgctl.verdict import drained, judge
from pgctl.verdict.reading import Reading

STEP_TIMEOUT = 120.0
"""Seconds for which a step waits for its condition."""

Condition = Callable[[str, Reading], str | None]


def wait_for(condition: Condition, name: str, seen: Observation, hint: str = "") -> Wait | None:
    """Returns a Wait, or None once the condition holds for that member. Raises OutcomeUnknown when the time is up."""
    missing = seen.dcs_problem or condition(name, seen.reading)
    return None if missing is None else wait_or_raise(seen, "condition", missing, hint)


def wait_or_raise(seen: Observation, subject: str, missing: str, hint: str = "") -> Wait:
    """Returns a Wait for what is `missing`. Raises OutcomeUnknown when the time is up."""
    if not isinstance(wait := seen.wait(subject, missing, STEP_TIMEOUT), Wait):
        raise OutcomeUnknown(f"the command stopped waiting, because {missing}", hint=hint)
    return wait


def why_still_needed(before: Cluster, name: str, reading: Reading) -> str | None:
    """Returns why the cluster still depends on the member, as a synchronous standby or as an upstream, or None.

    Raises PgctlError if waiting cannot help, because the drain has ended or the member has become the leader.
    """
    cluster = reading.picture.cluster
    member = cluster.member(name)
    if name not in cluster.drains:
        raise PgctlError(f"another user has ended the drain of {name}")
    if cluster.leader_name == name:
        raise PgctlError(f"{name} has become the leader meanwhile")
    if member is None or not member.drained:
        return f"the agent of {name} has not applied the drain"
    confirms_commits = _leader_counts_as_synchronous(name, reading)
    # Both must have dropped the member: the list of synchronous standbys in the DCS, and the leader's server.
    if cluster.synchronous and (cluster.sync.lists(name) or confirms_commits):
        return f"{name} is still a synchronous standby"
    if reason := _why_cascade_remains(before, name, reading):
        return reason
    return "no other standby is synchronous yet" if outcome.lacks_synchronous_standby(cluster) else None


def _leader_counts_as_synchronous(name: str, reading: Reading) -> bool:
    """Returns whether the leader's pg_stat_replication shows the member as a synchronous standby."""
    leader_status = reading.answer_by_name.get(reading.last_leader)
    senders = leader_status.report.replication if leader_status else None
    return any(sender.application_name == name and sender.sync_state in ("sync", "quorum") for sender in senders or ())


def _why_cascade_remains(before: Cluster, name: str, reading: Reading) -> str | None:
    """Returns which standby that cascaded from the member has not moved to the leader yet, or None.

    Each must leave the member, and must stream from the leader if it streamed before the drain.
    """
    for standby in _cascading_standbys(name, reading):
        if standby.upstream != name and _is_receiver(standby.name, name, reading):
            return f"{standby.name} still streams from {name}"
        if standby.lacks_stream and membership.is_streaming(before.member(standby.name)):
            return f"{standby.name} does not stream from the leader yet"
    stranded = [standby.name for standby in receivers_without_agent(name, reading)]
    return f"{name} still sends WAL to {stranded[0]}, whose agent does not answer" if stranded else None


def _cascading_standbys(name: str, reading: Reading) -> list[MemberPicture]:
    """Returns the standbys whose tag replicatefrom names that member."""
    return [
        standby for standby in reading.picture.standbys if standby.member.tags.replicatefrom == name and standby.name != name
    ]


def _receivers(name: str, reading: Reading) -> list[str]:
    """Returns the application names of all that stream from that member."""
    senders = reading.answer_by_name[name].report.replication if reading.has_answered(name) else None
    return [sender.application_name for sender in senders or () if sender.state == "streaming"]


def _is_receiver(standby: str, upstream: str, reading: Reading) -> bool:
    return any(sync.is_shown_as(standby, receiver) for receiver in _receivers(upstream, reading))


def standbys_that_would_stay(name: str, reading: Reading) -> list[str]:
    """Returns the standbys that would keep streaming from the drained member, because they run Patroni."""
    cluster = reading.picture.cluster
    return [
        standby.name
        for standby in _cascading_standbys(name, reading)
        if standby.streams and agent_advice.programs(cluster, standby.name, reading.answers) == (agent_advice.PATRONI,)
    ]


def receivers_without_agent(name: str, reading: Reading) -> list[MemberPicture]:
    """Returns the members that this one lists as streaming, and whose agent is not seen to run. Their tags may be unknown.

    Such a host may be lost, or merely out of the command's reach. Its `streams` is true only if neither seems to be so.
    """
    unserved = {answer.name for answer in reading.answers if answer.unserved}
    silent = (standby for standby in reading.picture.standbys if standby.source is Source.NONE or standby.name in unserved)
    return [standby for standby in silent if _is_receiver(standby.name, name, reading)]


def non_member_receivers(name: str, reading: Reading) -> list[str]:
    """Returns the non-members that stream from this standby, such as a standby cluster or a logical consumer."""
    receivers = () if name == reading.last_leader else _receivers(name, reading)
    return [
        receiver
        for receiver in receivers
        if not any(sync.is_shown_as(member, receiver) for member in reading.picture.members)
    ]


def why_address_not_moved(name: str, reading: Reading) -> str | None:
    """Returns why the virtual address has not moved to another host yet, or None. An unreachable host may have it."""
    proxy = reading.picture.cluster.settings.proxy
    other_hosts = [host for host in (proxy.hosts if proxy else ()) if host != name]
    if name in reading.answer_by_name and reading.answer_by_name[name].report.holds_address:
        return f"pgctl-proxy.service on {name} has not given up the virtual address"
    is_taken = any(
        not reading.has_answered(host) or reading.answer_by_name[host].report.holds_address for host in other_hosts
    )
    return None if is_taken or not other_hosts else "no other host has taken the virtual address"


def why_still_absent(name: str, reading: Reading) -> str | None:
    """Returns why the member's host is not fully back yet, judged as if there were no drain, or None.

    If the cluster is down there is nothing to wait for, because it may need the member as it is.
    """
    cluster = reading.picture.cluster
    # The problems that a member reports itself, such as a setting with which it failed to start, do not end by waiting.
    members = tuple(member._replace(problems=()) for member in cluster.members)
    verdict = judge.judge(replace(reading, cluster=cluster._replace(members=members, drains={})))
    if verdict.level is judge.Level.DOWN or name == reading.last_leader:
        return None
    if not reading.has_answered(name):
        return f"{name} is unreachable"
    if reading.answer_by_name[name].may_lead_in:  # the seconds for which it may not become the leader after a boot
        return f"{name} has just booted, and may not take over yet"
    # These are the findings that a drain excuses, because they only say that the member's host is away.
    absence_findings = (finding for finding in verdict.needs_person if finding.check in drained.ABSENCE_CHECKS)
    return next((finding.problem for finding in absence_findings if finding.member == name), None)


def why_not_serving(name: str, reading: Reading) -> str | None:
    """Returns why the member is not back in service, as far as its own configuration allows that, or None."""
    cluster = reading.picture.cluster
    member = cluster.member(name)
    if member is None or not reading.has_answered(name):
        return f"{name} is unreachable"
    if member.drained:
        return f"the agent of {name} has not ended the drain"
    if cluster.leader is None:
        # An election is awaited only if it can succeed: it has candidates, and maintenance mode is off.
        return "there is no leader yet" if reading.outcome.candidates and not cluster.settings.pause else None
    if cluster.leader_name == name:
        return None if membership.is_leading(member) else f"the server of {name} does not serve"
    if reading.picture.members[name].expected.is_to_stream and not membership.is_streaming(member):
        return f"{name} does not stream"
    return "no standby is synchronous yet" if outcome.lacks_synchronous_standby(cluster) else None
