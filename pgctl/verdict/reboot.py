"""Whether a host may go down now without an outage. Pure.

Only what the host provides counts: a standby that is broken may be rebooted, however degraded the cluster is. A drained
member counts as gone, because its host may go down at any moment.
"""

import math
from collections.abc import Iterator
from dataclasses import replace

from pgctl.model.failover import hazards, request_conflicts, sync_eligibility
from pgctl.model.members.member import State
from pgctl.model.overview import expectations
from pgctl.model.overview.pictures import Source
from pgctl.model.reports.dcs_servers import NOT_REPLICATED
from pgctl.model.server.error_messages import Subject
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.verdict import commits, failover_forecast, failures, judge, quorum
from pgctl.verdict.failover_forecast import Failover
from pgctl.verdict.judge import Level
from pgctl.verdict.observation import Seen
from pgctl.verdict.reading import Reading

ETCD_MEMBERS_UNREAD = "the members of etcd could not be read, so its quorum is unknown"


def blockers(reading: Reading, name: str) -> tuple[str, ...]:
    """A sentence for each reason why the host of that member, or of that etcd member, must stay up."""
    verdict = judge.judge(reading)
    cluster = reading.cluster
    if reading.is_denied:
        return ("the DCS denies access, so the state of the cluster is unknown",)
    if cluster is None:
        return ("the DCS does not answer: no standby can be promoted, and failsafe mode needs every member",)
    if verdict.level is Level.UNKNOWN:
        return (f"the state of the cluster is unknown. {verdict.summary}",)
    shortfall = reading.quorum_loss_without(name, *reading.dcs_hosts_in_doubt, *cluster.drains)
    if name == cluster.leader_name:
        failover = failover_forecast.failover(
            replace(reading, etcd_members=(), dcs=NOT_REPLICATED)
        )  # the quorum is `shortfall`
        role = _of_leader(reading, cluster, failover)
    else:
        role = _of_standby(reading, cluster, name)
    stays_down = (f"its {each.work} would stay down: {each.message}" for each in reading.failures(name, Subject.FILES))
    is_in_service = name == cluster.leader_name or (name in _streaming(reading, cluster._replace(drains={})))
    return (
        *role,
        *(stays_down if is_in_service else ()),
        *((shortfall,) if shortfall else ()),
        *_of_proxies(reading, cluster, name),
    )


def unchecked_blockers(reading: Reading, name: str) -> tuple[str, ...]:
    """Returns a sentence for each blocker that could not be looked for. Consent is given with that qualification."""
    seen, why = quorum.survives_loss_of(reading, name, *reading.picture.cluster.drains)
    return (f"whether the DCS keeps its quorum without it, because {why}",) if seen is Seen.NOT_CHECKED else ()


def drain_blockers(reading: Reading, name: str) -> tuple[str, ...]:
    """Returns a sentence for each reason why that member cannot be drained. A drain lasts, so it asks more than a reboot."""
    reasons = blockers(reading, name)
    return reasons or tuple(_of_drain(reading, reading.picture.cluster, name))


def _of_drain(reading: Reading, cluster: Cluster, name: str) -> Iterator[str]:
    if cluster.upgrade.open or cluster.upgrade.is_upgrade_subscriber(name):
        yield "a major upgrade is not finished"
    if conflict := request_conflicts.against_stop_of(cluster, name, reading.now):
        yield f"a {conflict}"
    others = _streaming(reading, cluster) - {name}
    drained = sorted(cluster.drains.keys() - {name})
    leads = name == cluster.leader_name
    if cluster.leader_name in drained and name not in cluster.drains:
        yield f"the leader {cluster.leader_name} is being drained"
    elif leads and len(others) < 2 and (missing := sorted(set(_missing(cluster, name)) - others)):
        yield f"the new leader would have no standby: wait for {', '.join(missing)}"
    elif name not in cluster.drains and any(not cluster.drains[each].nofailover for each in drained):
        candidates = {each for each in _streaming(reading, cluster) if not reading.statuses[each].tags.nofailover}
        if len(candidates) == 1 and (leads or name in candidates):
            yield f"no standby would be left that can take over, while {', '.join(drained)} is drained"


def _streaming(reading: Reading, cluster: Cluster) -> set[str]:
    """The standbys that have answered and stream, and are not drained."""
    answering = (each for each in reading.picture.members.values() if each.source is Source.ANSWER)
    return {each.name for each in answering if each.streams and each.name not in (cluster.leader_name, *cluster.drains)}


