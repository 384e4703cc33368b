"""Why a standby that has all WAL would still be a bad primary. Pure."""

from collections.abc import Mapping

from pgctl.model import election, inspection
from pgctl.model.cluster import Cluster
from pgctl.model.failover_request import FailoverRequest
from pgctl.model.peer_status import PeerStatus


def no_proxy_reaches(cluster: Cluster, member: PeerStatus, leader: PeerStatus | None) -> bool:
    """Whether clients could not reach it: by the settings, or by the probe of its own agent or the leader's."""
    proxy = cluster.settings.proxy
    probes = (inspection.of(each).proxy for each in (member, leader) if each is not None)
    probed = any(probe is not None and member.name in probe.unreached for probe in probes)
    return proxy is not None and bool(proxy.hosts) and (member.name not in proxy.hosts or probed)


def other_collation(member: PeerStatus, leader: PeerStatus | None) -> str | None:
    """How its C library or ICU differs from the leader's, after the member's name in a sentence."""
    if leader is None or not (locales := inspection.of(member).sorts_unlike(inspection.of(leader))):
        return None
    own, leaders = (inspection.of(each).collations[locales[0]] for each in (member, leader))
    return f"has collation version {own} for {locales[0]}, and {leader.name} has {leaders}"


def of_promotion(cluster: Cluster, member: PeerStatus, leader: PeerStatus | None) -> str | None:
    """The first hazard, after the member's name in a sentence."""
    if no_proxy_reaches(cluster, member, leader):
        return "is reached by no proxy, so clients could not write"
    differs = other_collation(member, leader)
    return differs and f"{differs}, so indexes on text could be corrupted"


def of_request(cluster: Cluster, request: FailoverRequest, statuses: Mapping[str, PeerStatus]) -> tuple[str, ...]:
    """A sentence for each member with a hazard that the request could make the leader."""
    held, members = election.of_answers(cluster, statuses, request), election.candidates(cluster, statuses)
    names = (request.candidate,) if request.candidate else election.eligible(held, members)
    found = ((each.name, of_promotion(cluster, each, held.leader)) for each in members if each.name in names)
    return tuple(f"{name} {hazard}" for name, hazard in found if hazard)
