"""Judges the servers of the DCS: which are down, and whether a quorum would be left without some hosts. Pure."""

from collections.abc import Iterator

from pgctl.model.reports.dcs_servers import DcsServers, Health, show_tolerated_failures
from pgctl.model.reports.etcd_status import largest_database_size
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives.units import show_bytes, show_duration, show_list
from pgctl.verdict import accepted
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.observation import HOLDS, Observation, fails, not_checked, unknown
from pgctl.verdict.reading import FRESH_POLL_S, Reading

_ETCD_QUOTA_BYTES = 2 * 1024**3
"""This is etcd's default quota-backend-bytes, beyond which it accepts no writes."""
_ETCD_WARNING_BYTES = _ETCD_QUOTA_BYTES * 3 // 4
_RISK_OF_SPLIT = "Each part has a leader lock of its own, so two primaries can accept writes."


def survives_loss_of(reading: Reading, *names: str) -> Observation:
    """Returns whether the DCS would keep its quorum without the hosts of these members.

    Each server of the DCS is up, down, in doubt (it may have been lost just now) or unchecked (it could not be asked). The
    quorum fails only if its loss is certain. It is unknown if it depends on a server in doubt, and not checked if it depends
    on an unchecked one.
    """
    dcs = reading.dcs_servers
    # Either the servers could not be listed, and `unknown` says why, or this kind of DCS has no quorum to lose.
    if not dcs.servers:
        return not_checked(dcs.unknown) if dcs.unknown else HOLDS
    if shortfall := reading.quorum_loss_without(*names):
        return fails(shortfall)
    depends_on_server_in_doubt = reading.quorum_loss_without(*names, *reading.dcs_hosts_in_doubt)
    if depends_on_server_in_doubt:
        doubt = dcs.with_health(Health.IN_DOUBT)[0].why
        return unknown(f"it needs {dcs.product} on {' and '.join(reading.dcs_hosts_in_doubt)}, and {doubt}")
    down = dcs.with_health(Health.DOWN)
    # By this poll the DCS has no quorum even now, whichever host is lost.
    if len(dcs.servers) - len(down) < dcs.quorum:
        return unknown(f"too few members of {dcs.product} answer for a quorum")
    up = dcs.with_health(Health.UP, without=names)
    if len(up) < dcs.quorum and (unchecked := dcs.with_health(Health.UNCHECKED)):
        return not_checked(unchecked[0].why)
    # Servers are matched with members' hosts by address. If none has matched, one may run there all the same.
    has_lost_one = bool(dcs.removed or dcs.with_health(Health.DOWN, Health.IN_DOUBT))
    has_none_to_spare = has_lost_one and len(up) == dcs.quorum
    is_any_on_a_member_host = any(server.members for server in dcs.servers)
    if has_none_to_spare and not is_any_on_a_member_host:
        return not_checked(f"{dcs.product} has no member to spare, and one may run on that host under another address")
    return HOLDS


