"""Says whether a host may go down now without an outage. It does no I/O.

A *blocker* is a sentence that says why the host must stay up. Only what the host provides counts: a standby that is broken
may be rebooted, however degraded the cluster is. A drained member counts as gone, because its host may go down at any
moment.

Every command that takes a host or a server away asks this module. It refuses, or announces the cost (`stop_costs`).
"""

import math
from collections.abc import Iterator
from dataclasses import replace

from pgctl.model.failover import hazards, request_conflicts, sync_eligibility
from pgctl.model.members.member import State, slot_name
from pgctl.model.overview import acting_leader, expectations
from pgctl.model.overview.pictures import Source
from pgctl.model.reports.dcs_servers import NOT_REPLICATED
from pgctl.model.server.error_messages import Subject
from pgctl.model.stored import membership, sync
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_list
from pgctl.verdict import commits, failover_forecast, failures, judge, quorum
from pgctl.verdict.judge import Level
from pgctl.verdict.observation import Seen
from pgctl.verdict.reading import Reading

_ETCD_MEMBERS_UNREAD = "the members of etcd could not be read, so its quorum is unknown"


def blockers(reading: Reading, name: str) -> tuple[str, ...]:
    """Returns a sentence for each reason why the host of that member, or of that etcd member, must stay up."""
    reading = reading.with_acting_leader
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
        reasons += leader_blockers(reading)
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
    if reading.own_etcd and not reading.etcd_members:
        reasons.append(_ETCD_MEMBERS_UNREAD)
    reasons += _proxy_blockers(reading, cluster, name)
    return tuple(reasons)


def departure_blockers(reading: Reading, name: str) -> Iterator[str]:
    """Yields why that host cannot leave the cluster permanently: the cluster is short of another host already."""
    cluster = reading.picture.cluster
    if name == cluster.leader_name:
        yield from _handover_blockers(reading, cluster, name)
    elif blocker := last_standby_blocker(reading, name):
        yield blocker
    if reading.own_etcd and not reading.etcd_members:
        yield _ETCD_MEMBERS_UNREAD
    # Unlike a reboot, a departure makes etcd smaller. etcd refuses it unless a majority of the remaining members is up.
    remaining = [member for member in reading.etcd_members if member.name != name]
    down = [member.name for member in remaining if member.problem]
    if down and 2 * len(down) >= len(remaining):
        yield f"etcd would lose its quorum, because it is down on {show_list(down)}"


def departure_warnings(reading: Reading, name: str) -> Iterator[str]:
    """Yields what clients lose when that host leaves. A cluster that is dismantled host by host has to accept that."""
    cluster = reading.picture.cluster
    # After a switchover it is the candidate that no longer serves as a standby.
    lost_standbys = reading.outcome.candidates[:1] if name == cluster.leader_name else (name,)
    if why := why_commits_would_wait(reading, *lost_standbys):
        yield f"commits will wait without this host, because {why}"
    yield from _proxy_blockers(reading, cluster, name)


def sign_of_life(reading: Reading, name: str) -> str | None:
    """Returns what shows that a member which is said to be lost still runs, or None. `name` may be that of its slot."""
    for answer in reading.answers:
        if answer.name == name and (answer.answered or answer.refused):
            return f"the agent of {name} answers at {reading.picture.members[name].member.api_url}"
    for answer in reading.answers:
        receivers = (sender.application_name for sender in answer.report.replication or ())
        if any(sync.is_shown_as(name, receiver) or slot_name(receiver) == name for receiver in receivers):
            return f"the server of {name} streams from {answer.name}"
    return f"the server of {name} accepts connections" if name in reading.listening else None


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
    leader = cluster.leader_name or ""
    if cluster.sync.is_standby(name) and sync_eligibility.leaves_commits_waiting(cluster, leader, without=name):
        yield "it would stay the synchronous standby, because synchronous_mode_strict has no other"
    others_drained = sorted(cluster.drains.keys() - {name})
    is_new_drain = name not in cluster.drains
    if is_new_drain and cluster.leader_name in others_drained:
        yield f"the leader {cluster.leader_name} is being drained"
    elif name == cluster.leader_name and (reasons := _handover_blockers(reading, cluster, name)):
        yield from reasons
    elif is_new_drain and _has_drained_candidate(cluster, others_drained) and _uses_last_candidate(reading, cluster, name):
        yield f"no standby would be left that can take over, while {', '.join(others_drained)} is drained"


