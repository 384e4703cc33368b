"""Finds a standby's hazard: a reason why it would be a bad primary although it has all WAL. Pure.

Each standby compares itself with the leader and publishes its hazard, so that an election knows it when the leader is gone.
The leader of a standby cluster is compared with its remote primary by the same functions (`pair.readiness`).

Most hazards are found by a *trial*: a member tests in advance what must work after a promotion, such as a login to each
database (`observations.Trial`).
"""

from collections.abc import Iterable
from enum import StrEnum

from pgctl.model.failover import sync_eligibility
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import FailedTrial, Trial
from pgctl.model.settings import result_parameters
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest


class Hazard(StrEnum):
    """The kinds of hazard. The values are published, and most are the ids of the checks that report them."""

    PROXY = "proxy"
    COLLATION = "collation"
    PARAMETERS = "parameters"
    DATABASE = "database"
    LIBRARY = "library"
    REPLICATION = "replication-login"
    NO_SYNCHRONOUS_STANDBY = "no-synchronous-standby"


_TEXTS: dict[str, str] = {
    Hazard.PROXY: "is reached by no proxy, so clients could not write",
    Hazard.COLLATION: "may sort text differently, so indexes on text could be corrupted",
    Hazard.PARAMETERS: "has other parameters than the primary, so queries would give other results",
    Hazard.DATABASE: "cannot use a database that the primary can",
    Hazard.LIBRARY: "lacks a library that the primary has",
    Hazard.REPLICATION: "accepts no replication connection, so no standby could follow it",
    Hazard.NO_SYNCHRONOUS_STANDBY: "has no standby that can be synchronous, so synchronous_mode_strict would block commits",
}


def describe(hazard: str) -> str:
    """Returns the hazard in words that follow the member's name. A later release may publish other hazards."""
    return _TEXTS.get(hazard, f"reports the hazard {hazard}")


def find(cluster: Cluster, member: PeerStatus, leader: PeerStatus | None) -> Hazard | None:
    """Returns the member's first hazard, from a comparison of its answer with the leader's."""
    if no_proxy_reaches(cluster, member, leader):
        return Hazard.PROXY
    if failures := _trials_failing_only_on_member(member, leader):
        return Hazard(failures[0].trial)  # a trial and its hazard have the same value
    if _failed_replication_trial(member, leader):
        return Hazard.REPLICATION
    if collation_difference(member, leader):
        return Hazard.COLLATION
    return Hazard.PARAMETERS if parameter_difference(member, leader) else None


def answers_differ(member: PeerStatus, leader: PeerStatus | None) -> bool:
    """Returns whether the same query on the same data may give another result on the member, without an error."""
    return bool(collation_difference(member, leader) or parameter_difference(member, leader))


def of_standby_cluster(cluster: Cluster) -> Hazard | None:
    """Returns the hazard of a standby cluster whose commits would wait after its promotion, for lack of a standby.

    After a switchover inside a cluster the former primary can be the synchronous standby. A remote primary cannot.
    """
    settings = cluster.settings
    is_strict = settings.synchronous_mode_strict and settings.synchronous_mode is not SyncMode.OFF
    standbys = (
        member for member in cluster.members if member.name != cluster.leader_name and membership.is_streaming(member)
    )
    has_eligible_standby = any(sync_eligibility.may_confirm(cluster, standby) for standby in standbys)
    if settings.standby_cluster is not None and is_strict and not has_eligible_standby:
        return Hazard.NO_SYNCHRONOUS_STANDBY
    return None


def no_proxy_reaches(cluster: Cluster, member: PeerStatus, leader: PeerStatus | None) -> bool:
    """Returns whether the cluster has proxies, and they would not send clients to the member.

    Either the member is missing from the proxies' `hosts` in the settings, or a probe through the proxies did not reach it.
    Both the member and the leader report such probes.
    """
    proxy = cluster.settings.proxy
    probes = (status.report.proxy for status in (member, leader) if status is not None)
    fails_probe = any(probe is not None and member.name in probe.unreached for probe in probes)
    is_unreached = member.hazard == Hazard.PROXY or fails_probe
    if proxy is None or not proxy.hosts:
        return False
    return member.name not in proxy.hosts or is_unreached


