"""Judges for each site whether the cluster would survive its loss. Pure.

The cluster survives if it accepts writes again without an operator. That needs a quorum of etcd's members, and a primary.
If the primary is in the lost site, the election is held without the members there.
"""

from collections.abc import Iterator, Mapping, Set
from typing import NamedTuple

from pgctl.model.failover import failover_outcome, sites, sync_eligibility
from pgctl.model.failover.failover_outcome import Outcome
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings.settings_table import CrossSite
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.verdict import promises
from pgctl.verdict.observation import Seen
from pgctl.verdict.reading import Reading


class SiteLoss(NamedTuple):
    """This is what the loss of one site would do to the cluster now. The fields are those of JSON and YAML."""

    site: str
    survived: bool | None
    """The cluster would accept writes again by itself. None means that this is not known."""
    lossless: bool
    """The primary afterwards is known to have every acknowledged commit."""
    text: str


def losses(reading: Reading) -> tuple[SiteLoss, ...]:
    """Returns what the loss of each site would do. It returns nothing without sites, or without a leader that runs."""
    cluster = reading.cluster
    site_by_host = sites.by_host(cluster) if cluster is not None else {}
    if cluster is None or not site_by_host:
        return ()
    leader = reading.statuses.get(cluster.leader_name or "")
    if leader is None or not leader.reachable:
        return ()
    hosts = {*(member.name for member in cluster.members), *(etcd_member.name for etcd_member in reading.etcd_members)}
    site_names = sorted({site for host, site in site_by_host.items() if host in hosts})
    if hosts_without_site := _hosts_without_site(reading, cluster, site_by_host):
        names = ", ".join(hosts_without_site)
        text = f"it is unknown whether the cluster survives its loss, because no site is known for {names}"
        return tuple(SiteLoss(site, survived=None, lossless=False, text=text) for site in site_names)
    if hosts_in_doubt := sorted({*reading.in_doubt, *reading.dcs_hosts_in_doubt}):
        text = f"it is unknown whether the cluster survives its loss, because of no answer from {', '.join(hosts_in_doubt)}"
        return tuple(SiteLoss(site, survived=None, lossless=False, text=text) for site in site_names)
    return tuple(
        _site_loss(reading, cluster, site, {host for host in site_by_host if site_by_host[host] == site})
        for site in site_names
    )


def _hosts_without_site(reading: Reading, cluster: Cluster, site_by_host: Mapping[str, str]) -> list[str]:
    """Returns the hosts that count for the cluster now, and could be in any site."""
    members = {str(member.name) for member in cluster.members}
    etcd_hosts = {etcd_member.name for etcd_member in reading.etcd_members if not etcd_member.problem}
    return sorted((members | etcd_hosts) - site_by_host.keys())


def _site_loss(reading: Reading, cluster: Cluster, site: str, lost_hosts: Set[str]) -> SiteLoss:
    """Returns what happens if the hosts of one site fail at once."""
    leader = cluster.leader_name or ""
    obstacles = list(_quorum_obstacles(reading, lost_hosts))
    if leader in lost_hosts:
        unreachable = {name: PeerStatus(name, reachable=False) for name in lost_hosts if name != leader}
        outcome = failover_outcome.if_leader_fails(cluster, {**reading.statuses, **unreachable})
        obstacles += _failover_obstacles(cluster, outcome, lost_hosts)
        next_leader = outcome.candidates[0] if outcome.candidates else None
        lossless = outcome.lossless and promises.observe(promises.COMMITS_WAIT, reading).seen is Seen.HOLDS
        commits = "with every acknowledged commit" if lossless else "but the last commits may be lost"
        result = f"{next_leader} takes over, {commits}"
    else:
        next_leader = leader
        lossless = True
        result = f"{leader} remains the leader"
    if next_leader is not None and _commits_would_wait(reading, cluster, next_leader, lost_hosts):
        obstacles.append("commits would wait, because synchronous_mode_strict is on and no standby would be left")
    if obstacles:
        return SiteLoss(
            site, survived=False, lossless=False, text=f"the cluster does not survive its loss: {', and '.join(obstacles)}"
        )
    # The sites of all servers of a DCS are known only if it is the etcd that `pgctl setup` runs.
    condition = "" if reading.etcd_members else " if the DCS keeps its quorum"
    return SiteLoss(site, survived=True, lossless=lossless, text=f"the cluster survives its loss{condition}: {result}")


def _quorum_obstacles(reading: Reading, lost_hosts: Set[str]) -> Iterator[str]:
    """Yields a sentence if the DCS would have no quorum without these hosts."""
    remaining = sum(not etcd_member.problem and etcd_member.name not in lost_hosts for etcd_member in reading.etcd_members)
    if reading.etcd_members and remaining <= len(reading.etcd_members) // 2:
        yield f"etcd would have no quorum with {remaining} of its {len(reading.etcd_members)} members"
    elif shortfall := reading.quorum_loss_without(*lost_hosts):  # servers of another DCS may run on the members' hosts
        yield shortfall


def _failover_obstacles(cluster: Cluster, outcome: Outcome, lost_hosts: Set[str]) -> Iterator[str]:
    """Yields why no member of another site would be promoted."""
    if cluster.settings.pause:
        yield "there is no automatic failover in maintenance mode"
    elif cluster.alarms:
        yield cluster.alarms[0].problem
    if outcome.candidates:
        return
    blockers_in_other_sites = {name: blocker for name, blocker in sorted(outcome.blockers.items()) if name not in lost_hosts}
    if not blockers_in_other_sites:
        yield "no other site has a standby"
    elif cluster.synchronous and _copies_outside(cluster, lost_hosts) < 1:
        mode = cluster.settings.synchronous_cross_site
        is_due_to_setting = mode in (CrossSite.ANY, CrossSite.LOCAL_ONLY, CrossSite.PREFER_LOCAL)
        cause = f", as synchronous_cross_site is {mode}" if is_due_to_setting else ""
        yield f"a commit may have no copy in another site{cause}"
    else:
        reasons = "; ".join(f"{name} {blocker.text}" for name, blocker in blockers_in_other_sites.items() if blocker)
        yield f"no standby in another site could take over ({reasons})"


def _copies_outside(cluster: Cluster, lost_hosts: Set[str]) -> int:
    """Returns how many standbys outside the lost hosts are certain to have each acknowledged commit.

    With `ANY n` the lost standbys may have been the first to confirm, so each of them takes the place of one copy.
    """
    # `quorum` is the number of synchronous standbys that need not confirm a commit, so this is the n of `ANY n`.
    confirmations = len(cluster.sync.standbys) - cluster.sync.quorum
    return confirmations - sum(cluster.sync.is_standby(name) for name in lost_hosts)


def _commits_would_wait(reading: Reading, cluster: Cluster, primary: str, lost_hosts: Set[str]) -> bool:
    """Returns whether strict mode would find no synchronous standby for that primary among the members that are left."""
    if not (cluster.settings.synchronous and cluster.settings.synchronous_mode_strict):
        return False
    others = (member for member in cluster.members if member.name not in (primary, *lost_hosts))
    streaming = (member for member in others if membership.is_streaming(member) and reading.statuses[member.name].reachable)
    return not any(sync_eligibility.may_confirm(cluster, member, primary) for member in streaming)