def _handover_blockers(reading: Reading, cluster: Cluster, leader: str) -> list[str]:
    """Returns a blocker if the leader cannot go out of service until a further standby streams.

    One standby becomes the new leader, so a second one has to follow it. A delayed standby does so only after its delay,
    and one without the DCS does not learn of the change. A cluster that has no second one is exempt.
    """
    delayed = {member.name for member in cluster.members if member.delayed_by > 0}
    without_dcs = {answer.name for answer in reading.answers if reading.cannot_read_dcs(answer)}
    following = _streaming_standbys(reading, cluster) - delayed - without_dcs
    missing = sorted(set(_other_expected_standbys(cluster, leader)) - delayed - following)
    return [f"the new leader would have no standby: wait for {', '.join(missing)}"] if missing and len(following) < 2 else []


def _has_drained_candidate(cluster: Cluster, drained_members: list[str]) -> bool:
    """Returns whether one of these members could have been promoted before its drain, as it had no tag nofailover."""
    return any(not cluster.drains[member].nofailover for member in drained_members)


def _uses_last_candidate(reading: Reading, cluster: Cluster, name: str) -> bool:
    """Returns whether a drain of that member takes the only standby that could be promoted, or makes it the leader."""
    streaming = _streaming_standbys(reading, cluster)
    candidates = {standby for standby in streaming if not reading.statuses[standby].tags.nofailover}
    return len(candidates) == 1 and (name == cluster.leader_name or name in candidates)


def _streaming_standbys(reading: Reading, cluster: Cluster) -> set[str]:
    """Returns the standbys that have answered and stream, and are not drained. If nobody was asked, keys count."""
    source = Source.ANSWER if reading.answers else Source.DCS
    answering = (member for member in reading.picture.members.values() if member.source is source)
    return {
        member.name for member in answering if member.streams and member.name not in (cluster.leader_name, *cluster.drains)
    }


def _may_stream(reading: Reading, cluster: Cluster, name: str) -> bool:
    """Returns whether that standby may be streaming. If it gives no answer, its key in the DCS decides."""
    member = cluster.member(name)
    member_picture = reading.picture.members.get(name)
    if member_picture is not None and (member_picture.streams or member_picture.source is not Source.NONE):
        return member_picture.streams is not False
    return member is not None and (membership.is_streaming(member) or membership.omits_stream(member))


def _lacks_strict_standby(reading: Reading, cluster: Cluster, *absent: str) -> bool:
    """Returns whether synchronous_mode_strict would find no synchronous standby without these members."""
    return _is_strict(cluster) and not _replacements(reading, cluster, *absent)


def _is_strict(cluster: Cluster) -> bool:
    return cluster.settings.synchronous and cluster.settings.synchronous_mode_strict


def _replacements(reading: Reading, cluster: Cluster, *absent: str) -> list[str]:
    """Returns the standbys that could be synchronous without these members. One whose relay stays keeps cascading."""
    remaining = sorted(_streaming_standbys(reading, cluster) - set(absent))
    eligible = (name for name in remaining if sync_eligibility.may_confirm(cluster, reading.statuses[name]))
    return [name for name in eligible if _relay(cluster, name) in (None, *absent)]


def _relay(cluster: Cluster, name: str) -> str | None:
    """Returns the standby through which that member cascades, if it does."""
    member = cluster.member(name)
    upstream = cluster.member(expectations.upstream(cluster, member) or "") if member else None
    return upstream.name if upstream and upstream.name != cluster.leader_name and upstream.state == State.RUNNING else None