def line(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields the label and text of the line of `pgctl status` that says how many servers of the DCS work, and may fail."""
    dcs = reading.dcs_servers
    if reading.cluster is None:
        yield "DCS", reading.dcs_trouble
    elif dcs.servers and dcs.with_health(Health.UNCHECKED) == dcs.servers:
        yield dcs.product, f"{len(dcs.servers)} {'member' if len(dcs.servers) == 1 else 'members'}, health not checked"
    elif dcs.servers:
        text = f"{len(dcs.with_health(Health.UP))} of {len(dcs.servers)} members"
        if reading.dcs_poll_age > FRESH_POLL_S:
            text += f", {show_duration(reading.dcs_poll_age)} ago"
        for remark, health in (("unknown", Health.IN_DOUBT), ("not checked", Health.UNCHECKED)):
            if servers := dcs.with_health(health):
                text += f"; {remark} on {', '.join(server.place for server in servers)}"
        caveat = "; not checked whether a lost one was removed" if dcs.removed_unknown else ""
        yield dcs.product, f"{text}; {_describe_tolerance(dcs)}{caveat}"


def _describe_tolerance(dcs: DcsServers) -> str:
    """Says how many more servers may fail, as far as that is proven."""
    if dcs.tolerated_failures < 1 <= dcs.tolerated_failures_at_best:
        return "not checked whether one may fail"
    return show_tolerated_failures(dcs.tolerated_failures, has_lost_one=bool(dcs.removed or dcs.with_health(Health.DOWN)))


def describe_unchecked(reading: Reading) -> Iterator[str]:
    """Yields a sentence for each thing that the DCS has not shown of its servers, with the reason."""
    dcs = reading.dcs
    for why in dict.fromkeys(server.why for server in dcs.with_health(Health.UNCHECKED)):
        yield f"not checked whether all servers of {dcs.product} work, because {why}"
    if dcs.removed_unknown:
        yield f"not checked whether {dcs.product} has removed a lost server, because {dcs.removed_unknown}"


def lost_servers(reading: Reading) -> Iterator[Finding]:
    """Reports the servers of the DCS that are down, unless it is the etcd that `pgctl setup` runs."""
    dcs = reading.dcs
    for server in (*dcs.with_health(Health.DOWN), *dcs.removed):
        remedy = (
            f"start {dcs.product} on {server.place}. If the host is permanently lost, replace that member of {dcs.product}"
        )
        member = next(iter(server.members), "")
        yield Finding(f"{dcs.product} on {server.place} is down", f"{server.address}: {server.why}", remedy, member)


def doubtful_servers(reading: Reading) -> Iterator[Finding]:
    """Reports the servers of which the poll could not tell whether they are lost."""
    dcs = reading.polled_dcs_servers
    for server in dcs.with_health(Health.IN_DOUBT):
        remedy = f"check the host, the disk and the network of {dcs.product} on {server.place}, and read its log"
        member = next(iter(server.members), "")
        yield Finding(f"{dcs.product} on {server.place} is slow or lost", f"{server.address}: {server.why}", remedy, member)


def servers_out_of_reach(reading: Reading) -> Iterator[Finding]:
    """Reports the servers that work, and do not answer at their configured address."""
    dcs = reading.dcs
    for server in dcs.with_health(Health.UP):
        if server.why:
            remedy = "check the network between these hosts, and the load of that server"
            member = next(iter(server.members), "")
            yield Finding(
                f"{dcs.product} on {server.place} does not answer", f"{server.address}: {server.why}", remedy, member
            )


def contradictions(reading: Reading) -> Iterator[Finding]:
    for each in reading.dcs.contradictions:
        finding = Finding(each.problem, each.evidence, each.remedy)
        yield finding._replace(severity=Severity.ERROR, risk=_RISK_OF_SPLIT) if each.is_split else finding


def too_few_servers(count: int, cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports a DCS that has `count` servers, one or two, so that none may fail. A lost server has its own finding.

    A single server is no finding for a cluster on one host, which does not claim to survive the loss of a host.
    """
    dcs = reading.dcs
    is_on_one_host = len(_hosts_of_members(cluster)) < 2
    # The check `promises.no_quorum` says the same, and names the host.
    is_reported = bool(reading.outcome.candidates and reading.quorum_loss_without(cluster.leader_name or ""))
    if len(dcs.servers) != count or dcs.removed or is_reported or (count == 1 and is_on_one_host):
        return
    yield Finding(
        f"{dcs.product} has only one member" if count == 1 else f"{dcs.product} has only two members, so neither may fail",
        f"a quorum needs {show_list([server.place for server in dcs.servers])}",
        f"{how_to_add_redundancy(reading)}. {accepted.how_to_accept(reading, 'quorum')}",
    )


def _hosts_of_members(cluster: Cluster) -> set[str]:
    urls = (member.conn_url or member.api_url or "" for member in membership.with_silent(cluster))
    return {host for host, _ in filter(None, map(addresses.host_port, urls))}


def how_to_add_redundancy(reading: Reading) -> str:
    """Returns what lets the DCS survive the loss of the leader's host."""
    dcs = reading.dcs_servers
    if down := (*dcs.with_health(Health.DOWN), *dcs.removed):
        return f"start {dcs.product} on {show_list([server.place for server in down])}"
    return f"run {dcs.product} on three hosts, so that any one may fail"


# --- the etcd that `pgctl setup` runs ---------------------------------------------------------------------------------


def lost_etcd_members(reading: Reading) -> Iterator[Finding]:
    for status in reading.etcd_members:
        if status.problem:
            forget = reading.command("forget", status.name)
            remedy = (
                f"on the host of {status.name}, read `journalctl -u pgctl-etcd`, and check with `df` whether a disk "
                f"is full. If the host is permanently lost, run `{forget}`"
            )
            yield Finding(
                f"etcd on {status.name} is unreachable",
                f"{status.url}: {status.problem}",
                remedy,
                status.name,
            )


def few_etcd_members(reading: Reading) -> Iterator[Finding]:
    """Reports an etcd with too few members to survive the loss of one. Another check reports a cluster of one host."""
    etcd_hosts = {status.name for status in reading.etcd_members}
    hosts_without_etcd = (
        [member.name for member in reading.cluster.members if member.name not in etcd_hosts] if reading.cluster else []
    )
    how_to_join = "run `pgctl token new` here, and the line that it prints on"
    if len(etcd_hosts) == 1 and hosts_without_etcd:
        evidence = f"etcd does not run on {', '.join(hosts_without_etcd)}"
        yield Finding("etcd has only one member", evidence, f"{how_to_join} each of them")
    if len(etcd_hosts) == 2:
        evidence = "a quorum is more than half of the members, so both have to answer"
        new_host = (
            hosts_without_etcd[0] if hosts_without_etcd else "a third host. A small one is enough, if you add --witness"
        )
        yield Finding("etcd has only two members, so neither may fail", evidence, f"{how_to_join} {new_host}")


def full_etcd(reading: Reading) -> Iterator[Finding]:
    size = largest_database_size(reading.etcd_members)
    if size > _ETCD_WARNING_BYTES:
        evidence = f"its database has {show_bytes(size)}, and etcd refuses writes at {show_bytes(_ETCD_QUOTA_BYTES)}"
        remedy = (
            "run `etcdctl defrag` on one host after another. "
            "Take the values for --endpoints, --cacert, --cert and --key from /etc/pgctl/etcd.conf"
        )
        yield Finding("etcd is nearly full", evidence, remedy)
