"""Says whether a host may go down now without an outage. It does no I/O.

A *blocker* is a sentence that says why the host must stay up. Only what the host provides counts: a standby that is broken
may be rebooted, however degraded the cluster is. A drained member counts as gone, because its host may go down at any
moment.
"""

import math
from collections.abc import Iterator
from dataclasses import replace

from pgctl.model.failover import hazards, request_conflicts, sync_eligibility
from pgctl.model.members.member import State
from pgctl.model.overview import expectations
from pgctl.model.overview.pictures import Source
from pgctl.model.reports.dcs_servers import NOT_REPLICATED
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.error_messages import Subject
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_list
from pgctl.verdict import commits, failover_forecast, failures, judge, quorum
from pgctl.verdict.failover_forecast import Failover
from pgctl.verdict.judge import Level
from pgctl.verdict.observation import Seen
from pgctl.verdict.reading import Reading

ETCD_MEMBERS_UNREAD = "the members of etcd could not be read, so its quorum is unknown"


def blockers(reading: Reading, name: str) -> tuple[str, ...]:
    """Returns a sentence for each reason why the host of that member, or of that etcd member, must stay up."""
    verdict = judge.judge(reading)
    cluster = reading.cluster
    if reading.is_denied:
        return ("the DCS denies access, so the state of the cluster is unknown",)
    if cluster is None:
        return ("the DCS does not answer: no standby can be promoted, and failsafe mode needs every member",)
    if verdict.level is Level.UNKNOWN:
        return (f"the state of the cluster is unknown. {verdict.summary}",)

    reasons: list[str] = []
    is_leader = name == cluster.leader_name
    if is_leader:
        # The forecast leaves out the servers of the DCS, because their quorum is judged below.
        failover = failover_forecast.failover(replace(reading, etcd_members=(), dcs=NOT_REPLICATED))
        reasons += _leader_blockers(reading, cluster, failover)
    else:
        reasons += _standby_blockers(reading, cluster, name)
    # Files with which the server or agent could not start again matter only if the member is in service, drained or not.
    if is_leader or name in _streaming_standbys(reading, cluster._replace(drains={})):
        for error in reading.failures(name, Subject.FILES):
            reasons.append(f"its {error.work} would stay down: {error.message}")
    if quorum_loss := reading.quorum_loss_without(name, *reading.dcs_hosts_in_doubt, *cluster.drains):
        doubtful_hosts = [host for host in reading.dcs_hosts_in_doubt if host != name]
        reasons.append(
            f"{quorum_loss}, not counting {show_list(doubtful_hosts)}, which may be lost" if doubtful_hosts else quorum_loss
        )
    if reading.dcs.is_unanswered:
        reasons.append(f"the servers of the DCS could not be listed, so its quorum is unknown: {reading.dcs.unknown}")
    reasons += _proxy_blockers(reading, cluster, name)
    return tuple(reasons)


def unchecked_blockers(reading: Reading, name: str) -> tuple[str, ...]:
    """Returns a sentence for each possible blocker that could not be checked. It does not forbid the reboot."""
    seen, why = quorum.survives_loss_of(reading, name, *reading.picture.cluster.drains)
    return (f"whether the DCS keeps its quorum without it, because {why}",) if seen is Seen.NOT_CHECKED else ()


def drain_blockers(reading: Reading, name: str) -> tuple[str, ...]:
    """Returns a sentence for each reason why that member cannot be drained. A drain lasts, so it asks more than a reboot."""
    reasons = blockers(reading, name)
    return reasons or tuple(_further_drain_blockers(reading, reading.picture.cluster, name))


def _further_drain_blockers(reading: Reading, cluster: Cluster, name: str) -> Iterator[str]:
    """Yields what forbids a drain of that member, although its host could be rebooted."""
    if cluster.upgrade.open or cluster.upgrade.is_upgrade_subscriber(name):
        yield "a major upgrade is not finished"
    if conflict := request_conflicts.against_stop_of(cluster, name, reading.now):
        yield f"a {conflict}"
    streaming = _streaming_standbys(reading, cluster)
    others_drained = sorted(cluster.drains.keys() - {name})
    is_new_drain = name not in cluster.drains
    if is_new_drain and cluster.leader_name in others_drained:
        yield f"the leader {cluster.leader_name} is being drained"
    elif name == cluster.leader_name and (missing := _standbys_needed_for_handover(cluster, name, streaming)):
        yield f"the new leader would have no standby: wait for {', '.join(missing)}"
    elif is_new_drain and _has_drained_candidate(cluster, others_drained) and _uses_last_candidate(reading, cluster, name):
        yield f"no standby would be left that can take over, while {', '.join(others_drained)} is drained"


def _standbys_needed_for_handover(cluster: Cluster, leader: str, streaming: set[str]) -> list[str]:
    """Returns the standbys that do not stream, if a drain of the leader has to wait for one of them.

    One standby becomes the new leader, so a second one has to stream. A cluster that has no second one is exempt.
    """
    others_streaming = streaming - {leader}
    if len(others_streaming) >= 2:
        return []
    return sorted(set(_other_expected_standbys(cluster, leader)) - others_streaming)


def _has_drained_candidate(cluster: Cluster, drained_members: list[str]) -> bool:
    """Returns whether one of these members could have been promoted before its drain, as it had no tag nofailover."""
    return any(not cluster.drains[member].nofailover for member in drained_members)


