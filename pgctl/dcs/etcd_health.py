"""Finds out which members of etcd are healthy, for both of its APIs.

A member's `/metrics` need no login. They say which member is answering, whether it has a leader, and to which other members
it is connected. So a member that this host cannot reach, as behind a proxy, is judged by the other members' connections to
it. Those members notice a lost host within five seconds.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from pgctl.dcs.etcd_options import EtcdOptions
from pgctl.model.reports.dcs_servers import DcsServer, DcsServers, Health
from pgctl.model.values import addresses, json_values
from pgctl.primitives import threads
from pgctl.primitives.errors import NoReply, NotSent
from pgctl.primitives.net import Http
from pgctl.primitives.units import Seconds

PRODUCT = "etcd"
_SERVER_ID_METRIC = r'\netcd_server_id\{server_id="(\w+)"\} 1'
"""Matches `etcd_server_id{server_id="8e9e05c5"} 1`, and captures the id."""
_ACTIVE_PEER_METRIC = r'\netcd_network_active_peers\{[^}]*Remote="(\w+)"[^}]*\} (\d)'
"""Matches `etcd_network_active_peers{Local="8e9e05c5",Remote="91bc3c39"} 1`, and captures the peer's id and the value."""


class ListedMember(NamedTuple):
    """A member as etcd lists it. Its `id` is hexadecimal, and stands in for its name until it has started once."""

    id: str
    name: str
    client_urls: tuple[str, ...]
    peer_urls: tuple[str, ...]


class MemberMetrics(NamedTuple):
    """What a member's metrics say. `peers` maps each member that it has ever reached to whether it is connected now."""

    id: str
    has_leader: bool
    is_learner: bool
    peers: Mapping[str, bool]


def listed_member(member_id: str, row: Mapping[str, object]) -> ListedMember:
    """Parses a row of etcd's list of members. The caller passes the id, the only field that differs between the APIs."""
    client_urls = tuple(url.rstrip("/") for url in json_values.texts(row.get("clientURLs")))
    return ListedMember(
        id=member_id,
        name=json_values.text(row.get("name")) or member_id,
        client_urls=client_urls,
        peer_urls=json_values.texts(row.get("peerURLs")),
    )


def poll(
    members: Sequence[ListedMember], known_urls: Collection[str], options: EtcdOptions, http: Http, timeout: Seconds
) -> DcsServers:
    """Fetches the metrics of all members at once, and returns the voting members with their health.

    It asks `known_urls`, which the client uses. Unless those are proxies, it also asks the address that each member
    advertises.
    """
    if not members:
        return DcsServers(PRODUCT, unknown="etcd does not list its members for this login")
    urls = set(known_urls)
    if not options.uses_proxies:
        urls.update(member.client_urls[0] for member in members if member.client_urls)
    answers = threads.as_completed(partial(_fetch_metrics, http, timeout), urls, "etcd member", max_parallel=len(urls) + 1)
    return judge(members, [metrics for metrics in answers if metrics is not None], known_urls)


def _fetch_metrics(http: Http, timeout: Seconds, url: str) -> MemberMetrics | None:
    try:
        return read_metrics(http.request("GET", f"{url}/metrics", timeout=timeout).text)
    except (NotSent, NoReply):
        return None


def read_metrics(text: str) -> MemberMetrics | None:
    """Parses the answer to `/metrics`. Returns None if the text does not say which member it is from."""
    id_match = re.search(_SERVER_ID_METRIC, text)
    if id_match is None:
        return None
    return MemberMetrics(
        id=id_match[1],
        has_leader="\netcd_server_has_leader 1" in text,
        is_learner="\netcd_server_is_learner 1" in text,
        peers={peer: connections != "0" for peer, connections in re.findall(_ACTIVE_PEER_METRIC, text)},
    )


def judge(
    members: Sequence[ListedMember], all_metrics: Collection[MemberMetrics], known_urls: Collection[str]
) -> DcsServers:
    """Returns the voting members with their health. Metrics from any other etcd cluster are ignored. Pure."""
    member_ids = {member.id for member in members}
    metrics_by_id = {metrics.id: metrics for metrics in all_metrics if metrics.id in member_ids}
    servers = []
    for member in sorted(members, key=lambda member: member.name):
        is_learner = member.id in metrics_by_id and metrics_by_id[member.id].is_learner
        if is_learner:  # it does not vote, but the v2 API lists it like any other member
            continue
        urls = (*member.client_urls, *member.peer_urls)
        hosts = _hosts_in_urls(urls)
        is_used_by_client = any(url in known_urls for url in member.client_urls)
        health, why = _judge_member(member, metrics_by_id, is_expected_to_answer=is_used_by_client)
        servers.append(DcsServer(member.name, address=urls[0] if urls else "", health=health, why=why, hosts=hosts))
    return DcsServers(PRODUCT, tuple(servers))


def _hosts_in_urls(urls: Sequence[str]) -> tuple[str, ...]:
    """Returns the host of each URL that can be parsed."""
    hosts = []
    for url in urls:
        if address := addresses.host_port(url):
            host, _ = address
            hosts.append(host)
    return tuple(hosts)


def _judge_member(
    member: ListedMember, metrics_by_id: Mapping[str, MemberMetrics], *, is_expected_to_answer: bool
) -> tuple[Health, str]:
    """Returns a member's health and the reason: by its own metrics or, if it gave none, by those of the other members.

    `is_expected_to_answer` says that the client uses the member's own address, so that its silence is suspicious.
    """
    if member.id in metrics_by_id:
        return (Health.UP, "") if metrics_by_id[member.id].has_leader else (Health.DOWN, "it has no leader")
    # A witness is a member that has a leader, and whose metrics report its connections.
    witnesses = [metrics for metrics in metrics_by_id.values() if metrics.has_leader and metrics.peers]
    if not witnesses:
        return Health.UNCHECKED, "no member of etcd shows its /metrics to this host"
    if not any(metrics.peers.get(member.id) for metrics in witnesses):
        return Health.DOWN, "the other members have no connection to it"
    return (Health.IN_DOUBT, "it does not answer this host") if is_expected_to_answer else (Health.UP, "")