def cascading_replacement(reading: Reading, *standbys: str) -> str | None:
    """Returns the member that commits wait for in strict mode, if all that could replace these stream through them."""
    cluster = reading.cluster
    replacements = _replacements(reading, cluster, *standbys) if cluster is not None and _is_strict(cluster) else []
    return replacements[0] if cluster and replacements and all(_relay(cluster, name) for name in replacements) else None


def why_commits_would_wait(reading: Reading, *standbys: str) -> str | None:
    """Returns why commits would wait while the servers of these standbys are stopped, as a clause, or None."""
    cluster = reading.cluster
    if cluster is None or not any(_may_stream(reading, cluster, name) for name in standbys):
        return None
    if _lacks_strict_standby(reading, cluster, *standbys):
        return "synchronous_mode_strict has no other standby"
    leader = reading.leader_answer
    if leader is not None and commits.would_wait_without(cluster, leader, *standbys):
        return "synchronous_standby_names is set and synchronous_mode is off"
    # With quorum commit, as many standbys as `/sync` has for its quorum may be absent.
    is_needed = cluster.synchronous and sum(map(cluster.sync.is_standby, standbys)) > cluster.sync.quorum
    if is_needed and acting_leader.without_dcs(cluster, reading.answers):
        return f"{cluster.leader_name} cannot choose another synchronous standby without the DCS"
    return None


def leader_blockers(reading: Reading) -> Iterator[str]:
    """Yields why the leader's server must not be lost: the failover that would follow is impossible, delayed or harmful."""
    cluster = reading.known_cluster or reading.picture.cluster
    # The forecast leaves out the servers of the DCS, because only the loss of a host affects their quorum.
    failover = failover_forecast.failover(replace(reading, etcd_members=(), dcs=NOT_REPLICATED))
    leader = reading.statuses.get(reading.last_leader)
    if not failover.candidates:
        yield f"it is the leader, and failover is {failover.text}"
        return
    if acting_leader.without_dcs(cluster, reading.answers):
        yield "it cannot reach the DCS, so the standbys would wait for its lease to end. Switch over first"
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
    if _lacks_strict_standby(reading, cluster, best):
        yield f"{best} would take over without a synchronous standby, and with synchronous_mode_strict commits would wait"


def _standby_blockers(reading: Reading, cluster: Cluster, name: str) -> Iterator[str]:
    """Yields the first reason, if any, why the cluster cannot do without this standby now."""
    status = reading.statuses.get(name)
    leader = reading.statuses.get(cluster.leader_name or "")
    is_in_service = _may_stream(reading, cluster, name)
    if leader is None or leader.state != State.RUNNING:
        if status is not None and status.state == State.RUNNING:
            yield "no leader runs, and this member may be needed to take over"
    elif leader.failsafe is True and acting_leader.without_dcs(cluster, reading.answers):
        yield f"{leader.name} continues in failsafe mode, and needs every member"
    elif why := why_commits_would_wait(reading, name):
        yield f"commits would wait for it, because {why}"
    elif cluster.settings.pause and cluster.synchronous and cluster.sync.is_standby(name) and is_in_service:
        yield "it is a synchronous standby, and the cluster is in maintenance mode: commits could wait for it"
    elif blocker := last_standby_blocker(reading, name):
        yield blocker


def last_standby_blocker(reading: Reading, name: str) -> str | None:
    """Returns a blocker if only this standby streams, in a cluster that is meant to have more."""
    cluster = reading.known_cluster or reading.picture.cluster
    missing = _other_expected_standbys(cluster, name)
    if not missing or not _may_stream(reading, cluster, name) or _streaming_standbys(reading, cluster) - {name}:
        return None
    awaited = (f"the end of the drain of {other}" if other in cluster.drains else other for other in missing)
    kind = "in service" if cluster.drains.keys() & missing else "that streams"
    if any(other in reading.listening or reading.picture.members[other].streams for other in missing):
        kind = "in service"  # another server may stream too, but has no agent that could promote it
    return f"it is the last standby {kind}: wait for {', '.join(awaited)}"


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