def _uses_last_candidate(reading: Reading, cluster: Cluster, name: str) -> bool:
    """Returns whether a drain of that member takes the only standby that could be promoted, or makes it the leader."""
    streaming = _streaming_standbys(reading, cluster)
    candidates = {standby for standby in streaming if not reading.statuses[standby].tags.nofailover}
    return len(candidates) == 1 and (name == cluster.leader_name or name in candidates)


def _streaming_standbys(reading: Reading, cluster: Cluster) -> set[str]:
    """Returns the standbys that have answered and stream, and are not drained."""
    answering = (member for member in reading.picture.members.values() if member.source is Source.ANSWER)
    return {
        member.name for member in answering if member.streams and member.name not in (cluster.leader_name, *cluster.drains)
    }


def _may_stream(reading: Reading, cluster: Cluster, name: str) -> bool:
    """Returns whether that standby may be streaming. If it gives no answer, its key in the DCS decides."""
    member = cluster.member(name)
    member_picture = reading.picture.members.get(name)
    if member_picture is not None and member_picture.source is not Source.NONE:
        return member_picture.streams is not False
    return member is not None and (membership.is_streaming(member) or membership.omits_stream(member))


def _commits_would_wait(reading: Reading, cluster: Cluster, *absent: str) -> bool:
    """Returns whether synchronous_mode_strict would find no synchronous standby without these members."""
    remaining = (reading.answer_by_name[name] for name in _streaming_standbys(reading, cluster) - set(absent))
    is_strict = cluster.settings.synchronous and cluster.settings.synchronous_mode_strict
    return is_strict and not any(sync_eligibility.may_confirm(cluster, standby) for standby in remaining)


def _leader_blockers(reading: Reading, cluster: Cluster, failover: Failover) -> Iterator[str]:
    """Yields why the leader's host must stay up: the failover that would follow is impossible, delayed or harmful."""
    leader = reading.statuses.get(reading.last_leader)
    if not failover.candidates:
        yield f"it is the leader, and failover is {failover.text}"
        return
    best = failover.candidates[0]
    best_status = reading.statuses[best]
    if not best_status.answered:
        yield f"{best} would have to take over, and its agent does not answer"
    if wait_s := best_status.may_lead_in:  # only the leader's agent could cut this wait short
        yield f"{best} has just booted, and in failsafe mode may not take over for another {math.ceil(wait_s)} s"
    if hazard := hazards.of_promotion(cluster, best_status, leader) or hazards.why_unknown(best_status):
        yield f"{best} would take over, which {hazard}"
    if failure := failures.promotion_warning(reading, best):
        yield f"{best} would take over, which {failure}"
    if _commits_would_wait(reading, cluster, best):
        yield f"{best} would take over without a synchronous standby, and with synchronous_mode_strict commits would wait"


def _standby_blockers(reading: Reading, cluster: Cluster, name: str) -> Iterator[str]:
    """Yields the first reason, if any, why the cluster cannot do without this standby now."""
    status = reading.statuses.get(name)
    leader = reading.statuses.get(cluster.leader_name or "")
    if leader is None or leader.state != State.RUNNING:
        if status is not None and status.state == State.RUNNING:
            yield "no leader runs, and this member may be needed to take over"
    elif leader.failsafe is True and reading.cannot_read_dcs(leader):
        yield f"{leader.name} continues in failsafe mode, and needs every member"
    elif _may_stream(reading, cluster, name):
        yield from _replication_blockers(reading, cluster, leader, name)


def _replication_blockers(reading: Reading, cluster: Cluster, leader: PeerStatus, name: str) -> Iterator[str]:
    """Yields the first reason, if any, why the running leader needs this standby to keep streaming."""
    is_no_other_streaming = _streaming_standbys(reading, cluster) <= {name}
    if _commits_would_wait(reading, cluster, name):
        yield "no other standby can be synchronous, and with synchronous_mode_strict commits would wait"
    elif commits.would_wait_without(cluster, leader, name):
        yield "commits would wait for it, because synchronous_standby_names is set and synchronous_mode is off"
    elif cluster.settings.pause and cluster.synchronous and cluster.sync.is_standby(name):
        yield "it is a synchronous standby, and the cluster is in maintenance mode: commits could wait for it"
    elif is_no_other_streaming and (missing := _other_expected_standbys(cluster, name)):
        awaited = (f"the end of the drain of {other}" if other in cluster.drains else other for other in missing)
        kind = "in service" if cluster.drains.keys() & missing else "that streams"
        yield f"it is the last standby {kind}: wait for {', '.join(awaited)}"


def _other_expected_standbys(cluster: Cluster, name: str) -> list[str]:
    """Returns the standbys other than `name` that are meant to stream, whether they do or not."""
    others = (member for member in membership.with_silent(cluster) if member.name not in (name, cluster.leader_name))
    return [member.name for member in others if expectations.of_member(cluster, member).is_to_stream]


def _proxy_blockers(reading: Reading, cluster: Cluster, name: str) -> Iterator[str]:
    """Yields a blocker if that member's host has the only working proxy."""
    proxy = cluster.settings.proxy
    leader = reading.answer_by_name.get(cluster.leader_name or "")
    if proxy is None or leader is None:
        return
    others_drained = cluster.drains.keys() - {name}
    hosts = proxy.hosts.keys() - others_drained
    answering = (answer for answer in reading.answers if answer.answered and answer.name in hosts)
    working = [answer.name for answer in answering if not hazards.no_proxy_reaches(cluster, answer, leader)]
    if working == [name]:
        for_address = f" for {proxy.virtual_address}" if proxy.virtual_address else ""
        yield f"no other host has a working proxy{for_address}"