def collation_difference(member: PeerStatus, leader: PeerStatus | None) -> str | None:
    """Returns how the member's C library or ICU differs from the leader's, in words that follow the member's name."""
    if leader is None:
        return None
    for locale, version in (member.report.collations or {}).items():
        leader_version = (leader.report.collations or {}).get(locale, version)
        if leader_version != version:
            return f"has collation version {version} for {locale}, and {leader.name} has {leader_version}"
    return None


def parameter_difference(member: PeerStatus, leader: PeerStatus | None) -> str | None:
    """Returns the parameters that change results and differ from the leader's, in words that follow the member's name."""
    if leader is None or leader.report.result_parameters is None or member.report.result_parameters is None:
        return None
    differences = result_parameters.differences(member.report.result_parameters, leader.report.result_parameters)
    texts = (f"{name} '{own}' where {leader.name} has '{leaders}'" for name, own, leaders in differences)
    return f"has {', and '.join(texts)}" if differences else None


def of_promotion(cluster: Cluster, member: PeerStatus, leader: PeerStatus | None) -> str | None:
    """Describes the hazard of promoting the member, with its evidence, in words that follow the member's name.

    The hazard is found by comparing the member's status with the leader's. If that shows none, the hazard that the member
    has published is used.
    """
    hazard = find(cluster, member, leader) or member.hazard
    if not hazard:
        return None
    if hazard == Hazard.COLLATION and (difference := collation_difference(member, leader)):
        return f"{difference}, so indexes on text could be corrupted"
    if hazard == Hazard.PARAMETERS and (difference := parameter_difference(member, leader)):
        return f"{difference}, so queries would give other results"
    failures = (*_trials_failing_only_on_member(member, leader), _failed_replication_trial(member, leader))
    for failure in failures:
        if failure is not None and failure.trial == hazard:
            target = "" if hazard == Hazard.REPLICATION else f"{failure.target}: "
            return f"{describe(hazard)} ({target}{failure.message})"
    return describe(hazard)


def why_unknown(member: PeerStatus) -> str | None:
    """Returns why it is unknown whether the member has a hazard, to follow its name in a sentence."""
    count = member.report.untried_databases
    return f"has not tried {count} of its databases yet" if count else None


def why_not_judged(request: FailoverRequest, standbys: Iterable[PeerStatus]) -> str | None:
    """Returns why a switchover is refused: a member that it could promote may have a hazard. Otherwise None."""
    if request.allow_hazard:
        return None
    for standby in standbys:
        may_take_over = request.candidate in (None, standby.name) and standby.reachable and not standby.tags.nofailover
        if may_take_over and (why := why_unknown(standby)):
            return f"{standby.name} {why}"
    return None


def _trials_failing_only_on_member(member: PeerStatus, leader: PeerStatus | None) -> tuple[FailedTrial, ...]:
    """Returns the databases and libraries that fail on this member, and are known to work on the leader."""
    if leader is None or leader.report.failed_trials is None:
        return ()
    also_on_leader = {(failure.trial, failure.target) for failure in leader.report.failed_trials}
    on_member = (
        failure for failure in member.report.failed_trials or () if failure.trial in (Trial.DATABASE, Trial.LIBRARY)
    )
    return tuple(failure for failure in on_member if (failure.trial, failure.target) not in also_on_leader)


def _failed_replication_trial(member: PeerStatus, leader: PeerStatus | None) -> FailedTrial | None:
    """Returns the leader's failed trial of a replication connection to this member, or None if there is none."""
    failures = leader.report.failed_trials if leader else None
    for failure in failures or ():
        if failure.trial == Trial.REPLICATION and failure.target == member.name:
            return failure
    return None