def _may_stream(reading: Reading, cluster: Cluster, name: str) -> bool:
    """Whether the cluster may depend on that standby. One that gives no answer counts until its key says otherwise."""
    member = cluster.member(name)
    shown = reading.picture.members.get(name)
    if shown is not None and shown.source is not Source.NONE:
        return shown.streams is not False
    return member is not None and (membership.is_streaming(member) or membership.omits_stream(member))


def _commits_would_wait(reading: Reading, cluster: Cluster, *gone: str) -> bool:
    """Whether strict mode would find no synchronous standby without these."""
    left = (reading.answer_by_name[name] for name in _streaming(reading, cluster) - set(gone))
    strict = cluster.settings.synchronous and cluster.settings.synchronous_mode_strict
    return strict and not any(sync_eligibility.may_confirm(cluster, each) for each in left)


def _of_leader(reading: Reading, cluster: Cluster, failover: Failover) -> Iterator[str]:
    leader = reading.statuses.get(reading.last_leader)
    if not failover.candidates:
        yield f"it is the leader, and failover is {failover.text}"
        return
    best = failover.candidates[0]
    if not reading.statuses[best].answered:
        yield f"{best} would have to take over, and its agent does not answer"
    if wait := reading.statuses[best].may_lead_in:  # only a leader whose agent still answers can release it earlier
        yield f"{best} has just booted, and in failsafe mode may not take over for another {math.ceil(wait)} s"
    if hazard := hazards.of_promotion(cluster, reading.statuses[best], leader) or hazards.untried(reading.statuses[best]):
        yield f"{best} would take over, which {hazard}"
    if failure := failures.promotion_warning(reading, best):
        yield f"{best} would take over, which {failure}"
    if _commits_would_wait(reading, cluster, best):
        yield f"{best} would take over without a synchronous standby, and with synchronous_mode_strict commits would wait"


def _of_standby(reading: Reading, cluster: Cluster, name: str) -> Iterator[str]:
    streaming = _streaming(reading, cluster)
    status = reading.statuses.get(name)
    leader = reading.statuses.get(cluster.leader_name or "")
    if leader is None or leader.state != State.RUNNING:
        if status is not None and status.state == State.RUNNING:
            yield "no leader runs, and this member may be needed to take over"
    elif leader.failsafe is True and reading.cannot_read_dcs(leader):
        yield f"{leader.name} continues in failsafe mode, and needs every member"
    elif not _may_stream(reading, cluster, name):
        return
    elif _commits_would_wait(reading, cluster, name):
        yield "no other standby can be synchronous, and with synchronous_mode_strict commits would wait"
    elif commits.would_wait_without(cluster, leader, name):
        yield "commits would wait for it, because synchronous_standby_names is set and synchronous_mode is off"
    elif cluster.settings.pause and cluster.synchronous and cluster.sync.is_standby(name):
        yield "it is a synchronous standby, and the cluster is in maintenance mode: commits could wait for it"
    elif streaming <= {name} and (missing := _missing(cluster, name)):
        awaited = (f"the end of the drain of {each}" if each in cluster.drains else each for each in missing)
        kind = "in service" if cluster.drains.keys() & missing else "that streams"
        yield f"it is the last standby {kind}: wait for {', '.join(awaited)}"


def _missing(cluster: Cluster, name: str) -> list[str]:
    """The other standbys that are meant to stream."""
    others = (each for each in membership.with_silent(cluster) if each.name not in (name, cluster.leader_name))
    return [each.name for each in others if expectations.of_member(cluster, each).is_to_stream]


def _of_proxies(reading: Reading, cluster: Cluster, name: str) -> Iterator[str]:
    proxy = cluster.settings.proxy
    leader = reading.answer_by_name.get(cluster.leader_name or "")
    if proxy is None or leader is None:
        return
    hosts = proxy.hosts.keys() - (cluster.drains.keys() - {name})
    up = (each for each in reading.answers if each.answered and each.name in hosts)
    if [each.name for each in up if not hazards.no_proxy_reaches(cluster, each, leader)] == [name]:
        yield f"no other host has a working proxy{f' for {proxy.virtual_address}' if proxy.virtual_address else ''}"
